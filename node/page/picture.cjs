// Takes the screenshots of the README and the manual: starts a node, pushes sample logs and opens each view.
//
//   node node/page/picture.cjs [GRAPEVINE] [DIR]      target/debug/grapevine and node/page by default
//
// It needs Debian's chromium, pngquant, fonts-inter and fonts-jetbrains-mono, and the packages of `cargo xtask tools`.
const { execFileSync } = require("node:child_process");
const { mkdtempSync, rmSync } = require("node:fs");
const { createServer } = require("node:http");
const { tmpdir } = require("node:os");
const { join, resolve } = require("node:path");
const root = resolve(__dirname, "../..");
const tools = process.env.GRAPEVINE_TOOLS ?? join(root, "target/tools");
process.env.NODE_PATH = join(tools, "node/node_modules");
require("node:module").Module._initPaths();
const { startNode, openSite, push, openBrowser } = require(join(root, "tests/browser/site.cjs"));
const { siteLogs, outageLogs } = require("./picture-logs.cjs");

// The search has a fixed time, so that every run shows the same lines. The other views depend on the node's clock.
const SEARCH_TIME = Date.parse("2026-09-22T14:30:00Z");
const HOUR = 3_600_000;
const [binary = join(root, "target/debug/grapevine"), output = __dirname] = process.argv.slice(2);

const openPage = (browser, width, height) => browser.newPage({ viewport: { width, height }, colorScheme: "light", timezoneId: "UTC" });

async function save(page, name) {
  const file = join(output, name);

  await page.screenshot({ path: file });
  execFileSync("pngquant", ["--force", "--output", file, "64", file]);
  console.log(file);
}

async function captureSearch(browser, site) {
  await push(site, siteLogs(SEARCH_TIME));
  const page = await openPage(browser, 1440, 640);
  await page.clock.setFixedTime(SEARCH_TIME);

  await page.goto(`${site.url}#q=client_ip:203.0.113.0/24&t=1h`);
  await page.locator("aside h2", { hasText: "Fields" }).waitFor();
  await page.locator("aside h2", { hasText: "host" }).waitFor();
  await page.locator(".lines p", { hasText: "Failed password" }).first().click();
  await page.locator(".details dt", { hasText: "outcome" }).waitFor();
  await save(page, "page.png");
}

async function captureViews(browser, site) {
  const now = Date.now();
  const device = [{ service_name: "syslog", host: "switch-1" }, [[now - 3 * HOUR, "link up"]]];
  await push(site, [device, ...siteLogs(now - 2 * HOUR), ...siteLogs(now - HOUR), ...siteLogs(now), ...outageLogs(now)]);

  const host = (...args) => execFileSync(binary, ["host", ...args, "--addr", `http://127.0.0.1:${site.node.port}`]);
  const waitForList = async (text) => {
    while (!host("list").includes(text)) await new Promise((done) => setTimeout(done, 500));
  };
  await waitForList("switch-1");
  host("set", "switch-1", "--silent-after", "1s");
  await waitForList("silent");

  for (const [view, height] of [["changes", 620], ["dashboards", 720], ["hosts", 460]]) {
    // The other hosts keep sending, outside the displayed range.
    await push(site, ["db", "gate", "mail", "web-1"].map((host) => [{ service_name: "sshd", host }, [[now - 4 * HOUR, view]]]));
    const page = await openPage(browser, 1280, height);
    await page.goto(`${site.url}#view=${view}&t=1h`, { waitUntil: "networkidle" });
    if (view === "changes") await page.locator("aside h2", { hasText: "host" }).waitFor();
    await save(page, `pictures/${view}.png`);
  }

  const page = await openPage(browser, 1280, 770);
  await page.goto(`${site.url}#q=${encodeURIComponent("status>=500")}&t=1h`);
  await page.getByRole("button", { name: "Create alert" }).click();
  await page.getByLabel("Name", { exact: true }).fill("FailedRequests");
  await page.getByLabel("Preview period").selectOption("6h");
  await page.locator(".alert-preview[aria-busy=false]", { hasText: "Would have fired" }).waitFor();
  await save(page, "pictures/alerts.png");
}

(async () => {
  const dir = mkdtempSync(join(tmpdir(), "grapevine-"));
  const receiver = createServer((_, response) => response.end());
  await new Promise((done) => receiver.listen(0, "127.0.0.1", done));

  const site = await openSite(await startNode(binary, dir, [`rules.alertmanager_url=http://127.0.0.1:${receiver.address().port}`]));
  const browser = await openBrowser(["--font-render-hinting=none"]);
  try {
    await captureSearch(browser, site);
    await captureViews(browser, site);
  } finally {
    await browser.close();
    site.close();
    await site.node.stop();
    receiver.close();
    rmSync(dir, { recursive: true });
  }
})();
