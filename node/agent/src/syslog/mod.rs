//! The syslog source: receives messages over UDP, TCP or TLS, labels them and passes them to the job's workers.

pub(crate) mod port;

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use grapevine_pipeline::distinct::{self, DistinctTimes};
use grapevine_pipeline::labels::{Labels, visible};
use grapevine_pipeline::loss::Loss;
use grapevine_pipeline::relabel::{Rule, relabel};
use grapevine_pipeline::syslog::frame::Frame;
use grapevine_pipeline::syslog::header_times::HeaderTimes;
use grapevine_pipeline::syslog::listen::{Bounds, Listener, Take, Transport};
use grapevine_pipeline::syslog::names::{Names, TOO_MANY_NAMES};
use grapevine_pipeline::syslog::record::{EMPTY, IMPOSSIBLE_TIMESTAMP, ORIGINAL_TIMESTAMP, Record};
use grapevine_pipeline::syslog::{record, tls};
use grapevine_pipeline::timestamp::Choice;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::config::{Syslog, Tls};
use crate::metrics::{SYSLOG_EMPTY, SYSLOG_ENTRIES, SYSLOG_ERRORS};
use crate::run::worker::{Arrived, Fan};

const HOST: &str = "__syslog_message_hostname";
const APP: &str = "__syslog_message_app_name";
const CONNECTION_HOST: &str = "__syslog_connection_hostname";
/// Maximum number of host names of one sender, which may be a relay, and of app names of one host.
const HOSTS_MAX: usize = 5000;
const APPS_MAX: usize = 500;
/// How far a timestamp may be in the future, in nanoseconds. Loki and Grapevine reject later ones by default.
const FUTURE_MAX: i64 = 600_000_000_000;

type Metadata = Vec<(String, String)>;

/// A syslog source.
#[derive(Debug)]
pub struct Receiver {
    config: Syslog,
    rules: Arc<[Rule]>,
    fan: Fan,
    /// Whether a rule reads [`CONNECTION_HOST`].
    needs_connection_host: bool,
    names: Mutex<Names>,
    times: Arc<Times>,
}

/// What the earlier messages of a socket mean for the times of the next ones.
#[derive(Debug, Default)]
struct Times {
    headers: HeaderTimes,
    distinct: Mutex<DistinctTimes>,
}

impl Receiver {
    /// A source that passes its lines to `fan`.
    pub fn new(config: Syslog, rules: Arc<[Rule]>, fan: Fan) -> Receiver {
        let needs_connection_host = rules.iter().any(|rule| rule.reads(CONNECTION_HOST));
        if needs_connection_host {
            tracing::warn!(
                listen = config.listen,
                "{CONNECTION_HOST} is set to the sender's IP address; the agent does no reverse DNS lookup"
            );
        }

        let names = Mutex::new(Names::new(HOSTS_MAX, APPS_MAX));
        Receiver { config, rules, fan, needs_connection_host, names, times: Arc::default() }
    }

    /// Starts listening. The task runs until it is dropped.
    ///
    /// # Errors
    /// The address is in use, or a certificate cannot be read.
    pub async fn start(self, tasks: &mut JoinSet<()>) -> Result<()> {
        bind(&self.config.clone(), Arc::new(self), None, tasks).await
    }

