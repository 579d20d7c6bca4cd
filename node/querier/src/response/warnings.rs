//! The warnings of a query result. Code acts on their kinds and subjects; only people read their texts.

use std::fmt;

use grapevine_gossip::ring::NodeId;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

use super::site_warning::SiteWarning;
use crate::gaps::Gap;

/// The maximum number of warnings of one query. Further ones are only counted.
const WARNINGS_MAX: usize = 20;

/// What a warning means for the result. Sites send these names to their hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// A node is unreachable, but other replicas read its token ranges.
    NodeUnreachable,
    /// Some token ranges had no reachable replica.
    RangesUnavailable,
    /// A node could not read everything that it should have.
    Incomplete,
    /// Recent pushes may not have reached the replica that was read.
    ReplicationLag,
    /// A node runs at two addresses.
    DuplicateNode,
    /// A node has dropped out of the ring, and may have accepted pushes alone.
    MissingNode,
    /// At least half of the nodes have dropped out of the ring, and may be running behind a partition.
    Minority,
    /// A live tail has lost or regained a node.
    TailGap,
    /// It is also in `siteWarnings`.
    Site,
}

/// An element of `warningDetails` in a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Warning {
    pub(crate) kind: Kind,
    /// The node or the site. `None` stands for the whole cluster, or a standalone node.
    pub(crate) subject: Option<String>,
    #[serde(rename = "warning")]
    pub(crate) text: String,
    #[serde(flatten, serialize_with = "serialize_gap")]
    pub(crate) gap: Option<Gap>,
    /// The details of a warning about a site.
    #[serde(skip)]
    site: Option<Box<SiteWarning>>,
}

fn serialize_gap<S: Serializer>(gap: &Option<Gap>, serializer: S) -> Result<S::Ok, S::Error> {
    let mut fields = serializer.serialize_map(None)?;
    if let Some(gap) = gap {
        let [first, last] = gap.days.bounds().map(|day| day.map(|day| day.to_string()));
        fields.serialize_entry("cause", &gap.cause)?;
        fields.serialize_entry("tenant", &gap.tenant)?;
        fields.serialize_entry("firstDay", &first)?;
        fields.serialize_entry("lastDay", &last)?;
    }
    fields.end()
}

impl Warning {
    pub(crate) fn new(kind: Kind, text: impl Into<String>) -> Self {
        Warning { kind, subject: None, text: text.into(), gap: None, site: None }
    }

    /// A warning that the result may lack something, for no more specific reason.
    pub fn incomplete(text: impl Into<String>) -> Self {
        Warning::new(Kind::Incomplete, text)
    }

    /// The site that it is about.
    pub fn site(&self) -> Option<&str> {
        self.site.as_ref().map(|details| details.site.as_str())
    }

    /// Whether it says more than that nodes are unreachable whose ranges other replicas have read.
    pub fn is_gap(&self) -> bool {
        match &self.site {
            Some(details) => details.is_gap(),
            None => !self.is_covered() && !self.is_advisory(),
        }
    }

    /// Whether it says no more than that a node is unreachable whose ranges other replicas have read.
    pub(crate) fn is_covered(&self) -> bool {
        self.kind == Kind::NodeUnreachable
    }

    /// Whether it only informs the reader. The survivor of failed nodes has it too, so it must not stop alerts or forwarding.
    pub fn is_advisory(&self) -> bool {
        matches!(self.kind, Kind::MissingNode | Kind::Minority)
            || self.site.as_ref().is_some_and(|details| details.is_advisory)
    }

    pub(crate) fn about(kind: Kind, subject: &str, text: String) -> Self {
        Warning { kind, subject: Some(subject.to_owned()), text, gap: None, site: None }
    }
}

impl From<SiteWarning> for Warning {
    fn from(details: SiteWarning) -> Self {
        let warning = Warning::about(Kind::Site, &details.site, details.warning.clone());

        Warning { site: Some(Box::new(details)), ..warning }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The texts of some warnings.
pub fn texts_of(warnings: &[Warning]) -> Vec<String> {
    warnings.iter().map(Warning::to_string).collect()
}

/// Adds the warnings of another query of the same request. Of two with the same text, the one that missed more stays.
pub fn add_distinct(warnings: &mut Vec<Warning>, others: impl IntoIterator<Item = Warning>) {
    for other in others {
        match warnings.iter_mut().find(|known| known.text == other.text) {
            Some(known) if !known.is_gap() => *known = other,
            Some(_) => {}
            None => warnings.push(other),
        }
    }
}

/// The fields of a response that report its warnings. They are left out if they are empty.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WarningFields {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// One element for each warning, in the same order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warning_details: Vec<Warning>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub site_warnings: Vec<SiteWarning>,
}

impl WarningFields {
    pub fn of(warnings: &[Warning]) -> Self {
        WarningFields {
            warnings: texts_of(warnings),
            warning_details: warnings.to_vec(),
            site_warnings: warnings.iter().filter_map(|warning| warning.site.as_deref().cloned()).collect(),
        }
    }
}

/// The warning for a node that did not take part in a query. Even if other replicas read all its ranges, it may
/// have accepted pushes alone during a partition, which cannot be distinguished from a failure. So any
/// missing node causes a warning.
pub fn unreached(member: &NodeId) -> String {
    format!("node `{member}` is unreachable; results are missing any entries that only this node has")
}

/// Warnings about data that is missing from a result.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    listed: Vec<Warning>,
    more: usize,
}

