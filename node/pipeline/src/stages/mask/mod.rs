//! The `mask` stage, which replaces sensitive values in the line, the structured metadata and the label values.

mod credentials;
mod custom;
mod escapes;
#[cfg(test)]
mod field_tests;
mod fields;
mod patterns;
mod quotes;
mod redact;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_logql::re2::{Re2, lossy};

pub use self::credentials::mask_credentials;
use self::custom::CustomLookup;
use self::fields::{CustomFields, Fields};
use self::patterns::Pattern;
use self::redact::MATCHES_MAX;
use super::format_source::TenantFormats;
use super::stage::{Next, Now, Stage, missing};
use crate::entry::Entry;
use crate::labels::{Labels, TENANT};
use crate::loss::{Effect, Loss};
use crate::yaml::{Problem, Section};

const DEFAULT_REPLACEMENT: &str = "[masked]";
/// Maximum length of `replacement`. A higher value lets lines grow more.
const REPLACEMENT_BYTES_MAX: usize = 64;

/// How often a string within a string is decoded.
const DEPTH_MAX: usize = 4;
/// How often the search of one expression resumes within its last match, which could take quadratic time.
const RESUMES_MAX: usize = 256;
const OVERFLOW: Loss = Loss {
    effect: Effect::Altered,
    reason: "mask_overflow",
    message: "masked a whole line or value, because it has too many matches or nested encodings",
};

/// The byte ranges of a text that must be masked.
#[derive(Debug, Default)]
struct Matches {
    ranges: Vec<Range<usize>>,
}

impl Matches {
    fn add(&mut self, range: Range<usize>) {
        if !range.is_empty() && !self.is_full() {
            self.ranges.push(range);
        }
    }

    fn is_full(&self) -> bool {
        self.ranges.len() > MATCHES_MAX
    }

    /// The ranges in order, with those that overlap or touch merged.
    fn into_sorted(mut self) -> Vec<Range<usize>> {
        self.ranges.sort_unstable_by_key(|range| range.start);
        self.ranges.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches {
                kept.end = kept.end.max(next.end);
            }
            touches
        });
        self.ranges
    }
}

/// Masks single texts.
#[derive(Debug)]
struct Masker {
    patterns: Vec<Pattern>,
    expressions: Vec<Re2>,
    fields: Option<Fields>,
    replacement: String,
    /// Whether a text was replaced as a whole since this was last cleared.
    has_overflowed: bool,
}

impl Masker {
    /// The masked text, or `None` if nothing matches. `name` is set for the value of a label or of metadata.
    fn mask(&mut self, name: Option<&str>, text: &str) -> Option<String> {
        self.mask_nested(name, text, 0)
    }

    fn mask_nested(&mut self, name: Option<&str>, sent: &str, depth: usize) -> Option<String> {
        if name.zip(self.fields.as_ref()).is_some_and(|(name, fields)| fields.selects(name)) {
            return (!sent.is_empty()).then(|| self.replacement.clone());
        }
        let (rewritten, done) = self.mask_escaped_strings(sent, depth).unzip();
        let (text, mut matches) = (rewritten.as_deref().unwrap_or(sent), Matches::default());
        self.find_expressions(text.as_bytes(), &mut matches);
        // Before decoding, these matches would run over the escaped quotes and line ends.
        if let Some(done) = done.filter(|_| !matches.is_full()) {
            matches.ranges.retain(|found| {
                let around = done.get(done.partition_point(|string| string.end < found.end));
                around.is_none_or(|string| found.start <= string.start + 1)
            });
        }
        patterns::find(&self.patterns, text, &mut matches);
        name.into_iter().for_each(|name| self.find_by_name(name, text, &mut matches));

        // Fields do their own decoding. They are needed in a decoded string only if another match could replace their name.
        let fields = self.fields.as_mut().filter(|_| depth == 0 || !matches.ranges.is_empty());
        let values = fields.map_or(Some(Vec::new()), |fields| fields.find(text));
        if matches.ranges.is_empty() && values.as_ref().is_some_and(Vec::is_empty) {
            return rewritten;
        }
        if name.is_some() && matches.ranges.contains(&(0..text.len())) {
            return Some(self.replacement.clone());
        }

        let masked = values.filter(|_| !matches.is_full()).and_then(|mut edits| {
            edits.extend(redact::edits(text, &matches.into_sorted())?);
            redact::apply(text, edits, &self.replacement)
        });
        self.has_overflowed |= masked.is_none();
        Some(masked.unwrap_or_else(|| self.replacement.clone()))
    }

