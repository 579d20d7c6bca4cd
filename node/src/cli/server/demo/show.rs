//! Runs the demo's three example queries and prints their results and durations.

use std::collections::BTreeMap;
use std::fmt::Write;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::feed::Fed;
use crate::cli::client::Client;
use crate::cli::output::{LabelMap, print as say, show_time};

/// Maximum number of lines and series shown for a result.
const LINES_SHOWN: usize = 3;
const SERIES_SHOWN: usize = 5;
/// Characters of a line that are shown.
const WIDTH: usize = 110;
/// Maximum number of points in a curve.
const POINTS_MAX: i64 = 24;
/// Round step sizes, in seconds and in LogQL notation.
const STEPS: [(i64, &str); 10] = [
    (60, "1m"),
    (300, "5m"),
    (900, "15m"),
    (3_600, "1h"),
    (10_800, "3h"),
    (21_600, "6h"),
    (43_200, "12h"),
    (86_400, "1d"),
    (259_200, "3d"),
    (604_800, "7d"),
];
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The length range of a search term. Shorter words are too common, and longer ones are unlikely to be words.
const WORD_BYTES: std::ops::RangeInclusive<usize> = 5..=40;
/// The search for problems. Many programs log them without a level.
const PROBLEMS: &str = r#"level>=error OR fail OR timeout OR "timed out""#;
/// The web UI starts with the last hour. It should still have lines when the user opens it.
const RECENT_NS: i64 = 30 * 60 * 1_000_000_000;

/// The parameters of the example queries.
#[derive(Debug)]
pub(crate) struct Questions {
    /// The time range in nanoseconds, with an exclusive end.
    start: i64,
    end: i64,
    step: (i64, &'static str),
    /// The search term.
    pub needle: String,
    /// The label to count by.
    by: &'static str,
}

#[derive(Debug, Deserialize)]
struct Answer {
    data: Data,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Data {
    result: Value,
    stats: Stats,
}

#[derive(Debug, Deserialize)]
struct Stats {
    summary: Summary,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    total_bytes_processed: u64,
    total_lines_processed: u64,
}

#[derive(Debug, Deserialize)]
struct Streams {
    stream: LabelMap,
    values: Vec<(String, String)>,
}

#[derive(Debug, Deserialize)]
struct Series {
    metric: LabelMap,
    values: Vec<(f64, String)>,
}

impl Questions {
    /// Chooses queries that suit the ingested logs.
    pub(crate) fn new(fed: &Fed) -> Self {
        let (start, newest) = fed.span.unwrap_or_default();
        let seconds = (newest - start) / 1_000_000_000;
        let step = STEPS.into_iter().find(|(step, _)| seconds / step < POINTS_MAX);
        let step = step.unwrap_or(STEPS[STEPS.len() - 1]);
        let unit = fed.streams.iter().any(|labels| labels.contains_key("unit"));
        let by = if unit { "unit" } else { "filename" };
        Questions { start, end: newest + 1, step, needle: needle(&fed.sample), by }
    }

    /// The LogQL query that searches for the term.
    pub(crate) fn grep(&self) -> String {
        format!(r#"{{job=~".+"}} |= "{}""#, self.needle)
    }

    /// The age of the oldest line, as a LogQL duration in days.
    pub(crate) fn since(&self, now: i64) -> String {
        format!("{}d", (now - self.start).max(0) / 86_400_000_000_000 + 1)
    }

    /// What to append to the web UI's address so that it opens on lines.
    pub(super) fn ui_path(&self, now: i64) -> &'static str {
        if now.saturating_sub(self.end) < RECENT_NS { "" } else { "/#t=all" }
    }

    fn count(&self) -> String {
        format!("sum by ({}) (count_over_time({} [{}]))", self.by, search(PROBLEMS), self.step.1)
    }

