// Tests the summary on the first page, muting, failed requests as errors, ended alerts, and silences that start later.
const assert = require("node:assert/strict");
const { join } = require("node:path");
const { startNode, openSite, push } = require("./site.cjs");
const { binary, dir, run, step, text, shows, becomes, search, accessible, usersSetting, submitLogin, DESKTOP, PHONE, PASSWORD } = require("./steps.cjs");

const MINUTE = 60_000;
const DAY = 1440 * MINUTE;
const START = Date.now();
const MARKUP = "<img src=x onerror=alert(1)>";
const SILENCES = "alertmanager/api/v2/silences";
const SHOP = { app: "shop", host: "web-1" };
const PROXY = { app: "proxy", host: "web-1" };
const HANDSHAKE = "error: kex_exchange_identification: Connection closed by remote host";
const LAPTOP = { viewport: { width: 1366, height: 660 } };

const button = (within, name) => within.getByRole("button", { name, exact: true });
const link = (within, name) => within.getByRole("link", { name, exact: true });
const summary = (page) => page.getByRole("region", { name: "What needs attention" });
const group = (page, name) => summary(page).getByRole("list", { name });
const problem = (page, words) => group(page, "Problems").getByRole("listitem").filter({ hasText: words });
const lists = (page, expected) => becomes(() => page.locator(".problems li > a").allInnerTexts(), expected);
const says = (page, expected) => becomes(async () => (await text(page, ".attention .headline > p")).trim(), expected);
const finds = (page, expected) => becomes(() => text(page, ".head h1"), expected);
const get = async (site, path) => (await fetch(site.url + path)).json();
const isErrors = (url) => url.pathname.endsWith("/errors");

