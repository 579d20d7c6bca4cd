// Tests reading the logs of an incident, and making alerts from its views.
const assert = require("node:assert/strict");
const { push } = require("./site.cjs");
const { run, step, text, shows, becomes, screenshot, accessible, DESKTOP, PHONE } = require("./steps.cjs");

const MINUTE = 60_000;
const NOW = Date.now();
/** The first error is in the middle of a minute. */
const ONSET = NOW - (NOW % MINUTE) - 3 * MINUTE + 16_000;
const TRACE = "4bf92f3577b34da6a3ce929d0e0e4736";
const USERS = 520;

const button = (page, name) => page.getByRole("button", { name, exact: true });
const field = (page, name) => page.getByRole("textbox", { name, exact: true });
const rows = (page) => page.locator(".lines li > p");
const messages = async (page) => (await rows(page).allTextContents()).map((row) => row.split("  ")[0]);
const json = (ms, level, fields) => [ms, JSON.stringify({ ts: new Date(ms).toISOString(), level, ...fields })];

async function open(page, site, hash) {
  await page.goto("about:blank");
  await page.goto(`${site.url}#${hash}`);
}

async function fill(site) {
  const stack = `2026-12-28 04:25:16.120 ERROR [orders,${TRACE},00f067aa0ba902b7] 1 --- [nio-8080-exec-1] c.e.Orders : pool is closed${"\n\tat shop.Pool.<init>(Pool.java:42)".repeat(28)}`;
  const request = (_, at) => json(NOW - MINUTE - at * 5000, "info", { user_id: `u${at}`, duration_ms: at % 300, msg: "request served" });
  const failure = (user, at) => json(ONSET + at * 1000, "error", { user, duration_ms: 900, ...(!at && { trace_id: TRACE }), msg: "checkout failed" });
  await push(site, [
    [{ app: "shop", host: "app-1" }, [...Array.from({ length: USERS }, request), json(NOW - MINUTE, "info", { user_id: "u99", msg: "logged out" })]],
    [{ app: "shop", host: "app-2" }, ["ada", "bob", "eve"].map(failure)],
    [{ app: "orders", host: "java-1" }, [[ONSET - 5, stack]]],
    [{ app: "cron", host: "batch-1" }, ["one", "two", "three"].map((line) => [NOW - 30 * MINUTE, line])],
    [{ app: "edge", host: "app-1" }, [1, 2, 3].flatMap((at) => [[NOW - MINUTE, `{"status":404,"ip":"10.0.0.${at}"}`], [NOW - MINUTE + at, `04:55:00 INFO {"status":404,"ip":"10.0.0.9","ms":${at}}`]])],
  ]);
  const attributes = Object.entries({ "service.name": "bank", "host.name": "otel-1" }).map(([key, stringValue]) => ({ key, value: { stringValue } }));
  const logRecords = [{ timeUnixNano: `${NOW - 20 * MINUTE}000000`, body: { stringValue: "card accepted" } }];
  const body = JSON.stringify({ resourceLogs: [{ resource: { attributes }, scopeLogs: [{ logRecords }] }] });
  assert.ok((await fetch(`${site.url}otlp/v1/logs`, { method: "POST", headers: { "Content-Type": "application/json" }, body })).ok);
}

async function fitsPhone(page, state) {
  await page.setViewportSize(PHONE.viewport);
  await becomes(() => page.locator("main td").evaluateAll((all) => all.filter((cell) => cell.getBoundingClientRect().right > innerWidth).length), 0);
  await accessible(page, `${state} on a phone`);
  await page.setViewportSize(DESKTOP.viewport);
}

async function reading(page, site) {
  step("a Spring line leads to its trace, oldest first and with each message in front");
  await open(page, site, "is=app:orders");
  await page.locator("aside").getByRole("button", { name: "java-1", exact: true }).waitFor();
  await rows(page).filter({ hasText: /\+28 lines$/ }).click();
  await button(page, "All lines of this trace").click();
  await becomes(() => messages(page), ["pool is closed", "checkout failed"]);
  await accessible(page, "a trace");
  await fitsPhone(page, "a trace");

  step("similar lines have the same message, whatever their other fields");
  await rows(page).last().click();
  await button(page, "Similar lines").click();
  await becomes(() => messages(page), Array(3).fill("checkout failed"));

  step("a context keeps the order of equal timestamps, and its order is in the URL");
  await open(page, site, "q=two");
  await page.locator(".lines li > a").click();
  await page.getByRole("button", { name: "Same stream" }).click();
  await becomes(() => messages(page), ["one", "two", "three"]);
  await button(page, "Oldest first").click();
  await page.reload();
  await becomes(() => messages(page), ["three", "two", "one"]);

  step("a sampled number of values is marked, and a column sorts more than the first page");
  await open(page, site, "is=app:shop&columns=duration_ms");
  await shows(page.locator("aside li", { hasText: "user_id" }), /^\d+\+ values$/);
  await button(page.locator(".columns"), "duration_ms").click();
  await becomes(async () => (await page.locator(".lines .field").allTextContents()).slice(0, 5).map(Number), [900, 900, 900, 299, 298]);
  await screenshot(page, "sorted lines");
}

