//! Silences, which suppress notifications for matching alerts for a time. They use Alertmanager's semantics and API.

use bincode::{Decode, Encode};
use grapevine_logql::ast::{MatchOp, Matcher as Parsed};
use grapevine_logql::quote::unquote;
use grapevine_logql::re2::Re2;
use grapevine_logql::regex_cost::{self, QUERY_REGEX_BYTES_MAX};
use serde::{Deserialize, Serialize};

use crate::Labels;

/// The maximum number of matchers in a list. Each is compared with every alert.
const MATCHERS_MAX: usize = 1000;

/// A label matcher. A silence applies only if all its matchers match.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "camelCase")]
pub struct Matcher {
    /// The label name.
    pub name: String,
    /// The value or regular expression to compare with.
    pub value: String,
    /// Whether `value` is a regular expression for the whole label.
    pub is_regex: bool,
    /// False if the matcher is negated.
    #[serde(default = "yes")]
    pub is_equal: bool,
}

fn yes() -> bool {
    true
}

impl Matcher {
    /// Whether a label set matches. A missing label counts as empty.
    pub fn fits(&self, labels: &Labels) -> bool {
        self.compile()(labels)
    }

    /// Returns [`Self::fits`] as a function that compiles the regular expression only once.
    pub fn compile(&self) -> impl Fn(&Labels) -> bool {
        let regex = self.is_regex.then(|| Re2::anchored(&self.value));
        move |labels| {
            let value = labels.get(&self.name).map_or("", String::as_str);
            let same = match &regex {
                // An invalid expression was rejected when the matcher was created.
                Some(regex) => regex.as_ref().is_ok_and(|regex| regex.is_match(value.as_bytes())),
                None => self.value == value,
            };
            same == self.is_equal
        }
    }

    /// Parses a list of matchers in Alertmanager's syntax, such as `{a="b", c!~d.*}`. Braces and quotes are optional.
    ///
    /// # Errors
    /// The syntax or a regular expression is invalid.
    pub fn read_all(text: &str) -> Result<Vec<Self>, String> {
        let text = text.trim();
        parse_list(text).and_then(checked).map_err(|error| invalid(text, &error))
    }

    /// Parses the `filter` parameters of Alertmanager's API. Each is one matcher, whose unquoted value may contain commas,
    /// or a list.
    ///
    /// # Errors
    /// As [`Self::read_all`].
    pub fn read_filters<'a>(filters: impl Iterator<Item = &'a str>) -> Result<Vec<Self>, String> {
        let mut matchers = Vec::new();
        for text in filters.map(str::trim) {
            match parse_matcher(text, false) {
                Ok((matcher, "")) => matchers.push(matcher),
                _ => matchers.extend(parse_list(text).map_err(|error| invalid(text, &error))?),
            }
        }
        checked(matchers)
    }
}

fn invalid(text: &str, error: &str) -> String {
    format!("invalid label matchers `{text}`: {error}; write them like `alertname=\"A\", app=~\"shop.*\"`")
}

/// Checks the number of matchers and their regular expressions.
fn checked(matchers: Vec<Matcher>) -> Result<Vec<Matcher>, String> {
    if matchers.len() > MATCHERS_MAX {
        return Err(format!("there are more than {MATCHERS_MAX} matchers"));
    }
    let mut bytes = 0_usize;
    for Matcher { value, .. } in matchers.iter().filter(|matcher| matcher.is_regex) {
        bytes = bytes.saturating_add(regex_cost::of_string(value));
        if bytes > QUERY_REGEX_BYTES_MAX {
            return Err("the regular expressions are too large".into());
        }
        Re2::anchored(value).map_err(|error| format!("invalid regular expression `{value}`: {error}"))?;
    }
    Ok(matchers)
}

fn parse_list(text: &str) -> Result<Vec<Matcher>, String> {
    let mut rest = match text.strip_prefix('{') {
        Some(inner) => inner.strip_suffix('}').ok_or("expected `}` at the end")?.trim(),
        None => text,
    };
    let mut matchers = Vec::new();
    while !rest.is_empty() {
        let (matcher, after) = parse_matcher(rest, true)?;
        matchers.push(matcher);
        rest = match after.strip_prefix(',') {
            Some(next) => next.trim_start(),
            None if after.is_empty() => after,
            None => return Err(format!("expected a comma before `{after}`")),
        };
    }
    Ok(matchers)
}

