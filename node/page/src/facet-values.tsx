// The values of one label or field in the sidebar. A click selects only that value, a checkbox adds it, and `not` excludes it.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Facet, Valued } from "./counts";
import { shownName, shownValue } from "./field-names";
import { withoutValue } from "./filters";
import { oneLine, tone } from "./line";
import { grouped } from "./number";
import { page } from "./page";
import { LEVEL, valuesOf, type Kept } from "./query";
import { withCode } from "./warning";

/** The number of values that a list starts with, and that each click adds. */
const VALUES = 6;
const VALUES_STEP = 50;
/** Long values are cut in the middle, because paths and the names of pods differ in these last characters. */
const END_CHARACTERS = 6;
/** About this many characters fit in a row. */
const ROW_CHARACTERS = 18;

/** The words with which all values start, if some values are too long to show them. */
function omittedPrefix(values: readonly Valued[]): string {
  if (values.length < 2 || values.every(([value]) => value.length <= ROW_CHARACTERS)) return "";

  let prefix = "";
  for (const word of values[0]?.[0].match(/[^-_./]*[-_./]/gy) ?? []) {
    if (!values.every(([value]) => value.startsWith(prefix + word))) break;
    prefix += word;
  }

  return prefix.length > 1 ? prefix : "";
}

function ValueText({ value }: { readonly value: string }): JSX.Element {
  const characters = [...oneLine(value)];
  if (characters.length <= 2 * END_CHARACTERS) return <span>{characters.join("")}</span>;

  return <><span>{characters.slice(0, -END_CHARACTERS).join("")}</span>{characters.slice(-END_CHARACTERS).join("")}</>;
}

interface Props extends Facet {
  keep(kept: Kept): void;
}

export function FacetValues({ name, source, values, isTruncated, isPending, warning, keep }: Props): JSX.Element {
  const [limit, setLimit] = useState(VALUES);
  const [sought, setSought] = useState("");
  const { kept } = page.search;
  const filterOn = (value: string): Kept | undefined => kept.find((one) => one.name === name && valuesOf(one).includes(value));

  const matching = values.filter(([value]) => value.toLowerCase().includes(sought.toLowerCase()));
  const listed = matching.filter(([value], index) => index < limit || filterOn(value));
  const more = Math.min(VALUES_STEP, matching.length - listed.length);
  const resize = (): void => {
    setLimit(more ? limit + VALUES_STEP : VALUES);
    if (!more) setSought("");
  };

  const prefix = omittedPrefix(values);
  const item = ([value, count]: Valued): JSX.Element => {
    const filter: Kept = { name, value, not: false, source: name === LEVEL ? "line" : source };
    const current = filterOn(value);
    const toggle = (): void => (current ? page.refine({ kept: withoutValue(kept, name, value) }) : page.addAlternative(filter));

    return (
      <li key={value} class={!current ? "" : current.not ? "excluded" : "selected"}>
        <button type="button" class="check" role="checkbox" aria-checked={current?.not ? "mixed" : Boolean(current)}
          aria-label={`Select ${oneLine(value)}`} onClick={toggle} />
        <button type="button" class="value" title={oneLine(shownValue(name, value))} onClick={() => keep(filter)}>
          {name === LEVEL && <i class={tone(value)} />}
          {/* The title names the button, because the text is shortened and split. */}
          <span class="parts" aria-hidden="true"><ValueText value={prefix ? `…${value.slice(prefix.length)}` : shownValue(name, value)} /></span>
        </button>
        <button type="button" class="not" aria-label={`not ${value}`} onClick={() => keep({ ...filter, not: true })}>not</button>
        <small class="count" onClick={() => keep(filter)}>{isPending ? "…" : grouped(count)}</small>
      </li>
    );
  };

  return (
    <section class="facet">
      <h2>{shownName(name)}</h2>
      {warning && <small class="warn">Partial result: {withCode(warning)}</small>}
      {limit > VALUES && <input class="input" type="search" value={sought} placeholder="Find a value"
        aria-label={`Find a value of ${shownName(name)}`} onInput={(event) => setSought(event.currentTarget.value)} />}
      <ul>{listed.map(item)}</ul>
      {isTruncated && !more && <p>
        <small>Only the most frequent values are listed. Search for <code>{name}:value</code> to find another.</small>
      </p>}
      {(more > 0 || limit > VALUES)
        && <button type="button" class="do" onClick={resize}>{more ? `Show ${more} more` : "Show fewer"}</button>}
    </section>
  );
}