async function views(page, site) {
  step("a new pattern has the time of its first line");
  await open(page, site, "view=patterns&zone=UTC");
  await page.getByRole("row", { name: new RegExp(`^3 new, [^≈]*${new Date(ONSET).toISOString().slice(11, 19)} error checkout failed`) }).waitFor();
  await page.getByRole("row", { name: /^1 new.*pool is closed.*\+\d+ lines/ }).waitFor();
  await screenshot(page, "patterns");
  await fitsPhone(page, "patterns");

  step("a chart of more series than a query may return shows the largest");
  await open(page, site, "view=chart&by=user_id&q=user_id");
  await shows(page, `Showing the 100 largest of ${USERS} series.`);
  assert.equal(await text(page, ".legend td"), "user_id u99");

  step("fields of JSON after a prefix are offered, calculated, filtered by and pinned");
  await open(page, site, "view=values&by=ip&is=app:edge&is=embedded.status:404");
  await page.getByLabel("Show", { exact: true }).selectOption("sum");
  await page.getByLabel("Field", { exact: true }).selectOption("ms");
  await page.getByRole("row", { name: "10.0.0.9 6 100.0%" }).waitFor();
  await button(page, "Pin to dashboard").click();
  await page.getByLabel("Name of the new dashboard").fill("Edge");
  await button(page, "Pin").click();
  await page.getByRole("link", { name: "Edge" }).click();
  await button(page.locator(".dashboard-panel"), "6").click();
  await shows(page, /^3 lines$/);

  step("an OTLP host is a silent host and a log source, and is shown with its lines");
  await open(page, site, "view=dashboards");
  for (const host of ["batch-1", "otel-1"]) await shows(page.locator(".silent-hosts"), host);
  await open(page, site, "view=cluster");
  await button(page, "otel-1").waitFor();
  await fitsPhone(page, "log sources");
  await button(page, "otel-1").click();
  await page.locator(".lines li", { hasText: /otel-1.*card accepted/ }).waitFor();
}

/** Saves a rule from a view, and returns the values of `label` for which it holds when the lines were written. */
async function firing(page, site, hash, label, fields, test = "more") {
  await open(page, site, hash);
  await button(page, "Create alert").click();
  await page.getByLabel("Fire on").selectOption(test);
  for (const [name, value] of Object.entries(fields)) await field(page, name).fill(value);
  await button(page, "Save rule").click();
  await button(page.getByRole("group", { name: `Actions for ${fields.Name}` }), "Edit").click();
  for (const [name, value] of Object.entries(fields)) assert.equal(await field(page, name).inputValue(), value);
  await shows(page.locator(".alert-preview[aria-busy=false]"), "Would have fired");
  await screenshot(page, `rule ${fields.Name}`);
  const get = async (path) => (await fetch(site.url + path)).json();
  const query = (await get("alerts/rules")).groups.find(({ name }) => name === fields.Name).rules[0].definition.expr;
  const { data } = await get(`loki/api/v1/query?${new URLSearchParams({ query, time: `${NOW}000000` })}`);
  return data.result.map(({ metric, value }) => `${metric[label]} ${value[1]}`).sort();
}

async function alerts(page, site) {
  step("an alert has the calculation and the grouping of its chart");
  assert.deepEqual(await firing(page, site, "view=chart&function=p95&field=duration_ms&by=host", "host", { Name: "Slow", Value: "500" }), ["app-2 900"]);
  step("the form extracts a field that it groups by");
  assert.deepEqual(await firing(page, site, "q=status%3D404", "ip", { Name: "Scans", Lines: "2", "Group by": "ip" }), ["10.0.0.9 3"]);
  step("an alert fires for each silent host");
  assert.deepEqual(await firing(page, site, "view=values&by=host", "host", { Name: "Silent" }, "none"), ["batch-1 3"]);
  assert.deepEqual(await firing(page, site, "view=values&by=host", "host", { Name: "Quiet", Lines: "2" }, "fewer"), ["batch-1 0", "java-1 1"]);
}

void run({}, async ({ page, site }) => {
  await fill(site);
  for (const part of [reading, views, alerts]) await part(page, site);
});
