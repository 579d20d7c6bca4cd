//! Sprig's lists and dictionaries, for the templates of agents.
//!
//! Values are immutable here, so `set`, `unset` and `merge` do not exist. Every collection that a function builds is
//! checked against the limits, because nesting one value twice doubles its size without allocating anything.

use std::collections::BTreeMap;
use std::rc::Rc;

use memchr::memmem;

use super::{Args, Env, Function, check_size, function, variadic};
use crate::template::{
    Context, print, runes,
    value::{
        Param::{Any, Int, Text},
        Value,
    },
};

/// Maximum number of elements in a collection, including nested ones.
pub(super) const ELEMENTS_MAX: usize = 65_536;
/// Maximum nesting of collections. Printing and dropping a value recurse once for each level.
const DEPTH_MAX: usize = 32;

type Dict<'v> = BTreeMap<String, Value<'v>>;

pub(super) const FUNCTIONS: &[Function] = &[
    variadic("list", &[], Any, |_, args| list(args.0)),
    variadic("tuple", &[], Any, |_, args| list(args.0)),
    function("first", &[Any], |_, args| Ok(items(args.any(0))?.first().cloned().unwrap_or(Value::Nil))),
    function("last", &[Any], |_, args| Ok(items(args.any(0))?.last().cloned().unwrap_or(Value::Nil))),
    function("rest", &[Any], |_, args| list(items(args.any(0))?.iter().skip(1).cloned())),
    function("initial", &[Any], |_, args| list(items(args.any(0))?.iter().rev().skip(1).rev().cloned())),
    function("reverse", &[Any], |_, args| list(items(args.any(0))?.iter().rev().cloned())),
    function("append", &[Any, Any], append),
    function("push", &[Any, Any], append),
    function("prepend", &[Any, Any], |_, args| list(args.rest(1).iter().chain(items(args.any(0))?).cloned())),
    variadic("concat", &[], Any, |_, args| {
        let lists = args.0.iter().map(items).collect::<Result<Vec<_>, _>>()?;
        list(lists.into_iter().flatten().cloned())
    }),
    function("compact", &[Any], |env, args| {
        list(items(args.any(0))?.iter().filter(|item| item.is_true(env.context)).cloned())
    }),
    function("uniq", &[Any], |env, args| {
        let mut seen = std::collections::BTreeSet::new();
        list(items(args.any(0))?.iter().filter(|item| seen.insert(identity(item, env.context))).cloned())
    }),
    variadic("without", &[Any], Any, |env, args| {
        let removed: Vec<_> = args.rest(1).iter().map(|item| identity(item, env.context)).collect();
        list(
            items(args.any(0))?
                .iter()
                .filter(|item| !removed.contains(&identity(item, env.context)))
                .cloned(),
        )
    }),
    function("has", &[Any, Any], |env, args| {
        let wanted = identity(args.any(0), env.context);
        let all: &[Value<'_>] = if args.any(1).is_nil() { &[] } else { items(args.any(1))? };
        Ok(Value::Bool(all.iter().any(|item| identity(item, env.context) == wanted)))
    }),
    function("deepEqual", &[Any, Any], |env, args| {
        Ok(Value::Bool(identity(args.any(0), env.context) == identity(args.any(1), env.context)))
    }),
    function("until", &[Int], |_, args| steps(0, args.int(0), if args.int(0) < 0 { -1 } else { 1 })),
    function("untilStep", &[Int, Int, Int], |_, args| steps(args.int(0), args.int(1), args.int(2))),
    function("splitList", &[Text, Text], |_, args| {
        list(split(args.text(1), args.text(0), usize::MAX).into_iter().map(Value::owned))
    }),
    function("split", &[Text, Text], |_, args| numbered(split(args.text(1), args.text(0), usize::MAX))),
    function("splitn", &[Text, Int, Text], |_, args| {
        numbered(split(args.text(2), args.text(0), usize::try_from(args.int(1)).unwrap_or(usize::MAX)))
    }),
    function("join", &[Text, Any], |env, args| joined(&texts(args.any(1), env.context), args.text(0))),
    function("toStrings", &[Any], |env, args| {
        list(texts(args.any(0), env.context).into_iter().map(Value::owned))
    }),
    function("sortAlpha", &[Any], |env, args| {
        let mut sorted = texts(args.any(0), env.context);
        sorted.sort_unstable();
        list(sorted.into_iter().map(Value::owned))
    }),
    variadic("dict", &[], Any, |env, args| {
        dict(args.0.chunks(2).map(|pair| {
            let value = pair.get(1).cloned().unwrap_or_else(|| Value::owned(""));
            (key(&text(&pair[0], env.context)), value)
        }))
    }),
    function("get", &[Any, Text], |env, args| {
        Ok(entries(args.any(0), env.context)?
            .get(&key(args.text(1)))
            .cloned()
            .unwrap_or_else(|| Value::owned("")))
    }),
    function("hasKey", &[Any, Text], |env, args| {
        Ok(Value::Bool(entries(args.any(0), env.context)?.contains_key(&key(args.text(1)))))
    }),
    variadic("keys", &[], Any, |env, args| {
        let dicts = args.0.iter().map(|dict| entries(dict, env.context)).collect::<Result<Vec<_>, _>>()?;
        list(dicts.iter().flat_map(|dict| dict.keys()).map(|name| Value::owned(name.as_str())))
    }),
    function("values", &[Any], |env, args| list(entries(args.any(0), env.context)?.values().cloned())),
    variadic("pick", &[Any], Text, |env, args| select(env, &args, true)),
    variadic("omit", &[Any], Text, |env, args| select(env, &args, false)),
    variadic("pluck", &[Text], Any, |env, args| {
        let dicts =
            args.rest(1).iter().map(|dict| entries(dict, env.context)).collect::<Result<Vec<_>, _>>()?;
        list(dicts.iter().filter_map(|dict| dict.get(&key(args.text(0))).cloned()))
    }),
    variadic("dig", &[Any, Any, Any], Any, |env, args| {
        let (names, last) = args.0.split_at(args.0.len() - 2);
        let mut value = last[1].clone();
        for name in names {
            let found = entries(&value, env.context)?.get(&key(&text(name, env.context))).cloned();
            let Some(found) = found else { return Ok(last[0].clone()) };
            value = found;
        }
        Ok(value)
    }),
];

/// Builds a list that is within the limits.
pub(super) fn list<'v>(items: impl IntoIterator<Item = Value<'v>>) -> Result<Value<'v>, String> {
    let (mut size, mut all) = (Size::default(), Vec::new());
    for item in items {
        size.add(&item, 1)?;
        all.push(item);
    }
    Ok(Value::List(all.into()))
}

