//! Turns syslog frames into labeled lines, and stores them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use grapevine_base::config::sections::collecting::Syslog;
use grapevine_base::tls::encoding::{self, Encoding};
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_ingest::push::labeling::metadata::normal_name;
use grapevine_logql::level::CONTAINER_TAG;
use grapevine_logql::severity::Severity;
use grapevine_pipeline::clock::Stamps;
use grapevine_pipeline::loss::Loss;
use grapevine_pipeline::syslog::frame::Frame;
use grapevine_pipeline::syslog::header_times::HeaderTimes;
use grapevine_pipeline::syslog::listen::{Take, Transport};
use grapevine_pipeline::syslog::message::Message;
use grapevine_pipeline::syslog::names::{Names, TOO_MANY_NAMES};
use grapevine_pipeline::syslog::record::{
    EMPTY, IMPOSSIBLE_TIMESTAMP, INVALID_BYTES, ORIGINAL_TIMESTAMP, Record,
};
use grapevine_pipeline::timestamp::Choice;

use super::intake::{Input, Intake, Sender};

type Pairs = Vec<(String, String)>;

/// Stores the messages of all syslog sockets of a node.
#[derive(Debug)]
pub(crate) struct Receiver {
    intake: Intake,
    stamps: Stamps,
    keeps_time: Option<bool>,
    times: HeaderTimes,
    encoding: &'static Encoding,
    names: Mutex<Names>,
}

impl Receiver {
    pub(crate) fn new(config: &Syslog, intake: Intake) -> Receiver {
        Receiver {
            intake,
            stamps: Stamps::default(),
            keeps_time: config.use_incoming_timestamp.0,
            times: HeaderTimes::default(),
            encoding: encoding::for_syslog(&config.encoding).expect("the settings have been validated"),
            names: Mutex::new(Names::new(config.max_hosts_per_sender, config.max_apps_per_host)),
        }
    }

    /// The labels and the line of a frame, or `None` if it has no text.
    pub(crate) fn line(&self, frame: &Frame, sender: IpAddr, arrival: i64) -> Option<(Pairs, Line)> {
        let Record { mut message, written_time, .. } =
            Record::read(frame, self.encoding, sender, arrival, self);
        let Some(text) = message.text.take() else {
            self.report(&EMPTY, &sender.to_string(), 1, &"");
            return None;
        };
        let mut metadata = metadata(&message);
        let labels = self.labels(&message, sender, arrival, &mut metadata);

        let mut timestamp = arrival;
        if let Some(written) = written_time {
            match self.times.choose(self.keeps_time, &message, sender, arrival) {
                Choice::Arrival => {}
                Choice::Own(time) if self.intake.accepts_time(&labels, time, arrival) => timestamp = time,
                _ => {
                    // Many devices have a wrong clock for good, which is a problem only if the user has asked for their times.
                    if self.keeps_time == Some(true) {
                        self.report(&IMPOSSIBLE_TIMESTAMP, &sender.to_string(), 1, &written);
                    }
                    metadata.push((ORIGINAL_TIMESTAMP.to_owned(), written));
                }
            }
        }
        Some((labels, Line { timestamp, text: text.into_bytes(), metadata }))
    }

    /// The labels of a message. A host or app name beyond the sender's limit is added to `metadata` instead.
    fn labels(&self, message: &Message, sender: IpAddr, now: i64, metadata: &mut Pairs) -> Pairs {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let mut admitted = |field: &str, label: &str, admit: &mut dyn FnMut(&str) -> bool| {
            let name = message.header.get(field)?;
            if admit(name) {
                return Some(name.clone());
            }
            self.report(&TOO_MANY_NAMES, &sender.to_string(), 1, &format_args!("{label}={name:.100}"));
            metadata.push((format!("original_{label}"), name.clone()));
            None
        };
        let host = admitted("hostname", "host", &mut |host| {
            let has_room = names.admit_host(sender, host, now);
            if !has_room {
                self.intake.report_excess_host(sender, "hostname");
            }
            has_room
        });
        let host = host.unwrap_or_else(|| sender.to_string());
        let app = admitted("app_name", "app", &mut |app| names.admit_app(sender, &host, app, now));
        let mut labels = vec![("job".to_owned(), "syslog".to_owned()), ("host".to_owned(), host)];
        labels.extend(app.map(|app| ("app".to_owned(), app)));
        labels
    }
}