    /// Decodes, masks and encodes the quoted strings that have escapes. Returns the text and the strings that have changed.
    fn mask_escaped_strings(&mut self, text: &str, depth: usize) -> Option<(String, Vec<Range<usize>>)> {
        let is_needed = !self.expressions.is_empty() || self.fields.is_some() && !self.patterns.is_empty();
        if depth == DEPTH_MAX || !is_needed || !text.contains('\\') {
            return None;
        }
        let (mut out, mut kept, mut done) = (String::new(), 0, Vec::new());
        for string in quotes::strings(text.as_bytes()).filter(|string| text[string.clone()].contains('\\')) {
            let Ok(decoded) = serde_json::from_str::<String>(&text[string.clone()]) else { continue };
            let Some(masked) = self.mask_nested(None, &decoded, depth + 1) else { continue };
            out.push_str(&text[kept..string.start]);
            let start = out.len();
            out.push_str(&serde_json::Value::String(masked).to_string());
            done.push(start..out.len());
            kept = string.end;
        }
        (kept > 0).then(|| (out + &text[kept..], done))
    }

    /// Adds the matches that a field would have within a line of logfmt or JSON.
    fn find_by_name(&self, path: &str, text: &str, matches: &mut Matches) {
        let key = path.rsplit('.').next().unwrap_or(path);
        if key.to_ascii_lowercase().ends_with("authorization") {
            let (prefix, mut found) = ("authorization: ", Matches::default());
            patterns::find(&self.patterns, &[prefix, text].concat(), &mut found);
            found.ranges.into_iter().for_each(|range| {
                matches.add(range.start.saturating_sub(prefix.len())..range.end.saturating_sub(prefix.len()))
            });
        }
        if self.patterns.contains(&Pattern::Credentials) && credentials::is_secret_name(key) {
            matches.add(0..text.len());
        }
        if self.expressions.is_empty() {
            return;
        }
        let stored = path.replace(['.', '-'], "_");
        let forms = [
            ["", path, "=", ""],
            ["", &stored, "=", ""],
            ["", key, "=\"", "\""],
            ["\"", key, "\":\"", "\""],
            ["\"", key, "\": \"", "\""],
            ["\"", key, "\":", ","],
        ];
        let mut field = String::new();
        for [open, name, separator, close] in forms {
            field.clear();
            field.extend([open, name, separator, text, close]);
            let offset = field.len() - close.len() - text.len();
            for captures in self
                .expressions
                .iter()
                .filter(|one| one.regex().is_match(field.as_bytes()))
                .filter_map(|one| one.regex().captures(field.as_bytes()))
            {
                let Some(whole) = captures.get(0).filter(|whole| whole.start() < offset) else { continue };
                for group in masked_groups(&captures).filter(|group| group.end >= offset) {
                    // The expression ended at a space or a quote only because a line would have quoted the value.
                    let is_whole_value = group.start <= offset && whole.end() <= group.end + close.len();
                    let end = if is_whole_value { text.len() } else { text.len().min(group.end - offset) };
                    matches.add(group.start.saturating_sub(offset)..end);
                }
            }
        }
    }

    /// Adds the matches of the custom expressions.
    fn find_expressions(&self, text: &[u8], matches: &mut Matches) {
        for regex in self.expressions.iter().map(Re2::regex).filter(|regex| regex.is_match(text)) {
            let (strings, mut at, mut resumes) = (Vec::from_iter(quotes::strings(text)), 0, 0);
            while at <= text.len()
                && !matches.is_full()
                && let Some(captures) = regex.captures_at(text, at)
            {
                at = captures.get(0).map_or(0, |whole| whole.end()).max(at + 1);
                for group in masked_groups(&captures) {
                    let fitted = if resumes < RESUMES_MAX {
                        quotes::fit(text, &strings, group.clone())
                    } else {
                        group.clone()
                    };
                    if fitted.end < group.end {
                        (at, resumes) = (fitted.end, resumes + 1);
                    }
                    matches.add(fitted);
                }
            }
        }
    }

    fn use_custom(&mut self, custom: Option<CustomFields>) {
        if let Some(fields) = &mut self.fields {
            fields.custom = custom;
        }
    }

    fn mask_in_place(&mut self, name: Option<&str>, text: &mut String) {
        if let Some(masked) = self.mask(name, text) {
            *text = masked;
        }
    }
}

/// The capture groups of a match, or the whole match if no group matched.
fn masked_groups(captures: &regex::bytes::Captures<'_>) -> impl Iterator<Item = Range<usize>> {
    let has_groups = captures.iter().skip(1).any(|group| group.is_some());
    captures.iter().skip(usize::from(has_groups)).flatten().map(|group| group.range())
}

/// The stage.
#[derive(Debug)]
pub(super) struct Mask {
    masker: Masker,
    custom: Option<CustomLookup>,
    covers_line: bool,
    covers_metadata: bool,
    covers_labels: bool,
    /// The latest label set and its masked form, for a line's labels and for those among its extracted values.
    /// Consecutive lines usually share both.
    recent: [(Arc<Labels>, Arc<Labels>); 2],
}

