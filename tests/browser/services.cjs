// Tests the services that the node derives for the journal, the causes in rows, and failed units as errors.
const assert = require("node:assert/strict");
const { push } = require("./site.cjs");
const { run, step, text, shows, becomes, downloadedLines, accessible } = require("./steps.cjs");

const MINUTE = 60_000;
const DAY = 1440 * MINUTE;
const [WARNING, INFO] = [4, 6];
const SYSTEMD = { _SYSTEMD_UNIT: "init.scope", _PID: 1, SYSLOG_IDENTIFIER: "systemd" };
const FAILED = "Failed with result 'exit-code'.";
const TRACE = `Traceback (most recent call last):\n  File "/srv/cart.py", line 5, in <module>\n    total()\nKeyError: 'milk'`;
const SERVICES = ["backup 2", "cart 1", "nginx 4", "shop 5", "ssh 3"];

const button = (within, name) => within.getByRole("button", { name, exact: true });
const link = (within, name) => within.getByRole("link", { name, exact: true });
const rows = (page) => page.locator(".lines li > p");
const facet = (page) => page.locator('aside section:has(h2:text-is("service"))');
const finds = (page, count) => becomes(() => text(page, ".head h1"), count === 1 ? "1 line" : `${count} lines`);
const hasChips = (page, expected) => becomes(() => page.locator(".top .chip > span").allTextContents(), expected);
const logql = (page) => page.locator(".logql > span").getAttribute("title");

/** Waits until these rows have the expected names and counts, in any order. */
function lists(items, selectors, expected) {
  const read = (all, selectors) =>
    all.map((item) => selectors.map((one) => item.querySelector(one).textContent).join(" ")).sort();
  return becomes(() => items.evaluateAll(read, selectors), expected);
}

async function open(page, site, hash) {
  await page.goto("about:blank");
  await page.goto(`${site.url}#${hash}`);
}

/** An entry in the journal's export format. The message has the binary form, which allows line breaks. */
function entry(fields, message, age) {
  const all = { __REALTIME_TIMESTAMP: (Date.now() - age) * 1000, _HOSTNAME: "web-1", ...fields };
  const length = Buffer.alloc(8);
  length.writeUInt32LE(Buffer.byteLength(message));

  const head = Object.entries(all).map(([name, value]) => `${name}=${value}\n`).join("");
  return Buffer.concat([Buffer.from(`${head}MESSAGE\n`), length, Buffer.from(`${message}\n\n`)]);
}

const ofUnit = (unit, message, age) => entry({ _SYSTEMD_UNIT: unit, PRIORITY: INFO }, message, age);
const failure = (unit, age) => entry({ ...SYSTEMD, UNIT: unit, PRIORITY: WARNING }, `${unit}: ${FAILED}`, age);

async function upload(site, entries) {
  const headers = { "Content-Type": "application/vnd.fdo.journal" };
  const response = await fetch(`${site.url}upload`, { method: "POST", headers, body: Buffer.concat(entries) });
  assert.ok(response.ok, await response.text());
}

async function fill(site) {
  const stream = (service_name, length, line) =>
    [{ service_name, host: "web-1" }, Array.from({ length }, (_, at) => [Date.now() - (20 + at) * MINUTE, `${line} ${at}`])];
  await push(site, [stream("shop", 5, "paid"), stream("nginx", 3, "served")]);

  // A host gets labels for 500 services a day. Its further lines are like those of earlier releases.
  const letters = (number) => String(number).replace(/\d/g, (digit) => "klmnopqrtu"[digit]);
  await upload(site, Array.from({ length: 500 }, (_, number) => ofUnit(`z${letters(number)}.service`, "ready", 20 * DAY)));

  await upload(site, [
    ...Array.from({ length: 10 }, (_, day) => ofUnit("cron.service", "ready", (10 - day) * DAY)),
    ...[9, 8, 7].map((minutes) => ofUnit("ssh.service", `reloaded ${minutes} keys`, minutes * MINUTE)),
    ofUnit("nginx.service", "reloaded 6 keys", 6 * MINUTE),
    ofUnit("cart.service", TRACE, 5 * MINUTE),
    ofUnit("backup@1.service", "copying", 4 * MINUTE),
    failure("backup@1.service", 3 * MINUTE),
  ]);
}

