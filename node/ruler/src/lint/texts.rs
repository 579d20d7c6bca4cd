//! Checks of the templates in a rule's labels and annotations.

use crate::group::{Group, Rule};

/// Prefixes of the word for minute in several languages.
const MINUTES: [&str; 3] = ["minut", "минут", "λεπτ"];
/// The same word in scripts that have no spaces between words.
const MINUTES_WITHIN: [&str; 4] = ["分钟", "分鐘", "分間", "分あたり"];
/// Fragments which show that a text counts per second.
const SECONDS: [&str; 9] = ["/s ", "/sec", "second", "segund", "sekund", "par sec", "secund", "секунд", "秒"];
/// Words that introduce a duration, as in "for 5 minutes".
const DURING: [&str; 12] = [
    "for",
    "than",
    "sustained",
    "since",
    "pendant",
    "depuis",
    "durante",
    "por",
    "desde",
    "für",
    "seit",
    "während",
];

/// Whether a template calls `query`, which only a Prometheus server supports.
pub(super) fn uses_query_function(group: &Group, rule: &Rule) -> bool {
    let all = rule.annotations.values().chain(rule.labels.values()).chain(group.labels.values());
    all.into_iter().any(|text| calls_query(text))
}

fn calls_query(text: &str) -> bool {
    actions(text).flat_map(words).any(|word| word == "query")
}

/// The names of the labels whose templates use the sample's value.
pub(super) fn labels_with_value<'a>(group: &'a Group, rule: &'a Rule) -> impl Iterator<Item = &'a String> {
    let inherited = group.labels.iter().filter(|(name, _)| !rule.labels.contains_key(*name));
    inherited.chain(&rule.labels).filter(|(_, text)| prints_value(text)).map(|(name, _)| name)
}

/// A condition such as `{{ if gt $value 10.0 }}` selects among a few fixed texts, so it does not count.
fn prints_value(text: &str) -> bool {
    actions(text).any(|action| {
        let is_condition = words(action).next().is_some_and(|word| ["if", "else"].contains(&word));
        !is_condition && words(action).any(|word| ["$value", ".Value", "$.Value"].contains(&word))
    })
}

fn actions(text: &str) -> impl Iterator<Item = &str> {
    text.split("{{").skip(1).map(|part| part.split("}}").next().unwrap_or_default())
}

fn words(action: &str) -> impl Iterator<Item = &str> {
    action.split(|c: char| !c.is_alphanumeric() && !"_$.".contains(c)).filter(|word| !word.is_empty())
}

/// Whether an annotation describes the value as a count per minute.
pub(super) fn count_minutes(rule: &Rule) -> bool {
    rule.annotations.values().any(|text| counts_minutes(text))
}

fn counts_minutes(text: &str) -> bool {
    let text = format!("{} ", text.to_lowercase());
    if SECONDS.iter().any(|word| text.contains(word)) {
        return false;
    }
    let words: Vec<&str> =
        text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let is_minute = |word: &str| {
        let unit = word.trim_start_matches(|c: char| c.is_ascii_digit());
        MINUTES.iter().any(|minute| unit.starts_with(minute))
            || MINUTES_WITHIN.iter().any(|minute| word.contains(minute))
            || ["min", "mins"].contains(&unit)
            || (unit == "m" && unit.len() < word.len())
    };
    words.iter().enumerate().filter(|(_, word)| is_minute(word)).any(|(at, word)| {
        let is_number = |word: &&&str| word.starts_with(|c: char| c.is_ascii_digit());
        let numbers = words[..at].iter().rev().take_while(is_number).count();
        let has_number = numbers > 0 || is_number(&word);
        let before = words[..at - numbers].last();
        // "For 5 minutes" is a duration. "In 5 minutes" and "a minute" describe a rate.
        !(has_number && before.is_some_and(|before| DURING.contains(before)))
    })
}

#[cfg(test)]
mod tests {
    use super::counts_minutes;

    #[test]
    fn text_about_counts_per_minute_is_distinguished_from_text_about_durations() {
        for text in [
            "{{ $value }} errors per Minute",
            "erros por minuto nos últimos 5 minutos",
            "Over 120 logs recorded in the last 1 minute.",
            "more than 10 lines in 5m",
            "120 logs/min",
            "每分钟错误超过 10 条",
            "больше 5 ошибок в минуту",
        ] {
            assert!(counts_minutes(text), "{text}");
        }
        for text in [
            "Plus de 10 warnings/sec pendant 5 minutes",
            "more than 3 errors a second, looked at each minute",
            "The rate has been high for 5 minutes",
            "error rate above 10 for more than 5m",
            "too many errors in module m of 12 machines",
            "",
        ] {
            assert!(!counts_minutes(text), "{text}");
        }
    }
}
