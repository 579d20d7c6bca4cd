//! Reads the notices in which journald says that it has discarded messages.

use std::collections::BTreeMap;

use grapevine_pipeline::loss::Loss;

use super::losses::{KERNEL_MISSED, SUPPRESSED};

/// The values of `MESSAGE_ID` for `Suppressed 463 messages from shop.service`, and for `Missed 12 kernel messages`.
const SUPPRESSED_ID: &str = "a596d6fe7bfa4994828e72309e95d61e";
const MISSED_ID: &str = "e9bf28e6e834481bb6f48f548ad13606";

/// Messages that never reached the journal.
#[derive(Debug)]
pub(super) struct Discarded {
    pub(super) loss: &'static Loss,
    pub(super) count: u64,
    /// The unit, or `kernel`.
    pub(super) source: String,
    /// The fields that the messages are known to have had.
    pub(super) fields: BTreeMap<String, String>,
}

impl Discarded {
    /// Returns `None` unless the entry with these fields is such a notice.
    pub(super) fn of(notice: &BTreeMap<String, String>) -> Option<Discarded> {
        // Any program can write the other fields.
        notice.get("_TRANSPORT").filter(|transport| *transport == "driver")?;

        let mut words = notice.get("MESSAGE")?.split(' ');
        let count = words.nth(1)?.parse().ok()?;
        let (loss, source, names) = match notice.get("MESSAGE_ID")?.as_str() {
            SUPPRESSED_ID => (&SUPPRESSED, words.next_back()?, &["_SYSTEMD_UNIT"][..]),
            MISSED_ID => (&KERNEL_MISSED, "kernel", &["_TRANSPORT", "SYSLOG_IDENTIFIER"][..]),
            _ => return None,
        };

        let of_process =
            notice.iter().filter_map(|(name, value)| Some((name.strip_prefix("OBJECT")?, &**value)));
        let fields = of_process.chain(names.iter().map(|name| (*name, source)));
        let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();

        Some(Discarded { loss, count, source: source.to_owned(), fields })
    }

    /// Whether some of the messages may have had a field with this value.
    pub(super) fn may_have(&self, name: &str, value: &str) -> bool {
        self.fields.get(name).map_or(!name.starts_with("_SYSTEMD_"), |own| own == value)
    }
}
