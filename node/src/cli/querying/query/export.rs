//! Reads the streamed response of an export, and resumes it when it breaks off.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry as MapEntry;
use std::time::Duration;

use anyhow::{Context, Result};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, Response, StatusCode};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::lines::{Batch, Request};
use crate::cli::client::Client;
use crate::cli::exit::{self, Exit, ExitError};
use crate::cli::output::summary::Summary;
use crate::cli::output::{Labels, Line, StreamLine};

const PATH: &str = "/loki/api/v1/export";
/// The seconds before each attempt to resume without progress. Together they outlast the restart of a node.
const PAUSES: [u64; 8] = [0, 1, 1, 2, 4, 6, 8, 8];

/// One line of the response.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Frame<'a> {
    #[serde(default)]
    warnings: Vec<String>,
    labels_from: usize,
    #[serde(borrow)]
    labels: Vec<LabelSet<'a>>,
    #[serde(borrow)]
    entries: Vec<Entry<'a>>,
    next: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct LabelSet<'a> {
    /// Lines with different fields repeat it.
    #[serde(borrow)]
    stream: &'a RawValue,
    #[serde(borrow, default)]
    structured_metadata: BTreeMap<Text<'a>, Text<'a>>,
    #[serde(borrow, default)]
    parsed: BTreeMap<Text<'a>, Text<'a>>,
}

/// A string that is copied only if it has escapes.
#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// A timestamp, a line, the index of its labels, and its summary.
#[derive(Debug, Deserialize)]
struct Entry<'a>(&'a str, String, usize, #[serde(default)] Option<Box<Summary>>);

/// A running export.
#[derive(Debug)]
pub(super) struct Export {
    response: Option<Response>,
    /// What has arrived of the next frames, and how much of that has no line break.
    received: Vec<u8>,
    searched: usize,
    /// The labels of the stream and of the line, by their index.
    labels: Vec<(Labels, Labels)>,
    /// It is `None` after the last frame.
    cursor: Option<String>,
    wanted: usize,
    has_surplus: bool,
}

impl Export {
    /// Starts an export. Returns `None` if the server has none, as Loki and release 0.7.0.
    pub(super) async fn open(client: &Client, request: &Request<'_>) -> Result<Option<Self>> {
        let mut export = Export {
            response: None,
            received: Vec::new(),
            searched: 0,
            labels: Vec::new(),
            cursor: Some("start".to_owned()),
            wanted: if request.limit == 0 { usize::MAX } else { request.limit },
            has_surplus: false,
        };

        // A proxy may allow only Loki's routes.
        let response: Response = export.send(client, request).await?;
        if matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) {
            return Ok(None);
        }

        let response: Response = client.check(response, Some(request.query)).await?;
        export.response = Some(response).filter(|response| {
            response
                .headers()
                .get(CONTENT_TYPE)
                .is_some_and(|kind| kind.as_bytes().starts_with(b"application/x-ndjson"))
        });
        Ok(export.response.is_some().then_some(export))
    }

    async fn send(&self, client: &Client, request: &Request<'_>) -> Result<Response> {
        let mut parameters = request.parameters(request.range);
        parameters.extend(self.cursor.clone().map(|cursor| ("cursor", cursor)));
        parameters.extend((self.wanted < u32::MAX as usize).then(|| ("limit", self.wanted.to_string())));
        parameters.extend((!request.fields.is_empty()).then(|| ("fields", request.fields.join(","))));

        client
            .request(Method::GET, PATH)
            .query(&parameters)
            .send()
            .await
            .map_err(|error| client.unreachable(&error))
    }

    pub(super) fn is_finished(&self) -> bool {
        self.cursor.is_none() || self.wanted == 0
    }

    /// Whether the limit is known to have cut the result.
    pub(super) fn has_surplus(&self) -> bool {
        self.has_surplus
    }

    /// Raises the limit by one line.
    pub(super) fn want_another(&mut self) {
        self.wanted = self.wanted.saturating_add(1);
    }

    /// The next lines, or `None` at the end.
    pub(super) async fn next(&mut self, client: &Client, request: &Request<'_>) -> Result<Option<Batch>> {
        let mut pauses = PAUSES.into_iter();
        let mut cause = anyhow::anyhow!("the connection to `{}` breaks off", client.base());

        while !self.is_finished() {
            if let Some(end) = self.receive_frame().await {
                return self
                    .decode(end, request.has_fields)
                    .map(Some)
                    .with_context(|| format!("unexpected response from `{}{PATH}`", client.base()));
            }

            let Some(seconds) = pauses.next().filter(|_| exit::of(&cause) != Exit::Refused) else {
                let message = format!("the result is incomplete: {cause:#}");
                return Err(ExitError { exit: Exit::Incomplete, message }.into());
            };
            tokio::time::sleep(Duration::from_secs(seconds)).await;

            match self.resume(client, request).await {
                Ok(response) => self.response = Some(response),
                Err(error) => cause = error,
            }
        }
        Ok(None)
    }

    async fn resume(&self, client: &Client, request: &Request<'_>) -> Result<Response> {
        let response: Response = self.send(client, request).await?;

        // A proxy says so while the node restarts.
        anyhow::ensure!(
            response.status() != StatusCode::BAD_GATEWAY,
            "`{}` returned {}",
            client.base(),
            response.status()
        );
        client.check(response, Some(request.query)).await
    }

    /// Returns the length of the next frame, or `None` if the response ends before it.
    async fn receive_frame(&mut self) -> Option<usize> {
        loop {
            let searched: usize = std::mem::take(&mut self.searched);
            if let Some(at) = memchr::memchr(b'\n', &self.received[searched..]) {
                return Some(searched + at + 1);
            }

            let Ok(Some(piece)) = self.response.as_mut()?.chunk().await else {
                self.response = None;
                self.received.clear();
                return None;
            };
            self.searched = self.received.len();
            self.received.extend_from_slice(&piece);
        }
    }

    /// Removes the frame of this length from what has arrived.
    fn decode(&mut self, length: usize, has_fields: bool) -> Result<Batch> {
        // Otherwise each string is validated on its own.
        let json: &str = str::from_utf8(&self.received[..length])?;
        let Frame { warnings, labels_from, labels, mut entries, next } = serde_json::from_str(json)?;
        self.cursor = next;
        self.has_surplus |= entries.len() > self.wanted;
        entries.truncate(self.wanted);
        self.wanted -= entries.len();

        self.labels.truncate(labels_from);
        let mut streams: BTreeMap<&str, Labels> = BTreeMap::new();
        for LabelSet { stream, structured_metadata, parsed } in labels {
            let stream: &Labels = match streams.entry(stream.get()) {
                MapEntry::Occupied(known) => known.into_mut(),
                MapEntry::Vacant(place) => place.insert(serde_json::from_str(stream.get())?),
            };
            let fields = structured_metadata.iter().chain(&parsed).filter(|_| has_fields);

            self.labels
                .push((stream.clone(), stream.with(fields.map(|(name, value)| (&*name.0, &*value.0)))));
        }

        let line = |Entry(time, text, index, summary): Entry<'_>| {
            let (stream, labels) = self.labels.get(index).cloned().context("a line has no labels")?;
            Ok(StreamLine { line: Line { timestamp: time.parse()?, labels, text }, stream, summary })
        };
        let lines: Vec<StreamLine> = entries.into_iter().map(line).collect::<Result<_>>()?;

        self.received.drain(..length);
        Ok(Batch { lines, warnings, explain: Vec::new() })
    }
}
