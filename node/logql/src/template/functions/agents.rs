//! Template functions that only the agent has: keyed hashes and more of sprig. Lists and dictionaries are in
//! `collections`.

use sha2::{Sha256, Sha512};
use sha3::{Digest, Sha3_256};

use super::collections::{entries, joined, list, text};
use super::convert::to_int;
use super::regex::{is_match, with_regex};
use super::{Args, Env, Function, check_size, function, json, part, variadic};
use crate::quantity::format_go_duration;
use crate::quote::quote;
use crate::template::time::{Time, Zone};
use crate::template::value::{
    IntType,
    Param::{self, Any, Int, Text},
    Value,
};
use crate::template::{Context, date, layout};
use crate::value::parse_duration;

pub(super) const FUNCTIONS: &[Function] = &[
    function("Hash", &[Text, Text], |_, args| Ok(hashed::<Sha3_256>(&[args.text(0), args.text(1)]))),
    function("Sha2Hash", &[Text, Text], |_, args| Ok(hashed::<Sha256>(&[args.text(0), args.text(1)]))),
    function("sha256sum", &[Text], |_, args| Ok(hashed::<Sha256>(&[args.text(0)]))),
    function("sha512sum", &[Text], |_, args| Ok(hashed::<Sha512>(&[args.text(0)]))),
    function("adler32sum", &[Text], |_, args| {
        let step = |(a, b): (u32, u32), byte: &u8| {
            ((a + u32::from(*byte)) % 65_521, (b + a + u32::from(*byte)) % 65_521)
        };
        let (a, b) = args.text(0).iter().fold((1, 0), step);
        Ok(Value::owned(((b << 16) | a).to_string()))
    }),
    // Strings
    variadic("quote", &[], Any, |env, args| spaced(env, &args, |text| quote(&lossy(&text)).into_bytes())),
    variadic("squote", &[], Any, |env, args| spaced(env, &args, |text| [&b"'"[..], &text, b"'"].concat())),
    variadic("cat", &[], Any, |env, args| spaced(env, &args, |text| text)),
    function("toString", &[Any], |env, args| Ok(Value::owned(text(args.any(0), env.context)))),
    function("nospace", &[Text], |_, args| {
        Ok(Value::owned(lossy(args.text(0)).split_whitespace().collect::<String>()))
    }),
    function("abbrev", &[Int, Text], |_, args| {
        let (width, text) = (usize::try_from(args.int(0)).unwrap_or(0), args.text(1));
        let fits = width < 4 || text.len() <= width;
        Ok(if fits { Value::owned(text) } else { Value::owned([&text[..width - 3], &b"..."[..]].concat()) })
    }),
    function("initials", &[Text], |_, args| {
        Ok(Value::owned(
            lossy(args.text(0)).split_whitespace().filter_map(|word| word.chars().next()).collect::<String>(),
        ))
    }),
    function("untitle", &[Text], |_, args| {
        let text = lossy(args.text(0));
        Ok(Value::owned(
            text.split_inclusive(char::is_whitespace)
                .map(|word| with_initial(word, false))
                .collect::<String>(),
        ))
    }),
    function("swapcase", &[Text], |_, args| {
        let swap = |c: char| with_initial(&c.to_string(), c.is_lowercase());
        Ok(Value::owned(lossy(args.text(0)).chars().map(swap).collect::<String>()))
    }),
    function("snakecase", &[Text], |_, args| Ok(Value::owned(separated(&lossy(args.text(0)), '_')))),
    function("kebabcase", &[Text], |_, args| Ok(Value::owned(separated(&lossy(args.text(0)), '-')))),
    function("camelcase", &[Text], |_, args| {
        let text = lossy(args.text(0));
        Ok(Value::owned(text.split(is_connector).map(|word| with_initial(word, true)).collect::<String>()))
    }),
    function("plural", &[Text, Text, Int], |_, mut args| {
        Ok(Value::Text(args.take_text(usize::from(args.int(2) != 1))))
    }),
    // Paths
    function("base", &[Text], |_, args| {
        let path = args.text(0);
        let root: &[u8] = if path.is_empty() { b"." } else { b"/" };
        Ok(Value::owned(path.rsplit(|byte| *byte == b'/').find(|name| !name.is_empty()).unwrap_or(root)))
    }),
    function("dir", &[Text], |_, args| {
        let path = args.text(0);
        Ok(Value::owned(clean(&path[..memchr::memrchr(b'/', path).map_or(0, |at| at + 1)])))
    }),
    function("ext", &[Text], |_, mut args| {
        Ok(part(args.take_text(0), |path| {
            &path[memchr::memrchr2(b'.', b'/', path).filter(|at| path[*at] == b'.').unwrap_or(path.len())..]
        }))
    }),
    function("clean", &[Text], |_, args| Ok(Value::owned(clean(args.text(0))))),
    function("isAbs", &[Text], |_, args| Ok(Value::Bool(args.text(0).starts_with(b"/")))),
    // Conditions and types
    function("empty", &[Any], |env, args| Ok(Value::Bool(!args.any(0).is_true(env.context)))),
    variadic("coalesce", &[], Any, |env, args| {
        Ok(args.0.into_iter().find(|value| value.is_true(env.context)).unwrap_or(Value::Nil))
    }),
    function("ternary", &[Any, Any, Any], |env, mut args| {
        let chosen = usize::from(!args.any(2).is_true(env.context));
        Ok(args.0.swap_remove(chosen))
    }),
    variadic("all", &[], Any, |env, args| {
        Ok(Value::Bool(args.0.iter().all(|value| value.is_true(env.context))))
    }),
    variadic("any", &[], Any, |env, args| {
        Ok(Value::Bool(args.0.iter().any(|value| value.is_true(env.context))))
    }),
    function("fail", &[Text], |_, args| Err(lossy(args.text(0)))),
    function("typeOf", &[Any], |_, args| Ok(Value::owned(args.any(0).type_name()))),
    function("typeIs", &[Text, Any], |_, args| {
        Ok(Value::Bool(args.text(0) == args.any(1).type_name().as_bytes()))
    }),
    function("kindOf", &[Any], |_, args| Ok(Value::owned(kind(args.any(0))))),
    function("kindIs", &[Text, Any], |_, args| Ok(Value::Bool(args.text(0) == kind(args.any(1)).as_bytes()))),
    function("env", &[Text], |env, args| {
        Ok(Value::owned(env.context.environment(&lossy(args.text(0))).unwrap_or_default()))
    }),
    // Numbers
    function("atoi", &[Text], |_, args| Ok(Value::int(lossy(args.text(0)).parse().unwrap_or(0)))),
    function("int64", &[Any], |_, args| Ok(Value::int64(to_int(args.any(0))))),
    function("add1", &[Any], |_, args| Ok(Value::int64(to_int(args.any(0)).wrapping_add(1)))),
    function("toDecimal", &[Any], |env, args| {
        Ok(Value::int64(i64::from_str_radix(&lossy(&text(args.any(0), env.context)), 8).unwrap_or(0)))
    }),
    // Regular expressions
    Function { takes_pattern: true, ..function("regexMatch", &[Text, Text], is_match) },
    Function { takes_pattern: true, ..function("regexFind", &[Text, Text], find) },
    Function { takes_pattern: true, ..function("regexFindAll", &[Text, Text, Int], find_all) },
    Function { takes_pattern: true, ..function("regexSplit", &[Text, Text, Int], split) },
    function("regexQuoteMeta", &[Text], |_, args| {
        let escaped =
            |byte: &u8| br"\.+*?()|[]{}^$".contains(byte).then_some(b'\\').into_iter().chain([*byte]);
        Ok(Value::owned(args.text(0).iter().flat_map(escaped).collect::<Vec<u8>>()))
    }),
    // JSON
    function("fromJson", &[Text], |_, args| Ok(json::decode_exactly(args.text(0)).unwrap_or(Value::Nil))),
    function("mustFromJson", &[Text], |_, args| json::decode_exactly(args.text(0))),
    function("toJson", &[Any], |env, args| encoded(env, &args, |json| escape_html(&json.to_string()))),
    function("toPrettyJson", &[Any], |env, args| {
        encoded(env, &args, |json| escape_html(&format!("{json:#}")))
    }),
    function("toRawJson", &[Any], |env, args| encoded(env, &args, serde_json::Value::to_string)),
    // Dates
    function("dateInZone", &[Text, Any, Text], |env, args| {
        Ok(formatted(env, args.text(0), args.any(1), args.text(2)))
    }),
    function("htmlDate", &[Any], |env, args| Ok(formatted(env, b"2006-01-02", args.any(0), b""))),
    function("htmlDateInZone", &[Any, Text], |env, args| {
        Ok(formatted(env, b"2006-01-02", args.any(0), args.text(1)))
    }),
    function("dateModify", &[Text, Param::Time], |_, args| {
        Ok(Value::Time(moved(&args).unwrap_or_else(|_| args.time(1))))
    }),
    function("mustDateModify", &[Text, Param::Time], |_, args| moved(&args).map(Value::Time)),
    function("mustToDate", &[Text, Text], |_, args| {
        let time = date::parse(args.text(0), args.text(1), &Zone::Utc);
        time.map(Value::Time).ok_or_else(|| "the date does not match the layout".to_owned())
    }),
    function("ago", &[Any], |env, args| {
        let nanos = Time::from_nanos(env.context.now()).nanos_since(&to_time(env, args.any(0)));
        Ok(Value::owned(format_go_duration(
            nanos.saturating_add(500_000_000) / 1_000_000_000 * 1_000_000_000,
        )))
    }),
];

