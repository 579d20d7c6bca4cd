//! Prints types and signatures in a normal form, so that equivalent declarations have the same text.
//!
//! The workspace's type aliases are expanded, generic parameters are numbered, all bounds go into a sorted `where`
//! clause, and parameter names are left out. Unknown syntax is printed as JSON, so a change in it is still reported.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::exports::{Exports, crate_of};
use super::rustdoc::{Definition, Item, Workspace, join, list, tagged, text};

/// Common names that are unique in the standard library, and are printed without their modules.
const SHORT_NAMES: &str = "Arc BTreeMap BTreeSet Box Clone Copy Debug Default Duration Eq Fn FnMut FnOnce From Future \
    Hash HashMap Into IntoIterator Iterator Option Ord PartialEq PartialOrd Path PathBuf Pin RefUnwindSafe Send \
    Sized String Sync Unpin UnwindSafe Vec";

/// The context in which a type is printed.
#[derive(Clone)]
pub(super) struct Scope<'a> {
    workspace: &'a Workspace,
    exports: &'a Exports<'a>,
    item: Item<'a>,
    /// The text for each generic parameter.
    parameters: BTreeMap<&'a str, String>,
    /// The type that is printed as `Self`.
    self_type: Option<String>,
    /// Receives each of the workspace's types and traits that is printed.
    mentioned: &'a RefCell<Vec<Definition>>,
}

impl<'a> Scope<'a> {
    pub(super) fn new(
        workspace: &'a Workspace,
        exports: &'a Exports<'a>,
        item: Item<'a>,
        mentioned: &'a RefCell<Vec<Definition>>,
    ) -> Self {
        Self { workspace, exports, item, parameters: BTreeMap::new(), self_type: None, mentioned }.enter(item)
    }

    /// Adds the generic parameters of a member.
    pub(super) fn enter(&self, member: Item<'a>) -> Self {
        self.bind(&member.body()["generics"]["params"])
    }

    pub(super) fn with_self(self, self_type: String) -> Self {
        Self { self_type: Some(self_type), ..self }
    }

    fn bind(&self, parameters: &'a Value) -> Self {
        let mut scope = self.clone();
        for parameter in named(parameters) {
            let name = text(&parameter["name"]);
            let prefix = if name.starts_with('\'') { "'l" } else { "T" };
            scope.parameters.insert(name, format!("{prefix}{}", scope.parameters.len()));
        }
        scope
    }

    /// Prints a generic parameter, a lifetime or a constant.
    fn parameter(&self, name: &Value) -> String {
        self.parameters.get(text(name)).map_or(text(name), String::as_str).to_owned()
    }

    /// Prints the parameters of `generics` as the arguments of their own type.
    pub(super) fn own_arguments(&self, generics: &Value) -> String {
        enclose("<", &join(named(&generics["params"]).map(|param| self.parameter(&param["name"])), ", "), ">")
    }

