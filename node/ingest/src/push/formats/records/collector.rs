//! Maps each record of a request to an entry, and builds the batch.

use std::ops::Range;

use bytes::Bytes;
use grapevine_base::config::limits::soft::SoftLimit;
use grapevine_logql::severity::Severity;
use grapevine_pipeline::syslog::names::TOO_MANY_NAMES;
use grapevine_pipeline::syslog::record::IMPOSSIBLE_TIMESTAMP;
use grapevine_pipeline::timestamp;
use jiff::tz::TimeZone;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Order;
use super::document::{Document, Field, Scanner};
use super::host::confidence;
use super::layout::{Layout, SUFFIX_BYTES_MAX};
use super::names::{NameId, Names};
use super::options::{HOST, INDEX, Options, SERVICE_NAME, SOURCETYPE};
use super::roles::Role;
use super::streams::Streams;
use crate::push::batch::origin::{CHOSEN_LABELS, Identity, Origin};
use crate::push::batch::{BatchBuilder, PushBatch, Span};
use crate::push::error::PushError;
use crate::push::formats::json::reader::Reader;
use crate::push::labeling::host::Confidence;
use crate::push::request::Context;

/// Arrival times run ahead of the clock by at most this many nanoseconds. They are further ahead only after the clock was
/// set back.
const ARRIVAL_LEAD_MAX: i64 = 1_000_000_000;

/// An entry that is not in the batch yet, because the batch needs entries in the order of their streams.
#[derive(Debug)]
struct Pending {
    /// The position of its record in the request.
    record: u32,
    stream: u32,
    /// `None` stands for the arrival time.
    timestamp: Option<i64>,
    line: Span,
    metadata: Range<usize>,
    /// Its JSON document, or an empty span.
    document: Span,
}

/// The text and the metadata of an entry, from the most to the least convenient form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// The line is the message, and the other fields are metadata.
    Message,
    /// The line is Splunk's event as JSON, and the fields of the envelope are metadata.
    Event,
    /// The line is the whole record.
    Whole,
}

/// The names of metadata that the collector adds.
#[derive(Debug)]
struct AddedNames {
    level: NameId,
    detected_level: NameId,
    event_id: NameId,
}

/// Collects the records of one request.
#[derive(Debug)]
pub(crate) struct Collector<'a> {
    options: &'a Options,
    context: &'a Context<'a>,
    builder: BatchBuilder,
    names: Names,
    added: AddedNames,
    levels: Vec<Span>,
    streams: Streams,
    layout: Layout,
    document: Document,
    /// The value of each label for records that have none.
    defaults: Vec<Span>,
    /// Metadata for the next records that is not in their documents.
    extras: Vec<Field>,
    /// The timestamp of records that have none.
    time: Option<i64>,
    /// The stream of lines of text, once it is known and if they have no metadata. They then need no mapping.
    text_stream: Option<u32>,
    pending: Vec<Pending>,
    pub(in crate::push) origin: Origin,
    /// The number of records that have an event of Splunk which is not blank.
    events: usize,
    /// Buffers for the current record.
    labels: Vec<Span>,
    metadata: Vec<Field>,
}