impl Warnings {
    /// Adds a warning about data that could not be read, unless it is already present.
    pub fn add(&mut self, text: String) {
        self.push(Warning::new(Kind::Incomplete, text));
    }

    pub(crate) fn add_gaps(&mut self, gaps: impl IntoIterator<Item = Gap>) {
        for gap in gaps {
            self.push(Warning {
                kind: Kind::Incomplete,
                subject: None,
                text: gap.to_string(),
                gap: Some(gap),
                site: None,
            });
        }
    }

    pub fn add_unreachable(&mut self, node: &NodeId) {
        self.push(Warning::about(Kind::NodeUnreachable, node.as_str(), unreached(node)));
    }

    pub fn add_replication_lag(&mut self, text: &str) {
        self.push(Warning::new(Kind::ReplicationLag, text));
    }

    pub(crate) fn push(&mut self, warning: Warning) {
        match self.listed.len() < WARNINGS_MAX {
            _ if self.listed.iter().any(|other| other.text == warning.text) => {}
            true => self.listed.push(warning),
            false => self.more += 1,
        }
    }

    /// Adds warnings regardless of the limit. The caller bounds their number.
    pub(crate) fn add_all(&mut self, warnings: impl IntoIterator<Item = Warning>) {
        self.listed.extend(warnings);
    }

    pub(crate) fn merge(&mut self, other: Warnings) {
        other.listed.into_iter().for_each(|warning| self.push(warning));
        self.more += other.more;
    }

    /// Makes a node the subject of the warnings that it has reported.
    pub(crate) fn attribute_to(&mut self, node: &NodeId) {
        for warning in &mut self.listed {
            warning.subject.get_or_insert_with(|| node.to_string());
        }
    }

    pub(crate) fn remove_unreachable(&mut self, node: &NodeId) {
        self.listed.retain(|other| {
            other.kind != Kind::NodeUnreachable || other.subject.as_deref() != Some(node.as_str())
        });
    }

    /// Records that other replicas did not cover the unreachable nodes.
    pub(crate) fn mark_ranges_unavailable(&mut self) {
        for warning in self.listed.iter_mut().filter(|warning| warning.kind == Kind::NodeUnreachable) {
            warning.kind = Kind::RangesUnavailable;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.more == 0
    }

    pub(crate) fn into_details(self) -> impl Iterator<Item = Warning> {
        let more = (self.more > 0).then(|| format!("{} more warnings are not shown", self.more));
        self.listed.into_iter().chain(more.map(|text| Warning::new(Kind::Incomplete, text)))
    }

    /// Returns only the texts.
    pub fn into_texts(self) -> Vec<String> {
        self.into_details().map(|warning| warning.text).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Kind, SiteWarning, Warning, WarningFields, add_distinct};

    #[test]
    fn of_two_warnings_with_one_text_the_one_that_missed_more_stays() {
        let [covered, gap] =
            [Kind::NodeUnreachable, Kind::RangesUnavailable].map(|kind| Warning::new(kind, "down"));
        let site = SiteWarning::relayed("north", "down");

        for (covered, gap) in [(covered, gap), (site.covered().into(), site.into())] {
            for both in [[covered.clone(), gap.clone()], [gap.clone(), covered]] {
                let mut warnings = Vec::new();
                add_distinct(&mut warnings, both);

                assert_eq!(warnings, std::slice::from_ref(&gap));
            }
        }
    }

    #[test]
    fn a_warning_about_a_site_is_in_all_three_fields() {
        let text = "site `north`: down";
        let expected = json!({
            "warnings": [text],
            "warningDetails": [{ "kind": "site", "subject": "north", "warning": text }],
            "siteWarnings": [{ "site": "north", "kind": "partial", "detail": "down", "warning": text }],
        });

        assert_eq!(json!(WarningFields::of(&[SiteWarning::relayed("north", "down").into()])), expected);
        assert_eq!(json!(WarningFields::of(&[])), json!({}));
    }
}
