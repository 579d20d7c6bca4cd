// Tests the Hosts view, the panel of silent hosts, and the built-in alerts in the Alerts view.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { push } = require("./site.cjs");
const { binary, run, step, text, shows, becomes, downloadedLines, accessible, DESKTOP, PHONE } = require("./steps.cjs");

const MINUTE = 60_000;
const MARKUP = "cannot read <img src=x>";

const button = (within, name) => within.getByRole("button", { name, exact: true });
const link = (within, name) => within.getByRole("link", { name, exact: true });
const tab = (page, name) => page.getByRole("navigation", { name: "Main" }).getByRole("link", { name });
const row = (page, name) => page.locator("tbody", { has: link(page, name) });
const counts = (page, name) => row(page, name).locator("td.n").allInnerTexts();
const names = (page) => page.locator("tbody th a").allInnerTexts();
const get = async (site, path) => (await fetch(site.url + path)).json();
const states = async (site) => Object.fromEntries((await get(site, "hosts")).hosts.map(({ name, state }) => [name, state]));

async function post(site, path, body) {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(site.url + path, { method: "POST", headers, body: JSON.stringify(body) });
  assert.ok(response.ok, `${path}: ${response.status} ${await response.text()}`);
}

async function fill(site) {
  const now = Date.now();
  const attributes = [{ key: "host.name", value: { stringValue: "otel-1" } }];
  const logRecords = [{ timeUnixNano: `${now}000000`, body: { stringValue: "card accepted" } }];

  await push(site, [
    [{ app: "shop", host: "web-1" }, [0, 20, 40, 61].map((minutes) => [now - minutes * MINUTE, "level=error declined"])],
    [{ app: "cron", host: "batch-1" }, [[now - 180 * MINUTE, "last words"]]],
  ]);
  await post(site, "otlp/v1/logs", { resourceLogs: [{ resource: { attributes }, scopeLogs: [{ logRecords }] }] });
  await post(site, "host/report", { name: "web-1", version: "99.0.0", process: 1, problems: [MARKUP] });
  await becomes(async () => Object.keys(await states(site)).length, 3);

  for (const [name, threshold] of [["batch-1", "1s"], ["web-1", "1h"]]) {
    execFileSync(binary, ["host", "set", name, "--silent-after", threshold, "--addr", `http://127.0.0.1:${site.node.port}`]);
  }
  await becomes(() => states(site), { "batch-1": "silent", "web-1": "degraded", "otel-1": "healthy" });
}

async function list(page, site) {
  step("an empty list says how to add a host");
  await page.goto(`${site.url}#view=hosts`);
  await shows(page, "No hosts yet");
  await shows(page, "sudo grapevine agent join");

  step("the hosts that need attention come first, with their causes and counts");
  await fill(site);
  await page.reload();
  await shows(page, "2 of 3 hosts need attention");
  await shows(row(page, "web-1"), MARKUP);
  assert.deepEqual(await names(page), ["batch-1", "web-1", "otel-1"]);
  for (const [name, ...expected] of [["batch-1", "0 B", "0"], ["web-1", "60 B", "3"], ["otel-1", "13 B", "0"]]) {
    await becomes(() => counts(page, name), expected);
  }
  assert.match((await downloadedLines(button(page, "Download CSV")))[2], /^"web-1",,"degraded",.*"99.0.0",60,3,"exact"/);
  await accessible(page, "hosts");
  await page.setViewportSize(PHONE.viewport);
  await accessible(page, "hosts on a phone");
  await page.setViewportSize(DESKTOP.viewport);

  step("names and counts lead to their lines");
  for (const [name, expected] of [["batch-1", "last words"], ["otel-1", /otel-1.*card accepted/], ["3", /^3 lines$/]]) {
    await page.locator("table[aria-busy=false]").waitFor();
    await link(page, name).press("Enter");
    await shows(page, expected);
    await page.goBack();
  }

  step("a failed query does not look like zero");
  await page.locator("table[aria-busy=false]").waitFor();
  await page.route(/query_range/, (route) => route.fulfill({ status: 504, body: "timed out" }));
  await page.getByLabel("Period").selectOption("24h");
  await shows(page, "Failed to load volumes or errors: timed out");
  await becomes(() => counts(page, "web-1"), ["unknown", "unknown"]);
  await page.unroute(/query_range/);
  await button(page, "Retry").click();
  await becomes(() => counts(page, "web-1"), ["80 B", "4"]);
}

async function silentHost(page, site) {
  step("the overview has the same silent host");
  await tab(page, "Dashboards").click();
  await page.getByRole("region", { name: "Silent hosts" }).getByText("batch-1").waitFor();
  await button(page, "Download CSV").click();
  assert.match((await downloadedLines(button(page, "Silent hosts"))).slice(1).join("\n"), /^"batch-1","\d{4}-.*",[\d.]+,$/);

  step("its alert needs no rule, and can be silenced");
  await becomes(async () =>
    (await get(site, "alerts/rules")).alerts.some(({ labels }) => labels.alertname === "HostSilent"), true);
  await tab(page, "Alerts").click();
  await shows(page, "no receiver is configured");
  await button(page.getByRole("group", { name: "Actions for HostSilent" }), "Silence").click();
  await button(page, "Create silence").click();
  await shows(page.locator(".alert-item", { hasText: "HostSilent" }), "silenced");
  await link(page.getByRole("group", { name: "Actions for HostSilent" }), "Show host").click();
  await becomes(() => names(page), ["batch-1"]);

  step("an administrator retires it");
  await button(page, "Retire batch-1").press("Enter");
  await button(page, "Retire").press("Enter");
  await shows(page, "No hosts match.");
  await becomes(() => page.evaluate(() => document.activeElement.textContent), "1 of 2 hosts needs attention");
}

async function largeFleet(page, site) {
  step("a reader sorts 5,000 hosts by volume, and sees the warnings of the list");
  const [web] = (await get(site, "hosts")).hosts;
  const hosts = Array.from({ length: 5000 }, (_, at) => ({ ...web, name: `web-${5000 - at}` }));
  const session = { ...await get(site, "auth/session"), permissions: ["read"] };
  await page.route("**/hosts", (route) => route.fulfill({ json: { hosts, warnings: ["the list is full"] } }));
  await page.route("**/auth/session", (route) => route.fulfill({ json: session }));

  await tab(page, "Hosts").click();
  await page.reload();
  await shows(page, "Showing 50 of 5,000 hosts.");
  await shows(page, "Warning: the list is full");
  assert.equal(await page.locator(".retire button").count(), 0);
  await button(page, "volume").press("Enter");
  await becomes(() => text(page, "tbody th"), "web-1");
  await page.getByLabel("Filter hosts").pressSequentially("web-499");
  await shows(page, "Showing 11 of 11 hosts.");
}

void run({}, async ({ page, site }) => {
  for (const part of [list, silentHost, largeFleet]) await part(page, site);
});
