//! Reads rustdoc's JSON files and resolves references between them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use serde_json::value::RawValue;

/// The JSON format of the pinned toolchain. In another format, a renamed key could silently hide a change.
const FORMAT_VERSION: u64 = 57;

/// One name can denote a different item in each namespace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Namespace {
    Type,
    Value,
    Macro,
}

/// Identifies an item across crates by the path at which it is defined. Rustdoc's IDs are valid in one file only.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Definition {
    pub(super) path: String,
    pub(super) namespace: Namespace,
}

impl Definition {
    /// Reads an entry of a file's `paths` table.
    fn from_summary(summary: &Value) -> Self {
        let namespace = match text(&summary["kind"]) {
            "function" | "constant" | "static" => Namespace::Value,
            "macro" | "proc_attribute" | "proc_derive" => Namespace::Macro,
            _ => Namespace::Type,
        };
        Self { path: join(list(&summary["path"]).map(text), "::"), namespace }
    }
}

/// The documentation of all crates, released or internal.
pub(super) struct Workspace {
    files: Vec<Value>,
    /// The file of each definition, and its ID in that file.
    locations: BTreeMap<Definition, (usize, String)>,
}

impl Workspace {
    pub(super) fn read(dir: &Path) -> Result<Self> {
        let mut workspace = Self { files: Vec::new(), locations: BTreeMap::new() };
        for entry in fs::read_dir(dir).with_context(|| format!("list `{}`", dir.display()))? {
            let path = entry?.path();
            if path.file_stem().is_some_and(|stem| !stem.to_string_lossy().starts_with('.'))
                && path.extension().is_some_and(|extension| extension == "json")
            {
                workspace.add(&path).with_context(|| format!("read `{}`", path.display()))?;
            }
        }
        Ok(workspace)
    }

    fn add(&mut self, path: &Path) -> Result<()> {
        let file = parse(&fs::read_to_string(path)?)?;
        let version = &file["format_version"];
        ensure!(
            *version == FORMAT_VERSION,
            "unsupported rustdoc format {version}; expected {FORMAT_VERSION}"
        );
        ensure!(file["includes_private"] == true, "private items are missing; use --document-private-items");
        for (id, summary) in file["paths"].as_object().context("the paths are missing")? {
            if summary["crate_id"] == 0 && file["index"].get(id).is_some() {
                self.locations.insert(Definition::from_summary(summary), (self.files.len(), id.clone()));
            }
        }
        self.files.push(file);
        Ok(())
    }

    /// Returns the item, or `None` if it belongs to a dependency.
    pub(super) fn item(&self, definition: &Definition) -> Option<Item<'_>> {
        let (index, id) = self.locations.get(definition)?;
        let file = &self.files[*index];
        Some(Item { file, json: &file["index"][id] })
    }

    /// Returns the impl blocks of all crates, including the inferred impls of auto traits.
    pub(super) fn impls(&self) -> impl Iterator<Item = Item<'_>> {
        let items = self.files.iter().flat_map(|file| {
            file["index"].as_object().into_iter().flatten().map(move |(_, json)| Item { file, json })
        });
        items.filter(|item| item.kind() == "impl" && item.json["crate_id"] == 0)
    }
}

/// Parses a file without the copies that rustdoc makes of each blanket impl for every type that it covers.
/// They are most of the file, and would take gigabytes of memory.
fn parse(json: &str) -> Result<Value> {
    let mut file = Value::Null;
    for (key, value) in serde_json::from_str::<BTreeMap<&str, &RawValue>>(json)? {
        if key != "index" {
            file[key] = value.get().parse()?;
            continue;
        }
        for (id, item) in serde_json::from_str::<BTreeMap<&str, &RawValue>>(value.get())? {
            // This cannot match inside a string, where quotes are escaped.
            if !item.get().contains(r#""blanket_impl":{"#) {
                file[key][id] = item.get().parse()?;
            }
        }
    }
    Ok(file)
}

/// An item, with the file in which its IDs are valid.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    file: &'a Value,
    json: &'a Value,
}

impl<'a> Item<'a> {
    pub(super) fn name(self) -> &'a str {
        text(&self.json["name"])
    }

    /// Returns the name of the crate that declares the item.
    pub(super) fn crate_name(self) -> &'a str {
        text(&self.file["index"][self.file["root"].to_string()]["name"])
    }

    pub(super) fn kind(self) -> &'a str {
        tagged(&self.json["inner"]).0
    }

    /// Returns the data that is specific to the item's kind.
    pub(super) fn body(self) -> &'a Value {
        tagged(&self.json["inner"]).1
    }

    /// Variants, their fields and trait items have the default visibility, which is that of their parent.
    pub(super) fn is_public(self) -> bool {
        matches!(text(&self.json["visibility"]), "public" | "default")
    }

    pub(super) fn is_deprecated(self) -> bool {
        !self.json["deprecation"].is_null()
    }

    pub(super) fn is_hidden(self) -> bool {
        list(&self.json["attrs"]).any(|attribute| attribute["other"] == "#[doc(hidden)]")
    }

    pub(super) fn attribute(self, name: &str) -> Option<&'a Value> {
        list(&self.json["attrs"]).map(tagged).find_map(|(tag, value)| (tag == name).then_some(value))
    }

    /// Looks up a list of IDs from this item's body.
    pub(super) fn children(self, ids: &Value) -> Result<Vec<Self>> {
        let child = |id: &Value| Some(Self { json: self.file["index"].get(id.to_string())?, ..self });
        let children: Option<_> = list(ids).map(child).collect();
        children.with_context(|| format!("a member of `{}` is missing in rustdoc's output", self.name()))
    }

    /// Resolves an ID from this item's body, which may refer to another crate.
    pub(super) fn resolve(self, id: &Value) -> Option<Definition> {
        self.file["paths"].get(id.to_string()).map(Definition::from_summary)
    }

    pub(super) fn definition(self) -> Option<Definition> {
        self.resolve(&self.json["id"])
    }
}

/// Splits a serialized enum into the name and the data of its variant.
pub(super) fn tagged(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|object| object.iter().next()) {
        Some((tag, data)) => (tag, data),
        None => (text(value), &Value::Null),
    }
}

/// Returns the string, or an empty one for null.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the elements of the array, or none for null.
pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn join(parts: impl IntoIterator<Item = impl Into<String>>, separator: &str) -> String {
    parts.into_iter().map(Into::into).collect::<Vec<String>>().join(separator)
}
