//! The lines of a row, as a query and as search terms.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_logql::ast::{Expr, LogExpr, MatchOp, Matcher, Stage};
use grapevine_logql::message::{ANY_END, Template};
use grapevine_logql::parse::parse_log;
use grapevine_logql::print::to_query;
use grapevine_logql::quote::quote;
use grapevine_logql::search;
use grapevine_logql::service::{SERVICE_LABEL as DERIVED_LABEL, stored_names_pattern};

use super::by_host::{ByHost, Host};
use super::counts::Series;
use super::table::{SERVICE_LABEL, Source};
use super::vocabulary::names_program;
use crate::formats::rewrite::search_stage;
use crate::view::labels::SITE_LABEL;

/// The maximum number of hosts that a query names.
pub(super) const HOSTS_MAX: usize = 20;
/// With longer names in all, a selector has all streams instead of naming some.
const NAMES_BYTES_MAX: usize = 4 << 10;
/// The maximum number of messages with a code that the query of a row excludes.
const CODES_MAX: usize = 64;

/// The streams of a service on some of its hosts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) service: String,
    /// Whether no selector can select the service, so that a search term must.
    pub(crate) is_derived: bool,
    pub(crate) site: String,
    pub(crate) host_label: String,
    /// They select the service on all hosts.
    pub(crate) matchers: Vec<Matcher>,
    /// The hosts that have the lines.
    pub(crate) hosts: BTreeSet<Host>,
    /// Whether other hosts are excluded.
    pub(crate) names_hosts: bool,
    /// The messages of the service that [are refined](is_refined). The term for a more general message selects their lines too.
    pub(crate) clauses: Arc<BTreeSet<String>>,
}

impl Scope {
    pub(super) fn on_hosts(&self, hosts: &[&Host]) -> Scope {
        assert!((1..=HOSTS_MAX).contains(&hosts.len()));

        let hosts = hosts.iter().copied().cloned().collect();
        Scope { hosts, names_hosts: !self.host_label.is_empty(), ..self.clone() }
    }

    pub(super) fn on_all_hosts(&self, hosts: &ByHost, has_lines: impl Fn(&Series) -> bool) -> Scope {
        let hosts = hosts.iter().filter(|(_, series)| has_lines(series)).map(|(host, _)| host.clone());
        Scope { hosts: hosts.collect(), names_hosts: false, ..self.clone() }
    }

    /// The label that has the name of the service.
    pub(super) fn service_label(&self) -> &'static str {
        if self.is_derived { DERIVED_LABEL } else { SERVICE_LABEL }
    }

    pub(super) fn includes(&self, host: &str) -> bool {
        !self.names_hosts || self.hosts.contains(host)
    }

    pub(super) fn has_source(&self, Source { service, host }: &Source) -> bool {
        (&service.name, &service.site, &service.host_label) == (&self.service, &self.site, &self.host_label)
            && self.includes(host)
    }

    /// Whether both have lines of one service on one host.
    pub(super) fn overlaps(&self, other: &Scope) -> bool {
        (&self.service, &self.site) == (&other.service, &other.site) && !self.hosts.is_disjoint(&other.hosts)
    }

    pub(super) fn sum(&self, hosts: &ByHost) -> Series {
        Series::sum(hosts.iter().filter(|(host, _)| self.includes(host)).map(|(_, series)| series))
    }

    /// The terms for exactly the lines of a template.
    fn message_terms(&self, template: &str) -> String {
        let with_cause =
            Template::new(&format!("{}: {ANY_END}", template.strip_suffix(':').unwrap_or(template)));
        let start: &str = template.split('<').next().unwrap_or_default();
        let similar = self.clauses.range(start.to_owned()..).take_while(|text| text.starts_with(start));
        let mut terms: String = message_terms(template, similar.clone().any(|text| with_cause.matches(text)));

        let own = Template::new(template);
        for text in similar.filter(|text| own.ignores_codes_of(text)).take(CODES_MAX) {
            terms += &format!(" -log_pattern={}", phrase(text));
        }
        terms
    }

    fn host_matcher(&self) -> Option<Matcher> {
        let first = self.hosts.first().filter(|_| self.names_hosts)?;
        if self.hosts.len() == 1 {
            return Some(equal(&self.host_label, first));
        }

        Some(one_of(&self.host_label, self.hosts.iter().map(|host| &**host)))
    }
}