    /// Prints `middle` between the parameter list and the `where` clause of `generics`.
    pub(super) fn generic(&self, generics: &'a Value, middle: &str) -> String {
        let mut parameters = Vec::new();
        let mut predicates = BTreeSet::new();
        let mut constrain = |scope: &Self, subject: &str, data: &'a Value| {
            let lifetimes = list(&data["outlives"]).map(|lifetime| scope.parameter(lifetime));
            let bounds = list(&data["bounds"]).map(|bound| scope.bound(bound)).chain(lifetimes);
            predicates.extend(bounds.map(|bound| format!("{subject}: {bound}")));
        };
        for parameter in named(&generics["params"]) {
            let name = self.parameter(&parameter["name"]);
            let (kind, data) = tagged(&parameter["kind"]);
            constrain(self, &name, data);
            let default = enclose(" = ", &self.default_argument(parameter), "");
            parameters.push(match kind {
                "const" => format!("const {name}: {}{default}", self.ty(&data["type"])),
                _ => format!("{name}{default}"),
            });
        }
        for (kind, data) in list(&generics["where_predicates"]).map(tagged) {
            let scope = self.bind(&data["generic_params"]);
            let subject = match kind {
                "lifetime_predicate" => scope.parameter(&data["lifetime"]),
                _ => scope.ty(&data["type"]),
            };
            constrain(&scope, &subject, data);
        }
        let clause = enclose("where ", &join(predicates, ", "), "");
        words(&[&enclose("<", &parameters.join(", "), ">"), middle, &clause])
    }

    fn default_argument(&self, parameter: &'a Value) -> String {
        match tagged(&parameter["kind"]) {
            ("type", data) => self.ty(&data["default"]),
            (_, data) => self.parameter(&data["default"]),
        }
    }

    /// Prints the signature of a function or a function pointer.
    pub(super) fn function(&self, function: &'a Value) -> String {
        let (header, signature) = (&function["header"], &function["sig"]);
        let inputs = list(&signature["inputs"]).map(|input| match (text(&input[0]), self.ty(&input[1])) {
            ("self", ty) if ty.ends_with("Self") => ty.replace("Self", "self"),
            ("self", ty) => format!("self: {ty}"),
            (_, ty) => ty,
        });
        let variadic = flag(&signature["is_c_variadic"], ", ...");
        let call = format!("({}{variadic}){}", join(inputs, ", "), self.output(&signature["output"]));
        let abi = if header["abi"] == "Rust" { String::new() } else { format!("extern {}", header["abi"]) };
        words(&[
            flag(&header["is_const"], "const"),
            flag(&header["is_async"], "async"),
            flag(&header["is_unsafe"], "unsafe"),
            &abi,
            &self.generic(&function["generics"], &call),
        ])
    }

    fn output(&self, ty: &'a Value) -> String {
        match self.ty(ty).as_str() {
            "" | "()" => String::new(),
            ty => format!(" -> {ty}"),
        }
    }

    /// Prints a type, or nothing for null.
    pub(super) fn ty(&self, ty: &'a Value) -> String {
        let (kind, data) = tagged(ty);
        let mutable = flag(&data["is_mutable"], "mut ");
        let printed = match kind {
            "" => String::new(),
            "primitive" => text(data).to_owned(),
            "generic" => self.parameter(data),
            "resolved_path" => self.path(data),
            "tuple" if list(data).count() == 1 => format!("({},)", self.types(data)),
            "tuple" => format!("({})", self.types(data)),
            "slice" => format!("[{}]", self.ty(data)),
            "array" => format!("[{}; {}]", self.ty(&data["type"]), self.parameter(&data["len"])),
            "raw_pointer" => format!("*{mutable}{}", self.ty(&data["type"])),
            "borrowed_ref" => {
                let lifetime = enclose("", &self.parameter(&data["lifetime"]), " ").replace("'_ ", "");
                format!("&{lifetime}{mutable}{}", self.ty(&data["type"]))
            }
            "function_pointer" => format!("fn {}", self.bind(&data["generic_params"]).function(data)),
            "impl_trait" => format!("impl {}", self.bounds(data)),
            "dyn_trait" => {
                let traits: BTreeSet<_> =
                    list(&data["traits"]).map(|bound| self.trait_bound(bound)).collect();
                format!(
                    "dyn {}{}",
                    join(traits, " + "),
                    enclose(" + ", &self.parameter(&data["lifetime"]), "")
                )
            }
            "qualified_path" => {
                let (owner, source) = (self.ty(&data["self_type"]), self.path(&data["trait"]));
                format!("<{owner} as {source}>::{}{}", text(&data["name"]), self.arguments(&data["args"]))
            }
            _ => ty.to_string(),
        };
        if self.self_type.as_ref() == Some(&printed) { "Self".to_owned() } else { printed }
    }

    fn types(&self, types: &'a Value) -> String {
        join(list(types).map(|ty| self.ty(ty)), ", ")
    }

    /// Prints a reference to a type or a trait, with its arguments.
    pub(super) fn path(&self, path: &'a Value) -> String {
        let Some(definition) = self.item.resolve(&path["id"]) else { return path.to_string() };
        let name = match self.workspace.item(&definition) {
            Some(alias) if alias.kind() == "type_alias" => return self.expand(alias, &path["args"]),
            Some(item) => {
                self.mentioned.borrow_mut().push(definition.clone());
                self.exports.names.get(&definition).cloned().unwrap_or_else(|| placeholder(item))
            }
            None => abbreviate(&definition.path).to_owned(),
        };
        name + &self.arguments(&path["args"])
    }

    fn expand(&self, alias: Item<'a>, arguments: &'a Value) -> String {
        let mut scope = Self { item: alias, ..self.clone() };
        let mut arguments = list(&arguments["angle_bracketed"]["args"]).peekable();
        for parameter in named(&alias.body()["generics"]["params"]) {
            let name = text(&parameter["name"]);
            let is_lifetime = name.starts_with('\'');
            let value = match arguments.next_if(|argument| (tagged(argument).0 == "lifetime") == is_lifetime)
            {
                Some(argument) => self.argument(argument),
                None if is_lifetime => "'_".to_owned(),
                None => scope.default_argument(parameter),
            };
            scope.parameters.insert(name, value);
        }
        scope.ty(&alias.body()["type"])
    }

    fn arguments(&self, arguments: &'a Value) -> String {
        match tagged(arguments) {
            ("", _) => String::new(),
            ("parenthesized", data) => {
                format!("({}){}", self.types(&data["inputs"]), self.output(&data["output"]))
            }
            ("angle_bracketed", data) => {
                let constraints: BTreeSet<_> =
                    list(&data["constraints"]).map(|one| self.constraint(one)).collect();
                let all = list(&data["args"]).map(|argument| self.argument(argument)).chain(constraints);
                enclose("<", &join(all, ", "), ">")
            }
            _ => arguments.to_string(),
        }
    }

    fn argument(&self, argument: &'a Value) -> String {
        match tagged(argument) {
            ("type", ty) => self.ty(ty),
            ("lifetime" | "param", name) => self.parameter(name),
            ("const", constant) => self.parameter(&constant["expr"]),
            _ => argument.to_string(),
        }
    }

    fn constraint(&self, constraint: &'a Value) -> String {
        let name = format!("{}{}", text(&constraint["name"]), self.arguments(&constraint["args"]));
        match tagged(&constraint["binding"]) {
            ("equality", term) => format!("{name} = {}", self.argument(term)),
            (_, bounds) => format!("{name}: {}", self.bounds(bounds)),
        }
    }

    pub(super) fn bounds(&self, bounds: &'a Value) -> String {
        join(list(bounds).map(|bound| self.bound(bound)).collect::<BTreeSet<_>>(), " + ")
    }

    fn bound(&self, bound: &'a Value) -> String {
        match tagged(bound) {
            ("trait_bound", data) => self.trait_bound(data),
            ("outlives", lifetime) => self.parameter(lifetime),
            ("use", captures) => format!("use<{}>", join(list(captures).map(|one| self.argument(one)), ", ")),
            _ => bound.to_string(),
        }
    }

    fn trait_bound(&self, bound: &'a Value) -> String {
        let modifier = if bound["modifier"] == "maybe" { "?" } else { "" };
        format!("{modifier}{}", self.bind(&bound["generic_params"]).path(&bound["trait"]))
    }
}

