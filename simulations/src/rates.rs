//! The result of a seed search: how often each invariant is violated, and the exit code.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::hunt::{EXIT_BROKEN, Verdict};
use crate::invariant::Invariant;

/// The exit code if the simulator itself failed, or two runs of a seed differed.
pub const EXIT_FAILED: u8 = 3;
/// The graded exit code of a search that found violations, but none that concerns data.
const EXIT_DATA_INTACT: u8 = 4;

/// The seeds that violate each invariant.
#[derive(Debug, Default)]
pub struct Rates {
    /// The names of the invariants that do not affect the exit code.
    expected: BTreeSet<String>,
    seeds: usize,
    violations: BTreeMap<Invariant, BTreeSet<u64>>,
    /// The seeds that failed without naming an invariant.
    failures: BTreeSet<u64>,
}

impl Rates {
    pub(crate) fn expecting(expected: BTreeSet<String>) -> Self {
        Rates { expected, ..Rates::default() }
    }

    /// Counts the result of one seed.
    pub fn add(&mut self, seed: u64, verdict: &Verdict) {
        self.seeds += 1;

        let violated: Vec<Invariant> = match verdict {
            Verdict::Held(_) => return,
            Verdict::Broken(output) => Invariant::named_in(output).collect(),
            Verdict::Diverged(_) | Verdict::Failed(_) => Vec::new(),
        };
        if violated.is_empty() {
            self.failures.insert(seed);
        }
        for invariant in violated {
            self.violations.entry(invariant).or_default().insert(seed);
        }
    }

    /// Like [`Rates::exit_code`], with the same code for all violations.
    pub fn ungraded_exit_code(&self) -> u8 {
        match self.exit_code() {
            EXIT_DATA_INTACT => EXIT_BROKEN,
            code => code,
        }
    }

    /// The exit code for the worst result of any seed.
    pub fn exit_code(&self) -> u8 {
        let is_unexpected = |invariant: &&Invariant| !self.expected.contains(&format!("{invariant:?}"));
        let violated: Vec<&Invariant> = self.violations.keys().filter(is_unexpected).collect();

        if violated.iter().any(|invariant| invariant.guards_data()) {
            EXIT_BROKEN
        } else if !self.failures.is_empty() {
            EXIT_FAILED
        } else if !violated.is_empty() {
            EXIT_DATA_INTACT
        } else {
            0
        }
    }

    fn rate(&self, failing: &BTreeSet<u64>) -> String {
        let percent = 100.0 * failing.len() as f64 / self.seeds.max(1) as f64;
        format!("{} of {} seeds ({percent:.1} %)", failing.len(), self.seeds)
    }
}

fn list(seeds: &BTreeSet<u64>) -> String {
    Vec::from_iter(seeds.iter().map(u64::to_string)).join(" ")
}

impl fmt::Display for Rates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (guards_data, title) in
            [(true, "lost, revived or silently wrong data"), (false, "outages, waste and false alarms")]
        {
            let group =
                self.violations.iter().filter(|(invariant, _)| invariant.guards_data() == guards_data);
            let failing: BTreeSet<u64> = group.clone().flat_map(|(_, seeds)| seeds).copied().collect();

            writeln!(f, "{title}: {}", self.rate(&failing))?;
            for (invariant, seeds) in group {
                writeln!(f, "  {invariant:?} is violated in {}: {}", self.rate(seeds), list(seeds))?;
            }
        }

        if !self.failures.is_empty() {
            writeln!(f, "other failures: {}: {}", self.rate(&self.failures), list(&self.failures))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Rates, Verdict};

    fn broken(output: &str) -> Verdict {
        Verdict::Broken(output.to_owned())
    }

    #[test]
    fn the_worst_seed_decides_the_exit_code() {
        let mut rates = Rates::expecting(["Retention".to_owned()].into());

        for (verdict, code) in [
            (Verdict::Held(String::new()), 0),
            (broken("[Retention] line 1"), 0),
            (broken("[Quiet] a file"), 4),
            (broken("no invariant"), 3),
            (broken("[Quiet] a file\n[Deletion] line 2"), 1),
            (Verdict::Failed(String::new()), 1),
        ] {
            rates.add(0, &verdict);
            assert_eq!(rates.exit_code(), code, "{verdict}");
            assert_eq!(rates.ungraded_exit_code(), if code == 4 { 1 } else { code }, "{verdict}");
        }
    }

    #[test]
    fn a_seed_with_several_violations_counts_once_in_its_group() {
        let mut rates = Rates::default();
        rates.add(7, &broken("[Durability] [Completeness] [Quiet]"));
        rates.add(8, &broken("[Durability]"));
        rates.add(9, &Verdict::Held(String::new()));

        assert_eq!(
            rates.to_string(),
            "lost, revived or silently wrong data: 2 of 3 seeds (66.7 %)\n  \
             Completeness is violated in 1 of 3 seeds (33.3 %): 7\n  \
             Durability is violated in 2 of 3 seeds (66.7 %): 7 8\n\
             outages, waste and false alarms: 1 of 3 seeds (33.3 %)\n  \
             Quiet is violated in 1 of 3 seeds (33.3 %): 7\n"
        );
    }
}
