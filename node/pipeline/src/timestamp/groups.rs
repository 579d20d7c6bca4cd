//! Finds the parts of a timestamp with the expression of its layout.
//!
//! Capturing groups is slow. Most lines differ from a recent one only in their digits, up to the end of the timestamp, and
//! then have their groups in the same places.

use std::ops::Range;

use regex::bytes::{Captures, Regex};

/// The names of the groups, which `logql/timestamp` explains.
const NAMES: &[u8; 13] = b"YyMNDhmsfLpze";
/// The number of recent matches that are kept. The word after a timestamp is part of a match, and is often one of a few levels.
const SHAPES_MAX: usize = 4;

/// The places of the groups in a text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Groups {
    pub(super) whole: Range<usize>,
    places: [(usize, usize); NAMES.len()],
}

const fn index(name: u8) -> usize {
    let mut at = 0;
    while NAMES[at] != name {
        at += 1;
    }
    at
}

impl Groups {
    pub(super) fn of(layout: &Regex, found: &Captures<'_>) -> Groups {
        let mut groups = Groups { whole: found.get_match().range(), ..Groups::default() };

        for (name, group) in layout.capture_names().zip(found.iter()) {
            if let (Some(name), Some(group)) = (name, group) {
                groups.places[index(name.as_bytes()[0])] = (group.start(), group.end());
            }
        }
        groups
    }

    #[inline]
    pub(super) fn place<const NAME: u8>(&self) -> Option<Range<usize>> {
        let (start, end) = self.places[const { index(NAME) }];

        (start < end).then_some(start..end)
    }

    #[inline]
    pub(super) fn text<'t, const NAME: u8>(&self, text: &'t [u8]) -> Option<&'t [u8]> {
        text.get(self.place::<NAME>()?)
    }

    #[inline]
    pub(super) fn number<const NAME: u8>(&self, text: &[u8]) -> Option<i64> {
        let mut number: i64 = 0;
        for digit in self.text::<NAME>(text)? {
            number = number.checked_mul(10)?.checked_add(i64::from(digit.wrapping_sub(b'0')))?;
        }
        Some(number)
    }

    /// The fraction of the second, in nanoseconds.
    pub(super) fn fraction(&self, text: &[u8]) -> i64 {
        match (self.number::<b'L'>(text), self.place::<b'f'>()) {
            (Some(milliseconds), _) => milliseconds * 1_000_000,
            (None, Some(digits)) => {
                self.number::<b'f'>(text).unwrap_or(0) * 10_i64.pow(9 - digits.len() as u32)
            }
            (None, None) => 0,
        }
    }
}

/// The recent matches of the built-in layouts in one log.
#[derive(Debug, Default)]
pub(super) struct Shapes(Vec<Shape>);

#[derive(Debug)]
struct Shape {
    layout: &'static Regex,
    /// The text up to the end of its [`sequel`].
    text: Vec<u8>,
    groups: Groups,
}

impl Shapes {
    /// The groups of a layout's first match.
    pub(super) fn find(&mut self, layout: &'static Regex, text: &[u8]) -> Option<Groups> {
        if let Some(shape) =
            self.0.iter().find(|shape| std::ptr::eq(shape.layout, layout) && shape.fits(text))
        {
            return Some(shape.groups.clone());
        }

        let groups = Groups::of(layout, &layout.captures(text)?);
        let end = groups.whole.end + sequel(&text[groups.whole.end..]).len();
        self.0.truncate(SHAPES_MAX - 1);
        self.0.insert(0, Shape { layout, text: text[..end].to_vec(), groups: groups.clone() });
        Some(groups)
    }
}

impl Shape {
    fn fits(&self, text: &[u8]) -> bool {
        let (own, own_sequel) = self.text.split_at(self.groups.whole.end);
        let Some((start, rest)) = text.split_at_checked(own.len()) else { return false };

        for at in 0..own.len() {
            if own[at] != start[at] && !(own[at].is_ascii_digit() && start[at].is_ascii_digit()) {
                return false;
            }
        }

        // The layouts accept only some digits in years and zones.
        sequel(rest) == own_sequel
            && self.groups.text::<b'Y'>(text) == self.groups.text::<b'Y'>(own)
            && self.groups.text::<b'z'>(text) == self.groups.text::<b'z'>(own)
    }
}

/// The text after a match that decides whether a fraction, a zone or a year belongs to it.
fn sequel(rest: &[u8]) -> &[u8] {
    let may_belong = |byte: &&u8| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'+' | b'-' | b':');
    let word = rest.iter().skip(1).take_while(may_belong).count();
    let end =
        if word == 0 && rest.first().as_ref().is_none_or(|first| !may_belong(first)) { 1 } else { word + 3 };

    &rest[..end.min(rest.len())]
}

#[cfg(test)]
mod tests {
    use grapevine_logql::timestamp::{DATES, UNIX, date_format, may_have_date, may_have_unix_time};
    use proptest::prelude::*;

    use super::{Groups, Shapes};

    const STAMPS: [&str; 14] = [
        "Sep 22 04:51:01",
        "2026-09-22T04:51:01",
        "22/Sep/2026:04:51:01",
        "Sep 22, 2026 4:51:01",
        "Tue Sep 22 04:51:01",
        "2026-09-22-04.51.01",
        "2026-09-22-04:51.01",
        "20260922-4:5:1",
        "20260922T045101",
        "260922 045101",
        "26/09/22 04:51:01",
        "I0922 04:51:01",
        "9/22/2026 4:51:01",
        "1790052661",
    ];
    const ENDS: &str = "(| |  |\\.|,|:|\\]|Z|a|5|123|2026|1702|UTC|CEST|INFO|PM|\\+0[12]|-12|:00){0,4}";

    proptest! {
        #[test]
        fn the_shortcuts_find_what_the_expressions_find(
            stamp in prop::sample::select(&STAMPS[..]),
            lines in prop::collection::vec(("(|\\[|a |7 )", ENDS, "[0-9]"), 1..12),
        ) {
            for layout in (0..DATES.len()).map(date_format).chain([&*UNIX]) {
                let mut shapes = Shapes::default();

                for (start, end, digit) in &lines {
                    let line = format!("{start}{}{end}", stamp.replace(['1', '6'], digit)).into_bytes();
                    let expected = layout.captures(&line).map(|found| Groups::of(layout, &found));
                    let may_match = if std::ptr::eq(layout, &*UNIX) { may_have_unix_time } else { may_have_date };

                    prop_assert!(expected.is_none() || may_match(&line));
                    prop_assert_eq!(shapes.find(layout, &line), expected);
                }
            }
        }
    }
}
