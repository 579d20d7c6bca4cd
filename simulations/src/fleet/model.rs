//! The model of one site: all its lines, and which of them a query at the hub must or may return.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::query::{ERROR, Kind, Query, Response};
use crate::invariant::Invariant::{Completeness, NoDuplicates, NoInventedLines};
use crate::workload::Entry;

/// A line, with the simulated times of the events in its life.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) app: String,
    /// Its text ends with `=` and its index in the model.
    pub(super) entry: Entry,
    matches_rule: bool,
    acknowledged: Option<Duration>,
    /// When a query first returned the hub's copy.
    copied: Option<Duration>,
    /// When the site lost its disks.
    wiped: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) lines: Vec<Line>,
}

impl Model {
    /// Adds a line that is about to be pushed.
    pub(super) fn add(&mut self, app: String, entry: Entry, matches_rule: bool) {
        self.lines.push(Line { app, entry, matches_rule, acknowledged: None, copied: None, wiped: None });
    }

    pub(super) fn acknowledge(&mut self, lines: Range<usize>, now: Duration) {
        self.lines[lines].iter_mut().for_each(|line| line.acknowledged = Some(now));
    }

    pub(super) fn wipe(&mut self, now: Duration) {
        self.lines.iter_mut().for_each(|line| line.wiped = Some(now));
    }

    /// Records that the hub has returned its copies of these lines.
    pub(super) fn confirm_copies(&mut self, lines: &BTreeSet<usize>, now: Duration) {
        lines.iter().for_each(|line| _ = self.lines[*line].copied.get_or_insert(now));
    }

    /// The number of lines that are known to be at the hub.
    pub(super) fn copies(&self) -> u64 {
        self.lines.iter().filter(|line| line.copied.is_some()).count() as u64
    }

    /// The lines that the site must forward, and that are not known to be at the hub.
    pub(super) fn backlog(&self) -> impl Iterator<Item = &Line> {
        self.lines.iter().filter(|line| line.matches_rule && line.wiped.is_none() && line.copied.is_none())
    }

    /// Checks the site's part of the response to a query that began at `began`. Returns the indexes of its lines.
    pub(super) fn check(
        &self,
        site: &str,
        query: &Query,
        began: Duration,
        response: &Response,
    ) -> Result<BTreeSet<usize>> {
        let is_earlier = |event: Option<Duration>| event.is_some_and(|at| at <= began);
        let is_possible = |line: &Line| {
            // A push that was in flight during a wipe may have reached the new disk.
            let is_gone =
                is_earlier(line.wiped) && line.acknowledged.is_some() && line.acknowledged < line.wiped;
            query.time.contains(&line.entry.timestamp)
                && (!query.only_errors || line.entry.line.contains(ERROR))
                && (line.matches_rule || !(query.only_copies || is_gone))
        };
        let is_named = response.warning_about(site).is_some();
        let has_originals = !query.only_copies && !is_named;
        let has_copies = response.hub_warning().is_none() && (!is_named || response.is_absent(site));
        let cutoff = response.cutoff(query);
        let is_required = |line: &Line| {
            let is_at_site = is_earlier(line.acknowledged) && line.wiped.is_none();
            is_possible(line)
                && Some(line.entry.timestamp) > cutoff
                && ((has_originals && is_at_site) || (has_copies && is_earlier(line.copied)))
        };
        if let Kind::Lines(_) = query.kind {
            let entries = response.lines.get(site).map_or(&[][..], Vec::as_slice);
            return self.check_lines(entries, &is_required, &is_possible);
        }
        let weight = |line: &Line| if query.kind == Kind::Bytes { line.entry.line.len() as u64 } else { 1 };
        let least: u64 = self.lines.iter().filter(|line| is_required(line)).map(weight).sum();
        let most: u64 = self.lines.iter().filter(|line| is_possible(line)).map(weight).sum();
        let value = response.values.get(site).copied().unwrap_or(0);
        ensure!(
            value >= least,
            "{Completeness} lines are missing without a warning: counted {value}, expected at least {least}"
        );
        ensure!(
            value <= most,
            "{NoDuplicates} lines are counted twice or invented: counted {value}, expected at most {most}"
        );
        Ok(BTreeSet::new())
    }

