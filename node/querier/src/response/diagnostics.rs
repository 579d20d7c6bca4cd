//! The diagnostics that accompany a query result: statistics, warnings and the output of `explain`.

use bincode::{Decode, Encode};
use serde_json::json;

use super::result::Stats;
use super::warnings::Warnings;
pub use super::warnings::unreached;
use super::warnings::{Kind, Warning};

/// The maximum number of warnings, or of `explain` lines, that a node may send. Normal use stays far below it.
const TEXTS_MAX: usize = 4096;
/// The text of a warning is used in place of a larger gap. This is enough for 25 years of days.
const GAP_BYTES_MAX: usize = 64 << 10;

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

    /// The messages for another node or a hub. If there are warnings, an extra first message has their kinds and gaps in
    /// `explain`.
    pub(crate) fn into_sent_with_kinds(self) -> impl Iterator<Item = WireDiagnostics> {
        let encode = |Warning { kind, gap, .. }: Warning| json!((kind, gap)).to_string();
        let explain = self.warnings.clone().into_details().map(encode).collect();
        let kinds = WireDiagnostics { stats: Stats::default(), warnings: Vec::new(), explain };

        let skipped = usize::from(self.warnings.is_empty());
        [kinds, self.into_sent()].into_iter().skip(skipped)
    }

    /// The inverse of [`Self::into_sent_with_kinds`]. A missing or unknown kind means that the result is incomplete.
    pub(crate) fn received(kinds: Option<WireDiagnostics>, sent: WireDiagnostics) -> Self {
        let kinds = kinds.map(|first| first.explain).unwrap_or_default();
        let mut warnings = Warnings::default();
        for (position, text) in sent.warnings.into_iter().enumerate() {
            let details = kinds.get(position).filter(|json| json.len() <= GAP_BYTES_MAX);

            match details.and_then(|json| serde_json::from_str(json).ok()) {
                Some((_, Some(gap))) => warnings.add_gaps([gap]),
                Some((kind, None)) => warnings.push(Warning::new(kind, text)),
                None => warnings.push(Warning::new(Kind::Incomplete, text)),
            }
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
    use super::{Kind, QueryDiagnostics, Warning, json};
    use crate::gaps::{Cause, Days, Gap};

    #[test]
    fn the_receiver_words_a_gap_and_uses_the_text_of_an_unknown_one() {
        let gap = Gap::new(Cause::UnfinishedRestore, Days::Span(None, Some(1)));
        let mut diagnostics = QueryDiagnostics::default();
        diagnostics.warnings.add_gaps([gap.clone()]);
        let [mut first, mut last] =
            <[_; 2]>::try_from(Vec::from_iter(diagnostics.into_sent_with_kinds())).unwrap();
        assert_eq!(last.warnings, [gap.to_string()]);

        last.warnings = vec!["reworded".to_owned()];
        let receive = |first| {
            json!(QueryDiagnostics::received(Some(first), last.clone()).warnings.into_details().next())
        };
        let expected = json!({
            "kind": "incomplete", "subject": null, "warning": gap.to_string(),
            "cause": "unfinished_restore", "tenant": null, "firstDay": null, "lastDay": "1970-01-02",
        });
        assert_eq!(receive(first.clone()), expected);

        first.explain[0] = first.explain[0].replace("unfinished_restore", "of_a_later_release");
        assert_eq!(receive(first), json!({ "kind": "incomplete", "subject": null, "warning": "reworded" }));
    }

    #[test]
    fn kinds_reach_the_hub_and_the_last_message_alone_has_the_texts() {
        let mut diagnostics = QueryDiagnostics::default();
        diagnostics.warnings.push(Warning::new(Kind::NodeUnreachable, "reworded"));
        let [mut kinds, sent] =
            <[_; 2]>::try_from(Vec::from_iter(diagnostics.into_sent_with_kinds())).unwrap();
        let receive =
            |kinds| Vec::from_iter(QueryDiagnostics::received(kinds, sent.clone()).warnings.into_details());

        assert_eq!(receive(Some(kinds.clone())), [Warning::new(Kind::NodeUnreachable, "reworded")]);

        kinds.explain = vec![r#"["of_a_later_release",null]"#.to_owned()];
        for kinds in [None, Some(kinds)] {
            assert_eq!(receive(kinds), [Warning::new(Kind::Incomplete, "reworded")]);
        }
    }
}
