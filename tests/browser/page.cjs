// Uses the page as a person would, in a real browser, on a node of its own: `node page.cjs GRAPEVINE DIRECTORY`.
const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { join } = require("node:path");
const { promisify } = require("node:util");
const { startNode, startCluster, openSite, push, FOREIGN_NAME, PATIENCE_MS } = require("./site.cjs");
const { binary, dir, run, step, text, shows, search, copied, downloadedText, downloadedLines, accessible, usersSetting, submitLogin, PASSWORD, PHONE } = require("./steps.cjs");

const SETTINGS = ["limits.max_line_size=8MB"];
const HOSTILE = "<img src=x onerror=\"document.title='run'\"> \u001b[31mred\u001b[0m javascript:alert(1) needle";
const HOUR = 3_600_000;

async function freshNode(page, site) {
  step("a fresh node says how to send the first line, and notices it");
  await page.goto(site.url);
  await shows(page, "No logs yet");
  await accessible(page, "a fresh node");
  await shows(page, "Or send a test line");
  const [invite, join, command] = await page.locator("pre").allInnerTexts();
  assert.deepEqual([invite, join], ["sudo grapevine setup && sudo grapevine host invite --reusable", "sudo grapevine agent join"]);
  assert.ok(command.includes(`${site.url}ingest/jsonl`), command);
  // The proxy runs in this process, so nothing may hold it up.
  await promisify(execFile)("sh", ["-c", command]);
  await shows(page, "my first line");
}

/** Lines of an hour: 700 of two services, some that can be told apart, a hostile one, and one of 5 MB far from the others. */
async function fill(site) {
  const now = Date.now();
  const lines = (count, says) => Array.from({ length: count }, (_, at) => [now - 60_000 - (at * 50 * 60_000) / count, says(at)]);
  await push(site, [
    [{ app: "shop", host: "web" }, lines(500, (at) => JSON.stringify({ level: at % 10 ? "info" : "error", user: ["ada", "bob"][at % 2], msg: `order ${at}` }))],
    [{ app: "sshd", host: "gate" }, lines(200, (at) => `Failed password for root port ${at}`)],
    [{ app: "odd", host: "gate" }, [[now - 50_000, HOSTILE], [now - 49_000, "=1+1"], [now - 5 * HOUR, "long ago there was a needle"]]],
  ]);
  const rule = { alert: "ManyLogins", expr: `count_over_time({app="sshd"}[1h]) > 100` };
  const answer = await fetch(`${site.url}loki/api/v1/rules/test`, { method: "POST", body: JSON.stringify({ name: "logins", interval: "5s", rules: [rule] }) });
  assert.ok(answer.ok, await answer.text());
  await push(site, [[{ app: "long", host: "gate" }, [[now - 57 * 60_000, `begin ${"x".repeat(5_000_000)} end`]]]]);
}

async function readLines(page, site) {
  step("a word brings lines of all sources, newest first");
  await page.goto(site.url);
  await shows(page, "lines");
  await page.keyboard.press("/");
  // Nobody presses Enter.
  await page.keyboard.type("password");
  await shows(page, "200 lines");
  const times = await page.locator(".lines li[data-at] > a").allInnerTexts();
  assert.deepEqual(times, [...times].sort().reverse());
  assert.ok(times.length > 20 && times.length < 200, "only what is in sight is drawn");
  await accessible(page, "lines");

  step("scrolling goes on to the first line there is");
  await page.locator(".scroll").focus();
  await search(page, "");
  await shows(page, /^70\d lines$/);
  const seen = new Set();
  await page.mouse.move(700, 500);
  await page.mouse.wheel(0, 3000);
  await page.locator(".lines li[data-at='150']").waitFor();
  await page.mouse.wheel(0, -5000);
  await page.locator(".lines li[data-at='150']").waitFor({ state: "detached" });
  // If the panel above the list grows during that scroll, the list compensates, and stops just before its top.
  await page.mouse.wheel(0, -5000);
  await page.locator(".lines li[data-at='0']").waitFor();
  for (let isOver = false; !isOver;) {
    isOver = await page.getByText("No older lines").isVisible();
    (await page.locator(".lines li[data-at]").allInnerTexts()).forEach((line) => seen.add(line));
    await page.keyboard.press("PageDown");
    // Else two pages may go by between two looks.
    await page.locator(".scroll").evaluate(async (box) => {
      for (let [top, frames] = [box.scrollTop, 0]; frames < 4; top = box.scrollTop) {
        await new Promise(requestAnimationFrame);
        frames = box.scrollTop === top ? frames + 1 : 0;
      }
    });
  }
  const orders = new Set([...seen].map((line) => Number(/order (\d+)/.exec(line)?.[1])));
  assert.deepEqual(Array.from({ length: 500 }, (_, at) => at).filter((at) => !orders.has(at)), [], "each line was in sight once");
  await shows(page, "Older than the selected time range");
  await shows(page, "long ago there was a");

  step("rows that fly by are bare text, and have their links again once they rest");
  await page.waitForFunction(() => {
    const box = document.querySelector(".scroll");
    box.scrollTop = box.scrollTop > 3000 ? 2000 : 4000;
    return /order \d+/.test(box.textContent) && !box.querySelector("li[data-at] > a");
  });
  await page.locator(".lines li[data-at] > a").first().waitFor();
}

