// Recognizes what Logback, Log4j, Spring and similar libraries write before a message. In a pattern, numbers can be `<_>`.

const TIME = /\[?(?:\d\d-[A-Z][a-z]{2}-)?(?:\d[\d:.,/TZ+ -]{7,35}|(?:<_>[ -]{0,3}){1,3})\]? ?/.source;
/** A thread, a logger or a trace context. The name of a thread can contain brackets itself. */
const BRACKETS = /\[(?:[^[\]\n]|\[[^[\]\n]*\])*\]/.source;
const LEVEL = /\[?(?:TRACE|DEBUG|INFO|WARN(?:ING)?|ERROR|SEVERE|FATAL)\b(?: *\])?/.source;
const CONTEXT = `(?: *${BRACKETS}| +(?:\\d+|<_>|---))*`;
/** A dotted name, or a class and a line number, that a separator sets apart from the message. */
const SEPARATED_LOGGER = /(?:[\w$]*\.[\w.$]+(?::\d+)?|\w+:\d+) +[:-]/.source;
/** Without such a separator, only a qualified class counts. A file, a host or an exception is part of the message. */
const CLASS = /(?![\w.$]*(?:Exception|Error)\b)(?:(?:[a-z]\w*|<_>)\.)+[A-Z][\w.$]*:?/.source;
/** OpenStack's logger and request context. */
const REQUEST = /[\w.]+ \[(?:-|(?:None )?req-[^\]\n]*)\]/.source;
const PREFIX = new RegExp(`^${TIME}(?:${BRACKETS} +)?${LEVEL}${CONTEXT}(?: +${SEPARATED_LOGGER}| +${REQUEST}| +${CLASS}| *${BRACKETS}(?: +[:-])?) +`);

/** Limits the time that matching can take. A longer prefix stays before its message. */
const PREFIX_MAX = 500;

/** The time, level, thread and logger at the start of a line, or an empty string. */
export const layoutPrefix = (text: string): string => PREFIX.exec(text.slice(0, PREFIX_MAX))?.[0] ?? "";
