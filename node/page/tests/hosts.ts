import assert from "node:assert/strict";
import { test } from "node:test";
import { ActivityLoader } from "../src/hosts/activity";
import { firstBatch, seriesByHost } from "../src/hosts/batches";
import { filtersOf, lastLinesRange, needsAttention, type Host } from "../src/hosts/model";
import { filtered, sorted } from "../src/hosts/order";
import { logql } from "../src/query";
import { DAY } from "../src/when";

const host = (name: string, fields: Partial<Host> = {}): Host => ({
  name, tenant: "a", site: null, state: "healthy", kind: "agent", label: "host", is_metadata: false, is_joined: true,
  is_relay: false, version: "", last_seen: null, last_line: null, lag_seconds: 0, problems: [], ...fields,
});

const names = (hosts: readonly Host[]): string => hosts.map(({ name }) => name).join(" ");

/** Loads the activity from a node that calls `respond` with each query and the time of its last step. */
async function loadWith(hosts: readonly Host[], respond: (query: string, end: number) => Response): Promise<ActivityLoader> {
  const original = globalThis.fetch;
  globalThis.fetch = async (url, request) => {
    const params = (request?.body as URLSearchParams | undefined) ?? (url as URL).searchParams;
    return respond(params.get("query") ?? "", Number(params.get("end")?.slice(0, -9)));
  };

  const loader = new ActivityLoader("1h");
  await loader.load(hosts).finally(() => (globalThis.fetch = original));
  return loader;
}

const matrix = (metrics: readonly object[], end: number, fields = {}): Response =>
  Response.json({ data: { result: metrics.map((metric) => ({ metric, values: [[end, "7"]] })) }, ...fields });

test("hosts keep the order of the node until a column is chosen, and missing values come last", () => {
  const hosts = [host("web-10", { version: "0.9.0" }), host("switch"), host("web-9", { version: "0.10.0" })];
  const order = (sort: string): string => names(sorted(hosts, sort, () => undefined));

  assert.deepEqual(["state", "-state", "host", "version", "-version"].map(order),
    ["web-10 switch web-9", "web-9 switch web-10", "switch web-9 web-10", "web-10 web-9 switch", "web-9 web-10 switch"]);
});

test("the filter finds hosts by site and by problem", () => {
  const problems = [{ kind: "wrong_clock", description: "It is 2h ahead", fix: "" }];
  const hosts = [host("a", { site: "ship" }), host("b", { site: "ship", state: "degraded", problems }), host("c")];
  const choices = [{ find: " SHIP " }, { find: "clock ahead" }, { find: "ship", state: "healthy" }];

  assert.deepEqual(choices.map((one) => names(filtered(hosts, one))), ["a b", "b", "a"]);
});

test("the search for a host has its site, and reaches its last lines after a month and a backlog", () => {
  const lastLine = Date.now() - 40 * DAY;
  const old = host("a", { site: "ship", last_line: new Date(lastLine).toISOString(), lag_seconds: 3 * 86_400 });

  assert.equal(logql("", filtersOf(old)), '{site="ship", host="a"} | __search__=""');
  assert.ok(lastLinesRange(old).from < lastLine - 3 * DAY);
  assert.equal(lastLinesRange(host("a")).words, "all");
});

test("a query selects the names literally, and stays within the size limit", async () => {
  const queryOf = async (hosts: readonly Host[]): Promise<string> => {
    const queries: string[] = [];
    await seriesByHost(firstBatch(hosts), '{a="}"} |= "x"', async (lines) => (queries.push(lines), []));
    return queries.join();
  };
  const metadata = host("m", { label: "host.name", is_metadata: true, site: "ship" });

  assert.equal(await queryOf([host("a.b"), metadata, host('"|')]), String.raw`{a="}", host=~"a\\.b|\"\\|"} |= "x"`);
  assert.equal(await queryOf([metadata, host("a")]), '{a="}", site=~"ship"} | host_name=~"m" |= "x"');
  assert.ok((await queryOf(Array.from({ length: 500 }, (_, at) => host(at + "\\".repeat(250))))).length < 128 * 1024);
});

test("every host is counted although the node limits the series", async () => {
  const hosts = Array.from({ length: 1200 }, (_, at) => host(`web-${at}`));
  const loader = await loadWith(hosts, (query, end) => {
    const metrics = query.match(/web-\d+/g)?.map((name) => ({ host: name })) ?? [];
    return metrics.length > 150 ? new Response("maximum number of series (150) reached", { status: 400 }) : matrix(metrics, end);
  });

  assert.ok(hosts.every((one) => loader.get(one)?.bytes?.total === 7 && loader.get(one)?.errors?.values.at(-1) === 7));
});

test("a failed or partial count is never zero", async () => {
  const hosts = [host("a"), host("b")];
  const loader = await loadWith(hosts, (query, end) =>
    (query.includes("bytes") ? matrix([{ host: "a" }], end, { warnings: ["n2 is down"] })
      : new Response("timeout", { status: 504 })));

  assert.deepEqual(hosts.map((one) => loader.get(one)?.bytes?.isPartial), [true, undefined]);
  assert.deepEqual(hosts.map((one) => loader.get(one)?.errors), [undefined, undefined]);
  assert.deepEqual([...loader.failures, ...loader.warnings.map(({ text }) => text)], ["timeout", "n2 is down"]);
});

test("an offline site affects only the counts of its own hosts", async () => {
  const hosts = ["ship", "mill", "shop"].map((site) => host("a", { site }));
  const warnings = { warnings: ["offline"], siteWarnings: [{ site: "ship", kind: "offline", detail: "", warning: "offline" }] };
  const loader = await loadWith(hosts, (_, end) => matrix([{ site: "mill", host: "a" }], end, warnings));

  assert.deepEqual(hosts.map((one) => loader.get(one)?.bytes?.total), [undefined, 7, 0]);
});

test("labels and a shutdown can be searched, and a temporary host that was shut down needs no attention", () => {
  const stopped = { state: "silent", is_stopped: true } as const;
  const hosts = [host("a", { ...stopped, labels: { role: "web" }, retire_after_seconds: 3600 }), host("b", stopped), host("c")];

  assert.equal(names(filtered(hosts, { find: "role=web" })), "a");
  assert.equal(names(filtered(hosts, { find: "shut down" })), "a b");
  assert.equal(names(hosts.filter(needsAttention)), "b");
});
