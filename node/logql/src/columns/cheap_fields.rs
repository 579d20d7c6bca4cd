//! Chooses the fields whose columns are built along with those that a query needs, because they are small.

use std::collections::BTreeSet;

use super::plan::Source;
use crate::stage::extract::Flow;
use crate::stage::fields::{FieldParser, FieldScratch, FieldSink};

/// The number of lines that are examined.
const SAMPLE_LINES: usize = 32;
/// The maximum number of fields that are examined, and that are chosen.
const CANDIDATES_MAX: usize = 64;
const CHOSEN_MAX: usize = 12;
/// Values up to this size are cheap even if they never repeat.
const SHORT_BYTES: usize = 8;
/// Values up to this size are cheap if they repeat.
const REPEATED_BYTES: usize = 64;

#[derive(Default)]
struct Candidate {
    name: String,
    count: usize,
    values: BTreeSet<String>,
    longest: usize,
}

struct Sample(Vec<Candidate>);

impl FieldSink for Sample {
    fn wants_below(&self, _: &str) -> bool {
        true
    }

    fn add(&mut self, name: &str, write: impl FnOnce(&mut String)) -> Flow {
        if self.0.len() < CANDIDATES_MAX && self.0.iter().all(|known| known.name != name) {
            self.0.push(Candidate { name: name.to_owned(), ..Candidate::default() });
        }
        if let Some(candidate) = self.0.iter_mut().find(|known| known.name == name) {
            let mut value = String::new();
            write(&mut value);
            (candidate.count, candidate.longest) = (candidate.count + 1, candidate.longest.max(value.len()));
            candidate
                .values
                .extend((value.len() <= REPEATED_BYTES && candidate.count <= SAMPLE_LINES).then_some(value));
        }
        Flow::Continue
    }
}

/// The cheap columns that come from the same parser as `like`, judged by the first lines of a block.
pub(super) fn beside<'l>(like: &Source, lines: impl Iterator<Item = &'l [u8]>) -> Vec<Source> {
    let parser = if let Source::Field(parser, _) = like { *parser } else { FieldParser::Entry };
    let (mut sample, mut scratch, mut sampled) = (Sample(Vec::new()), FieldScratch::default(), 0_usize);
    for line in lines.take(SAMPLE_LINES) {
        parser.parse(line, &[], &mut sample, &mut scratch);
        sampled += 1;
    }
    // A name that few lines have may be an ID, and each name is a file.
    let is_cheap = |field: &Candidate| {
        let bytes_max = if field.values.len() * 2 <= field.count { REPEATED_BYTES } else { SHORT_BYTES };
        (sampled.max(8) / 2..=sampled).contains(&field.count) && field.longest <= bytes_max
    };
    let source = |field: Candidate| match like {
        Source::Field(..) => Source::Field(parser, field.name),
        _ => Source::Search(field.name.to_ascii_lowercase()),
    };
    sample.0.into_iter().filter(is_cheap).take(CHOSEN_MAX).map(source).collect()
}
