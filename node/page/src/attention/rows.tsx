// The rows of the summary on the first page. Each one links to its lines.

import type { JSX } from "preact";
import { rangeOf } from "../alerts/alert-details";
import type { Alert } from "../alerts/model";
import { MuteButton, type Muting } from "../alerts/mute-buttons";
import { NEW_ERROR } from "../alerts/muting";
import { labelTexts, shortened } from "../alerts/parts";
import { searchLink } from "../dashboards/links";
import { ERROR_FILTER_NAMES, ERRORS_FILTER } from "../error-terms";
import { fromTerms } from "../filters";
import { fromLogQL } from "../from-logql";
import { ago, filtersOf, type Host, lastLinesRange, lastSeen } from "../hosts/model";
import { oneLine } from "../line";
import { grouped, many } from "../number";
import { DETECTED_SERVICE, type Kept, ofService } from "../query";
import { withCode } from "../warning";
import { brief, last, lasted, MINUTE, type Range } from "../when";
import type { ServiceErrors } from "./model";
import { type ErrorProblem, type OpenProblem, type Problem, toMs } from "./problems";
import { PERIOD } from "./sources";

/** The links of a new error start this long before its first line, to include the cause. */
const LEAD: number = 2 * MINUTE;
/** What changed compares this much of the time after the first line. */
const ONSET: number = 8 * MINUTE;

const KIND_NAMES: Readonly<Record<Problem["kind"], string>> = {
  node: "Node",
  open: "Open",
  alert: "Alert",
  host: "Host",
  surge: "Surge",
  new: "New",
  earlier: "Earlier",
  stranger: "Stranger",
};

const short = (text: string): string => oneLine(shortened(text));
const minuteOf = (at: number): string => brief(at - (at % MINUTE));
const placeOf = (service: string, hosts: readonly string[]): string =>
  short([hosts[0], hosts.length > 1 && `+${grouped(hosts.length - 1)}`, service].filter(Boolean).join(" "));

interface RowProps extends Pick<Muting, "mute"> {
  /** The node's time. */
  readonly now: number;
}

export function ProblemRow({ problem, ...props }: RowProps & { readonly problem: Problem }): JSX.Element {
  return (
    <li data-kind={problem.kind} class={problem.isSevere ? "severe" : ""}>
      <span class="kind">
        {KIND_NAMES[problem.kind]}
        {problem.isSevere && <span class="unseen">, severe</span>}
      </span>
      {"alert" in problem && <AlertCells alert={problem.alert} isNamed={problem.kind === "alert"} />}
      {"host" in problem && <HostCells host={problem.host} />}
      {"open" in problem && <OpenCells open={problem.open} mute={props.mute} />}
      {"row" in problem && <ErrorCells {...problem} {...props} />}
    </li>
  );
}

function AlertCells({ alert, isNamed }: { readonly alert: Alert; readonly isNamed: boolean }): JSX.Element {
  const { labels, annotations, search, since } = alert;
  const href: string = searchLink(search?.query ? { ...fromLogQL(search.query), range: rangeOf(search) } : { view: "alerts" });
  const detail: string = short(annotations.summary || labelTexts(labels).join(" "));

  return (
    <>
      <a href={href} title={detail}>
        {isNamed && labels.alertname !== NEW_ERROR && <b>{short(labels.alertname ?? "")}</b>}{" "}
        {"fix" in annotations ? withCode(detail) : detail}
      </a>
      <small>since {minuteOf(Date.parse(since))}</small>
    </>
  );
}

function HostCells({ host }: { readonly host: Host }): JSX.Element {
  const withoutName = (text: string): string => text.replace(`host \`${host.name}\` `, "").replaceAll("`", "");
  const problems: string = host.problems.map(({ description }) => withoutName(description)).join("; ");
  const detail: string = host.state === "silent" ? `silent, last seen ${ago(lastSeen(host))}` : short(problems);

  return (
    <>
      <a href={searchLink({ kept: filtersOf(host), range: lastLinesRange(host) })} title={short(problems)}>
        <b>{short(host.name)}</b> {host.site && `at ${short(host.site)} `}
        {detail}
      </a>
      <span class="actions">
        <a class="do" href={searchLink({ view: "hosts", params: { find: host.name } })}>
          Show host
        </a>
      </span>
    </>
  );
}