    fn rate(&self) -> String {
        format!(r#"sum by (job) (rate({{job=~".+"}}[{}]))"#, self.step.1)
    }

    /// Runs the queries and prints them with their results.
    ///
    /// # Errors
    /// A request to the node fails.
    pub(crate) async fn ask(&self, client: &Client) -> Result<()> {
        let title = format!("Search all logs for one word, newest first:\n  {}", self.needle);
        self.show(client, &title, &search(&self.needle), newest_lines).await?;

        let title = format!(
            "Search for problems, and count them by {} every {}:\n  {PROBLEMS}",
            self.by, self.step.1
        );
        self.show(client, &title, &self.count(), |result| self.curves(result, "lines")).await?;

        let title = format!("Compute the log rate with LogQL:\n  {}", self.rate());
        self.show(client, &title, &self.rate(), |result| self.curves(result, "lines/s peak")).await
    }

    async fn show(
        &self,
        client: &Client,
        title: &str,
        query: &str,
        print: impl FnOnce(Value) -> Result<String>,
    ) -> Result<()> {
        // Each window ends at its point, so one more step is needed to include the newest line.
        let end = if query.starts_with('{') { self.end } else { self.end + self.step_ns() };
        let parameters = [
            ("query", query.to_owned()),
            ("start", self.first_point().to_string()),
            ("end", end.to_string()),
            ("step", self.step.1.to_owned()),
            ("limit", LINES_SHOWN.to_string()),
        ];
        let began = Instant::now();
        let answer: Answer = client.get("/loki/api/v1/query_range", &parameters).await?;
        let took = began.elapsed().as_secs_f64() * 1e3;
        let Summary { total_bytes_processed: bytes, total_lines_processed: lines } =
            answer.data.stats.summary;
        say(format_args!("\n{title}\n{}", fit_terminal(&print(answer.data.result)?)))?;
        say(format_args!("  took {took:.1} ms; scanned {lines} lines, {}\n", megabytes(bytes)))?;
        for warning in answer.warnings {
            say(format_args!("  warning: {warning}\n"))?;
        }
        Ok(())
    }

    fn step_ns(&self) -> i64 {
        self.step.0 * 1_000_000_000
    }

    /// The node evaluates a query at multiples of the step.
    fn first_point(&self) -> i64 {
        self.start - self.start.rem_euclid(self.step_ns())
    }

    /// Draws one curve per series, largest first.
    fn curves(&self, result: Value, unit: &str) -> Result<String> {
        let series: Vec<Series> =
            serde_json::from_value(result).context("failed to parse the series in the response")?;
        let points = usize::try_from((self.end - self.first_point()) / self.step_ns()).unwrap_or(0) + 2;
        let mut curves: Vec<(f64, Vec<f64>, String)> = Vec::new();
        for one in series {
            let mut curve = vec![0.0; points];
            for (time, value) in one.values {
                let at = ((time - self.first_point() as f64 / 1e9) / self.step.0 as f64).round();
                if let Some(point) = curve.get_mut(at.max(0.0) as usize) {
                    *point = value.parse().with_context(|| format!("invalid sample value `{value}`"))?;
                }
            }
            let name = one.metric.into_values().next().unwrap_or_else(|| "(none)".to_owned());
            let size = if unit == "lines" {
                curve.iter().sum()
            } else {
                curve.iter().fold(0.0, |most: f64, value| most.max(*value))
            };
            curves.push((size, curve, name));
        }
        curves.sort_by(|a, b| b.0.total_cmp(&a.0).then_with(|| a.2.cmp(&b.2)));
        let mut text = String::new();
        for (size, curve, name) in curves.iter().take(SERIES_SHOWN) {
            let digits = if unit == "lines" { 0 } else { 3 };
            let _ = writeln!(text, "  {} {size:>10.digits$} {unit}  {name}", bars(curve));
        }
        let rest = curves.len().saturating_sub(SERIES_SHOWN);
        if rest > 0 {
            let _ = writeln!(text, "  … and {rest} more");
        }
        Ok(if curves.is_empty() { "  no results\n".to_owned() } else { text })
    }
}

/// The LogQL query for a search in all logs.
fn search(terms: &str) -> String {
    format!(r#"{{job=~".+"}} | __search__={terms:?}"#)
}

fn newest_lines(result: Value) -> Result<String> {
    let streams: Vec<Streams> =
        serde_json::from_value(result).context("failed to parse the lines in the response")?;
    let mut lines = BTreeMap::new();
    for stream in streams {
        let origin = ["unit", "filename"].iter().find_map(|name| stream.stream.get(*name));
        for (time, line) in stream.values {
            let time: i64 = time.parse().with_context(|| format!("invalid timestamp `{time}`"))?;
            lines.insert((std::cmp::Reverse(time), line), origin.cloned().unwrap_or_default());
        }
    }
    let mut text = String::new();
    for ((time, line), origin) in &lines {
        let shown = format!("  {} {origin}  {}", show_time(time.0), line.replace(char::is_control, " "));
        let _ = writeln!(text, "{}", shown.chars().take(WIDTH).collect::<String>());
    }
    Ok(text)
}

/// Cuts each row at the width of the terminal, if standard output is one.
fn fit_terminal(text: &str) -> String {
    let columns = rustix::termios::tcgetwinsize(std::io::stdout()).map_or(0, |size| usize::from(size.ws_col));
    let width = if columns == 0 { usize::MAX } else { columns };
    text.lines().flat_map(|row| row.chars().take(width).chain(['\n'])).collect()
}

/// Draws a curve. In a long one, each bar shows the highest of several points.
fn bars(curve: &[f64]) -> String {
    let points_per_bar = curve.len().div_ceil(POINTS_MAX as usize + 2).max(1);
    let curve: Vec<f64> =
        curve.chunks(points_per_bar).map(|points| points.iter().copied().fold(0.0, f64::max)).collect();
    let most = curve.iter().fold(0.0, |most: f64, value| most.max(*value));
    let bar = |value: &f64| match (value / most * BARS.len() as f64).ceil() {
        height if height >= 1.0 => BARS[(height as usize).min(BARS.len()) - 1],
        _ => ' ',
    };
    curve.iter().map(bar).collect()
}

/// Picks a selective search term: the longest word of the line, preferring words with both letters and digits.
fn needle(line: &str) -> String {
    let words =
        line.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| WORD_BYTES.contains(&word.len()));
    let rarity = |word: &&str| {
        let digits = word.bytes().any(|byte| byte.is_ascii_digit());
        (digits && word.bytes().any(|byte| byte.is_ascii_alphabetic()), word.len())
    };
    words.max_by_key(rarity).unwrap_or("error").to_owned()
}

/// Formats a size in megabytes.
pub(crate) fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Questions, bars, needle, newest_lines};
    use crate::cli::server::demo::feed::Fed;

