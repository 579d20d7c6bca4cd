//! Counts lines for either pass, and writes the query that selects the lines which were counted for a subject.

use grapevine_logql::ast::{Expr, LabelFilter, LogExpr, MatchOp, Matcher, Stage};
use grapevine_logql::labels::Category;
use grapevine_logql::level::LEVEL_LABEL;
use grapevine_logql::parse::parse_log;
use grapevine_logql::pipeline::{Outcome, Wanted};
use grapevine_logql::print::to_query;
use grapevine_logql::quote::quote;
use grapevine_logql::re2::{Re2, RegexError};
use grapevine_logql::search::is_fields_stage;
use memchr::memmem::Finder;

use super::counts::{Counts, Kind, Period, Subject};
use super::survey::Survey;
use super::tally::Tally;
use super::template::{self, WILDCARD};

/// The fields that hold the message of a structured line, in order of preference.
const MESSAGE_FIELDS: [&str; 8] =
    ["msg", "message", "Message", "MESSAGE", "_message", "_mt", "_m", "short_message"];
/// The last words of the names of fields whose values change without any cause.
const VOLATILE_NAMES: [&str; 10] =
    ["ts", "time", "timestamp", "date", "datetime", "day", "hour", "minute", "pid", "procid"];
/// A longer value is text, and not something to group by.
const VALUE_BYTES_MAX: usize = 200;

/// A log query that also extracts the fields of its lines.
pub(super) fn with_fields(log: &LogExpr) -> LogExpr {
    let mut log = log.clone();
    if !log.stages.iter().any(is_fields_stage) {
        log.stages.push(Stage::LabelFilter(LabelFilter::Text(equal("__fields__", "*"))));
    }
    log
}

pub(super) fn equal(name: &str, value: &str) -> Matcher {
    Matcher { name: name.to_owned(), op: MatchOp::Equal, value: value.to_owned() }
}

impl Subject {
    /// Whether a survey could have this subject. Its name becomes part of a query.
    pub(super) fn is_valid(&self) -> bool {
        is_plain_name(&self.name)
            && (self.kind != Kind::Message
                || self.value.len() <= template::TEMPLATE_BYTES_MAX + WILDCARD.len())
    }

    pub(super) fn reads_field(&self) -> bool {
        self.kind != Kind::Label && !self.name.is_empty()
    }

    /// The query for a message, with line filters for its longer words, so that the skip indexes apply to a field too.
    pub(super) fn indexed_query(&self, log: &LogExpr) -> String {
        let words = self.value.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| word.len() > 3);
        words.fold(self.query(log), |query, word| query + " |= " + &quote(word))
    }

    /// The query for the lines that [`Filter::accepts`].
    pub(super) fn query(&self, log: &LogExpr) -> String {
        let Subject { kind, name, value } = self;
        let mut log = if self.reads_field() { with_fields(log) } else { log.clone() };
        log.selector.extend((*kind == Kind::Label).then(|| equal(name, value)));

        // The usual text is easier to read, but it rounds sizes.
        let usual = Some(log.to_string()).filter(|text| parse_log(text).is_ok_and(|parsed| parsed == log));
        let log = usual.unwrap_or_else(|| to_query(&Expr::Log(log)));

        match kind {
            Kind::Message if name.is_empty() => format!("{log} |~ {}", quote(&template::regex(value))),
            Kind::Message => format!("{log} | {name}=~{}", quote(&template::regex(value))),
            Kind::Field => format!("{log} | {name}={}", quote(value)),
            Kind::Label | Kind::Total => log,
        }
    }
}

/// Recognizes the lines of a subject.
struct Filter {
    subject: Subject,
    /// For a message: its longest literal, which excludes most lines quickly, and its expression.
    message: Option<(Finder<'static>, Re2)>,
}

impl Filter {
    fn new(subject: &Subject) -> Result<Self, RegexError> {
        let mut message = None;
        if subject.kind == Kind::Message {
            let literals = subject.value.split(WILDCARD).flat_map(|text| text.split(' '));
            let longest = literals.max_by_key(|text| text.len()).unwrap_or_default();
            message = Some((Finder::new(longest).into_owned(), Re2::new(&template::regex(&subject.value))?));
        }
        Ok(Filter { subject: subject.clone(), message })
    }