/// Builds a dictionary that is within the limits.
fn dict<'v>(pairs: impl IntoIterator<Item = (String, Value<'v>)>) -> Result<Value<'v>, String> {
    let (mut size, mut all) = (Size::default(), Dict::new());
    for (name, value) in pairs {
        size.bytes += name.len();
        size.add(&value, 1)?;
        all.insert(name, value);
    }
    Ok(Value::Map(Rc::new(all)))
}

#[derive(Default)]
struct Size {
    elements: usize,
    bytes: usize,
}

impl Size {
    fn add(&mut self, value: &Value<'_>, depth: usize) -> Result<(), String> {
        self.elements += 1;
        if self.elements > ELEMENTS_MAX || depth > DEPTH_MAX {
            return Err(format!("result has more than {ELEMENTS_MAX} elements or {DEPTH_MAX} levels"));
        }
        match value {
            Value::Text(text) => self.bytes += text.len(),
            Value::List(items) => items.iter().try_for_each(|item| self.add(item, depth + 1))?,
            Value::Map(map) => {
                self.bytes += map.keys().map(String::len).sum::<usize>();
                map.values().try_for_each(|item| self.add(item, depth + 1))?;
            }
            // The values of the line can be as long as the line.
            Value::Labels => self.elements += ELEMENTS_MAX / 8,
            _ => {}
        }
        check_size(self.bytes)
    }
}

