//! The labels of one line while it passes through a pipeline.
//!
//! A line starts with its stream labels and structured metadata. Parsers add labels, formatters rename them, and `drop`
//! and `keep` remove them. [`LabelSet`] stores all three kinds in one arena that is reset between lines, so a line
//! needs no allocation. Stream labels are copied once per stream, and changes to them are an overlay.
//!
//! The rules are Loki's. A parsed label whose name exists in the stream or the metadata becomes `name_extracted`. A
//! parsed label hides other labels of its name. A label is extracted only once, even if it was dropped in between.
//! Unlike in Loki, a stream label that was dropped no longer causes the `_extracted` suffix.

use std::fmt;

use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The label that holds a line's error type, one of [`LineError`]'s names.
pub const ERROR_LABEL: &str = "__error__";
/// The label that holds the error message.
pub(crate) const ERROR_DETAILS_LABEL: &str = "__error_details__";
/// The label with which Loki marks lines whose errors the query selects.
pub(crate) const PRESERVE_ERROR_LABEL: &str = "__preserve_error__";
/// The suffix added to a parsed label whose name already exists in the stream or the metadata.
pub(crate) const DUPLICATE_SUFFIX: &str = "_extracted";

/// The form in which the name of an exported column is compared: in lower case, with an underscore for any punctuation.
pub fn comparable_name(name: &str) -> String {
    name.replace(|character: char| !character.is_alphanumeric(), "_").to_lowercase()
}

/// Labels that one line may add. Finding a label is a scan, so this bounds a hostile line's cost to a few
/// million comparisons; further labels are ignored.
const OVERLAY_LABELS_MAX: usize = 8192;
/// Maximum bytes of names and values that one line may add. Nested JSON repeats its prefixes in every name, so the size
/// can be quadratic in the line length. Further labels are ignored.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// An arena that grew beyond this size is shrunk after the line that needed it.
const TEXT_BYTES_KEPT_MAX: usize = 1 << 20;

/// Where a label comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Category {
    /// A label of the stream.
    Stream,
    /// Structured metadata of the line.
    Metadata,
    /// Extracted or computed by a stage.
    Parsed,
}

/// The type of a stage failure, which is the value of `__error__`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LineError {
    /// `json` or `unpack`.
    Json,
    /// `logfmt --strict`.
    Logfmt,
    /// A label filter whose label is not a quantity of the kind compared.
    LabelFilter,
    /// `line_format` or `label_format`.
    Template,
    /// `unwrap`.
    SampleExtraction,
}

impl LineError {
    /// Whether a parser failed.
    fn is_parsers(self) -> bool {
        matches!(self, LineError::Json | LineError::Logfmt)
    }

    /// The name clients see.
    pub fn name(self) -> &'static str {
        match self {
            LineError::Json => "JSONParserErr",
            LineError::Logfmt => "LogfmtParserErr",
            LineError::LabelFilter => "LabelFilterErr",
            LineError::Template => "TemplateFormatErr",
            LineError::SampleExtraction => "SampleExtractionErr",
        }
    }
}

/// Whether a line already has a label name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The name is unused.
    New,
    /// The stream or the metadata has it.
    Collides,
    /// Only a parser has extracted it.
    Extracted,
}

/// One label, borrowed from a [`LabelSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its value.
    pub value: &'a str,
    /// Where it comes from.
    pub category: Category,
}

/// A name followed by its value in the arena.
#[derive(Clone, Copy)]
struct Entry {
    start: u32,
    name_len: u32,
    value_len: u32,
    /// Distinguishes most names without comparing them.
    tag: u32,
    category: Category,
    /// Whether the label is visible. A hidden parsed entry still marks the name as extracted.
    live: bool,
}

