// Tests that charts, trends and the histogram work for fields with many or long values, and that their intervals are local.
const assert = require("node:assert/strict");
const { join } = require("node:path");
const { openSite, push, startCluster } = require("./site.cjs");
const { binary, dir, run, step, shows, becomes, downloadedLines, DESKTOP } = require("./steps.cjs");

const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];
const YEAR_START = Date.parse("2025-02-01T00:00Z");
const YEAR_END = Date.parse("2025-12-01T00:00Z");
/** The zone, the range, and the local times at which its intervals start. */
const RANGES = [
  ["America/Los_Angeles", "2025-02-20T00:00-08:00", "2025-03-26T00:00-07:00", /T00:00/],
  ["America/Los_Angeles", "2025-10-10T00:00-07:00", "2025-11-08T00:00-08:00", /T(00|12):00/],
  ["Europe/Berlin", "2025-10-24T05:10+02:00", "2025-10-28T07:00+01:00", /T\d[02468]:00/],
  ["Asia/Kathmandu", "2025-06-01T00:00+05:45", "2025-06-03T00:00+05:45", /T\d\d:00/],
  ["Australia/Lord_Howe", "2025-09-10T09:00+10:30", "2025-10-20T09:00+11:00", /T00:00/],
  ["Asia/Kolkata", "2025-02-10T00:00+05:30", "2025-11-20T00:00+05:30", /T00:00/],
];

const button = (page, name) => page.getByRole("button", { name, exact: true });
const between = (from, to) => `from=${new Date(from).toISOString()}&to=${new Date(to).toISOString()}`;
/** The clock has a line every quarter of an hour, so that every interval starts with one. */
const quarters = (from, to) => Math.ceil(to / (15 * MINUTE)) - Math.ceil(from / (15 * MINUTE));

async function open(page, site, hash) {
  await page.goto("about:blank");
  await page.goto(`${site.url}#${hash}`);
}

async function chartRows(page) {
  await page.locator(".legend").waitFor();
  await button(page, "Download").click();
  const lines = await downloadedLines(button(page, "This chart as CSV"));
  return lines.slice(1).map((line) => line.replaceAll('"', "").split(","));
}

/** The count of each bar. */
const histogram = (page) => page.locator(".times svg").evaluate(async (svg) => {
  const [{ left, width }, count, counts] = [svg.getBoundingClientRect(), svg.viewBox.baseVal.width, []];
  for (let at = 0; at < count; at++) {
    svg.dispatchEvent(new PointerEvent("pointermove", { clientX: left + ((at + 0.5) * width) / count }));
    await Promise.resolve();
    counts.push(Number(document.querySelector(".times .caption").textContent.split(": ")[1]));
  }
  return counts;
});

async function localIntervals(page, site, newPage) {
  const times = Array.from({ length: quarters(YEAR_START, YEAR_END) }, (_, at) => YEAR_START + at * 15 * MINUTE);
  await push(site, [[{ app: "clock" }, times.map((at) => [at, "tick"])]]);

  for (const [zone, start, end, round] of RANGES) {
    step(`the chart, its CSV and the histogram have local intervals in ${zone} from ${start}`);
    const [from, to] = [Date.parse(start), Date.parse(end)];
    const hash = `is=app:clock&${between(from, to)}&zone=${zone}`;
    await open(page, site, `${hash}&view=chart`);
    const rows = await chartRows(page);

    assert.deepEqual([...rows.map(([at]) => Date.parse(at)), to], [from, ...rows.map(([, at]) => Date.parse(at))]);
    for (const [at] of rows.slice(1)) assert.match(at, round);
    const counts = rows.map(([from, to]) => quarters(Date.parse(from), Date.parse(to)));
    assert.deepEqual(rows.map((row) => Number(row[2])), counts);

    await open(page, site, hash);
    await becomes(() => histogram(page), counts);

    // Each result of a metric query covers the two hours before its time.
    await open(page, site, `${hash}&q=${encodeURIComponent('sum(count_over_time({app="clock"}[2h]))')}`);
    assert.deepEqual(await chartRows(page), rows.map(([, at]) => [at, "8"]));
  }

  step("the browser's own zone applies, a click on a day shows that day, and another zone changes the bars");
  const local = await newPage({ ...DESKTOP, timezoneId: "America/Los_Angeles" });
  await open(local, site, `is=app:clock&${between(RANGES[0][1], RANGES[0][2])}`);
  const days = Array(34).fill(96).with(17, 92);
  await becomes(() => histogram(local), days);

  const svg = local.locator(".times svg");
  await svg.click({ position: { x: (17.5 / 34) * (await svg.boundingBox()).width, y: 20 } });
  await shows(local, /^92 lines$/);
  await local.goBack();
  await becomes(() => histogram(local), days);

  await local.locator(".when").click();
  await local.getByLabel("Time zone").selectOption("UTC");
  await becomes(() => histogram(local), [64, ...Array(33).fill(96), 28]);
  await local.close();

  step("the newest whole day is counted, although the node evaluates it in the future");
  const now = Date.now();
  await push(site, [[{ app: "recent" }, Array.from({ length: 72 }, (_, at) => [now - (at + 0.5) * HOUR, "tick"])]]);
  for (const zone of ["Pacific/Honolulu", "Asia/Dhaka", "Europe/Berlin"]) {
    await open(page, site, `is=app:recent&${between(now - 40 * DAY, now)}&zone=${zone}&view=chart`);
    assert.equal((await chartRows(page)).reduce((sum, row) => sum + Number(row[2]), 0), 72);
  }
}

async function manyValues(page, site) {
  const now = Date.now();
  const line = (n) => JSON.stringify({
    client_ip: `10.0.${n >> 8}.${n & 255}`,
    user: n % 7 ? `"u|${n % 50}\\` : undefined,
    url: `/${n}/${"é".repeat(n === 0 ? 70_000 : 1200)}`,
    offset: `o${n}`,
    took: n % 100,
  });
  // The first 100 of 700 values have three lines, and the others one.
  const lines = Array.from({ length: 900 }, (_, at) => [now - 30 * MINUTE + at * 100, line(at >= 700 ? at % 100 : at)]);
  await push(site, Array.from({ length: 20 }, (_, pod) => [{ app: "web", pod: `p${pod}` }, lines.filter((_, at) => at % 20 === pod)]));

  for (const by of ["client_ip", "client_ip,user", "url", "offset"]) {
    step(`a chart and the trends work for 700 values of ${by}`);
    await open(page, site, `is=app:web&view=chart&by=${by}`);
    await shows(page, "Showing the 100 largest of 700 series.");
    assert.deepEqual(await page.locator(".legend tbody td:nth-child(2)").allTextContents(), Array(100).fill("3"));

    await button(page, "Top values").click();
    await becomes(() => page.locator('.over-time path[d^="M"]').count(), 100);
  }

  step("a function of a field is drawn for the largest of 700 values");
  await open(page, site, "is=app:web&view=chart&by=client_ip&function=p95&field=took");
  await shows(page, "Showing the 100 largest of 700 series.");
}

void run({ settings: ["limits.reject_old_samples=false"] }, async ({ page, site, newPage }) => {
  await localIntervals(page, site, newPage);

  // A node rewrites a query for the others, which can exceed limits that the original does not.
  const nodes = await startCluster(binary, join(dir, "cluster"), 2, () => ["cluster.replication_factor=1", "cluster.write_acks=1"]);
  const cluster = await openSite(nodes[0]);
  try {
    await manyValues(await newPage(DESKTOP, cluster), cluster);
  } finally {
    cluster.close();
    await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
  }
});
