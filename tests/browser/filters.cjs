// Tests the filters that clicks add to a search, the controls of the time range, and the table of top values.
const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { promisify } = require("node:util");
const { push } = require("./site.cjs");
const { binary, run, step, text, shows, becomes, search, accessible, DESKTOP, PHONE } = require("./steps.cjs");

const MINUTE = 60_000;
const NOISE = `it's "fine" $(echo again) ({a=b})`;

const button = (page, name) => page.getByRole("button", { name, exact: true });
const counts = (page, lines) => becomes(() => text(page, ".head h1"), `${lines} lines`);
const hasTexts = (page, selector, expected) => becomes(() => page.locator(selector).allTextContents(), expected);
const hasChips = (page, expected) => hasTexts(page, ".top .chip > span", expected);

function fill(site) {
  const now = Date.now();
  const lines = (count, textOf, minutes = 10) =>
    Array.from({ length: count }, (_, at) => [now - minutes * MINUTE + at, textOf(at)]);
  const web = (number) => ({ service_name: "web", host: `web-${number}`, pod: `production-frontend-7d9f8c6b5-x${number}` });

  return push(site, [
    [web(1), lines(7, () => "an old request", 90)],
    ...[1, 2, 3].map((number) => [web(number), lines(10 * number, (at) => (at % 5 ? `${NOISE} ${at}` : `request ${at} failed`))]),
    [{ service_name: "auth" }, lines(1201, (at) => `msg=login user=${at ? `u${at % 600}` : "Rare.one"}`)],
  ]);
}

async function severalValues(page, site) {
  step("the sidebar keeps the other values, and selects several");
  await page.goto(`${site.url}#is=service_name:web`);
  await hasTexts(page, 'aside section:has(h2:text-is("pod")) .value', ["…x3", "…x2", "…x1"]);
  await button(page, "web-1").click();
  await counts(page, 10);
  await hasTexts(page, 'aside section:has(h2:text-is("host")) .count', ["30", "20", "10"]);
  await page.getByRole("checkbox", { name: "Select web-3" }).click();
  await counts(page, 40);

  step("a filter is inverted, and survives a reload");
  await button(page, "Invert filter host is web-1 or web-3").click();
  await page.reload();
  await hasChips(page, ["service is web", "host is not web-1 or web-3"]);
  await counts(page, 20);
  await page.getByRole("checkbox", { name: "Select web-3" }).click();
  await counts(page, 50);
  await accessible(page, "filters");
}

async function terms(page, site) {
  step("a term is inverted, and combined with typed terms");
  await page.goto(`${site.url}#term=${encodeURIComponent(JSON.stringify(NOISE))}&is=host:web-1&or=web-2`);
  await counts(page, 24);
  await page.getByLabel("Invert filter").first().click();
  await counts(page, 6);
  await search(page, "host:web-2");
  await counts(page, 4);

  step("the copied command finds the same lines");
  await button(page, "Copy command").click();
  await button(page, "Copied").waitFor();
  const command = await page.evaluate(() => navigator.clipboard.readText());
  const { stdout } = await promisify(execFile)("sh", ["-c", command.replace(/^grapevine/, '"$0"'), binary]);
  assert.deepEqual(stdout.trim().split("\n").map((line) => /request (\d+) failed$/.exec(line)?.[1]), ["15", "10", "5", "0"]);
}

async function patterns(page, site) {
  step("a pattern becomes a filter, which hides its lines when it is inverted");
  await page.goto(`${site.url}#view=patterns&q=host:web-2`);
  await button(page, "request <_> failed").click();
  await counts(page, 4);
  await button(page, "Invert filter pattern is request <_> failed").click();
  await counts(page, 16);
  assert.equal(await page.getByLabel("Search logs").inputValue(), "host:web-2");
}

async function timeRange(page, site) {
  step("the time range moves and widens in every tab");
  await page.goto(`${site.url}#is=service_name:web`);
  for (const tab of ["What changed", "Patterns", "Top values", "Chart", "Lines"]) {
    await button(page, tab).click();
    await button(page, "Earlier").click();
    await counts(page, 7);
    await page.locator(tab === "Chart" ? ".chart" : ".times .scale").waitFor();
    await button(page, "Later").click();
    await counts(page, 60);
  }

  await page.keyboard.press("-");
  await counts(page, 67);
  await page.keyboard.press("t");
  assert.match(await page.getByLabel("Enter a time range").inputValue(), /^\d{4}-.* to \d{4}-/);
  await page.keyboard.press("Escape");
}

async function topValues(page, site) {
  step("rare values are found among more values than a query may return");
  await page.goto(`${site.url}#view=values&by=user`);
  await shows(page, "601 distinct values. Showing the top 100.");
  await page.getByLabel("Order").selectOption("Lowest first");
  await becomes(() => text(page, ".top-values .group"), "Rare.one");
  await page.locator(".over-time path[d^=M]").first().waitFor();
  await page.getByLabel("Value contains").fill("rare.");
  await page.keyboard.press("Enter");
  await page.reload();
  await hasTexts(page, ".top-values td.n", ["1", "0.1%"]);
  await accessible(page, "rare values");
  await button(page, "Exclude Rare.one").click();
  await shows(page, "No value contains “rare.”");

  step("a table by two names is pinned with its filters and its order");
  await page.goto(`${site.url}#view=values&by=host,service_name&order=name&term=failed&is=host:web-1&or=web-3`);
  await hasTexts(page, ".top-values .count", ["2", "6"]);
  await button(page, "Pin to dashboard").click();
  await page.getByLabel("Name of the new dashboard").fill("Failures");
  await button(page, "Pin").click();
  await page.getByRole("link", { name: "Failures" }).click();
  await hasTexts(page, ".dashboard-grid :is(.group, .count)", ["web-1", "web", "2", "web-3", "web", "6"]);
}

async function phone(page, site) {
  step("a phone shows the secondary controls on request");
  await page.goto(`${site.url}#t=1h`);
  await counts(page, "1,261");
  assert.ok((await page.locator(".results").boundingBox()).y < 0.3 * PHONE.viewport.height);

  await button(page, "More controls").click();
  for (const name of ["History", "Live tail", "Download"]) await button(page, name).waitFor();
  await accessible(page, "all controls on a phone");
}

void run({}, async ({ site, newPage }) => {
  await fill(site);
  await phone(await newPage(PHONE), site);

  const page = await newPage({ ...DESKTOP, permissions: ["clipboard-read", "clipboard-write"] });
  for (const part of [severalValues, timeRange, topValues, terms, patterns]) await part(page, site);
});
