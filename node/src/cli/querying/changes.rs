//! `grapevine changes`: shows how a time range differs from an earlier one.

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_logql::lines::decolorized;
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::Value;

use super::query::warn;
use super::search::to_logql;
use super::service_label;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::csv::{Cell, CsvArgs};
use crate::cli::output::table::aligned;
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{print, show_time_in, stdout_zone};
use crate::cli::time::TimeArgs;

const ALL_LINES: &str = r#"{service_name=~".+"} | __search__="""#;
const SAMPLE_CHARACTERS_MAX: usize = 160;

/// Arguments of `grapevine changes`.
#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    /// Search terms or a LogQL log query. The default is all lines.
    query: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    time: TimeArgs,
    /// Compare with the preceding period, or with the same time a day or a week before.
    #[arg(long, default_value = "previous", value_parser = ["previous", "day", "week"])]
    baseline: String,
    /// List all messages of each event, and the recurring and rare differences. JSON always has them.
    #[arg(long)]
    all: bool,
    /// Output format. JSON and CSV include the query for the lines of each row.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
    #[command(flatten)]
    csv: CsvArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Table,
    Json,
    Csv,
}

#[derive(Deserialize)]
struct Response {
    data: Value,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Comparison {
    selected: Period,
    baseline: Period,
    count: u64,
    baseline_count: u64,
    exact: bool,
    truncated: bool,
    changes: Vec<Change>,
    ordinary: Vec<Change>,
}

#[derive(Deserialize)]
struct Period {
    start: String,
    end: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Change {
    #[serde(rename = "change")]
    direction: String,
    verdict: String,
    kind: String,
    name: String,
    value: String,
    count: u64,
    baseline_count: u64,
    query: String,
    related: Vec<Change>,
    title: String,
    site: String,
    service: String,
    hosts: Vec<String>,
    host_count: usize,
    notable: bool,
    since: Option<String>,
    also_at: Vec<String>,
    pause: Option<Period>,
    sample: Option<String>,
    group: usize,
    error: bool,
    lead: bool,
    summary: Option<String>,
}

pub(crate) async fn run(mut args: ChangesArgs) -> Result<Exit> {
    args.query.retain(|term| !term.trim().is_empty());
    let query = match args.query.split_first() {
        Some((first, terms)) => to_logql(first, terms, false)?,
        None => ALL_LINES.to_owned(),
    };
    let (start, end) = args.time.resolve(SystemClock.now())?;
    let client = Client::new(&args.client)?;
    service_label::check_selectors(&client, &query, (start, end)).await;

    let parameters = [
        ("query", query),
        ("start", start.to_string()),
        ("end", end.to_string()),
        ("baseline", args.baseline),
    ];

    let response: Response = client.get("/changes", &parameters).await?;
    let comparison = Comparison::deserialize(&response.data).context("read the node's comparison")?;
    let is_truncated = comparison.truncated;

    let destination = Destination::stdout();
    let zone = args.time.timezone.unwrap_or_else(stdout_zone);
    print(match args.output {
        Format::Table => comparison.summary(&zone) + &comparison.table(&zone, args.all),
        Format::Json => format!("{}\n", destination.json(&response.data.to_string())),
        Format::Csv => comparison.csv(args.csv, destination, args.all),
    })?;

    if is_truncated {
        eprint_row(
            "note: there are too many messages or changes to consider all; narrow the search to see more",
        );
    }
    Ok(warn(&response.warnings, Exit::Done))
}

impl Comparison {
    /// The significant rows of each event.
    fn events(&self) -> impl Iterator<Item = &[Change]> {
        self.changes.chunk_by(|one, next| one.group == next.group)
    }

    fn show_count(&self, count: u64) -> String {
        format!("{count}{}", if self.exact { "" } else { "+" })
    }

    fn summary(&self, zone: &TimeZone) -> String {
        let time = |text: &str| {
            let nanoseconds: i64 = text.parse().unwrap_or(0);
            show_time_in(nanoseconds - nanoseconds % 1_000_000_000, zone)
        };
        let row = |name: &str, Period { start, end }: &Period, count: u64| {
            let unit = if count == 1 { "line" } else { "lines" };
            format!("{name}  {} to {}  {} {unit}\n", time(start), time(end), self.show_count(count))
        };

        row("selected", &self.selected, self.count)
            + &row("baseline", &self.baseline, self.baseline_count)
            + "\n"
    }

