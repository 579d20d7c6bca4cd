// Deterministic sample logs of a small site, for benchmarks.

/** Numbers from 0 to 1 by a seed. */
function seeded(seed) {
  let state = seed >>> 0;
  return () => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return state / 2 ** 32;
  };
}

const USERS = ["root", "admin", "ada", "git", "backup"];
const PATHS = ["/cart", "/login", "/api/orders", "/health", "/static/app.css"];

// Service, host, how often, and what it says.
const SOURCES = [
  ["sshd", "gate", 9, (n, pick) => `Connection closed by 198.51.100.${n(250)} port ${1024 + n(60_000)} [preauth]`],
  ["sshd", "gate", 7, (n, pick) => `Failed password for ${pick(USERS)} from 203.0.113.${n(250)} port ${1024 + n(60_000)} ssh2`],
  ["nginx", "web-1", 16, (n, pick) => `198.51.100.${n(250)} "GET ${pick(PATHS)} HTTP/1.1" 200 ${n(9000)} ${n(90)}ms`],
  ["nginx", "web-2", 14, (n, pick) => `198.51.100.${n(250)} "GET ${pick(PATHS)} HTTP/1.1" 200 ${n(9000)} ${n(90)}ms`],
  ["nginx", "web-2", 2, (n) => `level=error upstream timed out while reading response header, connection to 10.0.4.${n(20)}:8080, request ${n(1e6)}`],
  ["postgres", "db", 6, (n) => `LOG: connection received: host=10.0.4.${n(30)} port=${1024 + n(60_000)}`],
  ["postgres", "db", 3, (n) => `LOG: duration: ${n(4000)}.${n(1000)} ms statement: SELECT id, total FROM orders WHERE customer = ${n(9000)} ORDER BY created DESC LIMIT 50`],
  ["postgres", "db", 1, () => "WARNING: could not accept SSL connection: Connection reset by peer"],
  ["shop", "web-1", 9, (n, pick) => `level=info user=${pick(USERS)} msg="order placed" order=${n(1e6)} total=${n(300)}.${10 + n(89)} took=${n(400)}ms`],
  ["shop", "web-2", 2, (n) => `level=warn msg="payment provider is slow, trying the connection again" attempt=${1 + n(4)} took=${1000 + n(4000)}ms`],
  ["shop", "web-1", 1, (n) => `level=error msg="payment failed: connection refused" order=${n(1e6)} provider=10.0.9.${n(9)}:443`],
  ["kernel", "rack-3", 1, (n) => `nvme0n1: I/O ${n(1000)} QID ${n(8)} timeout, completion polled`],
  ["smartd", "rack-3", 1, (n) => `Device: /dev/sda [SAT], SMART Usage Attribute: 194 Temperature_Celsius changed from ${30 + n(9)} to ${30 + n(9)}`],
];

/** So many lines before a moment, spread over so many ms, with an incident a third of the way back: `[labels, [[ms, text], …]]`. */
function sample(count, until, span, seed = 18) {
  const random = seeded(seed);
  const n = (most) => Math.floor(random() * most);
  const pick = (all) => all[n(all.length)];
  const weighted = SOURCES.flatMap((source, at) => Array.from({ length: source[2] }, () => at));
  const incident = weighted.concat(Array.from({ length: 40 }, () => pick([4, 7, 9, 10])));
  const streams = new Map();
  for (let at = 0; at < count; at++) {
    const back = random();
    const isBad = back > 0.3 && back < 0.38;
    const [service, host, , says] = SOURCES[pick(isBad ? incident : weighted)];
    const key = `${service} ${host}`;
    if (!streams.has(key)) streams.set(key, [{ service, host, site: "north" }, []]);
    streams.get(key)[1].push([until - back * span, says(n, pick)]);
  }
  for (const [, lines] of streams.values()) lines.sort(([one], [other]) => one - other);
  return [...streams.values()];
}

module.exports = { sample, seeded };
