//! One compiled stage, and running it.

use regex::bytes::CaptureLocations;

use crate::ast::Stage;
use crate::compile_error::CompileError;
use crate::formats::Formats;
use crate::labels::LabelSet;
use crate::pattern::Pattern;
use crate::stage::decolorize::decolorize;
use crate::stage::drop::Drop;
use crate::stage::entry::{EntryScratch, is_fields_stage};
use crate::stage::extract::{Extract, Flow, Needs};
use crate::stage::fields::{FieldParser, Fields, entry_fields};
use crate::stage::gate::Gate;
use crate::stage::json::{JsonScratch, json};
use crate::stage::keep::Keep;
use crate::stage::label_filter::LabelFilter;
use crate::stage::label_format::{LabelFormat, LabelFormatScratch};
use crate::stage::line_filter::LineFilter;
use crate::stage::line_format::LineFormat;
pub(crate) use crate::stage::line_format::Times;
use crate::stage::logfmt::{Logfmt, LogfmtScratch};
use crate::stage::named::NamedParser;
use crate::stage::pattern::pattern;
use crate::stage::regexp::Regexp;
use crate::stage::unpack::{UnpackScratch, Unpacked, unpack};

/// Buffers that stages write to, reused between lines.
#[derive(Debug)]
pub(crate) struct Scratch {
    /// The rewritten line, valid if `rewritten` is set.
    line: Vec<u8>,
    rewritten: bool,
    /// Where the next version of the line is made.
    spare: Vec<u8>,
    times: Times,
    /// Capture buffers of the regular expressions, by stage index.
    locations: Vec<Option<CaptureLocations>>,
    json: JsonScratch,
    entry: EntryScratch,
    logfmt: LogfmtScratch,
    unpack: UnpackScratch,
    label_format: LabelFormatScratch,
}

impl Scratch {
    /// Creates scratch space for a pipeline with `steps` stages.
    pub(crate) fn new(steps: usize, now: i64, formats: &Formats) -> Scratch {
        Scratch {
            line: Vec::new(),
            rewritten: false,
            spare: Vec::new(),
            times: Times { timestamp: 0, now },
            locations: vec![None; steps],
            json: JsonScratch::default(),
            entry: EntryScratch::new(formats),
            logfmt: LogfmtScratch::default(),
            unpack: UnpackScratch::default(),
            label_format: LabelFormatScratch::default(),
        }
    }

    /// Starts a line.
    pub(crate) fn reset(&mut self, timestamp: i64) {
        self.rewritten = false;
        self.times.timestamp = timestamp;
    }

    /// The line as it is now.
    pub(crate) fn line<'l>(&'l self, original: &'l [u8]) -> &'l [u8] {
        if self.rewritten { &self.line } else { original }
    }

    fn take_spare(&mut self) {
        std::mem::swap(&mut self.line, &mut self.spare);
        self.rewritten = true;
    }
}

/// A compiled stage.
#[derive(Debug)]
pub(crate) enum Step {
    LineFilter(LineFilter),
    /// A parser, and the filters that it evaluates early.
    Parser(Parser, Vec<Gate>),
    LabelFilter(LabelFilter),
    LineFormat(LineFormat),
    LabelFormat(LabelFormat),
    Decolorize,
    Drop(Drop),
    Keep(Keep),
}

#[derive(Debug)]
pub(crate) enum Parser {
    Json,
    Named(NamedParser),
    Entry,
    Logfmt(Logfmt),
    Pattern(Pattern),
    /// With the index of its capture buffer in the scratch space.
    Regexp(Regexp, usize),
    Unpack,
}

impl Step {
    /// Compiles the stage at index `place`. If it is a parser, `gates` are the filters that it evaluates early.
    pub(crate) fn compile(stage: &Stage, place: usize, gates: Vec<Gate>) -> Result<Step, CompileError> {
        let parser = match stage {
            Stage::LineFilter(source) => return Ok(Step::LineFilter(LineFilter::compile(source)?)),
            _ if is_fields_stage(stage) => Parser::Entry,
            Stage::LabelFilter(source) => return Ok(Step::LabelFilter(LabelFilter::compile(source)?)),
            Stage::LineFormat(source) => return Ok(Step::LineFormat(LineFormat::compile(source)?)),
            Stage::LabelFormat(source) => return Ok(Step::LabelFormat(LabelFormat::compile(source)?)),
            Stage::Decolorize => return Ok(Step::Decolorize),
            Stage::Drop(specs) => return Ok(Step::Drop(Drop::compile(specs)?)),
            Stage::Keep(specs) => return Ok(Step::Keep(Keep::compile(specs)?)),
            Stage::Json(paths) if paths.is_empty() => Parser::Json,
            Stage::Logfmt { strict, keep_empty, extractions } if extractions.is_empty() => {
                Parser::Logfmt(Logfmt::compile(*strict, *keep_empty, extractions)?)
            }
            Stage::Json(extractions) | Stage::Logfmt { extractions, .. } => {
                Parser::Named(NamedParser::compile(stage, extractions)?)
            }
            Stage::Pattern(source) => Parser::Pattern(Pattern::parser(source)?),
            Stage::Regexp(source) => Parser::Regexp(Regexp::compile(source)?, place),
            Stage::Unpack => Parser::Unpack,
        };
        Ok(Step::Parser(parser, gates))
    }