/// The labels of one line. See the module documentation.
pub struct LabelSet {
    text: String,
    base_text_len: usize,
    /// Labels of the stream, sorted by name; dead ones are hidden for this line.
    base: Vec<Entry>,
    base_hash: u128,
    base_hidden: bool,
    overlay: Vec<Entry>,
    /// Live overlay entries by name; valid from `seal` to the next change.
    order: Vec<u32>,
    error: Option<LineError>,
    parser_failed: bool,
    details: String,
    /// Where [`renamed`](Self::renamed) writes.
    renamed: String,
    /// The name of a metadata label that every line will have, even if it has not been added yet.
    expected: Option<&'static str>,
    /// Whether that label was removed from this line.
    expected_gone: bool,
}

impl LabelSet {
    /// Creates a set from stream labels in any order. For duplicate names, the last one wins.
    pub fn new(stream: &[(&str, &str)]) -> LabelSet {
        let mut set = LabelSet {
            text: String::new(),
            base_text_len: 0,
            base: Vec::with_capacity(stream.len()),
            base_hash: 0,
            base_hidden: false,
            overlay: Vec::new(),
            order: Vec::new(),
            error: None,
            parser_failed: false,
            details: String::new(),
            renamed: String::new(),
            expected: None,
            expected_gone: false,
        };
        let mut sorted = stream.to_vec();
        sorted.sort_by_key(|(name, _)| *name);
        for (i, (name, value)) in sorted.iter().enumerate() {
            if sorted.get(i + 1).is_some_and(|next| next.0 == *name) {
                continue;
            }
            let entry = set.write(Category::Stream, name, |text| text.push_str(value));
            set.base_hash = set.base_hash.wrapping_add(set.entry_hash(&entry));
            set.base.push(entry);
        }
        set.base_text_len = set.text.len();
        set
    }

    /// Reserves a metadata name that every line will have, even if it is added last, so that parsers treat it as a
    /// collision.
    pub(crate) fn expect_metadata(&mut self, name: Option<&'static str>) {
        self.expected = name;
    }

    /// Discards the changes made for the last line.
    pub fn reset(&mut self) {
        self.text.truncate(self.base_text_len);
        if self.text.capacity() > self.base_text_len + TEXT_BYTES_KEPT_MAX {
            self.text.shrink_to(self.base_text_len + TEXT_BYTES_KEPT_MAX);
        }
        self.overlay.clear();
        self.order.clear();
        self.error = None;
        self.parser_failed = false;
        self.expected_gone = false;
        self.details.clear();
        if self.base_hidden {
            self.base_hidden = false;
            self.base.iter_mut().for_each(|entry| entry.live = true);
        }
    }

    /// The value of a visible label.
    pub fn get(&self, name: &str) -> Option<&str> {
        let entry = self.find_visible(name)?;
        Some(self.value(entry))
    }

    /// The value of a visible label, `__error__` and `__error_details__` included.
    pub(crate) fn get_or_error(&self, name: &str) -> Option<&str> {
        match name {
            ERROR_LABEL if self.error.is_some() => self.error.map(LineError::name),
            ERROR_DETAILS_LABEL if !self.details.is_empty() => Some(&self.details),
            _ => self.get(name),
        }
    }

    /// Where a visible label comes from.
    pub fn category(&self, name: &str) -> Option<Category> {
        self.find_visible(name).map(|entry| entry.category)
    }

    /// Whether the stream or the metadata has a label of this name, and it was not dropped: a parser must then call
    /// its label `name_extracted`.
    pub(crate) fn collides(&self, name: &str) -> bool {
        let tag = tag(name);
        self.base_collides(tag, name)
            || self
                .overlay
                .iter()
                .any(|entry| entry.live && entry.category == Category::Metadata && self.is(entry, tag, name))
    }

    /// A stream label that is hidden by a parsed label still collides. One that was dropped does not.
    fn base_collides(&self, tag: u32, name: &str) -> bool {
        let stands = |entry: &Entry| entry.live || self.extracted(name);
        self.expected == Some(name) && !self.expected_gone
            || self.base.iter().any(|entry| self.is(entry, tag, name) && stands(entry))
    }

