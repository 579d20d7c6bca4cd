//! The problems of hosts and of sites, in the one form from which `doctor` and the built-in alerts take them.

use std::time::Duration;

use grapevine_base::config::units::Period;
use grapevine_base::telemetry::problems::{Problem, Problems};
use grapevine_ingest::tenant::SINGLE_TENANT;
use grapevine_ruler::Labels;

/// Clocks that differ by up to this many seconds count as equal. A report can take several seconds to arrive.
pub(crate) const CLOCK_SKEW_MAX: i64 = 60;

/// A kind of problem.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    /// Its name in `doctor` and in `grapevine_problems`: `host` or `site`, an underscore, and its short name.
    pub(crate) id: &'static str,
    /// The name of its alert, or an empty string if it has none.
    pub(crate) alert: &'static str,
}

pub(super) const SILENT: Kind = Kind { id: "host_silent", alert: "HostSilent" };
pub(super) const ALL_SILENT: Kind = Kind { id: "host_all_silent", alert: "AllHostsSilent" };
pub(super) const LOSING_LINES: Kind = Kind { id: "host_losing_lines", alert: "HostLosingLines" };
pub(super) const FAILING: Kind = Kind { id: "host_failing", alert: "HostFailing" };
pub(super) const LAGGING: Kind = Kind { id: "host_lagging", alert: "HostLagging" };
pub(super) const OVER_BUDGET: Kind = Kind { id: "host_over_budget", alert: "HostOverBudget" };
pub(super) const WRONG_CLOCK: Kind = Kind { id: "host_wrong_clock", alert: "HostClockWrong" };
pub(super) const CLONED: Kind = Kind { id: "host_cloned", alert: "HostCloned" };
pub(super) const OUTDATED: Kind = Kind { id: "host_outdated", alert: "" };
pub(super) const LIST_FULL: Kind = Kind { id: "host_list_full", alert: "" };
pub(super) const MISSING_LINES: Kind = Kind { id: "host_missing_lines", alert: "HostMissingLines" };
pub(super) const UNKNOWN: Kind = Kind { id: "host_unknown_credential", alert: "" };
pub(super) const RESTORED: Kind = Kind { id: "host_restored", alert: "" };
pub(super) const RENAMED: Kind = Kind { id: "host_renamed", alert: "" };
pub(super) const UNCOLLECTED: Kind = Kind { id: "host_uncollected_files", alert: "" };
pub(super) const ALTERED: Kind = Kind { id: "host_altered_lines", alert: "" };
pub(super) const REJECTED: Kind = Kind { id: "host_rejected_credential", alert: "" };

/// The kinds that `doctor` reports for hosts.
pub(super) const OF_HOSTS: [Kind; 12] = [
    SILENT,
    ALL_SILENT,
    LOSING_LINES,
    FAILING,
    LAGGING,
    OVER_BUDGET,
    WRONG_CLOCK,
    CLONED,
    OUTDATED,
    LIST_FULL,
    MISSING_LINES,
    UNKNOWN,
];

impl Kind {
    /// The label of an alert that names the source.
    pub(crate) fn label(&self) -> &'static str {
        self.id.split_once('_').expect("an ID has a prefix").0
    }

    pub(super) fn name(&self) -> &'static str {
        &self.id[self.label().len() + 1..]
    }
}

/// The recipients of the notification about a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// It appears only in the list.
    Note,
    /// `doctor` reports it too. It keeps an alert firing, but starts none.
    Warning,
    Alert,
}

/// One problem of a host or a site.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) kind: &'static Kind,
    pub(crate) urgency: Urgency,
    pub(crate) tenant: String,
    /// The host or the site. It is empty if the problem concerns all.
    pub(crate) name: String,
    /// Further labels of its alert.
    pub(crate) labels: Labels,
    pub(crate) description: String,
    pub(crate) fix: String,
    /// The separate problems that the description lists, if it can have several.
    pub(crate) parts: Vec<Part>,
}

/// One of the problems in a [`Finding`]. It gets its own alert if it begins while that of the finding fires.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    /// The text that identifies it in the finding's description, such as `failed to read /var/log/secure`.
    pub(crate) subject: String,
    pub(crate) description: String,
}

impl Part {
    /// Whether a description of its finding lists it. The subject may also be the beginning of a longer one.
    pub(crate) fn is_in(&self, description: &str) -> bool {
        description.match_indices(&self.subject).any(|(at, subject)| {
            let rest = &description[at + subject.len()..];

            rest.is_empty() || rest.starts_with(": ") || rest.starts_with("; ")
        })
    }
}

/// Replaces the problems of these kinds for `doctor`.
pub(crate) fn publish(problems: &Problems, kinds: &[Kind], findings: &[Finding]) {
    let problem = |finding: &Finding| {
        let Finding { tenant, name, description, fix, .. } = finding.clone();

        match finding.kind.label() == "host" && tenant != SINGLE_TENANT {
            true => (
                format!("{tenant}/{name}"),
                Problem { description: format!("tenant `{tenant}`: {description}"), fix },
            ),
            false => (name, Problem { description, fix }),
        }
    };

    for kind in kinds {
        let open = findings.iter().filter(|finding| finding.kind == kind && finding.urgency > Urgency::Note);
        problems.replace(kind.id, open.map(problem));
    }
}

/// The flag that selects a tenant in an advised command, with a leading space.
pub(super) fn tenant_flag(tenant: &str) -> String {
    match tenant {
        SINGLE_TENANT => String::new(),
        _ if tenant.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) => {
            format!(" --org-id={tenant}")
        }
        _ => " --org-id=TENANT".to_owned(),
    }
}

pub(crate) fn period(seconds: u64) -> Period {
    Period(Duration::from_secs(seconds.min(u32::MAX.into())))
}

/// Describes by how many seconds a clock is ahead, as in `1h behind`.
pub(crate) fn skew(seconds: i64) -> String {
    format!("{} {}", period(seconds.unsigned_abs()), if seconds > 0 { "ahead of" } else { "behind" })
}
