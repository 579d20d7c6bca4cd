import assert from "node:assert/strict";
import { test } from "node:test";
import { anchor, resolveLink } from "../src/anchors";

test("headings get the anchors that GitHub gives them", () => {
  const used = new Set<string>();
  const headings = ["Addresses, zones and weights", "`cluster.write_acks`", "`[http]`", "Roll-back", "HTTP", "HTTP"];
  assert.deepEqual(headings.map((heading) => anchor(heading, used)), ["addresses-zones-and-weights", "clusterwrite_acks", "http", "roll-back", "http-1", "http-2"]);
});

test("a link leads to a page and its heading, also from and to the changelog", () => {
  for (const [current, href, page, heading] of [
    ["agent", "backup.md#restore", "backup", "restore"],
    ["agent", "./backup.md", "backup", ""],
    ["agent", "#stages", "agent", "stages"],
    ["upgrade", "../../CHANGELOG.md#upgrading-from-060", "changelog", "upgrading-from-060"],
    ["changelog", "node/manual/hosts.md#get-alerts", "hosts", "get-alerts"],
    ["changelog", "#070", "changelog", "070"],
  ] as const) {
    assert.deepEqual(resolveLink(href, current), { page, heading }, href);
  }
});

test("other links lead to their site, or name a file of the repository", () => {
  assert.deepEqual(resolveLink("https://example.org/a.md#b", "agent"), { url: "https://example.org/a.md#b" });
  assert.deepEqual(resolveLink("../server/README.md#state-files", "install"), { file: "node/server/README.md" });
});
