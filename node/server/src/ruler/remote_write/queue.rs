//! The remote write queue. It is on disk, so that requests survive restarts and outages until they are accepted.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use anyhow::{Context, Result};
use grapevine_base::runtime::exec::{Exec, Lane, lock};
use grapevine_ruler::Labels;
use grapevine_storage::durable;
use prost::Message;
use tokio::sync::Notify;
use url::Url;

/// The maximum number of queued requests; beyond it the oldest are dropped. At ten requests a minute it lasts a week.
const WAITING_MAX: usize = 100_000;

#[derive(Clone, PartialEq, Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    series: Vec<Series>,
}

/// A series with its samples, as defined by the remote write protocol.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Series {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
}

#[derive(Clone, PartialEq, Message)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(double, tag = "1")]
    value: f64,
    /// The timestamp, ms.
    #[prost(int64, tag = "2")]
    at: i64,
}

impl Series {
    /// One sample of a series, at a time in ns.
    pub(crate) fn new(labels: Labels, value: f64, at: i64) -> Self {
        let labels = labels.into_iter().map(|(name, value)| Label { name, value }).collect();
        Series { labels, samples: vec![Sample { value, at: at / 1_000_000 }] }
    }
}

/// The queued requests. Each is a file named `NUMBER.TENANT`.
#[derive(Debug)]
pub(crate) struct Queue {
    /// The remote write URL.
    pub(crate) url: Url,
    /// The directory of the queue.
    pub(crate) dir: PathBuf,
    waiting: Mutex<Option<VecDeque<String>>>,
    /// Held while a file is written. A request is queued only once its file exists.
    writing: tokio::sync::Mutex<()>,
    /// Notified when a request is added.
    pub(crate) more: Notify,
}

impl Queue {
    pub(crate) fn new(url: Url, data_dir: &Path) -> Self {
        let (waiting, writing, more) = (Mutex::default(), tokio::sync::Mutex::default(), Notify::new());
        Queue { url, dir: data_dir.join("remote-write"), waiting, writing, more }
    }

    /// Queues series for sending.
    pub(crate) async fn add(&self, exec: &Exec, tenant: &str, series: Vec<Series>) -> Result<()> {
        if series.is_empty() {
            return Ok(());
        }
        self.open(exec).await?;
        let body = snap::raw::Encoder::new().compress_vec(&WriteRequest { series }.encode_to_vec())?;
        let _one_at_a_time = self.writing.lock().await;
        let number = |name: &String| name.split('.').next().and_then(|number| number.parse::<u64>().ok());
        let last = lock(&self.waiting).as_ref().and_then(|waiting| waiting.back().and_then(number));
        let name = format!("{:020}.{tenant}", last.map_or(0, |last| last + 1));
        let path = self.dir.join(&name);
        let write = move || durable::replace(&path, &body).context("write recorded series");
        exec.run(Lane::Disk, write).await?;
        let oldest = {
            let mut waiting = lock(&self.waiting);
            let waiting = waiting.get_or_insert_default();
            waiting.push_back(name);
            if waiting.len() > WAITING_MAX { waiting.pop_front() } else { None }
        };
        self.more.notify_one();
        if let Some(oldest) = oldest {
            tracing::warn!("the remote write queue is full; dropped the oldest samples");
            let path = self.dir.join(oldest);
            exec.run(Lane::Disk, move || std::fs::remove_file(path)).await?;
        }
        Ok(())
    }

    /// Loads the requests that were queued when the node stopped.
    pub(crate) async fn open(&self, exec: &Exec) -> Result<()> {
        if lock(&self.waiting).is_some() {
            return Ok(());
        }
        let dir = self.dir.clone();
        let found = exec.run(Lane::Disk, move || -> Result<VecDeque<String>> {
            durable::create_dir_all(&dir)?;
            let names =
                std::fs::read_dir(&dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
            let mut names = names.collect::<Result<Vec<String>>>()?;
            names.retain(|name| name.len() > 21 && name.as_bytes()[..20].iter().all(u8::is_ascii_digit));
            names.sort_unstable();
            Ok(names.into())
        });
        let found = found.await.with_context(|| format!("list `{}`", self.dir.display()))?;
        lock(&self.waiting).get_or_insert(found);
        Ok(())
    }

    /// The file name of the next request to send.
    pub(crate) fn first(&self) -> Option<String> {
        lock(&self.waiting).as_ref()?.front().cloned()
    }

    /// Removes a request that was accepted or permanently rejected.
    pub(crate) fn forget(&self, name: &str) {
        let mut waiting = lock(&self.waiting);
        let waiting = waiting.get_or_insert_default();
        if waiting.front().is_some_and(|first| first == name) {
            waiting.pop_front();
        }
    }
}