    fn table(&self, zone: &TimeZone, shows_all: bool) -> String {
        let mut rows: Vec<[String; 6]> = Vec::new();
        for event in self.events() {
            let first = &event[0];
            let is_shown = |at: usize| shows_all || at == 0 || event[at].error || event[at].kind != "message";
            let folded: usize = (0..event.len()).filter(|at| !is_shown(*at)).count();

            for (at, change) in event.iter().enumerate().filter(|(at, _)| is_shown(*at)) {
                let source = Some(change.source()).filter(|source| at == 0 || *source != first.source());
                let mut cells = self.cells(change, source.unwrap_or_default(), zone);
                if at == 0 && folded > 0 {
                    cells[5] += &format!("  (and {folded} more)");
                }

                let sample = change.summary.as_deref().or(change.sample.as_deref());
                rows.push(cells);
                rows.extend(sample.filter(|sample| at == 0 && *sample != change.value).map(sample_cells));
            }
        }

        let mut text = match (rows.is_empty(), self.exact) {
            (true, true) if self.count == 0 && self.baseline_count == 0 => {
                "No lines match in either period. Check the search and the time range.\n".to_owned()
            }
            (true, true) => "Nothing stands out.\n".to_owned(),
            (true, false) => "Nothing stands out in the available lines.\n".to_owned(),
            (false, _) => with_header(rows),
        };

        let ordinary = &self.ordinary;
        if shows_all && !ordinary.is_empty() {
            let rows = ordinary.iter().map(|change| self.cells(change, change.source(), zone));
            text += &format!("\nRecurring or rare:\n{}", with_header(rows.collect()));
        } else if !ordinary.is_empty() {
            text += &format!("\nRecurring or rare: {}. Add --all to list them.\n", ordinary.len());
        }
        text
    }

    fn cells(&self, change: &Change, source: String, zone: &TimeZone) -> [String; 6] {
        let local = |text: &str| show_time_in(text.parse().unwrap_or(0), zone);
        let time = |text: &str, layout: &str| {
            let full = local(text);
            let (day, clock) = full.split_once('T').unwrap_or_default();
            let clock = clock.get(..layout.len()).unwrap_or(clock);

            if local(&self.selected.start).starts_with(day) {
                clock.to_owned()
            } else {
                format!("{day} {clock}")
            }
        };

        let mut what = change.title.clone();
        if !change.related.is_empty() {
            what += &format!(
                "  (with {})",
                Vec::from_iter(change.related.iter().map(|related| related.title.as_str())).join(", ")
            );
        }
        if let Some(pause) = change.pause.as_ref().filter(|pause| pause.end != self.selected.end) {
            what += &format!("  (until {})", time(&pause.end, "hh:mm"));
        }
        if !change.also_at.is_empty() {
            what += &format!(
                "  (also at {})",
                Vec::from_iter(change.also_at.iter().map(|at| time(at, "hh:mm"))).join(", ")
            );
        }

        let since = change.since.as_ref().map(|since| time(since, "hh:mm:ss")).unwrap_or_default();
        [
            since,
            change.direction.clone(),
            self.show_count(change.count),
            self.show_count(change.baseline_count),
            source,
            what,
        ]
    }

    /// Related changes have the rank of their row.
    fn csv(&self, csv: CsvArgs, destination: Destination, shows_all: bool) -> String {
        let names = [
            "rank",
            "change",
            "verdict",
            "kind",
            "name",
            "value",
            "lines",
            "lines before",
            "accuracy",
            "query",
            "source",
            "sample",
            "lead",
        ];
        let accuracy = if self.exact { "exact" } else { "at least" };

        let mut text = csv.header(names, destination);
        let is_listed = |change: &&Change| shows_all || change.is_significant() || change.notable;
        for (rank, row) in (1..).zip(self.changes.iter().chain(&self.ordinary).filter(is_listed)) {
            for change in row.rows().filter(is_listed) {
                let Change { direction, verdict, kind, name, value, query, .. } = change;
                let source = change.source();
                let sample = change.sample.as_deref().unwrap_or_default();

                let mut cells = vec![Cell::Number(f64::from(rank))];
                cells.extend([direction, verdict, kind, name, value].map(Cell::text));
                cells.extend([change.count, change.baseline_count].map(|count| Cell::Number(count as f64)));
                cells.extend([
                    Cell::text(accuracy),
                    Cell::text(query),
                    Cell::text(&source),
                    Cell::text(sample),
                    Cell::text(if change.lead { "true" } else { "false" }),
                ]);
                text += &csv.row(cells, destination);
            }
        }
        text
    }
}

impl Change {
    fn is_significant(&self) -> bool {
        self.verdict == "significant"
    }

