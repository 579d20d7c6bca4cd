// Generates the logs for the screenshots: an hour of SSH, firewall, mail, web and database lines, in which one client scans the site.
const { seeded } = require("./sample.cjs");

const MINUTE = 60_000;
const SCANNER = "203.0.113.45";

const random = seeded(7);
const below = (limit) => Math.floor(random() * limit);
const pick = (...values) => values[below(values.length)];
const port = () => 32_768 + below(28_000);
const account = () => pick("root", "admin", "backup", "deploy");

function access(client, time, path, status) {
  const [, day, month, year, clock] = new Date(time).toUTCString().split(" ");
  return `${client} - - [${day}/${month}/${year}:${clock} +0000] "GET ${path} HTTP/1.1" ${status} ${below(9000)} "-" "Mozilla/5.0"`;
}

const packet = (client, verdict, to) => `[UFW ${verdict}] IN=eth0 OUT= SRC=${client} DST=192.0.2.10 LEN=60 TTL=52 PROTO=TCP SPT=${port()} DPT=${to} SYN`;

const SOURCES = [
  {
    labels: { service_name: "sshd", host: "gate" },
    success: (client) => `Accepted password for deploy from ${client} port ${port()} ssh2`,
    failure: (client) => `Failed password for ${account()} from ${client} port ${port()} ssh2`,
  },
  {
    labels: { service_name: "firewall", host: "gate" },
    success: (client) => packet(client, "ALLOW", 443),
    failure: (client) => packet(client, "BLOCK", pick(23, 445, 3389)),
  },
  {
    labels: { service_name: "postfix", host: "mail" },
    success: (client) => `connect from mx.example.org[${client}]`,
    failure: (client) => `warning: unknown[${client}]: SASL LOGIN authentication failed: authentication failure, sasl_username=${account()}`,
  },
  {
    labels: { service_name: "nginx", host: "web-1" },
    success: (client, time) => access(client, time, pick("/cart", "/api/orders"), 200),
    failure: (client, time) => access(client, time, pick("/.env", "/admin"), 404),
  },
  {
    labels: { service_name: "postgres", host: "db" },
    success: (client) => `LOG:  connection received: host=${client} port=${port()}`,
    failure: (client) => `FATAL:  no pg_hba.conf entry for host "${client}", user "${account()}", database "orders", no encryption`,
  },
];

/** The hour before `end`, as `[labels, [[ms, text], …]]`. */
function siteLogs(end) {
  return SOURCES.map(({ labels, success, failure }) => {
    const lines = Array.from({ length: 500 + below(900) }, () => {
      const isScan = random() < 0.15;
      const time = end - (isScan ? 16 + 4 * (random() + random()) : 60 * random()) * MINUTE;
      const client = isScan ? SCANNER : `${pick("203.0.113", "198.51.100")}.${2 + below(250)}`;
      return [time, (isScan || random() < 0.35 ? failure : success)(client, time)];
    });
    return [labels, lines.sort(([one], [other]) => one - other)];
  });
}

/** A database that shuts down ten minutes before `end`, and the failed requests that follow. */
function outageLogs(end) {
  const start = end - 10 * MINUTE;
  const times = Array.from({ length: 240 }, (_, index) => start + 2000 + index * 1000);

  return [
    [{ service_name: "postgres", host: "db" }, [[start, "LOG:  received fast shutdown request"], [start + 900, "LOG:  database system is shut down"]]],
    [{ service_name: "nginx", host: "web-1" }, times.map((time) => [time, access(`198.51.100.${2 + below(250)}`, time, "/api/orders", 502)])],
  ];
}

module.exports = { siteLogs, outageLogs };
