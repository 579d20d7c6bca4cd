// Fixtures for the web UI's tests, screenshots and benchmarks: nodes, a browser, and a reverse proxy with a path prefix whose address
// stays the same when a node restarts.
const { spawn, spawnSync } = require("node:child_process");
const { createSocket } = require("node:dgram");
const { existsSync, readFileSync } = require("node:fs");
const http = require("node:http");
const { join } = require("node:path");
const { pipeline } = require("node:stream");
const { chromium, firefox } = require("playwright-core");

// The timeout is long enough for an overloaded machine.
const PATIENCE_MS = Number(process.env.PATIENCE_MS ?? 120_000);
// A directory to serve the UI from, to try a change without rebuilding the node. The manual then comes from the checkout.
const { PAGE } = process.env;
// The path of a Firefox to use instead of Chromium.
const { FIREFOX } = process.env;
// A name that the browser resolves to this host without a DNS query.
const FOREIGN_NAME = "stranger.invalid";
const QUIET = ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync", "--disable-background-networking",
  "--disable-component-update", "--disable-dev-shm-usage", `--host-resolver-rules=MAP ${FOREIGN_NAME} 127.0.0.1`];

/** Starts `grapevine serve` on a free port. */
function startNode(binary, dir, settings = [], flags = []) {
  const options = ["--data-dir", dir, "--http-listen", "127.0.0.1:0", ...settings.map((one) => `--set=${one}`), ...flags];
  const node = spawn(binary, ["serve", ...options], { stdio: ["ignore", "ignore", "pipe"] });
  let said = "";
  return new Promise((resolve, reject) => {
    node.on("exit", (code) => reject(new Error(`the node ended with ${code}:\n${said}`)));
    node.stderr.on("data", (data) => {
      said = (said + data).slice(-20_000);
      const address = /grapevine is listening.*?address=(\S+)/.exec(said)?.[1];
      if (address) resolve({ process: node, port: Number(address.split(":").at(-1)), stop: (signal = "SIGTERM") => ended(node, signal) });
    });
  });
}

/** Starts a cluster whose nodes are named `n0`, `n1` and so on. */
async function startCluster(binary, dir, count, settingsOf = () => []) {
  const { stdout, stderr } = spawnSync(binary, ["cluster", "init", "--data-dir", join(dir, "n0")], { encoding: "utf8" });
  const [token] = /gv1-[0-9a-f]+/.exec(stdout + stderr);
  const members = [];
  let joining = [];
  for (let at = 0; at < count; at++) {
    const peer = `127.0.0.1:${await freeUdpPort()}`;
    members.push(await startNode(binary, join(dir, `n${at}`), settingsOf(at), ["--name", `n${at}`, "--peer-listen", peer, ...joining]));
    if (at === 0) joining = ["--join", `${token}@${peer}`];
    const signal = AbortSignal.timeout(PATIENCE_MS);
    while (!(await fetch(`http://127.0.0.1:${members[at].port}/ready`, { signal })).ok) await new Promise((done) => setTimeout(done, 200));
  }
  return members;
}

function freeUdpPort() {
  const socket = createSocket("udp4");
  return new Promise((resolve) => socket.bind(0, "127.0.0.1", () => {
    const { port } = socket.address();
    socket.close(() => resolve(port));
  }));
}

function ended(node, signal) {
  return new Promise((resolve) => {
    if (node.signalCode !== null || node.exitCode !== null) return resolve();
    node.removeAllListeners("exit");
    node.on("exit", resolve);
    node.kill(signal);
  });
}

/** Responds with a file from `PAGE`, with the same compression and caching as the node. */
function own(answer, file, version) {
  const kinds = { html: "text/html; charset=utf-8", js: "text/javascript; charset=utf-8", css: "text/css; charset=utf-8", svg: "image/svg+xml" };
  const packed = join(PAGE, `${file}.gz`);
  const isPacked = existsSync(packed);
  answer.setHeader("Cross-Origin-Opener-Policy", "same-origin");
  answer.writeHead(200, { "Content-Type": kinds[file.split(".")[1]], "Cache-Control": version ? "max-age=31536000, immutable" : "no-cache", ...(isPacked && { "Content-Encoding": "gzip" }) });
  answer.end(readFileSync(isPacked ? packed : join(PAGE, file)));
}

