//! Gives GELF messages their labels and timestamps.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;

use grapevine_agent::clock::Stamps;
use grapevine_agent::syslog::names::{Names, TOO_MANY_NAMES};
use grapevine_agent::syslog::record::{IMPOSSIBLE_TIMESTAMP, ORIGINAL_TIMESTAMP};
use grapevine_base::runtime::exec::lock;
use grapevine_ingest::push::formats::lines::StreamLines;

use super::message::Message;
use crate::listeners::syslog::intake::{Input, Intake};

/// Maximum number of `host` label values from one sender address, and of `app` label values for one host.
const HOSTS_MAX: usize = 1000;
const APPS_MAX: usize = 250;

/// What a receiver remembers of earlier messages.
#[derive(Debug)]
pub(crate) struct Mapping {
    stamps: Stamps,
    names: Mutex<Names>,
}

impl Default for Mapping {
    fn default() -> Self {
        let names = Mutex::new(Names::new(HOSTS_MAX, APPS_MAX));
        Mapping { stamps: Stamps::default(), names }
    }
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
        let mut names = lock(&self.names);
        let excess_host = host.as_ref().filter(|host| !names.admit_host(sender, host, now)).cloned();
        let host = host.filter(|_| excess_host.is_none()).unwrap_or_else(|| source.clone());
        let has_app = app.is_some();
        let app = app.filter(|app| names.admit_app(sender, &host, app, now));
        drop(names);
        if excess_host.is_some() || has_app && app.is_none() {
            intake.report(&TOO_MANY_NAMES, &source, count, &"");
        }
        let mut labels = vec![("job".to_owned(), "gelf".to_owned()), ("host".to_owned(), host)];
        labels.extend(app.clone().map(|app| ("app".to_owned(), app)));
        let line = |(mut message, mut timestamp): (Message, i64)| {
            if app.is_some() && message.metadata.get("app") == app.as_ref() {
                message.metadata.remove("app");
            }
            if let Some(host) = &excess_host {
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