    /// Whether this line has had a parsed label of this name, even one dropped since.
    pub fn extracted(&self, name: &str) -> bool {
        let tag = tag(name);
        self.overlay.iter().any(|entry| entry.category == Category::Parsed && self.is(entry, tag, name))
    }

    /// Combines [`collides`](Self::collides) and [`extracted`](Self::extracted) in one lookup.
    pub(crate) fn presence(&self, name: &str) -> Presence {
        let tag = tag(name);
        if self.base_collides(tag, name) {
            return Presence::Collides;
        }
        let mut presence = Presence::New;
        for entry in &self.overlay {
            if !self.is(entry, tag, name) {
                continue;
            }
            match entry.category {
                Category::Parsed => presence = Presence::Extracted,
                _ if entry.live => return Presence::Collides,
                _ => {}
            }
        }
        presence
    }

    /// Adds a parsed label that is [`Presence::New`], so that there is nothing to hide or to replace.
    pub(crate) fn add_new_parsed(&mut self, name: &str, write: impl FnOnce(&mut String)) {
        if self.is_full() {
            return;
        }
        let entry = self.write(Category::Parsed, name, write);
        self.overlay.push(entry);
    }

    /// Adds structured metadata, as `name_extracted` where the stream has the name already.
    pub fn add_metadata(&mut self, name: &str, value: &str) {
        match name {
            ERROR_LABEL | ERROR_DETAILS_LABEL => {
                self.put(Category::Parsed, name, |text| text.push_str(value))
            }
            _ if self.base_has(name) => self.renamed(name, |labels, renamed| {
                labels.put(Category::Metadata, renamed, |text| text.push_str(value));
            }),
            _ => self.put(Category::Metadata, name, |text| text.push_str(value)),
        }
    }

    /// Calls `with` with `name_extracted`, built in a buffer that is reused between lines.
    pub(crate) fn renamed<T>(&mut self, name: &str, with: impl FnOnce(&mut Self, &str) -> T) -> T {
        let mut renamed = std::mem::take(&mut self.renamed);
        renamed.clear();
        renamed.extend([name, DUPLICATE_SUFFIX]);
        let done = with(self, &renamed);
        self.renamed = renamed;
        done
    }

    /// Sets a parsed label, which hides those of its name in the other categories.
    pub(crate) fn set_parsed(&mut self, name: &str, value: &str) {
        self.set_parsed_with(name, |text| text.push_str(value));
    }

    /// [`set_parsed`](Self::set_parsed) with a value that is appended to the arena; `write` may only append.
    pub(crate) fn set_parsed_with(&mut self, name: &str, write: impl FnOnce(&mut String)) {
        let tag = tag(name);
        self.hide_base(tag, name);
        for i in 0..self.overlay.len() {
            let entry = self.overlay[i];
            if entry.category == Category::Metadata && self.is(&entry, tag, name) {
                self.overlay[i].live = false;
            }
        }
        self.put(Category::Parsed, name, write);
    }

    /// Gives `target` the value of `source` and removes `source`; nothing happens if that is not visible.
    pub fn rename(&mut self, target: &str, source: &str) {
        let Some(entry) = self.find_visible(source).copied() else { return };
        let start = (entry.start + entry.name_len) as usize;
        self.set_parsed_with(target, |text| text.extend_from_within(start..start + entry.value_len as usize));
        self.remove(source);
    }

    /// Removes a label from every category.
    pub fn remove(&mut self, name: &str) {
        let tag = tag(name);
        self.expected_gone |= self.expected == Some(name);
        self.hide_base(tag, name);
        for i in 0..self.overlay.len() {
            let entry = self.overlay[i];
            if entry.live && self.is(&entry, tag, name) {
                self.overlay[i].live = false;
            }
        }
    }