    /// The line of a frame. Returns `None` if it has no text, or if a relabeling rule drops it.
    fn line(&self, frame: &Frame, sender: IpAddr, now: i64) -> Option<(Arrived, Metadata)> {
        let metrics = &self.fan.shared().metrics;
        let Record { message, written_time, has_header } =
            Record::read(frame, self.config.encoding, sender, now, self);
        let address = sender.to_string();
        if !has_header && !frame.bytes.is_empty() {
            metrics.add(&SYSLOG_ERRORS, &[], 1.0);
        }
        let choice = written_time
            .is_some()
            .then(|| self.times.headers.choose(self.config.keeps_time, &message, sender, now));
        let keeps_header = self.config.keeps_message && has_header;
        let whole = keeps_header.then(|| record::decode(frame, self.config.encoding).text.into_owned());
        let Some(line) = whole.or(message.text) else {
            metrics.add(&SYSLOG_EMPTY, &[], 1.0);
            self.report(&EMPTY, &address, 1, &"");
            return None;
        };
        let mut labels = self.config.labels.clone();
        labels.insert("__syslog_connection_ip_address".into(), address.clone());
        if self.needs_connection_host {
            labels.insert(CONNECTION_HOST.into(), address.clone());
        }
        for (name, value) in message.header {
            labels.insert(format!("__syslog_message_{name}"), value);
        }
        for (id, name, value) in message.data.into_iter().filter(|_| self.config.labels_data) {
            labels.insert(format!("__syslog_message_sd_{}_{name}", id.replace('@', "_")), value);
        }
        let (labels, mut metadata) = self.relabel(labels, sender, now)?;

        let mut timestamp = None;
        match choice.zip(written_time) {
            Some((Choice::Own(time), _)) if time <= now.saturating_add(FUTURE_MAX) => {
                let mut times = self.times.distinct.lock().unwrap_or_else(PoisonError::into_inner);
                timestamp = Some(times.assign(distinct::key(&labels, b""), time));
            }
            // Some servers reject metadata, so it is added only if the user has asked for the header's time.
            Some((_, written)) if self.config.keeps_time == Some(true) => {
                self.report(&IMPOSSIBLE_TIMESTAMP, &address, 1, &written);
                metadata.push((ORIGINAL_TIMESTAMP.to_owned(), written));
            }
            _ => {}
        }
        Some((Arrived { labels: Arc::new(labels), timestamp, line: line.into() }, metadata))
    }

    /// Applies the job's rules. Labels that come from a host or app name beyond the sender's limit become metadata.
    fn relabel(&self, labels: Labels, sender: IpAddr, now: i64) -> Option<(Labels, Metadata)> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let (host, app) = (labels.get(HOST), labels.get(APP));
        let excess_host = host.filter(|host| !names.admit_host(sender, host, now));
        let scope = host.filter(|_| excess_host.is_none()).map_or("", String::as_str);
        let excess_app = app.filter(|app| !names.admit_app(sender, scope, app, now));
        drop(names);
        if excess_host.is_none() && excess_app.is_none() {
            return Some((visible(relabel(labels, &self.rules)?), Metadata::new()));
        }
        let full = visible(relabel(labels.clone(), &self.rules)?);
        let mut reduced = labels.clone();
        if excess_host.is_some() {
            reduced.insert(HOST.into(), sender.to_string());
        }
        if excess_app.is_some() {
            reduced.remove(APP);
        }
        // Whether the line is kept depends on the real names alone.
        let mut reduced = relabel(reduced, &self.rules).map(visible).unwrap_or_else(|| {
            let mut others = full.clone();
            others.retain(|_, value| ![excess_host, excess_app].contains(&Some(&*value)));
            others
        });
        if reduced.is_empty() && !full.is_empty() {
            reduced.insert("job".into(), "syslog".into());
        }
        let moved = full.into_iter().filter(|(name, value)| reduced.get(name) != Some(value));
        let metadata: Metadata = moved.map(|(name, value)| (format!("original_{name}"), value)).collect();
        if let Some((name, value)) = metadata.first() {
            self.report(&TOO_MANY_NAMES, &sender.to_string(), 1, &format_args!("{name}={value:.100}"));
        }
        Some((reduced, metadata))
    }
}

