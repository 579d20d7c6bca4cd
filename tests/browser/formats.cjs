// Tests the fields of log formats in the web UI, and the formats that users make from patterns.
const assert = require("node:assert/strict");
const { push } = require("./site.cjs");
const { run, step, shows, becomes, downloadedLines, accessible, PHONE } = require("./steps.cjs");

const LINES = {
  ssh: "Dec  9 14:00:00 gate sshd[52]: Failed password for root from 192.0.2.7 port 40112 ssh2",
  mail: "4F2A1C0B3D: to=<ada@example.com>, relay=mx.example.com[192.0.2.25]:25, delay=0.5, delays=0.1/0/0.2/0.2, dsn=2.0.0, status=sent (250 ok)",
  audit: `type=USER_AUTH msg=audit(1790000000.120:77): pid=9 uid=0 msg='op=PAM:authentication acct="root" addr=192.0.2.8 res=failed'`,
};
const sale = (item) => `café's "100%{net}" C:\\till (main) sold ${item} today`;

const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const trimmed = async (page, selector) => (await page.locator(selector).allTextContents()).map((text) => text.trim());
const asksForFields = ({ pathname, searchParams }) => pathname.endsWith("/query_range") && searchParams.get("query").includes("__fields__");

async function open(page, site, hash) {
  await page.goto("about:blank");
  await page.goto(`${site.url}#${hash}`);
}

async function inspect(page) {
  await page.locator(".lines p").first().click();
  await page.locator(".details dt").first().waitFor();
}

function fill(site) {
  const start = Date.now() - 60_000;
  const sales = (write) => ["a1", "a1", "a1", "b2", "b2", "c3"].map((item, at) => [start + at, write(sale(item), at)]);

  return push(site, [
    ...Object.entries(LINES).map(([app, text]) => [{ app }, [[start, text]]]),
    [{ app: "cron", host: "gate" }, [[start, "job started"]]],
    [{ app: "import" }, Array.from({ length: 700 }, (_, at) => [start, `n=${at}`])],
    [{ app: "till" }, sales((message, at) => `Dec  9 14:00:0${at} north till[7]: ${message}`)],
    [{ app: "json" }, sales((msg, n) => JSON.stringify({ n, msg }))],
    [{ app: "other" }, [[start, `Jan 21 01:02:03 south.example.com till[812]: ${sale("rye")}`]]],
  ]);
}

async function details(page, site) {
  step("each filter button finds the selected line");
  for (const app of Object.keys(LINES)) {
    await open(page, site, `is=app:${app}`);
    await inspect(page);

    for (const name of await trimmed(page, ".details dl:first-of-type dt")) {
      const response = page.waitForResponse((one) => new URL(one.url()).searchParams.get("query")?.includes(`| ${name}=`) && one.url().includes("cursor="));
      await button(page, `Filter by this ${name}`).click();
      assert.equal((await (await response).json()).data.result.length, 1, `${app}: ${name}`);
      await page.locator(".details").waitFor({ state: "detached" });
      await inspect(page);
    }
  }

  step("the common names come first, and lead to other sources although their values are not in the text");
  await open(page, site, "is=app:ssh&is=any.user:root");
  await inspect(page);
  assert.deepEqual((await trimmed(page, ".details dt")).slice(0, 4), ["client_ip", "user", "action", "outcome"]);
  await accessible(page, "fields of a format");
  await button(page, "Show all lines with this outcome").click();
  await shows(page, "USER_AUTH");

  await open(page, site, "is=app:ssh&view=values");
  await becomes(async () => (await trimmed(page, "[aria-label='Group by'] option")).slice(0, 2), ["client_ip", "user"]);

  step("a host label leads to the lines that have the host as a field");
  await open(page, site, "is=app:cron");
  await inspect(page);
  await button(page, "Show all lines with this host").click();
  await shows(page, "Failed password");
}

async function columns(page, site) {
  step("a failure to load fields is reported, and can be retried");
  await page.route(asksForFields, (route) => route.fulfill({ status: 503, body: "too busy" }));
  await open(page, site, "is=app:ssh&columns=outcome");
  await inspect(page);
  await shows(page, "Failed to load the fields: too busy");
  await becomes(() => trimmed(page, ".lines .field"), ["?"]);
  await accessible(page, "fields that failed to load");
  await page.unroute(asksForFields);
  await button(page.locator(".details"), "Retry").click();
  await button(page, "Filter by this outcome").waitFor();
  await button(page, "Retry").click();

  step("columns have the node's values in the list, a download, a context and a live tail");
  await becomes(() => trimmed(page, ".lines .field"), ["failure"]);
  await page.getByText("Download", { exact: true }).click();
  assert.match((await downloadedLines(button(page, "CSV for spreadsheets")))[1], /"ssh","failure",/);

  await button(page, "Show context").click();
  await shows(page, "This line");
  await becomes(() => trimmed(page, ".lines .here .field"), ["failure"]);

  const tail = (user) => push(site, [[{ app: "tailed", pod: "p1" }, [[Date.now(), LINES.ssh.replace("root", user)]]]]);
  await tail("eve");
  const socket = page.waitForEvent("websocket");
  await open(page, site, "live=1&is=app:tailed&columns=user");
  await socket;
  for (const users of [["ada", "eve"], ["bob", "ada", "eve"]]) {
    await tail(users[0]);
    await becomes(() => trimmed(page, ".lines .field"), users);
  }
  assert.deepEqual(await trimmed(page, ".lines li > b:first-of-type"), ["p1", "p1", "p1"]);

  step("several pages of lines with one timestamp get their own values");
  await open(page, site, "is=app:import&columns=n");
  for (const first of [["699", "698"], ["0", "1"]]) {
    await page.locator(".columns .value").click();
    await becomes(async () => (await trimmed(page, ".lines .field")).slice(0, 2), first);
  }
}

