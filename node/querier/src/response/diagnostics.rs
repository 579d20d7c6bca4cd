//! The diagnostics that accompany a query result: statistics, warnings and the output of `explain`.

use bincode::{Decode, Encode};

use super::result::Stats;
pub use super::warnings::unreached;
use super::warnings::{Kind, Warning};
use crate::scan::executor::Warnings;

/// The maximum number of warnings, or of `explain` lines, that a node may send. Normal use stays far below it.
const TEXTS_MAX: usize = 4096;

/// The diagnostics of a query result.
#[derive(Clone, Debug, Default)]
pub struct QueryDiagnostics {
    /// Execution statistics.
    pub stats: Stats,
    /// Warnings about missing data.
    pub warnings: Warnings,
    /// The output of `explain`. Empty unless it was requested.
    pub explain: Vec<String>,
}

/// The wire format of [`QueryDiagnostics`].
#[derive(Clone, Debug, Encode, Decode)]
pub struct WireDiagnostics {
    stats: Stats,
    warnings: Vec<String>,
    explain: Vec<String>,
}

impl QueryDiagnostics {
    /// Adds the statistics and warnings of another part of the same query, but not its `explain` output.
    pub fn merge(&mut self, other: QueryDiagnostics) {
        self.stats.merge(&other.stats);
        self.warnings.merge(other.warnings);
    }

    /// Converts to the wire format.
    pub fn into_sent(self) -> WireDiagnostics {
        let QueryDiagnostics { stats, warnings, mut explain } = self;
        explain.truncate(TEXTS_MAX);
        WireDiagnostics { stats, warnings: warnings.into_texts(), explain }
    }

    /// The messages that a site sends to its hub. If there are warnings, an extra first message has their kinds in place of
    /// their texts. A hub of release 0.3.0 rejects new types of message, but keeps only the last diagnostics.
    ///
    /// A hub of release 0.4.0 fails Grafana's alerts on an unknown kind. `minority` is therefore sent as `node_unreachable`, and
    /// its text is repeated in the first message's `explain`, which that release ignores.
    pub(crate) fn into_sent_with_kinds(self) -> impl Iterator<Item = WireDiagnostics> {
        let mut kinds = QueryDiagnostics::default().into_sent();
        for Warning { mut kind, text, .. } in self.warnings.clone().into_details() {
            if kind == Kind::Minority {
                kind = Kind::NodeUnreachable;
                kinds.explain.push(text);
            }
            kinds.warnings.push(serde_json::to_string(&kind).unwrap_or_default());
        }

        let kinds = (!kinds.warnings.is_empty()).then_some(kinds);
        kinds.into_iter().chain([self.into_sent()])
    }

    /// The inverse of [`Self::into_sent_with_kinds`]. A missing or unknown kind means that the result is incomplete.
    pub(crate) fn received(kinds: Option<WireDiagnostics>, sent: WireDiagnostics) -> Self {
        let minority = kinds.as_ref().and_then(|kinds| kinds.explain.first().cloned());
        let mut kinds = kinds.into_iter().flat_map(|kinds| kinds.warnings);
        let mut warnings = Warnings::default();
        for text in sent.warnings {
            let kind = kinds.next().and_then(|name| serde_json::from_str(&name).ok());
            let kind = if minority.as_ref() == Some(&text) {
                Kind::Minority
            } else {
                kind.unwrap_or(Kind::Incomplete)
            };
            warnings.push(Warning::new(kind, text));
        }

        let mut explain = sent.explain;
        explain.truncate(TEXTS_MAX);
        QueryDiagnostics { stats: sent.stats, warnings, explain }
    }
}

impl From<WireDiagnostics> for QueryDiagnostics {
    fn from(sent: WireDiagnostics) -> Self {
        Self::received(None, sent)
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind, QueryDiagnostics, Warning};

    #[test]
    fn a_hub_that_does_not_know_minorities_sees_an_unreachable_node() {
        let mut notes = QueryDiagnostics::default();
        notes.warnings.push(Warning::new(Kind::Minority, "cut off"));

        assert_eq!(notes.into_sent_with_kinds().next().unwrap().warnings, [r#""node_unreachable""#]);
    }

    #[test]
    fn kinds_reach_the_hub_and_the_last_message_alone_has_the_texts() {
        let mut notes = QueryDiagnostics::default();
        notes.warnings.push(Warning::new(Kind::NodeUnreachable, "reworded"));
        let [mut kinds, sent] = <[_; 2]>::try_from(Vec::from_iter(notes.into_sent_with_kinds())).unwrap();
        let receive =
            |kinds| Vec::from_iter(QueryDiagnostics::received(kinds, sent.clone()).warnings.into_details());

        assert_eq!(receive(Some(kinds.clone())), [Warning::new(Kind::NodeUnreachable, "reworded")]);

        kinds.warnings = vec![r#""of_a_later_release""#.to_owned()];
        for kinds in [None, Some(kinds)] {
            assert_eq!(receive(kinds), [Warning::new(Kind::Incomplete, "reworded")]);
        }
    }
}