impl<'a> Collector<'a> {
    /// Creates a collector for a body, which must be UTF-8.
    pub(in crate::push) fn new(
        body: &Bytes,
        options: &'a Options,
        context: &'a Context<'a>,
    ) -> Result<Self, PushError> {
        let (mut builder, mut names) = (BatchBuilder::new(body.clone()), Names::default());
        let added = AddedNames {
            level: names.constant("level", &mut builder)?,
            detected_level: names.constant("detected_level", &mut builder)?,
            event_id: names.constant("event_id", &mut builder)?,
        };
        let mut extras = Vec::new();
        if let Some(source) = &options.source {
            extras.push((names.constant("source", &mut builder)?, builder.add_text(source.as_bytes())?));
        }
        let mut add = |text: &str| builder.add_text(text.as_bytes());
        let levels = Severity::ALL.map(Severity::name).into_iter().map(&mut add).collect::<Result<_, _>>()?;
        let defaults = options.labels.iter().map(|label| add(label.default.as_deref().unwrap_or_default()));
        let defaults = defaults.collect::<Result<_, _>>()?;
        let is_chosen = |name: &&str| {
            options.label_fields.is_none()
                && options.labels.iter().any(|label| label.name == *name && !label.is_constant)
        };
        let origin = Origin {
            protocol: Some(options.protocol.name()),
            identity: Identity::Request(xxh3_64_with_seed(body, options.hash)),
            always_fitted: &[SoftLimit::FutureTime, SoftLimit::MetadataCount, SoftLimit::MetadataSize],
            chosen_labels: CHOSEN_LABELS.into_iter().filter(is_chosen).collect(),
            ..Origin::default()
        };
        Ok(Collector {
            origin,
            options,
            context,
            builder,
            names,
            added,
            levels,
            streams: Streams::default(),
            layout: Layout::default(),
            document: Document::default(),
            defaults,
            extras,
            time: options
                .time
                .as_ref()
                .and_then(|time| timestamp::of_value(time.as_bytes(), context.now, &TimeZone::UTC)),
            text_stream: None,
            pending: Vec::new(),
            events: 0,
            labels: Vec::new(),
            metadata: Vec::new(),
        })
    }

    /// Adds text that is not in the body.
    pub(in crate::push) fn add_text(&mut self, text: &[u8]) -> Result<Span, PushError> {
        self.builder.add_text(text)
    }

    /// Adds a name for [`Self::set_origin`].
    pub(in crate::push) fn add_name(&mut self, name: &str) -> Result<NameId, PushError> {
        self.names.constant(name, &mut self.builder)
    }

    /// Sets the label `index` and further metadata for the next records. Empty values are left out.
    pub(in crate::push) fn set_origin(&mut self, index: Span, metadata: &[Field]) {
        if !self.options.labels[INDEX].is_constant {
            self.defaults[INDEX] = index;
        }
        self.text_stream = None;
        self.extras.clear();
        self.extras.extend(metadata.iter().filter(|(_, value)| !value.is_empty()));
    }

    /// Scans a JSON object, which [`Self::add_document`] can then add.
    pub(super) fn scan(&mut self, json: &mut Reader<'_>) -> Result<(), PushError> {
        self.document.clear(self.options);
        let Collector { document, names, builder, options, context, .. } = self;
        Scanner { document, names, builder, options, context }.object(json, 0).map(drop)
    }

    /// Adds the document that was just scanned, given its position in the body.
    pub(super) fn add_document(&mut self, json: Range<usize>) -> Result<(), PushError> {
        let whole = Span::new(json.start, json.end);
        let event = self.document.event.filter(|event| self.builder.text(*event).starts_with(b"{"));
        self.add(whole, event.unwrap_or(whole))
    }

    /// Adds a line of text.
    pub(super) fn add_line(&mut self, line: Span) -> Result<(), PushError> {
        if let Some(stream) = self.text_stream {
            self.builder.check_entries(self.pending.len() + 1)?;
            let record = self.pending.len() as u32;
            self.pending.push(Pending {
                record,
                stream,
                timestamp: self.time,
                line,
                metadata: 0..0,
                document: Span::default(),
            });
            return Ok(());
        }
        self.document.clear(self.options);
        self.add(line, Span::default())?;
        self.text_stream = self
            .pending
            .last()
            .map(|entry| entry.stream)
            .filter(|_| self.extras.is_empty() && !self.options.extracts_time);
        Ok(())
    }

