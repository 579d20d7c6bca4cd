//! Logs that are edited, overwritten, or rotated to where no pattern leads.
//!
//! No agent can tell how often a file was overwritten while it was down. Each change therefore waits until the agent has
//! had the time to deliver the last one. It may then come at any moment, also during a fault.

use std::time::Duration;

use super::folder::{File, Folder};
use super::ledger::Ledger;
use super::writer::compress;
use crate::det;
use crate::random::Random;

/// The time without faults in which the agent delivers a change and saves its position.
pub(super) const DELIVERY_TIME: Duration = Duration::from_secs(16);
/// The number of lines in a job's output. Its middle is then outside of the agent's fingerprints.
const OUTPUT_LINES: u64 = 80;

#[derive(Clone, Copy, Debug)]
enum Kind {
    /// A log whose lines are removed, in place or by rename.
    Edited,
    /// The output of a job that writes with `>`.
    Overwritten,
    /// A log that is rotated into `archive/`.
    Archived,
    /// A log that is copied into `archive/` and then truncated.
    Copied,
    /// A log without dates in which `sed -i` changes a line.
    Substituted,
}

/// Writes one such log.
#[derive(Debug)]
pub(super) struct Editor {
    kind: Kind,
    name: String,
    folder: Folder,
    ledger: Ledger,
    random: Random,
    file: File,
    lines: u64,
    /// Since when the agent has run without a fault, and the log has not changed.
    calm_since: Option<Duration>,
    is_delivered: bool,
    /// The agent has had no fault since the last change, so it has the file open.
    is_open: bool,
    /// The log was copied in the last step, and is truncated in the next.
    is_copied: bool,
}

impl Editor {
    pub(super) fn all(folder: &Folder, ledger: &Ledger, seed: u64) -> Vec<Editor> {
        let kinds = [Kind::Edited, Kind::Overwritten, Kind::Archived].repeat(2);
        let editor = |(number, kind)| {
            let name = format!("edited-{number}.log");
            Editor {
                kind,
                folder: folder.clone(),
                ledger: ledger.clone(),
                random: Random::of_part(seed, &name),
                file: folder.create(&name, Vec::new()),
                name,
                lines: 0,
                calm_since: None,
                is_delivered: true,
                is_open: false,
                is_copied: false,
            }
        };

        kinds.into_iter().chain([Kind::Copied, Kind::Substituted]).enumerate().map(editor).collect()
    }

    /// May change the log. Returns whether a fault within [`DELIVERY_TIME`] could lose lines, because their file is deleted.
    pub(super) fn step(&mut self, now: Duration, is_healthy: bool) -> bool {
        self.is_open &= is_healthy;
        self.calm_since = self.calm_since.or(Some(now)).filter(|_| is_healthy);
        self.is_delivered |= self.calm_since.is_some_and(|since| now - since >= DELIVERY_TIME);
        if !self.is_copied && (!self.is_delivered || !self.random.permille(20)) {
            return false;
        }

        let is_late = matches!(self.kind, Kind::Archived) && self.is_open && self.random.permille(500);
        match self.kind {
            Kind::Overwritten => self.run_job(),
            _ if self.lines == 0 => self.append(40),
            Kind::Edited => self.edit(),
            Kind::Archived => self.rotate(is_late),
            Kind::Copied => self.copy_or_truncate(),
            Kind::Substituted => self.substitute(),
        }
        (self.calm_since, self.is_delivered, self.is_open) = (None, false, is_healthy);
        is_late
    }

    /// Appends distinct lines, and a repeated one before, among and after them.
    fn append(&mut self, count: u64) {
        let seconds = det::elapsed().as_secs();
        let time = format!("2027-01-08 00:{:02}:{:02}", seconds / 60, seconds % 60);

        for number in 0..=count {
            self.lines += 1;
            let line = match number % (count / 2) {
                0 => format!("<{} ping>", self.name),
                _ if matches!(self.kind, Kind::Substituted) => format!("<{} {}>", self.name, self.lines),
                _ => format!("{time} <{} {}>", self.name, self.lines),
            };
            self.file.write(|bytes| bytes.extend(self.ledger.write(line)));
        }
    }

    fn edit(&mut self) {
        let text = String::from_utf8(self.file.bytes()).expect("it is text");
        let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
        match self.random.below(3) {
            0 => drop(lines.drain(..lines.len() - 20)),
            1 => lines.retain(|line| !line.contains("ping")),
            _ => lines.truncate(lines.len() - 2),
        }

        let kept = lines.concat().into_bytes();
        if self.random.permille(500) {
            self.file.overwrite(kept);
        } else {
            self.file = self.folder.create(&self.name, kept);
        }
        self.append(12);
    }

    /// The log stays short enough for the agent to save a hash of each line.
    fn substitute(&mut self) {
        let text = self.file.bytes();
        let mut lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').collect();
        let changed = self.ledger.write(format!("<{} masked {}>", self.name, self.lines));
        lines[1 + self.random.below(30) as usize] = &changed;

        self.file = self.folder.create(&self.name, lines.concat());
        self.append(4);
    }

    /// The two steps of logrotate's `copytruncate`. The agent may scan between them.
    fn copy_or_truncate(&mut self) {
        if self.is_copied {
            self.file.overwrite(Vec::new());
            self.append(6);
        } else {
            self.append(6);
            self.folder.create(&format!("archive/{}.{}", self.name, self.lines), self.file.bytes());
        }

        self.is_copied = !self.is_copied;
    }

    /// Writes output of the same size as before, which may differ in its middle, or only touches the file.
    fn run_job(&mut self) {
        let action = if self.lines == 0 { 0 } else { self.random.below(4) };
        if action == 3 {
            return self.file.write(|_| {});
        }

        self.lines += u64::from(action < 2);
        let line = |number| {
            let result = if number == OUTPUT_LINES / 2 { self.lines } else { 0 };
            self.ledger.write(format!("<{} could not copy file {number}: error {result:04}>", self.name))
        };
        self.file.overwrite((0..OUTPUT_LINES).flat_map(line).collect());
        // After `touch`, only the text shows that the file was overwritten.
        if action == 1 {
            self.file.write(|_| {});
        }
    }

    /// A program that is late writes to the old file after it was compressed.
    fn rotate(&mut self, is_late: bool) {
        self.append(6);

        let rotated = format!("archive/{}.{}", self.name, self.lines);
        if self.random.permille(500) {
            self.folder.rename(&self.name, &rotated);
        } else {
            self.folder.create(&format!("{rotated}.gz"), compress(&self.file.bytes()));
        }
        if is_late {
            self.append(4);
        }

        self.file = self.folder.create(&self.name, Vec::new());
        self.append(6);
    }
}
