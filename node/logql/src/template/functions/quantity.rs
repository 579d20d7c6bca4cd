//! The functions `bytes` and `duration`, which parse sizes and durations.

use super::{Function, function};
use crate::template::{
    number,
    value::{Param::Text, Value},
};
use crate::value::{parse_duration, size_unit};

pub(super) const FUNCTIONS: &[Function] = &[
    function("bytes", &[Text], |_, args| parse_bytes(&lossy(args.text(0))).map(Value::Float)),
    function("duration", &[Text], |_, args| seconds(&lossy(args.text(0))).map(Value::Float)),
    function("duration_seconds", &[Text], |_, args| seconds(&lossy(args.text(0))).map(Value::Float)),
];

fn lossy(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

/// A size such as `1.5KiB`, `10 MB`, `1,024`, in whole bytes, by the rules of the `humanize` package.
fn parse_bytes(text: &str) -> Result<f64, String> {
    let end = text.find(|c: char| !c.is_numeric() && c != '.' && c != ',').unwrap_or(text.len());
    let digits = text[..end].replace(',', "");
    let count = number::parse_float(&digits).ok_or_else(|| format!("parsing `{digits}`: invalid syntax"))?;
    let unit = text[end..].trim().to_lowercase();
    let factor = size_unit(&unit).ok_or_else(|| format!("unhandled size name: `{unit}`"))?;
    let bytes = count * factor;
    if bytes >= u64::MAX as f64 {
        return Err(format!("too large: `{text}`"));
    }
    Ok(bytes.trunc())
}

/// A Go duration in seconds.
fn seconds(text: &str) -> Result<f64, String> {
    let nanos = parse_duration(text).map_err(|_| format!("invalid duration `{text}`"))?;
    // Convert whole seconds and the remainder separately, as Go does, so that no precision is lost.
    Ok((nanos / 1_000_000_000) as f64 + (nanos % 1_000_000_000) as f64 / 1e9)
}

#[cfg(test)]
mod tests {
    use super::{parse_bytes, parse_duration};

    #[test]
    fn sizes_are_read_as_people_write_them() {
        let check = |text: &str, want: Option<f64>| assert_eq!(parse_bytes(text).ok(), want, "{text}");
        check("42", Some(42.0));
        check("1KiB", Some(1024.0));
        check("1 kB", Some(1000.0));
        check("1.5k", Some(1500.0));
        check("1,024 b", Some(1024.0));
        check("2Gi", Some(2_147_483_648.0));
        check("1.9b", Some(1.0));
        check("1e", Some(1e18));
        check("20eb", None);
        check("x", None);
        check("", None);
        check("-1", None);
        check("1 zb", None);
        check("1.1.1", None);
        check("1é", None);
    }

    #[test]
    fn durations_are_read_as_in_go() {
        let check = |text: &str, want: Option<i64>| assert_eq!(parse_duration(text).ok(), want, "{text}");
        check("0", Some(0));
        check("1ns", Some(1));
        check("1h30m", Some(5_400_000_000_000));
        check("-1.5s", Some(-1_500_000_000));
        check("+.5ms", Some(500_000));
        check("2µs3us", Some(5_000));
        check("9223372036854775807ns", Some(i64::MAX));
        check("-9223372036854775808ns", Some(i64::MIN));
        check("9223372036854775808ns", None);
        check("3000000h", None);
        check("", None);
        check("-", None);
        check("1", None);
        check(".s", None);
        check("1.2.3s", None);
        check("1d", None);
        check("1 s", None);
    }
}
