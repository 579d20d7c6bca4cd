//! The pattern of a message: a regular expression with placeholders such as `%{ip:client_ip}`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::sync::OnceLock;

use regex_automata::meta::Regex;
use regex_automata::util::primitives::NonMaxUsize;
use regex_automata::{Anchored, Input, PatternID};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Dot, Hir, HirKind, Look};

use super::backtrack::CaptureScratch;
use super::derived::{LEVEL, TIME};
use super::grok::{self, ExactPattern};
use super::near_match::NearMatcher;
use super::program::Program;
use crate::digits;
use crate::timestamp::DATETIME;

/// The maximum nesting of placeholders.
const DEPTH_MAX: usize = 16;
/// The maximum number of groups in a pattern. The memory for a match grows with it.
const GROUPS_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 128;

/// Stands for the end of a near match. A pattern that can have one has literal text, so its other matches are not empty.
pub(super) const NEAR_MATCH: usize = 0;

const TYPES: [(&str, &str); 11] = [
    ("int", r"[+-]?\d+"),
    ("number", r"[+-]?\d+(?:\.\d+)?"),
    ("word", r"\S+"),
    ("name", r"[\w.-]+"),
    ("ipv4", r"\d+\.\d+\.\d+\.\d+"),
    ("ip", r"%{ipv4}|[[:xdigit:]]*:[[:xdigit:]]*:[[:xdigit:]:]*(?:\.\d+\.\d+\.\d+)?(?:%[\w.-]+)?"),
    ("host", r"[\w.:%-]*\w(?:::)?"),
    ("text", ".*"),
    ("any", ".*?"),
    ("quoted", r#"[^"\\]*(?:\\.[^"\\]*)*"#),
    (
        "timestamp",
        concat!(
            r"(?:\d{4}[-/.]\d\d?[-/.]\d\d?[T ] ?|\d\d?[-/ ][A-Z][a-z]{2}[-/ ]\d{4}[: ]",
            r"|(?:[A-Z][a-z]{2} )?[A-Z][a-z]{2}  ?\d\d?,? (?:\d{4} )?)",
            r"\d\d?:\d\d:\d\d(?:[.,]\d+)?(?:Z| ?[+-]\d\d(?::?\d\d)?\b)?",
        ),
    ),
];

/// What a captured text is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Field(String),
    /// Text in any format.
    Message,
    /// The same, with the escapes of a JSON string.
    JsonMessage,
    Pairs,
    /// Pairs whose values end at the next key.
    SpacedPairs,
}

/// An invalid pattern.
#[derive(Debug)]
pub(super) struct PatternError {
    pub(super) offset: usize,
    pub(super) message: String,
}

#[derive(Debug)]
struct Compiled {
    program: Option<Program>,
    regex: Regex,
    /// The index of each role's group.
    groups: Vec<Option<usize>>,
}

#[derive(Debug)]
pub(super) struct Pattern {
    /// Without a final `.*` or `%{message}`, so that the rest of a line is not read.
    pub(super) hir: Hir,
    /// Whether the text after a match is a message.
    pub(super) ends_with_message: bool,
    /// The role of each named group in `hir`.
    pub(super) roles: Vec<Role>,
    /// Its exact reading, if it is a Grok pattern. The other members then have the lenient one.
    pub(super) exact: Option<Box<ExactPattern>>,
    /// Most patterns never match on a node, and are never compiled.
    compiled: OnceLock<Compiled>,
    near: OnceLock<NearMatcher>,
}

impl Pattern {
    /// Subtracts the size of the expanded pattern from `bytes_left`.
    pub(super) fn parse(
        source: &str,
        defined: &BTreeMap<String, String>,
        bytes_left: &mut usize,
    ) -> Result<Self, PatternError> {
        let mut expansion = Expansion {
            defined,
            bytes_max: *bytes_left,
            text: String::new(),
            roles: Vec::new(),
            is_grok: false,
            is_exact: false,
            has_own_port: false,
        };
        let mut offsets = expansion.expand(source)?;
        if expansion.is_grok {
            // Grok's escapes also apply before its first type.
            offsets = expansion.expand(source)?;
        }
        *bytes_left = bytes_left.saturating_sub(expansion.text.len());

        let mut parser =
            ParserBuilder::new().unicode(false).utf8(false).dot_matches_new_line(true).nest_limit(64).build();
        let hir = parser.parse(&expansion.text).map_err(|error| syntax_error(&error, &offsets))?;
        if hir.properties().explicit_captures_len() > GROUPS_MAX {
            return Err(PatternError {
                offset: 0,
                message: format!("the pattern has more than {GROUPS_MAX} groups"),
            });
        }
        if expansion.is_grok
            && let Some(at) = grok::find_possessive(&expansion.text)
        {
            let message = "possessive quantifiers are not supported; remove the `+` after the quantifier";
            return Err(PatternError { offset: offsets[at], message: message.to_owned() });
        }

        let exact = expansion.exact_reading(source).map(Box::new);
        Ok(Pattern { exact, ..Self::anchored(hir, expansion) })
    }

