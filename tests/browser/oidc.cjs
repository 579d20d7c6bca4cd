// Logs in to the web UI at a real OpenID Connect provider, behind a proxy with a path: `node oidc.cjs GRAPEVINE DIRECTORY`.
const assert = require("node:assert/strict");
const { generateKeyPairSync } = require("node:crypto");
const { writeFileSync } = require("node:fs");
const http = require("node:http");
const { join } = require("node:path");
const { text } = require("node:stream/consumers");
const { startNode, openSite, openBrowser, PATIENCE_MS } = require("./site.cjs");

const [binary, dir] = process.argv.slice(2);
const SECRET = "a secret+with/symbols";
const GROUPS = { ada: ["/support"], bob: ["sales"] };
const USERS = `[groups.support]\ntenants = ["*"]\npermissions = ["read"]\n[groups.agents]\ntenants = ["*"]\npermissions = ["write"]\n`;

/** Starts a provider on another site than the node. It sends the users' groups only from its userinfo endpoint. */
async function startProvider(redirectUri) {
  const { default: Provider } = await import(require.resolve("oidc-provider"));
  const server = http.createServer();
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  const issuer = `http://localhost:${server.address().port}`;
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  const provider = new Provider(issuer, {
    clients: [{ client_id: "grapevine", client_secret: SECRET, redirect_uris: [redirectUri], grant_types: ["authorization_code", "client_credentials"] }],
    jwks: { keys: [key] },
    cookies: { keys: ["for the test"] },
    pkce: { required: () => true },
    claims: { profile: ["preferred_username"], groups: ["groups"] },
    findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, preferred_username: `${id}@example.com`, groups: GROUPS[id] }) }),
    extraTokenClaims: (_, token) => (token.kind === "ClientCredentials" ? { groups: ["agents"] } : undefined),
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: { getResourceServerInfo: (_, audience) => ({ audience, scope: "", accessTokenFormat: "jwt" }) },
    },
  });
  const serve = provider.callback();
  // The provider's own login page loads a font from the internet.
  server.on("request", async (request, response) => {
    if (!request.url.startsWith("/interaction/")) return serve(request, response);
    if (request.method === "GET") return response.writeHead(200, { "Content-Type": "text/html" }).end(`<form method="post"><input name="account"></form>`);
    const accountId = new URLSearchParams(await text(request)).get("account");
    const { params } = await provider.interactionDetails(request, response);
    const grant = new provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  });
  const token = async (resource) => {
    const headers = { Authorization: `Basic ${btoa(`grapevine:${encodeURIComponent(SECRET)}`)}` };
    const body = new URLSearchParams({ grant_type: "client_credentials", resource });
    return (await (await fetch(`http://127.0.0.1:${server.address().port}/token`, { method: "POST", headers, body })).json()).access_token;
  };
  const stop = () => {
    server.close();
    server.closeAllConnections();
  };
  return { issuer, token, stop };
}

async function push(site, token, line) {
  const body = JSON.stringify({ streams: [{ stream: { app: "shop" }, values: [[`${Date.now()}000000`, line]] }] });
  const headers = { "Content-Type": "application/json", Authorization: `Bearer ${token}` };
  return (await fetch(`${site.url}loki/api/v1/push`, { method: "POST", headers, body })).status;
}

async function logIn(browser, url, account) {
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  await page.goto(url);
  await page.getByRole("button", { name: "Log in with single sign-on" }).click();
  await page.locator("[name=account]").fill(account);
  await page.keyboard.press("Enter");
  return page;
}

async function run(site, browser) {
  const provider = await startProvider(`${site.url}auth/callback`);
  writeFileSync(join(dir, "users.toml"), USERS);
  const start = async () => {
    site.node = await startNode(binary, join(dir, "data"), [`http.users=${join(dir, "users.toml")}`, "http.path_prefix=/logs",
      `oidc.issuer=${provider.issuer}`, "oidc.client_id=grapevine", `oidc.client_secret=${SECRET}`, `oidc.audiences=["urn:logs"]`]);
    const signal = AbortSignal.timeout(PATIENCE_MS);
    while (!(await fetch(`${site.url}ready`, { signal })).ok) await new Promise((done) => setTimeout(done, 50));
  };
  await start();

  console.log("a script pushes with an access token");
  const token = await provider.token("urn:logs");
  assert.equal(await push(site, token, "payment declined"), 204);
  assert.equal(await push(site, await provider.token("urn:other"), "payment forged"), 401);

  console.log("a user without a listed group is told what is missing");
  const stranger = await logIn(browser, site.url, "bob");
  await stranger.getByText(/bob@example.com.*has no permissions.*sales/).waitFor();
  await stranger.close();

  console.log("a login returns to the search");
  const page = await logIn(browser, `${site.url}#q=payment&t=1h`, "ada");
  await page.getByText("declined").first().waitFor();
  await page.getByText("ada@example.com").waitFor();
  assert.match(page.url(), /\/logs\/#.*q=payment/);
  assert.equal(await page.evaluate(() => document.cookie), "");
  if (process.env.SCREENSHOT) await page.screenshot({ path: process.env.SCREENSHOT });

  console.log("the cookie authenticates a WebSocket");
  const opens = await page.evaluate((url) => new Promise((resolve) => {
    Object.assign(new WebSocket(url), { onopen: () => resolve(true), onerror: () => resolve(false) });
  }), `${site.url.replace("http", "ws")}loki/api/v1/tail?query=${encodeURIComponent('{app="shop"}')}`);
  assert.ok(opens);

  console.log("the session survives a restart while the provider is down");
  provider.stop();
  await site.node.stop("SIGKILL");
  await start();
  await page.reload();
  await page.getByText("declined").first().waitFor();

  console.log("logging out ends the session, also for a copy of the cookie");
  const [{ name, value }] = await page.context().cookies(site.url);
  const read = async () => (await fetch(`${site.url}loki/api/v1/labels`, { headers: { Cookie: `${name}=${value}` } })).status;
  assert.equal(await read(), 200);
  await Promise.all([page.waitForEvent("load"), page.getByRole("button", { name: "Log out" }).click()]);
  await page.getByRole("button", { name: "Log in with single sign-on" }).waitFor();
  assert.equal(await read(), 401);
}

(async () => {
  const [site, browser] = await Promise.all([openSite(), openBrowser()]);
  try {
    await run(site, browser);
  } finally {
    await Promise.all([browser.close(), site.node?.stop("SIGKILL")]);
  }
})().then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(1);
});
