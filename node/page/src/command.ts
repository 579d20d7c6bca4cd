// Writes a search as a command for a POSIX shell.

import type { Search } from "./address";
import { asText } from "./filters";
import { logql } from "./query";

const shellWord = (text: string): string => (/^[\w.:/-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/** Without an address, the command uses the local node. */
export function commandLine(name: string, address: string, tenant: string, rest: readonly string[]): string {
  const connection = [...(address ? ["--addr", address.replace(/\/$/, "")] : []), ...(tenant ? ["--org-id", tenant] : [])];
  return ["grapevine", name, ...connection, ...rest].map(shellWord).join(" ");
}

export function commandOf({ text, kept, range, live }: Search, address: string, tenant: string): string {
  const terms = asText(text, kept).trim() || logql("", []);
  const times = ["--from", new Date(range.from).toISOString(), "--to", new Date(range.to).toISOString()];

  return commandLine(live ? "tail" : "query", address, tenant, [...(live ? [] : times), ...(terms.startsWith("-") ? ["--"] : []), terms]);
}
