// Tests the notes on searches that probably do not mean what was typed.
const assert = require("node:assert/strict");
const { push } = require("./site.cjs");
const { run, step, text, shows, becomes, search, accessible, PHONE } = require("./steps.cjs");

const SHOP = [
  'level=error status=504 msg="upstream timeout"',
  'level=error status=502 msg="connection refused"',
  'level=warn status=200 msg="refused once or twice after a timeout"',
  'level=FATAL status=500 msg="disk is full"',
];

const notes = (page) => page.locator(".search-notes[role=status] p");
const rows = (page) => page.locator(".lines p");
const correction = (page, query) => notes(page).getByRole("button", { name: `Search for ${query}`, exact: true });
const isNotes = (url) => new URL(url).pathname.endsWith("/search_notes");

async function open(page, site, hash) {
  await page.goto("about:blank");
  await page.goto(`${site.url}#${hash}`);
}

function fill(site) {
  const start = Date.now() - 60_000;
  const retries = Array.from({ length: 150 }, (_, at) => [start + at, `refused, or a timeout, in attempt ${at}`]);

  return push(site, [[{ app: "shop" }, SHOP.map((line, at) => [start + at, line])], [{ app: "mail" }, [[start - 1, "timeout"], ...retries]]]);
}

async function operators(page, site) {
  const requested = [];
  page.on("request", (request) => isNotes(request.url()) && requested.push(new URL(request.url()).searchParams.get("query")));

  step("a search is checked once it is submitted, and not while it is typed");
  await open(page, site, "is=app:shop");
  await becomes(() => rows(page).count(), 4);
  await page.keyboard.press("/");
  await page.keyboard.type("timeout or refused");
  await becomes(() => rows(page).count(), 1);
  await shows(page, /^1 line/);
  await page.keyboard.press("Enter");
  await correction(page, "timeout OR refused").waitFor();
  assert.deepEqual(requested, ['{app="shop"} | __search__="timeout or refused"']);
  await accessible(page, "a search note");

  step("a correction keeps the filters, and an ordinary search has no note");
  const response = page.waitForResponse((one) => isNotes(one.url()));
  await correction(page, "timeout OR refused").click();
  await becomes(() => rows(page).count(), 3);
  assert.equal(await page.getByLabel("Search logs").inputValue(), "timeout OR refused");
  assert.deepEqual((await (await response).json()).data, []);
  assert.equal(await notes(page).count(), 0);

  step("Back shows the note again without a request");
  await page.goBack();
  await correction(page, "timeout OR refused").waitFor();
  assert.equal(requested.length, 2);
}

async function levels(page, site) {
  step("level:error leads to the more severe lines");
  await open(page, site, "is=app:shop&q=level:error");
  await correction(page, "level>=error").waitFor();
  assert.equal(await rows(page).count(), 2);
  await correction(page, "level>=error").click();
  await becomes(() => rows(page).count(), 3);
  assert.match(await text(page, ".lines p"), /^disk is full/);

  step("the search box completes the level with >=");
  await page.keyboard.press("/");
  await page.keyboard.type("lev");
  await page.getByRole("option", { name: "level>=" }).click();
  await page.getByRole("option", { name: /^error/ }).click();
  await becomes(() => page.getByLabel("Search logs").inputValue(), "level>=error ");
}

async function emptyPage(page, site) {
  step("a search without results names the missing field");
  await open(page, site, "is=app:shop&q=statsu:502");
  await shows(page, "No lines in");
  await notes(page).getByText("No selected line has the field statsu").waitFor();
  await accessible(page, "a search note without results");
}

async function insideLogQL(page, site) {
  step("the correction of a stage in LogQL can only be copied");
  await open(page, site, `q=${encodeURIComponent('{app="shop"} | __search__="timeout or refused"')}`);
  await notes(page).getByText("timeout OR refused", { exact: true }).waitFor();
  assert.deepEqual(await notes(page).getByRole("button").allTextContents(), ["Copy"]);
}

async function slowNotes(page, site) {
  const held = [];
  await page.route(isNotes, (route) => held.push(route));

  step("a new search cancels the request for notes");
  await open(page, site, "is=app:mail&fold=off&q=attempt");
  await becomes(() => held.length, 1);
  const cancelled = page.waitForEvent("requestfailed", (request) => isNotes(request.url()));
  await search(page, "timeout or refused");
  await cancelled;
  await becomes(() => held.length, 2);

  step("a late note does not move the rows of a scrolled list");
  const row = rows(page).filter({ hasText: /attempt 110$/ });
  await rows(page).first().hover();
  await page.mouse.wheel(0, 500);
  await becomes(() => page.locator(".scroll").evaluate((list) => list.scrollTop), 500);
  const top = async () => Math.round((await row.boundingBox()).y);
  const before = await top();
  await held[1].continue();
  await correction(page, "timeout OR refused").waitFor();
  await becomes(top, before);
}

run({}, async ({ page, site, newPage }) => {
  await fill(site);
  for (const part of [operators, levels, insideLogQL, slowNotes]) await part(page, site);

  await emptyPage(await newPage(PHONE), site);
});