async function hostileLines(page) {
  step("a hostile line is text, and one of 5 MB is shown in part");
  await search(page, "needle");
  await shows(page, "onerror");
  assert.equal(await page.locator("main img").count(), 0);
  assert.ok(!(await text(page, ".lines")).includes("\u001b") && !(await page.title()).startsWith("run"));
  assert.equal(await text(page, ".lines .ink1"), "red", "a terminal's colours are kept");
  await search(page, "begin");
  await page.getByText("begin xxx").click();
  await shows(page, "more characters");
}

async function narrow(page, site) {
  step("a click keeps a value, another leaves one out, and the address holds it all");
  await page.goto(site.url);
  await page.locator("aside").getByRole("button", { name: "sshd", exact: true }).click();
  await shows(page, "service is sshd");
  await shows(page, "200 lines");
  await page.getByRole("button", { name: "Remove filter service" }).click();
  await page.locator("aside").getByRole("button", { name: "shop", exact: true }).waitFor();
  await page.locator("aside").getByRole("button", { name: "user", exact: true }).waitFor();
  await page.locator("aside li", { hasText: "sshd" }).hover();
  await page.locator("aside").getByRole("button", { name: "not sshd" }).click();
  await shows(page, "service is not sshd");
  await shows(page, /^50\d lines$/);
  await page.locator("aside").getByRole("button", { name: "user", exact: true }).click();
  await page.locator(".lines b.field", { hasText: "ada" }).first().waitFor();
  const lines = await page.locator(".lines li[data-at] > p").allInnerTexts();
  const other = await page.context().browser().newPage({ viewport: page.viewportSize() });
  await other.goto(page.url());
  await other.locator(".lines b.field", { hasText: "ada" }).first().waitFor();
  assert.deepEqual(await other.locator(".lines li[data-at] > p").allInnerTexts(), lines, "somebody else sees the same");
  await other.close();
}

async function around(page, site) {
  step("the keyboard opens what was around a line, and comes back");
  await page.goto(`${site.url}#q=onerror&t=1h`);
  await page.locator(".lines mark").first().waitFor();
  await page.keyboard.press("j");
  await page.keyboard.press("Enter");
  await shows(page, "Log context");
  await shows(page, "=1+1");
  await page.getByRole("button", { name: /^Same host/ }).click();
  await shows(page, "Failed password");
  assert.ok(!(await text(page, ".lines")).includes("order"), "lines of another host are left out");
  await accessible(page, "around a line");
  await page.keyboard.press("Escape");
  await page.locator(".lines mark").first().waitFor();
}

async function byMouse(page, site) {
  step("lines are copied as they are, and dragging over the bars zooms");
  await page.goto(`${site.url}#is=app:odd&t=1h`);
  const rows = page.locator(".lines li[data-at] > p");
  await rows.nth(1).waitFor();
  const [first, second] = [await rows.nth(0).boundingBox(), await rows.nth(1).boundingBox()];
  await page.mouse.move(first.x + 2, first.y + 8);
  await page.mouse.down();
  await page.mouse.move(second.x + 60, second.y + 8, { steps: 5 });
  await page.mouse.up();
  assert.equal(await copied(page), `=1+1\n${HOSTILE}`);
  const bars = await page.locator(".times svg").boundingBox();
  await page.mouse.move(bars.x + bars.width * 0.3, bars.y + 20);
  await page.mouse.down();
  await page.mouse.move(bars.x + bars.width * 0.5, bars.y + 20, { steps: 5 });
  await page.mouse.up();
  // Shortly after midnight, the range starts on the previous day, and shows its date.
  await shows(page, /^(\d+ \w{3} (\d{4} )?)?\d\d:\d\d – \d\d:\d\d$/);
}