/// The name under which a function is defined, for those that sprig has under several.
pub(super) fn canonical(name: &str) -> &str {
    match name {
        "biggest" => "max",
        "trimall" => "trimAll",
        "date_in_zone" => "dateInZone",
        "date_modify" => "dateModify",
        "must_date_modify" => "mustDateModify",
        "osBase" => "base",
        "osDir" => "dir",
        "osExt" => "ext",
        "osClean" => "clean",
        "osIsAbs" => "isAbs",
        name => name,
    }
}

fn lossy(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

fn hashed<'v, D: Digest>(parts: &[&[u8]]) -> Value<'v> {
    let mut digest = D::new();
    parts.iter().for_each(|part| digest.update(part));
    let hex: String = digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    Value::owned(hex)
}

/// All arguments except nil, each converted, with spaces between them.
fn spaced<'v>(env: &Env<'v>, args: &Args<'v>, convert: fn(Vec<u8>) -> Vec<u8>) -> Result<Value<'v>, String> {
    let given = args.0.iter().filter(|value| !value.is_nil());
    joined(&given.map(|value| convert(text(value, env.context))).collect::<Vec<_>>(), b" ")
}

fn with_initial(word: &str, is_upper: bool) -> String {
    let (first, rest) = word.split_at(word.chars().next().map_or(0, char::len_utf8));
    let first = if is_upper { first.to_uppercase() } else { first.to_lowercase() };
    first + rest
}

fn is_connector(c: char) -> bool {
    c == '_' || c == '-' || c.is_whitespace()
}

/// Lowercase words with a connector between them: `HTTPServer` becomes `http_server`.
fn separated(text: &str, connector: char) -> String {
    let (mut out, mut previous, mut chars) = (String::new(), ' ', text.chars().peekable());
    while let Some(c) = chars.next() {
        let ends_acronym = previous.is_uppercase() && chars.peek().is_some_and(|next| next.is_lowercase());
        if c.is_uppercase() && (previous.is_lowercase() || previous.is_numeric() || ends_acronym) {
            out.push(connector);
        }
        out.extend(if is_connector(c) { connector } else { c }.to_lowercase());
        previous = c;
    }
    out
}

/// Go's `path.Clean`.
fn clean(path: &[u8]) -> Vec<u8> {
    let (is_absolute, mut names) = (path.starts_with(b"/"), Vec::<&[u8]>::new());
    for name in path.split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." if names.last().is_some_and(|last| *last != b"..") => drop(names.pop()),
            b".." if is_absolute => {}
            name => names.push(name),
        }
    }
    let prefix = if is_absolute {
        "/"
    } else if names.is_empty() {
        "."
    } else {
        ""
    };
    [prefix.as_bytes(), &names.join(&b'/')].concat()
}

