//! A program that writes a log, and its log rotation. Each rotation runs step by step, so that the agent sees
//! every intermediate state.

use std::io::{Read, Write};
use std::time::Duration;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use grapevine_agent::files::disk::OpenFile;

use super::folder::{File, Folder};
use super::ledger::Ledger;
use crate::det;
use crate::random::Random;

/// What else happens to a log besides rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extra {
    None,
    /// Rotated files go to another directory, as with logrotate's `olddir`.
    OldDir,
    /// The log is copied from time to time and stays as it is, as with `cp` or logrotate's `copy`.
    Backups,
    /// The log is replaced by a longer copy from time to time, as with rsync.
    Replacements,
}

/// Writes one log.
#[derive(Debug)]
pub(super) struct Writer {
    name: &'static str,
    folder: Folder,
    ledger: Ledger,
    random: Random,
    /// Whether the log is rotated by copy and truncate instead of by rename.
    copies: bool,
    compresses: bool,
    /// Whether every file begins with the same line.
    has_banner: bool,
    /// Bytes of padding in that line. With enough of them, all files have the same fingerprint at their start.
    banner_padding: usize,
    extra: Extra,
    /// The probability of a rotation in each step, in thousandths.
    rotates_permille: u64,
    file: File,
    lines: u64,
    rotations: u64,
    next: Step,
}

#[derive(Debug, Default)]
enum Step {
    #[default]
    Line,
    /// The unwritten remainder of a line.
    Rest(Vec<u8>),
    /// The file was renamed or copied.
    Reopen,
    Compress,
    /// The unwritten remainder of the compressed file.
    Compressed(File, Vec<u8>),
}

pub(super) fn compress(text: &[u8]) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());

    gzip.write_all(text).and_then(|()| gzip.finish()).expect("memory takes it")
}

impl Writer {
    /// Creates the log. The seed determines how it is rotated.
    pub(super) fn new(name: &'static str, folder: Folder, ledger: Ledger, seed: u64) -> Self {
        let mut random = Random::of_part(seed, name);
        let [copies, compresses, has_banner] = [(); 3].map(|()| random.permille(500));
        let (rotates_permille, file) = (random.within(5..=80), folder.create(name, Vec::new()));
        Writer {
            name,
            folder,
            ledger,
            random,
            copies,
            compresses,
            has_banner,
            banner_padding: 0,
            extra: Extra::None,
            rotates_permille,
            file,
            lines: 0,
            rotations: 0,
            next: Step::Line,
        }
    }

    /// Draws what else happens to the log, and how long its banner is.
    pub(super) fn draw_copies(&mut self) {
        let extras = [Extra::None, Extra::OldDir, Extra::Backups, Extra::Replacements];
        self.extra = extras[self.random.below(4) as usize];
        self.banner_padding = if self.random.permille(600) { 1100 } else { 0 };
    }

    /// Performs the next step.
    pub(super) fn step(&mut self) {
        let rotated = format!("{}.1", self.rotated_stem());
        self.next = match std::mem::take(&mut self.next) {
            Step::Line if self.random.permille(self.rotates_permille) => {
                // A file that holds only the banner would be indistinguishable from a copy of the next file.
                if self.has_banner {
                    self.write_line();
                }
                self.rotate(&rotated);
                Step::Reopen
            }
            Step::Line if self.extra == Extra::Backups && self.random.permille(50) => {
                let backup = format!("{}.bak", self.name);
                self.folder.remove(&backup);
                self.folder.create(&backup, self.file.bytes());
                Step::Line
            }
            Step::Line if self.extra == Extra::Replacements && self.random.permille(200) => {
                let longer = [self.file.bytes(), self.line()].concat();
                self.file = self.folder.create(self.name, longer);
                Step::Line
            }
            Step::Line => {
                let mut line = self.line();
                let rest = line.split_off(self.random.within(0..=line.len() as u64) as usize);
                self.file.write(|bytes| bytes.extend(line));
                Step::Rest(rest)
            }
            Step::Rest(rest) => {
                self.file.write(|bytes| bytes.extend(rest));
                Step::Line
            }
            Step::Reopen => {
                self.reopen();
                if self.compresses { Step::Compress } else { Step::Line }
            }
            Step::Compress => {
                let mut gzip =
                    compress(&self.folder.file(&rotated).expect("it was rotated just now").bytes());
                let rest = gzip.split_off(gzip.len() / 2);
                Step::Compressed(self.folder.create(&format!("{rotated}.gz"), gzip), rest)
            }
            Step::Compressed(file, rest) => {
                file.write(|bytes| bytes.extend(rest));
                self.folder.remove(&rotated);
                Step::Line
            }
        };
    }

    /// Deletes the oldest rotated file if it has not changed for so long, and is not the only one.
    pub(super) fn delete_older_than(&mut self, age: Duration) {
        let ending = if self.compresses { ".gz" } else { "" };
        let name = format!("{}.{}{ending}", self.rotated_stem(), self.rotations);
        let limit = det::wall_nanos(det::elapsed().saturating_sub(age), 0);
        let is_old = |file: &File| self.rotations > 1 && file.stat().is_ok_and(|stat| stat.modified < limit);
        let Some(file) = self.folder.file(&name).filter(is_old) else { return };

        let bytes = file.bytes();
        let text: Box<dyn Read> =
            if self.compresses { Box::new(GzDecoder::new(&*bytes)) } else { Box::new(&*bytes) };
        self.ledger.delete(self.name, &std::io::read_to_string(text).expect("the file is complete"));
        self.folder.remove(&name);
        self.rotations -= 1;
    }

    /// Finishes the current line or rotation.
    pub(super) fn finish(&mut self) {
        while !matches!(self.next, Step::Line) {
            self.step();
        }
    }

    fn line(&mut self) -> Vec<u8> {
        self.lines += 1;
        let padding = "x".repeat(self.random.below(40) as usize);
        self.ledger.write(format!("<{} {padding} {}>", self.name, self.lines))
    }

    fn write_line(&mut self) {
        let line = self.line();
        self.file.write(|bytes| bytes.extend(line));
    }

    fn rotated_stem(&self) -> String {
        format!("{}{}", if self.extra == Extra::OldDir { "old/" } else { "" }, self.name)
    }

    fn rotate(&mut self, rotated: &str) {
        let ending = if self.compresses { ".gz" } else { "" };
        let stem = self.rotated_stem();
        let name = |number| format!("{stem}.{number}{ending}");
        (1..=self.rotations).rev().for_each(|number| self.folder.rename(&name(number), &name(number + 1)));
        self.rotations += 1;
        match self.copies {
            true => drop(self.folder.create(rotated, self.file.bytes())),
            false => self.folder.rename(self.name, rotated),
        }
    }

    fn reopen(&mut self) {
        if self.copies {
            self.file.write(Vec::clear);
        } else {
            // The program notices the rotation late, and writes one more line to the old file.
            self.write_line();
            self.file = self.folder.create(self.name, Vec::new());
        }
        if self.has_banner {
            let banner =
                self.ledger.write(format!("<{} begins{}>", self.name, "=".repeat(self.banner_padding)));
            self.file.write(|bytes| bytes.extend(banner));
        }
    }
}
