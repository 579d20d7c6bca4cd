//! The well-known fields: which one holds the message, the timestamp, the level or a label.
//!
//! Each list is in order of priority. A name with dots matches both a nested field and a key that contains dots.

use grapevine_logql::formats::MESSAGE_FIELDS;
use grapevine_logql::severity;
use grapevine_pipeline::timestamp;

use super::options::{CHANNEL, HOST, INDEX, Options, Protocol, SERVICE_NAME, SOURCETYPE};

const EVENT_ID_FIELDS: [&str; 3] = ["winlog.event_id", "System.EventID", "EventID"];
/// The computer of a Windows event comes first, because `host.name` may be the collector of forwarded events.
const HOST_FIELDS: [&str; 13] = [
    "winlog.computer_name",
    "System.Computer",
    "Computer",
    "host.name",
    "host.hostname",
    "hostname",
    "host",
    "HOST",
    "_HOSTNAME",
    "fromhost",
    "resource.attributes.host.name",
    "Resource.host.name",
    "Hostname",
];
const SERVICE_FIELDS: [&str; 11] = [
    "service_name",
    "service.name",
    "service",
    "app",
    "application",
    "kubernetes.container.name",
    "kubernetes.container_name",
    "programname",
    "PROGRAM",
    "resource.attributes.service.name",
    "Resource.service.name",
];
const CHANNEL_FIELDS: [&str; 3] = ["winlog.channel", "System.Channel", "Channel"];

/// What a field means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Message,
    Time,
    Level,
    /// The ID of a Windows event.
    EventId,
    /// The label at this position of [`Options::labels`].
    Label(usize),
}

impl Role {
    /// The number of roles that are not labels.
    pub(super) const FIXED: usize = 4;

    /// A position that is different for each role.
    pub(super) fn index(self) -> usize {
        match self {
            Role::Message => 0,
            Role::Time => 1,
            Role::Level => 2,
            Role::EventId => 3,
            Role::Label(at) => Self::FIXED + at,
        }
    }
}

/// The meaning of a field's path.
#[derive(Clone, Copy, Debug)]
pub(super) struct Meaning<'a> {
    /// The path without the prefix of Splunk's envelope.
    pub(super) name: &'a str,
    /// Whether the field is in Splunk's envelope and not in its event.
    pub(super) is_envelope: bool,
    /// The role and its rank. Of the fields that have a role, the one with the lowest rank fills it.
    pub(super) role: Option<(Role, usize)>,
}

/// Looks up the path of a field.
pub(super) fn meaning<'a>(path: &'a str, options: &Options) -> Meaning<'a> {
    let (name, is_envelope) = match (options.protocol, path.strip_prefix("event.")) {
        (Protocol::SplunkEvents, Some(name)) => (name, false),
        (Protocol::SplunkEvents, None) => (path.strip_prefix("fields.").unwrap_or(path), true),
        _ => (path, false),
    };
    let of_envelope = || match path {
        _ if !is_envelope => None,
        "event" => Some(Role::Message),
        "time" => Some(Role::Time),
        "host" if options.label_fields.is_none() => Some(Role::Label(HOST)),
        "index" => Some(Role::Label(INDEX)),
        "sourcetype" => Some(Role::Label(SOURCETYPE)),
        _ => None,
    };
    let role = requested(name, options)
        .map(|role| (role, 0))
        .or_else(|| of_envelope().map(|role| (role, 1)))
        .or_else(|| well_known(name, options).map(|(role, rank)| (role, 2 + rank)))
        .filter(|(role, _)| match role {
            Role::Label(at) => !options.labels[*at].is_constant,
            // The envelope's `fields` describe the event, and must not replace it as the line.
            Role::Message => !is_envelope || path == "event",
            _ => true,
        });
    Meaning { name, is_envelope, role }
}

fn requested(name: &str, options: &Options) -> Option<Role> {
    if options.message_field.as_deref() == Some(name) {
        return Some(Role::Message);
    }
    if options.time_field.as_deref() == Some(name) {
        return Some(Role::Time);
    }
    options.label_fields.iter().flatten().find(|(field, _)| field == name).map(|(_, at)| Role::Label(*at))
}

fn well_known(name: &str, options: &Options) -> Option<(Role, usize)> {
    let has_default_labels = options.label_fields.is_none();
    let lists: [(Role, &[&str], bool); 7] = [
        (Role::Message, &MESSAGE_FIELDS, options.message_field.is_none()),
        (Role::Time, &timestamp::FIELDS, options.time_field.is_none()),
        (Role::Level, &severity::FIELDS, true),
        (Role::EventId, &EVENT_ID_FIELDS, true),
        (Role::Label(HOST), &HOST_FIELDS, has_default_labels),
        (Role::Label(SERVICE_NAME), &SERVICE_FIELDS, has_default_labels),
        (Role::Label(CHANNEL), &CHANNEL_FIELDS, has_default_labels),
    ];
    let mut lists = lists.into_iter().filter(|(_, _, applies)| *applies);
    lists.find_map(|(role, fields, _)| Some((role, fields.iter().position(|field| *field == name)?)))
}
