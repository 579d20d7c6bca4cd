//! `grapevine rules`: checks a rule file and backtests it against stored logs.

use std::io::{self, Read, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_logql::quantity::{format_prometheus_duration, parse_prometheus_duration};
use grapevine_logql::search::notes::Note;
use grapevine_ruler::lint::is_guess;
use jiff::tz::TimeZone;
use serde::Deserialize;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::terminal::Destination;
use crate::cli::time;

/// The number of most recent firings that are shown for each rule.
const SHOWN_MAX: usize = 5;

/// Arguments of `grapevine rules`.
#[derive(Debug, Args)]
pub(crate) struct RulesArgs {
    #[command(subcommand)]
    command: RulesCommand,
}

/// The subcommands of `grapevine rules`.
#[derive(Debug, Subcommand)]
enum RulesCommand {
    /// Backtest a rule file: show when each rule would have fired and on which lines, and warn about rules
    /// that may never fire.
    Test {
        #[command(flatten)]
        client: ClientArgs,
        /// Start of the time range to test: a length such as 7d, or a time such as yesterday.
        #[arg(long, value_name = "TIME", default_value = "7d", allow_hyphen_values = true)]
        since: String,
        /// Rule file, or `-` for standard input.
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(Deserialize)]
struct Answer {
    rules: Vec<Tried>,
    /// Warnings about the file as a whole.
    #[serde(default)]
    complaints: Vec<String>,
}

#[derive(Deserialize)]
struct Tried {
    group: String,
    alert: String,
    record: String,
    error: String,
    #[serde(rename = "doubts")]
    warnings: Vec<String>,
    notes: Vec<Note>,
    times: usize,
    incomplete: bool,
    fired: Vec<Fired>,
}

#[derive(Deserialize)]
struct Fired {
    at: String,
    until: Option<String>,
    labels: std::collections::BTreeMap<String, String>,
    lines: Vec<Line>,
}

#[derive(Deserialize)]
struct Line {
    at: String,
    line: String,
}

/// Runs `grapevine rules`.
///
/// # Errors
/// The file is unreadable or invalid, or the node is unreachable.
pub(crate) async fn run(args: RulesArgs) -> Result<Exit> {
    let RulesCommand::Test { client, since, file } = args.command;
    let since = backtest_length(since, SystemClock.now(), &TimeZone::system())?;

    let mut text = String::new();
    match file.to_str() {
        Some("-") => io::stdin().lock().read_to_string(&mut text).context("read standard input")?,
        _ => {
            let mut opened =
                std::fs::File::open(&file).with_context(|| format!("open `{}`", file.display()))?;
            opened.read_to_string(&mut text).with_context(|| format!("read `{}`", file.display()))?
        }
    };
    let shown = url::form_urlencoded::byte_serialize(since.as_bytes()).collect::<String>();
    let path = format!("/prometheus/api/v1/rules/test?since={shown}");
    let answer: Answer = Client::new(&client)?.ask(&path, text).await?;
    let report = report(&answer, &since, Destination::stdout());
    io::stdout().write_all(report.as_bytes()).context("write to standard output")?;
    Ok(exit_code(&answer))
}

/// The value of `--since` as a Prometheus duration, which is all that the node takes.
fn backtest_length(since: String, now: i64, zone: &TimeZone) -> Result<String> {
    if parse_prometheus_duration(&since).is_ok() {
        return Ok(since);
    }

    let length = now.saturating_sub(time::since(&since, now, now, zone)?);
    if length < 0 {
        return Err(
            ExitError { exit: Exit::Usage, message: format!("--since: `{since}` is in the future") }.into()
        );
    }
    Ok(format_prometheus_duration(length - length % 1_000_000_000))
}

fn exit_code(answer: &Answer) -> Exit {
    let is_well =
        |rule: &Tried| rule.error.is_empty() && rule.warnings.iter().all(|warning| is_guess(warning));

    if !answer.complaints.is_empty() || !answer.rules.iter().all(is_well) {
        Exit::Failed
    } else if answer.rules.iter().any(|rule| rule.incomplete) {
        Exit::Incomplete
    } else {
        Exit::Done
    }
}

/// The text that is printed.
fn report(answer: &Answer, since: &str, destination: Destination) -> String {
    let mut rows = Vec::new();
    for complaint in &answer.complaints {
        rows.push(complaint.clone());
    }
    // A warning that applies to all alerts is printed once.
    let mut alerts = answer.rules.iter().filter(|rule| !rule.alert.is_empty());
    let first = alerts.next().filter(|_| answer.rules.len() > 1).map_or(&[][..], |rule| &rule.warnings[..]);
    let others: Vec<&Tried> = alerts.collect();
    let of_all =
        |warning: &String| !others.is_empty() && others.iter().all(|rule| rule.warnings.contains(warning));
    let common: Vec<&String> = first.iter().filter(|warning| of_all(warning)).collect();
    for warning in &common {
        rows.push(format!("all alerts: {warning}"));
    }
    for rule in &answer.rules {
        let name = if rule.alert.is_empty() { &rule.record } else { &rule.alert };
        let times = match rule.times {
            _ if !rule.error.is_empty() => "cannot be evaluated".to_owned(),
            _ if rule.alert.is_empty() => "records a series".to_owned(),
            0 => format!("would not have fired in the last {since}"),
            1 => format!("would have fired once in the last {since}"),
            times => format!("would have fired {times} times in the last {since}"),
        };
        rows.push(format!("{name} ({}): {times}", rule.group));
        if !rule.error.is_empty() {
            rows.push(format!("  error: {}", rule.error));
        }
        for warning in rule.warnings.iter().filter(|warning| !common.contains(warning)) {
            rows.push(format!("  warning: {warning}"));
        }
        for note in &rule.notes {
            rows.push(format!("  note: {}", note.message));
            rows.extend(note.correction.iter().map(|correction| format!("    try: {correction}")));
        }
        if rule.incomplete {
            rows.push("  some queries returned partial results".to_owned());
        }
        for fired in &rule.fired[rule.fired.len().saturating_sub(SHOWN_MAX)..] {
            let labels: Vec<String> =
                fired.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let until = fired.until.as_deref().unwrap_or("now");
            rows.push(format!("  {} until {until}  {}", fired.at, labels.join(" ")));
            for line in &fired.lines {
                rows.push(format!("    {} {}", line.at, line.line));
            }
        }
    }
    rows.iter().map(|row| destination.row(row).into_owned() + "\n").collect()
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse;
    use grapevine_ruler::SECOND;
    use grapevine_ruler::group::{Group, Rule};
    use grapevine_ruler::lint::lint;

    use super::{Answer, Destination, Exit, exit_code, report};

    #[test]
    fn a_backtest_on_partial_results_does_not_succeed() {
        for (incomplete, expected) in [(false, Exit::Done), (true, Exit::Incomplete)] {
            let answer = serde_json::json!({"rules": [{
                "group": "g", "alert": "A", "record": "", "error": "", "doubts": [], "notes": [],
                "times": 0, "fired": [],
                "incomplete": incomplete,
            }]});

            assert_eq!(exit_code(&serde_json::from_value(answer).unwrap()), expected);
        }
    }

    #[test]
    fn a_guess_does_not_fail_a_backtest_and_a_fact_does() {
        for (expr, hold, expected) in [
            (r#"count_over_time({a="b"} |= "x|y" [5m]) > 0"#, 0, Exit::Done),
            (r#"count_over_time({a="b"} | msg =~ "failed" [5m]) > 0"#, 0, Exit::Done),
            (r#"count_over_time({a="b"} [5m]) > 0"#, 600 * SECOND, Exit::Done),
            (r#"rate({a="b"} [5m]) > 20"#, 0, Exit::Done),
            (r#"count_over_time({a="b"} |= "x|y" [5m]) == 0"#, 0, Exit::Failed),
        ] {
            let annotations = [("summary".to_owned(), "20 errors per minute".to_owned())].into();
            let rule = Rule { alert: "A".into(), hold, annotations, ..Rule::default() };
            let found = lint(&Group::default(), &rule, &parse(expr).unwrap(), 60 * SECOND);
            let answer = serde_json::json!({"rules": [{
                "group": "g", "alert": "A", "record": "", "error": "", "doubts": found, "notes": [],
                "times": 0, "fired": [],
                "incomplete": false,
            }]});

            assert!(!found.is_empty(), "{expr}");
            assert_eq!(exit_code(&serde_json::from_value(answer).unwrap()), expected, "{expr}");
        }
    }

    #[test]
    fn a_report_says_when_with_which_lines_and_what_to_mend() {
        let answer: Answer = serde_json::from_str(
            r#"{"rules":[
                {"group":"g","alert":"A","record":"","error":"","doubts":[],"notes":[],"times":1,"incomplete":false,"fired":
                    [{"at":"T1","until":null,"labels":{"app":"x"},"annotations":{},"lines":[{"at":"T0","line":"lost"}]}]},
                {"group":"g","alert":"B","record":"","error":"","doubts":["it never fires"],"notes":[],
                 "times":0,"incomplete":false,"fired":[]}
            ], "complaints":["rule `A`: unknown field `x`; remove it"]}"#,
        )
        .unwrap();
        let expected = "rule `A`: unknown field `x`; remove it\n\
                        A (g): would have fired once in the last 7d\n  T1 until now  app=x\n    T0 lost\n\
                        B (g): would not have fired in the last 7d\n  warning: it never fires\n";
        assert_eq!(report(&answer, "7d", Destination::Other), expected);
    }

    #[test]
    fn a_backtest_may_start_at_a_time() {
        let noon = 20_000 * 86_400_000_000_000 + 43_200_000_000_007;
        let length = |since: &str| super::backtest_length(since.to_owned(), noon, &super::TimeZone::UTC).ok();

        assert_eq!(length("7d").unwrap(), "7d");
        assert_eq!(length("yesterday").unwrap(), "1d12h");
        assert_eq!(length("tomorrow"), None);
    }
}
