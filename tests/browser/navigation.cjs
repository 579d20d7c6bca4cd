// Tests navigation, query history, themes, users and permissions, and the edge cases of the results list.
const assert = require("node:assert/strict");
const { join } = require("node:path");
const { startNode, openSite, push } = require("./site.cjs");
const { binary, dir, run, step, text, shows, search, accessible, usersSetting, submitLogin, DESKTOP, PHONE } = require("./steps.cjs");

const DAY = 86_400_000;
const button = (page, name) => page.getByRole("button", { name, exact: true });
const tab = (page, name) => page.getByRole("navigation", { name: "Main" }).getByRole("link", { name });

/** Visits all main views, and asserts that no request fails. */
async function visitAll(page) {
  const failures = [];
  const record = (response) => response.status() >= 400 && failures.push(`${response.status()} ${response.url()}`);
  page.on("response", record);
  await page.reload({ waitUntil: "networkidle" });
  assert.deepEqual(failures, []);
  for (const name of ["Dashboards", "Alerts", "Hosts", "Docs", "Search"]) {
    await tab(page, name).click();
    await tab(page, name).and(page.locator("[aria-current]")).waitFor();
    await page.locator("main h1").first().waitFor();
  }
  page.off("response", record);
  assert.deepEqual(failures, []);
}

function fill(site) {
  const start = Date.now() - 60_000;
  const texts = ["first line", "x".repeat(8103), "y".repeat(3900), "two\nrows", ...Array.from({ length: 80 }, (_, at) => `later ${at}`)];
  return push(site, [
    [{ app: "context" }, texts.map((line, at) => [start + at, line])],
    [{ app: "crlf", host: "a\r\nb" }, [[start + 1000, `still visible note="c\\nd"`]]],
    ...Array.from({ length: 70 }, (_, at) => [{ app: "fleet", host: `host-${at}` }, [[start + 2000, `heartbeat ${at}.`]]]),
  ]);
}

async function contextAtTheEnd(page, site) {
  step("the context of a line that cannot be centered opens without freezing");
  await page.goto(`${site.url}#q=first&t=1h`);
  await page.locator(".lines li", { hasText: "first line" }).getByRole("link").click();
  await page.locator(".around .here", { hasText: "first line" }).waitFor();
  await button(page, "Oldest first").click();
  await shows(page, "No older lines");
  await shows(page, "All logs 155");
  await button(page, "Back to results").click();
  await shows(page, /^1 line$/);
}

async function lineBreakInLabel(page, site) {
  step("a line break in a label or a column does not hide the row");
  await page.goto(`${site.url}#is=app:crlf&columns=note&t=1h`);
  const row = page.locator(".lines li", { hasText: "still visible" });
  const [outer, inner] = [await row.boundingBox(), await row.locator("p").boundingBox()];
  assert.ok(inner.y + inner.height <= outer.y + outer.height, "the text is inside its row");
}

async function moreValues(page, site) {
  step("the sidebar lists and finds all values of a label");
  await page.goto(`${site.url}#is=app:fleet&t=1h`);
  await button(page, "Show 50 more").click();
  await button(page, "Show 14 more").click();
  await button(page, "Show fewer").waitFor();
  assert.equal(await page.locator("aside .value", { hasText: "host-" }).count(), 70);
  await page.getByLabel("Find a value of host").fill("T-69");
  await page.locator("aside .value", { hasText: "host-" }).first().click();
  await shows(page, "host is host-69");
}

async function allTime(page, site) {
  step("all time and scrolling reach lines beyond gaps of years");
  const old = [Date.now() - 200 * DAY, Math.floor(Date.now() / DAY / 120 - 34) * 120 * DAY];
  await push(site, old.map((ms, at) => [{ app: "archive", part: `p${at}` }, [[ms, `ancient ${at}`]]]));
  await page.goto(`${site.url}#q=ancient&t=all`);
  await shows(page, "ancient 1");
  await shows(page, /^2 lines$/);
  await button(page, "p1").waitFor();
  await shows(page, "No older lines");
  await page.goto(`${site.url}#q=ancient&t=1y`);
  await shows(page, /^1 line$/);
  await shows(page, "No more lines in this time range");
  assert.equal(await button(page, "Load older lines").count(), 0);
  await page.locator(".lines li", { hasText: "ancient 0" }).click();
  await page.locator(".details").press("Escape");
  await page.locator(".lines:focus-within, .scroll:focus").first().waitFor();
  await page.keyboard.press("ArrowDown");
  await shows(page, "No older lines");
  assert.match(await text(page, ".lines"), /ancient 1/);
}

async function navigation(page, site) {
  step("the main views load without a failed request, and keep the search");
  await page.goto(`${site.url}#q=heartbeat&t=1h`);
  await visitAll(page);
  await shows(page, "70 lines");

  step("a single node has no tab for the cluster, and Hosts links to its status");
  assert.equal(await tab(page, "Cluster").count(), 0);
  await tab(page, "Hosts").click();
  await page.getByRole("link", { name: "Status of this node" }).click();
  await shows(page, "Single node");
}

