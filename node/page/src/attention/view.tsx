// The summary above the lines of the first page: firing alerts, hosts with problems, new errors, and errors by service.

import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useMuting } from "../alerts/mute-buttons";
import { shortened } from "../alerts/parts";
import { reloadPolled } from "../alerts/requests";
import { searchLink } from "../dashboards/links";
import { keyOf } from "../hosts/model";
import { grouped } from "../number";
import { load, store } from "../storage";
import { withCode } from "../warning";
import { type Findings, findingsOf, type Sources } from "./model";
import { AlertRow, HostRow, NewErrorRow, ServiceCount } from "./rows";
import { useSources } from "./sources";

const COLLAPSED_KEY: string = "attention.collapsed";
/** The number of items in a group at first, and the number that each click adds. */
const ROWS_SHOWN: number = 3;
const SERVICES_SHOWN: number = 4;
const MORE: number = 20;

interface GroupProps<T> {
  readonly title: string;
  readonly items: readonly T[];
  /** Whether the items follow each other in one line. */
  readonly isInline?: boolean;
  render(item: T): JSX.Element;
}

function Group<T>({ title, items, isInline = false, render }: GroupProps<T>): JSX.Element | null {
  const [limit, setLimit] = useState<number>(isInline ? SERVICES_SHOWN : ROWS_SHOWN);
  if (!items.length) return null;

  // The button would take the space of one item.
  const shown: readonly T[] = items.length > limit + 1 ? items.slice(0, limit) : items;
  return (
    <div class={isInline ? "group inline" : "group"}>
      <span>{title}</span>
      <ul aria-label={title}>
        {shown.map(render)}
        {shown.length < items.length && (
          <li key="more">
            <button type="button" class="do" onClick={() => setLimit(limit + MORE)}>
              {grouped(items.length - shown.length)} more
            </button>
          </li>
        )}
      </ul>
    </div>
  );
}

interface Props {
  /** Whether the lines are still loading. The summary waits for them. */
  readonly isPaused: boolean;
  /** Called when the summary has moved the results down by this many pixels. */
  grown(height: number): void;
}

export function Attention({ isPaused, grown }: Props): JSX.Element {
  const sources: Sources = useSources(isPaused);
  const { mute, notice } = useMuting(sources.alerts.data?.now);
  const [isCollapsed, setCollapsed] = useState<boolean>(() => load(COLLAPSED_KEY) === true);
  const region = useRef<HTMLElement>(null);
  const height = useRef<number>(0);

  useLayoutEffect(() => {
    const before: number = height.current;
    height.current = region.current?.offsetHeight ?? 0;
    if (before && before !== height.current) grown(height.current - before);
  });

  const { state, headline, alerts, hosts, newErrors, services, gaps, learning }: Findings = findingsOf(sources);
  const hasProblems: boolean = state === "problems";
  const toggle = (): void => {
    store(COLLAPSED_KEY, isCollapsed ? undefined : true);
    setCollapsed(!isCollapsed);
  };

  const isPartial: boolean = Boolean(sources.errors.data?.warnings?.length);
  const byService: JSX.Element = (
    <Group
      title="Errors in 24 hours"
      items={services}
      isInline
      render={(errors) => <ServiceCount key={errors.service} errors={errors} isPartial={isPartial} />}
    />
  );

  return (
    <section class="attention" data-state={state} aria-label="What needs attention" ref={region}>
      <div class="headline">
        <p role="status">
          {headline}{" "}
          {state === "learning" && (
            <a
              class="do"
              href={searchLink({ view: "manual", page: "errors" })}
              title={shortened(`Less than a week of logs: ${learning.join(", ")}`)}
            >
              Read more
            </a>
          )}
        </p>
        {!hasProblems && byService}
        {hasProblems && (
          <button type="button" class="do" aria-expanded={!isCollapsed} onClick={toggle}>
            {isCollapsed ? "Show details" : "Hide details"}
          </button>
        )}
      </div>
      {gaps.length > 0 && (
        <p class="warn">
          {withCode(gaps.map((gap) => shortened(gap).replace(/\.?$/, ".")).join(" "))}{" "}
          <button type="button" class="do" onClick={() => void reloadPolled()}>
            Check again
          </button>
        </p>
      )}
      {notice}
      {hasProblems && !isCollapsed && (
        <>
          <Group
            title="Alerts"
            items={alerts}
            render={(alert) => <AlertRow key={JSON.stringify(alert.labels)} alert={alert} />}
          />
          <Group title="Hosts" items={hosts} render={(host) => <HostRow key={keyOf(host)} host={host} />} />
          <Group title="New errors" items={newErrors} render={(row) => <NewErrorRow key={row.query} row={row} mute={mute} />} />
          {byService}
        </>
      )}
    </section>
  );
}
