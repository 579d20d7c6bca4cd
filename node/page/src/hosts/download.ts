// The Hosts view as CSV.

import type { CsvRow } from "../csv";
import type { Warning } from "../warnings";
import { rfc3339 } from "../when";
import { ActivityLoader, type Period } from "./activity";
import { lastSeen, type Host } from "./model";

/** The counts stay empty for hosts that are not in `counted`. */
export async function csvRows(
  hosts: readonly Host[], counted: readonly Host[], period: Period, warn: (warning: Warning) => void,
): Promise<CsvRow[]> {
  const loader = new ActivityLoader(period);
  await loader.load(counted);
  loader.warnings.forEach((warning) => warn(warning));
  loader.failures.forEach((text) => warn({ text }));

  const rows = hosts.map((host): CsvRow => {
    const { bytes, errors } = loader.get(host) ?? {};
    const seen = lastSeen(host);
    const accuracy = [bytes, errors].every((count) => count && !count.isPartial) ? "exact" : "incomplete";
    const problems = host.problems.map(({ description }) => description).join("; ");

    return [
      host.name, host.site, host.state, seen && rfc3339(seen), host.version, bytes?.total, errors?.total, accuracy, problems
    ];
  });
  return [
    ["host", "site", "state", "last seen", "version", `bytes in ${period}`, `errors in ${period}`, "counts", "problems"], ...rows
  ];
}
