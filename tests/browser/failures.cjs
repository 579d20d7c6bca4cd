// Tests that the UI reports failed downloads, marks data that it cannot refresh, and offers a login when one has ended.
const assert = require("node:assert/strict");
const { join } = require("node:path");
const { startNode, startCluster, openSite, push } = require("./site.cjs");
const { binary, dir, run, step, text, shows, becomes, downloadedLines, accessible, usersSetting, submitLogin, DESKTOP, PHONE } = require("./steps.cjs");

const MINUTE = 60_000;
const DAY = 1440 * MINUTE;
const OUTDATED = /^Outdated: this is the state at .*\d\d:\d\d/;

const button = (within, name) => within.getByRole("button", { name, exact: true });
const tab = (page, name) => page.getByRole("navigation", { name: "Main" }).getByRole("link", { name });
const heading = (page, expected) => becomes(() => text(page, "main h1"), expected);
const get = async (site, path) => (await fetch(site.url + path)).json();
/** Makes the views poll at once, as when the user returns to the browser tab. */
const poll = (page) => page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));

async function post(site, path, body) {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(site.url + path, { method: "POST", headers, body: JSON.stringify(body) });
  assert.ok(response.ok, `${path}: ${response.status} ${await response.text()}`);
}

async function silences(page, site) {
  step("a silence on a host hides its errors, and its alerts leave the badge");
  const now = Date.now();
  const usual = Array.from({ length: 10 }, (_, day) => [now - day * DAY - 10 * MINUTE, "level=info msg=started"]);
  await push(site, [
    [{ app: "shop", host: "web-1" }, [...usual, [now - MINUTE, "level=error msg=declined"]]],
    [{ app: "store", host: "db-1" }, [...usual, [now - MINUTE, "level=error msg=deadlock"]]],
  ]);
  const rule = { alert: "Errors", expr: 'sum by (host) (count_over_time({app=~".+"} |= "error" [1h])) > 0' };
  await post(site, "loki/api/v1/rules/n", { name: "errors", interval: "1s", rules: [rule] });
  await becomes(async () => (await get(site, "alerts/summary")).firing, 2);
  await page.goto(site.url);
  await becomes(() => text(page, ".attention .headline > p"), "2 firing alerts, 2 new errors");

  const matchers = [{ name: "host", value: "web-1", isRegex: false, isEqual: true }];
  const silence = { matchers, startsAt: new Date(now), endsAt: new Date(now + DAY), createdBy: "ada", comment: "maintenance" };
  await post(site, "alertmanager/api/v2/silences", silence);
  await poll(page);
  await becomes(() => text(page, ".attention .headline > p"), "1 firing alert, 1 new error");
  assert.doesNotMatch(await text(page, ".problems"), /web-1/);
  await becomes(() => page.locator(".navbar .badge").getAttribute("title"), "1 firing, and 1 silenced");
}

async function downloads(page, site) {
  const isDownload = (url) => url.pathname.endsWith("/export");
  const leaving = {
    "its menu is closed": () => button(page, "Download").click(),
    "the user is in another view": () => tab(page, "Docs").click(),
  };

  for (const [situation, leave] of Object.entries(leaving)) {
    step(`a download fails while ${situation}`);
    await page.goto(`${site.url}#t=2h`);
    await shows(page, "4 lines");
    const held = [];
    await page.route(isDownload, (route) => held.push(route));
    await button(page, "Download").click();
    await button(page, "Text").click();
    await becomes(() => held.length, 1);
    await leave();
    await page.locator(".download .fits").waitFor({ state: "detached" });

    await held[0].fulfill({ status: 504, body: "timed out" });
    await shows(page.getByRole("alert"), "The download failed: timed out");
    await accessible(page, "a failed download");
    await button(page, "Dismiss").click();
    await page.getByText("The download failed").waitFor({ state: "detached" });
    await page.unroute(isDownload);
  }

  step("a download resumes when its response breaks off");
  await page.goto(`${site.url}#t=2h`);
  await shows(page, "4 lines");
  const cursors = [];
  await page.route(isDownload, async (route) => {
    const url = new URL(route.request().url());
    cursors.push(url.searchParams.get("cursor"));
    if (cursors.length === 2) return route.abort();

    url.searchParams.set("cursor", "start");
    const frame = await (await route.fetch({ url: url.href })).json();
    const first = JSON.stringify({ ...frame, entries: frame.entries.slice(0, 1), next: "second" });
    const rest = JSON.stringify({ ...frame, entries: frame.entries.slice(1) });
    await route.fulfill({ body: cursors.length === 1 ? `${first}\n${rest.slice(0, 40)}` : `${rest}\n` });
  });
  await button(page, "Download").click();
  assert.equal((await downloadedLines(button(page, "Text"))).filter((line) => line.includes("level=")).length, 4);
  assert.deepEqual(cursors, ["start", "second", "second"]);
  await page.unroute(isDownload);
}

