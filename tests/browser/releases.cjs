// Opens saved searches and dashboards for tests/releases/: `node releases.cjs URL FRAGMENT...`. It prints a JSON array with the log
// query of each search, and with what the panels of each dashboard show, without their layout and wording.
const { openBrowser, PATIENCE_MS } = require("./site.cjs");

const [url, ...fragments] = process.argv.slice(2);

/** The query for the newest lines. */
async function queryOf(page, address) {
  const parameters = (request) => new URLSearchParams(request.postData() ?? new URL(request.url()).search);
  const isForLines = (request) => request.url().includes("/query_range") && parameters(request).get("direction") === "backward";

  const [request] = await Promise.all([page.waitForRequest(isForLines), page.goto(address)]);
  return parameters(request).get("query");
}

/** It runs in the page. `type` is the saved one, which the UI may have converted. */
function contentOf(panel, type) {
  const texts = (selector, within = panel) => [...within.querySelectorAll(selector)].map((one) => one.textContent.trim());
  const rows = [...panel.querySelectorAll("tbody tr")];
  const name = (row) => texts("td", row)[0].split(" ").at(-1);

  if (texts("[role=alert]").length) return texts("[role=alert]")[0];
  if (type === "lines") return texts("li").length;
  if (type === "number") return texts(".big-number")[0] ?? "none";
  return rows.map((row) => (type === "top" ? `${name(row)} ${texts("td.n", row)[0]}` : name(row))).sort();
}

async function panelsOf(page, address, name) {
  const { panels } = await (await fetch(`${url}/dashboards/${name}`)).json();
  await page.goto(address);

  const shown = {};
  for (const { title, type } of panels) {
    const panel = page.getByRole("region", { name: title, exact: true });
    await panel.locator(".result[aria-busy=false]").first().waitFor();
    shown[title] = await panel.evaluate(contentOf, type);
  }
  return shown;
}

async function main() {
  const browser = await openBrowser();
  try {
    const context = await browser.newContext();
    context.setDefaultTimeout(PATIENCE_MS);

    const results = [];
    for (const fragment of fragments) {
      const page = await context.newPage();
      const address = `${url}/#${fragment}`;
      const dashboard = new URLSearchParams(fragment).get("dashboard");
      results.push(await (dashboard ? panelsOf(page, address, dashboard) : queryOf(page, address)));
      await page.close();
    }
    console.log(JSON.stringify(results));
  } finally {
    await browser.close();
  }
}

main();
