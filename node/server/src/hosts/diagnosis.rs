//! Derives the state and the problems of a host. The list, `doctor`, the metrics and the alerts all use this definition.

use std::borrow::Cow;

use grapevine_base::clock::rfc3339;
use grapevine_base::config::sections::hosts::Hosts as Defaults;
use grapevine_base::config::units::ByteSize;
use grapevine_pipeline::host_protocol::{REPORT_INTERVAL, UNCOLLECTED_PREFIX};
use grapevine_ruler::{Labels, SECOND};

use super::absent_nodes::AbsentNodes;
use super::findings::{self, CLOCK_SKEW_MAX, Finding, Kind, Part, Urgency, period};
use super::json::{HostProblem, HostState, HostStatus};
use super::notes::{ALTERED_PREFIX, is_note, notes};
use super::table::{CLONE_SECONDS, LOSS_SECONDS, printable};
use crate::metadata::hosts::profile::{Acknowledged, Profile, Profiles};
use crate::metadata::hosts::record::{Credential, HostSettings, Records};
use crate::metadata::hosts::sighting::{Event, Now, Sighting, Stamp};

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
/// After an outage of the host, the link or the node, a backlog raises no alert for this long.
const CATCH_UP_SECONDS: i64 = 15 * MINUTE;
/// A name that has raised an alert counts as abandoned after this many times `hosts.sender_silent_after`.
const ABANDONED_FACTOR: u64 = 7;
const SEE_AGENT_LOG: &str = "journalctl -u grapevine-agent # on the host";
const ACKNOWLEDGE_LOSS: &str =
    "grapevine host acknowledge NAME # after you have read `journalctl -u grapevine-agent` on the host";

/// What is known besides the sightings.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) records: Records<'a>,
    pub(super) profiles: Profiles<'a>,
    pub(super) defaults: &'a Defaults,
    pub(super) absent_nodes: &'a AbsentNodes,
    pub(super) now: Now,
}

/// Everything that is known about one host.
pub(super) struct Host<'a> {
    pub(super) tenant: &'a str,
    pub(super) name: &'a str,
    pub(super) seen: &'a Sighting,
    credential: Option<&'a Credential>,
    settings: HostSettings,
    profile: Option<Cow<'a, Profile>>,
    profiles: Profiles<'a>,
    defaults: &'a Defaults,
    absent_nodes: &'a AbsentNodes,
    now: Now,
}