/// Names a type that appears in a public signature but has no importable path.
pub(super) fn placeholder(item: Item<'_>) -> String {
    format!("{{{}}}", item.name())
}

/// Leaves out the generic parameters that the compiler adds for `impl Trait` arguments and elided lifetimes.
fn named(parameters: &Value) -> impl Iterator<Item = &Value> {
    list(parameters).filter(|one| one["kind"]["type"]["is_synthetic"] != true && one["name"] != "'_")
}

fn abbreviate(path: &str) -> &str {
    let name = path.rsplit_once("::").map_or(path, |(_, name)| name);
    let is_standard = matches!(crate_of(path), "core" | "alloc" | "std");
    let is_common = path == "core::result::Result" || SHORT_NAMES.split(' ').any(|short| short == name);
    if is_standard && is_common { name } else { path }
}

/// Returns `word` if `value` is true.
pub(super) fn flag(value: &Value, word: &'static str) -> &'static str {
    if *value == true { word } else { "" }
}

/// Puts `content` between `before` and `after`, unless it is empty.
pub(super) fn enclose(before: &str, content: &str, after: &str) -> String {
    if content.is_empty() { String::new() } else { format!("{before}{content}{after}") }
}

/// Joins the non-empty parts with spaces.
pub(super) fn words(parts: &[&str]) -> String {
    join(parts.iter().copied().filter(|part| !part.is_empty()), " ")
}
