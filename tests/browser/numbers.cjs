// Compares the count, list, histogram, sidebar, patterns, top values and download with a brute-force result, for generated logs, time
// ranges and searches. Set SEED to try other ones.
const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { push } = require("./site.cjs");
const { run, step, becomes } = require("./steps.cjs");

const SEED = Number(process.env.SEED ?? 1);
const [SECOND, MINUTE, HOUR, DAY] = [1000, 60_000, 3_600_000, 86_400_000];
/** The length of each round's time range, and the width of the bars that it gets. */
const SIZES = [[156 * MINUTE, 5 * MINUTE], [25 * SECOND, 500], [40 * DAY, DAY], [10 * HOUR, 10 * MINUTE]];
const LINES = 80;
/** The list renders only visible rows. */
const TALL = { viewport: { width: 1300, height: 3000 }, timezoneId: "UTC" };

let state = SEED;
const below = (limit) => Math.floor(((state = (Math.imul(state, 1664525) + 1013904223) >>> 0) / 2 ** 32) * limit);
const pick = (items) => items[below(items.length)];
const ns = (ms) => BigInt(ms) * 1_000_000n;

/** The pattern of the third format is a prefix of that of the fourth. */
const FORMATS = [
  ({ id, level, route }) => JSON.stringify({ level, msg: `order ${id} paid`, route }),
  ({ id, level, route }) => `04:55:00 ${level.toUpperCase()} ${JSON.stringify({ msg: `served ${id}`, route })}`,
  ({ id }) => `job ${id}`,
  ({ id }) => `job ${id} timeout`,
  ({ id, level, route }) => `level=${level} msg="timeout in ${id}" route=${route}`,
];
const SEARCHES = [
  ["q=", () => true],
  ["q=-paid", ({ text }) => !text.includes("paid")],
  ["q=timeout OR level:info", ({ text, level }) => text.includes("timeout") || level === "info"],
  ["not=host:web-2", ({ host }) => host !== "web-2"],
];

/** Lines around a range, oldest first. Many lie on the edge of the range or of a bar, or one nanosecond from it. */
function generate(from, to, width) {
  const anywhere = () => from - width + below(to - from + 2 * width);
  const edge = () => pick([from, to, Math.round(anywhere() / width) * width]);
  const times = Array.from({ length: LINES }, () => (below(2) ? ns(anywhere()) : ns(edge()) + BigInt(below(3) - 1))).sort((a, b) => Number(a - b));
  // The order of equal timestamps is defined only within a stream.
  const hosts = new Map(times.map((t) => [t, `web-${below(3)}`]));
  return times.map((t, at) => {
    const format = below(FORMATS.length);
    const route = format === 2 || format === 3 ? undefined : `r${below(3)}`;
    const line = { t, id: `n${1000 + ((at * 37) % LINES)}`, format, host: hosts.get(t), level: pick(["info", "error"]), route };
    return { ...line, text: FORMATS[format](line) };
  });
}

function groupBy(lines, keyOf) {
  const groups = new Map();
  for (const line of lines) groups.set(keyOf(line), [...(groups.get(keyOf(line)) ?? []), line]);
  return groups;
}

const tally = (groups) => [...groups].filter(([key]) => key).map(([key, { length }]) => `${key} ${length}`).sort();
const button = (page, name) => page.getByRole("button", { name, exact: true });
const cells = (rows, ...selectors) => rows.evaluateAll((all, selectors) => all.map((row) => selectors.map((one) => row.querySelector(one).textContent).join(" ")), selectors);

/** Waits until the heading counts these lines, and the list has them in this order. */
const lists = (page, lines) => becomes(
  () => page.evaluate(() => [document.querySelector(".head h1")?.textContent, ...[...document.querySelectorAll(".lines li > p")].map((row) => /n\d{4}/.exec(row.textContent)?.[0])]),
  [lines.length === 1 ? "1 line" : `${lines.length} lines`, ...lines.map(({ id }) => id)],
);

async function leadsTo(page, target, lines, options) {
  await target.click(options);
  await lists(page, lines);
  await page.goBack();
}

async function histogram(page, lines, { from, to, width }) {
  const first = Math.floor(from / width);
  const bars = Array.from({ length: Math.ceil(to / width) - first }, (_, at) => lines.filter(({ t }) => Number(t / ns(width)) === first + at));
  const svg = page.locator(".times svg");
  const hoverAll = async (svg) => {
    const [{ left, width }, count, texts] = [svg.getBoundingClientRect(), svg.viewBox.baseVal.width, []];
    for (let at = 0; at < count; at++) {
      svg.dispatchEvent(new PointerEvent("pointermove", { clientX: left + ((at + 0.5) * width) / count }));
      await Promise.resolve();
      texts.push(document.querySelector(".times .caption").textContent.split(": ")[1]);
    }
    return texts;
  };
  const errors = (bar) => bar.filter(({ level }) => level === "error").length;
  await becomes(() => svg.evaluate(hoverAll), bars.map((bar) => `${bar.length}${errors(bar) ? `, ${errors(bar)} error${errors(bar) > 1 ? "s" : ""}` : ""}`));
  const at = pick([bars.findIndex(({ length }) => length), bars.findLastIndex(({ length }) => length)]);
  await leadsTo(page, svg, bars[at], { position: { x: ((at + 0.5) * (await svg.boundingBox()).width) / bars.length, y: 20 } });
}

