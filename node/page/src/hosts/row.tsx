// One host in the table of the Hosts view, with a row for each of its problems.

import type { JSX } from "preact";
import { searchLink } from "../dashboards/links";
import { ERRORS_FILTER } from "../error-terms";
import { oneLine } from "../line";
import { grouped, size } from "../number";
import { may } from "../session";
import { withCode } from "../warning";
import { brief, last, shown } from "../when";
import { INTERVALS, type Activity, type Count, type Period } from "./activity";
import { ago, filtersOf, lastLinesRange, lastSeen, newestLineTime, notesOf, type Host } from "./model";

const TONES: Readonly<Record<Host["state"], string>> = { healthy: "good", degraded: "warn", silent: "error", revoked: "" };
/** The dimensions of a trend, in pixels. */
const BAR_PITCH = 5;
const BAR_HEIGHT_MAX = 16;

/** Bars for the volume, on the host's own scale, with a mark below each interval that has errors. */
function Trend({ bytes, errors }: { readonly bytes: Count; readonly errors: Count | undefined }): JSX.Element {
  const peak = Math.max(...bytes.values);
  const bars = (values: readonly number[], bottom: number, heightOf: (value: number) => number): string =>
    values.map((value, at) => (value ? `M${at * BAR_PITCH + 2} ${bottom}v${-heightOf(value)}` : "")).join("");

  const width = INTERVALS * BAR_PITCH;
  const summary = `${size(bytes.values.at(-1) ?? 0)} in the last of ${INTERVALS} intervals, and ${size(peak)} at the peak`;
  return (
    <svg class={bytes.isPartial ? "incomplete" : ""} width={width} height={BAR_HEIGHT_MAX + 4} role="img">
      <title>{bytes.isPartial ? `At least ${summary}` : summary}</title>
      <rect y={BAR_HEIGHT_MAX} width={width - 1} height="1" />
      <path d={bars(bytes.values, BAR_HEIGHT_MAX, (value) => Math.ceil((BAR_HEIGHT_MAX * value) / peak))} />
      <path class="error" d={bars(errors?.values ?? [], BAR_HEIGHT_MAX + 4, () => 2)} />
    </svg>
  );
}

interface Props {
  readonly host: Host;
  readonly period: Period;
  readonly activity: Activity | undefined;
  /** Whether the activity has been requested. */
  readonly isRequested: boolean;
  /** Whether the host may have been seen since the list was loaded. */
  readonly isOutdated: boolean;
  retire(host: Host): void;
}

export function HostRow({ host, period, activity, isRequested, isOutdated, retire }: Props): JSX.Element {
  const name = oneLine(host.name);
  const seen = lastSeen(host);
  const kept = filtersOf(host);
  const recent = last(period);
  const hasRecentLines = newestLineTime(host) > recent.from && activity?.bytes?.total !== 0;

  function amount(count: Count | undefined, format: (value: number) => string, isErrors: boolean): JSX.Element {
    if (!activity) return <span class="low">{isRequested ? "…" : "not loaded"}</span>;
    if (!count) return <span class="warn">unknown</span>;

    const { range } = activity;
    if (!count.total) return <span class="low" title={shown(range)}>{format(0)}</span>;
    return (
      <a class={isErrors ? "count error" : "count"} title={shown(range)}
        href={searchLink({ kept: isErrors ? [...kept, ERRORS_FILTER] : kept, range })}>
        {format(count.total)}{count.isPartial && "+"}
      </a>
    );
  }

  return (
    <tbody>
      <tr>
        <th scope="row">
          <a class="do" href={searchLink({ kept, range: hasRecentLines ? recent : lastLinesRange(host) })}>{name}</a>
          {host.is_relay && <small> relay</small>}
          {host.site && <small> at {oneLine(host.site)}</small>}
          {notesOf(host).length > 0 && <small> {oneLine(notesOf(host).join(", "))}</small>}
        </th>
        <td class={`status ${TONES[host.state] ?? ""}`}>{isOutdated && "was "}{host.state}</td>
        <td data-label="seen" title={seen ? brief(seen) : undefined}>{isOutdated && seen ? brief(seen) : ago(seen)}</td>
        {host.kind === "sender" ? <td><small>no agent</small></td>
          : <td data-label="version">{oneLine(host.version) || null}</td>}
        <td data-label="volume" class="n">{amount(activity?.bytes, size, false)}</td>
        <td data-label="errors" class="n">{amount(activity?.errors, grouped, true)}</td>
        <td class="trend">{activity?.bytes && <Trend bytes={activity.bytes} errors={activity.errors} />}</td>
        <td class="retire">
          {may("admin") && !host.site && host.state !== "healthy" && host.last_seen
            && <button type="button" aria-label={`Retire ${name}`} onClick={() => retire(host)}>Retire</button>}
        </td>
      </tr>
      {host.problems.map(({ description, fix }) => (
        <tr>
          <td colSpan={8} class="problem"><span>{withCode(oneLine(description))}</span> {fix && <code>{oneLine(fix)}</code>}</td>
        </tr>
      ))}
    </tbody>
  );
}
