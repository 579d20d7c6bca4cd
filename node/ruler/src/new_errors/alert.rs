//! The labels and texts of the alert `NewError`.
//!
//! Visitors can choose the text of an error, so the commands in an alert never contain it, and other names are escaped.

use std::collections::BTreeSet;

use super::{MINUTE, NewError, SAME_EVENT, ServiceErrors};
use crate::evaluate::{Alert, Phase, Proof};
use crate::message::link;
use crate::{Labels, cut, evidence};

/// The name of the alert.
pub const NAME: &str = "NewError";
/// The label with the name of the service.
pub(super) const SERVICE: &str = "service";
/// Longer messages are shortened in the label.
const LABEL_BYTES_MAX: usize = 2000;
/// The same limit for the headline and the list of hosts.
const TEXT_BYTES_MAX: usize = 300;
/// The number of hosts that are named.
const HOSTS_MAX: usize = 10;
/// Chat messages omit longer links.
const LINK_BYTES_MAX: usize = 1000;

/// What the texts of a tenant's alerts depend on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Texts<'a> {
    /// The tenant, if commands must name it.
    pub tenant: Option<&'a str>,
    /// The URL at which users reach the node.
    pub external_url: &'a str,
}

/// An alert to fire, and the error whose first line is to be attached.
#[derive(Clone, Debug, PartialEq)]
pub struct Announcement {
    /// The alert, without lines.
    pub alert: Alert,
    /// The query for the error's lines.
    pub query: String,
    /// The time of its first line, ns.
    pub first: i64,
}

/// Whether an alert of the built-in group is about new errors, and not about a failure of the check.
pub fn is_new_error(alert: &Alert) -> bool {
    alert.labels.get("alertname").is_some_and(|name| name == NAME)
}

impl Texts<'_> {
    pub(super) fn single(&self, found: &ServiceErrors, error: &NewError, now: i64) -> Announcement {
        let mut alert: Alert = labeled(&found.service, Some(&error.message), &error.hosts, now);
        let kind: &str = if error.is_certain { "New" } else { "Possibly new" };
        let headline = format!("{kind} error in {}: {}", found.service, error.message);

        let mute: String = self.mute(&found.service, &format!(" id={}", id(&found.service, &error.message)));
        alert.annotations.insert("mute_message".into(), format!("Mute this error: {mute}"));
        alert.proof.query.clone_from(&error.query);
        self.finish(alert, found, &headline, &[error], &error.hosts)
    }

    /// `errors` are in the order of their first lines.
    pub(super) fn summary(&self, found: &ServiceErrors, errors: &[&NewError], now: i64) -> Announcement {
        let hosts: BTreeSet<&String> = errors.iter().flat_map(|error| &error.hosts).collect();
        let hosts: Vec<String> = hosts.into_iter().cloned().collect();
        let kind: &str = if errors.iter().all(|error| error.is_certain) { "new" } else { "possibly new" };
        let headline = format!("{} {kind} errors in {}", errors.len() + found.omitted, found.service);

        let mut alert: Alert = labeled(&found.service, None, &hosts, now);
        alert.proof.query.clone_from(&found.query);
        self.finish(alert, found, &headline, errors, &hosts)
    }

    fn finish(
        &self,
        mut alert: Alert,
        found: &ServiceErrors,
        headline: &str,
        errors: &[&NewError],
        hosts: &[String],
    ) -> Announcement {
        let oldest: &NewError = errors.first().expect("an announcement has an error");
        let last: i64 = errors.iter().map(|error| error.last).fold(oldest.first, i64::max);

        let mut annotate = |name: &str, text: String| alert.annotations.insert(name.to_owned(), text);
        annotate("summary", shown(headline));
        annotate("mute_service", format!("Mute the service: {}", self.mute(&found.service, "")));
        annotate(
            "more",
            format!("List the errors that follow: grapevine errors --since 1d{}", self.tenant_flag()),
        );
        if !hosts.is_empty() {
            let named: String = shown(&hosts[..hosts.len().min(HOSTS_MAX)].join(", "));
            let more: String = if hosts.len() > HOSTS_MAX {
                format!(" and {} more", hosts.len() - HOSTS_MAX)
            } else {
                String::new()
            };
            annotate("hosts", format!("Hosts: {named}{more}"));
        }
        if !errors.iter().all(|error| error.is_certain) {
            annotate("caveat", "The service's history could not be read completely.".to_owned());
        }

        alert.value = errors.iter().map(|error| error.count as f64).sum();
        (alert.proof.from, alert.proof.to) =
            (oldest.first.saturating_sub(MINUTE), last.saturating_add(SAME_EVENT));
        if link(&alert, self.external_url).len() > LINK_BYTES_MAX {
            alert.proof.query.clone_from(&found.query);
        }
        Announcement { alert, query: oldest.query.clone(), first: oldest.first }
    }

    fn mute(&self, service: &str, more: &str) -> String {
        format!(
            "grapevine silence add {NAME} {}{more} --duration 365d{}",
            service_argument(service),
            self.tenant_flag()
        )
    }

    fn tenant_flag(&self) -> String {
        match self.tenant {
            None => String::new(),
            Some(tenant) if tenant.chars().all(is_plain) => format!(" --org-id={tenant}"),
            Some(tenant) => format!(" --org-id='{}'", tenant.replace('\'', r"'\''")),
        }
    }
}