/// Parses the matcher at the start of `text` and returns the text after it. In a list, a comma ends an unquoted value.
fn parse_matcher(text: &str, in_list: bool) -> Result<(Matcher, &str), String> {
    let (name, rest) = match quoted(text)? {
        Some(found) => found,
        None => {
            let end = text.find(|c: char| c.is_whitespace() || "{}!=~,\\\"'`".contains(c));
            let (name, rest) = text.split_at(end.unwrap_or(text.len()));
            (name.to_owned(), rest)
        }
    };
    if name.is_empty() {
        return Err("expected a label name".into());
    }
    let operators = [("=~", true, true), ("!~", true, false), ("!=", false, false), ("=", false, true)];
    let (rest, is_regex, is_equal) = operators
        .into_iter()
        .find_map(|(sign, is_regex, is_equal)| {
            Some((rest.trim_start().strip_prefix(sign)?, is_regex, is_equal))
        })
        .ok_or_else(|| format!("expected `=`, `!=`, `=~` or `!~` after `{name}`"))?;
    let rest = rest.trim_start();
    let (value, rest) = match quoted(rest)? {
        Some(found) => found,
        None => {
            let (value, rest) = rest.split_at(rest.find(',').filter(|_| in_list).unwrap_or(rest.len()));
            if find_unescaped(value, '"').is_some() {
                return Err(format!("unexpected quote in the value of `{name}`"));
            }
            if value.starts_with(['“', '”', '„', '‘', '’', '‚', '«', '»']) {
                return Err(format!("the value of `{name}` has typographic quotes; use straight ones (\")"));
            }
            let is_matcher = |word: &str| word.contains('=') || word.contains("!~");
            if in_list && (value.starts_with('=') || value.split_whitespace().skip(1).any(is_matcher)) {
                return Err(format!(
                    "the value of `{name}` contains an operator; write one `=`, put a comma between matchers, or quote the value"
                ));
            }
            (unescape(value.trim_end()), rest)
        }
    };
    Ok((Matcher { name, value, is_regex, is_equal }, rest.trim_start()))
}

/// If `text` starts with a string in double quotes or backticks, returns its value and the text after it.
fn quoted(text: &str) -> Result<Option<(String, &str)>, &'static str> {
    const UNCLOSED: &str = "a closing quote is missing";
    if let Some(inner) = text.strip_prefix('`') {
        let (value, rest) = inner.split_once('`').ok_or(UNCLOSED)?;
        return Ok(Some((value.to_owned(), rest)));
    }
    let Some(inner) = text.strip_prefix('"') else { return Ok(None) };
    let end = find_unescaped(inner, '"').ok_or(UNCLOSED)?;
    let as_in_go = unquote(&text[..end + 2]).and_then(|bytes| String::from_utf8(bytes).ok());
    Ok(Some((as_in_go.unwrap_or_else(|| unescape(&inner[..end])), &inner[end + 1..])))
}

fn find_unescaped(text: &str, wanted: char) -> Option<usize> {
    let mut is_escaped = false;
    text.find(|c| {
        let is_found = c == wanted && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_found
    })
}

/// Alertmanager's classic escapes are `\n`, `\"` and `\\`. Any other backslash is literal, as in `\d+`.
fn unescape(text: &str) -> String {
    let parts = text.split(r"\\").map(|part| part.replace(r"\n", "\n").replace("\\\"", "\""));
    parts.collect::<Vec<_>>().join("\\")
}

impl From<Parsed> for Matcher {
    fn from(parsed: Parsed) -> Self {
        Matcher {
            is_regex: matches!(parsed.op, MatchOp::Regex | MatchOp::NotRegex),
            is_equal: matches!(parsed.op, MatchOp::Equal | MatchOp::Regex),
            name: parsed.name,
            value: parsed.value,
        }
    }
}

/// Suppresses notifications for matching alerts during a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Silence {
    /// The matchers, all of which must match.
    pub matchers: Vec<Matcher>,
    /// The start time, ns.
    pub starts_at: i64,
    /// The end time, ns. Expiring the silence early changes it.
    pub ends_at: i64,
    /// The author.
    pub created_by: String,
    /// The reason for the silence.
    pub comment: String,
}

impl Silence {
    /// Whether it silences an alert with these labels at the time `now` (ns).
    pub fn silences(&self, labels: &Labels, now: i64) -> bool {
        (self.starts_at..self.ends_at).contains(&now)
            && !self.matchers.is_empty()
            && self.matchers.iter().all(|matcher| matcher.fits(labels))
    }

