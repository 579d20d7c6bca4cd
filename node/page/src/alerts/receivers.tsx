// The list of receivers with their health and recent notifications.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change } from "../api";
import { may } from "../session";
import { matcherText, type Notification, type Receiver } from "./model";
import { DocsLink, ErrorText, FilteredList, Item, plural, shortened, Tags, time, Warnings } from "./parts";
import { useAction } from "./requests";

/** Older notifications are shown on request. */
const SHOWN_MAX = 5;

async function sendTest(receiver: string): Promise<void> {
  const [{ error }] = JSON.parse(await change("POST", "alerts/test", undefined, { receiver })) as [{ error: string | null }];
  if (error !== null) throw new Error(`The test failed: ${error}`);
}

function NotificationRow({ at, test, alerts, firing, resolved, failures, error }: Notification): JSX.Element {
  const counts = [firing && `${firing} firing`, resolved && `${resolved} resolved`].filter(Boolean).join(", ");
  return (
    <li>
      <small>{time(at)}</small>
      <span>{test ? "Test notification" : `${shortened(alerts.join(", "))}: ${counts}`}</span>
      {error === null
        ? <small>delivered{failures > 0 && ` after ${plural(failures, "failed attempt")}`}</small>
        : <small class="error" title={error}>failed{failures > 1 && ` ${failures} times`}</small>}
    </li>
  );
}

function ReceiverItem({ receiver: { name, kind, health, error, matchers, queued, dropped, notifications } }: { receiver: Receiver }): JSX.Element {
  const action = useAction();
  const [isTested, setTested] = useState(false);
  const [showsAll, setShowsAll] = useState(false);
  const test = (): void => action.run(() => sendTest(name), () => setTested(true));
  return (
    <Item state={health} title={name} facts={[kind, matchers?.length === 0 && "all alerts", queued ? `${plural(queued, "notification")} queued` : ""]}
      actions={may("admin") && <button type="button" class="do" aria-disabled={action.isBusy} onClick={test}>{action.isBusy ? "Sending…" : "Send test"}</button>}>
      <Tags texts={matchers?.map(matcherText) ?? []} />
      {error && !action.error.endsWith(error) && <p class="error">Last error: {shortened(error)}</p>}
      <ErrorText text={action.error} />
      {isTested && !action.isBusy && !action.error && <p role="status">The test was delivered.</p>}
      <Warnings texts={dropped ? [`${plural(dropped, "notification")} had to be dropped; see the node's log`] : []} />
      {notifications.length
        ? <ul class="alert-history" aria-label="Recent notifications">{notifications.slice(0, showsAll ? undefined : SHOWN_MAX).map((one) => <NotificationRow {...one} />)}</ul>
        : <p>No notifications since the last restart.</p>}
      {notifications.length > SHOWN_MAX && <button type="button" class="do" onClick={() => setShowsAll(!showsAll)}>{showsAll ? "Show fewer" : "Show older notifications"}</button>}
    </Item>
  );
}

export function Receivers({ receivers, missingNodes }: { receivers: readonly Receiver[]; missingNodes: readonly string[] }): JSX.Element {
  const empty = <><h2>No receivers</h2><p>Alerts fire, but nobody is notified.</p><DocsLink heading="receivers">How to add a receiver</DocsLink></>;
  return (
    <>
      {missingNodes.length > 0 && <Warnings texts={[`the state of these nodes is missing, because they are unreachable or run an older release: ${missingNodes.join(", ")}`]} />}
      <FilteredList items={receivers} noun="receivers" texts={({ name, kind, health }) => [name, kind, health]} empty={empty}
        render={(receiver) => <ReceiverItem key={receiver.name} receiver={receiver} />} />
    </>
  );
}
