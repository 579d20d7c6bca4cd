//! Counts the rows of a stream by their dictionary codes, so that a text is looked up once for many lines.

use grapevine_logql::value::parse_duration;
use grapevine_storage::columns::Values;

use super::counts::{Counts, WARN_BIT};
use super::naming::StreamSources;
use super::numbers::{RANGES, range_of};
use super::subquery::{Detail, Pass};
use super::table::{SERVICE_LABEL, Scale, Source, SourceWriter, Table, VALUE_BYTES_MAX};
use super::vocabulary::{is_comparable, is_identifier};
use crate::columns::rows::Rows;
use crate::patterns::timestamp;
use crate::view::labels::{FORWARDED_LABEL, SITE_LABEL};

/// If a block has more values of a field, only those in at least this fraction of its rows are counted.
const FREQUENT_ONE_IN: u64 = 64;
/// A field with so few different numbers may use them as names, as with the number of a build.
const FEW_NUMBERS_MAX: usize = 8;

/// They are as large as the dictionaries of a block, so the streams of a merged block share them.
#[derive(Default)]
pub(super) struct Buffers {
    /// The lines of each message code in the current rows. All are empty in between.
    messages: Vec<Counts>,
    /// The codes that have lines in `messages`.
    used: Vec<u32>,
    /// The lines of each code of a field. All are 0 in between.
    lines: Vec<u64>,
    /// The codes of the current field that have lines, and their numbers.
    values: Vec<(u32, u64)>,
    text: String,
}

/// Counts the rows of one stream.
pub(super) struct Counter<'a> {
    pass: Pass,
    labels: &'a [(&'a str, &'a str)],
    sources: StreamSources,
    /// That of the current rows.
    source: Source,
    buffers: &'a mut Buffers,
}

impl<'a> Counter<'a> {
    pub(super) fn new(pass: Pass, labels: &'a [(&'a str, &'a str)], buffers: &'a mut Buffers) -> Self {
        let sources = StreamSources::new(labels);

        Counter { pass, labels, source: sources.stored().clone(), sources, buffers }
    }

    pub(super) fn add(&mut self, rows: &Rows, table: &mut Table) {
        if rows.selected.is_empty() {
            return;
        }

        let (service, is_derived) = self.sources.service(&rows.service);
        service.clone_into(&mut self.source.service.name);
        table.derived.extend(is_derived.then(|| service.to_owned()));

        let detail: Detail = self.pass.detail;
        let mut writer = table.source(&self.source);
        self.add_messages(rows, &mut writer);

        if detail == Detail::Fields {
            self.add_labels(rows.selected.len() as u64, &mut writer);
            for (name, values) in &rows.fields {
                let label = name.strip_suffix("_extracted").unwrap_or(name);

                if self.labels.iter().all(|(name, _)| *name != label) {
                    self.add_field(name, values, &rows.selected, &mut writer);
                }
            }
        }
    }

    fn add_messages(&mut self, rows: &Rows, writer: &mut SourceWriter<'_>) {
        let Pass { period, buckets, detail, .. } = self.pass;
        let codes = rows.messages.codes();
        self.buffers.messages.resize_with(rows.messages.distinct() as usize + 1, Counts::default);

        // From the last row on, so that the intervals of a message are allocated once.
        let (mut bucket, mut bucket_start) = (0, i64::MAX);
        for &row in rows.selected.iter().rev() {
            let time: i64 = rows.timestamps[row];
            if time <= bucket_start {
                bucket = period.bucket(time, buckets);
                bucket_start = period.bucket_start(bucket, buckets);
            }

            let counts = &mut self.buffers.messages[codes[row] as usize];
            if counts.lines == 0 {
                counts.last = time;
                self.buffers.used.push(codes[row]);
            }

            let level = level_bit(rows.level(row));
            counts.lines += 1;
            counts.errors += u64::from(level > WARN_BIT);
            counts.levels |= level;
            counts.first = time;
            counts.buckets.add_line(bucket);
        }

        for code in self.buffers.used.drain(..).rev() {
            let counts = std::mem::take(&mut self.buffers.messages[code as usize]);

            writer.counts.total.add(&counts);
            if code > 0 && detail != Detail::Lines {
                writer.message(rows.messages.text(code, &mut self.buffers.text), counts);
            }
        }
    }