    fn add(&mut self, whole: Span, document: Span) -> Result<(), PushError> {
        self.builder.check_entries(self.pending.len() + 1)?;
        self.check_host();
        let (record, stream) = (self.pending.len() as u32, self.stream()? as u32);
        let is_event = |event: Span| !matches!(self.builder.text(event), b"\"\"" | b"null");
        self.events += usize::from(self.document.event.is_some_and(is_event));
        let (line, start) = (self.choose_form(whole), self.builder.metadata_mark());
        let timestamp = self.timestamp(line);
        if timestamp.is_none() && self.document.has_unusable_time {
            self.origin.count(IMPOSSIBLE_TIMESTAMP, 1);
        }
        self.layout.write(&self.metadata, &self.names, &mut self.builder)?;
        let metadata = start..self.builder.metadata_mark();
        self.pending.push(Pending { record, stream, timestamp, line, metadata, document });
        Ok(())
    }

    fn timestamp(&self, line: Span) -> Option<i64> {
        self.document.chosen(Role::Time).map(|time| time.parsed).or(self.time).or_else(|| {
            let text = self.options.extracts_time.then(|| self.builder.text(line))?;
            timestamp::of_text(text, self.context.now, &TimeZone::UTC)
                .filter(|time| *time <= self.context.newest_time())
        })
    }

    /// Keeps the guessed host as an ordinary field if it is a visitor, or if the sender has too many.
    fn check_host(&mut self) {
        let Some(chosen) = self.document.chosen(Role::Label(HOST)).filter(|_| self.options.guesses_host)
        else {
            return;
        };
        let field = self.names.get(chosen.name);
        let host = String::from_utf8_lossy(self.builder.text(chosen.value));

        let confidence = confidence(field, &host, &self.document, &self.names);
        let limit = self.options.host_limit.as_ref();
        let has_room =
            limit.is_none_or(|limit| limit.admit(&String::from_utf8_lossy(field.sent()), &host, confidence));

        if !has_room {
            self.origin.count(TOO_MANY_NAMES, 1);
        }
        if !has_room || confidence == Confidence::Visitor {
            self.document.release(Role::Label(HOST));
        }
    }

    fn stream(&mut self) -> Result<usize, PushError> {
        let value = |(at, default): (usize, &Span)| {
            self.document.chosen(Role::Label(at)).map_or(*default, |chosen| chosen.value)
        };
        self.labels.clear();
        self.labels.extend(self.defaults.iter().enumerate().map(value));
        let derives_service =
            self.options.label_fields.is_none() && !self.context.limits.discover_service_name.is_empty();
        if derives_service {
            let sources = [SERVICE_NAME, SOURCETYPE, INDEX].map(|at| self.labels[at]);
            self.labels[SERVICE_NAME] =
                sources.into_iter().find(|value| !value.is_empty()).unwrap_or_default();
        }
        self.streams.find(&self.labels, &self.builder, self.options, self.context)
    }

    /// Returns the line of the first form that the limits allow, and leaves its metadata in `self.metadata`.
    fn choose_form(&mut self, whole: Span) -> Span {
        let is_complete = !self.document.is_incomplete;
        let forms = [
            (
                Form::Message,
                self.document.chosen(Role::Message).map(|message| message.value).filter(|_| is_complete),
            ),
            (Form::Event, self.document.event.filter(|_| is_complete)),
            (Form::Whole, Some(whole)),
        ];
        for (form, line) in forms {
            let Some(line) = line else { continue };
            self.list_metadata(form);
            if self.metadata_fits() {
                return line;
            }
        }
        self.metadata.clear();
        whole
    }