    fn anchored(hir: Hir, expansion: Expansion<'_>) -> Self {
        let Expansion { mut roles, is_grok, .. } = expansion;
        let mut parts = if let HirKind::Concat(parts) = hir.kind() { parts.clone() } else { vec![hir] };
        let last = parts.last().expect("a concatenation is not empty");
        // The two readings of a Grok pattern can end at different places.
        let ends_with_message = !is_grok
            && roles.last() == Some(&Role::Message)
            && matches!(last.kind(), HirKind::Capture(group) if group.name.as_deref() == Some(&group_name(roles.len() - 1)));

        if ends_with_message {
            roles.pop();
        }
        if ends_with_message || is_anything(last) {
            parts.pop();
        } else if !is_grok {
            parts.push(Hir::look(Look::End));
        }

        // Each match starts at the start of the text, and `backtrack` has no instruction for `^`.
        if matches!(parts.first().map(Hir::kind), Some(HirKind::Look(Look::Start | Look::StartLF))) {
            parts.remove(0);
        }

        Pattern {
            hir: Hir::concat(parts),
            ends_with_message,
            roles,
            exact: None,
            compiled: OnceLock::new(),
            near: OnceLock::new(),
        }
    }

    /// The names that it captures.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.roles
            .iter()
            .chain(self.exact.iter().flat_map(|exact| &exact.roles))
            .filter_map(|role| if let Role::Field(name) = role { Some(name.as_str()) } else { None })
    }

    pub(super) fn has_capture(&self, name: &str) -> bool {
        self.names().any(|other| other == name)
    }

    /// The longest literal outside all groups, which each match contains. It may be empty.
    pub(super) fn required_literal(&self) -> &[u8] {
        let HirKind::Concat(parts) = self.hir.kind() else { return &[] };
        let literals = parts
            .iter()
            .filter_map(|part| if let HirKind::Literal(text) = part.kind() { Some(&*text.0) } else { None });

        literals.max_by_key(|text| text.len()).unwrap_or_default()
    }

    fn compiled(&self) -> &Compiled {
        self.compiled.get_or_init(|| {
            // The matcher has already found the match, so a DFA would only repeat its work.
            let config = Regex::config()
                .hybrid(false)
                .dfa(false)
                .onepass(false)
                .auto_prefilter(false)
                .utf8_empty(false)
                .nfa_size_limit(None);
            let regex = Regex::builder()
                .configure(config)
                .build_from_hir(&self.hir)
                .expect("a matcher has compiled it");
            let group = |role: usize| regex.group_info().to_index(PatternID::ZERO, &group_name(role));
            let groups = (0..self.roles.len()).map(group).collect();

            Compiled { program: Program::compile(&self.hir), regex, groups }
        })
    }

    pub(super) fn is_match(&self, text: &[u8]) -> bool {
        let text = text.trim_ascii_end();
        digits::read(text);

        self.compiled().regex.is_match(Input::new(text).anchored(Anchored::Yes)) || self.is_exact_match(text)
    }

    pub(super) fn is_exact_match(&self, text: &[u8]) -> bool {
        self.exact.as_ref().is_some_and(|exact| exact.is_match(text))
    }

    /// Whether it matches except for one detail.
    pub(super) fn is_near_match(&self, text: &[u8]) -> bool {
        let fields = self.roles.iter().enumerate().filter_map(|(index, role)| match role {
            Role::Field(name) => Some((group_name(index), name.as_str())),
            _ => None,
        });

        self.near.get_or_init(|| NearMatcher::new(&self.hir, fields)).captures(text).is_some()
    }

    /// The number of values that a match captures, apart from those of a header and free text.
    pub(super) fn count_values(&self, text: &[u8], end: usize) -> usize {
        let is_value = |role: &Role| !matches!(role, Role::Field(name) if [TIME, LEVEL, "_text"].contains(&name.as_str()));

        self.captures(text, end, &mut CaptureScratch::default())
            .filter(|(role, place)| is_value(role) && !place.is_empty())
            .count()
    }

    /// The end of the match at the start of a text.
    pub(super) fn find(&self, text: &[u8]) -> Option<usize> {
        digits::read(text);
        let found = self.compiled().regex.search_half(&Input::new(text).anchored(Anchored::Yes));

        found.map(|end| end.offset()).or_else(|| self.is_exact_match(text).then_some(text.len()))
    }

    /// The captures of a match that ends at `end`. Those of Grok come first. The lenient reading adds the fields that Grok
    /// lacks or cuts short, so that searches and masks still cover them.
    pub(super) fn captures<'a>(
        &'a self,
        text: &[u8],
        end: usize,
        scratch: &'a mut CaptureScratch,
    ) -> impl Iterator<Item = (&'a Role, Range<usize>)> + use<'a> {
        scratch.exact.clear();
        let exact_roles =
            self.exact.as_ref().filter(|exact| exact.capture(text, scratch)).map(|exact| &exact.roles);

        let Compiled { program, regex, groups } = self.compiled();
        scratch.slots.clear();
        scratch.slots.resize(regex.group_info().slot_len(), None);

        if end == NEAR_MATCH
            && let Some(places) = self.near.get().and_then(|near| near.captures(text))
        {
            for (group, place) in places.into_iter().enumerate() {
                scratch.slots[2 * group] = place.as_ref().and_then(|place| NonMaxUsize::new(place.start));
                scratch.slots[2 * group + 1] = place.and_then(|place| NonMaxUsize::new(place.end));
            }
        } else if program.as_ref().and_then(|program| program.run(text, end, scratch)).is_none() {
            let input = Input::new(text).range(..end).anchored(Anchored::Yes);
            digits::read(text);

            if regex.search_slots(&input, &mut scratch.slots).is_none() {
                scratch.slots.fill(None);
            }
        }

        let CaptureScratch { slots, exact, .. } = &*scratch;
        let lenient = self.roles.iter().zip(groups).filter_map(move |(role, group)| {
            let slot = 2 * (*group)?;
            Some((role, slots[slot]?.get()..slots[slot + 1]?.get()))
        });

        let exact = exact.iter().filter_map(move |(role, place)| Some((&exact_roles?[*role], place.clone())));
        exact.clone().chain(lenient.filter(move |(role, place)| {
            let own = exact.clone().find(|(other, _)| other == role);

            own.is_none_or(|(_, own)| {
                matches!(role, Role::Field(_)) && own.start == place.start && own.end < place.end
            })
        }))
    }
}