    fn check_lines(
        &self,
        entries: &[(String, Entry)],
        is_required: &dyn Fn(&Line) -> bool,
        is_possible: &dyn Fn(&Line) -> bool,
    ) -> Result<BTreeSet<usize>> {
        let mut found = BTreeSet::new();
        for (app, entry) in entries {
            let index = self.index_of(app, entry).with_context(|| {
                format!("{NoInventedLines} `{}` was returned but never pushed", entry.line)
            })?;
            ensure!(
                is_possible(&self.lines[index]),
                "{NoInventedLines} `{}` does not belong in the result",
                entry.line
            );
            ensure!(found.insert(index), "{NoDuplicates} line {index} was returned twice");
        }
        let is_missing = |index: &usize| is_required(&self.lines[*index]) && !found.contains(index);
        let missing: Vec<usize> = (0..self.lines.len()).filter(is_missing).collect();
        ensure!(
            missing.is_empty(),
            "{Completeness} {} lines are missing without a warning; the first is {:?}",
            missing.len(),
            self.lines[missing[0]]
        );
        Ok(found)
    }

    fn index_of(&self, app: &str, entry: &Entry) -> Option<usize> {
        let index: usize = entry.line.rsplit_once('=')?.1.parse().ok()?;
        self.lines.get(index).filter(|line| line.app == app && line.entry == *entry).map(|_| index)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Entry, Kind, Model, Query, Response};

    const OFFLINE: &str = "site `a` is offline (last seen yesterday)";

    fn entry(index: i64) -> Entry {
        Entry { timestamp: index, line: format!("sequence={index}") }
    }

    /// Line 0 is at the site and the hub, line 1 is only at the site, and line 2 is not acknowledged.
    fn model() -> Model {
        let mut model = Model::default();
        (0..3).for_each(|index| model.add("pos".into(), entry(index), index == 0));
        model.acknowledge(0..2, Duration::ZERO);
        model.confirm_copies(&[0].into(), Duration::ZERO);
        model
    }

    fn accepts(model: &Model, kind: Kind, only_copies: bool, lines: &[i64], warning: Option<&str>) -> bool {
        let query = Query { kind, site: None, only_copies, only_errors: false, time: 0..10 };
        let response = Response {
            lines: [("a".into(), lines.iter().map(|index| ("pos".into(), entry(*index))).collect())].into(),
            values: [("a".into(), lines.len() as u64)].into(),
            warnings: warning.into_iter().map(String::from).collect(),
        };
        model.check("a", &query, Duration::from_secs(2), &response).is_ok()
    }

    #[test]
    fn only_a_warning_about_the_site_excuses_its_lines_and_never_its_copies() {
        let cases: [(&[i64], Option<&str>, bool); 9] = [
            (&[0, 1], None, true),
            (&[0, 1, 2], None, true),
            (&[0], None, false),
            (&[0], Some(OFFLINE), true),
            (&[0], Some("site `ab` is offline (last seen yesterday)"), false),
            (&[0], Some("node `hub2` is unreachable"), false),
            (&[], Some(OFFLINE), false),
            (&[0, 0, 1, 2], Some(OFFLINE), false),
            (&[0, 1, 2, 3], None, false),
        ];
        for (lines, warning, is_right) in cases {
            for kind in [Kind::Lines(10), Kind::Count] {
                assert_eq!(accepts(&model(), kind, false, lines, warning), is_right, "{lines:?} {warning:?}");
            }
        }
    }

    #[test]
    fn a_limit_excuses_only_older_lines() {
        assert!(accepts(&model(), Kind::Lines(1), false, &[1], None));
        assert!(!accepts(&model(), Kind::Lines(1), false, &[0], None));
    }

    #[test]
    fn exactly_the_lines_that_match_a_rule_are_copied_and_outlive_a_wipe() {
        let mut wiped = model();
        wiped.wipe(Duration::from_secs(1));
        for (model, only_copies) in [(model(), true), (wiped, false)] {
            let results = [&[][..], &[0], &[0, 1]]
                .map(|lines| accepts(&model, Kind::Lines(10), only_copies, lines, None));
            assert_eq!(results, [false, true, false]);
        }
    }
}