/// A firing alert with only its labels. A summary has no message.
pub(super) fn labeled(service: &str, message: Option<&str>, hosts: &[String], now: i64) -> Alert {
    let mut labels: Labels = [("alertname", NAME), ("severity", "warning"), (SERVICE, service)]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();

    if let Some(message) = message {
        labels.insert("message".into(), cut(message, LABEL_BYTES_MAX));
        labels.insert("id".into(), id(service, message));
    }
    if let [host] = hosts {
        labels.insert("host".into(), host.clone());
    }

    Alert {
        labels,
        annotations: Labels::new(),
        value: 0.0,
        phase: Phase::Firing,
        active_at: now,
        fired_at: now,
        resolved_at: 0,
        kept_since: 0,
        late_at: 0,
        series: Labels::new(),
        proof: Proof::default(),
    }
}

/// Stands for a message in a silence. It is the 32-bit FNV-1a hash, which the web UI computes too.
fn id(service: &str, message: &str) -> String {
    let bytes = service.bytes().chain([b'\n']).chain(message.bytes());
    let hash: u32 = bytes.fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));

    format!("{hash:08x}")
}

/// Whether a character means nothing to a shell or in a matcher.
fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_')
}

/// The matcher for a service as one word of a shell command.
fn service_argument(service: &str) -> String {
    if service.chars().all(is_plain) {
        return format!("{SERVICE}={service}");
    }

    let escape = |c: char| match u32::from(c) {
        _ if is_plain(c) || matches!(c, ' ' | '/') => c.to_string(),
        code @ ..=0xffff => format!("\\u{code:04x}"),
        code => format!("\\U{code:08x}"),
    };
    format!("'{SERVICE}=\"{}\"'", String::from_iter(service.chars().map(escape)))
}

fn shown(text: &str) -> String {
    cut(&evidence::line(0, text.as_bytes()).text, TEXT_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use proptest::{prop_assert, prop_assert_eq, proptest};

    use super::{id, is_plain, service_argument};
    use crate::silence::Matcher;

    proptest! {
        #[test]
        fn the_argument_for_any_service_is_one_inert_word_that_matches_it(service in "(?s).{1,12}|[a-z'\"$`;\\\\ ]{1,8}") {
            let argument: String = service_argument(&service);
            let word: &str = match argument.strip_prefix('\'') {
                Some(quoted) => quoted.strip_suffix('\'').unwrap(),
                None => {
                    prop_assert!(service.chars().all(is_plain));
                    &argument
                }
            };

            prop_assert!(word.chars().all(|c| is_plain(c) || "=\"\\ /".contains(c)), "{}", word);
            prop_assert_eq!(&Matcher::read_filters([word].into_iter()).unwrap()[0].value, &service);
        }
    }

    #[test]
    fn the_id_of_a_message_never_changes() {
        assert_eq!(id("shop", "disk <_> is full"), "db4d3818");
    }
}
