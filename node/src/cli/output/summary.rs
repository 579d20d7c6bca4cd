//! The `summary` format: a line's source, level and message, and then its other fields, as in the web UI.

use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::message;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Deserialize;

use super::fields::{Field, fields_of};
use super::terminal::Destination;
use super::{Labels, Line};

/// Fields that repeat the start of a row. They come last.
const ROUTINE_NAMES: [&str; 10] =
    ["t", "@t", "ts", "time", "timestamp", "@timestamp", "level", "log_level", "lvl", "severity"];
/// The beginnings of the levels that are shown, with their colors. Other levels are left out, so that these stand out.
const LEVELS: [(&str, u8); 7] =
    [("warn", 33), ("err", 31), ("crit", 31), ("alert", 31), ("emerg", 31), ("fatal", 31), ("panic", 31)];
const SOURCE_STYLE: u8 = 36;
const DETAIL_STYLE: u8 = 2;

/// What a node says about a line. It is empty if the server has no summaries.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    text: String,
    detail: String,
    message: String,
    host: String,
    program: String,
    level: String,
    repeated: String,
}

/// The text of a row after its source and level.
#[derive(Default)]
struct Body {
    message: String,
    detail: String,
    /// What goes below the row, such as a stack trace. It is empty, or starts with a line break.
    below: String,
}

impl Summary {
    /// Formats a line. Control characters are escaped even for a pipe, so that no line can forge a row.
    pub(super) fn row(&self, line: &Line, zone: &TimeZone, has_color: bool) -> String {
        let styled = |style: u8, text: &str| -> String {
            let text = Destination::Terminal.row(text);
            if has_color { format!("\x1b[{style}m{text}\x1b[0m") } else { text.into_owned() }
        };
        let Body { message, detail, below } = self.body(&line.text);
        let time = Timestamp::from_nanosecond(line.timestamp.into()).unwrap_or_default();
        let mut row = format!("{:.3} ", time.display_with_offset(zone.to_offset(time)));

        let source = self.source(line);
        if !source.is_empty() {
            row += &format!("{}: ", styled(SOURCE_STYLE, &source));
        }
        if let Some((level, style)) = self.shown_level(&line.labels, &message) {
            row += &format!("{} ", styled(style, &level.to_uppercase()));
        }
        if !self.repeated.is_empty() {
            row += &format!("{}× ", Destination::Terminal.row(&self.repeated));
        }

        row.push_str(&Destination::Terminal.log_entry(&message));
        if !detail.is_empty() {
            row += &format!("  {}", styled(DETAIL_STYLE, &detail));
        }
        row.push_str(&Destination::Terminal.log_entry(&below));
        row
    }

    /// The site, host and service of the stream, and those of the line's header if they differ.
    fn source(&self, line: &Line) -> String {
        let labels: &Labels = &line.labels;
        let host = HOST_LABELS.into_iter().find_map(|name| labels.get(name));
        let service = line.service();
        let mut parts: Vec<&str> = Vec::new();

        for part in [labels.get("site"), host, Some(&self.host), service.as_deref(), Some(&self.program)]
            .into_iter()
            .flatten()
        {
            if !part.is_empty() && !parts.contains(&part) {
                parts.push(part);
            }
        }
        parts.join(" ")
    }

    /// The level and its color, if it is a warning or worse and the message does not start with it.
    fn shown_level(&self, labels: &Labels, message: &str) -> Option<(String, u8)> {
        let mut levels = [Some(self.level.as_str()), labels.get("detected_level"), labels.get("level")]
            .into_iter()
            .flatten();
        let (level, style) = levels.find_map(|level| {
            let level = level.to_ascii_lowercase();
            let (_, style) = LEVELS.into_iter().find(|(start, _)| level.starts_with(*start))?;
            Some((level, style))
        })?;

        let is_repeated = message.get(..level.len()).is_some_and(|start| start.eq_ignore_ascii_case(&level));
        (!is_repeated).then_some((level, style))
    }

    fn body(&self, line: &str) -> Body {
        if !self.text.is_empty() {
            let line = line.trim();
            let end = line.find('\n').filter(|_| !self.text.contains('\n')).unwrap_or(line.len());
            return Body {
                message: self.text.clone(),
                detail: self.detail.clone(),
                below: line[end..].to_owned(),
            };
        }

        // A line with its own colors keeps them.
        let text =
            if self.message.is_empty() || line.contains("\x1b[") { line } else { self.message.as_str() };
        let fields = fields_of(text);
        if fields.is_empty() {
            Body { message: text.to_owned(), ..Body::default() }
        } else {
            Body::of_fields(fields)
        }
    }
}

