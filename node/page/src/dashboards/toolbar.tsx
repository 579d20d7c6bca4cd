// The controls for the time range, the refresh interval and the filters of a dashboard.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { FilterChips } from "../chips";
import { withFilter } from "../filters";
import type { Kept } from "../query";
import { RangeButtons } from "../range-buttons";
import { TimePicker } from "../time-picker";
import { SECOND, type Range } from "../when";
import { FilterDialog } from "./filters";
import { override } from "./links";
import type { Settings } from "./model";
import { formatRange } from "./settings";

const REFRESH_SECONDS = [0, 5, 10, 30, 60, 300, 900];

export const setRange = (range: Range): void => override({ range: formatRange(range) });
export const setFilters = (filters: readonly Kept[]): void => override({ filters: JSON.stringify(filters) });

const intervalName = (seconds: number): string => (!seconds ? "Auto-refresh off" : seconds % 60 ? `Every ${seconds} s` : `Every ${seconds / 60} min`);

interface Props {
  readonly settings: Settings;
  readonly range: Range;
  readonly children: ComponentChildren;
  refresh(): void;
}

export function Toolbar({ settings: { filters, refresh_seconds: seconds }, range, children, refresh }: Props): JSX.Element {
  const [isAdding, setAdding] = useState(false);
  useEffect(() => {
    // A refresh cancels running queries, so a slow one would never finish.
    const tick = (): void => void (document.hidden || document.querySelector(".result[aria-busy=true], dialog[open]") || refresh());
    const timer = seconds && setInterval(tick, seconds * SECOND);
    return () => clearInterval(timer);
  }, [seconds]);
  return (
    <div class="dashboard-toolbar">
      <TimePicker range={range} choose={setRange} />
      <RangeButtons range={range} choose={setRange} />
      <button type="button" class="button" onClick={refresh}>Refresh</button>
      <select class="input" aria-label="Auto-refresh" value={seconds} onChange={(event) => override({ refresh: event.currentTarget.value })}>
        {[...new Set([...REFRESH_SECONDS, seconds])].map((one) => <option key={one} value={one}>{intervalName(one)}</option>)}
      </select>
      <button type="button" class="button" onClick={() => setAdding(true)}>Add filter</button>
      <FilterChips filters={filters} change={setFilters} />
      {children}
      {isAdding && <FilterDialog range={range} add={(filter) => setFilters(withFilter(filters, filter))} close={() => setAdding(false)} />}
    </div>
  );
}