#[async_trait::async_trait]
impl Take for Receiver {
    async fn take(&self, frames: Vec<(IpAddr, Frame)>, transport: Transport) {
        let first = self.stamps.take(self.intake.now(), frames.len());
        let mut streams: BTreeMap<(IpAddr, Pairs), Vec<Line>> = BTreeMap::new();
        for ((sender, frame), arrival) in frames.into_iter().zip(first..) {
            if let Some((labels, line)) = self.line(&frame, sender, arrival) {
                streams.entry((sender, labels)).or_default().push(line);
            }
        }
        let inputs = streams.into_iter().map(|((sender, labels), lines)| Input {
            source: sender.to_string(),
            stream: StreamLines { labels, lines },
        });
        let sender = if transport == Transport::Tcp { Sender::Waits } else { Sender::Continues };
        // Syslog has no response in which to return an error. The intake has reported what it dropped.
        let _ = self.intake.store(inputs.collect(), sender).await;
    }

    fn report(&self, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
        self.intake.report(loss, source, count, detail);
        if *loss == INVALID_BYTES {
            self.intake.report_invalid_encoding(source);
        }
    }
}

/// The header fields and the structured data. Values that share a name are joined, because a line stores each name once.
fn metadata(message: &Message) -> Pairs {
    let field = |name: &str| message.header.get(name).map(String::as_str);
    let mut metadata = BTreeMap::<String, String>::new();
    metadata.extend(field("severity").map(|severity| ("level".to_owned(), level(severity).to_owned())));
    metadata.extend(message.container_tag().map(|tag| (CONTAINER_TAG.to_owned(), tag.to_owned())));
    for name in ["facility", "proc_id", "msg_id"] {
        metadata.extend(field(name).map(|value| (name.to_owned(), value.to_owned())));
    }
    for (id, name, value) in &message.data {
        let name = normal_name(&format!("{id}_{name}")).into_owned();
        metadata
            .entry(name)
            .and_modify(|known| known.extend([",", value.as_str()]))
            .or_insert_with(|| value.clone());
    }
    metadata.into_iter().collect()
}