impl Mask {
    pub(super) fn read(section: &Section<'_>) -> Result<Mask, Problem> {
        let wrong = |message: String| Problem::new(section.line, message);
        let pattern = |name: &String| {
            Pattern::named(name).ok_or_else(|| {
                wrong(format!(
                    "unknown pattern `{name}`; expected card_number, email, bearer_token or credentials"
                ))
            })
        };
        let patterns: Vec<Pattern> =
            section.texts("patterns")?.iter().map(pattern).collect::<Result<_, _>>()?;
        let compile = |text: &String| Re2::new(text).map_err(|error| wrong(error.to_string()));
        let expressions: Vec<Re2> =
            section.texts("expressions")?.iter().map(compile).collect::<Result<_, _>>()?;
        let names = section.texts("fields")?;
        if names.iter().any(String::is_empty) {
            return Err(wrong("a name in `fields` is empty".to_owned()));
        }
        let fields = (!names.is_empty())
            .then(|| Fields::new(&names))
            .transpose()
            .map_err(|error| wrong(error.to_string()))?;
        if patterns.is_empty() && expressions.is_empty() && fields.is_none() {
            return Err(missing(
                section,
                "`patterns`, such as [card_number, email, bearer_token], `fields` or `expressions`",
            ));
        }
        let replacement = section.text("replacement")?.unwrap_or_else(|| DEFAULT_REPLACEMENT.to_owned());
        let is_syntax = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '"' | '\\' | '=');
        if !(1..=REPLACEMENT_BYTES_MAX).contains(&replacement.len()) || replacement.contains(is_syntax) {
            return Err(wrong(format!(
                "invalid `replacement` `{replacement}`; use 1 to {REPLACEMENT_BYTES_MAX} bytes without spaces, double \
                 quotes, backslashes and `=`, so that JSON and logfmt stay valid"
            )));
        }
        let scope = section.texts("scope")?;
        if let Some(part) = scope.iter().find(|part| !matches!(part.as_str(), "line" | "metadata" | "labels"))
        {
            return Err(wrong(format!("invalid `scope` `{part}`; expected line, metadata or labels")));
        }
        let covers = |part: &str| scope.is_empty() || scope.iter().any(|listed| listed == part);
        Ok(Mask {
            masker: Masker { patterns, expressions, fields, replacement, has_overflowed: false },
            custom: None,
            covers_line: covers("line"),
            covers_metadata: covers("metadata"),
            covers_labels: covers("labels"),
            recent: Default::default(),
        })
    }

    fn mask_labels(&mut self, slot: usize, labels: &mut Arc<Labels>) {
        let (input, output) = &mut self.recent[slot];
        if input != labels {
            (*input, *output) = (labels.clone(), labels.clone());
            for (name, value) in labels.iter().filter(|(name, _)| *name != TENANT) {
                if let Some(masked) = self.masker.mask(Some(name), value) {
                    Arc::make_mut(output).insert(name.clone(), masked);
                }
            }
        }
        *labels = output.clone();
    }

    fn mask_entry(&mut self, entry: &mut Entry, now: &Now<'_>) {
        // Custom formats describe lines, which extracted values can become. A loose one could match any label.
        let lookup = self.custom.as_mut().zip(self.masker.fields.as_ref());
        let custom = lookup.map(|(lookup, fields)| lookup.get(&entry.labels, fields));

        self.masker.use_custom(custom.clone());
        if self.covers_line
            && let Some(masked) = self.masker.mask(None, &lossy(&entry.line))
        {
            entry.line = Bytes::from(masked);
        }
        self.masker.use_custom(None);

        // An extracted copy of a field can have another name than the one that selects it.
        let mut replaced: BTreeMap<String, String> = BTreeMap::new();
        if self.covers_metadata {
            for (index, (name, value)) in entry.metadata.iter_mut().enumerate() {
                if let Some(masked) = self.masker.mask(Some(name), value) {
                    replaced.insert(std::mem::replace(value, masked.clone()), masked);
                }
                // Of several pairs with the same name, only one would be stored.
                if let Some(masked) = self.masker.mask(None, name) {
                    *name = format!("{masked}_{index}");
                }
            }
        }
        if self.covers_labels {
            self.mask_labels(0, &mut entry.labels);
            if let Some(labels) = entry.extracted.labels_mut() {
                self.mask_labels(1, labels);
            }
        }
        // A later stage could otherwise copy a value that an earlier one extracted back into the entry.
        self.masker.use_custom(custom);
        entry.extracted.document.iter_mut().for_each(|document| self.masker.mask_in_place(None, document));
        for (name, value) in entry.extracted.texts_mut() {
            if let Some(masked) = replaced.get(value) {
                value.clone_from(masked);
            }
            self.masker.mask_in_place(Some(name), value);
        }
        if std::mem::take(&mut self.masker.has_overflowed) {
            now.report(&OVERFLOW, entry, &"");
        }
    }
}

impl Stage for Mask {
    fn process(&mut self, mut entry: Entry, now: &Now<'_>, next: Next<'_>) {
        self.mask_entry(&mut entry, now);
        next(entry);
    }

    fn set_formats(&mut self, source: &Arc<dyn TenantFormats>, default_tenant: &str) {
        self.custom = Some(CustomLookup::new(source.clone(), default_tenant));
    }
}