/// Groups are numbered, because a name may occur several times.
pub(super) fn group_name(role: usize) -> String {
    format!("g{role}")
}

pub(super) fn is_anything(hir: &Hir) -> bool {
    matches!(hir.kind(), HirKind::Repetition(all) if all.min == 0 && all.max.is_none() && *all.sub == Hir::dot(Dot::AnyByte))
}

fn syntax_error(error: &regex_syntax::Error, offsets: &[usize]) -> PatternError {
    let (at, reason) = match error {
        regex_syntax::Error::Parse(error) => (
            error.span().start.offset,
            grok::advice(error).map_or_else(|| error.kind().to_string(), str::to_owned),
        ),
        regex_syntax::Error::Translate(error) => (error.span().start.offset, error.kind().to_string()),
        other => (0, other.to_string()),
    };

    PatternError {
        offset: offsets.get(at).or(offsets.last()).copied().unwrap_or(0),
        message: format!("invalid regular expression: {reason}"),
    }
}

/// Checks that a field can become a label.
pub(super) fn check_field_name(name: &str) -> Result<(), String> {
    let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.len() <= NAME_BYTES_MAX
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');

    is_valid.then_some(()).ok_or_else(|| {
        format!("invalid field name {name:?}; use letters, digits and underscores, and start with a letter")
    })
}

struct Expansion<'d> {
    defined: &'d BTreeMap<String, String>,
    bytes_max: usize,
    text: String,
    roles: Vec<Role>,
    /// Whether the pattern has a Grok type. As in Grok, its match can then end before the text does.
    is_grok: bool,
    /// Whether it gives the exact reading of a Grok pattern.
    is_exact: bool,
    /// Whether the pattern itself captures `port`, so that `URIHOST` must not.
    has_own_port: bool,
}

impl<'d> Expansion<'d> {
    /// Expands a whole pattern, and returns the offset in the source for each byte of the expansion.
    fn expand(&mut self, source: &str) -> Result<Vec<usize>, PatternError> {
        let mut offsets = Vec::new();
        let mut rest = source;
        self.text.clear();
        self.roles.clear();

        while !rest.is_empty() {
            let offset = source.len() - rest.len();
            rest = self.token(rest, 0).map_err(|message| PatternError { offset, message })?;
            offsets.resize(self.text.len(), offset);
        }
        Ok(offsets)
    }

    /// Expands a valid Grok pattern again. The result is at most a few times as large.
    fn exact_reading(&self, source: &str) -> Option<ExactPattern> {
        let mut exact = self.is_grok.then(|| Expansion {
            bytes_max: self.text.len().saturating_mul(32),
            text: String::new(),
            roles: Vec::new(),
            is_exact: true,
            has_own_port: self.roles.iter().any(|role| matches!(role, Role::Field(name) if name == "port")),
            ..*self
        })?;

        exact.expand(source).ok()?;
        ExactPattern::parse(&exact.text, exact.roles)
    }

