// Empty states: suggestions for a search without results, and setup commands for a node without logs.

import { Component, type JSX } from "preact";
import { ask, base, tenant, type StreamsAnswer } from "./api";
import { CopyButton } from "./clipboard";
import { commandLine } from "./command";
import { labelNames, near } from "./complete";
import { countOf } from "./counts";
import { searchLink } from "./dashboards/links";
import { describeFilter } from "./filters";
import { clean, hostOf, linesOf, serviceOf, type Line } from "./line";
import { grouped } from "./number";
import { page } from "./page";
import type { Search } from "./address";
import { isLogQL, logql, selectorOf, termsOf } from "./query";
import { session } from "./session";
import { DAY, last, minutes, rfc3339, shown } from "./when";

interface Way {
  readonly says: string;
  readonly changes: Partial<Search>;
  readonly count: number;
  readonly newest: Line | undefined;
}

interface State {
  ways: readonly Way[];
  reason: string;
  isDone: boolean;
}

/** Alternatives to a search without results, with the smallest changes first. */
function changes(search: Search): [string, Partial<Search>][] {
  const { text, kept, range } = search;
  const now = Date.now();
  const ways: [string, Partial<Search>][] = kept.map((one) => [`Without “${describeFilter(one)}”`, { kept: kept.filter((other) => other !== one) }]);
  if (text && !isLogQL(text) && kept.length) ways.push([`Without “${text}”`, { text: "" }]);
  if (kept.length > 1) ways.push(["Without any filters", { kept: [] }]);
  const words = isLogQL(text) ? [] : termsOf(text).filter((term) => !/^(OR|AND)$/.test(term));
  if (words.length > 1) words.forEach((word) => ways.push([`Only “${word}”`, { text: word }]));
  for (const length of ["24h", "7d", "30d"]) {
    const wider = last(length, now);
    if (wider.from < range.from) ways.push([`In the ${shown(wider, now).toLowerCase()}`, { range: wider }]);
  }
  return ways;
}

export class Nothing extends Component<{ readonly search: Search }, State> {
  override state: State = { ways: [], reason: "", isDone: false };
  private readonly leaving = new AbortController();

  private get isGone(): boolean {
    return this.leaving.signal.aborted;
  }

  override componentDidMount(): void {
    void this.look();
  }

  override componentWillUnmount(): void {
    this.leaving.abort();
  }

  private async look(): Promise<void> {
    const { search } = this.props;
    void this.explain(search);
    for (const [says, change] of changes(search)) {
      const { text, kept, range } = { ...search, ...change };
      const query = logql(text, kept);
      const count = await countOf(query, range.from, range.to).catch(() => 0);
      if (this.isGone) return;
      if (!count) continue;
      const params = { query, start: `${Math.floor(range.from)}000000`, end: `${Math.ceil(range.to)}000000`, limit: 1 };
      const found = await ask<StreamsAnswer>("loki/api/v1/query_range", params).then(linesOf).catch(() => []);
      if (this.isGone) return;
      this.setState(({ ways }) => ({ ways: [...ways, { says, changes: change, count, newest: found[0] }] }));
      // Only the shortest range with results is suggested.
      if (change.range) break;
    }
    this.setState({ isDone: true });
  }

