//! Recognizes dates and times in a line by their form, without reading their value.

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// `M` is a month, `W` a weekday, `0` a digit, `9` one or two digits, and `F` an optional fraction and zone. A space may be
/// repeated. The first form that fits counts.
const WORD_FORMS: [&str; 6] = [
    "W M 9 9:00:00F 2000",
    "W M 9 9:00:00F",
    "W, 9 M 2000 9:00:00F",
    "M 9 2000 9:00:00F",
    "M 9, 2000 9:00:00F",
    "M 9 9:00:00F",
];
const DIGIT_FORMS: [&str; 14] = [
    "0000-00-00T00:00:00F",
    "0000-00-00",
    "0000/00/00",
    "2000.00.00",
    "9/M/0000:00:00:00F",
    "9-M-0000",
    "9 M 0000",
    "9/9/2000",
    "00/00/00 00:00:00F",
    "00-00 00:00:00F",
    "00.00 00:00:00F",
    "00.00.2000",
    "000000 000000",
    "00:00:00F",
];

/// Whether a word is the name of a month, a weekday or a half of the day.
fn is_calendar_word(word: &[u8]) -> bool {
    let is_name = |name: &&str| word == name.as_bytes() || word == &name.as_bytes()[..3];

    matches!(word, b"AM" | b"PM")
        || matches!(word, [b'A'..=b'W', b'a'..=b'u', _, ..]) && MONTHS.iter().chain(&WEEKDAYS).any(is_name)
}

/// The length of the date or the time at the start of a text.
pub(crate) fn length(text: &[u8]) -> Option<usize> {
    let forms: &[&str] = match text {
        [b'0'..=b'9', ..] if text.len() >= 8 => &DIGIT_FORMS,
        [_, _, _, b' ' | b',', ..] if is_calendar_word(&text[..3]) => &WORD_FORMS,
        _ => return None,
    };

    let mut rests = forms.iter().filter_map(|form| form.bytes().try_fold(text, skip));
    let rest = rests.find(|rest| !rest.first().is_some_and(u8::is_ascii_alphanumeric))?;
    Some(text.len() - rest.len())
}

/// Skips the text for one symbol of a form.
fn skip(text: &[u8], symbol: u8) -> Option<&[u8]> {
    let digits = |text: &[u8], most| text.iter().take(most).take_while(|byte| byte.is_ascii_digit()).count();
    let name =
        |names: &[&str]| 3 * usize::from(names.iter().any(|name| text.starts_with(&name.as_bytes()[..3])));

    let length = match symbol {
        b'0' => digits(text, 1),
        b'9' => digits(text, 2),
        b'M' => name(&MONTHS),
        b'W' => name(&WEEKDAYS),
        b' ' => text.iter().take_while(|byte| **byte == b' ').count(),
        b'F' => {
            let rest = match text {
                [b'.' | b',', b'0'..=b'9', rest @ ..] => &rest[digits(rest, 8)..],
                _ => text,
            };
            let zones = ["Z", "+00:00", "-00:00", "+0000", "-0000"];
            return zones.iter().find_map(|zone| zone.bytes().try_fold(rest, skip)).or(Some(rest));
        }
        _ => usize::from(text.first() == Some(&symbol)),
    };
    (length > 0).then(|| &text[length..])
}
