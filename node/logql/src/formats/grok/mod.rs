//! What a pasted Grok pattern needs: its type names, its field names, and advice for syntax that needs backtracking.
//!
//! A pattern has two readings. The *exact* one gives Grok's values. The *lenient* one is that of release 0.5.0, whose stored
//! formats must keep their fields. It decides which patterns are valid, and reads the lines that Grok would not match.

mod exact;

use regex_syntax::ast::{self, Ast, ErrorKind, RepetitionKind};

pub(super) use self::exact::{ExactPattern, guard_of};

/// The names of each type, and its lenient pattern. Composites have the field names of Logstash without ECS compatibility.
const TYPES: &[(&str, &str)] = &[
    // Text
    ("DATA", ".*?"),
    ("GREEDYDATA GREEDYMULTILINE JAVALOGMESSAGE", ".*"),
    ("NOTSPACE", r"\S+"),
    ("SPACE", r"\s*"),
    ("WORD", r"(?:\b\w+\b|[\x80-\xff])+"),
    ("QS QUOTEDSTRING", r#""%{quoted}"|'[^'\\]*(?:\\.[^'\\]*)*'|`[^`\\]*(?:\\.[^`\\]*)*`"#),
    (
        "LOGLEVEL",
        "(?i:trace|debug|information|info?|notice|warning|warn?|error|err|severe|critical|crit|alert|fatal|emergency|emerg)",
    ),
    // Numbers and identifiers
    ("INT", "%{int}"),
    ("NUMBER BASE10NUM", r"%{number}|[+-]?\.\d+"),
    ("POSINT", r"\b[1-9]\d*\b"),
    ("NONNEGINT", r"\b\d+\b"),
    ("BASE16NUM", "[+-]?(?:0x)?[[:xdigit:]]+"),
    ("BASE16FLOAT", r"%{BASE16NUM}(?:\.[[:xdigit:]]*)?"),
    ("UUID", "[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}"),
    ("USER USERNAME", "%{name}"),
    ("EMAILLOCALPART", r"[\w.!#$%&'*+/=?^`{|}~-]+"),
    ("EMAILADDRESS", "%{EMAILLOCALPART}@%{HOSTNAME}"),
    // Networks
    ("IPV4", r"\b\d{1,3}(?:\.\d{1,3}){3}\b"),
    (
        "IPV6",
        concat!(
            r"(?:\b(?:[[:xdigit:]]+:){6}(?:%{ipv4}|[[:xdigit:]]+:[[:xdigit:]]+)",
            r"|(?:\b(?:[[:xdigit:]]{1,4}:)+|:):(?:(?:[[:xdigit:]]{1,4}:)*(?:%{ipv4}|[[:xdigit:]]{1,4}\b))?)(?:%[\w.-]+)?",
        ),
    ),
    ("IP", "%{IPV4}|%{IPV6}"),
    ("HOSTNAME HOST", r"\b[[:alnum:]][[:alnum:]-]*(?:\.[[:alnum:]][[:alnum:]-]*)*\.?"),
    ("IPORHOST SYSLOGHOST", "%{IPV6}|%{HOSTNAME}"),
    ("HOSTPORT", r"%{IPORHOST}:\d+"),
    ("COMMONMAC", "[[:xdigit:]]{2}(?::[[:xdigit:]]{2}){5}"),
    ("WINDOWSMAC", "[[:xdigit:]]{2}(?:-[[:xdigit:]]{2}){5}"),
    ("CISCOMAC", r"[[:xdigit:]]{4}(?:\.[[:xdigit:]]{4}){2}"),
    ("MAC", "%{COMMONMAC}|%{WINDOWSMAC}|%{CISCOMAC}"),
    // Paths and URLs
    ("UNIXPATH", r"/[\w\x80-\xff/.,:@%+~$!-]*"),
    ("WINPATH", r"(?:[[:alpha:]]:|\\)\\[^?*]*"),
    ("PATH", "%{UNIXPATH}|%{WINPATH}"),
    ("TTY", r"/dev/(?:pts/|tty[[:alpha:]]*)\d+"),
    ("URIPROTO", "[[:alpha:]][[:alnum:]+.-]+"),
    ("URIHOST", r"(?:%{IPORHOST}|\[%{IPV6}\])(?::\d+)?"),
    ("URIPATH", r#"/[^\s?"<>|\[\]\\]*"#),
    ("URIQUERY", r#"[^\s"]*"#),
    ("URIPARAM", r"\?%{URIQUERY}"),
    ("URIPATHPARAM", "%{URIPATH}%{URIPARAM}?"),
    ("URI", r#"%{URIPROTO}://(?:[^\s/@"]+@)?%{URIHOST}?%{URIPATH}?%{URIPARAM}?"#),
    // Dates and times
    ("YEAR", r"\d{4}|\d\d"),
    ("MONTH", r"\b(?i:jan|feb|mar|apr|ma[yi]|jun|jul|aug|sep|o[ck]t|nov|de[cz])[a-z]{0,6}\b"),
    ("MONTHNUM", "1[012]|0?[1-9]"),
    ("MONTHNUM2", "1[012]|0[1-9]"),
    ("MONTHDAY", r"3[01]|[12]\d|0?[1-9]"),
    ("DAY", "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)(?:[a-z]{0,3}day)?"),
    ("HOUR", r"2[0-3]|[01]?\d"),
    ("MINUTE", r"[0-5]\d"),
    ("SECOND ISO8601_SECOND", r"(?:60|[0-5]?\d)(?:[.,:]\d+)?"),
    ("TIME", "%{HOUR}:%{MINUTE}(?::%{SECOND})?"),
    ("TZ", "UTC|[A-Z]{2,3}T"),
    ("ISO8601_TIMEZONE", r"Z|[+-]\d\d(?::?\d\d)?"),
    ("TIMESTAMP_ISO8601", r"%{YEAR}-\d\d?-\d\d?[T ]\d\d?:?\d\d(?::?%{SECOND})?%{ISO8601_TIMEZONE}?"),
    ("DATE_US", r"%{MONTHNUM}[-/]\d\d?[-/]%{YEAR}"),
    ("DATE_EU", r"\d\d?[-/.]%{MONTHNUM}[-/.]%{YEAR}"),
    // Grok finds a date that starts with its year by skipping the century.
    ("DATE", r"\d\d?[-/.]\d\d?[-/.]%{YEAR}|\d{4}[-/.]\d\d?[-/.]\d\d?"),
    ("DATESTAMP", "%{DATE}[ -]%{TIME}"),
    ("DATESTAMP_RFC822", r"%{DAY} %{MONTH} \d\d? %{YEAR} %{TIME} %{TZ}"),
    ("DATESTAMP_RFC2822", r"%{DAY}, \d\d? %{MONTH} %{YEAR} %{TIME} %{ISO8601_TIMEZONE}"),
    ("DATESTAMP_OTHER", "%{DAY} %{SYSLOGTIMESTAMP} %{TZ} %{YEAR}"),
    ("DATESTAMP_EVENTLOG", r"\d{14}"),
    ("HTTPDATE", r"\d\d?/%{MONTH}/\d{4}:%{TIME} %{int}"),
    ("HTTPDERROR_DATE", "%{DAY} %{SYSLOGTIMESTAMP} %{YEAR}"),
    ("SYSLOGTIMESTAMP", r"%{MONTH} +\d\d? %{TIME}"),
    ("CISCOTIMESTAMP", r"%{MONTH} +\d\d? (?:\d{4} )?%{TIME}"),
    // Java
    ("JAVACLASS", r"[[:alpha:]_$][\w$]*(?:\.[[:alpha:]_$][\w$]*)*"),
    ("JAVAMETHOD", r"[[:alpha:]_$][\w$]*|<init>|<clinit>"),
    ("JAVAFILE", r"[\w$. -]+"),
    // Syslog
    ("PROG", r"[^\s\[\]]+"),
    ("SYSLOGPROG", r"%{PROG:program}(?:\[(?<pid>\d+)\])?"),
    ("SYSLOGFACILITY", r"<(?<facility>\d+).(?<priority>\d+)>"),
    ("SYSLOG5424PRI", r"<(?<syslog5424_pri>\d+)>"),
    ("SYSLOG5424SD", r"\[.*?\]+"),
    ("SYSLOG5424PRINTASCII", "[[:graph:]]+"),
    (
        "SYSLOGBASE",
        "%{SYSLOGTIMESTAMP:timestamp}(?: %{SYSLOGFACILITY})? %{IPORHOST:logsource} %{SYSLOGPROG}:",
    ),
    (
        "SYSLOGBASE2",
        concat!(
            "(?:%{TIMESTAMP_ISO8601:timestamp8601}|%{SYSLOGTIMESTAMP:timestamp})",
            "(?: %{SYSLOGFACILITY})? %{IPORHOST:logsource}(?: %{SYSLOGPROG}:)?",
        ),
    ),
    ("SYSLOGLINE", "%{SYSLOGBASE2} %{text:message}"),
    // Access logs
    ("HTTPDUSER", r"[\w.@+-]+"),
    (
        "COMMONAPACHELOG HTTPD_COMMONLOG",
        concat!(
            r"%{IPORHOST:clientip} %{word:ident} %{word:auth} \[%{HTTPDATE:timestamp}\] ",
            r#""(?:(?<verb>\w+) (?<request>(?:[^\s"\\]|\\.)+)(?: HTTP/%{number:httpversion})?|%{quoted:rawrequest})" "#,
            r"(?<response>\d+|-) (?<bytes>\d+|-)",
        ),
    ),
    ("COMBINEDAPACHELOG HTTPD_COMBINEDLOG", r#"%{COMMONAPACHELOG} "%{quoted:referrer}" "%{quoted:agent}""#),
];

/// The suffixes of `%{NUMBER:bytes:int}`. Fields have no types, so they have no effect.
const CONVERSIONS: [&str; 7] = [":int", ":integer", ":long", ":float", ":double", ":boolean", ":string"];

/// The pattern of a Grok type.
pub(super) fn pattern_of(kind: &str, is_exact: bool) -> Option<&'static str> {
    let mut types = exact::TYPES.iter().filter(|_| is_exact).chain(TYPES);

    types.find(|(names, _)| names.split(' ').any(|name| name == kind)).map(|(_, source)| *source)
}

/// Translates the flags at the start of a pattern, and returns the rest too. Grok's `m` makes `.` match line breaks.
pub(super) fn translate_flags(source: &str) -> Option<(String, &str)> {
    let length = source.strip_prefix("(?")?.find(|c: char| !c.is_ascii_alphabetic() && c != '-')?;
    let (flags, rest) = source.split_at(2 + length);

    (rest.starts_with([')', ':']) && !flags.contains('s')).then(|| (flags.replace('m', "s"), rest))
}

/// The name that a search has for `[source][ip]` or `source.ip`, which is `source_ip`.
pub(super) fn field_name(name: &str) -> String {
    let name = CONVERSIONS.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name);
    let path = name.strip_prefix('[').and_then(|path| path.strip_suffix(']')).unwrap_or(name);

    path.replace("][", "_").replace(['.', '-', '@'], "_")
}

/// Rejects a number after `.*`, where Grok uses a look-behind to find the first digit.
pub(super) fn check_position(kind: &str, before: &str) -> Result<(), String> {
    let repeated = before.trim_end_matches(')').strip_suffix(['*', '+']).unwrap_or_default();

    if matches!(kind, "NUMBER" | "BASE10NUM" | "BASE16NUM")
        && repeated.ends_with('.')
        && !repeated.ends_with(r"\.")
    {
        return Err(format!(
            "{kind} would get only the last digit after GREEDYDATA or `.*`; put the separator between them, or use DATA"
        ));
    }
    Ok(())
}

/// What to write instead of unsupported syntax.
pub(super) fn advice(error: &ast::Error) -> Option<&'static str> {
    let text = error.pattern().get(error.span().start.offset..error.span().end.offset)?;

    Some(match (error.kind(), text) {
        (ErrorKind::UnsupportedLookAround, _) => {
            r"look-around is not supported; match the neighboring text itself, or use `\b` or a class such as `[^,]+`"
        }
        (ErrorKind::UnsupportedBackreference, _) | (ErrorKind::EscapeUnrecognized, r"\k" | r"\g") => {
            r#"backreferences are not supported; repeat the group's pattern, or list the cases, as in `"\w+"|'\w+'`"#
        }
        (ErrorKind::FlagUnrecognized, ">") => "atomic groups are not supported; write `(?:` instead of `(?>`",
        (ErrorKind::EscapeUnrecognized, r"\h") => r"`\h` is not supported; write `[0-9A-Fa-f]`",
        (ErrorKind::EscapeUnrecognized, r"\Z") => r"`\Z` is not supported; write `$`",
        (ErrorKind::RepetitionCountDecimalEmpty, _) => {
            r"expected a count after `{`; write `\{` to match a brace"
        }
        _ => return None,
    })
}

/// The offset of the `+` that makes a quantifier possessive in Grok. Our parser reads it as a second repetition.
pub(super) fn find_possessive(expression: &str) -> Option<usize> {
    fn find(node: &Ast) -> Option<usize> {
        match node {
            Ast::Repetition(outer) => match (&outer.op.kind, &*outer.ast) {
                (RepetitionKind::OneOrMore, Ast::Repetition(_)) => Some(outer.op.span.start.offset),
                (_, inner) => find(inner),
            },
            Ast::Group(group) => find(&group.ast),
            Ast::Concat(parts) => parts.asts.iter().find_map(find),
            Ast::Alternation(branches) => branches.asts.iter().find_map(find),
            _ => None,
        }
    }

    find(&ast::parse::Parser::new().parse(expression).ok()?)
}

#[cfg(test)]
mod tests;