async function hostCounts(page, site) {
  step("the counts of Hosts follow new lines");
  const errors = () => page.getByRole("row", { name: /^web-1/ }).locator("td[data-label=errors]").innerText();
  await page.goto(`${site.url}#view=hosts`);
  await becomes(errors, "1");
  await push(site, [[{ app: "shop", host: "web-1" }, [[Date.now() - 1000, "level=error msg=declined"]]]]);
  await becomes(errors, "2");
  await shows(page, /^Counted at \d\d:\d\d/);
}

async function nodeIsGone(page, site) {
  const { node } = site;
  // Without a port, the proxy responds with 502.
  const gone = { stop: node.stop };
  const views = [
    ["view=hosts", "2 hosts are healthy", OUTDATED, "The state of the hosts is unknown"],
    ["view=alerts", "host=db-1", OUTDATED],
    ["view=alerts&tab=silences", "maintenance", OUTDATED],
    ["view=alerts&tab=receivers", "No receivers", OUTDATED],
    ["view=cluster", "Background workers", OUTDATED],
    ["", "deadlock", /^Outdated since .* Failed to refresh the alerts/],
  ];

  for (const [hash, content, ...marks] of views) {
    step(`#${hash} is marked while the node is gone, and recovers`);
    await page.goto("about:blank");
    await page.goto(`${site.url}#${hash}`);
    await shows(page.locator(hash ? "main" : ".problems"), content);
    await page.locator(".navbar .badge").waitFor();
    if (!hash) await shows(page, "1 firing alert");

    site.node = gone;
    await poll(page);
    for (const mark of marks) await shows(page, mark);
    await page.locator(".navbar .badge.unknown").waitFor();
    if (hash === "view=hosts") {
      assert.doesNotMatch(await text(page, "table"), / ago/);
      await accessible(page, "outdated hosts");
    }

    site.node = node;
    await poll(page);
    await page.getByText(/Outdated/).waitFor({ state: "detached" });
    await page.locator(".navbar .badge:not(.unknown)").waitFor();
  }
}

async function cluster(newPage) {
  step("a cluster is not called healthy while the node hangs, or after it has died");
  const [node] = await startCluster(binary, join(dir, "cluster"), 1);
  const site = await openSite(node);
  try {
    const page = await newPage(DESKTOP, site);
    await page.goto(`${site.url}#view=cluster`);
    await heading(page, "The only node is up and healthy");

    node.process.kill("SIGSTOP");
    await heading(page, "The state of the cluster is unknown");
    await shows(page, "The node is not responding.");
    node.process.kill("SIGCONT");
    await heading(page, "The only node is up and healthy");

    await node.stop("SIGKILL");
    await shows(page, OUTDATED);
    await heading(page, "The state of the cluster is unknown");
    await shows(page, "was healthy");
    await page.setViewportSize(PHONE.viewport);
    await accessible(page, "an outdated cluster on a phone");
    await page.close();
  } finally {
    site.close();
    await node.stop("SIGKILL");
  }
}

async function loginEnds(newPage) {
  const names = ["ada", "bob"];
  /** Replaces all users of the node. */
  const admit = (name) => usersSetting({ [name]: ["read", "admin"] });
  const site = await openSite(await startNode(binary, join(dir, "users"), [admit("ada")]));

  try {
    const page = await newPage(DESKTOP, site);
    await page.goto(`${site.url}#view=hosts`);
    await submitLogin(page, "ada");

    const views = { hosts: "No hosts yet", alerts: "No alerting rules yet", cluster: "Single node", dashboards: "Overview" };
    for (const [index, [view, content]] of Object.entries(views).entries()) {
      step(`${view} offers a login when the previous one has ended, and returns after it`);
      await page.locator(".account").waitFor();
      await page.goto(`${site.url}#view=${view}`);
      await shows(page, content);

      const next = names[(index + 1) % 2];
      admit(next);
      await shows(page, "Your login has ended.");
      assert.equal(await page.getByText(content).or(page.locator(".account")).count(), 0);

      await submitLogin(page, next);
      await page.locator(".account", { hasText: next }).waitFor();
      await shows(page, content);
    }
    await page.close();
  } finally {
    site.close();
    await site.node.stop();
  }
}

void run({}, async ({ page, site, newPage }) => {
  for (const part of [silences, downloads, hostCounts, nodeIsGone]) await part(page, site);
  for (const part of [cluster, loginEnds]) await part(newPage);
});