    /// Like [`run`](Self::run) for a stage that columns support, on the fields that were read from the line earlier.
    pub(crate) fn replay(
        &self,
        fields: &Fields<'_>,
        labels: &mut LabelSet,
        needs: &Needs,
        scratch: &mut Scratch,
    ) -> bool {
        let (parser, gates) = match self {
            Step::Parser(Parser::Json, gates) => (Some(FieldParser::Json), gates),
            Step::Parser(Parser::Entry, gates) => (Some(FieldParser::Entry), gates),
            Step::Parser(Parser::Named(named), gates) => {
                let mut extract = Extract { labels, needs, gates };
                if !extract.satisfied() {
                    named.replay(fields, &mut extract);
                }
                return true;
            }
            Step::Parser(Parser::Logfmt(logfmt), gates) => (logfmt.field_parser(), gates),
            _ => return self.run(b"", &[], labels, needs, scratch),
        };
        let mut extract = Extract { labels, needs, gates };
        extract.satisfied()
            || parser.expect("a parser with expressions is a named one").replay(fields, &mut extract)
    }

    /// The parser, if it has expressions.
    pub(crate) fn named_parser(&self) -> Option<&NamedParser> {
        if let Step::Parser(Parser::Named(named), _) = self { Some(named) } else { None }
    }

    /// Runs the stage on a line. False if the line is to be dropped.
    pub(crate) fn run(
        &self,
        original: &[u8],
        metadata: &[(&str, &str)],
        labels: &mut LabelSet,
        needs: &Needs,
        scratch: &mut Scratch,
    ) -> bool {
        let Scratch { line, spare, rewritten, times, .. } = scratch;
        let current = if *rewritten { line.as_slice() } else { original };
        let rewrote = match self {
            Step::LineFilter(filter) => return filter.passes(current),
            Step::LabelFilter(filter) => return filter.passes(labels),
            Step::Parser(parser, gates) => {
                return parser.run(original, metadata, &mut Extract { labels, needs, gates }, scratch);
            }
            Step::LabelFormat(format) => {
                format.apply(current, labels, *times, &mut scratch.label_format);
                false
            }
            Step::Drop(drop) => {
                drop.apply(labels);
                false
            }
            Step::Keep(keep) => {
                keep.apply(labels);
                false
            }
            Step::LineFormat(format) => {
                spare.clear();
                format.apply(current, labels, *times, spare)
            }
            Step::Decolorize => {
                spare.clear();
                decolorize(current, spare)
            }
        };
        if rewrote {
            scratch.take_spare();
        }
        true
    }
}

impl Parser {
    /// As in Loki, a parser is skipped, and reports no errors, once no more labels are needed. `unpack` always runs,
    /// because it also changes the line.
    fn run(
        &self,
        original: &[u8],
        metadata: &[(&str, &str)],
        extract: &mut Extract<'_>,
        scratch: &mut Scratch,
    ) -> bool {
        if !matches!(self, Parser::Unpack) && (extract.needs.nothing() || extract.satisfied()) {
            return true;
        }
        let Scratch { line, spare, rewritten, locations, .. } = scratch;
        let current = if *rewritten { line.as_slice() } else { original };
        match self {
            Parser::Json => json(current, extract, &mut scratch.json),
            Parser::Named(named) => named.apply(current, extract, &mut scratch.json, &mut scratch.logfmt),
            Parser::Entry => entry_fields(current, metadata, extract, &mut scratch.entry) != Flow::Drop,
            Parser::Logfmt(logfmt) => logfmt.apply(current, extract, &mut scratch.logfmt),
            Parser::Pattern(source) => pattern(source, current, extract),
            Parser::Regexp(regexp, slot) => {
                let room = locations[*slot].get_or_insert_with(|| regexp.locations());
                regexp.apply(current, extract, room)
            }
            Parser::Unpack => {
                spare.clear();
                match unpack(current, extract, &mut scratch.unpack, spare) {
                    Unpacked::Same => true,
                    Unpacked::Drop => false,
                    Unpacked::Line => {
                        scratch.take_spare();
                        true
                    }
                }
            }
        }
    }
}
