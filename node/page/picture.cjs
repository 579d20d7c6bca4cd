// Takes the README's screenshot: starts a node, pushes sample logs and runs a search.
//
//   node node/page/picture.cjs [GRAPEVINE] [FILE]      target/debug/grapevine and node/page/page.png by default
//
// It needs Debian's chromium, pngquant, fonts-inter and fonts-jetbrains-mono, and the packages of `cargo xtask tools`.
const { execFileSync } = require("node:child_process");
const { mkdtempSync, rmSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { join, resolve } = require("node:path");
const root = resolve(__dirname, "../..");
const tools = process.env.GRAPEVINE_TOOLS ?? join(root, "target/tools");
process.env.NODE_PATH = join(tools, "node/node_modules");
require("node:module").Module._initPaths();
const { startNode, openSite, push, openBrowser } = require(join(root, "tests/browser/site.cjs"));
const { siteLogs } = require("./picture-logs.cjs");

// The logs and the browser have a fixed time, so that every run shows the same lines.
const NOW = Date.parse("2026-09-22T14:30:00Z");
const [binary = join(root, "target/debug/grapevine"), file = join(__dirname, "page.png")] = process.argv.slice(2);

(async () => {
  const dir = mkdtempSync(join(tmpdir(), "grapevine-"));
  const site = await openSite(await startNode(binary, dir));
  const browser = await openBrowser(["--font-render-hinting=none"]);
  try {
    await push(site, siteLogs(NOW));
    const page = await browser.newPage({ viewport: { width: 1440, height: 640 }, colorScheme: "light", timezoneId: "UTC" });
    await page.clock.setFixedTime(NOW);
    // Repeated visits warm the caches, so that the displayed query time is typical.
    for (let visit = 0; visit < 3; visit++) {
      await page.goto("about:blank");
      await page.goto(`${site.url}#q=client_ip:203.0.113.0/24&t=1h`);
      await page.locator("aside h2", { hasText: "Fields" }).waitFor();
    }
    await page.locator("aside h2", { hasText: "host" }).waitFor();
    await page.locator("aside h2", { hasText: "Fields" }).waitFor();
    await page.locator(".lines p", { hasText: "Failed password" }).first().click();
    await page.locator(".details dt", { hasText: "outcome" }).waitFor();
    await page.screenshot({ path: file });
    execFileSync("pngquant", ["--force", "--output", file, "64", file]);
    console.log(file);
  } finally {
    await browser.close();
    site.close();
    await site.node.stop();
    rmSync(dir, { recursive: true });
  }
})();