impl<'a> Host<'a> {
    pub(super) fn new((tenant, name, seen): (&'a str, &'a str, &'a Sighting), context: Context<'a>) -> Self {
        let Context { records, profiles, defaults, absent_nodes, now } = context;
        // The revoked credential of a retired host does not concern a sender that takes its name.
        let credential = seen.stamp(Event::Joined).and_then(|_| records.credential(tenant, name));
        let profile = profiles.of(tenant, name, records);

        let mut settings = records.settings(tenant, name);
        let invited = profile.as_ref().and_then(|profile| profile.silent_after_seconds);
        settings.silent_after_seconds = invited.or(settings.silent_after_seconds);

        Host { tenant, name, seen, credential, settings, profile, profiles, defaults, absent_nodes, now }
    }

    /// Whether its invitation has settings that are not stored for the host yet.
    pub(super) fn has_new_invitation(&self) -> bool {
        matches!(self.profile, Some(Cow::Owned(_)))
    }

    fn labels(&self) -> Labels {
        self.profile.as_ref().map(|profile| profile.labels()).unwrap_or_default()
    }

    fn retire_after(&self) -> Option<u64> {
        self.profile.as_ref()?.retire_after_seconds
    }

    /// Whether it has been away for its `retire_after`, in the listening time since `heard_since` and since a restore.
    pub(super) fn is_due_to_retire(&self, heard_since: i64) -> bool {
        let Some(retire_after) = self.retire_after().filter(|_| !self.is_revoked()) else { return false };
        let is_running = self.seen.is_agent() && !self.seen.health.is_stopping || self.has_only_joined();
        let shortest = if is_running { 3 * REPORT_INTERVAL.as_secs() / 2 } else { 0 };

        let since =
            self.seen.stamp(Event::Restored).map_or(heard_since, |stamp| stamp.listening.max(heard_since));
        let heard_for = self.now.listening.saturating_sub(since).max(0).unsigned_abs();
        self.unseen_seconds().min(heard_for) > retire_after.max(shortest)
    }

    /// Whether its name stopped long ago, and no operator has shown an interest in it.
    pub(super) fn is_abandoned(&self) -> bool {
        let factor = if self.was_brief() { 1 } else { ABANDONED_FACTOR };
        let threshold = self.defaults.sender_silent_after.0.as_secs().max(self.silent_after());
        let is_anonymous =
            self.credential.is_none() && self.profile.is_none() && self.settings == HostSettings::default();

        is_anonymous && self.unseen_seconds() > threshold.saturating_mul(factor)
    }

    /// An import, a test or a short-lived container is not expected to go on.
    fn was_brief(&self) -> bool {
        let active =
            self.seen.first_line.zip(self.seen.contact()).map(|(first, last)| last.time.abs_diff(first));

        !self.seen.is_agent() && active.is_some_and(|seconds| seconds < HOUR.unsigned_abs())
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.credential.is_some_and(|credential| credential.is_revoked)
    }

    fn age(&self, stamp: Stamp) -> i64 {
        match injected::is("counts-outages-as-silence") {
            true => self.now.wall / SECOND - stamp.time,
            false => self.now.listening.saturating_sub(stamp.listening),
        }
    }

    fn recent(&self, event: Event, seconds: i64) -> Option<Stamp> {
        self.seen.stamp(event).filter(|stamp| self.age(*stamp) <= seconds)
    }

    /// The time that the nodes have waited for activity from the host, in seconds.
    pub(super) fn unseen_seconds(&self) -> u64 {
        self.seen.contact().map_or(0, |stamp| self.age(stamp).max(0).unsigned_abs())
    }

    fn has_only_joined(&self) -> bool {
        [Event::Report, Event::Push, Event::Lines].into_iter().all(|event| self.seen.stamp(event).is_none())
    }

    fn silent_after(&self) -> u64 {
        let Defaults { agent_silent_after, sender_silent_after, steady_sender_silent_after, .. } =
            self.defaults;
        let default = if self.seen.is_agent() || self.has_only_joined() {
            agent_silent_after.0
        } else if self.seen.is_steady() {
            steady_sender_silent_after.0.min(sender_silent_after.0)
        } else {
            sender_silent_after.0
        };

        self.settings.silent_after_seconds.unwrap_or(default.as_secs())
    }

    fn budget(&self) -> u64 {
        self.credential.map_or(0, |_| self.settings.budget.unwrap_or(self.defaults.budget.0))
    }

    fn finding(&self, kind: &'static Kind, urgency: Urgency, predicate: &str, fix: &str) -> Finding {
        // Any sender can choose a name, and an operator may paste the command into a shell.
        let is_plain = !self.name.starts_with('-')
            && self.name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c));
        let name = if is_plain { self.name } else { "NAME" };