function OpenCells({ open, mute }: Pick<Muting, "mute"> & { readonly open: OpenProblem }): JSX.Element {
  const { kind, service, hosts = [], first, query = "" } = open;
  const cause: string = short(open.summary);
  if (!service || !first) return <a href={searchLink({ view: "alerts" })}>{withCode(cause)}</a>;

  const range: Range = { words: "", from: toMs(first) - LEAD, to: Math.max(Date.now(), toMs(open.last ?? first) + 1) };
  return (
    <>
      <a href={searchLink({ ...fromLogQL(query), range })} title={cause}>
        <b>{placeOf(service, hosts)}:</b> {cause}
      </a>
      <small>
        {kind} since {minuteOf(toMs(first))}
      </small>
      <span class="actions">
        <MuteButton service={service} message={open.errors?.[0]?.message} mute={mute} />
      </span>
    </>
  );
}

function ErrorCells({ kind, row, now, mute }: ErrorProblem & RowProps): JSX.Element {
  const { service, message, hosts, count, exact, surge } = row;
  const first: number = toMs(surge?.start ?? row.first);
  const latest: number = toMs(surge?.end ?? row.last);
  const all: Range = { words: "", from: first - LEAD, to: Math.max(Date.now(), toMs(row.last) + 1) };
  const onset: Range = { ...all, to: Math.min(all.to, first + ONSET) };
  const line: string = short(row.summary ?? row.sample ?? message);

  // The term for a stored service would read all streams, because it also matches fields.
  const given: Kept[] = fromTerms(row.terms);
  const isDerived: boolean = given.some(({ value }) => value.startsWith(`${DETECTED_SERVICE}=`));
  const terms: Kept[] = given.filter(({ value }) => !/^(detected_)?service=/.test(value));
  // The message of a failed request is often the same as that of a successful one.
  const noun: string = terms.some(({ value }) => ERROR_FILTER_NAMES.has(value)) ? "failure" : "line";

  const amount: string = surge ? "surge" : `${exact ? "" : "possibly new, at least "}${many(count, noun)}`;
  const since: string = surge || count > 1 ? ` since ${minuteOf(first)}` : "";
  const age: string = now - latest < MINUTE ? "just now" : `${lasted(now - latest)} ago`;
  const rates: string | undefined = surge
    ? `The service had up to ${grouped(surge.peak)} errors in an hour, and usually has at most ${grouped(surge.usual)}`
    : undefined;

  return (
    <>
      <a href={searchLink({ kept: [ofService(service, isDerived), ...terms], range: all })} title={line}>
        <b>{placeOf(service, hosts)}:</b> {line}
      </a>
      <small title={rates}>
        {amount + since}, {surge && kind === "earlier" ? "ended" : "last seen"} {age}
      </small>
      <span class="actions">
        <a class="do" href={searchLink({ view: "changes", range: onset })}>
          What changed
        </a>
        <MuteButton service={service} message={message} mute={mute} />
      </span>
    </>
  );
}

interface ServiceProps {
  readonly errors: ServiceErrors;
  /** Whether the count is a lower bound. */
  readonly isPartial: boolean;
}

export function ServiceCount({ errors: { service, derived = false, count }, isPartial }: ServiceProps): JSX.Element {
  return (
    <li>
      <a href={searchLink({ kept: [ofService(service, derived), ERRORS_FILTER], range: last(PERIOD) })}>
        {short(service)} <b>{grouped(count) + (isPartial ? "+" : "")}</b>
      </a>
    </li>
  );
}
