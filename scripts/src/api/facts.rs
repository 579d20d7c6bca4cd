//! Describes the exported items as facts that a program can rely on.
//!
//! A compatible addition only adds facts. A type that cannot grow has an `exhaustive` fact with all its fields or
//! variants. A type is described once, under its name, and each of its other paths has an `=` fact.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Context, Result};
use serde_json::Value;

use super::exports::{Export, Exports, crate_of};
use super::rustdoc::{Definition, Item, Workspace, join, tagged, text};
use super::signature::{Scope, enclose, flag, placeholder, words};

/// The kind of fact that names an item which every impl of a trait must define.
pub(super) const REQUIRED: &str = "requires";

/// The kinds of items that have an identity. Any other item can be replaced by one with the same signature.
const NOMINAL_KINDS: [&str; 4] = ["struct", "enum", "union", "trait"];

/// Traits that the compiler implements and that stable Rust cannot name.
const UNSTABLE_TRAITS: [&str; 4] = [
    "core::clone::TrivialClone",
    "core::marker::Freeze",
    "core::marker::StructuralPartialEq",
    "core::marker::UnsafeUnpin",
];

pub(super) type Facts = BTreeSet<Fact>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fact {
    pub(super) path: String,
    pub(super) kind: String,
    pub(super) details: String,
}

impl Fact {
    fn new(path: &str, kind: &str, details: &str) -> Self {
        Self { path: path.to_owned(), kind: kind.to_owned(), details: details.to_owned() }
    }

    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut parts = line.splitn(3, ' ');
        Some(Self::new(parts.next()?, parts.next()?, parts.next().unwrap_or_default()))
    }

    pub(super) fn key(&self) -> (&str, &str) {
        (&self.path, &self.kind)
    }

    pub(super) fn declares_type(&self) -> bool {
        NOMINAL_KINDS.contains(&self.kind.as_str())
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&words(&[&self.path, &self.kind, &self.details]))
    }
}

/// The API of the workspace.
#[derive(Default)]
pub(super) struct Api {
    pub(super) facts: Facts,
    /// The paths of the members with `#[doc(hidden)]`, each with the crate that declares it.
    pub(super) hidden_members: BTreeMap<String, String>,
}

/// Describes all exports, and the types without an importable path that they lead to.
pub(super) fn collect(workspace: &Workspace, exports: &Exports<'_>) -> Result<Api> {
    let mentioned = RefCell::default();
    let impls = impls_by_owner(workspace, exports);
    let mut collector =
        Collector { workspace, exports, impls: &impls, mentioned: &mentioned, api: Api::default() };
    let mut described = BTreeSet::new();
    for export in &exports.all {
        let name = exports.names.get(&export.definition).unwrap_or(&export.definition.path);
        match export.item {
            Some(item) if kind_of(export, exports) != "=" => collector.item(&export.path, name, item)?,
            _ => collector.add(&export.path, "=", name),
        }
        let crate_name = crate_of(&export.path);
        for definition in std::iter::from_fn(|| mentioned.borrow_mut().pop()) {
            if !exports.names.contains_key(&definition)
                && let Some(item) = workspace.item(&definition).filter(|item| item.is_public())
                && described.insert((crate_name, definition))
            {
                let name = placeholder(item);
                collector.item(&format!("{crate_name}::{name}"), &name, item)?;
            }
        }
    }
    Ok(collector.api)
}

/// Returns the kind of the fact that declares `export`.
pub(super) fn kind_of<'a>(export: &Export<'a>, exports: &Exports<'_>) -> &'a str {
    let is_name = exports.names.get(&export.definition) == Some(&export.path);
    export.item.filter(|item| is_name || !NOMINAL_KINDS.contains(&item.kind())).map_or("=", keyword)
}

fn keyword(item: Item<'_>) -> &str {
    match item.kind() {
        "module" => "mod",
        "function" => "fn",
        "constant" | "assoc_const" => "const",
        "type_alias" | "assoc_type" => "type",
        other => other,
    }
}

