//! Keeps a complete IP address in a search from matching a part of a longer one.

use std::net::{IpAddr, Ipv6Addr};

/// The address that a text is, if it is a complete IPv6 address.
pub(super) fn ipv6_address(text: &str) -> Option<Ipv6Addr> {
    Family::of(text).and_then(|_| text.parse().ok())
}

/// The kind of a complete address.
#[derive(Clone, Copy, Debug)]
pub(super) enum Family {
    V4,
    V6,
}

impl Family {
    /// `2001:db8::` is a prefix, and `a::b` is a name in a program.
    pub(super) fn of(text: &str) -> Option<Self> {
        match text.parse().ok()? {
            IpAddr::V4(_) => Some(Family::V4),
            IpAddr::V6(_) => {
                (!text.ends_with(':') && text.contains(|c: char| c.is_ascii_digit())).then_some(Family::V6)
            }
        }
    }

    /// Whether an address between these texts is whole. A port may follow it.
    pub(super) fn is_whole(self, before: &[u8], after: &[u8]) -> bool {
        let is_digit = match self {
            Family::V4 => u8::is_ascii_digit,
            Family::V6 => u8::is_ascii_hexdigit,
        };
        let starts = match before {
            // The escapes of URLs, nginx and rsyslog end with digits.
            [.., b'%', _, _] | [.., b'\\', b'x', _, _] | [.., b'#', b'0', _, _] => true,
            [.., last, b'.'] | [.., last] => !is_digit(last),
            [] => true,
        };
        let ends = match (self, after) {
            // Five digits are too many for a group.
            (Family::V6, [b':', rest @ ..]) => {
                matches!(rest.iter().take(5).take_while(|byte| is_digit(byte)).count(), 0 | 5)
            }
            _ => !after.first().is_some_and(is_digit),
        };

        starts && ends
    }
}
