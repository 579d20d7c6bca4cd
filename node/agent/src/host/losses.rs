//! Counts lost lines, and remembers for each client which of them its server has confirmed.
//!
//! A report has the totals of the process, which begin with the losses that earlier processes could not report. A node takes
//! any loss of a new process as news, so the checkpoint has only those that are not confirmed.

use std::collections::BTreeMap;

use grapevine_pipeline::loss::{Effect, Loss};
use tokio::time::Instant;

/// The prefix of the reasons in the `numbers` of a client's checkpoint. Earlier releases keep these entries without using them.
const PREFIX: &str = "lost:";

/// The reasons for dropped input that are no loss of lines.
const HARMLESS: [&str; 16] = [
    // The agent retries the source.
    "docker_log_unreadable",
    "docker_unavailable",
    "file_unreadable",
    "journal_not_found",
    "journal_unreadable",
    "socket_error",
    "unsafe_link",
    // The input has no log line.
    "binary_file",
    "empty_message",
    "journal_no_message",
    "not_a_file",
    "not_syslog",
    "tls_handshake",
    // A stage or the server is configured to drop the line.
    "before_retention",
    "json_malformed",
    "rate_limited",
];
/// The reasons whose source is the address of one destination.
const OF_DESTINATION: [&str; 2] = ["batch_unreadable", "rejected_by_store"];

/// Numbers of lost lines or files, by reason.
pub(crate) type Counts = BTreeMap<String, u64>;

/// The losses of an agent.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// Those of this process, by reason, and by the address of the destination if they concern only one.
    counts: BTreeMap<(&'static str, Option<String>), u64>,
    /// By name.
    clients: BTreeMap<String, Client>,
    /// Whether lines of a batch were lost since the last checkpoint.
    has_unsaved_batch_loss: bool,
    /// When this process last lost lines.
    pub(crate) latest: Option<Instant>,
}

#[derive(Debug, Default)]
struct Client {
    /// `None` unless the client has run in this process.
    address: Option<String>,
    restored: Counts,
    confirmed: Counts,
}

/// The losses in a checkpoint, which the client's server had not confirmed.
pub(crate) fn saved(numbers: &BTreeMap<String, u64>) -> Counts {
    let loss = |(name, count): (&String, &u64)| Some((name.strip_prefix(PREFIX)?.to_owned(), *count));

    numbers.iter().filter_map(loss).collect()
}

impl Losses {
    fn client(&mut self, name: &str) -> &mut Client {
        self.clients.entry(name.to_owned()).or_default()
    }

    /// Takes over the losses in the checkpoint of an earlier process.
    pub(crate) fn restore(&mut self, name: &str, numbers: &BTreeMap<String, u64>) {
        if !injected::is("forgets-losses-at-restarts") {
            self.client(name).restored = saved(numbers);
        }
    }

    /// Writes the unconfirmed losses into a client's checkpoint.
    pub(crate) fn keep(&self, name: &str, numbers: &mut BTreeMap<String, u64>) {
        let unconfirmed = self.unconfirmed(name).into_iter();

        numbers.retain(|name, _| !name.starts_with(PREFIX));
        numbers.extend(unconfirmed.map(|(reason, count)| (format!("{PREFIX}{reason}"), count)));
    }

    pub(crate) fn handle_client_started(&mut self, name: &str, address: &str) {
        self.client(name).address = Some(address.to_owned());
    }

    pub(crate) fn handle_client_renamed(&mut self, old: &str, new: &str) {
        let client = self.clients.remove(old).unwrap_or_default();

        self.clients.insert(new.to_owned(), client);
    }

    pub(super) fn handle_loss(&mut self, loss: &Loss, source: &str, count: u64) {
        if loss.effect == Effect::Dropped && count > 0 && !HARMLESS.contains(&loss.reason) {
            let destination = OF_DESTINATION.contains(&loss.reason).then(|| source.to_owned());
            self.latest = Some(Instant::now());
            self.has_unsaved_batch_loss |= destination.is_some();

            let total = self.counts.entry((loss.reason, destination)).or_default();
            *total = total.saturating_add(count);
        }
    }

    /// Records that the server has accepted a report with these totals.
    pub(super) fn handle_confirmed(&mut self, name: &str, totals: &Counts) {
        self.client(name).confirmed.clone_from(totals);
    }

    /// Whether lines of a batch were lost since the last call.
    pub(crate) fn take_batch_loss(&mut self) -> bool {
        std::mem::take(&mut self.has_unsaved_batch_loss)
    }

    /// All losses that this process reports to a client's server.
    pub(crate) fn totals(&self, name: &str) -> Counts {
        let Some(client) = self.clients.get(name) else { return Counts::new() };
        let mut totals = client.restored.clone();

        for ((reason, only), count) in self.counts.iter().filter(|_| client.address.is_some()) {
            if only.is_none() || *only == client.address {
                let total = totals.entry((*reason).to_owned()).or_default();
                *total = total.saturating_add(*count);
            }
        }
        totals
    }

    /// The part of [`Self::totals`] that the server has not confirmed.
    pub(crate) fn unconfirmed(&self, name: &str) -> Counts {
        let mut counts = self.totals(name);
        let confirmed = |reason: &str| self.clients.get(name)?.confirmed.get(reason).copied();

        counts.retain(|reason, count| {
            *count = count.saturating_sub(confirmed(reason).unwrap_or(0));
            *count > 0
        });
        counts
    }
}