/// Assigns each impl to the first of the workspace's items that its header mentions, starting with the self type.
/// An impl whose header also mentions an internal item is not part of the API.
fn impls_by_owner<'a>(
    workspace: &'a Workspace,
    exports: &Exports<'_>,
) -> BTreeMap<Definition, Vec<Item<'a>>> {
    let mut impls: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for block in workspace.impls().filter(|block| block.body()["is_negative"] != true) {
        let mentioned = RefCell::default();
        let scope = Scope::new(workspace, exports, block, &mentioned);
        scope.ty(&block.body()["for"]);
        if !UNSTABLE_TRAITS.contains(&scope.path(&block.body()["trait"]).as_str())
            && let [owner, others @ ..] = mentioned.take().as_slice()
            && others.iter().all(|other| other == owner || exports.names.contains_key(other))
        {
            impls.entry(owner.clone()).or_default().push(block);
        }
    }
    impls
}

struct Collector<'a> {
    workspace: &'a Workspace,
    exports: &'a Exports<'a>,
    impls: &'a BTreeMap<Definition, Vec<Item<'a>>>,
    mentioned: &'a RefCell<Vec<Definition>>,
    api: Api,
}

impl<'a> Collector<'a> {
    fn add(&mut self, path: &str, kind: &str, details: &str) {
        self.api.facts.insert(Fact::new(path, kind, details));
    }

    /// Remembers a member of the item at `path` if it is hidden, or if its parent is a hidden impl block.
    fn add_if_hidden(&mut self, path: &str, parent: Item<'a>, member: Item<'a>) {
        if member.is_hidden() || (parent.kind() == "impl" && parent.is_hidden()) {
            self.api
                .hidden_members
                .insert(format!("{path}::{}", member.name()), member.crate_name().to_owned());
        }
    }

