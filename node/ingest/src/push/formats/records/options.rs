//! How the records of one request are mapped to entries: the protocol's defaults and the parameters of the URL.

use std::sync::Arc;

use grapevine_pipeline::clock::Stamps;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::push::error::PushError;
use crate::push::labeling::host::HostLimit;
use crate::push::labeling::metadata::normal_name;

/// Maximum number of `labels` and `label` parameters. It is well above the number of labels that a stream may have by
/// default.
const LABELS_MAX: usize = 64;

/// The labels that records can have without any parameter. The constants below are their positions.
const DEFAULT_LABELS: [&str; 6] = ["job", "host", "service_name", "channel", "index", "sourcetype"];
const JOB: usize = 0;
pub(super) const HOST: usize = 1;
pub(super) const SERVICE_NAME: usize = 2;
pub(super) const CHANNEL: usize = 3;
pub(super) const INDEX: usize = 4;
pub(super) const SOURCETYPE: usize = 5;

/// The protocol that records arrive in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    JsonLines,
    Elasticsearch,
    /// Splunk HEC, where each document is an envelope around an event.
    SplunkEvents,
    /// Splunk HEC without envelopes.
    SplunkRaw,
}

impl Protocol {
    pub(super) fn name(self) -> &'static str {
        match self {
            Protocol::JsonLines => "jsonl",
            Protocol::Elasticsearch => "elasticsearch",
            Protocol::SplunkEvents | Protocol::SplunkRaw => "splunk",
        }
    }
}

/// A label that records may have.
#[derive(Debug)]
pub(super) struct Label {
    pub(super) name: String,
    /// The value for records that have none.
    pub(super) default: Option<String>,
    /// Whether the default applies to all records.
    pub(super) is_constant: bool,
}

/// The mapping of one request.
#[derive(Debug)]
pub struct Options {
    pub(super) protocol: Protocol,
    pub(super) labels: Vec<Label>,
    /// The fields that the sender has named as labels, with their positions in `labels`. `None` selects the default fields.
    pub(super) label_fields: Option<Vec<(String, usize)>>,
    pub(super) message_field: Option<String>,
    pub(super) time_field: Option<String>,
    /// Splunk's `source` for records that have none.
    pub(super) source: Option<String>,
    /// Splunk's `time` for records that have none.
    pub(super) time: Option<String>,
    /// Splunk's `auto_extract_timestamp`: records without a time get the one in their text.
    pub(super) extracts_time: bool,
    /// A hash of the parameters that tell requests with the same body and streams apart.
    pub(super) hash: u64,
    /// Keeps the arrival times of concurrent requests apart.
    pub(super) arrivals: Arc<Stamps>,
    /// Whether the label `host` is a guess. Otherwise the sender needs it, and any value is used.
    pub guesses_host: bool,
    /// Limits the values of a guessed label `host`.
    pub host_limit: Option<Box<dyn HostLimit>>,
}

impl Options {
    /// Reads the parameters of a URL. Unknown parameters are ignored, because clients add their own.
    ///
    /// # Errors
    /// A parameter is invalid.
    pub fn new(
        protocol: Protocol,
        parameters: &[(String, String)],
        arrivals: Arc<Stamps>,
    ) -> Result<Self, PushError> {
        let label = |name: &str| Label { name: name.to_owned(), default: None, is_constant: false };
        let mut options = Options {
            protocol,
            labels: DEFAULT_LABELS.map(label).into(),
            label_fields: None,
            message_field: None,
            time_field: None,
            source: None,
            time: None,
            extracts_time: false,
            hash: parameters
                .iter()
                .filter(|(name, _)| name == "source")
                .fold(0, |hash, (_, value)| xxh3_64_with_seed(value.as_bytes(), hash)),
            arrivals,
            guesses_host: true,
            host_limit: None,
        };
        let (job, is_splunk) = match protocol {
            Protocol::JsonLines => ("jsonl", false),
            Protocol::Elasticsearch => ("elasticsearch", false),
            Protocol::SplunkEvents | Protocol::SplunkRaw => ("splunk", true),
        };
        options.labels[JOB].default = Some(job.to_owned());
        for (name, value) in parameters {
            let given = || Some(value.clone()).filter(|value| !value.is_empty());
            match name.as_str() {
                "labels" => options.add_label_fields(value)?,
                "label" => options.add_constant(value)?,
                "message_field" => options.message_field = given(),
                "time_field" => options.time_field = given(),
                "source" if is_splunk => options.source = given(),
                "auto_extract_timestamp" if is_splunk => {
                    options.extracts_time = value == "1" || value.eq_ignore_ascii_case("true")
                }
                "time" if is_splunk => options.time = given(),
                "host" | "index" | "sourcetype" if is_splunk => {
                    let at = options.position(name)?;
                    options.labels[at].default = options.labels[at].default.take().or_else(given);
                }
                _ => {}
            }
        }
        Ok(options)
    }

    fn add_label_fields(&mut self, list: &str) -> Result<(), PushError> {
        let mut fields = self.label_fields.take().unwrap_or_default();
        for field in list.split(',').map(str::trim).filter(|field| !field.is_empty()) {
            if fields.len() == LABELS_MAX {
                return Err(too_many_labels());
            }
            fields.push((field.to_owned(), self.position(field)?));
        }
        self.label_fields = Some(fields);
        self.guesses_host = false;
        Ok(())
    }

    fn add_constant(&mut self, pair: &str) -> Result<(), PushError> {
        let parts = pair.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
        let Some((name, value)) = parts else {
            return Err(PushError::invalid(format!(
                "invalid parameter `label={pair}`; use `label=NAME=VALUE` for a constant label, or `labels=FIELD,FIELD` \
                 to turn fields into labels"
            )));
        };
        let at = self.position(name)?;
        (self.labels[at].default, self.labels[at].is_constant) = (Some(value.to_owned()), true);
        Ok(())
    }

    /// The position of a label, which is added if it is new.
    fn position(&mut self, name: &str) -> Result<usize, PushError> {
        let name = normal_name(name);
        if let Some(at) = self.labels.iter().position(|label| label.name == name) {
            return Ok(at);
        }
        if self.labels.len() == DEFAULT_LABELS.len() + LABELS_MAX {
            return Err(too_many_labels());
        }
        self.labels.push(Label { name: name.into_owned(), default: None, is_constant: false });
        Ok(self.labels.len() - 1)
    }
}

fn too_many_labels() -> PushError {
    PushError::invalid(format!("the URL names more than {LABELS_MAX} labels; name fewer"))
}
