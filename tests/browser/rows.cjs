// Tests the rows of the results list: summaries, highlights, the original lines, links and similar lines.
const assert = require("node:assert/strict");
const { push } = require("./site.cjs");
const { run, step, becomes, copied, downloadedLines, accessible, PHONE } = require("./steps.cjs");

const packet = (client) => `Dec  9 14:00:00 gate kernel: [UFW BLOCK] IN=eth0 OUT= MAC=52:54:00:ab SRC=${client} DST=198.51.100.1 TTL=243 PROTO=TCP SPT=50211 DPT=22`;
const blocked = (client) => `blocked ${client} → port 22  TCP to 198.51.100.1 on eth0, UFW BLOCK`;
const REQUEST = `192.0.2.7 - - [09/Dec/2026:14:00:00 +0000] "GET /cart HTTP/1.1" 502 17 "https://shop.example/start" "<b>javascript:f()"`;
const LOGINS = ["Failed password for root from 192.0.2.7 port 1 ssh2", "Failed password for root from 192.0.2.8 port 2 ssh2", "Server listening"];
const FIREWALL = { app: "kernel", host: "gate" };

const button = (page, name) => page.getByRole("button", { name, exact: true });
const has = (page, selector, expected) => becomes(() => page.locator(`.lines ${selector}`).allTextContents(), expected);

async function open(page, site, hash) {
  await page.goto("about:blank");
  await page.goto(`${site.url}#${hash}`);
}

async function summaries(page, site) {
  step("matches of fields and networks are highlighted, even where the summary omits them");
  for (const [terms, marks] of [["203.0.113.0/24", ["203.0.113.5"]], ["client_ip:203.0.0.0/8 ttl>200", ["203.0.113.5", "243"]], ["00:ab", ["00:ab"]]]) {
    await open(page, site, `q=${encodeURIComponent(terms)}`);
    await has(page, "mark", marks);
  }

  step("a header's host and program are shown if no column has them, and a 502 has a color");
  await open(page, site, "");
  await has(page, "p", [blocked("203.0.113.5"), "502 GET /cart  192.0.2.7, 17 B, <b>javascript:f()", ...LOGINS.map((text) => `db-1 sshd: ${text}`), "till 7"]);
  await has(page, ".failed", ["502"]);
  await accessible(page, "summaries");

  step("a custom format has its summary, and a rewritten line has none");
  const definition = "name = 'till'\nsummary = 'sale at {till}'\n[[messages]]\npattern = 'till %{int:till}'";
  assert.ok((await fetch(`${site.url}formats/till`, { method: "PUT", body: JSON.stringify({ definition }) })).ok);
  await open(page, site, "is=app:till");
  await has(page, "p", ["sale at 7"]);
  await open(page, site, `q=${encodeURIComponent('{app="till"} | line_format "till 8"')}`);
  await has(page, "p", ["till 8"]);
}

async function originals(page, site) {
  step("a copy, a download and the key w give the original");
  await open(page, site, "is=app:web");
  await page.locator(".lines p").evaluate((row) => getSelection().selectAllChildren(row));
  assert.equal(await copied(page), REQUEST);
  await page.evaluate(() => getSelection().empty());

  await page.locator(".scroll").press("w");
  await has(page, "p", [REQUEST]);
  await has(page, "p a[rel~=noreferrer][href='https://shop.example/start']", ["https://shop.example/start"]);
  assert.equal(await page.locator(".lines p a").count(), 1);

  await page.locator(".scroll").press("w");
  await button(page, "Download").click();
  assert.ok((await downloadedLines(button(page, "Text"))).includes(REQUEST));

  await page.locator(".lines p").click();
  await becomes(() => page.locator(".details .url").allTextContents(), Array(2).fill("https://shop.example/start"));
  await accessible(page, "links");
}

async function similar(page, site) {
  step("similar lines are shown or hidden");
  for (const [name, expected] of [["Similar lines", LOGINS.slice(0, 2)], ["Hide similar", LOGINS.slice(2)]]) {
    await open(page, site, "is=app:auth");
    await page.locator(".lines p").first().click();
    await button(page, name).click();
    await has(page, "p", expected.map((text) => `db-1 sshd: ${text}`));
  }
}

async function live(page, site) {
  step("a tailed line appears with its summary");
  await open(page, site, "is=app:kernel");
  await has(page, "p", [blocked("203.0.113.5")]);
  await page.evaluate(() => {
    const check = () => void (globalThis.sawOriginal ||= document.querySelector(".lines")?.textContent.includes("MAC="));
    new MutationObserver(check).observe(document.body, { subtree: true, childList: true, characterData: true });
  });

  const [socket] = await Promise.all([page.waitForEvent("websocket"), page.locator(".scroll").press("f")]);
  const [{ payload }] = await Promise.all([socket.waitForEvent("framereceived"), push(site, [[FIREWALL, [[Date.now(), packet("203.0.113.6")]]]])]);
  assert.match(payload, /blocked 203/);
  await has(page, "p", ["203.0.113.6", "203.0.113.5"].map(blocked));
  assert.ok(!(await page.evaluate(() => globalThis.sawOriginal)));
}

run({}, async ({ page, site, newPage }) => {
  const start = Date.now() - 10_000;
  await push(site, [
    [FIREWALL, [[start, packet("203.0.113.5")]]],
    [{ app: "web" }, [[start - 1, REQUEST]]],
    [{ app: "auth" }, LOGINS.map((text, at) => [start - 2 - at, `Dec  9 14:00:00 db-1 sshd[7]: ${text}`])],
    [{ app: "till" }, [[start - 9, "till 7"]]],
  ]);
  for (const part of [summaries, originals, live, similar]) await part(page, site);

  const phone = await newPage(PHONE);
  await open(phone, site, "");
  await has(phone, ".failed", ["502"]);
  await accessible(phone, "summaries on a phone");
});
