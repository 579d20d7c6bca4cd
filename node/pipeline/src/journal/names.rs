//! Names the unit and the program of a journal entry.

use std::borrow::Cow;

/// The fields that name the unit which an entry is about, in order of preference.
pub const DESCRIBED_UNITS: [&str; 3] = ["COREDUMP_UNIT", "USER_UNIT", "UNIT"];

/// The tags of the writers that have no unit by design, so that the tag is always their label `unit`.
const SYSTEM_TAGS: [&str; 2] = ["kernel", "systemd"];
/// A hexadecimal name of this length is a random ID, such as a UUID.
const ID_DIGITS_MIN: usize = 32;

/// The label `unit` of an entry, and the structured metadata that completes it.
#[derive(Debug)]
pub struct Names<'a> {
    /// The unit without a generated part, or else the program.
    pub unit: Option<Cow<'a, str>>,
    /// The whole name of the unit, if it has a generated part.
    pub unit_instance: Option<&'a str>,
    /// The syslog tag, unless it repeats the unit. A container outside a unit counts as one.
    pub program: Option<&'a str>,
    /// The unit that a line of systemd is about.
    pub described_unit: Option<&'a str>,
}

impl<'a> Names<'a> {
    /// `field` looks up the fields of the entry.
    pub fn of(field: impl Fn(&str) -> Option<&'a str>) -> Names<'a> {
        let field = |name: &str| field(name).filter(|value| !value.is_empty());
        let tag = field("SYSLOG_IDENTIFIER");
        // Each login session has another scope.
        let whole = ["_SYSTEMD_USER_UNIT", "_SYSTEMD_UNIT"]
            .into_iter()
            .find_map(|name| field(name).filter(|unit| !unit.ends_with(".scope")));
        let stable = whole.and_then(stable_name);

        let is_known = |tag: &str| {
            whole.is_some_and(|unit| is_name_of(unit, tag))
                || SYSTEM_TAGS.contains(&tag)
                || field("CONTAINER_NAME") == Some(tag) && whole.is_none()
        };
        Names {
            unit_instance: whole.filter(|whole| stable.as_deref() != Some(*whole)),
            unit: stable.or_else(|| tag.or_else(|| field("_COMM")).map(Cow::Borrowed)),
            program: tag.filter(|tag| !is_known(tag)),
            described_unit: DESCRIBED_UNITS.into_iter().find_map(field),
        }
    }
}

/// Whether a tag is a unit's name, with or without its instance and its type.
fn is_name_of(unit: &str, tag: &str) -> bool {
    let name = unit.rsplit_once('.').map_or(unit, |(name, _)| name);
    let template = name.split_once('@').map_or(name, |(template, _)| template);

    [unit, name, template].iter().any(|known| known.eq_ignore_ascii_case(tag))
}

/// The name of a unit without what differs for each connection or run. It is `None` if nothing remains.
fn stable_name(unit: &str) -> Option<Cow<'_, str>> {
    let Some(name) = unit.strip_suffix(".service") else { return Some(unit.into()) };

    match name.split_once('@') {
        Some((template, instance)) if is_connection(instance) || is_id(instance) => {
            Some(format!("{template}@.service").into())
        }
        None if is_transient(name) => Some("run.service".into()),
        // Podman names the unit of a health check after its container's ID.
        None if is_id(name) => None,
        _ => Some(unit.into()),
    }
}

/// A socket with `Accept=yes` names an instance with a counter, and either both addresses or the peer's process and user.
fn is_connection(instance: &str) -> bool {
    let Some((counter, peer)) = instance.split_once('-') else { return false };
    let is_address_or_number = |part: &str| part.contains(':') || part.split('_').all(is_number);

    is_number(counter)
        && (peer == "unknown" || peer.contains('-') && peer.split('-').all(is_address_or_number))
}