async function reading(page, site) {
  step("rows and downloads have the derived service, and a row has its cause");
  await open(page, site, "is=job:journal");
  await finds(page, 7);
  const services = ["ssh", "ssh", "ssh", "nginx", "cart", "backup", "backup"];
  const afterHost = (lines) => lines.flatMap((line) => /web-1\s+(\w+)/.exec(line)?.[1] ?? []);
  await becomes(async () => afterHost(await page.locator(".lines li").allTextContents()).reverse(), services);
  await shows(rows(page), "Traceback (most recent call last): KeyError: 'milk'");

  const download = async (format) => {
    await button(page, "Download").click();
    return downloadedLines(button(page, format));
  };
  assert.deepEqual(afterHost(await download("Text with time and source")), services);
  assert.deepEqual((await download("JSON lines")).map((line) => JSON.parse(line).labels.detected_service), services);

  step("similar lines are found within a derived service");
  await rows(page).filter({ hasText: "reloaded 9 keys" }).click();
  await button(page, "Show context").click();
  await button(page, "Similar lines").click();
  await finds(page, 3);

  step("the details have only the derived service, and filter by it");
  await open(page, site, "t=1h");
  for (const [name, count] of [["job", 7], ["service", 2]]) {
    await rows(page).filter({ hasText: FAILED }).click();
    await becomes(() => page.locator(".details dt", { hasText: "service" }).allInnerTexts(), ["service"]);
    await button(page.locator(".details"), `Filter by this ${name}`).click();
    await finds(page, count);
  }
  await rows(page).filter({ hasText: FAILED }).click();
  await button(page.locator(".details"), "Show all lines with this service").click();
  await hasChips(page, ["service is backup"]);
  await finds(page, 2);
}

async function sidebar(page, site) {
  step("each service in the sidebar leads to the counted lines, whether its name is derived, stored or both");
  await open(page, site, "t=1h");
  for (const [name, count] of SERVICES.map((service) => service.split(" "))) {
    await lists(facet(page).locator("li"), [".value", ".count"], SERVICES);
    await button(facet(page), name).click();
    await hasChips(page, [`service is ${name}`]);
    await finds(page, Number(count));
  }
  await page.getByRole("checkbox", { name: "Select shop" }).click();
  await finds(page, 8);
  await button(page, "Invert filter service is ssh or shop").click();
  await finds(page, 7);
  await accessible(page, "derived services");

  step("a stored name keeps its selector and its meaning");
  await open(page, site, "q=paid OR served");
  await button(facet(page), "shop").click();
  await becomes(() => logql(page), '{service_name="shop"} | __search__="paid OR served"');
  await open(page, site, "is=service_name:journal");
  await finds(page, 7);

  step("a derived name is completed");
  await open(page, site, "t=1h");
  await button(facet(page), "ssh").waitFor();
  await page.getByLabel("Search logs").fill("service:ss");
  await page.getByRole("option", { name: /^ssh/ }).click();
  await page.keyboard.press("Enter");
  await finds(page, 3);
}

