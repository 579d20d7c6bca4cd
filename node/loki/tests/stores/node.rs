//! A model of a node that stores pushes, counts entries, and injects seeded faults.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use grapevine_loki::testdata::Entry;
use grapevine_loki::{Request, Response, Transport};
use grapevine_storage::testdata::Random;
use prost::Message;
use serde_json::{Value, json};

/// A tenant, the labels of a stream, and an entry.
pub(crate) type Stored = (String, String, Entry);

#[derive(Debug, Default)]
pub(crate) struct State {
    /// All entries in the order of their arrival, including duplicates.
    pub(crate) received: Vec<Stored>,
    pub(crate) limits: Value,
    pub(crate) faults: Option<Random>,
    /// The status of all pushes, which are then not stored.
    pub(crate) push_status: Option<u16>,
    /// The number of following pushes that get 400 and are not stored.
    pub(crate) rejections: usize,
    /// The size above which a push gets 413.
    pub(crate) body_limit: Option<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Node(pub(crate) Mutex<State>);

/// The messages of a push all have up to three length-delimited fields, except for the timestamp.
#[derive(Message)]
struct Fields {
    #[prost(bytes = "vec", repeated, tag = "1")]
    first: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    second: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    third: Vec<Vec<u8>>,
}

#[derive(Message)]
struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int64, tag = "2")]
    nanos: i64,
}

fn decode(tenant: &str, body: &[u8]) -> Vec<Stored> {
    let fields = |bytes: &Vec<u8>| Fields::decode(&bytes[..]).unwrap();
    let text = |field: &[Vec<u8>]| String::from_utf8(field.concat()).unwrap();
    let mut stored = Vec::new();
    for stream in fields(&snap::raw::Decoder::new().decompress_vec(body).unwrap()).first.iter().map(fields) {
        for entry in stream.second.iter().map(fields) {
            let Timestamp { seconds, nanos } = Timestamp::decode(&entry.first[0][..]).unwrap();
            let metadata =
                entry.third.iter().map(fields).map(|pair| (text(&pair.first), text(&pair.second))).collect();
            let entry =
                Entry { timestamp: seconds * 1_000_000_000 + nanos, line: entry.second.concat(), metadata };
            stored.push((tenant.to_owned(), text(&stream.first).replace('"', ""), entry));
        }
    }
    stored
}

impl State {
    pub(crate) fn stored(&self) -> BTreeSet<Stored> {
        self.received.iter().cloned().collect()
    }

    /// Like a real node, the model gives each stream a `service_name`.
    fn count(&self, tenant: &str, parameters: &str) -> usize {
        let values =
            Vec::from_iter(url::form_urlencoded::parse(parameters.as_bytes()).map(|(_, value)| value));
        let (selector, range) =
            values[0].trim_start_matches("sum(count_over_time(").rsplit_once('[').unwrap();
        let selector = selector.replace('"', "");
        let selects = |labels: &str| selector == "{service_name=~.+}" || selector == labels;
        let (range, end): (i64, i64) =
            (range.strip_suffix("ms]))").unwrap().parse().unwrap(), values[1].parse().unwrap());
        let times = end - range * 1_000_000 + 1..=end;
        self.stored()
            .iter()
            .filter(|(owner, labels, entry)| {
                owner == tenant && selects(labels) && times.contains(&entry.timestamp)
            })
            .count()
    }

    fn respond(&mut self, request: &Request, is_limited: bool) -> Response {
        let (status, text) = match (&request.body, request.path.split_once('?'), self.push_status) {
            (Some(_), _, Some(status)) => (status, String::new()),
            (Some((_, body)), ..) if self.body_limit.is_some_and(|limit| body.len() > limit) => (413, String::new()),
(Some(_), ..) if self.rejections > 0 => {
                self.rejections -= 1;
                (400, "invalid entry".to_owned())
            }
            (Some((_, body)), ..) => {
                self.received.extend(decode(&request.tenant, body).into_iter().step_by(1 + usize::from(is_limited)));
                (if is_limited { 429 } else { 204 }, String::new())
            }
            (None, Some(("/loki/api/v1/labels", _)), _) => (200, "{}".to_owned()),
(None, Some((_, parameters)), _) => {
                (
                    200,
                    json!({"data": {"result": [{"value": [0, self.count(&request.tenant, parameters).to_string()]}]}}).to_string()
                )
            }
            _ if request.tenant == ".." => (400, String::new()),
            _ => (200, json!({"limits": self.limits}).to_string()),
        };
        Response { status, text }
    }
}

#[async_trait]
impl Transport for Node {
    async fn send(&self, request: Request) -> Result<Response, String> {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let fault = self.0.lock().unwrap().faults.as_mut().map(|random| random.below(20));
        let respond = |is_limited: bool| self.0.lock().unwrap().respond(&request, is_limited);
        match fault.filter(|_| !request.path.ends_with("limits")) {
            Some(0) => Err("connection refused".to_owned()),
            Some(1) => Err(format!("the response {} was lost", respond(false).status)),
            Some(2) => Ok(Response { status: 503, text: "replaying the WAL".to_owned() }),
            Some(3) => std::future::pending().await,
            Some(4) => Ok(respond(true)),
            _ => Ok(respond(false)),
        }
    }
}