    fn accepts(&self, stream: &[(&str, &str)], line: &Outcome<'_>) -> bool {
        let Subject { kind, name, value } = &self.subject;
        let field = || line.labels.get(name).unwrap_or_default();

        match (&self.message, kind) {
            (Some((literal, regex)), _) => {
                let text = if name.is_empty() { line.line } else { field().as_bytes() };
                literal.find(text).is_some() && regex.is_match(text)
            }
            (None, Kind::Label) => stream.contains(&(name, value)),
            (None, Kind::Field) => field() == value,
            (None, _) => true,
        }
    }
}

/// The counts of one pass over one period. Only one of the two tables is filled.
#[derive(Debug)]
pub(super) struct Tables {
    pub(super) survey: Survey,
    pub(super) tally: Tally,
    template: String,
    matches: Vec<usize>,
    /// The lines since the last call of [`Counter::end_stream`].
    stream_lines: Counts,
}

impl Tables {
    pub(super) fn new(subjects: usize, bytes_max: usize) -> Self {
        Tables {
            survey: Survey::new(bytes_max),
            tally: Tally::new(subjects),
            template: String::new(),
            matches: Vec::new(),
            stream_lines: Counts::default(),
        }
    }
}

/// Counts the given subjects exactly, or surveys all if none is given.
pub(super) struct Counter {
    period: Period,
    filters: Vec<Filter>,
}

impl Counter {
    pub(super) fn new(period: Period, subjects: &[Subject]) -> Result<Self, RegexError> {
        Ok(Counter { period, filters: subjects.iter().map(Filter::new).collect::<Result<_, _>>()? })
    }

    /// The fields that the pipeline must extract.
    pub(super) fn wanted(&self) -> Wanted {
        let subjects = self.filters.iter().map(|filter| &filter.subject);
        let names = subjects.filter(|subject| subject.reads_field()).map(|subject| subject.name.clone());

        if self.filters.is_empty() { Wanted::All } else { Wanted::Only(names.collect()) }
    }

    pub(super) fn add(
        &self,
        stream: &[(&str, &str)],
        timestamp: i64,
        line: &Outcome<'_>,
        tables: &mut Tables,
    ) {
        let bucket = self.period.bucket(timestamp);
        if self.filters.is_empty() {
            return survey_line(line, bucket, tables);
        }

        tables.matches.clear();
        tables.matches.extend((0..self.filters.len()).filter(|at| self.filters[*at].accepts(stream, line)));
        tables.tally.add_line(&tables.matches, timestamp, bucket);
    }

    /// Counts the labels of the lines that were added since the last call.
    pub(super) fn end_stream(stream: &[(&str, &str)], tables: &mut Tables) {
        let lines = std::mem::take(&mut tables.stream_lines);
        if lines.total() == 0 {
            return;
        }

        tables.survey.add(Kind::Total, "", "", &lines);
        for (name, value) in stream.iter().filter(|(name, _)| is_plain_name(name)) {
            tables.survey.add(Kind::Label, name, value, &lines);
        }
    }
}

fn survey_line(line: &Outcome<'_>, bucket: usize, tables: &mut Tables) {
    let has_errors = matches!(line.labels.get(LEVEL_LABEL), Some("error" | "critical" | "fatal"));
    let mut one = Counts { has_errors, ..Counts::default() };
    one.buckets[bucket] = 1;
    tables.stream_lines.add(&one);

    let field =
        |name| line.labels.get(name).filter(|text| !text.is_empty()).map(|text| (name, text.as_bytes()));
    let (message_name, message) = MESSAGE_FIELDS.into_iter().find_map(field).unwrap_or(("", line.line));
    template::write(message, &mut tables.template);
    tables.survey.add(Kind::Message, message_name, &tables.template, &one);

    for label in line.labels.visible().filter(|label| label.category != Category::Stream) {
        if label.name != message_name && is_comparable(label.name, label.value) {
            tables.survey.add(Kind::Field, label.name, label.value, &one);
        }
    }
}

fn is_comparable(name: &str, value: &str) -> bool {
    let last_word = name.rsplit('_').next().unwrap_or(name);

    (1..=VALUE_BYTES_MAX).contains(&value.len())
        && is_plain_name(name)
        && !VOLATILE_NAMES.iter().any(|volatile| volatile.eq_ignore_ascii_case(last_word))
        && crate::patterns::timestamp::length(value.as_bytes()).is_none()
}

fn is_plain_name(name: &str) -> bool {
    name.len() <= VALUE_BYTES_MAX
        && !name.starts_with("__")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