async function waysOut(page, site) {
  step("an empty answer says why, and a click corrects it");
  await page.goto(`${site.url}#q=needle&is=app:shop&t=1h`);
  await page.getByRole("button", { name: "Without “app is shop”" }).click();
  await shows(page, "onerror");
  await page.goto(`${site.url}#t=1h&q=${encodeURIComponent("{app=\"shop\"} | jsom")}`);
  await page.getByRole("button", { name: "json", exact: true }).click();
  await shows(page, "order");
}

async function manualLinks(page, site) {
  step("a link in the manual scrolls to its heading");
  const isAtTop = (title) => page.waitForFunction((title) => {
    const heading = [...document.querySelectorAll(".manual :is(h2, h3)")].find((one) => one.textContent === title);
    const top = Math.max(0, document.querySelector(".manual").getBoundingClientRect().top);
    return heading && Math.abs(heading.getBoundingClientRect().top - top) < 2;
  }, title);
  await page.goto(`${site.url}#view=manual&page=cli`);
  for (let click = 0; click < 2; click++) {
    await page.getByRole("link", { name: "grapevine demo", exact: true }).click();
    await isAtTop("grapevine demo");
  }
  await page.goto(`${site.url}#view=manual&page=agent`);
  await page.locator('.manual a[href*="page=collecting&heading=syslog-in-the-agent"]').first().click();
  await page.waitForFunction(() => {
    const top = document.querySelector('[data-anchor="syslog-in-the-agent"]')?.getBoundingClientRect().top;
    return top >= 0 && top < innerHeight && document.querySelector(".manual").scrollTop > 0;
  });
}

async function otherWays(page, site) {
  step("patterns, values, charts, the cluster, the manual and the keys can be read");
  for (const [address, says] of [
    ["#view=patterns&t=1h", "Failed password for root port <_>"], ["#view=values&by=host&t=1h", /^\d+\.\d%$/], ["#view=chart&t=1h", "service shop"],
    [`#t=1h&q=${encodeURIComponent("sum by (host) (rate({app=~\".+\"}[5m]))")}`, "host web"], ["#view=cluster", "Single node"], ["#view=alerts", "ManyLogins"], ["#view=manual&page=page", "Web UI"],
  ]) {
    await page.goto(site.url + address);
    await shows(page, says);
    await accessible(page, address);
  }
  await page.keyboard.press("?");
  await page.getByRole("dialog").waitFor();
  await accessible(page, "the keys");
  await page.keyboard.press("Escape");
  await page.keyboard.press("t");
}

async function saveAll(page, site) {
  step("what matches is saved as a file that no spreadsheet runs");
  await page.goto(`${site.url}#is=app:odd&t=1h`);
  await shows(page, "2 lines");
  await page.getByRole("button", { name: "Download" }).click();
  const content = await downloadedText(page.getByRole("button", { name: /^CSV/ }));
  assert.ok(content.includes("\"'=1+1\"\r\n") && content.split("\r\n").length === 4, content);
  await page.getByRole("button", { name: "Save this search" }).click();
  await page.keyboard.type("Odd ones");
  await page.keyboard.press("Enter");
  const saved = page.getByRole("button", { name: "Odd ones", exact: true });
  await saved.waitFor();
  await page.goto(site.url);
  await saved.click();
  await shows(page, "2 lines");
}

async function follow(page, site) {
  step("following goes on over a restart of the node, and misses nothing");
  const say = (...lines) => push(site, [[{ app: "live" }, lines.map((line) => [Date.now(), line])]]);
  await page.goto(`${site.url}#live=1`);
  await shows(page, "Tailing logs");
  await say("before the restart");
  await shows(page, "before the restart");
  const { node } = site;
  site.node = undefined;
  await node.stop();
  await shows(page, "Connection lost");
  site.node = await startNode(binary, dir, SETTINGS);
  await say("while nobody looked", "and another");
  await shows(page, "while nobody looked");
  await shows(page, "Reconnected at");
  await page.keyboard.press("Space");
  await shows(page, "Paused");
  await say("behind one click");
  await page.getByRole("button", { name: /new line/ }).click();
  await shows(page, "behind one click");
  await accessible(page, "following");
  site.hasNoSockets = true;
  await page.reload();
  await shows(page, "Tailing logs");
  await say("without a WebSocket");
  await shows(page, "without a WebSocket");
  site.hasNoSockets = false;
}

