// The buttons that move and widen a time range.

import type { JSX } from "preact";
import { earlier, later, wider } from "./range-steps";
import type { Range } from "./when";

const STEPS = [
  ["Earlier", "[", earlier, "M10 3 5 8l5 5"],
  ["Later", "]", later, "m6 3 5 5-5 5"],
  ["Zoom out", "-", wider, "M2 7a5 5 0 1 0 10 0A5 5 0 1 0 2 7m8.5 3.5L14 14M5 7h4"],
] as const;

export function RangeButtons({ range, choose }: { readonly range: Range; choose(range: Range): void }): JSX.Element {
  return (
    <div class="range-buttons">
      {STEPS.map(([label, key, step, icon]) => (
        <button type="button" title={`Shortcut: ${key}`} aria-keyshortcuts={key} disabled={!step(range)}
          onClick={() => choose(step(range) ?? range)}>
          <svg viewBox="0 0 16 16" aria-hidden="true"><path d={icon} /></svg>{label}
        </button>
      ))}
    </div>
  );
}
