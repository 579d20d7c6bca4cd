//! The stored form of the key of a fact.

use bincode::{Decode, Encode};

use crate::facts::Key;
use crate::state::DOCTOR_GROUP;

/// The receiver of an active tenant.
const ACTIVE: &str = "\0active";
/// Precedes the name of the Alertmanager in the receiver of a backlog.
const BACKLOG: &str = "\0backlog ";
/// Precedes the receiver of a queue.
const QUEUE: &str = "\0queue ";
/// The namespace and the name of [`DOCTOR_GROUP`]. Releases before 0.7.0 ignore its state, because they have no definition for
/// it. With an empty namespace, they would repeat its firing alerts and never resolve them.
const DOCTOR: (&str, &str) = ("\0built-in", "doctor");

/// Its order and its hash are part of the digest.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub(super) enum StoredKey {
    Group { tenant: String, namespace: String, group: String },
    Told { tenant: String, receiver: String, group: Vec<(String, String)> },
    Silence { tenant: String, id: String },
    Recorded { tenant: String, namespace: String, group: String },
    Late { tenant: String, member: u64 },
}

/// The namespace and the name by which all releases know a rule group.
pub fn group_name<'a>(namespace: &'a str, group: &'a str) -> (&'a str, &'a str) {
    if namespace.is_empty() && group == DOCTOR_GROUP { DOCTOR } else { (namespace, group) }
}

fn stored_name(namespace: &str, group: &str) -> (String, String) {
    let (namespace, group) = group_name(namespace, group);

    (namespace.to_owned(), group.to_owned())
}

fn name_of(namespace: &str, group: &str) -> (String, String) {
    let (namespace, group) =
        if (namespace, group) == DOCTOR { ("", DOCTOR_GROUP) } else { (namespace, group) };

    (namespace.to_owned(), group.to_owned())
}

impl From<&Key> for StoredKey {
    fn from(key: &Key) -> Self {
        match key.clone() {
            Key::Group { tenant, namespace, group } => {
                let (namespace, group) = stored_name(&namespace, &group);
                StoredKey::Group { tenant, namespace, group }
            }
            Key::Lease { tenant } => StoredKey::Told { tenant, receiver: String::new(), group: Vec::new() },
            Key::Active { tenant } => {
                StoredKey::Told { tenant, receiver: ACTIVE.to_owned(), group: Vec::new() }
            }
            Key::Backlog { tenant, alertmanager, namespace, group } => StoredKey::Told {
                tenant,
                receiver: format!("{BACKLOG}{alertmanager}"),
                group: vec![stored_name(&namespace, &group)],
            },
            Key::Queue { tenant, receiver, group } => {
                StoredKey::Told { tenant, receiver: format!("{QUEUE}{receiver}"), group }
            }
            Key::Told { tenant, receiver, group } => StoredKey::Told { tenant, receiver, group },
            Key::Silence { tenant, id } => StoredKey::Silence { tenant, id },
            Key::Recorded { tenant, namespace, group } => StoredKey::Recorded { tenant, namespace, group },
            Key::Late { tenant, member } => StoredKey::Late { tenant, member },
        }
    }
}

impl From<StoredKey> for Key {
    fn from(key: StoredKey) -> Self {
        match key {
            StoredKey::Group { tenant, namespace, group } => {
                let (namespace, group) = name_of(&namespace, &group);
                Key::Group { tenant, namespace, group }
            }
            StoredKey::Told { tenant, receiver, group } => of_receiver(tenant, receiver, group),
            StoredKey::Silence { tenant, id } => Key::Silence { tenant, id },
            StoredKey::Recorded { tenant, namespace, group } => Key::Recorded { tenant, namespace, group },
            StoredKey::Late { tenant, member } => Key::Late { tenant, member },
        }
    }
}

fn of_receiver(tenant: String, receiver: String, group: Vec<(String, String)>) -> Key {
    if let Some(receiver) = receiver.strip_prefix(QUEUE) {
        return Key::Queue { tenant, receiver: receiver.to_owned(), group };
    }
    if let (Some(alertmanager), [(namespace, group)]) = (receiver.strip_prefix(BACKLOG), &group[..]) {
        let (namespace, group) = name_of(namespace, group);
        return Key::Backlog { tenant, alertmanager: alertmanager.to_owned(), namespace, group };
    }

    match receiver.as_str() {
        "" if group.is_empty() => Key::Lease { tenant },
        ACTIVE if group.is_empty() => Key::Active { tenant },
        _ => Key::Told { tenant, receiver, group },
    }
}