        Finding {
            kind,
            urgency,
            tenant: self.tenant.to_owned(),
            name: self.name.to_owned(),
            labels: self.labels(),
            description: format!("host `{}` {predicate}", printable(self.name)),
            fix: fix.replace("NAME", &[name, &findings::tenant_flag(self.tenant)].concat()),
            parts: Vec::new(),
        }
    }

    /// The part of a finding for one text of the agent. What follows its subject, such as an error or a count, may vary.
    fn part(&self, verb: &str, text: &str) -> Part {
        let end = [": ", "; "].into_iter().filter_map(|separator| text.find(separator)).min();

        Part {
            subject: text[..end.unwrap_or(text.len())].to_owned(),
            description: format!("host `{}` {verb}: {text}", printable(self.name)),
        }
    }

    fn acknowledged(&self) -> Acknowledged {
        self.profiles.acknowledged(self.tenant, self.name)
    }

    /// The last loss of a kind, if that is recent and not acknowledged.
    fn open(&self, loss: Event) -> Option<Stamp> {
        let loss = self.recent(loss, LOSS_SECONDS)?;

        (Some(loss.order) > self.acknowledged().loss || injected::is("ignores-acknowledgements"))
            .then_some(loss)
    }

    /// What ends its current loss and its notes, if it has any.
    pub(super) fn acknowledgement(&self) -> Option<Acknowledged> {
        let mut acknowledged = self.acknowledged();
        acknowledged.loss = acknowledged.loss.max(self.open(Event::Loss).map(|loss| loss.order));
        let all = [UNCOLLECTED_PREFIX, ALTERED_PREFIX].map(|prefix| notes(&self.seen.health, prefix));
        acknowledged.add_files(all.into_iter().flatten().flat_map(|note| note.subjects).collect());

        (acknowledged != self.acknowledged()).then_some(acknowledged)
    }

    /// Its problems, the most serious first.
    pub(super) fn findings(&self) -> Vec<Finding> {
        if self.is_revoked() {
            let text = "is revoked, and still tries to send";
            let fix = "grapevine host invite NAME # to admit it again";
            let attempt = self.recent(Event::Rejected, 10 * MINUTE);

            return Vec::from_iter(
                attempt.map(|_| self.finding(&findings::REJECTED, Urgency::Note, text, fix)),
            );
        }

        let silence = self.silence();
        let mut others = self.delivery_findings();
        others.extend(self.restore_finding());
        others.extend(self.setup_findings());
        others.extend(self.open_notes(&findings::UNCOLLECTED, UNCOLLECTED_PREFIX, "if you do not need them"));
        others.extend(self.open_notes(&findings::ALTERED, ALTERED_PREFIX, "if you accept that"));

        // The last report of a silent host is outdated, so it neither raises nor resolves an alert.
        for finding in others.iter_mut().filter(|_| silence.is_some()) {
            finding.urgency = finding.urgency.min(Urgency::Warning);
        }
        silence.into_iter().chain(others).collect()
    }

    fn silence(&self) -> Option<Finding> {
        let contact = self.seen.contact().filter(|_| self.unseen_seconds() > self.silent_after())?;
        let is_later = |event: Event, seconds: i64| {
            self.seen
                .stamp(event)
                .is_some_and(|stamp| stamp.listening >= contact.listening.saturating_add(seconds))
        };

        let mut fix = match self.seen.is_agent() || self.has_only_joined() {
            true => {
                "sudo systemctl restart grapevine-agent # on the host; if it is gone: grapevine host retire NAME"
            }
            false => "grapevine host list # then check the sender; if it is gone: grapevine host retire NAME",
        };
        let is_stopped = self.seen.health.is_stopping;
        let is_rejected = is_later(Event::Rejected, 0);
        let absence =
            self.absent_nodes.possible_cause(contact.listening, self.silent_after(), self.now.listening);
        let absence = absence.filter(|_| !is_stopped && !is_rejected);
        let unreachable: String;
        let cause = if let Some(absence) = &absence {
            fix = "grapevine doctor # check the nodes first, and then the host";
            unreachable =
                format!("it may be sending to node `{}`, which this node cannot reach", absence.node);
            unreachable.as_str()
        } else if is_rejected {
            fix = "grapevine host invite NAME # and join again on the host";
            "its credential is rejected"
        } else if self.has_only_joined() {
            "it has joined, but its agent has not started"
        } else if !self.seen.is_agent() {
            "no lines arrive from it"
        } else if is_stopped {
            "its agent was stopped, or the host was shut down"
        } else if is_later(Event::Lines, MINUTE) {
            "its agent does not report, although lines arrive under its name"
        } else {
            "its agent has crashed, or the host or its link is down"
        };

        let is_expected = self.credential.is_some() || self.settings.silent_after_seconds.is_some();
        let urgency = if self.was_brief() && !is_expected
            || is_stopped && !is_rejected && self.retire_after().is_some()
        {
            Urgency::Note
        } else if absence.is_some_and(|absence| absence.is_recent) {
            Urgency::Warning
        } else {
            Urgency::Alert
        };

        let text = format!("has been silent since {}: {cause}", time(contact));
        Some(self.finding(&findings::SILENT, urgency, &text, fix))
    }

    fn delivery_findings(&self) -> Vec<Finding> {
        let health = &self.seen.health;
        let is_throttled = self.budget() > 0 && self.recent(Event::Throttled, MINUTE).is_some();
        let urgency =
            self.recent(Event::Resumed, CATCH_UP_SECONDS).map_or(Urgency::Alert, |_| Urgency::Warning);
        let mut found: Vec<Finding> = Vec::new();

        if let Some(stamp) = self.open(Event::Loss) {
            found.push(self.loss_finding(stamp));
        }

        let problems =
            Vec::from_iter(health.problems.iter().map(String::as_str).filter(|text| !is_note(text)));
        if !problems.is_empty() {
            let text = format!("reports: {}", problems.join("; "));
            let parts = problems.iter().map(|problem| self.part("also reports", problem)).collect();
            found.push(Finding { parts, ..self.finding(&findings::FAILING, urgency, &text, SEE_AGENT_LOG) });
        }
        if is_throttled {
            let text = format!(
                "exceeds its budget of {} per second, so its lines are delayed",
                ByteSize(self.budget())
            );
            let fix = "grapevine host set NAME --budget SIZE # or stop the flood";
            found.push(self.finding(&findings::OVER_BUDGET, urgency, &text, fix));
        }
        if health.lag_seconds
            > self.defaults.lag_after.0.as_secs().max(self.settings.silent_after_seconds.unwrap_or(0))
        {
            let text = format!(
                "lags {} behind, with {} unread bytes",
                period(health.lag_seconds),
                health.unread_bytes
            );
            let urgency = if is_throttled { Urgency::Warning } else { urgency };
            found.push(self.finding(&findings::LAGGING, urgency, &text, SEE_AGENT_LOG));
        }
        found
    }

    fn loss_finding(&self, last: Stamp) -> Finding {
        let losses = &self.seen.losses;
        let mut text = format!("has lost lines, most recently at {} ({losses})", time(last));
        let mut parts = Vec::new();

        if let Some(further) = self.open(Event::FurtherLoss) {
            let subject = format!("a new loss at {}", time(further));
            parts.push(self.part("reports", &format!("{subject}: {losses}")));
            text += &format!("; {subject}");
        }
        Finding { parts, ..self.finding(&findings::LOSING_LINES, Urgency::Alert, &text, ACKNOWLEDGE_LOSS) }
    }

    /// The agent's notes with a prefix that are not acknowledged. `condition` says when to acknowledge them.
    fn open_notes(&self, kind: &'static Kind, prefix: &str, condition: &str) -> Option<Finding> {
        let open = notes(&self.seen.health, prefix)
            .filter(|note| !note.subjects.is_subset(&self.acknowledged().files));
        let texts = Vec::from_iter(open.map(|note| note.text));

        (!texts.is_empty()).then(|| {
            let fix = format!("grapevine host acknowledge NAME # {condition}");
            self.finding(kind, Urgency::Note, &format!("reports: {}", texts.join("; ")), &fix)
        })
    }

    /// Without a receipt, it is not known whether the host has sent anything after the backup.
    fn restore_finding(&self) -> Option<Finding> {
        let (restored, missing) = self.seen.open_restore()?;
        let backup = rfc3339(restored.order / SECOND * SECOND);

        let (kind, urgency, text) = match missing {
            Some(last) => {
                let text = format!(
                    "has delivered lines from {backup} to {} that the restored backup lacks",
                    time(last)
                );
                (&findings::MISSING_LINES, Urgency::Alert, text)
            }
            None if self.age(restored) > LOSS_SECONDS => return None,
            None => {
                let text = format!(
                    "may have sent lines from {backup} to {} that the restored backup lacks",
                    time(restored)
                );
                (&findings::RESTORED, Urgency::Note, text)
            }
        };
        Some(self.finding(kind, urgency, &text, "grapevine host acknowledge NAME"))
    }

    fn setup_findings(&self) -> Vec<Finding> {
        let health = &self.seen.health;
        let mut found: Vec<Finding> = Vec::new();

        if health.clock_skew_seconds.unsigned_abs() > CLOCK_SKEW_MAX.unsigned_abs() {
            let text =
                format!("has a clock that is {} the node's", findings::skew(health.clock_skew_seconds));
            let fix = "timedatectl # on the host and on the node";
            found.push(self.finding(&findings::WRONG_CLOCK, Urgency::Alert, &text, fix));
        }
        if self.recent(Event::Clone, CLONE_SECONDS).is_some() {
            let text = "has a clone: several agents use its credential, and all their lines have its name";
            let fix = "sudo grapevine agent join --name OTHER # on the clone";
            found.push(self.finding(&findings::CLONED, Urgency::Alert, text, fix));
        }
        if release(&health.version).is_some_and(|own| Some(own) < release(env!("CARGO_PKG_VERSION"))) {
            let text = format!("runs the old version {} of the agent", health.version);
            let fix = "grapevine help upgrade # then upgrade the package on the host";
            found.push(self.finding(&findings::OUTDATED, Urgency::Warning, &text, fix));
        }
        if self.recent(Event::Renamed, HOUR).is_some() {
            let text = "sends lines under another name, which the node replaces";
            let fix = "grapevine host invite NAME --relay # if it forwards the lines of others";
            found.push(self.finding(&findings::RENAMED, Urgency::Note, text, fix));
        }
        found
    }

    pub(super) fn state(&self, found: &[Finding]) -> HostState {
        match found.first() {
            _ if self.is_revoked() => HostState::Revoked,
            Some(first) if *first.kind == findings::SILENT => HostState::Silent,
            _ if found.iter().any(|finding| finding.urgency > Urgency::Note) => HostState::Degraded,
            _ => HostState::Healthy,
        }
    }

    pub(super) fn status(&self) -> HostStatus {
        let found = self.findings();
        let health = &self.seen.health;

        HostStatus {
            name: self.name.to_owned(),
            tenant: self.tenant.to_owned(),
            site: None,
            state: self.state(&found),
            kind: if self.seen.is_agent() { "agent" } else { "sender" }.to_owned(),
            label: if self.seen.label.is_empty() { "host" } else { &self.seen.label }.to_owned(),
            is_metadata: self.seen.is_metadata,
            is_joined: self.credential.is_some(),
            is_relay: self.credential.is_some_and(|credential| credential.is_relay),
            version: health.version.clone(),
            config: if self.seen.is_agent() { format!("{:08x}", health.config) } else { String::new() },
            last_seen: self.seen.contact().map(time),
            last_line: self.seen.stamp(Event::Lines).map(time),
            unread_bytes: health.unread_bytes,
            lag_seconds: health.lag_seconds,
            clock_skew_seconds: health.clock_skew_seconds,
            silent_after_seconds: self.silent_after(),
            budget: self.budget(),
            problems: found.into_iter().map(HostProblem::from).collect(),
            labels: self.labels(),
            retire_after_seconds: self.retire_after(),
            is_stopped: health.is_stopping,
        }
    }
}

impl From<Finding> for HostProblem {
    fn from(Finding { kind, description, fix, .. }: Finding) -> Self {
        HostProblem { kind: kind.name().to_owned(), description, fix }
    }
}

fn time(stamp: Stamp) -> String {
    rfc3339(stamp.time.saturating_mul(SECOND))
}

/// The major and the minor number of a version.
fn release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());

    numbers.next()?.zip(numbers.next()?)
}
