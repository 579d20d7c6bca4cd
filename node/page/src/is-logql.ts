// Tells LogQL from a search. A text is LogQL only if it has a stream selector, or is a complete expression such as `vector(1)`.

const AGGREGATIONS: string = "sum|avg|min|max|count|topk|bottomk|stddev|stdvar|sort|sort_desc|approx_topk|label_replace";
const FUNCTIONS: string = `${AGGREGATIONS}|rate|rate_counter|bytes_rate|[a-z]+_over_time|vector`;
const CALL: RegExp = new RegExp(`^[\\s(]*(${FUNCTIONS})\\s*(\\(|\\b(by|without)\\s*\\()`);

const NUMBER: string = /[-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[-+]?\d+)?/.source;
const OPERATOR: string = /(?:[-+*/%^]|[=!]=|[<>]=?|or|and|unless)(?:bool)?/.source;
const GROUPING: RegExp = /\b(by|without|on|ignoring|group_left|group_right)\s*\([\w\s,]*\)|\bgroup_(left|right)\b/g;

/** Stands for a part of an expression that is complete. */
const VECTOR: string = "\0";
const OPERAND: string = `(?:${VECTOR}|${NUMBER})`;
const LITERAL: RegExp = new RegExp(`vector\\(${NUMBER}\\)`, "g");
const OPERATIONS: RegExp = new RegExp(
  `(?:${AGGREGATIONS})?\\((?:\\d+,)?${VECTOR}(?:,"")*\\)|${VECTOR}${OPERATOR}${OPERAND}|${NUMBER}${OPERATOR}${VECTOR}`,
  "g",
);

/** A text without its leading comments, and without the contents of its strings. */
const outline = (text: string): string => text.replace(/^(\s*#.*\n)+/, "").replace(/"(?:[^"\\]|\\.)*"|`[^`]*`/gs, '""');

/** The selector may be unfinished or mistyped, so that it gets completions and an error message. */
const SELECTOR_START: RegExp = /^\s*\{\s*([a-zA-Z_]\w*\s*(=|!|$)|\}|$)/;
const SELECTOR: RegExp = /^\{\s*[a-zA-Z_]\w*\s*(=~?|![=~])\s*["`]/;

function hasSelector(text: string): boolean {
  const start: number = text.indexOf("{");
  if (start < 0) return false;

  const [before, rest] = [text.slice(0, start), text.slice(start)];
  if (!before.trim()) return SELECTOR_START.test(rest);
  if (!/(\(|\d\s*,)\s*$/.test(before)) return false;

  // Only calls, numbers and operators can precede a selector. A misspelled function gets an error message.
  const others: string = before.replace(GROUPING, "").replace(/\b\w+\s*\(|\b(or|and|unless|bool)\b/g, "");
  return /^[\d\s.,()+*/%^<>=!e-]*$/.test(others) && (CALL.test(before) ? SELECTOR_START : SELECTOR).test(rest);
}

function isConstant(text: string): boolean {
  if (!text.includes("vector")) return false;

  let rest: string = text.replace(GROUPING, "").replace(/\s/g, "").replace(LITERAL, VECTOR);
  for (let before: string = ""; rest !== before;) [before, rest] = [rest, rest.replace(OPERATIONS, VECTOR)];
  return rest === VECTOR;
}

export function isLogQL(text: string): boolean {
  const bare: string = outline(text);

  return hasSelector(bare) || isConstant(bare);
}

export const isMetric = (text: string): boolean => isLogQL(text) && !/^[\s(]*\{/.test(outline(text));

/** Whether a text can be a metric query that is being typed, such as `sum by (host) (ra`. */
export function isUnfinishedMetric(text: string): boolean {
  const bare: string = outline(text);

  return CALL.test(bare) && (bare.split("(").length > bare.split(")").length || /^\s*\w+\s*$/.test(bare.replace(GROUPING, "")));
}
