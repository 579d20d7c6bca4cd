// The summary above the lines of the first page: the most urgent problems, and the errors of each service.

import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useMuting } from "../alerts/mute-buttons";
import { shortened } from "../alerts/parts";
import { reloadPolled } from "../alerts/requests";
import { searchLink } from "../dashboards/links";
import { keyOf } from "../hosts/model";
import { withCode } from "../warning";
import { type Findings, findingsOf, type Sources } from "./model";
import type { Problem } from "./problems";
import { ProblemRow, ServiceCount } from "./rows";
import { useSources } from "./sources";

/** With these numbers of items, the lines start in the upper half of a small laptop's screen. */
const ROWS_SHOWN: number = 3;
const SERVICES_SHOWN: number = 4;

const problemKey = (problem: Problem): string =>
  "host" in problem
    ? keyOf(problem.host)
    : JSON.stringify("alert" in problem ? problem.alert.labels : "open" in problem ? problem.open : problem.row.query);

interface Props {
  /** Whether the lines are still loading. The summary waits for them. */
  readonly isPaused: boolean;
  /** Called when the summary has moved the results down by this many pixels. */
  grown(height: number): void;
}

export function Attention({ isPaused, grown }: Props): JSX.Element {
  const sources: Sources = useSources(isPaused);
  const { mute, notice } = useMuting(sources.alerts.data?.now);
  const [isExpanded, setExpanded] = useState<boolean>(false);
  const region = useRef<HTMLElement>(null);
  const height = useRef<number>(0);

  useLayoutEffect(() => {
    const before: number = height.current;
    height.current = region.current?.offsetHeight ?? 0;
    if (before && before !== height.current) grown(height.current - before);
  });

  const { state, headline, problems, now, services, gaps, learning }: Findings = findingsOf(sources);
  const urgent: Problem[] = problems.filter(({ kind }) => kind !== "stranger");
  // The gaps take the place of one row.
  const rows: readonly Problem[] = isExpanded ? problems : urgent.slice(0, ROWS_SHOWN - Math.sign(gaps.length));
  const counts: typeof services = isExpanded ? services : services.slice(0, urgent.length ? 0 : SERVICES_SHOWN);
  const hasMore: boolean = rows.length < problems.length || counts.length < services.length;

  const isPartial: boolean = Boolean(sources.errors.data?.warnings?.length);
  const byService: JSX.Element | false = counts.length > 0 && (
    <div class="services">
      <span>Errors in 24 hours</span>
      <ul aria-label="Errors in 24 hours">
        {counts.map((errors) => (
          <ServiceCount key={errors.service} errors={errors} isPartial={isPartial} />
        ))}
      </ul>
    </div>
  );

  return (
    <section
      class={isExpanded ? "attention expanded" : "attention"}
      data-state={state}
      aria-label="What needs attention"
      ref={region}
    >
      <div class="headline">
        <p role="status">{headline}</p>
        {learning.length > 0 && (
          <a
            href={searchLink({ view: "manual", page: "errors" })}
            title={shortened(`Less than a week of logs: ${learning.join(", ")}`)}
          >
            Still learning which errors are usual
          </a>
        )}
        {!isExpanded && byService}
        {(hasMore || isExpanded) && (
          <button type="button" class="do" aria-expanded={isExpanded} onClick={() => setExpanded(!isExpanded)}>
            {isExpanded ? "Show less" : "Show all"}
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
      {rows.length > 0 && (
        <ul class="problems" aria-label="Problems">
          {rows.map((problem) => (
            <ProblemRow key={problemKey(problem)} problem={problem} now={now} mute={mute} />
          ))}
        </ul>
      )}
      {isExpanded && byService}
    </section>
  );
}