    /// Expands the start of a pattern, and returns the rest.
    fn token<'s>(&mut self, source: &'s str, depth: usize) -> Result<&'s str, String> {
        if self.text.len() >= self.bytes_max {
            return Err("the patterns are too large once their placeholders are expanded".to_owned());
        }

        if let Some(open) = source.strip_prefix("%{") {
            let (placeholder, rest) = open.split_once('}').ok_or("the placeholder has no closing `}`")?;
            self.placeholder(placeholder, depth)?;
            return Ok(rest);
        }

        let group = source.strip_prefix("(?<").or_else(|| source.strip_prefix("(?P<"));
        if let Some((name, rest)) =
            group.filter(|group| !group.starts_with(['=', '!'])).and_then(|group| group.split_once('>'))
        {
            let role = Self::field(name)?;
            self.open(role);
            return Ok(rest);
        }

        // A Unicode class takes a thousand times the memory of its source, and with `x` a comment could hide a group.
        let mut flags =
            source.strip_prefix("(?").unwrap_or_default().bytes().take_while(u8::is_ascii_alphabetic);
        if flags.any(|flag| matches!(flag, b'u' | b'x')) {
            return Err("the flags `u` and `x` are not supported".to_owned());
        }

        if self.is_exact
            && let Some((flags, rest)) = grok::translate_flags(source)
        {
            self.text.push_str(&flags);
            return Ok(rest);
        }

        let characters = if source.starts_with('\\') { 2 } else { 1 };
        let (token, rest) = source.split_at(source.chars().take(characters).map(char::len_utf8).sum());
        // Our parser reads these escapes as word boundaries.
        let is_bracket = self.is_grok && matches!(token, r"\<" | r"\>");
        self.text.push_str(if is_bracket { &token[1..] } else { token });
        Ok(rest)
    }

    fn field(written: &str) -> Result<Role, String> {
        let name = grok::field_name(written);
        check_field_name(&name)?;

        Ok(Role::Field(name))
    }

    /// The pattern of a type. A definition replaces `datetime` or a Grok type, because it may be older than they are.
    fn resolve(&mut self, kind: &str) -> Result<&'d str, String> {
        match (TYPES.iter().find(|(name, _)| *name == kind), self.defined.get(kind)) {
            (Some(_), Some(_)) => {
                return Err(format!("{kind:?} is a built-in type; use another name in [define]"));
            }
            (Some((_, source)), None) => return Ok(source),
            (None, Some(source)) => return Ok(source),
            (None, None) => {}
        }
        if kind == "datetime" {
            return Ok(DATETIME.as_str());
        }

        self.is_grok = true;
        if !self.is_exact {
            grok::check_position(kind, &self.text)?;
        }
        grok::pattern_of(kind, self.is_exact && !(kind == "URIHOST" && self.has_own_port)).ok_or_else(|| {
            format!(
                "unknown type {kind:?}; use one of {}, datetime, a common Grok type, or a name in [define]",
                TYPES.map(|(name, _)| name).join(", ")
            )
        })
    }

    fn open(&mut self, role: Role) {
        write!(self.text, "(?<{}>", group_name(self.roles.len())).expect("a String takes any text");
        self.roles.push(role);
    }

    fn placeholder(&mut self, placeholder: &str, depth: usize) -> Result<(), String> {
        if let Some(guard) = placeholder.strip_prefix('?').filter(|_| self.is_exact) {
            // The position makes the name unique.
            let position = self.text.len();
            write!(self.text, "(?<{guard}.{position}>)").expect("a String takes any text");
            return Ok(());
        }

        let (kind, role) = match (placeholder, placeholder.split_once(':')) {
            ("message", _) => ("text", Some(Role::Message)),
            ("json_message", _) => ("quoted", Some(Role::JsonMessage)),
            ("pairs", _) => ("text", Some(Role::Pairs)),
            ("spaced_pairs", _) => ("text", Some(Role::SpacedPairs)),
            (_, Some((kind, name))) => (kind, Some(Self::field(name)?)),
            (kind, None) => (kind, None),
        };
        if depth == DEPTH_MAX {
            return Err(format!("the placeholder {kind:?} refers to itself, or is nested too deeply"));
        }

        let mut rest = self.resolve(kind)?;

        match role {
            Some(role) => self.open(role),
            None => self.text.push_str("(?:"),
        }
        // Our own types span lines in a Grok pattern too.
        if self.is_exact && TYPES.iter().any(|(name, _)| *name == kind) {
            self.text.push_str("(?s)");
        }
        while !rest.is_empty() {
            rest = self.token(rest, depth + 1)?;
        }
        self.text.push(')');
        Ok(())
    }
}