/// Some lines within a scope.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Subject {
    /// All of them.
    Source,
    Message(String),
    /// The errors among the lines of a message.
    Errors(String),
    Label {
        name: String,
        value: String,
    },
    Field {
        name: String,
        value: String,
    },
    /// The lines in which a number is at least `limit`. On average, it is `factor` times as high as in the baseline.
    AtLeast {
        name: String,
        limit: String,
        factor: f64,
    },
}

impl Subject {
    fn term(&self, scope: &Scope) -> Option<String> {
        match self {
            Subject::Source => None,
            Subject::Message(template) => Some(scope.message_terms(template)),
            Subject::Errors(template) => Some(format!("{} level>=error", scope.message_terms(template))),
            Subject::Label { name, value } | Subject::Field { name, value } => Some(term(name, value)),
            Subject::AtLeast { name, limit, .. } => Some(format!("{name}>={limit}")),
        }
    }

    /// The terms that narrow a search to the lines. Unlike a selector, they ignore case and also match fields.
    pub(crate) fn terms(&self, scope: &Scope) -> String {
        let service: &str = if scope.is_derived { DERIVED_LABEL } else { "service" };
        let labels = [(SITE_LABEL, &scope.site), (service, &scope.service)].into_iter();
        let mut terms =
            Vec::from_iter(labels.filter(|label| !label.1.is_empty()).map(|(name, value)| term(name, value)));

        if scope.names_hosts {
            let hosts =
                Vec::from_iter(scope.hosts.iter().map(|host| term(&scope.host_label, host))).join(" OR ");
            terms.push(if scope.hosts.len() > 1 { format!("({hosts})") } else { hosts });
        }
        terms.extend(self.term(scope));
        terms.join(" ")
    }