async function sidebar(page, lines, { ofAllHosts }) {
  const items = (name) => page.locator(`aside section:has(h2:text-is("${name}")) li`);
  const names = ["level", "host", "route"];
  for (const name of names) {
    const expected = tally(groupBy(name === "host" ? ofAllHosts : lines, (line) => line[name]));
    await becomes(async () => (await cells(items(name), ".value", "small")).sort(), expected);
  }

  const name = pick(names);
  const value = pick(lines.filter((line) => line[name]))[name];
  await leadsTo(page, items(name).filter({ hasText: value }).locator("small"), lines.filter((line) => line[name] === value));
}

async function download(page, lines) {
  await lists(page, lines);
  await button(page, "Download").click();
  const [file] = await Promise.all([page.waitForEvent("download"), button(page, "Text").click()]);
  assert.equal(readFileSync(await file.path(), "utf8"), lines.map(({ text }) => `${text}\n`).join(""));
}

async function topValues(page, lines) {
  await button(page, "Top values").click();
  const [groups, rows] = [groupBy(lines, ({ route }) => route ?? "none"), page.locator(".top-values tbody tr")];
  await becomes(async () => (await cells(rows, "td", ".n")).sort(), tally(groups));
  const [hasText, expected] = pick([...groups]);
  await leadsTo(page, rows.filter({ hasText }).locator(".count"), expected);
}

async function patterns(page, all, { from, to }) {
  // Patterns cover the 30 days up to the newest line.
  const end = to - from > 30 * DAY ? Number(all.at(-1).t / ns(1)) + 1 : to;
  const start = Math.max(from, end - 30 * DAY);
  const lines = all.filter(({ t }) => t >= ns(start));

  // The lines of a message share a row whatever their level.
  const levelsOf = (format) => ["info", "error"].filter((level) => lines.some((line) => line.format === format && line.level === level)).join(", ");
  const groups = [...groupBy(lines, ({ format }) => `${format} ${levelsOf(format)}`)];
  const describe = ([key, group]) => `${key} ${group.length}`;

  await button(page, "Patterns").click();
  const rows = page.locator("tr.pattern");
  const formatOf = (pattern) => [/^order/, /^served/, /^job <_>$/, /^job <_> timeout$/, /^timeout in/].findIndex((start) => start.test(pattern));
  const read = async () => (await cells(rows, ".n", ".pattern-levels", ".code"))
    .map((row) => row.replace(/^(\d+) (\w+(?:, \w+)*) (.*)/, (_, counts, level, pattern) => `${formatOf(pattern)} ${level} ${counts}`));

  await becomes(async () => (await read()).sort(), groups.map(describe).sort());
  const chosen = pick(groups);
  await leadsTo(page, rows.nth((await read()).indexOf(describe(chosen))).locator(".code"), chosen[1]);
}

async function messagePatterns(page, site) {
  step("structured lines have one pattern for each message, whatever their level and other fields");
  const patterns = ["order <_> placed", "order <_> placed again", "user <_> logged in", "cannot open \"a*b\" (job <_>)", "sent order <_> placed"];
  const paths = ["/a", "/A", "/a*", "x \"y\"", "C:\\t", "", undefined];
  const start = Date.now() - MINUTE;
  const lines = Array.from({ length: 203 }, (_, at) => {
    const [id, kind] = [`n${1000 + at}`, at % patterns.length];
    const message = patterns[kind].replace("<_>", id);
    const fields = { level: ["info", "warn", "error"][at % 3], [kind === 3 ? "message" : "msg"]: message, took: at % 50, path: paths[at % paths.length] };
    return { id, pattern: patterns[kind], text: kind === 4 ? message : JSON.stringify(fields) };
  });
  await push(site, [[{ app: "messages" }, lines.map(({ text }, at) => [start + at, text])]]);
  await page.goto(`${site.url}#view=patterns&is=app:messages`);
  const groups = groupBy(lines, ({ pattern }) => pattern);
  await becomes(async () => (await cells(page.locator("tr.pattern"), ".code", ".n")).sort(), tally(groups));
  for (const [pattern, expected] of groups) await leadsTo(page, button(page, pattern), expected.toReversed());
}

void run({}, async ({ site, newPage }) => {
  const page = await newPage(TALL);
  await messagePatterns(page, site);
  for (const [round, [length, width]] of SIZES.entries()) {
    const from = (Math.floor(Date.now() / DAY) - 45) * DAY + below(DAY);
    const [to, app, [search, matches]] = [from + length, `round${round}`, SEARCHES[(SEED + round) % SEARCHES.length]];
    const stored = generate(from, to, width);
    await push(site, [...groupBy(stored, ({ host }) => host)].map(([host, lines]) => [{ app, host }, lines.map(({ t, text, level }) => [t, text, { detected_level: level }])]));
    const inRange = stored.filter(({ t }) => ns(from) <= t && t < ns(to));
    const lines = inRange.filter(matches);
    // The list of hosts ignores the filter on the host.
    const ofAllHosts = inRange.filter((line) => matches({ ...line, host: "" }));
    const hash = `${search}&is=app:${app}&from=${new Date(from).toISOString()}&to=${new Date(to).toISOString()}&columns=route&by=route`;
    step(`seed ${SEED}: ${lines.length} lines for ${hash}`);
    await page.goto(`${site.url}#${hash}`);
    await lists(page, lines.toReversed());
    await button(page, "Newest first").click();
    await lists(page, lines);
    for (const check of [histogram, sidebar, download, topValues, patterns]) {
      await check(page, lines, { from, to, width, ofAllHosts });
    }
  }
});
