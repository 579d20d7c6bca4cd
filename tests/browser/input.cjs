// Tests ordinary input: typed ranges, searches that look like LogQL, keys after a click, passwords, and a mistyped tenant.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { writeFileSync } = require("node:fs");
const { join } = require("node:path");
const { startNode, openSite, push } = require("./site.cjs");
const { binary, dir, run, step, text, shows, becomes, search, accessible, submitLogin, DESKTOP, PHONE } = require("./steps.cjs");

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const LOOKALIKES = ["max(retries)", "count (5)", "sum(total) / count(items)", "vector(x)", "rate(limit)"];

const button = (within, name) => within.getByRole("button", { name, exact: true });
const finds = (page, expected) => becomes(() => text(page, ".head h1"), expected);
const parameter = (page, name) => page.evaluate((name) => new URLSearchParams(location.hash.slice(1)).get(name), name);

async function searches(page, site) {
  step("a search that looks like a function finds its line");
  const now = Date.now();
  await push(site, [
    [{ app: "shop", host: "web-1" }, LOOKALIKES.map((words, at) => [now - (at + 1) * MINUTE, `saw ${words} here`])],
    [{ app: "mail", host: "web-2" }, [[now - MINUTE, "sent"], [now - 80 * MINUTE, "queued"], [now - 45 * 24 * HOUR, "started"]]],
  ]);
  await page.goto(`${site.url}#t=1h`);
  await finds(page, "6 lines");

  for (const words of LOOKALIKES) {
    await search(page, words);
    await becomes(() => page.locator(".lines li[data-at] p").allInnerTexts(), [`saw ${words} here`]);
  }

  step("a metric query is completed, and runs wherever its selector is");
  await page.keyboard.press("/");
  await page.keyboard.type("sum(count_o");
  await page.getByRole("option", { name: /count_over_time/ }).waitFor();
  await page.keyboard.press("Enter");
  for (const query of ['2 * sum(count_over_time({app="shop"}[5m]))', "vector(1)"]) {
    await search(page, "sent");
    await finds(page, "1 line");
    await search(page, query);
    await page.locator(".result canvas").waitFor();
  }
}

async function ranges(page, site) {
  async function type(range) {
    await page.locator(".when").click();
    await page.getByLabel("Enter a time range").fill(range);
    await page.keyboard.press("Enter");
  }

  step("lengths with several units or with months survive a reload");
  await page.goto(`${site.url}#t=1h&zone=UTC`);
  for (const [range, label, count] of [["1h30m", "Last 90 minutes", "7 lines"], ["last 2 months", "Last 2 months", "8 lines"]]) {
    await type(range);
    await finds(page, count);
    await page.reload();
    await shows(page.locator(".when"), label);
    await finds(page, count);
  }

  step("two times of day are a range, also across midnight");
  for (const [range, start, hours] of [["22:00 to 6:00", 22, 8], ["10:00-11:00", 10, 1]]) {
    await type(range);
    await becomes(async () => {
      const [from, to] = [new Date(await parameter(page, "from")), new Date(await parameter(page, "to"))];
      return [from.getUTCHours(), (to - from) / HOUR];
    }, [start, hours]);
  }
}

async function keysAfterControls(page, site) {
  const value = page.locator(".facet").getByRole("button", { name: "shop", exact: true });
  const uses = {
    "a click in the sidebar": async () => {
      await value.click();
      await finds(page, "5 lines");
    },
    "a button that has the focus": () => value.focus(),
    "a menu that was opened and closed": () => button(page, "Download").click({ clickCount: 2 }),
  };

  for (const [name, use] of Object.entries(uses)) {
    step(`after ${name}, j and Enter open the context of a line`);
    await page.goto("about:blank");
    await page.goto(`${site.url}#t=1h`);
    await finds(page, "6 lines");
    await use();
    await page.keyboard.press("j");
    await page.keyboard.press("Enter");
    await finds(page, "Log context");
  }
}

async function silenceZone(newPage, site) {
  step("the silence dialog names the browser's time zone");
  const page = await newPage({ ...DESKTOP, timezoneId: "America/Chicago" });
  await page.goto(`${site.url}#view=alerts&tab=silences`);
  await button(page, "New silence").click();
  await page.getByLabel("Start in America/Chicago").waitFor();
  await page.close();
}

async function chooseTenant(page, name) {
  await page.getByLabel("Tenant").fill(name);
  await page.keyboard.press("Enter");
}

async function usersAndTenants(newPage) {
  const passwords = { "ada%40home": "100%41 sure %zz %", bob: "p@ss:w/o?r#d\\ +&ü€😀" };
  const hash = (password) => execFileSync(binary, ["hash", "password"], { input: `${password}\n`, encoding: "utf8" }).trim();
  const entry = ([name, password]) =>
    `[users."${name}"]\npassword = '${hash(password)}'\ntenants = ["shop", "shpo"]\npermissions = ["read", "write"]\n`;
  writeFileSync(join(dir, "users.toml"), Object.entries(passwords).map(entry).join(""));
  const site = await openSite(await startNode(binary, join(dir, "tenants"), [`http.users=${dir}/users.toml`, "tenancy=header"]));

  try {
    const headers = { "X-Scope-OrgID": "shop", Authorization: `Basic ${Buffer.from(`bob:${passwords.bob}`).toString("base64")}` };
    await push(site, [[{ app: "shop" }, [[Date.now() - MINUTE, "order paid"]]]], headers);

    let page;
    for (const [name, password] of Object.entries(passwords)) {
      step(`the password of ${name} survives a reload`);
      await page?.close();
      page = await newPage(DESKTOP, site);
      // One user follows a link with a tenant, and the other one enters it after the login.
      await page.goto(name === "bob" ? site.url : `${site.url}#tenant=shop`);
      await submitLogin(page, name, password);
      if (name === "bob") await chooseTenant(page, "shop");
      await shows(page, "order paid");
      await becomes(() => page.evaluate(async () => (await (await fetch("auth/session")).json()).user), name);
      await page.reload();
      await shows(page, "order paid");
      await page.locator(".account", { hasText: name }).waitFor();
    }

    step("a tenant can be changed if it is empty, forbidden or invalid");
    for (const [tenant, expected] of [["shpo", "No logs yet"], ["other", "Search failed"], ["магазин", "Search failed"]]) {
      for (const [typed, content] of [[tenant, expected], [" shop ", "order paid"]]) {
        await chooseTenant(page, typed);
        await shows(page, content);
        assert.equal(await parameter(page, "tenant"), typed.trim());
        assert.equal(await page.locator(".lines").count(), Number(typed !== tenant));
      }
    }
    await accessible(page, "a selected tenant");
    await page.setViewportSize(PHONE.viewport);
    await button(page, "More controls").click();
    await page.getByLabel("Tenant").waitFor();
    await accessible(page, "a selected tenant on a phone");
    await page.close();
  } finally {
    site.close();
    await site.node.stop();
  }
}

void run({}, async ({ page, site, newPage }) => {
  for (const part of [searches, ranges, keysAfterControls]) await part(page, site);
  for (const part of [silenceZone, usersAndTenants]) await part(newPage, site);
});