fn kind(value: &Value<'_>) -> &'static str {
    match value {
        Value::Nil | Value::NilElement => "invalid",
        Value::Labels | Value::Map(_) => "map",
        Value::List(_) => "slice",
        Value::Time(_) => "struct",
        other => other.type_name(),
    }
}

fn find<'v>(env: &Env<'v>, args: Args<'v>) -> Result<Value<'v>, String> {
    with_regex(env, &args, |regex| {
        Ok(Value::owned(regex.find(args.text(1)).map_or(&[][..], |found| found.as_bytes())))
    })
}

fn find_all<'v>(env: &Env<'v>, args: Args<'v>) -> Result<Value<'v>, String> {
    let most = usize::try_from(args.int(2)).unwrap_or(usize::MAX);
    with_regex(env, &args, |regex| {
        list(regex.find_iter(args.text(1)).take(most).map(|found| Value::owned(found.as_bytes())))
    })
}

fn split<'v>(env: &Env<'v>, args: Args<'v>) -> Result<Value<'v>, String> {
    let most = usize::try_from(args.int(2)).unwrap_or(usize::MAX);
    with_regex(env, &args, |regex| list(regex.splitn(args.text(1), most).map(Value::owned)))
}

fn encoded<'v>(
    env: &Env<'v>,
    args: &Args<'v>,
    write: fn(&serde_json::Value) -> String,
) -> Result<Value<'v>, String> {
    let text = write(&to_json(args.any(0), env.context)?);
    check_size(text.len())?;
    Ok(Value::owned(text))
}

