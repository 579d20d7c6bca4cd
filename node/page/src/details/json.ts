// Indents and flattens the JSON in a log line. It works on tokens, because `JSON.parse` rounds 64-bit IDs, reorders numeric
// keys and drops duplicate ones.

/** Deeper levels are not indented further or flattened, so that the output stays proportional to the input. */
const DEPTH_MAX = 16;
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]:,]|[^\s{}[\]:,"]+/g;

export interface Json {
  /** Text before the JSON, such as a timestamp. */
  readonly prefix: string;
  readonly source: string;
  readonly tokens: readonly RegExpExecArray[];
}

/** A member of an object whose value is a scalar or an array. */
export interface Member {
  readonly path: readonly string[];
  readonly value: string;
  /** Whether the value is a string, a number or a boolean. LogQL's `json` stage extracts only those. */
  readonly isScalar: boolean;
  /** The key and the value as they are written in the line. */
  readonly raw: string;
}

const opens = (token: string | undefined): boolean => token === "{" || token === "[";
const closes = (token: string | undefined): boolean => token === "}" || token === "]";

/** Finds the JSON object or array that a text consists of, or the object that it ends with. */
export function findJson(text: string): Json | undefined {
  for (const start of new Set([/^\s*[{[]/.test(text) ? 0 : -1, text.search(/\{\s*"/)])) {
    if (start < 0) continue;
    const source = text.slice(start);
    try {
      JSON.parse(source);
      return { prefix: text.slice(0, start), source, tokens: [...source.matchAll(TOKEN)] };
    } catch {
      continue;
    }
  }
  return undefined;
}

export function indented({ prefix, tokens }: Json): string {
  let depth = 0;
  const newline = (): string => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return prefix + tokens.map(([token], at) => {
    depth += Number(opens(token)) - Number(closes(token));
    if (opens(token)) return closes(tokens[at + 1]?.[0]) ? token : token + newline();
    if (closes(token)) return opens(tokens[at - 1]?.[0]) ? token : newline() + token;
    return token === "," ? token + newline() : token === ":" ? ": " : token;
  }).join("");
}

export function* members({ source, tokens }: Json): Generator<Member> {
  if (tokens[0]?.[0] !== "{") return;
  const path: string[] = [];
  for (let at = 1; at < tokens.length; at++) {
    const [key, colon, first] = tokens.slice(at, at + 3);
    if (key?.[0] === "}") path.pop();
    if (!key || colon?.[0] !== ":" || !first) continue;
    const name = JSON.parse(key[0]) as string;
    at += 2;
    if (first[0] === "{" && path.length < DEPTH_MAX) {
      path.push(name);
      continue;
    }
    let last = first;
    for (let depth = Number(opens(first[0])); depth > 0; depth += Number(opens(last[0])) - Number(closes(last[0]))) last = tokens[++at] as RegExpExecArray;
    const end = last.index + last[0].length;
    const text = source.slice(first.index, end);
    const value = text.startsWith("\"") ? (JSON.parse(text) as string) : text;
    yield { path: [...path, name], value, isScalar: last === first && text !== "null", raw: source.slice(key.index, end) };
  }
}