    fn scope(&self, item: Item<'a>) -> Scope<'a> {
        Scope::new(self.workspace, self.exports, item, self.mentioned)
    }

    /// Describes the item at `path`, which signatures refer to as `name`.
    fn item(&mut self, path: &str, name: &str, item: Item<'a>) -> Result<()> {
        let mut scope = self.scope(item);
        if NOMINAL_KINDS.contains(&item.kind()) {
            let arguments = scope.own_arguments(&item.body()["generics"]);
            scope = scope.with_self(format!("{name}{arguments}"));
        }
        self.add(path, keyword(item), &declaration(&scope, item));
        if let Some(repr) = item.attribute("repr") {
            let parts = ["kind", "int", "align", "packed"].into_iter().filter(|key| !repr[key].is_null());
            self.add(path, "repr", &join(parts.map(|key| format!("{key}={}", repr[key])), " "));
        }
        match item.kind() {
            "struct" | "union" => self.fields(path, &scope, item)?,
            "enum" => self.variants(path, &scope, item)?,
            "trait" => self.trait_items(path, &scope, item)?,
            _ => {}
        }
        for &block in item.definition().and_then(|owner| self.impls.get(&owner)).into_iter().flatten() {
            self.impl_block(path, name, block)?;
        }
        Ok(())
    }

    fn fields(&mut self, path: &str, scope: &Scope<'a>, item: Item<'a>) -> Result<()> {
        let (open, ids, close) = shape(item);
        let fields = item.children(ids)?;
        for field in fields.iter().filter(|field| field.is_public()) {
            self.add(&format!("{path}::{}", field.name()), "field", &scope.ty(field.body()));
            self.add_if_hidden(path, item, *field);
        }
        if is_exhaustive(item) && fields.iter().all(|field| field.is_public()) {
            self.add(path, "exhaustive", &format!("{open}{}{close}", sorted_names(&fields)));
        }
        Ok(())
    }

    fn variants(&mut self, path: &str, scope: &Scope<'a>, item: Item<'a>) -> Result<()> {
        let variants = item.children(&item.body()["variants"])?;
        if is_exhaustive(item) {
            self.add(path, "exhaustive", &format!("{{{}}}", sorted_names(&variants)));
        }
        // A program can read a discriminant only through a cast or a defined layout.
        let has_discriminants = item.attribute("repr").is_some()
            || variants.iter().all(|&variant| shape(variant).1.get(0).is_none());
        let mut discriminant: i128 = -1;
        for variant in variants {
            self.add_if_hidden(path, item, variant);

            let path = format!("{path}::{}", variant.name());
            discriminant = match text(&variant.body()["discriminant"]["value"]) {
                "" => discriminant + 1,
                value => {
                    value.parse().with_context(|| format!("invalid discriminant {value:?} of `{path}`"))?
                }
            };
            let value = if has_discriminants { format!("= {discriminant}") } else { String::new() };
            if is_exhaustive(variant) {
                self.add(&path, "variant", &words(&[&inline_fields(scope, variant)?, &value]));
            } else {
                self.add(&path, "variant", &words(&["non_exhaustive", &value]));
                self.fields(&path, scope, variant)?;
            }
        }
        Ok(())
    }

    fn trait_items(&mut self, path: &str, scope: &Scope<'a>, item: Item<'a>) -> Result<()> {
        if item.body()["is_dyn_compatible"] == true {
            self.add(path, "dyn-compatible", "");
        }
        for member in item.children(&item.body()["items"])? {
            let details = declaration(&scope.enter(member), member);
            self.add(&format!("{path}::{}", member.name()), keyword(member), &details);
            self.add_if_hidden(path, item, member);
            if member.body()["has_body"] != true && member.body()["value"].is_null() {
                self.add(path, REQUIRED, member.name());
            }
        }
        Ok(())
    }

    fn impl_block(&mut self, path: &str, name: &str, block: Item<'a>) -> Result<()> {
        let body = block.body();
        let self_type = self.scope(block).ty(&body["for"]);
        let target = if self_type == name { String::new() } else { format!("for {self_type}") };
        let scope = self.scope(block).with_self(self_type);
        let members = block.children(&body["items"])?;
        if body["trait"].is_null() {
            for member in members.into_iter().filter(|member| member.is_public()) {
                let header = enclose(" in impl ", &scope.generic(&body["generics"], &target), "");
                let details = declaration(&scope.enter(member), member) + &header;
                self.add(&format!("{path}::{}", member.name()), keyword(member), &details);
                self.add_if_hidden(path, block, member);
            }
        } else {
            let header = scope.generic(&body["generics"], &words(&[&scope.path(&body["trait"]), &target]));
            let types: BTreeSet<_> = members
                .into_iter()
                .filter(|member| member.kind() == "assoc_type")
                .map(|member| format!("{} {}", member.name(), declaration(&scope.enter(member), member)))
                .collect();
            self.add(path, "impl", &(header + &enclose(" {", &join(types, ", "), "}")));
        }
        Ok(())
    }
}

/// Prints the declaration of an item, without its name and its members.
fn declaration<'a>(scope: &Scope<'a>, item: Item<'a>) -> String {
    let body = item.body();
    match keyword(item) {
        "fn" => scope.function(body),
        "const" | "static" => words(&[flag(&body["is_mutable"], "mut"), &scope.ty(&body["type"])]),
        _ => {
            let bounds = enclose(": ", &scope.bounds(&body["bounds"]), "");
            let value = enclose("= ", &scope.ty(&body["type"]), "");
            scope.generic(&body["generics"], &words(&[flag(&body["is_unsafe"], "unsafe"), &bounds, &value]))
        }
    }
}

/// Returns the field IDs of a struct, a union or a variant, between the brackets that enclose them.
fn shape(item: Item<'_>) -> (&str, &Value, &str) {
    match tagged(&item.body()["kind"]) {
        ("tuple", ids) => ("(", ids, ")"),
        (_, Value::Null) => ("", &item.body()["fields"], ""),
        (_, named) => ("{", &named["fields"], "}"),
    }
}

fn inline_fields<'a>(scope: &Scope<'a>, variant: Item<'a>) -> Result<String> {
    let (open, ids, close) = shape(variant);
    let print = |field: Item<'a>| format!("{}: {}", field.name(), scope.ty(field.body()));
    let fields: BTreeSet<_> = variant.children(ids)?.into_iter().map(print).collect();
    Ok(format!("{open}{}{close}", join(fields, ", ")))
}

fn is_exhaustive(item: Item<'_>) -> bool {
    item.attribute("non_exhaustive").is_none()
}

fn sorted_names(items: &[Item<'_>]) -> String {
    join(items.iter().map(|item| item.name()).collect::<BTreeSet<_>>(), ", ")
}
