//! The output of an import: tables on standard output, and messages and progress on standard error.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::Result;
use grapevine_logql::quantity::format_binary_bytes;
use grapevine_loki::{Counts, Event, Progress, Reporter, RuleFile, Source};
use grapevine_server::metadata::rules::group::Group;
use tokio::time::Instant;

use crate::cli::output;
use crate::cli::output::table::aligned_right;
use crate::cli::output::terminal::Destination;

/// The time between two progress lines in a file or a pipe. A terminal has one line, which is updated.
const LOGGED_PROGRESS_SECONDS: u64 = 10;
/// The number of warnings about the source that are repeated at the end.
const REPEATED_MAX: usize = 20;

/// Write errors are ignored, so that a closed pipe does not end the import.
#[derive(Debug)]
pub(super) struct Display {
    is_terminal: bool,
    started: Instant,
    /// When the next progress line is due, in seconds since `started`.
    next_progress: AtomicU64,
    /// The first warnings.
    warnings: Mutex<Vec<String>>,
}

impl Display {
    pub(super) fn new() -> Self {
        Display {
            is_terminal: io::stderr().is_terminal(),
            started: Instant::now(),
            warnings: Mutex::default(),
            next_progress: AtomicU64::new(1),
        }
    }

    pub(super) fn reporter(self: Arc<Self>) -> Reporter {
        Reporter::new(move |event| match event {
            Event::Warning(text) => {
                self.message(&format!("warning: {text}"));
                if let Ok(mut warnings) = self.warnings.lock()
                    && warnings.len() < REPEATED_MAX
                {
                    warnings.push(text);
                }
            }
            Event::Error(text) => self.message(&format!("error: {text}")),
            Event::Listed(objects) => self.progress(&format!("listing the store: {objects} objects")),
            Event::Progress(Progress { day, percent, remaining }) => {
                self.progress(&format!(
                    "importing {day}: {percent}% done, about {} left",
                    duration(remaining.as_secs())
                ));
            }
        })
    }

    /// The warnings so far, as a text for the end of the output.
    pub(super) fn reminders(&self) -> String {
        let warnings = self.warnings.lock().map(|warnings| warnings.clone()).unwrap_or_default();
        warnings.iter().map(|text| format!("\nNote: {}", text.replace('\n', " "))).collect()
    }

    pub(super) fn print(&self, text: &str) {
        self.clear_progress();
        text.lines().for_each(|line| output::tell(Destination::stdout().row(line)));
    }

    pub(super) fn clear_progress(&self) {
        if self.is_terminal {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    fn message(&self, text: &str) {
        self.clear_progress();
        let _ = writeln!(io::stderr(), "{}", Destination::stderr().row(text));
    }

    fn progress(&self, text: &str) {
        let now = self.started.elapsed().as_secs();
        if self.is_terminal {
            let _ = write!(io::stderr(), "\r{text}\x1b[K");
        } else if now >= self.next_progress.load(Ordering::Relaxed) {
            self.next_progress.store(now + LOGGED_PROGRESS_SECONDS, Ordering::Relaxed);
            self.message(text);
        }
    }
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{}s", seconds + 1),
        120..3600 => format!("{}m", seconds / 60),
        _ => format!("{}h{}m", seconds / 3600, seconds / 60 % 60),
    }
}

/// Describes what is selected for the import.
pub(super) async fn plan(
    source: &Source,
    rules: &[(&RuleFile, Group)],
    with_estimates: bool,
    reporter: &Reporter,
) -> Result<String> {
    let mut headings =
        vec!["TENANT", "FIRST DAY", "LAST DAY", "CHUNKS", "STORED", "WAL ENTRIES", "RULE GROUPS"];
    if with_estimates {
        headings.extend(["ENTRIES", "TEXT"]);
    }
    let mut rows = Vec::new();
    for inventory in source.inventory() {
        let (first, last) = inventory
            .days
            .map_or(("-".into(), "-".into()), |(first, last)| (first.to_string(), last.to_string()));
        let groups = rules.iter().filter(|(file, _)| file.tenant == inventory.tenant).count();
        let mut row = vec![inventory.tenant.clone(), first, last, inventory.chunks.to_string()];
        row.extend([
            format_binary_bytes(inventory.chunk_bytes),
            inventory.wal_entries.to_string(),
            groups.to_string(),
        ]);
        if with_estimates {
            let (entries, bytes) = source.estimate(&inventory, reporter).await?;
            row.extend([format!("~{entries}"), format!("~{}", format_binary_bytes(bytes))]);
        }
        rows.push(row);
    }
    let stores: String =
        source.locations().iter().map(|location| format!("Loki's store: {location}\n")).collect();
    let note = if with_estimates {
        "ENTRIES and TEXT are estimates, and include duplicates and deleted entries."
    } else {
        ""
    };
    Ok(stores + &table(&headings, rows) + note)
}

/// Describes the result, given each tenant's counts and number of rule groups.
pub(super) fn summary(tenants: &[(&str, Counts, u64)]) -> String {
    let row = |(tenant, counts, groups): &(&str, Counts, u64)| {
        let mut row = vec![(*tenant).to_owned(), format_binary_bytes(counts.bytes)];
        row.extend(
            [counts.entries, counts.verified, counts.duplicates, counts.deleted, *groups]
                .map(|count| count.to_string()),
        );
        row
    };
    let headings = ["TENANT", "TEXT", "ENTRIES", "VERIFIED", "DUPLICATES", "DELETED", "RULE GROUPS"];
    let note = match tenants.iter().map(|(_, counts, _)| counts.resumed).sum::<u64>() {
        0 => String::new(),
        resumed => format!("An earlier run had already imported {resumed} of these entries."),
    };
    format!("\nResult:\n{}{note}", table(&headings, tenants.iter().map(row).collect()))
}

/// Aligns the first column to the left, and the others to the right.
fn table(headings: &[&str], mut rows: Vec<Vec<String>>) -> String {
    rows.insert(0, headings.iter().map(ToString::to_string).collect());
    aligned_right(&rows, 1..headings.len())
}