    /// Validates the silence.
    ///
    /// # Errors
    /// The time range is empty, all matchers match the empty string, or a regular expression is invalid.
    pub fn check(&self) -> Result<(), String> {
        if self.ends_at <= self.starts_at {
            return Err("start time must be before end time".into());
        }
        if self.matchers.iter().all(|matcher| matcher.fits(&Labels::new())) {
            return Err("at least one matcher must not match the empty string".into());
        }
        let wrong =
            self.matchers.iter().find(|matcher| matcher.is_regex && Re2::anchored(&matcher.value).is_err());
        match wrong {
            Some(matcher) => Err(format!("invalid regular expression `{}`", matcher.value)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Matcher, Silence};
    use crate::Labels;

    #[test]
    fn a_silence_matches_alerts_that_satisfy_all_its_matchers() {
        let labels = Labels::from([("alertname".into(), "A".into()), ("app".into(), "shop-1".into())]);
        let silence = |text: &str| Silence {
            matchers: Matcher::read_all(text).unwrap(),
            starts_at: 10,
            ends_at: 20,
            ..Silence::default()
        };
        for (text, fits) in [
            (r#"alertname="A""#, true),
            (r#"{alertname="A", app=~"shop.*"}"#, true),
            (r#"alertname="A", app=~"shop""#, false),
            (r#"alertname="A", team!="x""#, true),
            (r#"alertname="A", app!~"shop.*""#, false),
        ] {
            let silence = silence(text);
            assert_eq!(silence.check(), Ok(()));
            let when = [9, 10, 19, 20].map(|now| silence.silences(&labels, now));
            assert_eq!(when, [false, fits, fits, false], "{text}");
        }
        let other = Matcher { name: "a".into(), value: "b".into(), is_regex: false, is_equal: false };
        let nearly_all = Silence { matchers: vec![other], ..silence(r#"a="b""#) };
        assert!(nearly_all.check().is_err());
        assert!(Silence { ends_at: 5, ..silence(r#"a="b""#) }.check().is_err());
        assert!(Matcher::read_all("a").is_err() && Matcher::read_all(r#"{a="b"} |= "c""#).is_err());
    }

    #[test]
    fn matchers_are_parsed_as_in_alertmanager() {
        let shown = |matchers: Vec<Matcher>| {
            let sign =
                |m: &Matcher| ["!=", "=", "!~", "=~"][2 * usize::from(m.is_regex) + usize::from(m.is_equal)];
            matchers.iter().map(|m| format!("<{}{}{}>", m.name, sign(m), m.value)).collect::<String>()
        };
        for (text, expected) in [
            (r#"severity!="info""#, "<severity!=info>"),
            (r#"{ a = b c , d!~e.*, f="", g=,}"#, "<a=b c><d!~e.*><f=><g=>"),
            (r#"a=~"\d+,\"", b=~`\w`, "c.d"="\u00e9\\""#, r#"<a=~\d+,"><b=~\w><c.d=é\>"#),
            ("a=~b{2}", "<a=~b{2}>"),
            ("{}", ""),
        ] {
            assert_eq!(Matcher::read_all(text).map(shown).as_deref(), Ok(expected), "{text}");
        }
        for text in ["=a", "a~b", r#"a=="b""#, r#"a="b"#, r#"a="b" c="d""#, "{a=b", "a=~(", "a=b,,", "a=\"\\"]
        {
            assert!(Matcher::read_all(text).is_err(), "{text}");
        }
        for text in ["severity==critical", "severity=critical team=ops", "a=b and c != d"] {
            assert!(Matcher::read_all(text).unwrap_err().contains("contains an operator"), "{text}");
        }
        assert_eq!(
            Matcher::read_all("a=disk full,b=/?q=1").map(shown).as_deref(),
            Ok("<a=disk full><b=/?q=1>")
        );
        assert!(Matcher::read_all("a=“b”").unwrap_err().to_string().contains("typographic quotes"));
        assert_eq!(Matcher::read_all(r#"a="“b”",c=d’s"#).map(shown).as_deref(), Ok("<a=“b”><c=d’s>"));
        let filters = Matcher::read_filters(["a=~b{1,2}", r#"c="d",e="f""#, "{g=h}"].into_iter());
        assert_eq!(shown(filters.unwrap()), "<a=~b{1,2}><c=d><e=f><g=h>");
    }
}