    fn rows(&self) -> impl Iterator<Item = &Change> {
        [self].into_iter().chain(&self.related)
    }

    fn source(&self) -> String {
        source_text(&self.service, &self.hosts, self.host_count, &self.site)
    }
}

/// Such as `nginx on web-1, web-2 +4`.
pub(super) fn source_text(service: &str, hosts: &[String], host_count: usize, site: &str) -> String {
    let shown = hosts.len().min(3);
    let mut hosts = hosts[..shown].join(", ");
    if host_count > shown {
        hosts += &format!(" +{}", host_count - shown);
    }

    let mut text = service.to_owned();
    for (separator, part) in [(" on ", hosts.as_str()), (" at ", site)] {
        if !text.is_empty() && !part.is_empty() {
            text += separator;
        }
        text += part;
    }
    text
}

fn with_header(rows: Vec<[String; 6]>) -> String {
    let header = ["SINCE", "CHANGE", "LINES", "BEFORE", "WHERE", "WHAT"].map(String::from);
    let escaped = |row: [String; 6]| row.map(|cell| Destination::Terminal.row(&cell).into_owned());

    aligned(&Vec::from_iter([header].into_iter().chain(rows).map(escaped)))
}

fn sample_cells(sample: &str) -> [String; 6] {
    let plain = decolorized(sample.as_bytes());
    let sample = String::from_utf8_lossy(plain.as_deref().unwrap_or(sample.as_bytes()));

    let shown = String::from_iter(sample.chars().take(SAMPLE_CHARACTERS_MAX));
    let text = format!("> {shown}{}", if shown.len() < sample.len() { "…" } else { "" });

    ["", "", "", "", "", &text].map(String::from)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Comparison, CsvArgs, Destination, TimeZone};

    fn comparison(changes: &Value, ordinary: &Value) -> Comparison {
        let period = json!({"start": "0", "end": "1"});
        let data = json!({
            "selected": period, "baseline": period, "count": 1, "baselineCount": 1, "exact": true, "truncated": false,
            "changes": changes, "ordinary": ordinary,
        });

        serde_json::from_value(data).unwrap()
    }

    #[test]
    fn rare_rows_are_exported_only_if_they_are_notable_or_all_are_requested() {
        let row =
            |value: &str, verdict: &str| json!({"value": value, "verdict": verdict, "notable": value == "d"});
        let comparison = comparison(
            &json!([row("a", "significant"), row("b", "significant")]),
            &json!([row("c", "rare"), row("d", "rare")]),
        );

        for (shows_all, expected) in [(false, "abd"), (true, "abcd")] {
            let csv = comparison.csv(CsvArgs::default(), Destination::Other, shows_all).replace('"', "");
            assert_eq!(
                String::from_iter(csv.lines().skip(1).filter_map(|row| row.split(',').nth(5))),
                expected
            );
        }
    }

    #[test]
    fn the_last_csv_column_marks_the_rows_that_the_query_need_not_select() {
        let rows = json!([{"verdict": "significant", "lead": true}, {"verdict": "significant"}]);
        let csv: String =
            comparison(&rows, &json!([])).csv(CsvArgs::default(), Destination::Other, false).replace('"', "");

        assert_eq!(
            Vec::from_iter(csv.lines().filter_map(|row| row.rsplit(',').next())),
            ["lead", "true", "false"]
        );
    }

    #[test]
    fn an_event_is_one_row_with_its_errors_below_it() {
        let row = |value: &str, is_error: bool| json!({"kind": "message", "title": value, "error": is_error});
        let mut first: Value = row("stopping <_>", false);
        first["summary"] = json!("stopping 7");
        first["related"] = json!([{"title": "unit=db"}]);

        let changes: Value = json!([first, row("saving", false), row("no space", true)]);
        let comparison = comparison(&changes, &json!([row("rotated", false)]));
        let [short, long] = [false, true].map(|shows_all| comparison.table(&TimeZone::UTC, shows_all));

        for text in [
            "stopping <_>  (with unit=db)  (and 1 more)",
            "> stopping 7",
            "no space",
            "Recurring or rare: 1.",
        ] {
            assert!(short.contains(text), "{short}");
        }
        assert!(
            ["saving", "rotated"].iter().all(|text| long.contains(text) && !short.contains(text)),
            "{long}"
        );
    }

    #[test]
    fn a_sample_has_no_color_codes() {
        assert_eq!(super::sample_cells("\x1b[01;31mERROR \x1b[mdisk full")[5], "> ERROR disk full");
    }
}
