// Shows the notes on a search above its results.

import { Component, createRef, type JSX, type RefObject } from "preact";
import type { Filters } from "../address";
import { CopyButton } from "../clipboard";
import { oneLine } from "../line";
import { page } from "../page";
import { withCode } from "../warning";
import { correctedSearch, type SearchNote } from "./model";

interface Props {
  readonly notes: readonly SearchNote[];
  /** Called when notes have appeared and moved the results down by this many pixels. */
  appeared(height: number): void;
}

const sentence = (message: string): string => `${message.charAt(0).toUpperCase()}${message.slice(1)}.`;

function Correction({ note }: { readonly note: SearchNote }): JSX.Element | null {
  if (!note.correction) return null;

  const corrected: Filters | undefined = correctedSearch(note, page.search);
  const code: JSX.Element = <code>{oneLine(note.correction)}</code>;
  if (!corrected)
    return (
      <span>
        {code} <CopyButton text={note.correction}>Copy</CopyButton>
      </span>
    );

  return (
    <button type="button" class="do" onClick={() => page.refine(corrected)}>
      Search for {code}
    </button>
  );
}

export class SearchNotes extends Component<Props> {
  private readonly region: RefObject<HTMLDivElement | null> = createRef();

  override componentDidUpdate(before: Readonly<Props>): void {
    if (!before.notes.length && this.props.notes.length) this.props.appeared(this.region.current?.offsetHeight ?? 0);
  }

  override render(): JSX.Element {
    // Screen readers announce only the changes of a region that already exists.
    return (
      <div class="search-notes" role="status" ref={this.region}>
        {this.props.notes.map((note) => (
          <p key={`${note.search} ${note.message}`}>
            <span>{withCode(sentence(oneLine(note.message)))}</span> <Correction note={note} />
          </p>
        ))}
      </div>
    );
  }
}