    /// The query for exactly the lines.
    pub(crate) fn query(&self, scope: &Scope, log: &LogExpr) -> String {
        let mut log = log.clone();
        if !scope.service.is_empty() && !scope.is_derived {
            log.selector.retain(|matcher| matcher.name != SERVICE_LABEL);
        }
        log.selector.extend(scope.matchers.iter().cloned().chain(scope.host_matcher()));

        // A search does not see the labels that a parser extracts.
        let has_parser =
            log.stages.iter().any(|stage| !matches!(stage, Stage::LabelFilter(_) | Stage::LineFilter(_)));
        let mut filter = String::new();
        let mut terms = Vec::from_iter(scope.is_derived.then(|| term(DERIVED_LABEL, &scope.service)));
        match self {
            Subject::Source => {}
            Subject::Label { name, value } => log.selector.push(equal(name, value)),
            Subject::Field { name, value } if has_parser => {
                filter = format!(r#" | __fields__="*" | {name}={}"#, quote(value))
            }
            Subject::AtLeast { name, limit, .. } if has_parser => {
                filter = format!(r#" | __fields__="*" | {name}>={limit} | __error__="""#);
            }
            _ => terms.extend(self.term(scope)),
        }
        if !terms.is_empty() {
            log.stages.retain(|stage| search::text_of(stage) != Some(""));
            log.stages.insert(0, search_stage(&terms.join(" ")));
        }

        // The usual text is easier to read, but it rounds sizes. The check leaves out the selector, whose patterns are costly.
        let stages = LogExpr { selector: vec![equal(SERVICE_LABEL, "any")], stages: log.stages.clone() };
        let is_exact: bool = parse_log(&stages.to_string()).is_ok_and(|parsed| parsed == stages);

        (if is_exact { log.to_string() } else { to_query(&Expr::Log(log)) }) + &filter
    }
}

/// Whether a message may have a cause or an error code.
pub(crate) fn is_refined(message: &str) -> bool {
    message.contains(": ") || message.contains(|c: char| c.is_ascii_digit())
}

/// The search terms for a message. If other lines add a cause to it, they must be excluded.
pub(crate) fn message_terms(template: &str, excludes_causes: bool) -> String {
    let term: String = format!("log_pattern={}", phrase(template));
    if !excludes_causes {
        return term;
    }

    format!("{term} -log_pattern={}", phrase(&format!("{template}{ANY_END}")))
}

/// The queries in whose lines a cause can be found, the widest first: all programs of the query's hosts, or only its own streams.
/// Of its filters they keep those that exclude something, so a hidden message stays hidden.
pub fn wider_queries(log: &LogExpr) -> [LogExpr; 2] {
    let terms = Vec::from_iter(log.stages.iter().filter_map(search::text_of).flat_map(search::exclusions));
    let own = LogExpr { selector: log.selector.clone(), stages: vec![search_stage(&terms.join(" "))] };

    let mut wide: LogExpr = own.clone();
    wide.selector.retain(|matcher| {
        !names_program(&matcher.name) || matches!(matcher.op, MatchOp::NotEqual | MatchOp::NotRegex)
    });
    if wide.selector.len() < own.selector.len() {
        wide.selector.push(all_services());
    }
    [wide, own]
}

/// A query with the formats and levels of a search, which the queries of its rows have too.
pub(crate) fn as_search(mut log: LogExpr) -> LogExpr {
    if log.stages.iter().all(|stage| search::text_of(stage).is_none()) {
        log.stages.insert(0, search_stage(""));
    }
    log
}

pub(crate) fn all_services() -> Matcher {
    Matcher { op: MatchOp::Regex, ..equal(SERVICE_LABEL, ".+") }
}

/// Parses a query of [`Subject::query`]. Its matcher for all services becomes one that needs no regular expression.
pub(crate) fn parse_row_query(query: &str) -> Option<LogExpr> {
    let rest: Option<&str> = query.strip_prefix(r#"{service_name=~".+""#);

    parse_log(&rest.map_or_else(|| query.to_owned(), |rest| format!(r#"{{service_name!=""{rest}"#))).ok()
}

pub(crate) fn equal(name: &str, value: &str) -> Matcher {
    Matcher { name: name.to_owned(), op: MatchOp::Equal, value: value.to_owned() }
}

/// Selects at least the streams of these services, given whether any of them is derived. Without names, it selects all.
pub fn streams_of(services: &[String], has_derived: bool) -> Matcher {
    if !has_derived {
        return any_of(SERVICE_LABEL, services);
    }

    let names: Matcher = pattern_of(SERVICE_LABEL, services);
    Matcher { value: stored_names_pattern(&names.value), ..names }
}

/// Selects at least the streams in which a label has one of these values. Without values, it selects all.
pub fn any_of(label: &str, values: &[String]) -> Matcher {
    match values {
        [value] => equal(label, value),
        _ => pattern_of(label, values),
    }
}

fn pattern_of(label: &str, values: &[String]) -> Matcher {
    if values.is_empty() || values.iter().map(|value| value.len() + 1).sum::<usize>() > NAMES_BYTES_MAX {
        return Matcher { op: MatchOp::Regex, ..equal(label, "(?s:.*)") };
    }

    one_of(label, values.iter().map(String::as_str))
}

fn one_of<'a>(name: &str, values: impl Iterator<Item = &'a str>) -> Matcher {
    let escape = |c: char| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]);
    let values = Vec::from_iter(values.map(|value| String::from_iter(value.chars().flat_map(escape))));

    Matcher { op: MatchOp::Regex, ..equal(name, &values.join("|")) }
}

fn term(name: &str, value: &str) -> String {
    let is_plain = value.starts_with(|c: char| c.is_ascii_alphanumeric())
        && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));

    format!("{name}={}", if is_plain { value.to_owned() } else { phrase(value) })
}

/// In a search, only the backslashes directly before a quote are escapes.
fn phrase(text: &str) -> String {
    let parts = text.split('"').map(|part| [part, &part[part.trim_end_matches('\\').len()..]].concat());
    format!("\"{}\"", Vec::from_iter(parts).join("\\\""))
}
