// Tests the Alerts view with a real webhook receiver: on a single node, with users and tenants, and in a cluster.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { mkdirSync, writeFileSync } = require("node:fs");
const http = require("node:http");
const { join } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { startNode, startCluster, openSite, push, PATIENCE_MS } = require("./site.cjs");
const { binary, dir, run, step, shows, screenshot, accessible, submitLogin, DESKTOP, PHONE, PASSWORD } = require("./steps.cjs");

const HOUR = 3_600_000;
const SECRET = "T0PSECRET123";
const MARKUP = "<img src=x onerror=alert(1)>";
const ALWAYS = { alert: "Always", expr: "vector(1) > 0" };

/** The webhook receiver. Like many servers, it quotes the URL in its error responses. */
const hook = { isDown: false, titles: [] };
const server = http.createServer(async (request, response) => {
  const body = JSON.parse(Buffer.concat(await request.toArray()));
  if (hook.isDown) return response.writeHead(503).end(`Cannot POST ${request.url}`);
  hook.titles.push(body.title ?? `Alertmanager: ${body[0].labels.alertname}`);
  response.end();
});

async function until(check) {
  for (const deadline = Date.now() + PATIENCE_MS; !(await check()); await sleep(100)) assert.ok(Date.now() < deadline, `timed out: ${check}`);
}

const received = (title) => until(() => hook.titles.some((one) => one.startsWith(title)));
const button = (within, name) => within.getByRole("button", { name, exact: true });
const field = (page, name) => page.getByRole("textbox", { name, exact: true });
const item = (page, name) => page.locator(".alert-item").filter({ has: page.getByRole("heading", { name, exact: true }) });
const openTab = (page, name) => page.locator(".alert-tabs").getByRole("button", { name }).click();

/** Waits for an element without waiting for the poll interval: the UI reloads its data when its tab becomes visible. */
const polled = (locator, state = "visible") => until(async () => {
  await locator.page().evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
  return locator.first().waitFor({ state, timeout: 1000 }).then(() => true, () => false);
});

async function api({ url }, path, { body, headers, status } = {}) {
  const response = await fetch(url + path, { method: body ? "POST" : "GET", body: JSON.stringify(body), headers });
  const text = await response.text();
  assert.ok(status ? response.status === status : response.ok, `${path}: ${response.status} ${text}`);
  return text;
}

/** Checks a state on a desktop, and that nothing of it is cut off on a phone. */
async function usable(page, state) {
  await accessible(page, `alerts ${state}`);
  await page.setViewportSize(PHONE.viewport);
  const isCut = (all) => all.filter((one) => one.getBoundingClientRect().right > innerWidth || (one.matches(".alerts, dialog") && one.scrollWidth > one.clientWidth));
  assert.equal((await page.locator(".alerts, .alerts *").evaluateAll(isCut)).length, 0, `${state} is cut off on a phone`);
  await screenshot(page, `alerts ${state} phone`);
  await page.setViewportSize(DESKTOP.viewport);
}

