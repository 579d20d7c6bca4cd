//! Limits the host names that are taken from the fields of one sender's records, and reports the senders that have more.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use grapevine_base::config::Config;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::problems::{Problem, Problems};
use grapevine_ingest::push::labeling::host::Confidence;
use grapevine_ingest::tenant::SINGLE_TENANT;
use grapevine_pipeline::syslog::names::Names;
use tokio::time::Instant;

/// The limit for a sender of GELF or of records, unless `syslog.max_hosts_per_sender` is higher.
pub(crate) const SENDER_HOSTS_MIN: usize = 1000;
/// How many times higher the limit is for values that probably are hosts, as those of a relay are.
const RELAY_FACTOR: usize = 10;
/// Maximum number of senders that are reported.
const REPORTED_MAX: usize = 100;
/// How long a sender is reported after its last name beyond the limit.
const REPORTED_MINUTES: u64 = 10;

const KIND: &str = "too_many_host_names";
const FIX: &str = "grapevine host list # if the values are not hosts, rename the field in the sender (Fluent Bit: the \
                   filter `modify` with `Rename host remote`); if they are, raise `syslog.max_hosts_per_sender` and \
                   restart the node";

/// The source of host names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) address: IpAddr,
    /// The field that has the names.
    pub(crate) field: &'a str,
}

/// The names that this node has received.
#[derive(Debug)]
pub(crate) struct NameLimit {
    pub(crate) hosts_max: usize,
    names: Mutex<Names>,
    /// The field of each sender and tenant that has exceeded the limit, and when it last did.
    exceeded: Mutex<BTreeMap<(IpAddr, String), (String, Instant)>>,
}

impl NameLimit {
    pub(super) fn new(config: &Config) -> Self {
        let hosts_max: usize = config.syslog.max_hosts_per_sender.max(SENDER_HOSTS_MIN);

        NameLimit { hosts_max, names: Mutex::new(Names::new(hosts_max, 0)), exceeded: Mutex::default() }
    }

    /// Whether a sender has room for a name. Suspect values cannot use up the room of its other hosts.
    pub(crate) fn admit(&self, source: Source<'_>, host: &str, confidence: Confidence, now: i64) -> bool {
        let factor: usize = if confidence == Confidence::High { RELAY_FACTOR } else { 1 };
        let group: (&str, u8) = (source.tenant, confidence as u8);

        lock(&self.names).admit_in_group(
            source.address,
            group,
            self.hosts_max.saturating_mul(factor),
            host,
            now,
        )
    }

    /// Notes that a sender had no room for a name. Returns whether it is not reported yet.
    pub(super) fn note_excess(&self, source: Source<'_>) -> bool {
        let key: (IpAddr, String) = (source.address.to_canonical(), source.tenant.to_owned());
        let mut exceeded = lock(&self.exceeded);

        (exceeded.len() < REPORTED_MAX || exceeded.contains_key(&key))
            && exceeded.insert(key, (source.field.to_owned(), Instant::now())).is_none()
    }

    /// Updates the problems for `doctor`.
    pub(super) fn publish(&self, problems: &Problems) {
        let mut exceeded = lock(&self.exceeded);

        exceeded.retain(|(address, tenant), (field, last)| {
            let subject: String = format!("{tenant}/{address}");
            if last.elapsed() >= Duration::from_secs(60 * REPORTED_MINUTES) {
                problems.clear(KIND, &subject);
                return false;
            }

            let of_tenant: String = if tenant == SINGLE_TENANT { String::new() } else { format!(" of tenant `{tenant}`") };
            let description: String = format!(
                "the sender {address}{of_tenant} has sent too many different values in the field `{field}` within the last \
                 {REPORTED_MINUTES} minutes; its lines are stored, but further values do not become the label `host`"
            );
            problems.report(KIND, &subject, Problem { description, fix: FIX.to_owned() });
            true
        });
    }
}

impl super::list::Hosts {
    /// Reports a sender that had no room for a name. The monitor ends the report.
    pub(crate) fn report_excess_name(&self, source: Source<'_>, problems: &Problems) {
        if self.names.note_excess(source) {
            self.names.publish(problems);
            self.first_host.notify_one();
        }
    }
}
