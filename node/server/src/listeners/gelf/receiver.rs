//! Decodes the frames of the GELF port, and stores their lines.

use std::collections::VecDeque;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::syslog::foreign::binary_protocol;
use grapevine_pipeline::syslog::frame::Frame;
use grapevine_pipeline::syslog::listen::{Take, Transport};
use tokio::time::{Instant, sleep};

use super::chunks::{Chunks, MAGIC, WAIT_MAX};
use super::frames::{NOT_GELF, unpack};
use super::mapping::Mapping;
use super::message::Message;
use crate::listeners::syslog::intake::{Input, Intake, Sender};

/// Messages are stored when this many bytes have been decoded, so that compressed ones do not add up.
const BATCH_BYTES: usize = 1 << 20;

const INCOMPLETE: Loss = Loss {
    effect: Effect::Dropped,
    reason: "incomplete_message",
    message: "dropped a GELF message because some of its chunks did not arrive; use TCP for large messages",
};
const CORRUPT: Loss = Loss {
    effect: Effect::Dropped,
    reason: "corrupt_message",
    message: "dropped a GELF datagram that cannot be decoded",
};
const NOT_JSON: Loss = Loss {
    effect: Effect::Altered,
    reason: "invalid_gelf",
    message: "a message on the GELF port is not valid GELF, or is longer than gelf.max_message_length; storing it as text",
};

/// Stores the messages of the GELF port.
#[derive(Debug)]
pub(super) struct Receiver {
    decoder: Arc<Decoder>,
    exec: Exec,
    /// The number of batches of datagrams that are being stored. Meanwhile, missing chunks may be waiting in the queue.
    busy: AtomicUsize,
}

#[derive(Debug)]
struct Decoder {
    intake: Intake,
    mapping: Mapping,
    chunks: Mutex<Chunks>,
}

impl Receiver {
    pub(super) fn new(mut intake: Intake, exec: Exec) -> Receiver {
        intake.has_fields = true;
        let decoder = Arc::new(Decoder { intake, mapping: Mapping::default(), chunks: Mutex::default() });
        Receiver { decoder, exec, busy: AtomicUsize::new(0) }
    }

    /// Drops and reports incomplete messages when their time is up. It never returns.
    pub(super) async fn expire_chunks(&self) {
        loop {
            sleep(WAIT_MAX / 5).await;
            if self.busy.load(Ordering::Relaxed) == 0 {
                self.decoder.expire(Instant::now());
            }
        }
    }
}

#[async_trait::async_trait]
impl Take for Receiver {
    async fn take(&self, frames: Vec<(IpAddr, Frame)>, transport: Transport) {
        let is_udp = transport == Transport::Udp;
        let mut frames = VecDeque::from(frames);
        self.busy.fetch_add(usize::from(is_udp), Ordering::Relaxed);
        while !frames.is_empty() {
            let (decoder, now) = (self.decoder.clone(), Instant::now());
            let inputs;
            (inputs, frames) =
                self.exec.run(Lane::Decode, move || (decoder.decode(&mut frames, is_udp, now), frames)).await;
            // GELF has no response in which to return an error. The intake has reported what it dropped.
            let _ = self
                .decoder
                .intake
                .store(inputs, if is_udp { Sender::Continues } else { Sender::Waits })
                .await;
        }
        self.busy.fetch_sub(usize::from(is_udp), Ordering::Relaxed);
    }

    fn report(&self, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
        self.decoder.intake.report(loss, source, count, detail);
    }
}