#[async_trait::async_trait]
impl Take for Receiver {
    async fn take(&self, frames: Vec<(IpAddr, Frame)>, _: Transport) {
        let shared = self.fan.shared();
        let now = shared.clock.now();
        let (lines, metadata): (Vec<Arrived>, Vec<Metadata>) =
            frames.into_iter().filter_map(|(sender, frame)| self.line(&frame, sender, now)).unzip();
        if !lines.is_empty() {
            shared.metrics.add(&SYSLOG_ENTRIES, &[], lines.len() as f64);
            self.fan.give_with_metadata(lines, &metadata).await;
        }
    }

    fn report(&self, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
        self.fan.shared().metrics.report(loss, source, count, detail);
    }
}

/// Starts listening. When `stop` becomes true, the task processes what has arrived and ends.
async fn bind(
    config: &Syslog,
    taker: Arc<dyn Take>,
    stop: Option<watch::Receiver<bool>>,
    tasks: &mut JoinSet<()>,
) -> Result<()> {
    let listen = &config.listen;
    let wrong = || format!("failed to listen for syslog on `{listen}`");
    let address = if listen.starts_with(':') { format!("0.0.0.0{listen}") } else { listen.clone() };
    let mut listener =
        Listener::new(Bounds { message_bytes: config.bytes_max, idle: config.idle_timeout }, taker);
    if let Some(stop) = stop {
        listener = listener.until(stop);
    }

    if config.is_udp {
        if config.tls.certificate.is_some() {
            tracing::warn!(listen, "tls_config is ignored because listen_protocol is udp");
        }
        tasks.spawn(listener.datagrams(UdpSocket::bind(address).await.with_context(wrong)?));
    } else {
        let acceptor = acceptor(&config.tls).context("failed to load the `tls_config` of `syslog`")?;
        tasks.spawn(listener.connections(TcpListener::bind(address).await.with_context(wrong)?, acceptor));
    }
    Ok(())
}