/** Forwards `/logs/…` to `site.node`, and responds with 502 while that is down. It rejects WebSockets if
 * `site.hasNoSockets` is set. */
async function openSite(node) {
  const site = { node };
  const options = (question) => ({ port: site.node?.port ?? 1, host: "127.0.0.1", method: question.method, path: question.url.replace(/^\/logs/, ""), headers: question.headers });
  const server = http.createServer((question, answer) => {
    const name = /^\/logs\/(?:page\/(\w+\.\w+)(\?v=.*)?)?$/.exec(question.url);
    if (PAGE && name) return own(answer, name[1] ?? "index.html", name[2]);
    const topic = /^\/logs\/page\/manual\/([\w-]+)$/.exec(question.url)?.[1];
    const markdown = PAGE && topic && join(__dirname, "../..", topic === "changelog" ? "CHANGELOG.md" : `node/manual/${topic}.md`);
    if (markdown && existsSync(markdown)) return answer.end(readFileSync(markdown));
    const passed = http.request(options(question), (found) => {
      // The browser has cancelled the request.
      if (answer.destroyed) return found.destroy();
      answer.writeHead(found.statusCode, found.headers);
      pipeline(found, answer, () => undefined);
    });
    passed.on("error", () => answer.headersSent || answer.writeHead(502).end("nobody is there\n"));
    question.pipe(passed);
  });
  server.on("upgrade", (question, socket) => {
    if (site.hasNoSockets) return socket.destroy();
    const passed = http.request(options(question));
    passed.on("upgrade", (found, other, first) => {
      const headers = Object.entries(found.headers).map(([name, value]) => `${name}: ${value}\r\n`).join("");
      socket.write(`HTTP/1.1 101 Switching Protocols\r\n${headers}\r\n`);
      socket.write(first);
      other.pipe(socket).pipe(other);
      for (const [one, end] of [[socket, other], [other, socket]]) one.on("error", () => end.destroy()).on("close", () => end.destroy());
    });
    passed.on("response", () => socket.destroy());
    passed.on("error", () => socket.destroy());
    passed.end();
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  site.url = `http://127.0.0.1:${server.address().port}/logs/`;
  site.close = () => server.close();
  return site;
}

/** Pushes lines: `[labels, [[ms, text, metadata?], …]]`. A time that is a BigInt is in nanoseconds. */
async function push(site, streams, headers = {}) {
  const body = JSON.stringify({ streams: streams.map(([stream, lines]) => ({ stream, values: lines.map(([ms, ...rest]) => [typeof ms === "bigint" ? String(ms) : `${Math.floor(ms)}000000`, ...rest]) })) });
  const answer = await fetch(`${site.url}loki/api/v1/push`, { method: "POST", headers: { "Content-Type": "application/json", ...headers }, body });
  if (!answer.ok) throw new Error(`a push was refused: ${answer.status} ${await answer.text()}`);
}

/** Starts Chromium with further flags, or the Firefox that `FIREFOX` names. The channel `moz-firefox` uses WebDriver BiDi, so it
 * needs no patched build. */
function openBrowser(more = [], downloadsPath = undefined) {
  if (FIREFOX) {
    const firefoxUserPrefs = { "network.dns.localDomains": FOREIGN_NAME };
    return firefox.launch({ channel: "moz-firefox", executablePath: FIREFOX, firefoxUserPrefs, downloadsPath, timeout: PATIENCE_MS });
  }

  return chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: [...QUIET, ...more], timeout: PATIENCE_MS });
}

module.exports = { startNode, startCluster, openSite, push, openBrowser, FIREFOX, FOREIGN_NAME, PATIENCE_MS };