async function missingNames(page) {
  const notes = await trimmed(page, ".search-notes p");
  return notes.flatMap((note) => /^No selected line has the field (\w+)/.exec(note)?.[1] ?? []);
}

async function missingFields(page, site) {
  step("a search without results names only the fields that no selected line has");
  for (const hash of ["is=app:ssh&q=", "q=app:ssh "]) {
    await open(page, site, `${hash}level:fatal word:x message:y user:nobody -nope:1 dsn>2`);
    await becomes(() => missingNames(page), ["dsn"]);
  }
  await accessible(page, "a missing field");
}

async function builtIn(page, site) {
  step("a row starts with its message, and a built-in format or a constant text has no fields to name");
  const lines = ["41:M 03 Jan 2027 01:39:56.099 * Background saving started by pid 7", "the cache is warm"];
  await push(site, [[{ app: "cache" }, lines.map((line, at) => [Date.now() - 1000 - at, line])]]);
  await open(page, site, "is=app:cache");
  await becomes(() => trimmed(page, ".lines p"), ["Background saving started by pid 7  41:M *", "the cache is warm"]);
  await button(page, "Patterns").click();
  await becomes(() => button(page, "Hide").count(), 2);
  assert.equal(await button(page, "Name fields").count(), 0);
}

async function naming(page, site, app) {
  const enter = async (label, value) => {
    await page.getByLabel(label).fill(value);
    await page.keyboard.press("Enter");
  };

  step(`${app}: a format replaces no other one, and the node's errors are shown`);
  await open(page, site, `is=app:${app}&view=patterns`);
  await button(page, "Name fields").click();
  await page.getByLabel(/: c3$/).fill("item");
  await enter("Format name", app === "json" ? "till" : "syslog");
  await shows(page, "already exists");
  await accessible(page, `naming ${app}`);

  const rejection = page.waitForResponse((response) => response.request().method() === "PUT");
  await enter("Format name", "x".repeat(70));
  await shows(page, (await (await rejection).text()).slice(0, 30));

  step(`${app}: a named placeholder has top values`);
  await enter("Format name", app);
  await shows(page, "The fields are in 6 of the 6 lines");
  await accessible(page, `saved ${app}`);
  await button(page, "Show top values").click();
  await becomes(() => trimmed(page, ".top-values :is(.group, .count)"), ["a1", "3", "b2", "2", "c3", "1"]);
}

async function olderValues(page, site) {
  const start = Date.now() - 10 * 60_000;
  // The newest 120 of 900 lines have one user, and only the oldest three have another level.
  const userOf = (at) => (at >= 780 ? "ada" : ["bob", "eve.king", "joe@example.com", "zoë"][at % 4]);
  const message = (at) => `book ${at} was borrowed by user ${userOf(at)} from the shelf`;
  const layouts = {
    plain: (at) => `2026-12-09 14:00:00 ${at < 3 ? "WARN" : "INFO"} ${message(at)}`,
    colored: (at) => `\x1b[32mok\x1b[0m ${message(at).replace("borrowed", "returned")}`,
    structured: (at) => JSON.stringify({ n: at, msg: message(at).replace("borrowed", "renewed") }),
  };

  for (const [app, write] of Object.entries(layouts)) {
    step(`${app}: a value that is constant in the newest lines is a placeholder, and the format covers all lines`);
    await push(site, [[{ app }, Array.from({ length: 900 }, (_, at) => [start + at * 100, write(at)])]]);
    await open(page, site, `is=app:${app}&view=patterns`);
    await page.locator("tr.pattern", { hasText: "900" }).getByRole("button", { name: "Name fields" }).click();
    await page.getByLabel(/: ada$/).fill("reader");
    await page.getByLabel("Format name").fill(app);
    await page.keyboard.press("Enter");
    await shows(page, "The fields are in 900 of the 900 lines");
  }
}

async function customFormats(page, site) {
  step("a format applies to another date and host, and contains no value of a line");
  await open(page, site, "q=item=rye");
  await page.locator(".lines p").waitFor();
  await open(page, site, "is=app:till&view=patterns");
  await page.locator(".custom-formats summary", { hasText: "till" }).click();
  assert.doesNotMatch((await trimmed(page, ".custom-formats pre")).join(), /north|c3|Dec/);
  await accessible(page, "custom formats");
  await page.setViewportSize(PHONE.viewport);
  await accessible(page, "custom formats on a phone");

  step("a second format for the same lines gets a warning");
  await button(page, "Name fields").click();
  await shows(page, "These lines already have the fields of till");
  await button(page, "Cancel").click();

  step("deleting a format removes its fields");
  await button(page, "Delete till").click();
  await button(page, "Delete").click();
  await becomes(() => trimmed(page, ".custom-formats summary"), ["json item"]);
  await open(page, site, "is=app:other&q=item=rye");
  await becomes(() => missingNames(page), ["item"]);
}

run({}, async ({ page, site, newPage }) => {
  await fill(site);
  for (const part of [details, columns, missingFields]) await part(page, site);

  await naming(page, site, "till");
  await naming(await newPage(PHONE), site, "json");
  await customFormats(await newPage(), site);
  await builtIn(page, site);
  await olderValues(page, site);
});