    #[test]
    fn the_needle_is_a_rare_word_of_the_line() {
        for (line, want) in [
            ("2026-09-22 04:51:01 status installed libc6", "libc6"),
            ("Failed password for invalid user", "password"),
            ("method=GET request=req-0badcafe took 17ms", "0badcafe"),
            ("a b c \"\\", "error"),
        ] {
            assert_eq!(needle(line), want);
        }
    }

    #[test]
    fn steps_fit_the_span() {
        let hour = 3_600_000_000_000;
        for (span, step) in
            [(0, "1m"), (hour, "5m"), (20 * hour, "1h"), (60 * 24 * hour, "3d"), (i64::MAX / 2, "7d")]
        {
            let fed = Fed { span: Some((1, 1 + span)), ..Fed::default() };
            let questions = Questions::new(&fed);
            assert!(questions.count().contains(&format!("[{step}]")), "{span}");
            assert_eq!(questions.since(24 * hour + 1), "2d");
        }
    }

    #[test]
    fn a_curve_of_several_years_stays_short() {
        let mut weeks = [0.0; 364];
        (weeks[0], weeks[363]) = (1.0, 2.0);
        assert_eq!(bars(&weeks), format!("▄{}█", " ".repeat(24)));
    }

    #[test]
    fn curves_are_scaled_to_their_highest_point() {
        assert_eq!(bars(&[0.0, 1.0, 4.0, 8.0]), " ▁▄█");
        assert_eq!(bars(&[0.0, 0.0]), "  ");
    }

    #[test]
    fn lines_of_all_streams_are_shown_the_newest_first_without_control_characters() {
        let streams = json!([
            {"stream": {"unit": "a"}, "values": [["1000000000", "old"]]},
            {"stream": {"filename": "/b"}, "values": [["2000000000", "new\u{1b}[2J"]]},
        ]);
        let text = newest_lines(streams).unwrap();
        assert_eq!(text, "  1970-01-01T00:00:02Z /b  new [2J\n  1970-01-01T00:00:01Z a  old\n");
    }

    #[test]
    fn the_newest_interval_is_counted() {
        let fed = Fed { span: Some((20_000_000_000, 70_000_000_000)), ..Fed::default() };
        let series = json!([{"metric": {"unit": "a"}, "values": [[60.0, "1"], [120.0, "7"]]}]);

        assert!(Questions::new(&fed).curves(series, "lines").unwrap().contains(" 8 lines"));
    }

    #[test]
    fn the_web_ui_opens_on_all_time_if_the_logs_are_old() {
        let questions = Questions::new(&Fed::default());

        assert_eq!([1, 3_600_000_000_000].map(|now| questions.ui_path(now)), ["", "/#t=all"]);
    }

    #[test]
    fn series_are_ranked_and_the_rest_is_counted() {
        let fed = Fed { span: Some((0, 120_000_000_000)), ..Fed::default() };
        let series: Vec<_> = (0..7)
            .map(|n| json!({"metric": {"unit": format!("u{n}")}, "values": [[0.0, "0"], [60.0, n.to_string()]]}))
            .collect();
        let text = Questions::new(&fed).curves(json!(series), "lines").unwrap();
        let first = text.lines().next().unwrap();
        assert!(first.contains("6 lines  u6") && first.contains('█'), "{text}");
        assert!(text.ends_with("  … and 2 more\n"), "{text}");
    }
}
