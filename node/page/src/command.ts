// Writes a search as a command for a POSIX shell.

import type { Search } from "./address";
import { asText } from "./filters";
import { logql } from "./query";

const shellWord = (text: string): string => (/^[\w.:/-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

export function commandOf({ text, kept, range, live }: Search, address: string, tenant: string): string {
  const terms = asText(text, kept).trim() || logql("", []);
  const times = ["--from", new Date(range.from).toISOString(), "--to", new Date(range.to).toISOString()];

  return [
    "grapevine", live ? "tail" : "query", "--addr", address.replace(/\/$/, ""),
    ...(tenant ? ["--org-id", tenant] : []),
    ...(live ? [] : times),
    ...(terms.startsWith("-") ? ["--"] : []),
    terms,
  ].map(shellWord).join(" ");
}