fn items<'a, 'v>(value: &'a Value<'v>) -> Result<&'a [Value<'v>], String> {
    match value {
        Value::List(items) => Ok(items),
        other => Err(format!("expected a list, got {}", other.type_name())),
    }
}

/// The entries of a dictionary, or of `.`.
pub(super) fn entries<'v>(value: &Value<'v>, context: &dyn Context) -> Result<Rc<Dict<'v>>, String> {
    match value {
        Value::Map(map) => Ok(map.clone()),
        Value::Labels => Ok(Rc::new(
            context.labels().into_iter().map(|(name, text)| (name.to_owned(), Value::owned(text))).collect(),
        )),
        Value::Nil | Value::NilElement => Ok(Rc::default()),
        other => Err(format!("expected a dictionary, got {}", other.type_name())),
    }
}

fn key(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

/// A value as `%v` prints it.
pub(super) fn text(value: &Value<'_>, context: &dyn Context) -> Vec<u8> {
    let mut out = Vec::new();
    print::plain(&mut out, value, context);
    out
}

/// The elements of a list as text, without nil. Any other value counts as a list of one.
fn texts(value: &Value<'_>, context: &dyn Context) -> Vec<Vec<u8>> {
    let all = items(value).unwrap_or(std::slice::from_ref(value));
    all.iter().filter(|item| !item.is_nil()).map(|item| text(item, context)).collect()
}

pub(super) fn joined<'v>(texts: &[Vec<u8>], separator: &[u8]) -> Result<Value<'v>, String> {
    check_size(texts.iter().map(|text| text.len() + separator.len()).sum())?;
    Ok(Value::owned(texts.join(separator)))
}

/// Two values are equal if they have the same type and print the same.
fn identity(value: &Value<'_>, context: &dyn Context) -> (&'static str, Vec<u8>) {
    (value.type_name(), text(value, context))
}

fn append<'v>(_: &Env<'v>, args: Args<'v>) -> Result<Value<'v>, String> {
    list(items(args.any(0))?.iter().chain(args.rest(1)).cloned())
}

fn select<'v>(env: &Env<'v>, args: &Args<'v>, keeps: bool) -> Result<Value<'v>, String> {
    let is_named = |name: &str| (1..args.0.len()).any(|at| args.text(at) == name.as_bytes());
    let all = entries(args.any(0), env.context)?;
    dict(
        all.iter()
            .filter(|(name, _)| is_named(name) == keeps)
            .map(|(name, value)| (name.clone(), value.clone())),
    )
}

fn steps<'v>(start: i64, stop: i64, step: i64) -> Result<Value<'v>, String> {
    let is_before = |number: &i64| step > 0 && *number < stop || step < 0 && *number > stop;
    list(
        std::iter::successors(Some(start), |number| number.checked_add(step))
            .take_while(is_before)
            .map(Value::int),
    )
}

/// Go's `strings.SplitN`. It stops after more parts than a collection may have.
fn split<'t>(text: &'t [u8], separator: &[u8], parts_max: usize) -> Vec<&'t [u8]> {
    let Some(cuts_max) = parts_max.min(ELEMENTS_MAX + 1).checked_sub(1) else { return Vec::new() };
    let cuts: Vec<usize> = match separator.is_empty() {
        true if text.is_empty() => return Vec::new(),
        true => runes::iter(text).skip(1).map(|(at, _)| at).take(cuts_max).collect(),
        false => memmem::find_iter(text, separator).take(cuts_max).collect(),
    };
    let (mut parts, mut start) = (Vec::with_capacity(cuts.len() + 1), 0);
    for cut in cuts {
        parts.push(&text[start..cut]);
        start = cut + separator.len();
    }
    parts.push(&text[start..]);
    parts
}

/// A dictionary with the keys `_0`, `_1` and so on.
fn numbered<'v>(parts: Vec<&[u8]>) -> Result<Value<'v>, String> {
    dict(parts.into_iter().enumerate().map(|(at, part)| (format!("_{at}"), Value::owned(part))))
}