async function send(site, method, path, body) {
  const response = await fetch(site.url + path, { method, headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
  assert.ok(response.ok, `${path}: ${response.status} ${await response.text()}`);
}

/** The same lines on each of the last ten days. All lines of a day have one time, so they are in one bar of a histogram. */
const daily = (...lines) => Array.from({ length: 10 }, (_, day) => lines.map((line) => [START - day * DAY - 10 * MINUTE, line])).flat();

async function quiet(page, site) {
  step("all is well without errors");
  await push(site, [[SHOP, daily("level=info msg=paid")]]);
  await page.goto(site.url);
  await says(page, "All is well: no alerts or host problems, and no errors in 24 hours");

  step("known errors need no attention, and the lines do not wait for the summary");
  const statuses = ["status=200", "status=404", "status=502", "status_code=503", "statusCode=500"].map((status) => `msg=request ${status}`);
  const nested = ['{"res":{"statusCode":500}}', '{"http":{"response":{"status_code":504}}}'];
  await push(site, [[SHOP, daily("level=error msg=declined")], [PROXY, daily(...statuses, ...nested)]]);

  const held = [];
  await page.route(isErrors, (route) => held.push(route));
  await page.goto(site.url);
  await finds(page, "9 lines");
  await becomes(() => held.length, 1);
  await says(page, "Checking alerts, hosts and errors…");
  await held[0].continue();
  await page.unroute(isErrors);
  await says(page, "No alerts, host problems or new errors");
  assert.ok((await summary(page).boundingBox()).height < 48, "the summary is one line");
  await accessible(page, "attention known errors");

  step("failed requests are errors in the histogram, the summary, Hosts and the overview");
  await page.locator(".times rect.error").hover();
  await becomes(async () => (await text(page, ".times .caption")).replace(/^\S+ /, ""), "9, 1 error, 5 failures");
  await link(group(page, "Errors in 24 hours"), "proxy 5").click();
  await finds(page, "5 lines");
  await shows(page.locator(".chips"), "errors and failures");
  await page.goto(`${site.url}#view=hosts`);
  await link(page, "6").click();
  await finds(page, "6 lines");
  await page.goto(`${site.url}#view=dashboards`);
  await link(page.getByRole("region", { name: "Errors", exact: true }), "6").waitFor();

  step("a long range counts them on request, and a link shows only its search");
  await page.goto(`${site.url}#t=14d&is=app:proxy`);
  await finds(page, "70 lines");
  assert.equal(await page.locator(".times rect.error").count(), 0);
  await button(page, "Mark failures").click();
  await becomes(() => page.locator(".times rect.error").count(), 10);
  await page.goto("about:blank");
  await page.goto(`${site.url}#t=1h`);
  await finds(page, "9 lines");
  assert.equal(await summary(page).count(), 0);

  step("a source that fails is named, and a new service is being learned");
  await page.route(isErrors, (route) => route.fulfill({ status: 504, body: "timed out" }));
  await page.goto(site.url);
  await says(page, "Not everything could be checked");
  await shows(summary(page), "Failed to load the errors: timed out");
  await page.unroute(isErrors);
  await push(site, [[{ app: "mail", host: "mail-1" }, [[Date.now() - MINUTE, "level=error msg=bounced"]]]]);
  await button(page, "Check again").click();
  await says(page, "No alerts or host problems");
  await link(summary(page), "Still learning which errors are usual").waitFor();
}

async function problems(page, site) {
  step("an alert, a host and new errors each lead to their lines");
  const now = Date.now();
  const exhausted = [3, 2].map((minutes) => [now - minutes * MINUTE, 'level=error msg="pool exhausted"']);
  await push(site, [[SHOP, [...exhausted, [now - MINUTE, `level=error msg="cannot show ${MARKUP}"`]]], [{ ...SHOP, host: "web-2" }, exhausted]]);
  await send(site, "POST", "host/report", { name: "web-2", version: "99.0.0", process: 1, problems: [MARKUP] });
  const rule = { alert: "Bounces", expr: 'sum by (app) (count_over_time({app="mail"} |= "bounced" [1h])) > 0', annotations: { summary: MARKUP } };
  await send(site, "POST", "loki/api/v1/rules/n", { name: "mail", interval: "1s", rules: [rule] });
  await becomes(async () => (await get(site, "alerts/rules")).alerts.some(({ labels }) => labels.alertname === "Bounces"), true);

  await page.reload();
  await says(page, "1 firing alert, 1 host with a problem, 2 new errors");
  await button(page, "Show all").press("Enter");
  for (const words of ["Bounces", /^Host/, "cannot show"]) await shows(problem(page, words), MARKUP);
  assert.equal(await summary(page).locator("img").count(), 0);
  await accessible(page, "attention problems");
  assert.deepEqual(await page.evaluate(async () => (await globalThis.axe.run(".attention")).violations.map(({ id }) => id)), []);
  await page.setViewportSize(PHONE.viewport);
  await accessible(page, "attention problems on a phone");
  await page.setViewportSize(DESKTOP.viewport);

  for (const [words, expected] of [["Bounces", "1 line"], [/^Host/, "2 lines"], ["pool exhausted", "4 lines"]]) {
    await problem(page, words).getByRole("link").first().press("Enter");
    await finds(page, expected);
    assert.equal(await summary(page).count(), 0);
    await page.goBack();
    await button(page, "Show all").click();
  }
  await link(problem(page, "pool exhausted"), "What changed").click();
  await shows(page.locator(".changes-view"), "pool exhausted");
  await page.goBack();
  await summary(page).waitFor();

  step("a search replaces the summary");
  await search(page, "paid");
  await summary(page).waitFor({ state: "detached" });
  await search(page, "");
  await says(page, "1 firing alert, 1 host with a problem, 2 new errors");
  await button(page, "Show all").click();

  step("one step mutes a message, a second one its service, and both can be undone");
  assert.equal(await button(page, "Mute service").count(), 0);
  await button(problem(page, "cannot show"), "Mute").press("Enter");
  await says(page, "1 firing alert, 1 host with a problem, 1 new error");
  const [silence] = await get(site, SILENCES);
  assert.deepEqual(silence.matchers.map(({ name }) => name).sort(), ["alertname", "message", "service"]);
  await button(page, "Mute service").press("Enter");
  await says(page, "1 firing alert, 1 host with a problem");
  await page.locator(".mute-notice button:focus").press("Enter");
  await says(page, "1 firing alert, 1 host with a problem, 2 new errors");
}

async function laterAndEnded(page, site) {
  step("a silence starts later, in the selected time zone");
  await page.goto(`${site.url}#view=alerts&zone=Asia/Tokyo`);
  await button(page.getByRole("group", { name: "Actions for Bounces" }), "Silence").click();
  await page.getByLabel("Start in Asia/Tokyo").fill("2001-01-01T09:00");
  await button(page, "Create silence").click();
  await shows(page, "The start is in the past.");
  await page.getByLabel("Start in Asia/Tokyo").fill("2101-01-01T09:00");
  await button(page, "Create silence").click();
  const pending = async () => (await get(site, SILENCES)).filter(({ status }) => status.state === "pending");
  await becomes(async () => (await pending()).map(({ startsAt, endsAt }) => [startsAt, endsAt].map(Date.parse)), [[0, 2].map((hour) => Date.UTC(2101, 0, 1, hour))]);

  step("an alert that has ended is listed with its labels and lines");
  await button(page, "Ended").click();
  await shows(page, "No ended alerts were found");
  await send(site, "DELETE", "loki/api/v1/rules/n/mail");
  await becomes(async () => (await get(site, "alerts/history")).data.alerts.some(({ ended }) => ended), true);
  await page.getByLabel("Period").selectOption("7d");
  const ended = page.locator(".alert-item", { hasText: "Bounces" });
  await shows(ended, "app=mail");
  await shows(ended.locator(".alert-lines"), "bounced");
  await accessible(page, "ended alerts");
  await page.setViewportSize(PHONE.viewport);
  await accessible(page, "ended alerts on a phone");
  await link(ended, "Show lines").click();
  await finds(page, "1 line");
}

/** Changes the JSON of a route's responses. */
const rewrite = (page, matches, change) =>
  page.route(matches, async (route) => route.fulfill({ json: change(await (await fetch(route.request().url())).json()) }));

async function pushOutage(site) {
  const now = Date.now();
  const burst = (count, endMinutes, line) =>
    Array.from({ length: count }, (_, nth) => [now - endMinutes * MINUTE - nth * 15_000, line]);
  const of = (service, host) => ({ service_name: service, host, job: `job-${service.length % 2}`, env: "prod" });
  const usual = daily("level=info msg=started");
  const unreachable = "level=error msg=unreachable";

  await push(site, [
    [of("proxy", "web-1"), [...usual, [now - 9 * DAY, unreachable], ...burst(100, 0, unreachable)]],
    [of("shop", "web-1"), [...usual, ...burst(200, 600, "level=critical msg=deadlock")]],
    [of("shop", "web-1"), burst(1, 2, "level=error msg=declined")],
    [of("smartd", "db-1"), [...usual, ...burst(1, 5, 'level=critical msg="disk 17 has failed"')]],
    [of("sshd", "db-1"), [...usual, ...burst(1, 1, HANDSHAKE)]],
  ]);
}

async function outage(page, site) {
  step("severe and ongoing problems come first, with their real lines");
  await pushOutage(site);
  await page.goto(site.url);
  await says(page, "1 surging error, 2 new errors, 1 earlier error");
  const ongoing = ["web-1 proxy: unreachable", "db-1 smartd: disk 17 has failed", "web-1 shop: declined"];
  await lists(page, ongoing);

  step("the lines start in the upper half of a small laptop's screen");
  const top = async (locator) => (await locator.first().boundingBox()).y;
  assert.ok((await top(page.locator(".lines li"))) < LAPTOP.viewport.height / 2);
  await accessible(page, "attention on a laptop");

  step("the sidebar omits `job` and labels with one value, unless that is selected");
  const groups = () => page.locator(".facet h2").allInnerTexts();
  await becomes(groups, ["level", "service", "host"]);
  assert.ok((await top(page.locator(".facet").getByRole("button", { name: "sshd", exact: true }))) < LAPTOP.viewport.height - 60);
  await page.goto(`${site.url}#is=env:prod`);
  await becomes(groups, ["level", "service", "host", "env"]);
  await page.goto(site.url);

  step("problems that have ended, and the errors of strangers, are listed last");
  await button(page, "Show all").click();
  await lists(page, [...ongoing, "web-1 shop: deadlock", `db-1 sshd: ${HANDSHAKE}`]);
  await shows(problem(page, /^Earlier/), /^200 lines since .*, last seen 10 hours ago$/);

  step("the link of a surge shows its lines");
  await problem(page, /^Surge/).getByRole("link").first().click();
  await finds(page, "100 lines");
  await page.goBack();

  step("on a phone, the summary has no scrolling of its own, and the footer is hidden");
  await page.setViewportSize(PHONE.viewport);
  await button(page, "Show all").click();
  await button(page, "Show less").waitFor();
  assert.ok(await summary(page).evaluate((box) => box.scrollHeight <= box.clientHeight));
  await accessible(page, "attention expanded on a phone");
  await page.locator("footer").waitFor({ state: "hidden" });
  await button(page, "More controls").click();
  await button(page, "Copy LogQL").waitFor();
  await page.setViewportSize(LAPTOP.viewport);
}

async function otherResponses(page, site) {
  step("a problem of a node is the first");
  // A node needs minutes to fire this alert.
  const since = new Date(Date.now() - DAY).toISOString();
  const alert = { state: "firing", since, value: "1", lines: [], search: null, receivers: [] };
  const dead = {
    ...alert,
    labels: { alertname: "NodeProblem", node: "n2" },
    annotations: { summary: "n1: `n2` is down.", fix: "Start it." },
  };
  const announced = {
    ...alert,
    labels: { alertname: "NewError", service: "shop", message: "declined", id: "0badcafe" },
    annotations: { summary: "web-1 shop: declined", description: "New error in shop.", mute_service: "" },
  };
  await rewrite(page, "**/alerts/rules*", (body) => ({ ...body, alerts: [announced, dead], alerts_total: 2 }));
  await page.reload();
  await says(page, "1 node problem, 1 surging error, 2 new errors, 1 earlier error");
  await lists(page, ["n1: n2 is down.", "web-1 proxy: unreachable", "db-1 smartd: disk 17 has failed"]);

  step("Alerts has its advice, and shows a new error without its template and ID");
  await problem(page, /^Node/).getByRole("link").click();
  await shows(page, "Start it.");
  const item = page.locator(".alert-item", { hasText: "NewError" });
  await shows(item, "New error in shop.");
  assert.deepEqual(await item.locator(".alert-tags code").allInnerTexts(), ["service=shop"]);
  await page.unrouteAll({ behavior: "wait" });

  step("the rows of an older release are ranked by time");
  const older = ({ surge, severe, clientError, summary, ...row }) => row;
  await rewrite(page, isErrors, (body) => ({ ...body, data: { ...body.data, errors: body.data.errors.map(older) } }));
  await rewrite(page, "**/problems*", (body) => ({ ...body, data: { problems: [] } }));
  await page.goto(site.url);
  await says(page, "3 new errors, 1 earlier error");
  await becomes(() => page.locator(".problems b").allInnerTexts(), ["db-1 sshd:", "web-1 shop:", "db-1 smartd:"]);
  await shows(problem(page, "smartd"), "disk 17 has failed");
  await page.unrouteAll({ behavior: "wait" });
}

async function failedUnit(page, site) {
  step("a unit that failed days ago is listed until it succeeds");
  const systemd = { host: "db-1", job: "journal", unit: "systemd" };
  await push(site, [[systemd, [[Date.now() - 5 * DAY, "backup.service: Failed with result 'exit-code'."]]]]);
  await page.reload();
  await says(page, "1 open problem, 1 surging error, 2 new errors, 1 earlier error");
  await problem(page, "failed unit since").getByRole("link").click();
  await finds(page, "1 line");

  await push(site, [[systemd, [[Date.now(), "backup.service: Deactivated successfully."]]]]);
  await page.goto("about:blank");
  await page.goto(site.url);
  await says(page, "1 surging error, 2 new errors, 1 earlier error");
}

async function ranking(newPage) {
  const site = await openSite(await startNode(binary, join(dir, "ranking")));
  try {
    const page = await newPage(LAPTOP, site);
    for (const part of [outage, otherResponses, failedUnit]) await part(page, site);
    await page.close();
  } finally {
    site.close();
    await site.node.stop();
  }
}

async function reader(newPage) {
  step("a user who may only read sees a newly failing request, but cannot mute it");
  const site = await openSite(await startNode(binary, join(dir, "users"), [usersSetting({ reader: ["read"], writer: ["write"] })]));
  try {
    const lines = [...daily("msg=request status=200"), [Date.now() - MINUTE, "msg=request status=503"]];
    await push(site, [[SHOP, lines]], { Authorization: `Basic ${btoa(`writer:${PASSWORD}`)}` });
    const page = await newPage(DESKTOP, site);
    await page.goto(site.url);
    await submitLogin(page, "reader");
    await shows(problem(page, "request"), "1 failure, last seen");
    assert.equal(await summary(page).getByRole("button", { name: "Mute" }).count(), 0);
    await problem(page, "request").getByRole("link").first().click();
    await finds(page, "1 line");
    await page.close();
  } finally {
    site.close();
    await site.node.stop();
  }
}

void run({}, async ({ page, site, newPage }) => {
  for (const part of [quiet, problems, laterAndEnded]) await part(page, site);
  await ranking(newPage);
  await reader(newPage);
});