impl Decoder {
    /// Decodes frames from the front of the queue, up to the size of a batch.
    fn decode(&self, frames: &mut VecDeque<(IpAddr, Frame)>, is_udp: bool, now: Instant) -> Vec<Input> {
        let (mut messages, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some((sender, frame)) = frames.pop_front()
        {
            let text = if is_udp { self.unpack(sender, frame.bytes, now) } else { Ok(Some(frame.bytes)) };
            match text {
                Ok(Some(text)) => {
                    bytes += text.len();
                    messages.extend(self.parse(sender, &text).map(|message| (sender, message)));
                }
                Ok(None) => {}
                Err(error) => self.intake.report(&CORRUPT, &sender.to_string(), 1, &error),
            }
        }
        self.report_incomplete();
        self.mapping.streams(messages, &self.intake)
    }

    /// The message in a datagram, or `None` if more chunks are needed.
    fn unpack(&self, sender: IpAddr, mut bytes: Bytes, now: Instant) -> Result<Option<Bytes>, String> {
        if bytes.starts_with(&MAGIC) {
            let added = lock(&self.chunks).add(sender, &bytes, now).map_err(|_| "invalid chunk header")?;
            let Some(message) = added else { return Ok(None) };
            bytes = message;
        }
        unpack(&bytes, None).map(Some).map_err(|error| error.message)
    }

    fn parse(&self, sender: IpAddr, text: &[u8]) -> Option<Message> {
        let error = match Message::parse(text) {
            Ok(message) => return Some(message),
            Err(error) => error,
        };
        if let Some(protocol) = binary_protocol(text) {
            self.intake.report(&NOT_GELF, &sender.to_string(), 1, &format_args!("it looks like {protocol}"));
            return None;
        }
        // Load balancers probe with empty datagrams.
        let message = Some(Message::of_text(text)).filter(|message| !message.line.is_empty())?;
        self.intake.report(&NOT_JSON, &sender.to_string(), 1, &error);
        Some(message)
    }

    fn expire(&self, now: Instant) {
        lock(&self.chunks).expire(now);
        self.report_incomplete();
    }

    fn report_incomplete(&self) {
        let dropped = lock(&self.chunks).take_dropped();
        for message in dropped {
            let detail = format!("{} of {} chunks arrived", message.chunks.len(), message.count);
            self.intake.report(&INCOMPLETE, &message.sender.to_string(), 1, &detail);
        }
    }
}

impl Drop for Decoder {
    fn drop(&mut self) {
        self.expire(Instant::now() + WAIT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use bytes::Bytes;
    use flate2::Compression;
    use flate2::write::{GzEncoder, ZlibEncoder};
    use grapevine_pipeline::syslog::listen::{Take, Transport};
    use serde_json::json;

    use super::Receiver;
    use crate::listeners::gelf::chunks::tests::chunk;
    use crate::listeners::gelf::frames::UNPACKED_BYTES_MAX;
    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    fn gzip(text: &[u8]) -> Bytes {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap().into()
    }

    fn zlib(text: &[u8], level: u32) -> Bytes {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::new(level));
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap().into()
    }

    /// A node that has received these datagrams and has then closed its port.
    async fn receive(datagrams: Vec<Bytes>) -> Testbed {
        let bed = Testbed::new(NOW, &[]).await;
        let frames = datagrams.into_iter().map(|bytes| ([10, 0, 0, 1].into(), bytes.into())).collect();
        Receiver::new(bed.node.intake("fake".to_owned()), bed.node.env.exec.clone())
            .take(frames, Transport::Udp)
            .await;
        bed
    }

    #[tokio::test]
    async fn equal_messages_in_every_encoding_are_all_stored() {
        let text = json!({"host": "h", "short_message": "same", "timestamp": 1_699_999_990, "_app": "shop"})
            .to_string();
        let packed = gzip(text.as_bytes());
        let mut datagrams = vec![chunk(1, 1, 2, &packed[9..]), packed.clone(), chunk(1, 0, 2, &packed[..9])];
        datagrams.extend([1, 3, 6, 9].map(|level| zlib(text.as_bytes(), level)));
        datagrams.push(text.into());
        let bed = receive(datagrams).await;
        let query = r#"{job="gelf", host="h", service_name="shop"} | app_extracted="""#;
        assert_eq!(bed.lines(query, NOW - 10 * SECOND, NOW - 9 * SECOND).await, ["same"; 7]);
    }

    #[tokio::test]
    async fn bad_datagrams_are_counted_and_do_not_affect_others() {
        let future = json!({"short_message": "future", "timestamp": 4_000_000_000_u64}).to_string();
        let bomb = gzip(&vec![b' '; UNPACKED_BYTES_MAX + 1]);
        let bad =
            [bomb, gzip(b"{}").slice(..12), chunk(1, 3, 2, b""), chunk(2, 0, 2, b"{"), gzip(b"\xff\x01\x02")];
        let bed = receive(
            bad.into_iter().chain(["", "<13>syslog\n"].map(Bytes::from)).chain([future.into()]).collect(),
        )
        .await;
        assert_eq!(bed.lines(r#"{host="10.0.0.1"}"#, NOW, NOW + SECOND).await, ["<13>syslog", "future"]);
        assert_eq!(
            bed.lines(r#"{job="gelf"} | original_timestamp="4000000000""#, NOW, NOW + SECOND).await,
            ["future"]
        );
        let metrics = bed.call("GET", "/metrics", None).await.1;
        for (reason, count) in
            [("corrupt_message", 3), ("incomplete_message", 1), ("not_gelf", 1), ("invalid_gelf", 1)]
        {
            assert!(metrics.contains(&format!("reason=\"{reason}\"}} {count}\n")), "{reason}: {metrics}");
        }
    }
}