    /// Removes every label for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &str) -> bool) {
        for i in 0..self.base.len() {
            let entry = self.base[i];
            if entry.live && !keep(self.name(&entry), self.value(&entry)) {
                self.base[i].live = false;
                self.base_hidden = true;
            }
        }
        for i in 0..self.overlay.len() {
            let entry = self.overlay[i];
            if entry.live && !keep(self.name(&entry), self.value(&entry)) {
                self.expected_gone |= self.expected == Some(self.name(&entry));
                self.overlay[i].live = false;
            }
        }
    }

    /// The line's error, if any.
    pub fn error(&self) -> Option<LineError> {
        self.error
    }

    /// The error message, or an empty string.
    pub(crate) fn error_details(&self) -> &str {
        &self.details
    }

    /// Records an error, replacing any earlier one.
    pub(crate) fn set_error(&mut self, error: LineError, details: fmt::Arguments<'_>) {
        self.mark_error(error);
        self.details.clear();
        // Writing to a String cannot fail.
        let _ = fmt::Write::write_fmt(&mut self.details, details);
    }

    /// Records an error without a message.
    pub(crate) fn mark_error(&mut self, error: LineError) {
        self.error = Some(error);
        self.parser_failed |= error.is_parsers();
    }

    /// Whether a parser failed on this line, regardless of later errors.
    pub(crate) fn parser_failed(&self) -> bool {
        self.parser_failed
    }

    /// Clears `__error__`.
    pub(crate) fn clear_error(&mut self) {
        self.error = None;
    }

    /// Clears `__error_details__`.
    pub(crate) fn clear_error_details(&mut self) {
        self.details.clear();
    }

    /// Finalizes the set: converts the error to labels and sorts the labels, so that [`iter`](Self::iter) can be
    /// called.
    pub fn seal(&mut self) {
        self.order.clear();
        if let Some(error) = self.error {
            self.put(Category::Parsed, ERROR_LABEL, |text| text.push_str(error.name()));
        }
        // Loki shows details left behind by `drop __error__` only if something else changed as well.
        if !self.details.is_empty() && (self.error.is_some() || self.base_hidden || !self.overlay.is_empty())
        {
            let details = std::mem::take(&mut self.details);
            self.put(Category::Parsed, ERROR_DETAILS_LABEL, |text| text.push_str(&details));
            self.details = details;
        }
        let mut order = std::mem::take(&mut self.order);
        order.extend((0..self.overlay.len() as u32).filter(|i| self.overlay[*i as usize].live));
        order.sort_unstable_by(|a, b| {
            self.name(&self.overlay[*a as usize]).cmp(self.name(&self.overlay[*b as usize]))
        });
        self.order = order;
    }

    /// The visible labels, sorted by name, as of the last [`seal`](Self::seal). Stages use [`visible`](Self::visible).
    pub fn iter(&self) -> impl Iterator<Item = Label<'_>> {
        let mut base = self.base.iter().filter(|entry| entry.live).peekable();
        let mut overlay = self.order.iter().map(|i| &self.overlay[*i as usize]).peekable();
        std::iter::from_fn(move || {
            let overlay_first = match (base.peek(), overlay.peek()) {
                (Some(b), Some(o)) => self.name(o) < self.name(b),
                (None, _) => true,
                (Some(_), None) => false,
            };
            let next = if overlay_first { overlay.next() } else { base.next() };
            next.map(|entry| self.label(entry))
        })
    }

    /// The visible labels in no particular order, without the error labels.
    pub fn visible(&self) -> impl Iterator<Item = Label<'_>> {
        self.base.iter().chain(&self.overlay).filter(|entry| entry.live).map(|entry| self.label(entry))
    }

    /// A hash of the visible labels, independent of their categories and stream. It is the sum of the labels' hashes,
    /// so it needs no sorting and is cheap for a line that changes nothing. Call it after [`seal`](Self::seal).
    pub fn hash(&self) -> u128 {
        let added = self.overlay.iter().filter(|entry| entry.live);
        added.fold(self.visible_base_hash(), |sum, entry| sum.wrapping_add(self.entry_hash(entry)))
    }

    /// Like [`hash`](Self::hash), but it depends on the categories, and leaves out the parsed labels whose names fail a test.
    pub fn hash_with_categories(&self, mut keeps_parsed: impl FnMut(&str) -> bool) -> u128 {
        let added = self.overlay.iter().filter(|entry| {
            entry.live && (entry.category != Category::Parsed || keeps_parsed(self.name(entry)))
        });

        added.fold(self.visible_base_hash(), |sum, entry| {
            sum.wrapping_add(self.entry_hash(entry).rotate_left(u32::BITS * entry.category as u32))
        })
    }

    fn visible_base_hash(&self) -> u128 {
        let hidden = self.base.iter().filter(|entry| !entry.live);
        hidden.fold(self.base_hash, |sum, entry| sum.wrapping_sub(self.entry_hash(entry)))
    }

    fn base_has(&self, name: &str) -> bool {
        let tag = tag(name);
        self.base.iter().any(|entry| self.is(entry, tag, name))
    }

    fn find_visible(&self, name: &str) -> Option<&Entry> {
        let tag = tag(name);
        self.overlay.iter().chain(&self.base).find(|entry| entry.live && self.is(entry, tag, name))
    }

    fn hide_base(&mut self, tag: u32, name: &str) {
        if let Some(i) = self.base.iter().position(|entry| entry.live && self.is(entry, tag, name)) {
            self.base[i].live = false;
            self.base_hidden = true;
        }
    }

    /// Appends or replaces an overlay entry of this category and name.
    fn put(&mut self, category: Category, name: &str, write: impl FnOnce(&mut String)) {
        if self.is_full() {
            return;
        }
        let entry = self.write(category, name, write);
        let same = self.overlay.iter().position(|e| e.category == category && self.is(e, entry.tag, name));
        match same {
            Some(i) => self.overlay[i] = entry,
            None => self.overlay.push(entry),
        }
    }

    fn is_full(&self) -> bool {
        self.overlay.len() >= OVERLAY_LABELS_MAX || self.text.len() - self.base_text_len > TEXT_BYTES_MAX
    }

    fn write(&mut self, category: Category, name: &str, write: impl FnOnce(&mut String)) -> Entry {
        let start = self.text.len();
        self.text.push_str(name);
        write(&mut self.text);
        let value_len = (self.text.len() - start - name.len()) as u32;
        Entry {
            start: start as u32,
            name_len: name.len() as u32,
            value_len,
            tag: tag(name),
            category,
            live: true,
        }
    }

    fn is(&self, entry: &Entry, tag: u32, name: &str) -> bool {
        entry.tag == tag && self.name(entry) == name
    }

    fn name(&self, entry: &Entry) -> &str {
        &self.text[entry.start as usize..][..entry.name_len as usize]
    }

    fn value(&self, entry: &Entry) -> &str {
        &self.text[(entry.start + entry.name_len) as usize..][..entry.value_len as usize]
    }

    fn label(&self, entry: &Entry) -> Label<'_> {
        Label { name: self.name(entry), value: self.value(entry), category: entry.category }
    }

    fn entry_hash(&self, entry: &Entry) -> u128 {
        let text = &self.text[entry.start as usize..][..(entry.name_len + entry.value_len) as usize];
        xxh3_128_with_seed(text.as_bytes(), u64::from(entry.name_len))
    }
}

impl fmt::Debug for LabelSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.visible()).finish()
    }
}

/// A cheap tag from a name's length and a few of its bytes. It distinguishes most names of one line.
fn tag(name: &str) -> u32 {
    let bytes = name.as_bytes();
    let at = |i: usize| u32::from(bytes.get(i).copied().unwrap_or(0));
    let last = u32::from(bytes.last().copied().unwrap_or(0));
    let middle = u32::from(bytes.get(bytes.len() / 2).copied().unwrap_or(0));
    (at(0) | middle << 8 | last << 16 | at(2) << 24) ^ (bytes.len() as u32).wrapping_mul(0x9E37_79B1)
}

#[cfg(test)]
mod tests;
