// Tests that pinned panels, exports and saved searches keep what was on the screen, and that other users' changes lose nothing.
const assert = require("node:assert/strict");
const { push } = require("./site.cjs");
const { run, step, shows, becomes, downloadedText, accessible } = require("./steps.cjs");

const HOUR = 3_600_000;
const NOW = Date.now();
const EARLIER = [NOW - 6 * HOUR, NOW - 5 * HOUR].map((at) => new Date(at).toISOString());

const button = (within, name) => within.getByRole("button", { name, exact: true });
const field = (page, name) => page.getByLabel(name, { exact: true });
const panel = (page, name) => page.getByRole("region", { name, exact: true });
const number = (page, name, value) => panel(page, name).getByText(value, { exact: true }).waitFor();
const values = (within) => within.locator(".top-values .group .do").allTextContents();
const read = async (site, path) => (await fetch(site.url + path)).json();

async function write(site, path, body) {
  const response = await fetch(site.url + path, { method: "PUT", body: JSON.stringify(body) });
  assert.ok(response.ok, await response.text());
}

async function open(page, site, hash) {
  await page.goto("about:blank");
  await page.goto(`${site.url}#${hash}`);
}

async function submit(page, action) {
  await button(page.locator("dialog"), action).click();
  await page.locator("dialog").waitFor({ state: "detached" });
}

async function startPin(page, dashboard, title) {
  await button(page, "Pin to dashboard").click();
  await field(page, "Dashboard").selectOption(dashboard);
  await field(page, "Title").fill(title);
}

function fill(site) {
  const lines = (count, start, text) => Array.from({ length: count }, (_, at) => [start + at, text]);

  return push(site, [
    [{ app: "shop", host: "web1" }, [...lines(93, NOW - 5.5 * HOUR, "sold"), ...lines(2, NOW - 1000, "sold")]],
    [{ app: "shop", host: "web2" }, lines(1, NOW - 1000, "sold")],
    // The user u1 has one line, and u25 has 25.
    [{ app: "login" }, Array.from({ length: 25 }, (_, at) => lines(at + 1, NOW - 9000 + at * 100, `user=u${at + 1}`)).flat()],
  ]);
}

async function ranges(page, site) {
  await write(site, "dashboards/Web", { filters: [{ name: "host", value: "web1" }], panels: [] });

  for (const [name, words] of [["Fixed", ""], ["Linked", "1h"]]) {
    step(`${name}: a new dashboard has the times of the search`);
    await open(page, site, `q=sold&t=${words}&from=${EARLIER[0]}&to=${EARLIER[1]}`);
    await startPin(page, "", "Sales");
    await field(page, "Name of the new dashboard").fill(name);
    await field(page, "Type").selectOption("number");
    await number(page, "Preview", "93");
    if (words) {
      await field(page, "Time range").selectOption(words);
      await number(page, "Preview", "3");
      await field(page, "Time range").selectOption({ index: 0 });
    }
    await submit(page, "Pin");
    await page.getByRole("link", { name }).click();
    await number(page, "Sales", "93");
  }

  step("the preview for an existing dashboard has its time range and its filters");
  await open(page, site, `q=sold&from=${EARLIER[0]}&to=${EARLIER[1]}`);
  await startPin(page, "Web", "Sales");
  await field(page, "Type").selectOption("number");
  await shows(page, "This dashboard shows: Last hour, host is web1");
  await number(page, "Preview", "2");
  await submit(page, "Pin");
  await page.getByRole("link", { name: "Web", exact: true }).click();
  await number(page, "Sales", "2");

  step("an export has the time range and the filters on the screen");
  await open(page, site, `view=dashboards&dashboard=Web&range=6h&filters=${JSON.stringify([{ name: "host", value: "web2" }])}`);
  await number(page, "Sales", "1");
  await write(site, "dashboards/Exported", JSON.parse(await downloadedText(button(page, "Export"))));
  await open(page, site, "view=dashboards&dashboard=Exported");
  await number(page, "Sales", "1");
  await shows(page, "Last 6 hours");
}

async function remove(site, name) {
  const { version } = (await read(site, "dashboards")).dashboards.find((one) => one.name === name);
  assert.ok((await fetch(`${site.url}dashboards/${name}?version=${version}`, { method: "DELETE" })).ok);
}

async function drafts(page, site) {
  const titles = async (name) => (await read(site, `dashboards/${name}`)).panels.map(({ title }) => title);

  step("an edit of a panel outlasts a rename by someone else");
  await open(page, site, "view=dashboards&dashboard=Web");
  await button(page, "Edit").click();
  await button(panel(page, "Sales"), "Edit").click();
  await field(page, "Title").fill("Orders");
  await write(site, "dashboards/Store", await read(site, "dashboards/Web"));
  await remove(site, "Web");
  await button(page, "Save").click();
  await shows(page, "Someone else has deleted or renamed this dashboard.");
  assert.equal(await field(page, "Dashboard").inputValue(), "Store");
  await accessible(page, "a panel of a renamed dashboard");
  await submit(page, "Save");
  await number(page, "Orders", "2");
  assert.deepEqual(await titles("Store"), ["Orders"]);

  step("a new panel outlasts the deletion of its dashboard");
  await button(page, "Add panel").click();
  await field(page, "Title").fill("Draft");
  await remove(site, "Store");
  await button(page, "Add").click();
  await field(page, "Name of the new dashboard").fill("Rescued");
  await submit(page, "Add");
  await panel(page, "Draft").waitFor();
  assert.deepEqual(await titles("Rescued"), ["Draft"]);
}

async function searches(page, site) {
  const stored = async () => (await read(site, "searches")).searches.map(({ name, search }) => `${name} ${search}`).sort();
  const saveAs = async (name) => {
    await field(page, "Search name").fill(name);
    await page.keyboard.press("Enter");
  };

  step("a saved search is replaced only after a confirmation, even if it is newer than the page");
  await open(page, site, "q=sold");
  await button(page, "Save this search").click();
  await write(site, "searches/Shared", { search: "q=theirs" });
  await saveAs("Shared");
  await shows(page, "A search named “Shared” exists.");
  await accessible(page, "a name that is in use");
  await saveAs("Mine");
  await becomes(stored, ["Mine q=sold&t=1h", "Shared q=theirs"]);

  await button(page, "Save this search").click();
  await saveAs("Shared");
  await button(page, "Replace it for all users").click();
  await becomes(stored, ["Mine q=sold&t=1h", "Shared q=sold&t=1h"]);
}

async function rankings(page, site) {
  await write(site, "dashboards/Users", { panels: [] });
  const users = (...numbers) => numbers.map((n) => `u${n}`);

  for (const [title, params, expected] of [
    ["Rare", "order=lowest", users(1, 2, 3, 4, 5, 6, 7, 8, 9, 10)],
    ["Fives", "order=name&containing=5", users(5, 15, 25)],
  ]) {
    step(`a pinned table keeps ${params}, and leads back to the same view`);
    await open(page, site, `is=app:login&view=values&by=user&${params}`);
    await startPin(page, "Users", title);
    await becomes(() => values(panel(page, "Preview")), expected);
    await submit(page, "Pin");
    await page.getByRole("link", { name: "Users" }).click();
    await becomes(() => values(panel(page, title)), expected);

    await page.getByRole("link", { name: title }).click();
    await field(page, "Order").waitFor();
    await becomes(async () => (await values(page)).slice(0, 10), expected);
  }
}

void run({}, async ({ page, site }) => {
  await fill(site);
  for (const part of [ranges, drafts, searches, rankings]) await part(page, site);
});
