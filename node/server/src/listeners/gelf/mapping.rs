//! Gives GELF messages their labels and timestamps.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, OnceLock};

use grapevine_base::runtime::exec::lock;
use grapevine_ingest::push::formats::lines::StreamLines;
use grapevine_ingest::push::labeling::host::is_placeholder;
use grapevine_pipeline::clock::Stamps;
use grapevine_pipeline::syslog::names::{Names, TOO_MANY_NAMES};
use grapevine_pipeline::syslog::record::{IMPOSSIBLE_TIMESTAMP, ORIGINAL_TIMESTAMP};

use super::message::Message;
use crate::listeners::syslog::intake::{Input, Intake};

/// Maximum number of `app` label values for one host.
const APPS_MAX: usize = 250;

/// What a receiver remembers of earlier messages.
#[derive(Debug, Default)]
pub(crate) struct Mapping {
    stamps: Stamps,
    names: OnceLock<Mutex<Names>>,
}

/// A sender, and the host and app that it names.
type Origin = (IpAddr, Option<String>, Option<String>);

impl Mapping {
    /// Groups messages into streams.
    pub(crate) fn streams(&self, messages: Vec<(IpAddr, Message)>, intake: &Intake) -> Vec<Input> {
        let first = self.stamps.take(intake.now(), messages.len());
        let mut groups: BTreeMap<Origin, Vec<(Message, i64)>> = BTreeMap::new();
        for ((sender, mut message), arrival) in messages.into_iter().zip(first..) {
            let origin = (sender, message.host.take(), message.app().map(str::to_owned));
            groups.entry(origin).or_default().push((message, arrival));
        }
        groups.into_iter().map(|(origin, messages)| self.stream(origin, messages, first, intake)).collect()
    }

    fn stream(
        &self,
        (sender, host, app): Origin,
        messages: Vec<(Message, i64)>,
        now: i64,
        intake: &Intake,
    ) -> Input {
        let (source, count) = (sender.to_string(), messages.len() as u64);
        let mut names = lock(self.names.get_or_init(|| Mutex::new(Names::new(intake.hosts_max(), APPS_MAX))));
        let named = host.as_deref().filter(|host| !is_placeholder(host));
        let is_excess = named.is_some_and(|host| !names.admit_host(sender, host, now));
        let (host, original_host) = match named.filter(|_| !is_excess) {
            Some(host) => (host.to_owned(), None),
            None => (source.clone(), host),
        };
        let has_app = app.is_some();
        let app = app.filter(|app| names.admit_app(sender, &host, app, now));
        drop(names);
        if is_excess {
            intake.report_excess_host(sender, "host");
        }
        if is_excess || has_app && app.is_none() {
            intake.report(&TOO_MANY_NAMES, &source, count, &"");
        }
        let mut labels = vec![("job".to_owned(), "gelf".to_owned()), ("host".to_owned(), host)];
        labels.extend(app.clone().map(|app| ("app".to_owned(), app)));
        let line = |(mut message, mut timestamp): (Message, i64)| {
            if app.is_some() && message.metadata.get("app") == app.as_ref() {
                message.metadata.remove("app");
            }
            if let Some(host) = &original_host {
                message.add("original_host", host.clone());
            }
            match message.time.take() {
                None => {}
                Some((_, Some(time))) if intake.accepts_time(&labels, time, now) => {
                    timestamp = time;
                }
                Some((written, _)) => {
                    intake.report(&IMPOSSIBLE_TIMESTAMP, &source, 1, &format_args!("{written:.40}"));
                    message.add(ORIGINAL_TIMESTAMP, written);
                }
            }
            message.into_line(timestamp)
        };
        let lines = messages.into_iter().map(line).collect();
        Input { source, stream: StreamLines { labels, lines } }
    }
}
