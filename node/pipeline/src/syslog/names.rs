//! Limits the number of host and app names that one sender can turn into labels.
//!
//! A sender that puts a counter or an ID into one of these fields would otherwise create a stream for each message.
//! Names that look like IDs have a lower limit, so that they do not use up the room for ordinary names.

use std::collections::BTreeMap;
use std::net::IpAddr;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::loss::{Effect, Loss};

/// Reported when a name is not used as a label.
pub const TOO_MANY_NAMES: Loss = Loss {
    effect: Effect::Altered,
    reason: "too_many_names",
    message: "a sender uses too many host or app names; keeping the name as metadata instead of a label",
};

/// Maximum number of names of all senders together. Each takes about 50 bytes.
const NAMES_MAX: usize = 100_000;
/// Maximum length of a name, as in RFC 5424's host name field.
const NAME_BYTES_MAX: usize = 255;
/// One in this many names may look like an ID.
const ID_SHARE: usize = 5;
const HOUR: u64 = 3_600_000_000_000;
/// How long an unused name counts toward the limits.
const UNUSED_MAX: u64 = 24 * HOUR;

/// The names of one sender or host, in the class of IDs or in the class of ordinary names.
type Scope = (IpAddr, Option<u64>, bool);

/// The names that are in use as labels.
#[derive(Debug)]
pub struct Names {
    hosts_max: usize,
    apps_max: usize,
    /// When each name was last used, by its hash.
    scopes: BTreeMap<Scope, BTreeMap<u64, i64>>,
    count: usize,
    expired_at: i64,
}

impl Names {
    /// Allows `hosts_max` host names for each sender address, and `apps_max` app names for each of its hosts.
    pub fn new(hosts_max: usize, apps_max: usize) -> Names {
        Names { hosts_max, apps_max, scopes: BTreeMap::new(), count: 0, expired_at: 0 }
    }

    /// Whether `host` may be a label of this sender's lines.
    pub fn admit_host(&mut self, sender: IpAddr, host: &str, now: i64) -> bool {
        let is_id = digits(host) >= 5 && host.parse::<IpAddr>().is_err();
        host.len() <= NAME_BYTES_MAX && self.admit((sender, None, is_id), self.hosts_max, host, now)
    }

    /// Whether `app` may be a label of this host's lines. A number never may: it is a counter or a process ID.
    pub fn admit_app(&mut self, sender: IpAddr, host: &str, app: &str, now: i64) -> bool {
        let scope = (sender, Some(xxh3_64(host.as_bytes())), digits(app) >= 3);
        digits(app) < app.len() && app.len() <= NAME_BYTES_MAX && self.admit(scope, self.apps_max, app, now)
    }

    /// Whether a sender has room for a name in a group with its own limit, which also applies to IDs.
    pub fn admit_in_group(
        &mut self,
        sender: IpAddr,
        group: (&str, u8),
        limit: usize,
        name: &str,
        now: i64,
    ) -> bool {
        let group = xxh3_64_with_seed(group.0.as_bytes(), group.1.into());
        self.admit((sender, Some(group), false), limit, name, now)
    }

    fn admit(&mut self, scope: Scope, limit: usize, name: &str, now: i64) -> bool {
        self.expire(now);
        let (hash, known) = (xxh3_64(name.as_bytes()), self.scopes.get_mut(&scope));
        let in_scope = known.as_ref().map_or(0, |names| names.len());
        if let Some(used) = known.and_then(|names| names.get_mut(&hash)) {
            *used = now;
            return true;
        }
        let (_, _, is_id) = scope;
        let limit = if is_id { limit.div_ceil(ID_SHARE) } else { limit };
        let has_room = in_scope < limit && self.count < NAMES_MAX;
        if has_room {
            self.scopes.entry(scope).or_default().insert(hash, now);
            self.count += 1;
        }
        has_room
    }

    fn expire(&mut self, now: i64) {
        if now.abs_diff(self.expired_at) >= HOUR {
            self.expired_at = now;
            self.scopes.retain(|_, names| {
                names.retain(|_, used| now.abs_diff(*used) < UNUSED_MAX);
                !names.is_empty()
            });
            self.count = self.scopes.values().map(BTreeMap::len).sum();
        }
    }
}

fn digits(name: &str) -> usize {
    name.bytes().filter(u8::is_ascii_digit).count()
}

#[cfg(test)]
mod tests {
    use super::{Names, UNUSED_MAX};

    #[test]
    fn ids_have_a_low_limit_and_leave_room_for_other_names_and_senders() {
        let (mut names, sender, other) = (Names::new(50, 10), [10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        assert_eq!((100..900).filter(|n| names.admit_app(sender, "h", &format!("job-{n}"), 0)).count(), 2);
        assert!(names.admit_app(sender, "h", "job-100", 0) && names.admit_app(sender, "h", "sshd", 0));
        assert!(names.admit_app(sender, "g", "job-999", 0) && !names.admit_app(sender, "g", "7", 0));
        assert_eq!((0..900).filter(|n| names.admit_host(sender, &format!("web{n}"), 0)).count(), 50);
        assert_eq!((0..900).filter(|n| names.admit_host(sender, &format!("s{n:05}"), 0)).count(), 10);
        assert!(names.admit_host(other, "web899", 0));
    }

    #[test]
    fn an_unused_name_makes_room_after_a_day() {
        let (mut names, sender) = (Names::new(1, 1), [10, 0, 0, 1].into());
        assert!(names.admit_host(sender, "old", 0) && !names.admit_host(sender, "new", 1));
        assert!(names.admit_host(sender, "new", UNUSED_MAX.cast_signed()));
    }
}
