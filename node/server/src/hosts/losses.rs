//! Describes the losses of a host. An agent counts from its start, so the description keeps the counts from before that.

use std::collections::BTreeMap;
use std::fmt;

use grapevine_pipeline::host_protocol::PROBLEMS_MAX;

const EARLIER: &str = "; before a restart of the agent, ";

/// Numbers of lost lines or files, by reason.
type Counts = BTreeMap<String, u64>;

/// The losses of a host that are neither acknowledged nor outdated.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct OpenLosses {
    /// Those of the last process that has lost any.
    latest: Counts,
    earlier: Counts,
}

impl OpenLosses {
    /// Reads a description.
    pub(super) fn parse(text: &str) -> OpenLosses {
        let (latest, earlier) = text.split_once(EARLIER).unwrap_or((text, ""));
        let count = |item: &str| {
            let (reason, count) = item.rsplit_once(": ")?;
            Some((reason.to_owned(), count.parse().ok()?))
        };
        let [latest, earlier] = [latest, earlier].map(|list| list.split(", ").filter_map(count).collect());

        OpenLosses { latest, earlier }
    }

    /// Takes the totals of a report. `is_first` says that its process has reported no loss before. Returns whether they add a
    /// reason to those of earlier losses.
    pub(super) fn update(&mut self, totals: &Counts, is_first: bool) -> bool {
        let totals: Counts = totals.clone().into_iter().take(PROBLEMS_MAX).collect();
        let is_known =
            |reason: &String| self.latest.contains_key(reason) || self.earlier.contains_key(reason);
        let adds_reason = !self.latest.is_empty() && !totals.keys().all(is_known);

        let previous = std::mem::replace(&mut self.latest, totals);
        for (reason, count) in previous.into_iter().filter(|_| is_first) {
            let total = self.earlier.entry(reason).or_default();
            *total = total.saturating_add(count);
        }
        adds_reason
    }
}

impl fmt::Display for OpenLosses {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (start, counts) in [("", &self.latest), (EARLIER, &self.earlier)] {
            for (at, (reason, count)) in counts.iter().enumerate() {
                write!(out, "{}{reason}: {count}", if at == 0 { start } else { ", " })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::{any, proptest};

    use super::OpenLosses;

    proptest! {
        #[test]
        fn a_description_keeps_the_losses_of_all_processes(
            processes in vec(btree_map("[a-c_]{1,2}", any::<u32>(), 1..4), 1..6),
        ) {
            let mut text = String::new();
            for totals in &processes {
                let mut losses = OpenLosses::parse(&text);
                losses.update(&totals.iter().map(|(reason, count)| (reason.clone(), u64::from(*count))).collect(), true);
                text = losses.to_string();
                assert_eq!(OpenLosses::parse(&text), losses);
            }

            let OpenLosses { latest, earlier } = OpenLosses::parse(&text);
            let reported = processes.iter().flat_map(|totals| totals.values()).map(|count| u64::from(*count));
            assert_eq!(latest.values().chain(earlier.values()).sum::<u64>(), reported.sum::<u64>());
        }
    }
}