async function grouping(page, site) {
  step("top values and the overview group by derived services");
  await open(page, site, "view=values");
  await lists(page.locator(".top-values tbody tr"), ["td", ".n"], SERVICES);
  await page.locator(".top-values tr", { hasText: "nginx" }).locator(".count").click();
  await finds(page, 4);
  await open(page, site, "view=dashboards");
  await button(page.getByRole("region", { name: "Errors by service" }), "service backup").waitFor();
  const volume = page.getByRole("region", { name: "Volume by service" }).locator("tbody tr");
  await lists(volume, ["td", ".n"], SERVICES.map((service) => `service ${service}`));

  step("a dashboard is filtered by a derived service");
  await button(page, "Add filter").click();
  await page.getByLabel("Value", { exact: true }).fill("ssh");
  await button(page, "Apply").click();
  await lists(volume, ["td", ".n"], ["service ssh 3"]);

  step("a choice of groups has one name for the service");
  await open(page, site, "view=values");
  await page.getByLabel("Group by").locator("option", { hasText: "host" }).waitFor({ state: "attached" });
  assert.deepEqual(await page.getByLabel("Group by").locator("option", { hasText: "service" }).allTextContents(), ["service"]);

  step("a link that groups by the stored name keeps its meaning");
  const stored = ["journal 7", "nginx 3", "shop 5"];
  await open(page, site, "view=values&by=service_name");
  await lists(page.locator(".top-values tbody tr"), ["td", ".n"], stored);

  step("the stored names are used if a result comes from an older release");
  await page.route(/\/query\?/, async (route) => {
    const json = await (await route.fetch()).json();
    for (const { metric } of json.data.result) if (metric.service_name === "shop") delete metric.detected_service;
    await route.fulfill({ json });
  });
  await open(page, site, "view=values");
  await lists(page.locator(".top-values tbody tr"), ["td", ".n"], stored);
  await lists(facet(page).locator("li"), [".value", ".count"], stored);
  await page.unrouteAll({ behavior: "wait" });
}

async function failures(page, site) {
  step("a failed unit is an error on the first page, and its links show its line");
  await open(page, site, "");
  const newError = page.getByRole("list", { name: "Problems" }).getByRole("listitem").filter({ hasText: "backup" });
  await shows(newError, "failed unit since");
  await becomes(() => page.locator(".times rect.error").count(), 2);
  for (const target of [newError.getByRole("link").first(), link(page, "backup 1")]) {
    await button(page, "Show all").click();
    await target.click();
    await finds(page, 1);
    await shows(rows(page), FAILED);
    await page.goBack();
    await newError.waitFor();
  }

  step("Hosts and the overview count it too");
  for (const view of ["hosts", "dashboards"]) {
    await open(page, site, `view=${view}`);
    await link(page, "2").click();
    await finds(page, 2);
    await hasChips(page, view === "hosts" ? ["host is web-1", "errors and failures"] : []);
  }

  step("a pattern of a derived service leads to its lines");
  await open(page, site, "view=patterns");
  await page.locator("tbody", { has: page.getByRole("rowheader", { name: "ssh" }) }).locator("button.code").click();
  await finds(page, 3);

  step("a pattern with one line is shown as that line, and a missing service as unknown");
  await push(site, [[{ host: "nas" }, [[Date.now() - MINUTE, "scrubbed 12 disks"]]], [{ host: "nas", app: "smb" }, [[Date.now() - MINUTE, "up"]]]]);
  await open(page, site, "view=patterns&q=host:nas");
  await button(page, "scrubbed 12 disks").waitFor();
  assert.equal(await page.locator("tr.pattern samp").count(), 0);
  await button(facet(page), "unknown").click();
  await hasChips(page, ["service is unknown"]);
  await finds(page, 1);

  step("a live tail filters by the derived service, and counts a failed unit as an error");
  await open(page, site, "live=1&is=line.detected_service:report");
  await shows(page, "Tailing logs");
  await upload(site, [ofUnit("ssh.service", "reloaded 1 keys", 0), failure("report.service", 0)]);
  await becomes(() => rows(page).count(), 1);
  await shows(page.locator(".lines li"), /web-1\s+report\s/);
  await page.locator(".times rect.error").waitFor();
  await rows(page).click();
  await button(page.locator(".details"), "Filter by this service").waitFor();
  assert.equal(await page.locator(".details .warn").count(), 0);
}

void run({}, async ({ page, site }) => {
  await fill(site);
  for (const part of [reading, sidebar, grouping, failures]) await part(page, site);
});
