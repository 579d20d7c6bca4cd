//! What waits for Prometheus' remote write: on disk, over restarts and outages, until the other side has taken it.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use anyhow::{Context, Result};
use grapevine_ruler::Labels;
use grapevine_storage::durable;
use prost::Message;
use tokio::sync::Notify;
use url::Url;

use crate::exec::{Exec, Lane, lock};

/// Writes that may wait; beyond it the oldest go. At ten groups a minute, a week.
const WAITING_MAX: usize = 100_000;

#[derive(Clone, PartialEq, Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    series: Vec<Series>,
}

/// A series with its samples, as the protocol has it.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Series {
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
    /// ms.
    #[prost(int64, tag = "2")]
    at: i64,
}

impl Series {
    /// One sample of a series, at a time in ns.
    pub(super) fn new(labels: Labels, value: f64, at: i64) -> Self {
        let labels = labels.into_iter().map(|(name, value)| Label { name, value }).collect();
        Series { labels, samples: vec![Sample { value, at: at / 1_000_000 }] }
    }
}

/// Writes that wait, each a file `NUMBER.TENANT`.
#[derive(Debug)]
pub(super) struct Queue {
    /// Where it goes.
    pub(super) url: Url,
    /// Where it lies.
    pub(super) dir: PathBuf,
    waiting: Mutex<Option<VecDeque<String>>>,
    /// Held while a file is written: it waits once it is there.
    writing: tokio::sync::Mutex<()>,
    /// Told when something was added.
    pub(super) more: Notify,
}

impl Queue {
    pub(super) fn new(url: Url, data_dir: &Path) -> Self {
        let (waiting, writing, more) = (Mutex::default(), tokio::sync::Mutex::default(), Notify::new());
        Queue { url, dir: data_dir.join("remote-write"), waiting, writing, more }
    }

    /// Keeps series until they are sent.
    pub(super) async fn add(&self, exec: &Exec, tenant: &str, series: Vec<Series>) -> Result<()> {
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
            tracing::warn!("too many recorded series wait for remote write: the oldest are dropped");
            let path = self.dir.join(oldest);
            exec.run(Lane::Disk, move || std::fs::remove_file(path)).await?;
        }
        Ok(())
    }

    /// Finds what waited when the node stopped.
    pub(super) async fn open(&self, exec: &Exec) -> Result<()> {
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
        let found = found.await.with_context(|| format!("look through `{}`", self.dir.display()))?;
        lock(&self.waiting).get_or_insert(found);
        Ok(())
    }

    /// What is sent next.
    pub(super) fn first(&self) -> Option<String> {
        lock(&self.waiting).as_ref()?.front().cloned()
    }

    /// It was taken, or refused for good.
    pub(super) fn forget(&self, name: &str) {
        let mut waiting = lock(&self.waiting);
        let waiting = waiting.get_or_insert_default();
        if waiting.front().is_some_and(|first| first == name) {
            waiting.pop_front();
        }
    }
}
