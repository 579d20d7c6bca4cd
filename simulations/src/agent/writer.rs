//! A program that writes a log, and whoever rotates it: in one of the usual ways, step by step, so that the agent sees each.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::folder::{File, Folder};
use super::ledger::Ledger;
use crate::random::Random;

/// Writes one log.
#[derive(Debug)]
pub(super) struct Writer {
    name: &'static str,
    folder: Folder,
    ledger: Ledger,
    random: Random,
    /// Copied and emptied, not renamed.
    copies: bool,
    compresses: bool,
    /// Each file begins with the same line.
    has_banner: bool,
    /// In so many steps of a thousand it is rotated.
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
    /// What is left of a line.
    Rest(Vec<u8>),
    /// The file was renamed or copied.
    Reopen,
    Compress,
    /// What is left of the compressed file.
    Compressed(File, Vec<u8>),
}

impl Writer {
    /// Makes the log; the seed says how it is rotated.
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
            rotates_permille,
            file,
            lines: 0,
            rotations: 0,
            next: Step::Line,
        }
    }

    /// Does the next thing.
    pub(super) fn step(&mut self) {
        let rotated = format!("{}.1", self.name);
        self.next = match std::mem::take(&mut self.next) {
            Step::Line if self.random.permille(self.rotates_permille) => {
                // A file with nothing but the first line of all could be a copy of the next.
                if self.has_banner {
                    self.write_line();
                }
                self.rotate(&rotated);
                Step::Reopen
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
                let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
                let text = self.folder.file(&rotated).expect("it was rotated just now").bytes();
                let mut gzip = gzip.write_all(&text).and_then(|()| gzip.finish()).expect("memory takes it");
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

    /// Finishes what it has begun.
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

    fn rotate(&mut self, rotated: &str) {
        let ending = if self.compresses { ".gz" } else { "" };
        let name = |number| format!("{}.{number}{ending}", self.name);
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
            // It hears of the rotation late.
            self.write_line();
            self.file = self.folder.create(self.name, Vec::new());
        }
        if self.has_banner {
            let banner = self.ledger.write(format!("<{} begins>", self.name));
            self.file.write(|bytes| bytes.extend(banner));
        }
    }
}
