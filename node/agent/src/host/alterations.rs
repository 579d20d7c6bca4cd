//! Remembers the sources whose lines were altered, for `agent status` and the reports.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use grapevine_pipeline::loss::{Effect, Loss};
use tokio::time::Instant;

/// How long a loss or an alteration is reported. A node alerts on a loss for as long.
pub(crate) const REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);
/// The number of alterations that are remembered. A report has room for far fewer.
const KEPT_MAX: usize = 100;

/// The reasons for which lines keep their text and their times, and which programs cause in their routine.
const HARMLESS: [&str; 5] =
    ["connection_limit", "line_continued", "multiline_split", "nul_bytes", "unterminated_message"];

/// When each source was last altered, by its name and the warning.
#[derive(Debug, Default)]
pub(super) struct Alterations(BTreeMap<(String, &'static str), Instant>);

impl Alterations {
    pub(super) fn handle_loss(&mut self, loss: &Loss, source: &str, now: Instant) {
        if loss.effect != Effect::Altered || HARMLESS.contains(&loss.reason) {
            return;
        }

        let is_new = self.0.insert((source.to_owned(), loss.message), now).is_none();
        if is_new && self.0.len() > KEPT_MAX {
            let oldest = self.0.iter().min_by_key(|(_, last)| **last).map(|(key, _)| key.clone());
            self.0.retain(|key, _| Some(key) != oldest.as_ref());
        }
    }

    /// Names each source and what happened to its lines, the latest first.
    pub(super) fn describe(&self, now: Instant) -> Vec<String> {
        let mut recent = Vec::from_iter(self.0.iter().filter(|(_, last)| now - **last < REPORTED_FOR));
        recent.sort_by_key(|(_, last)| Reverse(**last));

        recent.into_iter().map(|((source, message), _)| format!("{source}: {message}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{Alterations, KEPT_MAX, REPORTED_FOR};
    use crate::files::losses::INVALID_ENCODING;

    #[test]
    fn the_latest_sources_are_named_for_a_day() {
        let (mut alterations, mut now) = (Alterations::default(), Instant::now());
        for number in 0..1000 {
            now += Duration::from_secs(1);
            alterations.handle_loss(&INVALID_ENCODING, &format!("{number}.log"), now);
        }

        let named = alterations.describe(now);
        assert!(named.len() == KEPT_MAX && named[0].starts_with("999.log: "), "{named:?}");
        assert_eq!(alterations.describe(now + REPORTED_FOR), [""; 0]);
    }
}
