// The runner and the checks that the web UI's test scripts share. Run a script as `node SCRIPT GRAPEVINE DIRECTORY`.
// If SCREENSHOTS names a directory, it receives a picture of each checked state in both themes, and of a failure.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } = require("node:fs");
const { join } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { isDeepStrictEqual } = require("node:util");
const { startNode, openSite, openBrowser, FIREFOX, PATIENCE_MS } = require("./site.cjs");

const AXE = readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");
const DESKTOP = { viewport: { width: 1440, height: 900 } };
const PHONE = { viewport: { width: 390, height: 844 }, hasTouch: true };
const PASSWORD = "a long password";
const [binary, dir] = process.argv.slice(2);
const downloads = () => join(dir, "downloads");

const step = (title) => console.log(`${(performance.now() / 1000).toFixed(1)} s: ${title}`);
const text = (page, selector) => page.locator(selector).first().innerText();
/** Waits until a text is visible. */
const shows = (page, expected) => page.getByText(expected).first().waitFor();

/** Waits until `read` returns the expected value. */
async function becomes(read, expected) {
  const deadline = Date.now() + PATIENCE_MS;
  for (let actual = await read(); !isDeepStrictEqual(actual, expected); actual = await read()) {
    if (Date.now() > deadline) assert.deepEqual(actual, expected);
    await sleep(50);
  }
}

async function search(page, words) {
  await page.keyboard.press("/");
  if (words) await page.keyboard.type(words);
  else await page.keyboard.press("Delete");
  await page.keyboard.press("Enter");
}

/** Presses Ctrl+C, and returns the text that the page puts on the clipboard. */
async function copied(page) {
  await page.evaluate(() => addEventListener("copy", (event) => (globalThis.copied = event.clipboardData.getData("text/plain"))));
  await page.keyboard.press("Control+c");
  return page.evaluate(() => globalThis.copied);
}

/** Clicks a button, and returns the text of the file that it downloads. */
async function downloadedText(button) {
  if (!FIREFOX) {
    const [file] = await Promise.all([button.page().waitForEvent("download"), button.click()]);
    return readFileSync(await file.path(), "utf8");
  }

  // Playwright does not report Firefox's download of a blob. The file is empty until it is complete.
  mkdirSync(downloads(), { recursive: true });
  const known = readdirSync(downloads());
  const added = () => readdirSync(downloads()).filter((name) => !known.includes(name) && !name.endsWith(".part"))
    .map((name) => join(downloads(), name)).filter((path) => statSync(path, { throwIfNoEntry: false })?.size > 0);
  await button.click();
  await becomes(() => added().length, 1);
  return readFileSync(added()[0], "utf8");
}

const downloadedLines = async (button) => (await downloadedText(button)).trim().split(/\r?\n/);

async function screenshot(page, name) {
  const { SCREENSHOTS } = process.env;
  if (SCREENSHOTS) await page.screenshot({ path: join(SCREENSHOTS, `${name.match(/\w+/g).join("-")}.png`) });
}

/** Asserts that axe finds no serious problem in either theme, and that the page does not scroll horizontally. */
async function accessible(page, state) {
  // The script is injected through the debugger, because the Content Security Policy blocks a script element.
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(AXE);
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    await screenshot(page, `${state} ${colorScheme}`);
    // The dark theme changes only the colors.
    const rules = colorScheme === "light" ? {} : { runOnly: ["color-contrast"] };
    const { violations } = await page.evaluate((rules) => globalThis.axe.run(document, { resultTypes: ["violations"], ...rules }), rules);
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    assert.deepEqual(serious.map(({ id, nodes }) => `${id}: ${nodes.slice(0, 3).map((node) => node.html.slice(0, 200)).join(" ; ")}`), [], `${state}, ${colorScheme}`);
  }
  const overflows = await page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
  assert.ok(!overflows, `${state} must not scroll horizontally`);
}

/** Writes a users file from `{name: [permission, …]}`, and returns the setting that loads it. */
function usersSetting(users) {
  const hash = execFileSync(binary, ["hash", "password"], { input: `${PASSWORD}\n`, encoding: "utf8" }).trim();
  const entry = ([name, permissions]) => `[users.${name}]\npassword = '${hash}'\ntenants = ['*']\nmay = ${JSON.stringify(permissions)}\n`;
  const path = join(dir, "users.toml");
  writeFileSync(path, Object.entries(users).map(entry).join(""));
  return `http.users=${path}`;
}

async function submitLogin(page, name, password = PASSWORD) {
  await page.getByLabel("Username").fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

/** Starts a node and a browser, and calls `test({ page, site, browser, newPage })`. `newPage(options, site)` opens a page in a new
 * browser profile. An uncaught exception, a policy violation or a request outside the site fails the test. */
async function run({ settings = [], flags = [] }, test) {
  const errors = [];
  let site, browser;
  async function newPage(options = DESKTOP, { url } = site) {
    const page = await browser.newPage(options);
    page.setDefaultTimeout(PATIENCE_MS);
    // Firefox reports a WebSocket that fails or is closed as if it were an exception.
    page.on("pageerror", (error) => /connection to (the server at )?ws:/.test(error.stack) || errors.push(String(error.stack)));
    page.on("console", (message) => /Content Security Policy/.test(message.text()) && errors.push(message.text()));
    page.on("request", (request) => {
      const target = request.url().replace(/\/\/[^/]*@/, "//");
      if (!/^(blob|data):/.test(target) && !target.startsWith(url)) errors.push(`unexpected request to ${target}`);
    });
    return page;
  }
  try {
    site = await openSite(await startNode(binary, dir, settings, flags));
    browser = await openBrowser([], downloads());
    await test({ page: await newPage(), site, browser, newPage });
    assert.deepEqual(errors, []);
  } catch (error) {
    process.exitCode = 1;
    console.error(error, ...errors);
    const page = browser?.contexts().flatMap((context) => context.pages()).at(-1);
    if (page) await screenshot(page, "failure").then(() => text(page, "body")).then(console.error, console.error);
  } finally {
    await browser?.close();
    site?.close();
    await site?.node?.stop();
  }
}

module.exports = { binary, dir, run, step, text, shows, becomes, search, copied, downloadedText, downloadedLines, screenshot, accessible, usersSetting, submitLogin, DESKTOP, PHONE, PASSWORD };