async function memberDies(browser) {
  step("following goes on when the member that is asked dies, with each line once");
  const members = await startCluster(binary, join(dir, "cluster"), 3);
  const site = await openSite(members[2]);
  const hosts = ["a", "b", "c", "d"];
  const say = (line, now = Date.now()) => push(site, hosts.map((host) => [{ app: "cron", host }, [[now, line]]]));
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(PATIENCE_MS);
    const rows = (line) => page.locator(".lines li[data-at]", { hasText: line });
    const fromAll = (line) => rows(line).nth(hosts.length - 1).waitFor();
    await page.goto(`${site.url}#live=1`);
    await shows(page, "Tailing logs");
    await say("all live");
    await fromAll("all live");
    site.node = members[0];
    await members[2].stop("SIGKILL");
    for (const line of ["one has died", "two go on"]) {
      await say(line);
      await fromAll(line);
    }
    for (const line of ["all live", "one has died", "two go on"]) assert.equal(await rows(line).count(), hosts.length, line);

    step("the cluster's page names the dead member");
    await page.goto(`${site.url}#view=cluster`);
    await shows(page, "n2 cannot be reached");
    await accessible(page, "a cluster with a dead member");
    const nodes = await downloadedLines(page.getByRole("button", { name: "Download CSV" }).first());
    assert.deepEqual(nodes.map((row) => row.split(",")[0]).sort(), [`"n0"`, `"n1"`, `"n2"`, `"node"`]);
    await page.setViewportSize(PHONE.viewport);
    await accessible(page, "a cluster on a phone");
    assert.ok(await page.locator("main td").evaluateAll((all) => all.every((cell) => cell.getBoundingClientRect().right <= innerWidth)));

    step("a cluster whose settings differ is not called healthy");
    const ring = await (await fetch(`${site.url}ring?format=json`)).json();
    const healthy = { ...ring, storage: undefined, members: ring.members.map((member) => ({ ...member, live: true, error: null, load: null })) };
    for (const [differing_settings, name] of [[undefined, "All 3 nodes are up and healthy"], [{ "cluster.replication_factor": ["n1", "n2"] }, "All 3 nodes are up"]]) {
      await page.route(/\/ring\?/, (route) => route.fulfill({ json: { ...healthy, differing_settings } }));
      await page.reload();
      await page.getByRole("heading", { name, exact: true }).waitFor();
    }
    await shows(page, "The setting cluster.replication_factor differs on n1, n2.");
    await accessible(page, "differing settings on a phone");

    step("a node that has dropped out of the ring is still shown");
    await page.route(/\/ring\?/, (route) => route.fulfill({ json: { ...healthy, missing_nodes: ["n7"] } }));
    await page.reload();
    await page.getByRole("heading", { name: "3 of 4 nodes are up", exact: true }).waitFor();
    await shows(page, "n7 is missing. Start it, or run grapevine cluster forget n7");
    await page.close();
  } finally {
    site.close();
    await Promise.all(members.map((member) => member.stop("SIGKILL")));
  }
}

async function logIn(browser) {
  step("a node that has users asks in the page, and only the browser remembers the password");
  const site = await openSite(await startNode(binary, join(dir, "with-users"), [usersSetting({ ada: ["read", "write"] })]));
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(PATIENCE_MS);
    await page.goto(`${site.url}#live=1`);
    for (const [password, says] of [["a wrong one", "Invalid username or password"], [PASSWORD, "Tailing logs"]]) {
      await submitLogin(page, "ada", password);
      await shows(page, says);
    }
    await page.reload();
    await shows(page, "Tailing logs");
    assert.equal(await page.evaluate(() => JSON.stringify([localStorage, sessionStorage, document.cookie])), "[{},{},\"\"]");
    await page.close();
  } finally {
    site.close();
    await site.node.stop();
  }
}

async function foreignName(browser, site) {
  step("a page under a name that is not the node's reads nothing");
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  await page.goto(site.url.replace("127.0.0.1", FOREIGN_NAME));
  await shows(page, `unknown host name \`${FOREIGN_NAME}\``);
  assert.equal(await page.locator(".lines li").count(), 0);
  await page.close();
}

async function phone(browser, site) {
  step("a phone shows the same, one below the other");
  const page = await browser.newPage({ viewport: { width: 390, height: 844 }, hasTouch: true });
  page.setDefaultTimeout(PATIENCE_MS);
  await page.goto(`${site.url}#q=password&t=1h`);
  await page.getByRole("button", { name: "Filters" }).click();
  await accessible(page, "a phone");
  await page.getByRole("button", { name: "Done" }).click();
  await page.locator(".lines mark").first().waitFor();
  await page.close();
}

run({ settings: SETTINGS }, async ({ page, site, browser }) => {
  await freshNode(page, site);
  await fill(site);
  for (const part of [readLines, hostileLines, narrow, around, byMouse, waysOut, manualLinks, otherWays, saveAll, follow]) await part(page, site);
  await phone(browser, site);
  await foreignName(browser, site);
  await memberDies(browser);
  await logIn(browser);
});