/// `systemd-run` names a unit with a letter, and a bus address, a process or a random ID.
fn is_transient(name: &str) -> bool {
    let id = name.strip_prefix("run-").and_then(|rest| rest.strip_prefix(['u', 'p', 'r'])?.split('-').next());

    id.is_some_and(|id| is_number(id) || is_id(id))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_id(text: &str) -> bool {
    text.len() >= ID_DIGITS_MIN && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{Names, stable_name};
    use crate::journal::sample;

    #[test]
    fn only_a_generated_name_moves_to_the_metadata() {
        let id = "5f1c".repeat(8);
        let check = |unit: &str, label: &str| {
            let fields = format!("_SYSTEMD_UNIT={unit} SYSLOG_IDENTIFIER=tag");
            let names = Names::of(sample(&fields));

            assert_eq!(names.unit.as_deref(), Some(label));
            assert_eq!(names.unit_instance, (unit != label).then_some(unit));
        };

        for instance in [
            "17-192.0.2.1:22-198.51.100.7:40017",
            "17-8193-192.0.2.1:22-198.51.100.7:40017",
            "0-::1:22-fe80::1:40017",
            "3-4711-0",
            "3-8193-4711_4712-0",
            "3-unknown",
            "0b0e7c1e-6a4f-4d0c-9d55-2f6f3a1b7c90",
            &id,
        ] {
            check(&format!("sshd@{instance}.service"), "sshd@.service");
        }
        for name in ["run-u12", "run-p4711-i4712", &format!("run-r{id}")] {
            check(&format!("{name}.service"), "run.service");
        }
        check(&format!("{id}{id}-3c9d1f.service"), "tag");

        for unit in [
            "postgresql@15-main.service",
            "postgresql@15-5433.service",
            "postgresql@15-eu-1.service",
            "worker@2.service",
            "postfix@-.service",
            "user@1000.service",
            "ceph-0b0e7c1e-6a4f-4d0c-9d55-2f6f3a1b7c90@osd.1.service",
            "run-reports.service",
            "run-user-1000.mount",
        ] {
            check(unit, unit);
        }
    }

    #[test]
    fn a_tag_is_kept_unless_it_repeats_the_unit() {
        for (fields, unit, program) in [
            ("_SYSTEMD_UNIT=cron.service SYSLOG_IDENTIFIER=dbdump", "cron.service", Some("dbdump")),
            ("_SYSTEMD_UNIT=cron.service SYSLOG_IDENTIFIER=CRON", "cron.service", None),
            ("_SYSTEMD_UNIT=ssh.service SYSLOG_IDENTIFIER=sshd", "ssh.service", Some("sshd")),
            ("_SYSTEMD_UNIT=worker@2.service SYSLOG_IDENTIFIER=worker", "worker@2.service", None),
            ("_SYSTEMD_UNIT=worker@2.service SYSLOG_IDENTIFIER=worker@2", "worker@2.service", None),
            ("_SYSTEMD_UNIT=session-4.scope SYSLOG_IDENTIFIER=sudo", "sudo", Some("sudo")),
            ("_SYSTEMD_UNIT=session-4.scope _COMM=sudo SYSLOG_IDENTIFIER=", "sudo", None),
            ("_SYSTEMD_UNIT=init.scope SYSLOG_IDENTIFIER=systemd", "systemd", None),
            ("_SYSTEMD_UNIT=libpod-conmon-5f.scope SYSLOG_IDENTIFIER=shop CONTAINER_NAME=shop", "shop", None),
            (
                "_SYSTEMD_UNIT=user@7.service _SYSTEMD_USER_UNIT=a.service SYSLOG_IDENTIFIER=a",
                "a.service",
                None,
            ),
        ] {
            let names = Names::of(sample(fields));

            assert_eq!((names.unit.as_deref(), names.program), (Some(unit), program), "{fields}");
        }
    }

    proptest! {
        #[test]
        fn a_stable_name_stays_as_it_is(unit in r"(run-|a@)?[0-9urp:_@é-]{0,12}\.service") {
            if let Some(stable) = stable_name(&unit) {
                assert_eq!(stable_name(&stable).as_deref(), Some(&*stable));
            }
        }
    }
}
