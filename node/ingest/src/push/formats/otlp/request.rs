//! Iterates over an OTLP request, and decodes one resource, scope or record at a time.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;

use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer, Error, SeqAccess, Visitor};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::record::Mapping;
use super::{lenient, names, parts};
use crate::push::error::{ErrorCode, PushError};
use crate::push::formats::wire::{Value, Wire};

/// Maximum size of one resource, scope or record. While it is being mapped, its decoded form can take about thirty
/// times as much memory.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

fn check_size(bytes: usize) -> Result<(), PushError> {
    if bytes > MESSAGE_BYTES_MAX {
        let text =
            format!("a log record or resource of {bytes} bytes is too large: at most {MESSAGE_BYTES_MAX}");
        return Err(PushError::new(ErrorCode::TooLarge, text));
    }
    Ok(())
}

/// Reads an `ExportLogsServiceRequest { resource_logs = 1 }`.
pub(super) fn protobuf(body: &[u8], mapping: &mut Mapping<'_>) -> Result<(), PushError> {
    for_each(body, 0..body.len(), 1, |logs| resource_logs(body, logs, mapping))
}

/// Reads `ResourceLogs { resource = 1, scope_logs = 2 }`. The resource may come last, so it is located first.
fn resource_logs(body: &[u8], within: Range<usize>, mapping: &mut Mapping<'_>) -> Result<(), PushError> {
    let mut resource = Resource::default();
    for_each(body, within.clone(), 1, |part| message(&body[part], &mut resource))?;
    mapping.resource(&resource)?;
    for_each(body, within, 2, |logs| scope_logs(body, logs, mapping))?;
    mapping.end_resource()
}

/// `ScopeLogs { scope = 1, log_records = 2 }`.
fn scope_logs(body: &[u8], within: Range<usize>, mapping: &mut Mapping<'_>) -> Result<(), PushError> {
    let mut scope = InstrumentationScope::default();
    for_each(body, within.clone(), 1, |part| message(&body[part], &mut scope))?;
    mapping.scope(&scope)?;
    for_each(body, within, 2, |part| {
        let mut record = LogRecord::default();
        message(&body[part], &mut record)?;
        mapping.record(&record)
    })
}

fn message<M: Message>(bytes: &[u8], into: &mut M) -> Result<(), PushError> {
    check_size(bytes.len())?;
    into.merge(bytes).map_err(|error| PushError::invalid(format!("proto: {error}")))
}

/// Calls `each` with the byte range of every length-delimited field that has this number.
fn for_each(
    body: &[u8],
    within: Range<usize>,
    number: u64,
    mut each: impl FnMut(Range<usize>) -> Result<(), PushError>,
) -> Result<(), PushError> {
    let mut wire = Wire::part(body, within);
    while let Some(field) = wire.field()? {
        if let Value::Bytes(part) = field.value
            && field.number == number
        {
            each(part)?;
        }
    }
    Ok(())
}

/// The field names of a request. The current name comes first, followed by those from schemas before 2022.
const RESOURCE_LOGS: &[&str] = &["resourceLogs"];
const RESOURCE: &[&str] = &["resource"];
const SCOPE_LOGS: &[&str] = &["scopeLogs", "instrumentationLibraryLogs"];
const SCOPE: &[&str] = &["scope", "instrumentationLibrary"];
const LOG_RECORDS: &[&str] = &["logRecords", "logs"];

/// Reads the JSON form of a request. Each level keeps the next one as raw text.
pub(super) fn json(body: &[u8], mapping: &mut Mapping<'_>) -> Result<(), PushError> {
    let body =
        std::str::from_utf8(body).map_err(|error| PushError::invalid(format!("invalid JSON: {error}")))?;
    // Some senders put several requests into one body.
    let mut requests = serde_json::Deserializer::from_str(body).into_iter::<&RawValue>().peekable();
    if !body.trim_end().contains('\n') || !matches!(requests.peek(), Some(Ok(_))) {
        return json_request(body, mapping);
    }
    requests.try_for_each(|request| json_request(request.map_err(|error| invalid(&error))?.get(), mapping))
}

