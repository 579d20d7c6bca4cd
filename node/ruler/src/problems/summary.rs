//! The summary of a time range, which fits on the screen of a phone.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::{Error, Problem};
use crate::{cut, evidence};

/// The maximum number of rows in a section, and the size of a row.
const ROWS_MAX: usize = 5;
const ROW_BYTES_MAX: usize = 140;
/// The number of standing errors that are listed.
const STANDING_MAX: usize = 3;

/// What happened in a time range.
#[derive(Debug, Default)]
pub struct Summary {
    /// Its start and its exclusive end, ns.
    pub range: (i64, i64),
    /// The problems of services that were open at some time in it, each with what its cause says.
    pub problems: Vec<(Problem, String)>,
    /// The open problems of hosts, nodes and receivers.
    pub others: Vec<String>,
    /// The errors that belong to no problem.
    pub errors: Vec<Error>,
    /// The host of each reboot.
    pub reboots: Vec<String>,
    /// Why it may be incomplete.
    pub warnings: Vec<String>,
}

impl Summary {
    /// Whether anything has happened that the previous summary could not have said. Standing errors are no news.
    pub fn has_news(&self) -> bool {
        let (start, end) = self.range;
        let has_changed =
            |problem: &Problem| problem.span().1.max(problem.end(end).unwrap_or(i64::MIN)) >= start;

        self.problems.iter().any(|(problem, _)| has_changed(problem))
            || self.errors.iter().any(|error| error.is_new)
            || !(self.others.is_empty() && self.reboots.is_empty() && self.warnings.is_empty())
    }

    /// One line with the numbers.
    pub fn title(&self) -> String {
        let open: usize = self.problems(true).count() + self.others.len();
        let new: usize = self.errors.iter().filter(|error| error.is_new).count();
        let counts = [
            (open, "open problem"),
            (self.problems(false).count(), "ended problem"),
            (new, "new error"),
            (self.reboots.len(), "reboot"),
        ];
        let parts = Vec::from_iter(
            counts
                .into_iter()
                .filter(|(count, _)| *count > 0)
                .map(|(count, noun)| counted(count as u64, noun)),
        );

        match (parts.is_empty(), self.warnings.is_empty()) {
            (true, true) => "Summary: no problems".to_owned(),
            (true, false) => "Summary: some logs could not be read".to_owned(),
            (false, _) => format!("Summary: {}", parts.join(", ")),
        }
    }

    /// The sections, with times in a zone.
    pub fn text(&self, zone: &TimeZone) -> String {
        let time = |at: i64| {
            Timestamp::from_nanosecond(at.into())
                .unwrap_or_default()
                .to_zoned_datetime(zone.clone())
                .strftime("%b %-d %H:%M")
                .to_string()
        };
        let row = |(problem, cause): &(Problem, String)| {
            format!("{} {}: {cause}", time(problem.span().0), place(problem.service(), &problem.hosts()))
        };

        let mut standing = Vec::from_iter(self.errors.iter().filter(|error| !error.is_new));
        standing.sort_by_key(|error| Reverse(error.count));
        let standing = standing
            .into_iter()
            .take(STANDING_MAX)
            .map(|error| format!("{}× {}: {}", error.count, error.service, error.message));

        [
            format!("From {} to {}\n", time(self.range.0), time(self.range.1)),
            section(
                "Open problems",
                self.others.iter().cloned().chain(self.problems(true).map(row)).collect(),
            ),
            section("Ended problems", self.problems(false).map(row).collect()),
            section("New errors", self.new_errors()),
            section("Most frequent other errors", standing.collect()),
            section("Reboots", self.rebooted()),
            section("Warnings", self.warnings.clone()),
        ]
        .concat()
    }

    fn problems(&self, is_open: bool) -> impl Iterator<Item = &(Problem, String)> {
        self.problems.iter().filter(move |(problem, _)| problem.end(self.range.1).is_none() == is_open)
    }

    /// One row for each service, with its most frequent new error.
    fn new_errors(&self) -> Vec<String> {
        let mut by_service: BTreeMap<&str, Vec<&Error>> = BTreeMap::new();
        self.errors
            .iter()
            .filter(|error| error.is_new)
            .for_each(|error| by_service.entry(&error.service).or_default().push(error));

        let mut services = Vec::from_iter(by_service.into_values());
        services.iter_mut().for_each(|errors| errors.sort_by_key(|error| Reverse(error.count)));
        services.sort_by_key(|errors| Reverse(errors[0].count));

        let row = |errors: &Vec<&Error>| {
            let more: String =
                if errors.len() > 1 { format!(" ({} new)", errors.len()) } else { String::new() };
            format!("{}{more}: {}", place(&errors[0].service, &errors[0].hosts), errors[0].message)
        };
        services.iter().map(row).collect()
    }

    fn rebooted(&self) -> Vec<String> {
        let mut hosts: BTreeMap<&String, u64> = BTreeMap::new();
        self.reboots.iter().for_each(|host| *hosts.entry(host).or_default() += 1);

        hosts
            .into_iter()
            .map(|(host, count)| if count > 1 { format!("{host}, {count} times") } else { host.clone() })
            .collect()
    }
}

/// Where something has happened.
pub(crate) fn place(service: &str, hosts: &[String]) -> String {
    match hosts {
        [] => service.to_owned(),
        [host] => format!("{host} {service}"),
        [host, others @ ..] => format!("{host} +{} {service}", others.len()),
    }
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn section(title: &str, rows: Vec<String>) -> String {
    if rows.is_empty() {
        return String::new();
    }

    let more =
        rows.len().checked_sub(ROWS_MAX).filter(|more| *more > 0).map(|more| format!("and {more} more"));
    let shown = rows.into_iter().take(ROWS_MAX).chain(more);

    format!("{title}:\n")
        + &String::from_iter(
            shown.map(|row| format!("- {}\n", cut(&evidence::line(0, row.as_bytes()).text, ROW_BYTES_MAX))),
        )
}
