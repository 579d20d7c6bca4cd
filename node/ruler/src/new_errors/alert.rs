//! The labels and texts of the alerts `NewError` and `DailySummary`.
//!
//! Visitors can choose the text of an error, so the commands in an alert never contain it, and other names are escaped.

use jiff::tz::TimeZone;

use crate::evaluate::{Alert, Phase, Proof};
use crate::message::link;
use crate::new_error_labels::{NAME, PRIORITY, SUMMARY};
use crate::problems::summary::{Summary, place};
use crate::problems::{Error, MINUTE, Problem, Reason};
use crate::{Labels, cut, cut_middle, evidence};

/// The label with the name of the service.
pub(super) const SERVICE: &str = "service";
/// The number of further messages that an alert lists.
const LISTED_MAX: usize = 20;
/// Longer messages are shortened in the label.
const LABEL_BYTES_MAX: usize = 2000;
/// The same limit for the headline and the list of hosts.
const TEXT_BYTES_MAX: usize = 300;
/// The number of hosts that are named.
const HOSTS_MAX: usize = 10;
/// Chat messages omit longer links.
const LINK_BYTES_MAX: usize = 1000;
/// How long after the last line the range of the link ends, ns.
const LINK_AFTER: i64 = 15 * MINUTE;

/// What the texts of a tenant's alerts depend on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Texts<'a> {
    /// The tenant, if commands must name it.
    pub tenant: Option<&'a str>,
    /// The URL at which users reach the node.
    pub external_url: &'a str,
}

/// Replaces the message in the headline of an alert with what a real line says.
pub fn set_headline(alert: &mut Alert, sentence: &str) {
    let Some(service) = alert.labels.get(SERVICE).filter(|_| alert.labels.contains_key("message")) else {
        return;
    };
    let Some(headline) = alert.annotations.get_mut("summary") else { return };

    if let Some((hosts, _)) = headline.split_once(&format!("{service}: ")) {
        *headline = shown(&format!("{hosts}{service}: {sentence}"));
    }
}

/// Whether a silence covers an error, by any text that its message has had. One that ended during a silence stays muted.
pub fn is_muted(error: &Error, is_silenced: &dyn Fn(&Alert, i64) -> bool, now: i64) -> bool {
    [&error.message].into_iter().chain(&error.aliases).any(|message| {
        let alert: Alert = firing(labels(&error.service, message, &error.hosts, error.is_severe()), now);

        is_silenced(&alert, now) || is_silenced(&alert, error.last)
    })
}

/// The headline of the notification that a failed unit has succeeded.
pub(super) fn resolution(service: &str, host: &str, unit: &str) -> String {
    shown(format!("{host} {service}: {unit} works again").trim_start())
}

impl Texts<'_> {
    /// The alert about a problem, without its lines.
    pub(super) fn problem(&self, problem: &Problem, now: i64) -> Alert {
        let (cause, hosts, (first, last)) = (problem.cause(), problem.hosts(), problem.span());
        let mut alert: Alert =
            firing(labels(&cause.service, &cause.message, &hosts, problem.is_severe()), now);

        let mut others = Vec::from_iter(
            problem
                .errors()
                .iter()
                .filter(|error| error.message != cause.message)
                .map(|error| shown(&error.message)),
        );
        others.dedup();
        others.truncate(LISTED_MAX);
        let more_hosts = hosts
            .len()
            .checked_sub(HOSTS_MAX)
            .filter(|more| *more > 0)
            .map(|more| format!(" and {more} more"));
        let named_hosts = format!(
            "Hosts: {}{}",
            shown(&hosts[..hosts.len().min(HOSTS_MAX)].join(", ")),
            more_hosts.unwrap_or_default()
        );

        let annotations = [
            ("summary", shown(&format!("{}: {}", place(&cause.service, &hosts), cause.message))),
            ("description", description(cause)),
            ("errors", others.join("\n")),
            ("hosts", if hosts.len() > 1 { named_hosts } else { String::new() }),
            (
                "mute_message",
                format!(
                    "Mute: {}",
                    self.mute(&cause.service, &format!(" id={}", id(&cause.service, &cause.message)))
                ),
            ),
            ("mute_service", format!("Mute the service: {}", self.mute(&cause.service, ""))),
        ];
        alert.annotations.extend(
            annotations
                .into_iter()
                .filter(|(_, text)| !text.is_empty())
                .map(|(name, text)| (name.to_owned(), text)),
        );

        alert.value = problem.errors().iter().map(|error| error.count as f64).sum();
        alert.proof = Proof {
            query: problem.query().to_owned(),
            from: first.saturating_sub(MINUTE),
            to: last.saturating_add(LINK_AFTER),
            lines: Vec::new(),
        };
        if link(&alert, self.external_url).len() > LINK_BYTES_MAX {
            alert.proof.query.clone_from(&cause.service_query);
        }
        alert
    }

    /// The alert with a summary.
    pub fn summary(summary: &Summary, zone: &TimeZone, now: i64) -> Alert {
        let pairs =
            |pairs: [(&str, String); 2]| Labels::from(pairs.map(|(name, value)| (name.to_owned(), value)));

        Alert {
            annotations: pairs([("summary", summary.title()), ("description", summary.text(zone))]),
            proof: Proof { from: summary.range.0, to: summary.range.1, ..Proof::default() },
            ..firing(pairs([("alertname", SUMMARY.to_owned()), ("severity", "info".to_owned())]), now)
        }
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

/// Why an error is announced, unless its line says that.
fn description(cause: &Error) -> String {
    match cause.reason {
        Some(Reason::Surge { peak, usual }) => {
            format!("Errors surge: {peak} in an hour, usually at most {usual}.")
        }
        Some(Reason::Unit(_)) => String::new(),
        _ if !cause.is_certain => {
            "It may not be new, because the history could not be read completely.".to_owned()
        }
        Some(Reason::Lasting) => {
            format!("{} lines in {} minutes.", cause.count, cause.last.saturating_sub(cause.first) / MINUTE)
        }
        _ => String::new(),
    }
}

fn labels(service: &str, message: &str, hosts: &[String], is_severe: bool) -> Labels {
    let [text, id] = [cut(message, LABEL_BYTES_MAX), id(service, message)];
    let always =
        [("alertname", NAME), ("severity", "warning"), (SERVICE, service), ("message", &text), ("id", &id)];
    let host = if let [host] = hosts { Some(("host", host.as_str())) } else { None };

    always
        .into_iter()
        .chain(host)
        .chain(is_severe.then_some(PRIORITY))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn firing(labels: Labels, now: i64) -> Alert {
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
