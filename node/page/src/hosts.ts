// The ways in which lines name their host, for the lists of log sources and silent hosts.

import { HOSTS, OTLP_HOST } from "./line";
import type { Kept } from "./query";

export interface HostField {
  readonly name: string;
  /** The filters for the lines of one host, or of all hosts if it is omitted. */
  filters(host?: string): Kept[];
}

export function hostField(name: string, source: "label" | "line", others: readonly Kept[] = []): HostField {
  return { name, filters: (host = "") => [...others, { name, value: host, not: !host, source }] };
}

/** The preferred host label among `labels`, and OpenTelemetry's attribute for the streams without it. */
export function hostFields(labels: readonly string[]): HostField[] {
  const name = HOSTS.find((one) => labels.includes(one));
  if (!name) return [hostField(OTLP_HOST, "line")];
  return [hostField(name, "label"), hostField(OTLP_HOST, "line", [{ name, value: "", not: false, source: "label" }])];
}