impl Body {
    fn of_fields(mut fields: Vec<Field>) -> Self {
        let normalized = |name: &str| name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let position = message::FIELDS.into_iter().find_map(|wanted| {
            fields.iter().position(|(name, value)| {
                normalized(name).eq_ignore_ascii_case(wanted) && !value.trim().is_empty()
            })
        });
        let mut message = position.map(|position| fields.remove(position).1);

        let cause = message::CAUSE_FIELDS.into_iter().find_map(|wanted| {
            let position: usize = fields.iter().position(|(name, _)| normalized(name) == wanted)?;
            Some((position, message::cause_of(&fields[position].1)?.to_owned()))
        });
        if let Some((position, cause)) = cause {
            // A stack trace stays below the row.
            if !fields[position].1.trim().contains('\n') {
                fields.remove(position);
            }
            message = Some(match message {
                Some(phrase) if phrase.contains(&cause) => phrase,
                Some(phrase) => format!("{}: {cause}", phrase.trim_end().trim_end_matches(':')),
                None => cause,
            });
        }

        let mut pairs: Vec<String> = Vec::new();
        let mut routine: Vec<String> = Vec::new();
        let mut below = String::new();
        for (name, value) in fields {
            if value.trim().contains('\n') {
                below += &format!("\n{name}: {}", value.trim());
            } else if ROUTINE_NAMES.iter().any(|known| name.eq_ignore_ascii_case(known)) {
                routine.push(pair(&name, &value));
            } else {
                pairs.push(pair(&name, &value));
            }
        }

        let message = message.unwrap_or_else(|| std::mem::take(&mut pairs).join(" "));
        pairs.extend(routine);
        Body { message, detail: pairs.join(" "), below }
    }
}

fn pair(name: &str, value: &str) -> String {
    let needs_quotes = value.is_empty() || value.contains(char::is_whitespace);
    if needs_quotes { format!("{name}={value:?}") } else { format!("{name}={value}") }
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;
    use serde_json::{Value, json};

    use super::{Line, Summary};

    /// The row without its time.
    fn row(labels: Value, text: &str, summary: Value) -> String {
        let line =
            Line { timestamp: 0, labels: serde_json::from_value(labels).unwrap(), text: text.to_owned() };
        let summary: Summary = serde_json::from_value(summary).unwrap();

        summary
            .row(&line, &TimeZone::UTC, false)
            .strip_prefix("1970-01-01T00:00:00.000+00:00 ")
            .unwrap()
            .to_owned()
    }

    #[test]
    fn a_structured_line_starts_with_its_message_without_a_summary_from_the_server() {
        let labels =
            json!({"host": "web-1", "service_name": "shop", "detected_level": "error", "env": "prod"});
        let text =
            r#"{"level":"error","pid":7,"msg":"failed","err":{"message":"no pool","stack":"a\n at b"}}"#;
        let expected =
            "web-1 shop: ERROR failed: no pool  pid=7 level=error\n    | err_stack: a\n    |  at b";

        assert_eq!(row(labels, text, json!({})), expected);
        assert_eq!(row(json!({}), "ts=1 door=3 open=true", json!({})), "door=3 open=true  ts=1");
        assert_eq!(row(json!({"level": "warn"}), "WARN low disk", json!({})), "WARN low disk");
    }

    #[test]
    fn the_summary_of_a_node_replaces_the_line() {
        let labels = json!({"host": "db", "service_name": "unknown_service", "detected_level": "unknown"});
        let header =
            json!({"message": "hello", "host": "db", "program": "sshd", "level": "fatal", "repeated": "3"});
        assert_eq!(row(labels, "raw", header), "db sshd: FATAL 3× hello");

        let format = json!({"text": "502 GET /cart", "detail": "12 B", "matches": [["status", "502"]]});
        assert_eq!(row(json!({}), "raw\nmore\n", format), "502 GET /cart  12 B\n    | more");
    }

    #[test]
    fn no_part_of_a_row_has_control_characters() {
        let text = "a\x1b[2J\nforged";
        let summary = json!({"text": text, "detail": text, "program": text, "repeated": text});
        let rows = [
            row(json!({"host": text, "level": format!("error{text}")}), text, summary),
            row(json!({}), &json!({"msg": text, "stack": text, "b\x07\n": "\x07"}).to_string(), json!({})),
        ];

        for shown in rows {
            assert!(!shown.replace("\n    | ", "").contains(char::is_control), "{shown:?}");
        }
    }
}
