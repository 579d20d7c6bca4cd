//! Records the finished days in a file, so that a repeated import can skip them.
//!
//! The journal only saves time. A record is used only if the day's input is unchanged and the node still has the entries.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::ops::AddAssign;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::report::Reporter;

/// What happened to the entries of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// The entries that were sent, in this run or an earlier one.
    pub entries: u64,
    /// The size of their lines.
    pub bytes: u64,
    /// How many of them a query on the node has counted.
    pub verified: u64,
    /// How many of them an earlier run had sent.
    pub resumed: u64,
    /// Further copies of entries, which were left out.
    pub duplicates: u64,
    /// The entries that delete requests hide.
    pub deleted: u64,
    /// The chunks that are in no index for an unknown reason and were imported.
    pub(super) unindexed_imported: u64,
    /// Those that were skipped.
    pub(super) unindexed_skipped: u64,
    /// The chunks that are in no index and past Loki's retention.
    pub(super) expired: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.entries += other.entries;
        self.bytes += other.bytes;
        self.verified += other.verified;
        self.resumed += other.resumed;
        self.duplicates += other.duplicates;
        self.deleted += other.deleted;
        self.unindexed_imported += other.unindexed_imported;
        self.unindexed_skipped += other.unindexed_skipped;
        self.expired += other.expired;
    }
}

/// What was sent for one tenant and day.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct DayRecord {
    pub(super) counts: Counts,
    /// The first and last timestamp.
    pub(super) times: Option<(i64, i64)>,
    /// Label names of which each stream has at least one.
    pub(super) labels: Vec<String>,
    /// The node's count for these times and labels, which includes entries from other sources.
    pub(super) on_node: u64,
    /// The selectors of a few streams, each with its number of entries.
    pub(super) samples: Vec<(String, u64)>,
}

/// Records by the hash of their input.
#[derive(Debug)]
pub(super) struct Journal {
    path: Option<PathBuf>,
    records: BTreeMap<u64, DayRecord>,
}

impl Journal {
    /// Reads the intact records of a file, if it exists.
    pub(super) fn open(path: Option<PathBuf>) -> Journal {
        let lines = path
            .iter()
            .flat_map(File::open)
            .flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
        Journal {
            records: lines.flat_map(|line| serde_json::from_slice::<(u64, DayRecord)>(&line)).collect(),
            path,
        }
    }

    pub(super) fn get(&self, input: u64) -> Option<&DayRecord> {
        self.records.get(&input)
    }

    pub(super) fn add(&mut self, input: u64, record: &DayRecord, reporter: &Reporter) {
        if let Some(path) = &self.path
            && let Err(error) = append(path, input, record)
        {
            reporter.warn(format!(
                "cannot save the progress in `{}`: {error}; a repeated import will send all days again",
                path.display()
            ));
            self.path = None;
        }
    }
}

fn append(path: &Path, input: u64, record: &DayRecord) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    // The leading newline separates the record from one that a crash left unfinished.
    let line = format!("\n{}", serde_json::to_string(&(input, record))?);
    File::options().create(true).append(true).open(path)?.write_all(line.as_bytes())
}
