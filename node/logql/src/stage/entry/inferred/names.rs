//! What the name of a field says about its value. Case and separators do not matter: `remoteAddr` is `remote.addr`.

use super::FIELDS;

/// A longer name says nothing.
const NAME_BYTES_MAX: usize = 64;

/// How the name of an address ends, with the longer endings first.
const ADDRESS_ENDINGS: [&str; 6] = ["ipaddress", "ipaddr", "address", "addr", "host", "ip"];
/// How the rest of that name ends if the address is a client's.
const CLIENT_ENDINGS: [&str; 9] =
    ["client", "visitor", "remote", "source", "src", "peer", "caller", "request", "req"];
/// The parts of a request that a visitor fills, and the server behind a proxy.
const FOREIGN_PARTS: [&str; 7] = ["header", "param", "query", "body", "cookie", "forwarded", "upstream"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    /// An address that is the client's unless another field names one.
    Address,
    User,
    /// An HTTP status.
    Status,
    /// An HTTP status if the line has a method and a path.
    Code,
    Method,
    /// A path or a URL.
    Target,
    /// A method and a target.
    RequestLine,
    Message,
}

impl Role {
    pub(super) const COUNT: usize = Role::Message as usize + 1;
}

/// A name that matters for the inferred fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name {
    pub(super) role: Option<Role>,
    /// One bit if it is one of [`FIELDS`].
    pub(super) own: u8,
}

impl Name {
    #[inline]
    pub(crate) fn of(name: &str) -> Option<Name> {
        let [.., before, last] = name.as_bytes() else { return None };

        // The last two letters reject most names.
        match &[before | 0x20, last | 0x20] {
            b"me" if !ends_with(name, "name") => None,
            b"ip" | b"dr" | b"ss" | b"st" | b"nt" | b"te" | b"rc" | b"er" | b"me" | b"us" | b"de" | b"od"
            | b"th" | b"ri" | b"rl" | b"sg" | b"ge" => Self::read(name),
            _ => None,
        }
    }

    fn read(name: &str) -> Option<Name> {
        let mut buffer = [0; NAME_BYTES_MAX];
        let mut length: usize = 0;
        for byte in name.bytes().filter(u8::is_ascii_alphanumeric) {
            *buffer.get_mut(length)? = byte.to_ascii_lowercase();
            length += 1;
        }

        let role: Option<Role> = role_of(str::from_utf8(&buffer[..length]).ok()?);
        let own = FIELDS.iter().position(|field| field.eq_ignore_ascii_case(name)).map_or(0, |bit| 1 << bit);
        (role.is_some() || own != 0).then_some(Name { role, own })
    }

    /// Whether it is one of the inferred names.
    pub(in crate::stage::entry) fn is_inferred(self) -> bool {
        self.own != 0
    }
}

fn ends_with(name: &str, ending: &str) -> bool {
    name.as_bytes()[name.len().saturating_sub(ending.len())..].eq_ignore_ascii_case(ending.as_bytes())
}

/// `name` has only lower-case letters and digits.
fn role_of(name: &str) -> Option<Role> {
    let is_of_http = |rest: &str| ["http", "request", "req", "url"].iter().any(|word| rest.ends_with(word));
    let is_request_part =
        |part: &str| name.strip_suffix(part).is_some_and(|rest| rest.is_empty() || is_of_http(rest));

    let role: Role = match name {
        "msg" | "message" => return Some(Role::Message),
        "request" | "httprequest" => return Some(Role::RequestLine),
        "statuscode" => return Some(Role::Status),
        "remoteuser" | "authuser" => return Some(Role::User),
        _ if name.ends_with("username") => Role::User,
        _ if name.ends_with("method") => Role::Method,
        _ if ["path", "uri", "url"].into_iter().any(is_request_part) => Role::Target,
        _ if name.ends_with("status") || name.ends_with("code") => role_of_code(name)?,
        _ => role_of_address(name)?,
    };

    let is_foreign: bool =
        name.len() > "statuscode".len() && FOREIGN_PARTS.iter().any(|part| name.contains(part));
    (!is_foreign).then_some(role)
}

fn role_of_code(name: &str) -> Option<Role> {
    let rest: &str = name.strip_suffix("code").unwrap_or(name);

    match rest.strip_suffix("status").unwrap_or(rest) {
        "http" | "httpresponse" => Some(Role::Status),
        "res" | "response" if rest.ends_with("status") => Some(Role::Status),
        "" | "response" => Some(Role::Code),
        _ => rest.ends_with("status").then_some(Role::Code),
    }
}

fn role_of_address(name: &str) -> Option<Role> {
    let ending: &str = ADDRESS_ENDINGS.into_iter().find(|ending| name.ends_with(ending)).unwrap_or_default();

    match &name[..name.len() - ending.len()] {
        "" => ending.starts_with("ip").then_some(Role::Address),
        // Collectors write where they have read a line.
        "source" if ending.is_empty() => None,
        // The host of a request is the server.
        rest if ending == "host" && (rest.ends_with("request") || rest.ends_with("req")) => None,
        rest if rest.ends_with("resource") => None,
        "r" | "c" | "rem" | "real" | "from" | "user" if !ending.is_empty() => Some(Role::Client),
        rest => CLIENT_ENDINGS.iter().any(|client| rest.ends_with(client)).then_some(Role::Client),
    }
}

/// Whether a word is the name of a client's address.
pub(super) fn names_client(word: &[u8]) -> bool {
    let name: Option<Name> = str::from_utf8(word).ok().and_then(Name::of);

    name.is_some_and(|name| matches!(name.role, Some(Role::Client | Role::Address)))
}