fn to_json(value: &Value<'_>, context: &dyn Context) -> Result<serde_json::Value, String> {
    Ok(match value {
        Value::Nil | Value::NilElement => serde_json::Value::Null,
        Value::Bool(truth) => (*truth).into(),
        Value::Int(number, _) => (*number).into(),
        Value::Float(number) if number.fract() == 0.0 && number.abs() < 9e18 => (*number as i64).into(),
        Value::Float(number) => (*number).into(),
        Value::Text(text) => lossy(text).into(),
        Value::List(items) => {
            items.iter().map(|item| to_json(item, context)).collect::<Result<Vec<_>, _>>()?.into()
        }
        Value::Labels | Value::Map(_) => {
            let mut object = serde_json::Map::new();
            for (name, value) in entries(value, context)?.iter() {
                object.insert(name.clone(), to_json(value, context)?);
            }
            object.into()
        }
        Value::Time(time) => {
            let mut out = Vec::new();
            layout::format(&mut out, time, b"2006-01-02T15:04:05.999999999Z07:00");
            lossy(&out).into()
        }
    })
}

/// Go escapes these characters in JSON. They can only occur in strings.
fn escape_html(json: &str) -> String {
    json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
}

/// A time, or seconds since the epoch. Anything else counts as now.
fn to_time(env: &Env<'_>, value: &Value<'_>) -> Time {
    match value {
        Value::Time(time) => time.clone(),
        Value::Int(seconds, IntType::Int | IntType::Int64) => Time::from_parts(*seconds, 0),
        _ => Time::from_nanos(env.context.now()),
    }
}

fn formatted<'v>(env: &Env<'v>, pattern: &[u8], time: &Value<'v>, zone: &[u8]) -> Value<'v> {
    let mut out = Vec::new();
    layout::format(&mut out, &to_time(env, time).in_zone(Zone::named(&lossy(zone))), pattern);
    Value::owned(out)
}

fn moved(args: &Args<'_>) -> Result<Time, String> {
    let nanos = parse_duration(&lossy(args.text(0))).map_err(|error| error.to_string())?;
    Ok(args.time(1).plus_nanos(nanos))
}