  /** Checks for the most common cause: labels that no stream has. */
  private async explain({ text, kept }: Search): Promise<void> {
    const known = await labelNames();
    const selector = isLogQL(text) ? (/\{([^}]*)\}/.exec(text)?.[1] ?? "") : "";
    const asked = [...selector.replace(/"(?:[^"\\]|\\.)*"|`[^`]*`/g, "\"\"").matchAll(/([a-zA-Z_]\w*)\s*(?:=|!)/g)].map((match) => match[1] ?? "");
    const sources = kept.filter((one) => one.source === "label" && !one.not);
    if (sources.length > 1) {
      const { from, to } = this.props.search.range;
      const params = { "match[]": selectorOf(logql("", sources)), start: `${Math.floor(from)}000000`, end: `${Math.ceil(to)}000000` };
      const found = await ask<{ data?: unknown[] }>("loki/api/v1/series", params).catch(() => undefined);
      if (found && !found.data?.length && !this.isGone) this.setState({ reason: `There are no lines where ${sources.map(describeFilter).join(" and ")}.` });
    }
    const missing = [...asked, ...kept.filter((one) => one.source === "label").map((one) => one.name)].find((name) => !known.includes(name));
    if (!missing || this.isGone) return;
    const [meant] = near(missing, known);
    this.setState({ reason: `No line has the label ${missing}.` });
    if (!meant || !isLogQL(text)) return;
    const corrected = text.replace(new RegExp(`\\b${missing}(?=\\s*[=!])`, "g"), meant);
    const range = page.search.range;
    const count = await countOf(logql(corrected, kept), range.from, range.to).catch(() => 0);
    if (!this.isGone) this.setState(({ ways }) => ({ ways: [{ says: `${meant} instead of ${missing}`, changes: { text: corrected }, count, newest: undefined }, ...ways] }));
  }

  override render(): JSX.Element {
    const { search } = this.props;
    const { ways, reason, isDone } = this.state;
    const has = search.text !== "" || search.kept.length > 0;
    const when = /^Last/.test(shown(search.range)) ? `the ${shown(search.range).toLowerCase()}` : "this time range";
    return (
      <div class="page">
        <h1><span role="status">No lines in {when}{has && <> match {search.text && !search.kept.length && !isLogQL(search.text) ? `“${search.text}”` : "this search"}</>}</span></h1>
        {reason && <p>{reason}</p>}
        <h2>{ways.length ? "Similar searches with results" : isDone ? "Similar searches have no results either. Try other terms or a longer time range." : "Trying similar searches…"}</h2>
        {ways.length > 0 && <table>
          <thead><tr><th scope="col">change</th><th scope="col" class="n">lines</th><th scope="col">newest line</th></tr></thead>
          <tbody>
            {ways.map(({ says, changes, count, newest }) => (
              <tr key={says}>
                <td><button type="button" class="do" onClick={() => page.go({ range: search.range, ...changes })}>{says}</button></td>
                <td class="n">{grouped(count)}</td>
                <td class="fill"><code>{newest && [newest.ms < Date.now() - DAY ? rfc3339(newest.ms).slice(0, 10) : minutes(newest.ms), hostOf(newest), serviceOf(newest), clean(newest.text).slice(0, 160)].filter(Boolean).join(" ")}</code></td>
              </tr>
            ))}
          </tbody>
        </table>}
        {search.range.words !== "all" && <p class="after"><button type="button" class="do" onClick={() => page.go({ range: last("all") })}>Search all older logs</button></p>}
      </div>
    );
  }
}

function Command({ title, text }: { readonly title: string; readonly text: string }): JSX.Element {
  return (
    <section>
      <h2>{title} <CopyButton text={text}>Copy</CopyButton></h2>
      <pre tabIndex={0}>{text}</pre>
    </section>
  );
}

/** Shows how to send logs to a node that has none. Hosts can join only after `setup`, which also adds a login. */
export function Fresh(): JSX.Element {
  const isOpen = session.method === "none";
  const link = (page: string, text: string): JSX.Element => <a class="do" href={searchLink({ view: "manual", page })}>{text}</a>;
  // With logins, only the server's own command line needs no credentials.
  const push = commandLine("push", isOpen ? base.href : "", tenant.name, ["--label", "service_name=app", "app.log"]);

  return (
    <div class="page">
      <h1><span role="status">No logs yet</span></h1>
      <p>The agent sends a host's journal, its files in /var/log and its Docker logs. They appear here as soon as they arrive.</p>
      <Command title="1. On the server, create a token" text={`${isOpen ? "sudo grapevine setup && " : ""}sudo grapevine host invite --reusable`} />
      <Command title="2. On each host and on the server, join with that token" text="sudo grapevine agent join" />
      {isOpen && <Command title="Or send a test line"
        text={`echo 'my first line' | curl --data-binary @- '${new URL("ingest/jsonl?label=job=hello", base).href}'`} />}
      <Command title={isOpen ? "Or send a file" : "Or send a file from the server"} text={isOpen ? push : `sudo ${push}`} />
      <p class="after">{link("server", "Read the tutorial")} · {link("collecting", "Use syslog, OpenTelemetry or another sender")}</p>
    </div>
  );
}
