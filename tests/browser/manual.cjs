// Tests the built-in manual's links and search, and the command for a file on the empty page.
const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { writeFileSync } = require("node:fs");
const { join, resolve } = require("node:path");
const { promisify } = require("node:util");
const { binary, dir, run, step, shows, becomes } = require("./steps.cjs");

/** Searches, each with a section that must be among its first three results. */
const QUESTIONS = [
  ["set retention", "Storage › Retention"],
  ["how to add a receiver", "Alerts › Add a receiver"],
  ["How do I add a node to the cluster?", "Add a node"],
  ["restoring a backup", "Restore"],
  ["delete lines", "Deleting lines"],
  ["import old log file", "Import old log files"],
  ["retention_period", "limits.retention_period"],
  ["reverse proxy", "Behind a reverse proxy"],
];

const results = (page) => page.locator(".manual .result[aria-busy=false] h2 a");

async function emptyPage(page, site) {
  step("the empty page has a command that sends a file");
  await page.goto(site.url);
  const command = await page.locator("section", { hasText: "Or send a file" }).locator("pre").innerText();
  writeFileSync(join(dir, "app.log"), "a line from a file\n");
  await promisify(execFile)("sh", ["-c", command.replace(/^grapevine/, '"$0"'), resolve(binary)], { cwd: dir });
  await shows(page, "a line from a file");
}

async function links(page, site) {
  step("every link leads to an existing page and heading, and keeps the time zone");
  const [anchors, found] = [new Map(), [["contents", ""]]];
  for (const [name] of found) {
    if (anchors.has(name)) continue;

    // The title identifies the page, because an unknown page shows the contents, and the previous page stays while the next one loads.
    const markdown = await (await fetch(`${site.url}page/manual/${name}`)).text();
    const title = /^# (.+)/.exec(markdown)?.[1].replaceAll("`", "");
    assert.ok(title, `there is no page ${name}`);
    await page.goto(`${site.url}#view=manual&page=${name}&zone=Asia/Tokyo`);
    await page.getByRole("heading", { name: title, exact: true, level: 1 }).waitFor();

    anchors.set(name, await page.locator("[data-anchor]").evaluateAll((all) => all.map((one) => one.dataset.anchor)));
    for (const hash of await page.locator('.manual a.do[href^="#"]').evaluateAll((all) => all.map((one) => one.hash))) {
      const params = new URLSearchParams(hash.slice(1));
      assert.ok(params.get("page") && params.get("zone") === "Asia/Tokyo", `${name}: ${hash}`);
      found.push([params.get("page"), params.get("heading") ?? ""]);
    }
  }
  assert.deepEqual(found.filter(([name, heading]) => heading && !anchors.get(name).includes(heading)), []);

  step("the upgrade steps are part of the manual, and a document for developers is named by its path");
  await page.goto(`${site.url}#view=manual&page=upgrade`);
  await page.getByRole("link", { name: "0.5.0", exact: true }).click();
  await page.waitForFunction(() => Math.abs(document.querySelector('[data-anchor="upgrading-from-050"]')?.getBoundingClientRect().top) < 200);
  await page.goto(`${site.url}#view=manual&page=benchmarks`);
  await shows(page, "(simulations/README.md in the source code)");
}

async function search(page, site) {
  const box = page.getByLabel("Search the manual");

  for (const [question, expected] of QUESTIONS) {
    step(`"${question}" finds ${expected}`);
    await page.goto(`${site.url}#view=manual&page=page`);
    await page.getByRole("heading", { name: "Web UI", level: 1 }).waitFor();
    await box.fill(question);
    await results(page).first().waitFor();
    const titles = (await results(page).allTextContents()).slice(0, 3);
    assert.ok(titles.some((title) => title.endsWith(expected)), titles.join("; "));
  }

  step("Back returns to the results, and then to the page before the search");
  await page.goto(`${site.url}#view=manual&page=page`);
  await box.pressSequentially("set retention");
  const result = results(page).filter({ hasText: /^Storage › Retention$/ });
  await result.click();
  await page.getByRole("heading", { name: "Storage", level: 1 }).waitFor();
  assert.equal(await box.inputValue(), "");

  await page.goBack();
  await result.waitFor();
  await page.reload();
  await result.waitFor();
  await becomes(() => box.inputValue(), "set retention");
  await page.goBack();
  await page.getByRole("heading", { name: "Web UI", level: 1 }).waitFor();
}

void run({}, async ({ page, site }) => {
  for (const part of [emptyPage, search, links]) await part(page, site);
});