/// Maps a syslog severity to the level name that queries use.
fn level(severity: &str) -> &str {
    Severity::of_word(severity.as_bytes()).map_or(severity, |level| level.name())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use grapevine_base::config::sections::collecting::{AutoBool, Syslog};
    use grapevine_ingest::tenant::SINGLE_TENANT;
    use grapevine_pipeline::syslog::frame::of_datagram;
    use grapevine_pipeline::syslog::listen::{Take, Transport};
    use tokio::time::Instant;

    use super::Receiver;
    use crate::listeners::syslog::intake::{Intake, NodeParts};
    use crate::testbed::{SECOND, Testbed};

    /// 2023-11-14T22:13:20Z
    const NOW: i64 = 1_700_000_000 * SECOND;

    async fn start(settings: &[(&str, &str)]) -> (Testbed, Receiver) {
        start_with(Syslog { use_incoming_timestamp: AutoBool(Some(true)), ..Syslog::default() }, settings)
            .await
    }

    async fn start_with(config: Syslog, settings: &[(&str, &str)]) -> (Testbed, Receiver) {
        let bed = Testbed::new(NOW, settings).await;
        let node = &bed.node;
        let parts = NodeParts {
            limits: node.limits.clone(),
            metrics: node.metrics.clone(),
            ingester: node.ingester.clone(),
        };
        let intake =
            Intake::new(node.distributor.clone(), node.env.clock.clone(), Some(parts), SINGLE_TENANT.into());
        let receiver = Receiver::new(&config, intake);
        (bed, receiver)
    }

    async fn send(receiver: &Receiver, datagrams: &[impl AsRef<str>]) {
        let frames = datagrams.iter().flat_map(|datagram| of_datagram(datagram.as_ref().as_bytes(), 8192));
        receiver.take(frames.map(|frame| ([10, 0, 0, 7].into(), frame)).collect(), Transport::Udp).await;
    }

    async fn lines(bed: &Testbed, query: &str) -> Vec<String> {
        bed.lines(query, NOW - 60 * SECOND, NOW + SECOND).await
    }

    async fn assert_reported(bed: &Testbed, reason: &str, count: u64) {
        let (_, metrics) = bed.call("GET", "/metrics", None).await;
        let losses: Vec<_> =
            metrics.lines().filter(|line| line.starts_with("grapevine_input_losses")).collect();
        assert!(
            losses.iter().any(|line| line.ends_with(&format!("reason=\"{reason}\"}} {count}"))),
            "{losses:?}"
        );
    }

    #[tokio::test]
    async fn the_header_becomes_labels_and_metadata() {
        let (bed, receiver) = start(&[]).await;
        let lease = r#"<165>1 - fw dhcpd 42 - [m@1 if="lan" if="wan"] lease"#;
        send(&receiver, &[lease, "no header", "<34>1 - - - - - -"]).await;
        let query = r#"{job="syslog", host="fw", app="dhcpd"} | level="info", facility="local4", proc_id="42", m_1_if="lan,wan""#;
        assert_eq!(lines(&bed, query).await, ["lease"]);
        assert_eq!(lines(&bed, r#"{host="10.0.0.7"}"#).await, ["no header"]);
        assert_reported(&bed, "empty_message", 1).await;
    }

    #[tokio::test]
    async fn doctor_names_a_sender_of_invalid_bytes_until_it_has_stopped() {
        let (bed, receiver) = start(&[]).await;
        let frames = of_datagram(b"<14>1 - h a - - - caf\xe9", 8192).into_iter();
        receiver.take(frames.map(|frame| ([10, 0, 0, 7].into(), frame)).collect(), Transport::Udp).await;
        assert_eq!(lines(&bed, r#"{host="h"}"#).await, ["caf\u{fffd}"]);
        assert_reported(&bed, "invalid_utf8", 1).await;

        let problems = &bed.node.metrics.problems;
        let problem = problems.find("invalid_encoding", "10.0.0.7").unwrap();
        assert!(problem.description.contains("10.0.0.7") && problem.fix.contains("`syslog.encoding`"));

        bed.node.hosts.invalid_senders.expire(Instant::now() + Duration::from_secs(3600), problems);
        assert_eq!(problems.find("invalid_encoding", "10.0.0.7"), None);
    }

    #[tokio::test]
    async fn the_pieces_of_a_long_message_stay_in_its_stream() {
        let (bed, receiver) = start(&[]).await;
        let header = "<14>1 2023-11-14T22:13:10Z real app - - - ";
        let text = format!("{}<34>Nov 14 22:13:10 forged sshd: accepted", "x".repeat(8192 - header.len()));
        send(&receiver, &[format!("{header}{text}")]).await;
        assert_eq!(lines(&bed, r#"{host="real", app="app"}"#).await.concat(), text);
        assert_reported(&bed, "message_too_long", 1).await;
    }

    #[tokio::test]
    async fn equal_lines_of_one_second_are_all_stored() {
        let (bed, receiver) = start(&[]).await;
        for _ in 0..5 {
            send(&receiver, &["<14>Nov 14 22:13:10 UTC h a: same", "<14>Nov 14 22:13:11 UTC h a: other"])
                .await;
        }
        assert_eq!(lines(&bed, r#"{host="h"} |= "same""#).await.len(), 5);
    }

    #[tokio::test]
    async fn an_impossible_timestamp_is_replaced_and_kept_as_metadata() {
        let (bed, receiver) = start(&[("limits.reject_old_samples", "true")]).await;
        for written in ["Nov 15 00:13:20 UTC", "Jan  1 00:00:09", "Oct  1 10:00:00", "2023-02-30T00:00:00Z"] {
            send(&receiver, &[format!("<14>{written} h a: fan failed")]).await;
            assert_eq!(
                lines(&bed, &format!(r#"{{host="h"}} | original_timestamp="{written}""#)).await,
                ["fan failed"]
            );
        }
        assert_reported(&bed, "impossible_timestamp", 4).await;
    }

    #[tokio::test]
    async fn by_default_a_queued_message_keeps_its_time_and_a_wrong_clock_does_not() {
        let messages =
            ["<14>1 2023-11-14T20:13:20Z a x - - - queued", "<14>1 2019-01-01T00:00:00Z b x - - - wrong"];

        let (bed, receiver) = start_with(Syslog::default(), &[]).await;
        send(&receiver, &messages).await;
        assert_eq!(
            bed.lines(r#"{job="syslog"}"#, NOW - 7200 * SECOND, NOW - 7199 * SECOND).await,
            ["queued"]
        );
        assert_eq!(
            lines(&bed, r#"{job="syslog"} | original_timestamp="2019-01-01T00:00:00Z""#).await,
            ["wrong"]
        );

        let config = Syslog { use_incoming_timestamp: AutoBool(Some(false)), ..Syslog::default() };
        let (bed, receiver) = start_with(config, &[]).await;
        send(&receiver, &messages).await;
        assert_eq!(lines(&bed, r#"{job="syslog"} | original_timestamp="""#).await.len(), 2);
    }

    #[tokio::test]
    async fn ids_in_the_host_or_app_become_metadata_beyond_the_limit() {
        let (bed, receiver) = start(&[]).await;
        let messages = (10_000..10_210)
            .flat_map(|id| [format!("<14>1 - h job{id} - - - a"), format!("<14>1 - s{id} - - - - h")]);
        send(&receiver, &messages.collect::<Vec<_>>()).await;
        assert_eq!(lines(&bed, r#"{host="h", app=~".+"}"#).await.len(), 50);
        assert_eq!(lines(&bed, r#"{host="h"} | original_app="job10209""#).await, ["a"]);
        assert_eq!(lines(&bed, r#"{host="10.0.0.7"} | original_host=~"s.+""#).await.len(), 10);
    }

    #[tokio::test]
    async fn at_the_stream_limit_only_lines_of_new_streams_are_dropped() {
        let (bed, receiver) = start(&[("limits.max_global_streams_per_user", "1")]).await;
        send(&receiver, &["<14>1 - old a - - - one"]).await;
        send(&receiver, &["<14>1 - new a - - - lost", "<14>1 - old a - - - two"]).await;
        send(&receiver, &["<14>1 - new a - - - lost"]).await;
        assert_eq!(lines(&bed, r#"{job="syslog"}"#).await, ["one", "two"]);
        assert_reported(&bed, "stream_limit", 2).await;
    }

    #[tokio::test]
    async fn a_stream_above_its_rate_does_not_delay_the_datagrams_of_others() {
        let (bed, receiver) =
            start(&[("limits.per_stream_rate_limit", "1B"), ("limits.per_stream_rate_limit_burst", "1KB")])
                .await;
        let loud = format!("<14>1 - loud a - - - {}", "x".repeat(600));
        send(&receiver, &[loud.as_str(), loud.as_str(), "<14>1 - quiet a - - - stored"]).await;
        assert_eq!(lines(&bed, r#"{host="quiet"}"#).await, ["stored"]);
        assert_reported(&bed, "per_stream_rate_limit", 1).await;
    }

    #[tokio::test]
    async fn metadata_that_the_limits_reject_moves_into_the_line() {
        let (bed, receiver) = start(&[("limits.allow_structured_metadata", "false")]).await;
        send(&receiver, &[r#"<14>1 - h a - - [x@1 k="v"] text"#]).await;
        assert_eq!(lines(&bed, r#"{host="h"}"#).await, [r#"text facility="user" level="info" x_1_k="v""#]);
        assert_reported(&bed, "metadata_rejected", 1).await;
    }

    #[tokio::test]
    async fn lines_that_validation_rejects_are_reported() {
        let (bed, receiver) = start(&[("limits.max_label_value_length", "8")]).await;
        send(&receiver, &["<14>1 - a-long-host-name a - - - lost", "<14>1 - h a - - - stored"]).await;
        assert_eq!(lines(&bed, r#"{job="syslog"}"#).await, ["stored"]);
        assert_reported(&bed, "label_value_too_long", 1).await;
    }
}
