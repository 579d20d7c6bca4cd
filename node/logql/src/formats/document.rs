//! Looks up single values of a JSON document, without reading all of its fields.

use std::ops::Range;

use crate::stage::json_scan::{Kind, skip_space, string_end, value_at};

/// The fields in which shippers and loggers put the message, in order of priority. A name with dots matches both a nested
/// field and a key that contains dots.
pub const MESSAGE_FIELDS: [&str; 11] = [
    "message",
    "msg",
    "Message",
    "MESSAGE",
    "@message",
    "_msg",
    "RenderingInfo.Message",
    "body.text",
    "Body",
    "log",
    "line",
];
const MESSAGE_ROOTS: [Roots; MESSAGE_FIELDS.len()] = {
    let mut roots = [0; MESSAGE_FIELDS.len()];
    let mut at = 0;

    while at < roots.len() {
        roots[at] = root_of(MESSAGE_FIELDS[at].as_bytes());
        at += 1;
    }
    roots
};

/// A Bloom filter of the first words of names. It rules out nearly all lookups in the documents of other programs.
pub(super) type Roots = u128;

pub(super) const fn root_of(name: &[u8]) -> Roots {
    let mut hash: u32 = 0;
    let mut at: usize = 0;

    while at < name.len() && (hash == 0 || name[at].is_ascii_alphanumeric()) {
        if name[at].is_ascii_alphanumeric() {
            hash = hash.wrapping_mul(31).wrapping_add(name[at] as u32);
        }
        at += 1;
    }
    1 << (hash.wrapping_mul(0x9e37_79b1) >> 25)
}

/// Whether a label or metadata has the value that a format calls `name`. A search calls `t.$date` `t__date`, but a sender's
/// metadata has it as `t_date`.
pub(super) fn is_named(label: &str, name: &str) -> bool {
    let [label, name] = [label, name].map(|text| text.split('_').filter(|word| !word.is_empty()));

    label.eq(name)
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) key: Range<usize>,
    /// A string has no quotes, but keeps its escapes.
    pub(super) value: Range<usize>,
    kind: Kind,
}

/// The outermost members of an object, as ranges of a text.
#[derive(Debug, Default)]
pub(super) struct Document {
    pub(super) members: Vec<Member>,
    pub(super) roots: Roots,
    pub(super) place: Range<usize>,
}

impl Document {
    pub(super) fn clear(&mut self) {
        self.members.clear();
        self.roots = 0;
    }

    pub(super) fn read(&mut self, text: &[u8], object: Range<usize>) {
        self.clear();
        self.place = object.clone();

        for member in members(text, object) {
            self.roots |= root_of(&text[member.key.clone()]);
            self.members.push(member);
        }
    }

    /// The first string, number or boolean that a search knows by this name.
    pub(super) fn get(&self, text: &[u8], name: &str) -> Option<Member> {
        self.members.iter().find_map(|member| find(text, member, name.as_bytes()))
    }

    pub(super) fn message(&self, text: &[u8]) -> Option<Member> {
        let names = MESSAGE_FIELDS.iter().zip(&MESSAGE_ROOTS).filter(|(_, root)| self.roots & *root != 0);

        names.filter_map(|(name, _)| self.get(text, name)).find(|member| member.kind == Kind::String)
    }
}

/// Each level consumes a part of the name, which limits the recursion.
fn find(text: &[u8], member: &Member, name: &[u8]) -> Option<Member> {
    let is_same = |(a, b): (&u8, &u8)| a == b || !a.is_ascii_alphanumeric() && !b.is_ascii_alphanumeric();
    let rest = name.get(member.key.len()..)?;
    text[member.key.clone()].iter().zip(name).all(is_same).then_some(())?;

    match (member.kind, rest) {
        (Kind::String | Kind::Number | Kind::Boolean, []) => Some(member.clone()),
        (Kind::Object, [b'_' | b'.', rest @ ..]) => {
            members(text, member.value.clone()).find_map(|inner| find(text, &inner, rest))
        }
        _ => None,
    }
}

/// The members up to the first error. In a truncated document, the last value is the rest of the text.
fn members(text: &[u8], object: Range<usize>) -> impl Iterator<Item = Member> {
    let text = &text[..object.end];
    let after = |at: usize, byte: u8| skip_space(text, at).filter(|at| text[*at] == byte).map(|at| at + 1);
    let mut next = Some(object.start + 1);

    std::iter::from_fn(move || {
        let key_start = after(next.take()?, b'"')?;
        let key = key_start..string_end(text, key_start)?.0;
        let start = skip_space(text, after(key.end + 1, b':')?)?;

        let inside = start + usize::from(text[start] == b'"');
        match (value_at(text, start), text[start]) {
            (Ok((value, end)), _) => {
                next = after(end, b',');
                Some(Member { key, value: inside..inside + value.raw.len(), kind: value.kind })
            }
            (Err(_), b'"') => Some(Member { key, value: inside..text.len(), kind: Kind::String }),
            (Err(_), b'{') => Some(Member { key, value: inside..text.len(), kind: Kind::Object }),
            (Err(_), _) => None,
        }
    })
}
