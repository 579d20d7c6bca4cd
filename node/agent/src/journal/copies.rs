//! Recognizes the lines that a syslog daemon has copied from the journal to a file.
//!
//! A daemon with other inputs mixes their lines with those of the journal, so its files cannot be excluded. A line is a copy
//! if it has this host's name, and the journal has the same message at about the same time. Any other line is sent.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use grapevine_pipeline::clock::{SECOND, nanos};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64;

use super::directory::Directory;
use crate::config::{Job, Source};
use crate::files::disk::Disk;

/// The label of a static target that turns this on. Earlier releases ignore it.
const LABEL: &str = "__skip_journal_copies__";

/// By how much the times of a line and its entry may differ. The daemon reads the kernel's first messages late.
const TOLERANCE: i64 = 30 * SECOND;
/// How far the lines of different files may be apart before the journal is searched again.
const SPAN: i64 = 300 * SECOND;
/// The number of messages that are remembered. In a flood beyond it, copies are sent.
const MESSAGES_MAX: usize = 200_000;
/// The beginning of a message that is compared. Daemons truncate long ones.
const COMPARED_BYTES: usize = 900;
/// journald forwards a message before it stores it. A new line waits so long for its entry, once in each read.
const STORE_WAIT: Duration = Duration::from_millis(50);
const NEW_AGE_MAX: u64 = 2 * SECOND.unsigned_abs();
/// How long the journal stays open without use. Open files keep their disk space after journald has deleted them.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// Looks up the lines of one job.
#[derive(Debug)]
pub(crate) struct JournalCopies {
    path: Option<String>,
    /// The journal's job may not have sent earlier entries. All times are in nanoseconds since the Unix epoch.
    since: i64,
    host: String,
    window: Option<Window>,
}

/// The messages around the time of the last line.
#[derive(Debug)]
struct Window {
    journal: Directory,
    /// It serves the lines from `start` until some time after `latest`.
    start: i64,
    latest: i64,
    /// The hash and the time of each message, sorted and in the order of the journal.
    messages: BTreeSet<(u64, i64)>,
    order: VecDeque<(u64, i64)>,
    used: Instant,
}

impl JournalCopies {
    /// Returns `None` unless a job of files asks for it, and another job sends the whole journal.
    pub(crate) fn of_job(job: &Job, jobs: &[Job], host: &str, now: i64) -> Option<JournalCopies> {
        let Source::Files(files) = &job.source else { return None };
        files.targets.iter().find(|labels| labels.get(LABEL).is_some_and(|value| value == "true"))?;

        let journal = jobs.iter().find_map(|job| match &job.source {
            Source::Journal(journal) if journal.matches.is_empty() => Some(journal),
            _ => None,
        })?;
        let since = now.saturating_sub(nanos(journal.max_age));

        Some(JournalCopies { path: journal.path.clone(), since, host: short(host).to_owned(), window: None })
    }

    pub(crate) fn close_if_idle(&mut self) {
        self.window.take_if(|window| window.used.elapsed() >= IDLE_MAX);
    }

    /// Returns for each line whether it is a copy.
    pub(crate) async fn find(&mut self, lines: &[Bytes], disk: &dyn Disk, now: i64) -> Vec<bool> {
        if let Some(window) = self.window.as_mut().filter(|window| window.journal.has_changed(disk)) {
            window.journal.look(disk);
        }

        let mut copies = vec![false; lines.len()];
        let mut has_waited = false;
        for (line, is_copy) in lines.iter().zip(&mut copies) {
            let Some((hash, time)) = self.parse(&String::from_utf8_lossy(line), now) else { continue };
            let window = self.window_at(time, disk);
            if !has_waited && now.abs_diff(time) < NEW_AGE_MAX && !window.has(hash, time) {
                sleep(STORE_WAIT).await;
                window.journal.look(disk);
                has_waited = true;
            }

            *is_copy = window.has(hash, time);
        }
        copies
    }

    /// The hash of the message and the time of a line of this host, in the formats of rsyslog and syslog-ng.
    fn parse(&self, line: &str, now: i64) -> Option<(u64, i64)> {
        let has_year = line.starts_with(|first: char| first.is_ascii_digit());
        let (time, rest) =
            if has_year { line.split_once(' ')? } else { line.split_at_checked("Jan  1 00:00:00".len())? };
        let (host, rest) = rest.trim_start().split_once(' ')?;
        if !short(host).eq_ignore_ascii_case(&self.host) {
            return None;
        }

        let time = if has_year { time.parse().ok()? } else { local_time(time, now)? };
        let time = i64::try_from(time.as_nanosecond()).ok().filter(|time| *time >= self.since.max(0))?;
        let (tag, message) = rest.split_once(": ")?;
        let after_uptime = message.split_once("] ").filter(|_| tag == "kernel" && message.starts_with('['));

        Some((hash(after_uptime.map_or(message, |(_, message)| message)), time))
    }

    fn window_at(&mut self, time: i64, disk: &dyn Disk) -> &mut Window {
        self.window.take_if(|window| !(window.start..window.latest.saturating_add(SPAN)).contains(&time));

        self.window.get_or_insert_with(|| {
            let since = u64::try_from((time - 2 * TOLERANCE) / 1000).unwrap_or(0);
            let mut journal = Directory::new(self.path.as_deref(), None, since);
            journal.look(disk);

            let (messages, order) = Default::default();
            Window { journal, start: time - TOLERANCE, latest: time, messages, order, used: Instant::now() }
        })
    }
}

impl Window {
    fn has(&mut self, message: u64, time: i64) -> bool {
        let end = time.saturating_add(TOLERANCE);
        self.used = Instant::now();
        self.latest = self.latest.max(time);
        self.start = self.start.max(self.latest - SPAN);

        while self.order.back().is_none_or(|(_, last)| *last <= end)
            && let Some(entry) = self.journal.read()
        {
            let added =
                (hash(entry.fields.get("MESSAGE").map_or("", String::as_str)), entry.place.timestamp(None));
            self.messages.insert(added);
            self.order.push_back(added);

            let is_full = self.order.len() > MESSAGES_MAX;
            let oldest_kept = self.start - TOLERANCE;
            if let Some(oldest) = self.order.pop_front_if(|(_, time)| is_full || *time < oldest_kept) {
                self.messages.remove(&oldest);
            }
        }

        self.messages.range((message, time - TOLERANCE)..=(message, end)).next().is_some()
    }
}

fn short(host: &str) -> &str {
    host.split('.').next().unwrap_or(host)
}

/// Reads a time without a year as the latest one that is not far in the future.
fn local_time(text: &str, now: i64) -> Option<Timestamp> {
    let zone = TimeZone::system();
    let limit = Timestamp::from_second(now / SECOND + 86_400).ok()?;
    let year = zone.to_datetime(limit).year();

    [year, year - 1].into_iter().find_map(|year| {
        let time = DateTime::strptime("%Y %b %e %H:%M:%S", format!("{year} {text}")).ok()?;

        zone.to_timestamp(time).ok().filter(|time| *time <= limit)
    })
}

/// Ignores white space and control characters, which daemons replace or write like `#012`.
fn hash(message: &str) -> u64 {
    let mut compared: Vec<u8> = Vec::new();
    let mut rest = message.as_bytes();

    while compared.len() < COMPARED_BYTES {
        rest = match rest {
            [] => break,
            [b'#', b'0', b'0'..=b'3', b'0'..=b'7', rest @ ..] | [0..=b' ', rest @ ..] => rest,
            [byte, rest @ ..] => {
                compared.push(*byte);
                rest
            }
        };
    }
    xxh3_64(&compared)
}