    fn list_metadata(&mut self, form: Form) {
        let Collector { document, names, metadata, builder, context, .. } = self;
        metadata.clear();
        for (at, field) in document.fields.iter().enumerate().filter(|_| form != Form::Whole) {
            let name = names.get(field.0);
            let is_stored_elsewhere = match name.role {
                // In the other form, the only message in the envelope is the event, which is the line.
                Some((Role::Message, _)) if form == Form::Event => true,
                // Logstash copies each line to this field.
                None if name.sent() == b"event.original" => document
                    .chosen(Role::Message)
                    .is_some_and(|line| builder.text(line.value) == builder.text(field.1)),
                Some((Role::Level | Role::EventId, _)) | None => false,
                // A time in the future is replaced later, and may mean something else, such as a due date.
                Some((Role::Time, _)) => document
                    .chosen(Role::Time)
                    .is_some_and(|chosen| chosen.at == at && chosen.parsed <= context.newest_time()),
                Some((role, _)) => document.chosen(role).is_some_and(|chosen| chosen.at == at),
            };
            if !is_stored_elsewhere && (form == Form::Message || name.is_envelope) {
                metadata.push(*field);
            }
        }
        if let Some(level) = self.document.chosen(Role::Level) {
            let value = self.levels[level.parsed as usize];
            // The sender's own `level` stays as it is, even if it is a number or another spelling.
            match self.metadata_value(self.added.level) {
                None => self.metadata.push((self.added.level, value)),
                Some(own) if own.eq_ignore_ascii_case(self.builder.text(value)) => {}
                Some(_) => self.add_default((self.added.detected_level, value)),
            }
        }
        if let Some(id) = self.document.chosen(Role::EventId) {
            self.add_default((self.added.event_id, id.value));
        }
        for at in 0..self.extras.len() {
            self.add_default(self.extras[at]);
        }
    }

    /// Adds a pair to the metadata, unless the document has a field with its name.
    fn add_default(&mut self, field: Field) {
        if self.metadata_value(field.0).is_none() {
            self.metadata.push(field);
        }
    }

    fn metadata_value(&self, name: NameId) -> Option<&[u8]> {
        let wanted = self.builder.text(self.names.get(name).normal);
        let is_wanted = |name: Span| name.len() == wanted.len() && self.builder.text(name) == wanted;
        let found = self.metadata.iter().find(|(id, _)| is_wanted(self.names.get(*id).normal));
        found.map(|(_, value)| self.builder.text(*value))
    }

    fn metadata_fits(&self) -> bool {
        let (limits, within) =
            (self.context.limits, |value: usize, limit: usize| limit == 0 || value <= limit);
        let size = |(id, value): &Field| self.names.get(*id).normal.len() + SUFFIX_BYTES_MAX + value.len();
        self.metadata.is_empty()
            || limits.allow_structured_metadata
                && within(self.metadata.len(), limits.max_structured_metadata_entries_count)
                && within(self.metadata.iter().map(size).sum(), limits.max_structured_metadata_size.bytes())
    }

    /// Builds the batch, which is empty if there were no records.
    pub(in crate::push) fn finish(mut self) -> Result<(PushBatch, Order), PushError> {
        self.stamp_arrivals();
        let Collector { mut builder, mut pending, streams, events, mut origin, names, .. } = self;
        pending.sort_unstable_by_key(|entry| (entry.stream, entry.timestamp, entry.record));
        builder.expect_entries(pending.len());
        for entries in pending.chunk_by(|a, b| a.stream == b.stream) {
            for entry in entries {
                builder.entry_with(
                    entry.timestamp.unwrap_or_default(),
                    entry.line,
                    entry.metadata.clone(),
                )?;
            }
            builder.stream(streams.named[entries[0].stream as usize].clone())?;
        }
        builder.times_are_exact();
        origin.documents = pending.iter().map(|entry| entry.document).collect();
        origin.paths = names.paths(&builder);
        Ok((
            PushBatch { origin: Box::new(origin), ..builder.finish_any() },
            Order {
                records: pending.iter().map(|entry| entry.record).collect(),
                without_event: pending.len() - events,
            },
        ))
    }

    /// Gives consecutive timestamps to the entries that have none, which keeps their order and their repetitions.
    fn stamp_arrivals(&mut self) {
        let count = self.pending.iter().filter(|entry| entry.timestamp.is_none()).count();
        if count == 0 {
            return;
        }
        let (now, first) = (self.context.now, self.options.arrivals.take(self.context.now, count));
        let first = if first.saturating_sub(now) > ARRIVAL_LEAD_MAX { now } else { first };
        self.origin.arrivals = first..first.saturating_add(count as i64);
        for (entry, later) in self.pending.iter_mut().filter(|entry| entry.timestamp.is_none()).zip(0..) {
            entry.timestamp = Some(first.saturating_add(later));
        }
    }
}