    fn add_labels(&self, lines: u64, writer: &mut SourceWriter<'_>) {
        let known = [SERVICE_LABEL, SITE_LABEL, FORWARDED_LABEL, &self.source.service.host_label];

        for (name, value) in self.labels {
            let is_source = known.contains(name) || *value == self.source.service.name;

            if !is_source && is_comparable(name) && value.len() <= VALUE_BYTES_MAX {
                writer.field(Scale::Label, name, |field| {
                    field.lines += lines;
                    field.add_value(value, lines);
                });
            }
        }
    }

    fn add_field(&mut self, name: &str, values: &Values, selected: &[usize], writer: &mut SourceWriter<'_>) {
        let codes: &[u32] = values.codes();
        let Buffers { lines, values: used, .. } = self.buffers;
        lines.resize(lines.len().max(values.distinct() as usize + 1), 0);
        used.clear();

        for code in selected.iter().map(|row| codes[*row]).filter(|code| *code > 0) {
            used.extend((lines[code as usize] == 0).then_some((code, 0)));
            lines[code as usize] += 1;
        }
        used.iter_mut().for_each(|(code, own)| *own = std::mem::take(&mut lines[*code as usize]));
        if used.is_empty() {
            return;
        }

        if !is_identifier(name) {
            self.take_numbers(name, values, writer);
        }

        let lines: u64 = self.buffers.values.iter().map(|(_, lines)| lines).sum();
        if lines == 0 {
            return;
        }

        let is_varied =
            self.buffers.values.iter().filter(|(_, lines)| *lines > 0).count() as u64 > FREQUENT_ONE_IN;
        let lines_min = if is_varied { lines / FREQUENT_ONE_IN + 1 } else { 1 };
        writer.field(Scale::Text, name, |field| {
            field.lines += lines;

            for (code, lines) in self.buffers.values.iter().filter(|(_, lines)| *lines >= lines_min) {
                let text = values.text(*code, &mut self.buffers.text);
                if (1..=VALUE_BYTES_MAX).contains(&text.len()) && timestamp::length(text.as_bytes()).is_none()
                {
                    field.add_value(text, *lines);
                }
            }
        });
    }

    /// Counts the numbers and durations of the current field, and removes them from its values.
    fn take_numbers(&mut self, name: &str, values: &Values, writer: &mut SourceWriter<'_>) {
        let mut scales = [[(0, 0.0); RANGES]; 2];
        let mut first: Vec<(u32, u64)> = Vec::new();

        for (code, lines) in &mut self.buffers.values {
            let code: u32 = *code;
            let number = values.number(code).map(|number| (number, false));
            let Some((number, has_unit)) =
                number.or_else(|| quantity(values.text(code, &mut self.buffers.text)))
            else {
                continue;
            };

            if !has_unit && first.len() <= FEW_NUMBERS_MAX {
                first.push((code, *lines));
            }

            let range = &mut scales[usize::from(has_unit)][range_of(number)];
            range.1 += number * *lines as f64;
            range.0 += std::mem::take(lines);
        }

        for (scale, ranges) in [Scale::Number, Scale::Duration].into_iter().zip(&scales) {
            let lines: u64 = ranges.iter().map(|range| range.0).sum();

            if lines > 0 {
                writer.field(scale, name, |field| {
                    field.lines += lines;
                    (0..)
                        .zip(ranges)
                        .filter(|(_, range)| range.0 > 0)
                        .for_each(|(at, range)| field.add_range(at, *range));

                    if scale == Scale::Number && first.len() <= FEW_NUMBERS_MAX {
                        for (code, lines) in &first {
                            let text: &str = values.text(*code, &mut self.buffers.text);
                            if field.values.len() <= FEW_NUMBERS_MAX && text.len() <= VALUE_BYTES_MAX {
                                field.add_value(text, *lines);
                            }
                        }
                    }
                });
            }
        }
    }
}

/// A number or a duration in seconds, and whether it is a duration.
fn quantity(text: &str) -> Option<(f64, bool)> {
    match text.as_bytes() {
        [b'0'..=b'9', .., b's' | b'm' | b'h'] => Some((parse_duration(text).ok()? as f64 / 1e9, true)),
        [b'0'..=b'9' | b'-', ..] => {
            Some((text.parse().ok().filter(|number: &f64| number.is_finite())?, false))
        }
        _ => None,
    }
}

fn level_bit(level: &str) -> u8 {
    match level {
        "trace" => 1,
        "debug" => 1 << 1,
        "info" => 1 << 2,
        "warn" => WARN_BIT,
        "error" => 1 << 4,
        "critical" => 1 << 5,
        "fatal" => 1 << 6,
        _ => 0,
    }
}
