// The list of silences, and the dialog that creates one.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { ask, change, type Labels } from "../api";
import { FormDialog } from "../form-dialog";
import { Refreshed } from "../refreshed";
import { may, session } from "../session";
import { DAY, fromLocal, MINUTE, ownZone, zone } from "../when";
import { durationMs } from "./condition";
import { DURATION, Field, Pairs, toPairs, type Pair } from "./fields";
import { matcherText, type Matcher, type Silence } from "./model";
import { ErrorText, FilteredList, Item, plural, Tags, time } from "./parts";
import { useAction, usePolled, usePreview, withReload } from "./requests";

const API = "alertmanager/api/v2";
const DURATION_MAX = 100 * 365 * DAY;

const toMatcher = ({ name, operator = "=", value }: Pair): Matcher => ({ name, value, isRegex: operator.endsWith("~"), isEqual: operator.startsWith("=") });

function Matches({ matchers }: { matchers: readonly Matcher[] }): JSX.Element {
  const filter = `{${matchers.map(matcherText).join(",")}}`;
  const { data, error } = usePreview(filter, (signal) => ask<unknown[]>(`${API}/alerts`, { filter }, signal));
  return <p role="status" class={error ? "warn" : ""}>{error ?? (data ? `Matches ${plural(data.length, "firing alert")}.` : "Looking for matching alerts…")}</p>;
}

/** Returns the ID of the new silence. */
export async function createSilence(matchers: readonly Matcher[], comment: string, from: number, length: number): Promise<string> {
  const silence = { matchers, comment, startsAt: new Date(from), endsAt: new Date(from + length), createdBy: session.user ?? "" };
  return (JSON.parse(await change("POST", `${API}/silences`, silence)) as { silenceID: string }).silenceID;
}

export const endSilence = (id: string): Promise<string> => change("DELETE", `${API}/silence/${encodeURIComponent(id)}`);

/** `now` is the node's time. With the browser's clock, the silence could start late or have ended already. */
export function SilenceDialog({ labels, now, close }: { labels: Labels; now: string; close(): void }): JSX.Element {
  const [pairs, setPairs] = useState<readonly Pair[]>(toPairs(labels));
  const [start, setStart] = useState("");
  const [duration, setDuration] = useState("2h");
  const [comment, setComment] = useState("");
  const matchers = pairs.filter(({ name }) => name).map(toMatcher);
  async function send(): Promise<void> {
    const length = durationMs(duration);
    if (!length || length > DURATION_MAX) throw new Error("The duration must be more than zero, and at most 100 years.");
    const from = start ? fromLocal(Date.parse(`${start}Z`)) : Date.parse(now);
    if (!(from > Date.parse(now) - MINUTE)) throw new Error("The start is in the past. Leave it empty to start now.");
    await withReload(createSilence(matchers, comment, from, length));
  }
  return (
    <FormDialog title="New silence" action="Create silence" submit={send} close={close}>
      <Pairs noun="Matcher" pairs={pairs} set={setPairs} />
      {matchers.length > 0 && <Matches matchers={matchers} />}
      <div class="alert-row silence-times">
        <label class="alert-field">
          <span>Start in {zone.name || ownZone()} (empty for now)</span>
          <input class="input" type="datetime-local" max="9999-12-31T23:59" value={start} onInput={(event) => setStart(event.currentTarget.value)} />
        </label>
        <Field label="Duration" required autofocus={Boolean(labels.alertname)} {...DURATION} value={duration} set={setDuration} />
      </div>
      <Field label="Comment" placeholder="Why these alerts are silenced" value={comment} set={setComment} />
      <small>Silences do not apply to an external Alertmanager.</small>
    </FormDialog>
  );
}

function SilenceItem({ silence: { id, status: { state }, matchers, startsAt, endsAt, createdBy, comment } }: { silence: Silence }): JSX.Element {
  const action = useAction();
  const end = (): void => action.run(() => endSilence(id));
  const facts = [state === "pending" && `starts ${time(startsAt)}`, `${state === "expired" ? "ended" : "ends"} ${time(endsAt)}`, createdBy && `created by ${createdBy}`];
  return (
    <Item state={state} title={comment || "Silence"} facts={facts}
      actions={may("write") && state !== "expired" && <button type="button" class="do" aria-disabled={action.isBusy} onClick={end}>End</button>}>
      <Tags texts={matchers.map(matcherText)} />
      <ErrorText text={action.error} />
    </Item>
  );
}

export function Silences({ now }: { now: string }): JSX.Element {
  const source = usePolled<Silence[]>(`${API}/silences`);
  const { data } = source;
  const [isCreating, setCreating] = useState(false);
  return (
    <Refreshed source={source}>
      {data && <FilteredList items={data} noun="silences" render={(silence) => <SilenceItem key={silence.id} silence={silence} />}
        texts={({ status, comment, createdBy, matchers }) => [status.state, comment, createdBy, ...matchers.map(matcherText)]}
        empty={<><h2>No silences</h2><p>A silence stops the notifications for matching alerts for a time.</p></>}
        action={may("write") && <button type="button" class="button primary" onClick={() => setCreating(true)}>New silence</button>} />}
      {isCreating && <SilenceDialog labels={{ alertname: "" }} now={now} close={() => setCreating(false)} />}
    </Refreshed>
  );
}
