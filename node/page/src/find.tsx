// Finds text in the loaded lines without filtering them. The browser's own search sees only the rendered rows.

import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import type { Line } from "./line";
import { grouped, many } from "./number";
import { page } from "./page";
import { escaped } from "./query";
import { linesIn, type Row } from "./rows";

export const finder = { isOpen: false, text: "", matchesCase: false };

function update(changes: Partial<typeof finder>): void {
  Object.assign(finder, changes);
  page.draw();
}

export const openFinder = (): void => update({ isOpen: true });

/** The text to highlight, while there is one. */
export const foundText = (): RegExp | undefined =>
  finder.isOpen && finder.text ? new RegExp(escaped(finder.text), finder.matchesCase ? "g" : "gi") : undefined;

/** A row can show a summary that is not part of its line. */
const contains = ({ text, summary }: Line, sought: RegExp): boolean =>
  text.search(sought) >= 0 || (summary?.text ?? "").search(sought) >= 0;

interface Props {
  readonly rows: readonly Row[];
  /** The number of loaded lines. */
  readonly count: number;
  closed(): void;
}

export function FindBar({ rows, count, closed }: Props): JSX.Element {
  const { text, matchesCase } = finder;
  const lines = useMemo(() => linesIn(rows), [rows, count]);
  const matches = useMemo(() => {
    const sought = foundText();
    return sought ? lines.flatMap((line, at) => (contains(line, sought) ? at : [])) : [];
  }, [lines, text, matchesCase]);
  const current = page.selected ? lines.indexOf(page.selected) : -1;

  const step = (isForward: boolean): void => {
    const next = isForward
      ? (matches.find((at) => at > current) ?? matches[0])
      : (matches.findLast((at) => at < current) ?? matches.at(-1));
    if (next !== undefined) page.select(lines[next]);
  };
  const close = (): void => {
    update({ isOpen: false });
    closed();
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key === "Enter") step(!event.shiftKey);
    if (event.key === "Escape") close();
  };

  const position = matches.includes(current) ? `Match ${grouped(matches.indexOf(current) + 1)}. ` : "";
  return (
    <div class="find">
      <input
        class="input"
        aria-label="Find in the loaded lines"
        placeholder="Find in the loaded lines"
        value={text}
        onInput={(event) => update({ text: event.currentTarget.value })}
        onKeyDown={onKeyDown}
      />
      <label>
        <input type="checkbox" checked={matchesCase} onChange={() => update({ matchesCase: !matchesCase })} /> Match case
      </label>
      <button type="button" class="do" onClick={() => step(false)}>
        Previous
      </button>
      <button type="button" class="do" onClick={() => step(true)}>
        Next
      </button>
      <small role="status">{text && `${position}Found in ${grouped(matches.length)} of ${many(count, "loaded line")}`}</small>
      <button type="button" class="do" onClick={close}>
        Close
      </button>
    </div>
  );
}