fn json_request(body: &str, mapping: &mut Mapping<'_>) -> Result<(), PushError> {
    let ([logs], lost) = parts::parts(body, [RESOURCE_LOGS])?;
    if let Some(lost) = lost {
        return Err(PushError::new(ErrorCode::NoStreams, format!("{}: {lost}", PushError::no_streams())));
    }
    for_each_item(logs, |logs| {
        let [resource, logs] = checked_parts(logs, [RESOURCE, SCOPE_LOGS])?;
        let resource = match resource {
            None => Resource::default(),
            Some(text) => {
                let resource: Resource = small_part(text)?;
                check_names(text, have_values(&resource.attributes))?;
                resource
            }
        };
        mapping.resource(&resource)?;
        for_each_item(logs, |logs| {
            let [scope, records] = checked_parts(logs, [SCOPE, LOG_RECORDS])?;
            mapping.scope(&scope.map_or_else(|| Ok(InstrumentationScope::default()), small_part)?)?;
            for_each_item(records, |text| {
                let record: LogRecord = small_part(text)?;
                check_names(text, is_whole(&record))?;
                mapping.record(&record)
            })
        })?;
        mapping.end_resource()
    })
}

/// Returns the parts of an object, and fails if data in an unknown field would be lost.
fn checked_parts<'a, const N: usize>(
    text: &'a RawValue,
    names: [&'static [&'static str]; N],
) -> Result<[Option<&'a RawValue>; N], PushError> {
    match parts::parts(text.get(), names)? {
        (parts, None) => Ok(parts),
        (_, Some(lost)) => Err(PushError::invalid(lost)),
    }
}

/// Whether a record has all the usual fields, so that no data can have been lost.
fn is_whole(record: &LogRecord) -> bool {
    let has_time = record.time_unix_nano > 0 || record.observed_time_unix_nano > 0;
    has_time && has_value(&record.body) && have_values(&record.attributes)
}

fn have_values(attributes: &[KeyValue]) -> bool {
    !attributes.is_empty() && attributes.iter().all(|attribute| has_value(&attribute.value))
}

fn has_value(value: &Option<AnyValue>) -> bool {
    value.as_ref().is_some_and(|value| value.value.is_some())
}

/// Rejects an object that is missing a field and has an unknown field with a similar name.
fn check_names(text: &RawValue, is_whole: bool) -> Result<(), PushError> {
    if is_whole {
        return Ok(());
    }
    match names::misspelt(&part::<Json>(text)?) {
        None => Ok(()),
        Some((written, meant)) => {
            Err(PushError::invalid(format!("unknown field `{written}`; did you mean `{meant}`?")))
        }
    }
}

/// Calls `each` with the raw text of each array item, without collecting the items.
fn for_each_item<'a>(
    array: Option<&'a RawValue>,
    each: impl FnMut(&'a RawValue) -> Result<(), PushError>,
) -> Result<(), PushError> {
    let Some(array) = array else { return Ok(()) };
    let mut items = Items { each, refused: None, text: PhantomData };
    let read = serde_json::Deserializer::from_str(array.get()).deserialize_seq(&mut items);
    match (items.refused, read) {
        (Some(refused), _) => Err(refused),
        (None, Err(error)) => Err(invalid(&error)),
        (None, Ok(())) => Ok(()),
    }
}

struct Items<'a, F> {
    each: F,
    /// The error from `each`, which a serde error cannot carry.
    refused: Option<PushError>,
    text: PhantomData<&'a RawValue>,
}

impl<'a, F: FnMut(&'a RawValue) -> Result<(), PushError>> Visitor<'a> for &mut Items<'a, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<S: SeqAccess<'a>>(self, mut items: S) -> Result<(), S::Error> {
        while let Some(item) = items.next_element::<&RawValue>()? {
            if item.get() == "null" {
                continue;
            }
            if let Err(refused) = (self.each)(item) {
                self.refused = Some(refused);
                return Err(S::Error::custom("refused"));
            }
        }
        Ok(())
    }
}

fn part<'a, T: Deserialize<'a>>(text: &'a RawValue) -> Result<T, PushError> {
    object(text.get())
}

/// Deserializes an object. Arrays are rejected, although derived deserializers would read them as fields in order.
fn object<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, PushError> {
    if text.starts_with('[') {
        return Err(PushError::invalid("invalid JSON: expected an object, found an array"));
    }
    serde_json::from_str(text).map_err(|error| invalid(&error))
}

fn small_part<T: DeserializeOwned>(text: &RawValue) -> Result<T, PushError> {
    check_size(text.get().len())?;
    if !names::may_need_normalizing(text.get())
        && let Ok(read) = part(text)
    {
        return Ok(read);
    }
    // The generated deserializers require every field, in its standard form.
    let mut value: Json = part(text)?;
    names::normalize_names(&mut value);
    lenient::complete(&mut value);
    T::deserialize(value).map_err(|error| invalid(&error))
}

pub(super) fn invalid(error: &serde_json::Error) -> PushError {
    PushError::invalid(format!("invalid JSON: {error}"))
}
