//! The labels and texts of the alert `NewError`.
//!
//! Visitors can choose the text of an error, so the commands in an alert never contain it, and other names are escaped.

use std::collections::BTreeSet;

use super::{Candidate, MINUTE, NewError, SAME_EVENT, ServiceErrors};
use crate::evaluate::{Alert, Phase, Proof};
use crate::message::link;
use crate::new_error_labels::{NAME, PRIORITY};
use crate::{Labels, cut, cut_middle, evidence};

/// The label with the name of the service.
pub(super) const SERVICE: &str = "service";
/// The number of messages that a summary lists.
const LISTED_MAX: usize = 20;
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

/// Replaces the message in the headline of an alert about one error with what a real line says.
pub fn set_headline(alert: &mut Alert, sentence: &str) {
    let Some(service) = alert.labels.get(SERVICE).filter(|_| alert.labels.contains_key("message")) else {
        return;
    };
    let Some(headline) = alert.annotations.get_mut("summary") else { return };

    if let Some((hosts, _)) = headline.split_once(&format!("{service}: ")) {
        *headline = shown(&format!("{hosts}{service}: {sentence}"));
    }
}

/// The start of a headline, which says where it has happened.
fn place(service: &str, hosts: &[String]) -> String {
    match hosts {
        [] => service.to_owned(),
        [host] => format!("{host} {service}"),
        [host, others @ ..] => format!("{host} +{} {service}", others.len()),
    }
}

impl Texts<'_> {
    pub(super) fn single(&self, candidate: &Candidate, error: &NewError, now: i64) -> Announcement {
        let found: &ServiceErrors = &candidate.found;
        let mut alert: Alert = labeled(candidate, error, now);
        let headline = format!("{}: {}", place(&found.service, &error.hosts), error.message);

        let description: String = match (candidate.surges.get(&error.message), error.is_certain) {
            (Some((peak, usual)), _) => {
                format!("Errors surge in {}: {peak} in an hour, usually at most {usual}.", found.service)
            }
            (None, true) => format!("New error in {}.", found.service),
            (None, false) => format!("Possibly new error in {}.", found.service),
        };
        alert.annotations.insert("description".into(), shown(&description));

        let mute: String = self.mute(&found.service, &format!(" id={}", id(&found.service, &error.message)));
        alert.annotations.insert("mute_message".into(), format!("Mute this error: {mute}"));
        alert.proof.query.clone_from(&error.query);

        let announcement: Announcement = self.finish(alert, found, &headline, &[error], &error.hosts);
        // A surge starts with a minute, and not with a line.
        Announcement {
            first: if candidate.is_surging(error) { error.last } else { error.first },
            ..announcement
        }
    }

    /// `errors` are in the order in which they are listed.
    pub(super) fn summary(&self, candidate: &Candidate, errors: &[&NewError], now: i64) -> Announcement {
        let found: &ServiceErrors = &candidate.found;
        let hosts: BTreeSet<&String> = errors.iter().flat_map(|error| &error.hosts).collect();
        let hosts: Vec<String> = hosts.into_iter().cloned().collect();
        let kind: &str = if errors.iter().all(|error| error.is_certain) { "new" } else { "possibly new" };
        let headline =
            format!("{}: {} {kind} errors", place(&found.service, &hosts), errors.len() + found.omitted);

        let mut alert: Alert = with_labels(&found.service, &hosts, now);
        // The next summary of the service must not replace this one before it is sent.
        alert.labels.insert("id".into(), id(&found.service, &now.to_string()));
        let messages = Vec::from_iter(errors.iter().take(LISTED_MAX).map(|error| shown(&error.message)));
        alert.annotations.insert("description".into(), messages.join("\n"));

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
        let oldest: &NewError =
            errors.iter().min_by_key(|error| error.first).expect("an announcement has an error");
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

/// A firing alert about one error, with only its labels.
pub(super) fn labeled(candidate: &Candidate, error: &NewError, now: i64) -> Alert {
    let service: &str = &candidate.found.service;
    let mut alert: Alert = with_labels(service, &error.hosts, now);

    alert.labels.insert("message".into(), cut(&error.message, LABEL_BYTES_MAX));
    alert.labels.insert("id".into(), id(service, &error.message));
    alert.labels.extend(candidate.is_severe(error).then(|| (PRIORITY.0.to_owned(), PRIORITY.1.to_owned())));
    alert
}

fn with_labels(service: &str, hosts: &[String], now: i64) -> Alert {
    let mut labels: Labels = [("alertname", NAME), ("severity", "warning"), (SERVICE, service)]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();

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
    let bytes = service.bytes().chain(*b"\n").chain(message.bytes());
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
    cut_middle(&evidence::line(0, text.as_bytes()).text, TEXT_BYTES_MAX)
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