/// The TLS acceptor, if a certificate is configured.
fn acceptor(tls: &Tls) -> Result<Option<TlsAcceptor>> {
    let (Some(certificate), Some(key)) = (&tls.certificate, &tls.key) else {
        let is_unset = tls.certificate.is_none() && tls.key.is_none() && tls.authorities.is_none();
        anyhow::ensure!(is_unset, "TLS needs both `cert_file` and `key_file`");
        return Ok(None);
    };
    let authorities = tls.authorities.as_ref().map(|authorities| authorities.read()).transpose()?;
    tls::reloading_acceptor(certificate, key, authorities.as_deref()).map(Some)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use grapevine_pipeline::clock::Clock;
    use grapevine_pipeline::entry::Entry;
    use grapevine_pipeline::relabel::read_rules;
    use grapevine_pipeline::syslog::listen::{Take, Transport};
    use grapevine_pipeline::yaml::{self, Remarks};
    use tokio::sync::mpsc;

    use super::{APPS_MAX, Receiver};
    use crate::config::{Syslog, Tls};
    use crate::metrics::Metrics;
    use crate::run::worker::{Fan, Shared};

    /// 2023-11-14T22:13:20Z
    const NOW: i64 = 1_700_000_000_000_000_000;

    #[derive(Debug)]
    struct FixedClock;

    impl Clock for FixedClock {
        fn now(&self) -> i64 {
            NOW
        }
    }

    /// The entries of some messages, and the number of alterations that were reported for `reason`.
    async fn receive(messages: Vec<Bytes>, reason: &str) -> (Vec<Entry>, Option<f64>) {
        receive_in("utf-8", Some(true), messages, reason).await
    }

    async fn receive_in(
        encoding: &str,
        keeps_time: Option<bool>,
        messages: Vec<Bytes>,
        reason: &str,
    ) -> (Vec<Entry>, Option<f64>) {
        let config = Syslog {
            listen: String::new(),
            is_udp: false,
            idle_timeout: Duration::ZERO,
            labels: [("job".to_owned(), "devices".to_owned())].into(),
            labels_data: false,
            keeps_time,
            keeps_message: false,
            is_old: false,
            encoding: grapevine_tls::encoding::named(encoding).unwrap(),
            bytes_max: 8192,
            tls: Tls::default(),
        };
        let rules = yaml::read("- {source_labels: [__syslog_message_app_name], target_label: app}").unwrap();
        let rules = read_rules(Some(&rules), &Remarks::default()).unwrap();
        let (metrics, (worker, mut entries)) = (Metrics::default(), mpsc::channel(1));
        let shared = Shared { clock: Arc::new(FixedClock), stamps: Arc::default(), metrics: metrics.clone() };
        let receiver = Receiver::new(config, rules.into(), Fan::new(shared, vec![worker]));
        let frames = messages.into_iter().map(|message| ([10, 0, 0, 7].into(), message.into()));
        receiver.take(frames.collect(), Transport::Tcp).await;
        let labels = [("effect", "altered"), ("reason", reason)];
        (entries.recv().await.unwrap(), metrics.value("grapevine_input_losses_total", &labels))
    }

    #[tokio::test]
    async fn equal_lines_get_distinct_times_and_impossible_times_become_metadata() {
        let times =
            ["2023-11-14T22:13:10Z", "2023-11-14T22:13:11Z", "2023-11-14T22:13:10Z", "2023-11-15T00:13:20Z"];
        let messages = times.map(|time| Bytes::from(format!("<14>1 {time} h a - - - same")));
        let (entries, reported) = receive(messages.into(), "impossible_timestamp").await;
        let offsets: Vec<i64> = entries.iter().map(|entry| entry.timestamp - NOW).collect();
        assert_eq!(offsets, [-10_000_000_000, -9_000_000_000, -9_999_999_999, 3]);
        assert_eq!(entries[3].metadata, [("original_timestamp".to_owned(), times[3].to_owned())]);
        assert_eq!(reported, Some(1.0));
    }

    #[tokio::test]
    async fn a_plausible_time_is_kept_unless_the_job_asks_for_the_arrival_time() {
        let messages = ["2023-11-14T20:13:20Z", "2019-01-01T00:00:00Z"]
            .map(|time| Bytes::from(format!("<14>1 {time} h a - - - x")));

        for (setting, expected) in [(None, [7200, 0]), (Some(false), [0, 0])] {
            let (entries, reported) =
                receive_in("utf-8", setting, messages.to_vec(), "impossible_timestamp").await;

            assert_eq!(
                Vec::from_iter(entries.iter().map(|entry| (NOW - entry.timestamp) / 1_000_000_000)),
                expected
            );
            assert_eq!((reported, entries[1].metadata.len()), (None, 0));
        }
    }

    #[tokio::test]
    async fn ids_in_the_app_name_create_a_limited_number_of_streams() {
        let messages = (1000..2000).map(|id| Bytes::from(format!("<14>1 - h job-{id} - - - x")));
        let (entries, reported) = receive(messages.collect(), "too_many_names").await;
        let streams: BTreeSet<_> = entries.iter().map(|entry| entry.labels.clone()).collect();
        assert_eq!((entries.len(), streams.len(), reported), (1000, APPS_MAX / 5 + 1, Some(900.0)));
        assert_eq!(entries[999].metadata, [("original_app".to_owned(), "job-1999".to_owned())]);
    }

    #[tokio::test]
    async fn messages_are_read_in_the_encoding_of_the_job_unless_they_are_marked() {
        let messages =
            [&b"<14>K\xFChlung"[..], "<14>1 - h a - - - \u{feff}Kühlung".as_bytes()].map(Bytes::from_static);

        for (encoding, first, expected) in
            [("utf-8", "K\u{fffd}hlung", Some(1.0)), ("latin1", "Kühlung", None)]
        {
            let (entries, reported) = receive_in(encoding, None, messages.to_vec(), "invalid_utf8").await;
            assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.line.clone())), [first, "Kühlung"]);
            assert_eq!(reported, expected);
        }
    }
}
