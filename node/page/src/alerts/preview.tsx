// Shows when the rule in the editor would have fired.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change } from "../api";
import { brief, last, lasted, MINUTE, shown } from "../when";
import { durationMs } from "./condition";
import type { Backtest, Definition, Group } from "./model";
import { ErrorText, labelTexts, LogLines, plural, Tags, time, Warnings } from "./parts";
import { usePreview } from "./requests";

const PERIODS = ["1h", "6h", "24h", "7d"];
/** The node looks up the lines of this many alerts. */
const LISTED_MAX = 10;
/** The width of the shortest alert in the timeline, in percent. */
const WIDTH_MIN = 0.6;

interface Result extends Backtest {
  from: number;
  to: number;
}

function Timeline({ from, to, fired, times }: Result): JSX.Element {
  const percent = (at: string | null): number => (at === null ? 100 : (100 * (Date.parse(at) - from)) / (to - from));
  const bar = (at: string, until: string | null, kind: string): JSX.Element => {
    const x = Math.min(percent(at), 100 - WIDTH_MIN);
    return <rect class={kind} x={`${x}%`} width={`${Math.max(WIDTH_MIN, percent(until) - x)}%`} height="100%" />;
  };
  const cutAt = times > fired.length && fired.at(-1)?.at;
  return (
    <div class="alert-timeline">
      <svg role="img" aria-label="The periods in which the rule would have fired">
        {cutAt && bar(cutAt, null, "unlisted")}
        {fired.map(({ at, until }) => bar(at, until, "fired"))}
      </svg>
      <div>{[from, (from + to) / 2, to].map((at) => <small>{brief(at - (at % MINUTE))}</small>)}</div>
      {cutAt && <p>Only the first {fired.length} alerts, until {time(cutAt)}, are shown. Choose a shorter period to see later ones.</p>}
    </div>
  );
}

function Outcome({ result }: { result: Result }): JSX.Element {
  const { times, fired, doubts, incomplete } = result;
  return (
    <>
      <p role="status"><b>{times ? `Would have fired ${times === 1 ? "once" : plural(times, "time")}` : "Would not have fired"}</b></p>
      <Timeline {...result} />
      <Warnings texts={incomplete ? ["some logs could not be read, so this preview may be wrong", ...doubts] : doubts} />
      <ul>
        {fired.slice(-LISTED_MAX).reverse().map(({ at, until, labels, lines }) => (
          <li class="alert-body">
            <div class="alert-title">
              {time(at)}
              <small>{until ? `for ${lasted(Date.parse(until) - Date.parse(at))}` : "still firing"}</small>
              <Tags texts={labelTexts(labels)} />
            </div>
            <LogLines lines={lines.slice(-1)} />
          </li>
        ))}
      </ul>
      {fired.length > LISTED_MAX && <small>and {plural(fired.length - LISTED_MAX, "earlier alert")}</small>}
    </>
  );
}

/** With `isPending`, the expression is not final yet, and is not tested. */
export function Preview({ isPending, definition, group, now }: { isPending: boolean; definition: Definition; group: Group | undefined; now: string }): JSX.Element {
  const [since, setSince] = useState("24h");
  // The name and the annotations do not affect when a rule fires, so typing them must not repeat the query.
  const rules = [{ ...definition, alert: "Preview", annotations: {} }];
  const file = { groups: [{ name: "preview", interval: group?.interval, limit: group?.limit, labels: group?.labels, rules }] };
  const { data, error, isStale } = usePreview<Result | undefined>(JSON.stringify([file, since, isPending]), async (signal) => {
    if (isPending) return undefined;
    const { rules: [result] } = JSON.parse(await change("POST", "prometheus/api/v1/rules/test", file, { since }, signal)) as { rules: [Backtest] };
    if (result.error) throw new Error(result.error);
    return { ...result, from: Date.parse(now) - durationMs(since), to: Date.parse(now) };
  });
  return (
    <section class="alert-preview" aria-label="Preview" aria-busy={isStale || isPending}>
      <div class="alert-title">
        <h2>Preview</h2>
        {(isStale || isPending) && <small>Testing the rule…</small>}
        <select class="input" aria-label="Preview period" value={since} onChange={(event) => setSince(event.currentTarget.value)}>
          {PERIODS.map((period) => <option value={period}>{shown(last(period))}</option>)}
        </select>
      </div>
      <ErrorText text={error} />
      {data && <Outcome result={data} />}
    </section>
  );
}