async function createRule(page, site) {
  step("a rule is created from a search with a preview, fires, and notifies the receiver");
  const now = Date.now();
  const burst = (ago, count) => Array.from({ length: count }, (_, at) => [now - ago + at, `payment declined for order ${at} ${MARKUP}`]);
  const labels = { app: "shop", host: `web${"0".repeat(60)}` };
  await push(site, [[labels, [...burst(9 * HOUR, 1), ...burst(4 * HOUR, 3), ...burst(60_000, 3), [now - 1000, "payment accepted"]]]]);
  await page.goto(`${site.url}#q=declined&is=app:shop`);
  await button(page, "Create alert").click();
  await field(page, "Name").fill("Declined");
  await shows(page, "Would have fired 3 times");
  await field(page, "Within").fill("30m");
  await page.getByLabel("Preview period").selectOption("6h");
  for (const test of ["no lines", "fewer than"]) {
    await page.getByLabel("Fire on").selectOption(test);
    await shows(page.locator(".alert-preview[aria-busy=false]"), "for 3 hours");
  }
  await page.getByLabel("Fire on").selectOption("more than");
  await field(page, "Lines").fill("2");
  await field(page, "Group by").fill("app host");
  await field(page, "Summary").fill("{{ $value }} payments failed");
  await shows(page, "still firing");
  await usable(page, "editor");
  assert.equal(await page.locator(".navbar .badge").count(), 0);
  await page.keyboard.press("Enter");
  await item(page, "Declined").waitFor();
  await received("[FIRING:1] Declined: 3 payments failed");
  await openTab(page, "Active");
  await polled(item(page, "Declined").getByText(MARKUP));
  await usable(page, "active");
  await page.getByRole("link", { name: "Show lines" }).click();
  await shows(page, "3 lines");
  await page.waitForURL(/#q=declined&is=app%3Ashop&/);
  await page.getByRole("link", { name: /Alerts\s*1\s+firing/ }).click();
}

async function silence(page) {
  step("a silence applies at once although the browser's clock is wrong, and can be ended");
  await page.clock.setSystemTime(Date.now() + 5 * HOUR);
  await button(item(page, "Declined"), "Silence").press("Enter");
  await shows(page, "Matches 1 firing alert.");
  await page.getByLabel("Matcher 1 operator").selectOption("=~");
  await field(page, "Matcher 1 value").fill("Decl(");
  await page.keyboard.press("Enter");
  await shows(page.getByRole("alert"), "Invalid regular expression");
  await field(page, "Matcher 1 value").fill("Decl.*");
  await field(page, "Comment").fill("Provider outage");
  await usable(page, "new silence");
  await page.keyboard.press("Enter");
  await page.locator(".navbar .badge").waitFor({ state: "detached" });
  await shows(item(page, "Declined"), "silenced");
  await page.clock.setSystemTime(Date.now());
  await openTab(page, "Silences");
  await item(page, "Provider outage").waitFor();
  await usable(page, "silences");
  await button(page, "End").click();
  await shows(item(page, "Provider outage"), "expired");
  await page.locator(".navbar .badge").waitFor();
}

async function editRule(page, site) {
  step("an edit keeps the rest of the group, and does not overwrite a concurrent change");
  const expr = (app, threshold) => `sum(count_over_time({app="${app}"} [5m])) > ${threshold}`;
  const rule = { alert: "Busy", expr: expr("db", 50), for: "90s", keep_firing_for: "1h", labels: { a: "b" }, annotations: { summary: "x\ny", runbook: "1\n2" } };
  const store = (...rules) => api(site, "loki/api/v1/rules/team%20a", { body: { name: "g/1", interval: "30s", limit: 9, query_offset: "1m", rules } });
  const stored = () => api(site, "loki/api/v1/rules/team%20a");
  await store(rule);
  await page.goto(`${site.url}#view=alerts&tab=rules&is=app:shop`);
  await polled(item(page, "Busy"));
  assert.equal(await item(page, "FromFile").getByRole("button").count(), 0);
  await shows(item(page, "FromFile"), "read-only");
  await usable(page, "rules");
  await button(item(page, "Busy"), "Edit").click();
  assert.equal(await field(page, "Summary").inputValue(), "x\ny");
  await button(page, "Use current search").click();
  await store({ record: "added:meanwhile", expr: "vector(1)" }, { ...rule, expr: expr("db", 70) });
  const theirs = await stored();
  await button(page, "Save rule").click();
  await shows(page, "changed or deleted after you loaded it");
  await shows(page.locator(".alert-conflict"), "> 70");
  assert.equal(await stored(), theirs);
  assert.equal(await field(page, "Wait before firing (for)").inputValue(), "1m30s");
  await usable(page, "conflict");
  await button(page, "Replace it when I save").click();
  await button(page, "Edit as LogQL").click();
  await field(page, "LogQL expression").pressSequentially("((");
  await shows(page.locator(".alert-preview"), "parse error");
  for (const key of ["Backspace", "Backspace"]) await page.keyboard.press(key);
  await button(page, "Save rule").click();
  await item(page, "added:meanwhile").waitFor();
  assert.equal(await stored(), theirs.replace(expr("db", 70), expr("shop", 50)));
}

async function deleteRuleDuringOutage(page, site) {
  step("a failing receiver is shown without its secret, recovers, and gets a test");
  hook.isDown = true;
  await button(item(page, "Declined"), "Delete").click();
  await button(page, "Delete rule").click();
  await openTab(page, "Receivers");
  const chat = item(page, "chat");
  await polled(chat.getByText("Cannot POST ***"));
  await shows(chat, "1 notification queued");
  await button(chat, "Send test").click();
  await shows(chat, "The test failed: the server responded with 503");
  assert.ok(!(await api(site, "alerts/receivers")).includes(SECRET));
  hook.isDown = false;
  await usable(page, "receivers");
  await received("[RESOLVED] Declined");
  await button(chat, "Send test").click();
  await shows(chat, "The test was delivered.");
  await received("[FIRING:1] Trial");
  await polled(chat.getByText(/Declined: 1 resolved\s*delivered after \d+ failed/));
  await polled(page.locator(".badge"), "hidden");
}

async function pendingWithoutReceivers(page, site) {
  step("a pending alert links to its lines, and the list warns if nobody would be notified");
  site.node = await startNode(binary, join(dir, "no-receivers"));
  await api(site, "alerts/rules?namespace=n&group=g", { body: { alert: "Quiet", expr: 'absent_over_time({app="db"} [5m])', for: "1h" } });
  await openTab(page, "Active");
  await polled(item(page, "Quiet").filter({ hasText: "pending" }).getByRole("link", { name: "Show lines" }));
  await shows(page, "no receiver is configured");
  await polled(page.getByRole("link", { name: /^Alerts/ }).locator(".badge"), "hidden");
}

async function usersAndTenants(newPage, settings) {
  step("users see only their tenant's and streams' alerts, and only administrators see addresses and responses");
  const hash = execFileSync(binary, ["hash", "password"], { input: `${PASSWORD}\n`, encoding: "utf8" }).trim();
  const user = (name, tenant, permissions, more = "") => `[users.${name}]\npassword = '${hash}'\ntenants = ['${tenant}']\npermissions = ${JSON.stringify(permissions)}\n${more}\n`;
  const users = [user("root", "a", ["read", "write", "admin"]), user("reader", "*", ["read"]), user("other", "b", ["read"]), user("shop", "a", ["read"], `selectors = ['{app="shop"}']`)];
  writeFileSync(join(dir, "users.toml"), users.join(""));
  const alertmanager = `http://127.0.0.1:${server.address().port}`;
  const site = await openSite(await startNode(binary, join(dir, "tenants"), [...settings, `http.users=${dir}/users.toml`, "tenancy=header", `rules.alertmanager_url=${alertmanager}`]));
  const as = (name, path, options) => api(site, path, { headers: { "X-Scope-OrgID": name === "other" ? "b" : "a", Authorization: `Basic ${btoa(`${name}:${PASSWORD}`)}` }, ...options });
  try {
    hook.isDown = false;
    await as("root", `alerts/test?receiver=Alertmanager ${alertmanager}`, { body: {} });
    await received("Alertmanager: Trial");
    hook.isDown = true;
    const body = { alert: "BankSilent", expr: 'absent_over_time({app="bank"}[5m])' };
    for (const [name, status] of [["reader", 403], ["root", 204]]) await as(name, "alerts/rules?namespace=n&group=g", { body, status });
    await until(async () => (await as("root", "alerts/receivers")).match(/BankSilent/g)?.length === 2);
    await as("root", "host/report", { body: { name: "vault-1", version: "99.0.0", time: 1 }, status: 204 });
    await until(async () => (await as("root", "alerts/rules")).includes("vault-1"));
    const words = ["BankSilent", "vault-1", "pager", "Cannot POST", "127.0.0.1"];
    for (const [name, visible] of Object.entries({ root: words, reader: ["BankSilent", "vault-1", "pager"], shop: ["pager"], other: [] })) {
      const text = (await as(name, "alerts/receivers")) + (await as(name, "alerts/rules"));
      assert.deepEqual(words.filter((word) => text.includes(word)), visible, name);
    }
    const page = await newPage(DESKTOP, site);
    await page.goto(`${site.url}#view=alerts`);
    await submitLogin(page, "reader");
    await field(page, "Tenant").fill("a");
    await page.keyboard.press("Enter");
    await page.locator(".navbar .badge").waitFor();
    for (const [tab, text] of [["Active", "tenant=a"], ["Rules", "absent_over_time"], ["Silences", "No silences"], ["Receivers", "responded with 503"]]) {
      await openTab(page, tab);
      await shows(page, text);
      assert.deepEqual(await page.locator(".alerts button:not(nav *)").allInnerTexts(), [], tab);
    }
    await page.getByRole("link", { name: "Hosts", exact: true }).click();
    await page.getByRole("row", { name: /^vault-1 .* 0 B 0/ }).waitFor();
    await page.close();
  } finally {
    site.close();
    await site.node.stop();
  }
}

async function cluster(page, site, settings, directory) {
  step("every node of a cluster shows the sender's state, and knows the rule files of the others");
  hook.isDown = true;
  const nodes = await startCluster(binary, join(dir, "cluster"), 2, (at) => (at ? settings : [...settings, directory]));
  try {
    await site.node.stop();
    site.node = nodes[1];
    await until(async () => (await api(site, "alerts/rules")).includes('"from_file":true'));
    const add = async (place) => (await fetch(`${site.url}alerts/rules?${place}`, { method: "POST", body: JSON.stringify(ALWAYS) })).status;
    // An overloaded node may respond 503 at first.
    await until(async () => (await add("namespace=disk.yml&group=disk")) === 409);
    await until(async () => (await add("namespace=n&group=g")) === 204);
    for (const node of nodes) {
      site.node = node;
      await page.reload();
      await polled(item(page, "chat").getByText(/Always: 1 firing\s*failed/));
      await shows(item(page, "chat"), "1 notification queued");
    }
    await nodes[0].stop("SIGKILL");
    await shows(page, /state of these nodes is missing.*n0/);
  } finally {
    await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
  }
}

server.listen(0, "127.0.0.1", async () => {
  const webhook = `webhook = "http://127.0.0.1:${server.address().port}/hooks/${SECRET}"`;
  const pager = `[receivers.pager]\n${webhook}\nmatchers = "severity=critical"\ntenants = ["a", "fake"]`;
  writeFileSync(join(dir, "receivers.toml"), `group_interval = "1s"\n[receivers.chat]\n${webhook}\n${pager}\n`);
  mkdirSync(join(dir, "rule-files"));
  writeFileSync(join(dir, "rule-files/disk.yml"), "groups: [{name: disk, rules: [{alert: FromFile, expr: vector(0) > 1}]}]");
  const [settings, directory] = [[`rules.receivers=${dir}/receivers.toml`], `rules.directory=${dir}/rule-files`];
  await run({ settings: [...settings, directory] }, async ({ page, site, newPage }) => {
    for (const part of [createRule, silence, editRule, deleteRuleDuringOutage]) await part(page, site);
    await cluster(page, site, settings, directory);
    await pendingWithoutReceivers(page, site);
    await usersAndTenants(newPage, settings);
  });
  server.close();
});
