// Checks that a live tail shows every line once, or says that it could not: `node live.cjs GRAPEVINE DIRECTORY`.
const assert = require("node:assert/strict");
const { rmSync } = require("node:fs");
const { join } = require("node:path");
const { startNode, push } = require("./site.cjs");
const { binary, dir, run, step, text, shows, accessible } = require("./steps.cjs");

const MINUTE = 60_000;

const rows = (page, line) => page.locator(".lines li[data-at]", { hasText: line });

/** Waits for a later line, and then counts the rows of each earlier one. */
async function expectRows(page, site, app, counts) {
  const marker = `marker ${Math.random().toString(36).slice(2)}`;
  await push(site, [[{ app }, [[Date.now(), marker]]]]);
  await shows(page, marker);

  for (const [line, count] of Object.entries(counts)) assert.equal(await rows(page, line).count(), count, line);
}

async function open(page, site, app) {
  await page.goto("about:blank");
  await page.goto(`${site.url}#live=1&fold=off&is=app:${app}`);
  await shows(page, "Tailing logs");
}

/** Restarts the node. `meanwhile` gets the new one before the page can reach it. */
async function restart(page, site, signal, meanwhile) {
  const { node } = site;
  site.node = undefined;
  await node.stop(signal);
  await shows(page, "Connection lost");

  const started = await startNode(binary, dir);
  site.node = (await meanwhile({ url: `http://127.0.0.1:${started.port}/`, node: started })) ?? started;
}

async function equalLines(page, site) {
  step("equal lines of different streams, and lines that differ only at their end, are all shown");
  const [now, long] = [Date.now(), `long ${"x".repeat(300)}`];
  await push(site, [[{ app: "equal", filename: "a" }, [[now, "the same"]]]]);
  await open(page, site, "equal");
  await shows(page, "the same");

  await push(site, ["b", "c"].map((filename) => [{ app: "equal", filename }, [[now, "the same"]]]));
  await push(site, [[{ app: "equal" }, [[now + 1, `${long} a`], [now + 1, `${long} b`]]]]);
  await expectRows(page, site, "equal", { "the same": 3, "long x": 2 });
}

async function lateLines(page, site) {
  for (const [app, signal, hasNoSockets] of [["stopped", undefined, false], ["killed", "SIGKILL", true]]) {
    step(`late lines are shown once after the node was ${app}, although another host's clock is ahead`);
    const say = (to, host, offset, line) => push(to, [[{ app, host }, [[Date.now() + offset, line, { trace: "7" }]]]]);
    site.hasNoSockets = hasNoSockets;
    await say(site, "healthy", -MINUTE, "stored before");
    await open(page, site, app);
    await say(site, "ahead", 2 * MINUTE, "from the future");
    await expectRows(page, site, app, { "stored before": 1, "from the future": 1 });

    await restart(page, site, signal, async (direct) => {
      await say(direct, "healthy", -30 * MINUTE, "late and flushed");
      await fetch(`${direct.url}flush`, { method: "POST" });
      await say(direct, "healthy", -15_000, "in a batch");
    });
    await shows(page, "in a batch");
    await expectRows(page, site, app, { "stored before": 1, "from the future": 1, "late and flushed": 1, "in a batch": 1 });
    assert.doesNotMatch(await text(page, "main"), /may be missing/);
  }
  site.hasNoSockets = false;
}

async function lostPosition(page, site) {
  step("a tail that cannot resume says so, and loads lines by their timestamps");
  await open(page, site, "lost");
  await expectRows(page, site, "lost", {});

  await restart(page, site, undefined, async (direct) => {
    await push(direct, [[{ app: "lost" }, [[Date.now(), "meanwhile it went on"]]]]);
    await direct.node.stop();
    rmSync(join(dir, "wal", "tail-window.json"));
    return startNode(binary, dir);
  });
  await shows(page, "could not resume");
  await shows(page, "Some lines may be missing");
  await expectRows(page, site, "lost", { "meanwhile it went on": 1, marker: 2 });
  await accessible(page, "a tail with a gap");
}

run({}, async ({ page, site }) => {
  for (const part of [equalLines, lateLines, lostPosition]) await part(page, site);
});