async function manual(page, site) {
  step("the manual is grouped, and its search leads to a section");
  await page.goto(`${site.url}#view=manual`);
  await page.getByRole("group", { name: "Use logs" }).getByRole("link", { name: "Web UI" }).click();
  await page.getByRole("heading", { name: "Web UI", level: 1 }).waitFor();
  await page.getByLabel("Search the manual").fill("concurrent edit");
  const result = page.getByRole("link", { name: "Dashboards › Concurrent edits" });
  await result.waitFor();
  await accessible(page, "a search in the manual");
  await result.click();
  await page.waitForFunction(() => document.querySelector('[data-anchor="concurrent-edits"]')?.getBoundingClientRect().top < innerHeight);
  await page.setViewportSize(PHONE.viewport);
  await page.getByRole("link", { name: "Contents" }).click();
  await page.getByRole("heading", { name: "Use logs" }).waitFor();
  await accessible(page, "the manual on a phone");
  await page.setViewportSize(DESKTOP.viewport);
}

async function history(page, site) {
  step("the history has finished searches, newest first, and survives a reload");
  await page.goto(site.url);
  await button(page, "History").click();
  await button(page, "Clear history").click();
  await page.keyboard.press("/");
  await page.keyboard.type("heart");
  await shows(page, "70 lines");
  await page.keyboard.type("beat 69.\n");
  await shows(page, /^1 line$/);
  await tab(page, "Docs").click();
  await search(page, "later");
  await shows(page, "80 lines");
  await page.reload();
  await shows(page, "80 lines");
  await page.keyboard.press("h");
  await page.locator(".history li :focus").waitFor();
  assert.deepEqual(await page.locator(".history li").allInnerTexts(), ["later", "heartbeat 69."]);
  await accessible(page, "history");
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await shows(page, /^1 line$/);
  assert.equal(await page.getByLabel("Search logs").inputValue(), "heartbeat 69.");
}

/** Runs in the page. It navigates, and submits a search before any other task, as input can on a busy machine. */
function searchAtOnce([hash, words]) {
  const press = (key) => document.activeElement.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true }));
  const submit = () => {
    press("/");
    document.activeElement.value = words;
    press("Enter");
  };

  const submitted = new Promise((resolve) => addEventListener("popstate", () => resolve(submit()), { once: true }));
  if (hash) location.hash = hash;
  else globalThis.history.back();
  return submitted;
}

async function inputAfterNavigation(page, site) {
  step("keys that directly follow Back or a link apply to the new view");
  for (const [left, hash] of [["view=patterns&t=5m", ""], ["view=hosts", ""], ["view=patterns&t=5m", "t=2h"]]) {
    await page.goto("about:blank");
    await page.goto(`${site.url}#t=2h`);
    await page.locator(".lines li").first().waitFor();
    await page.goto(`${site.url}#${left}`);
    await page.locator(".lines").waitFor({ state: "detached" });

    await page.evaluate(searchAtOnce, [hash, "later"]);
    assert.match(await page.evaluate(() => location.hash), /^#q=later&t=2h&from=[^&]+&to=[^&]+$/);
    await shows(page, "80 lines");
  }
}

async function theme(page) {
  step("a chosen theme overrides the system's, and survives a reload");
  const isLight = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor === "rgb(255, 255, 255)");
  await page.emulateMedia({ colorScheme: "light" });
  await page.getByRole("button", { name: "help", exact: true }).click();
  await page.getByLabel("Theme").selectOption("dark");
  await page.reload();
  assert.equal(await isLight(), false);
  await page.getByRole("button", { name: "help", exact: true }).click();
  await page.getByLabel("Theme").selectOption("system");
  assert.equal(await isLight(), true);
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

async function users(newPage) {
  step("logging out removes the password from the browser");
  const site = await openSite(await startNode(binary, join(dir, "with-users"), [usersSetting({ ada: ["read", "write"], bob: ["read"] })]));
  try {
    const page = await newPage(DESKTOP, site);
    const request = (path, method, body) => page.evaluate(async ([path, method, body]) => {
      const headers = { "X-Requested-With": "XMLHttpRequest", "Content-Type": "application/json" };
      return (await fetch(path, { method, headers, body })).status;
    }, [path, method, JSON.stringify(body)]);
    await page.goto(`${site.url}#q=hello`);
    await submitLogin(page, "ada");
    await page.locator(".account", { hasText: "ada" }).waitFor();
    await request("searches/Shared", "PUT", { search: "q=hello" });
    await request("loki/api/v1/push", "POST", { streams: [{ stream: { app: "shop" }, values: [[`${Date.now()}000000`, "hello world"]] }] });
    await button(page, "Save this search").waitFor();
    await search(page, "world");
    // The form can appear before the reload, if another request is rejected first.
    await Promise.all([page.waitForEvent("load"), button(page, "Log out").click()]);
    await shows(page, "Log in to Grapevine");
    for (const path of ["searches", "loki/api/v1/labels"]) assert.equal(await request(path, "GET"), 401);
    await accessible(page, "login");

    step("a reader gets no controls that write, and not the history of another user");
    await submitLogin(page, "bob");
    await page.locator(".account", { hasText: "bob" }).waitFor();
    await button(page, "Shared").waitFor();
    assert.equal(await page.getByRole("button", { name: /save this|delete|create alert|^pin/i }).count(), 0);
    await button(page, "History").click();
    assert.doesNotMatch(await text(page, ".history .fits"), /hello|world/);
    await visitAll(page);
  } finally {
    site.close();
    await site.node.stop();
  }
}

run({}, async ({ page, site, newPage }) => {
  await fill(site);
  const parts = [contextAtTheEnd, lineBreakInLabel, moreValues, navigation, manual, history, inputAfterNavigation, theme, allTime];
  for (const part of parts) await part(page, site);
  await users(newPage);
});
