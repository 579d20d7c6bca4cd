//! Infers the common fields of a line that has no program's format, from the usual names and phrases.
//!
//! Each value is a part of the entry, so skip indexes apply. A field of the entry with the same name wins. The fields of custom
//! formats are no input, because the columns of other fields must stay valid when such a format changes.
//!
//! ```text
//! names     what the name of a field says about its value
//! client    the client's address in a sentence
//! request   the method, the path and the status in a sentence
//! user      the user in a sentence
//! words     quotations and neighboring words
//! ```

mod client;
mod names;
mod request;
#[cfg(test)]
mod tests;
mod user;
mod words;

use std::ops::Range;

use self::client::Client;
pub(crate) use self::names::Name;
use self::names::Role;
use self::request::Request;
use super::pairs::starts_with_pair;
use crate::digits;
use crate::stage::json_scan::is_document;

/// The fields that can be inferred.
const FIELDS: [&str; 5] = ["client_ip", "user", "status", "method", "path"];
/// A longer value or first line gives no fields. Its start alone could be that of a visitor's text.
const TEXT_BYTES_MAX: usize = 4096;

/// Whether a field with this name, in any case, can be inferred.
pub(crate) fn is_inferred(name: &str) -> bool {
    FIELDS.iter().any(|field| field.eq_ignore_ascii_case(name))
}

/// The place of the URL in a request that a text describes. The pairs in it are a visitor's.
pub(super) fn request_target(text: &[u8]) -> Option<Range<usize>> {
    let target: &[u8] = request::find(sentence(text))?.target;

    text.element_offset(target.first()?).map(|start| start..start + target.len())
}

/// What the fields of the current line say. Its buffers are kept from line to line.
#[derive(Debug, Default)]
pub(crate) struct Inference {
    /// For each role, the first valid value. It is written once for a line, as [`digits::copied`] requires.
    values: [Vec<u8>; Role::COUNT],
    /// One bit for each role that has a value.
    roles: u16,
    /// One bit for each of [`FIELDS`] that the entry has.
    own: u8,
    /// Whether the client comes from a pair, which the text before it could imitate.
    has_client_pair: bool,
    has_several_clients: bool,
}

impl Inference {
    /// Starts a line.
    pub(crate) fn clear(&mut self) {
        self.roles = 0;
        self.own = 0;
        self.has_client_pair = false;
        self.has_several_clients = false;
    }

    /// Notes that the entry has a field.
    pub(super) fn add_name(&mut self, name: Name) {
        self.own |= name.own;
    }

    /// Adds a field of the entry. A `key=value` pair `is_pair`.
    pub(crate) fn add(&mut self, name: Name, value: &[u8], is_pair: bool) {
        self.add_name(name);
        self.add_value(name, value, is_pair);
    }

    /// Like [`Self::add`], for a value that a format may have replaced.
    pub(super) fn add_value(&mut self, name: Name, value: &[u8], is_pair: bool) {
        let Some(role) = name.role else { return };
        let value: Option<&[u8]> = match role {
            Role::Client | Role::Address => client::of_value(value),
            Role::User => Some(value).filter(|value| !matches!(*value, [] | b"-")),
            Role::Status | Role::Code => Some(value).filter(|value| request::is_status(value)),
            Role::Method => Some(value).filter(|value| request::is_method(value)),
            Role::Target => Some(value).filter(|value| request::is_target(value)),
            Role::RequestLine | Role::Message => Some(sentence(value)),
        };
        let Some(value) = value.filter(|value| value.len() <= TEXT_BYTES_MAX) else { return };
        let is_client_pair: bool = is_pair && matches!(role, Role::Client | Role::Address);

        if let Some(first) = self.value(role) {
            self.has_several_clients |= is_client_pair && !client::is_same(first, value);
            return;
        }

        let copy: &mut Vec<u8> = &mut self.values[role as usize];
        value.clone_into(copy);
        digits::copied(value, copy);
        self.roles |= 1 << role as usize;
        self.has_client_pair |= is_client_pair;
    }

    fn value(&self, role: Role) -> Option<&[u8]> {
        (self.roles & 1 << role as usize != 0).then(|| &*self.values[role as usize])
    }

    /// The inferred fields, once those of the line have been added. `text` is the line without its envelopes.
    pub(super) fn finish<'a>(
        &'a mut self,
        text: &'a [u8],
        metadata: &[(&str, &str)],
    ) -> impl Iterator<Item = (&'static str, &'a [u8])> + use<'a> {
        for (name, value) in metadata {
            if let Some(name) = Name::of(name) {
                self.add(name, value.as_bytes(), false);
            }
        }

        let this: &'a Self = self;
        let text: &[u8] = sentence(text);
        let sentences: [&[u8]; 2] = [this.value(Role::Message).unwrap_or_default(), text];

        let client: Option<&[u8]> = this.client(sentences);
        let in_sentence = || sentences.into_iter().filter(|text| !text.is_empty()).find_map(user::find);
        let user: Option<&[u8]> = this.value(Role::User).or_else(in_sentence);
        let [status, method, path] = this.request(sentences);

        let fields = FIELDS.into_iter().zip([client, user, status, method, path]).enumerate();
        fields
            .filter(|(bit, _)| this.own & 1 << bit == 0)
            .filter_map(|(_, (name, value))| Some((name, value?)))
    }

    fn client<'a>(&'a self, [message, text]: [&'a [u8]; 2]) -> Option<&'a [u8]> {
        if self.has_several_clients {
            return None;
        }

        let Some(named) = self.value(Role::Client).or(self.value(Role::Address)) else {
            return match client::find(message) {
                Client::Absent => client::find(text).address(),
                found => found.address(),
            };
        };

        // In a sentence, the pair may be a part of a user name.
        let is_contradicted: bool =
            self.has_client_pair && !starts_with_pair(text) && client::has_other(text, named);
        (!is_contradicted).then_some(named)
    }

    /// The status, the method and the path. Only a name such as `status_code` gives a status without the other two.
    fn request<'a>(&'a self, sentences: [&'a [u8]; 2]) -> [Option<&'a [u8]>; 3] {
        let named = self.value(Role::Method).zip(self.value(Role::Target));
        let request = named
            .map(|(method, target)| Request { method, target, status: None })
            .or_else(|| self.value(Role::RequestLine).into_iter().chain(sentences).find_map(request::find));

        let certain: Option<&[u8]> = self.value(Role::Status);
        let Some(request) = request else { return [certain, None, None] };

        match certain.or(request.status).or(self.value(Role::Code)) {
            Some(status) => [Some(status), Some(request.method), request::path(request.target)],
            None => [None; 3],
        }
    }
}

/// The first line of a text, unless it is JSON or too long.
fn sentence(text: &[u8]) -> &[u8] {
    if is_document(text) {
        return &[];
    }

    let line: &[u8] = &text[..memchr::memchr(b'\n', text).unwrap_or(text.len())];
    if line.len() > TEXT_BYTES_MAX { &[] } else { line }
}
