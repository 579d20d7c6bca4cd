//! The recorded instruction counts, and how far a measured count may be from them.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result, bail};

/// A count fails if it is this much higher than the recorded one. Repeated runs differ by about 1 %.
const HIGHER_PERCENT: u64 = 5;
/// A count that is this much lower must be recorded, or the cost could grow back unnoticed.
const LOWER_PERCENT: u64 = 10;

const HEADER: &str = "\
# The build, the workload, and its instructions. `cargo xtask cost --record` writes this file.
# A higher count takes its own commit, with the reason.
";

/// The instructions of each workload.
pub(super) type Counts = BTreeMap<String, u64>;

/// The counts of each build.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Records(BTreeMap<String, Counts>);

impl Records {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut records = Records::default();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let [build, workload, count] = line.split_whitespace().collect::<Vec<_>>()[..] else {
                bail!("invalid line `{line}`; expected a build, a workload and a count");
            };
            let count = count.parse().with_context(|| format!("invalid count in `{line}`"))?;
            records.0.entry(build.to_owned()).or_default().insert(workload.to_owned(), count);
        }
        Ok(records)
    }

    pub(super) fn of(&self, build: &str) -> Option<&Counts> {
        self.0.get(build)
    }

    fn get(&self, build: &str, workload: &str) -> Option<u64> {
        self.of(build)?.get(workload).copied()
    }

    /// Describes the measured counts that fail.
    pub(super) fn problems(&self, build: &str, measured: &Counts) -> Vec<String> {
        let describe = |(workload, &count): (&String, &u64)| {
            let problem = match self.get(build, workload) {
                None => "has no recorded count".to_owned(),
                Some(recorded) if is_too_high(count, recorded) => {
                    format!("costs at least {HIGHER_PERCENT} % more")
                }
                Some(recorded) if count * 100 <= recorded * (100 - LOWER_PERCENT) => {
                    format!("costs at least {LOWER_PERCENT} % less, so its count must be lowered")
                }
                Some(_) => return None,
            };
            Some(format!("`{workload}` {problem}"))
        };

        measured.iter().filter_map(describe).collect()
    }

    /// Replaces the counts of a build. It raises only those that fail, so that small increases add up.
    pub(super) fn update(&mut self, build: &str, mut measured: Counts) {
        for (workload, count) in &mut measured {
            if let Some(recorded) =
                self.get(build, workload).filter(|&recorded| !is_too_high(*count, recorded))
            {
                *count = recorded.min(*count);
            }
        }

        self.0.insert(build.to_owned(), measured);
    }

    /// The measured counts, each with its change.
    pub(super) fn table(&self, build: &str, measured: &Counts) -> String {
        let row = |(workload, &count): (&String, &u64)| {
            let percent =
                self.get(build, workload).map(|recorded| (count as f64 / recorded as f64 - 1.0) * 100.0);
            let change = percent.map_or_else(|| "new".to_owned(), |percent| format!("{percent:+.1} %"));
            format!("{workload:20}{count:>14} instructions  {change}\n")
        };

        measured.iter().map(row).collect()
    }
}

fn is_too_high(count: u64, recorded: u64) -> bool {
    count * 100 >= recorded * (100 + HIGHER_PERCENT)
}

impl fmt::Display for Records {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(HEADER)?;
        for (build, counts) in &self.0 {
            writeln!(formatter)?;
            counts
                .iter()
                .try_for_each(|(workload, count)| writeln!(formatter, "{build} {workload} {count}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Counts, Records};

    fn records() -> Records {
        Records::parse("# A comment.\nci plain 1000\n\nincremental plain 2000\n").unwrap()
    }

    fn plain(count: u64) -> Counts {
        [("plain".to_owned(), count)].into()
    }

    #[test]
    fn a_count_fails_at_five_percent_more_and_at_ten_percent_less() {
        let problems = |count| records().problems("ci", &plain(count)).concat();

        assert_eq!([901, 1000, 1049].map(problems), ["", "", ""]);
        assert_eq!(problems(1050), "`plain` costs at least 5 % more");
        assert!(problems(900).contains("must be lowered"));
    }

    #[test]
    fn each_build_and_each_workload_needs_its_own_count() {
        assert!(records().problems("incremental", &plain(2000)).is_empty());
        assert_eq!(records().problems("other", &plain(1000)), ["`plain` has no recorded count"]);
        assert_eq!(records().problems("ci", &[("json".to_owned(), 1000)].into()).len(), 1);
    }

    #[test]
    fn recording_raises_only_a_count_that_fails_and_keeps_other_builds() {
        for (measured, expected) in [(990, 990), (1049, 1000), (1050, 1050)] {
            let mut updated = records();
            updated.update("ci", plain(measured));

            let expected = Records::parse(&format!("ci plain {expected}\nincremental plain 2000")).unwrap();
            assert_eq!(Records::parse(&updated.to_string()).unwrap(), expected);
        }
    }

    #[test]
    fn an_invalid_line_is_an_error() {
        for line in ["ci plain", "ci plain many", "ci plain 1 2"] {
            assert!(Records::parse(line).is_err(), "{line}");
        }
    }
}
