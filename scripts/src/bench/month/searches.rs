//! The searches of the benchmark: the requests that the web UI sends for each, and hand-written SQL with the same total.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::generator::RARE_CLIENT;
use super::{DAY_S, Period, SECOND_NS};

/// The histogram's steps for ranges of at least a day, and its maximum number of bars, as in `page/src/counts.ts`.
const STEPS_S: [i64; 9] = [1800, 3600, 7200, 10_800, 21_600, 43_200, DAY_S, 2 * DAY_S, 7 * DAY_S];
const BARS_MAX: i64 = 60;
/// The longest range of one request of the histogram.
const REQUEST_MAX_S: i64 = 30 * DAY_S;
/// The number of values that Top values requests.
const TOP_VALUES: usize = 101;

/// A view of the web UI.
#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    Chart,
    /// The same chart for a line filter, as Grafana requests it.
    LineFilter,
    /// The top values of a field, and the SQL expression that extracts it.
    Top(&'static str, &'static str),
    Changes,
    Patterns,
    /// The errors of the last day, as on the first page, or of all days.
    Errors {
        is_one_day: bool,
    },
}

/// One row of the table.
pub(super) struct Search {
    pub(super) name: &'static str,
    view: View,
    terms: String,
    /// The equivalent SQL condition. It is empty if there is none.
    condition: String,
}

/// The path and the parameters of a GET request.
pub(super) type Request = (&'static str, Vec<(&'static str, String)>);

fn search(name: &'static str, view: View, terms: &str, condition: &str) -> Search {
    Search { name, view, terms: terms.to_owned(), condition: condition.to_owned() }
}

/// A condition that uses the text index to find whole words in the given order.
fn phrase(text: &str) -> String {
    format!("hasAllTokens(lower(line), '{text}') AND position(line, '{text}') > 0")
}

/// All searches, in the order in which they run.
pub(super) fn searches(is_real: bool) -> Vec<Search> {
    let mut all = vec![
        search("no search", View::Chart, "", "true"),
        search("client_ip, rare", View::Chart, &format!("client_ip:{RARE_CLIENT}"), &phrase(RARE_CLIENT)),
        search("the same address as text", View::Chart, RARE_CLIENT, &phrase(RARE_CLIENT)),
    ];

    all.extend(if is_real { of_loghub() } else { of_generated_lines() });
    all.push(search("What changed, one day", View::Changes, "", ""));
    all.push(search("Patterns, one day", View::Patterns, "", ""));
    all.push(search("errors, one day", View::Errors { is_one_day: true }, "", ""));
    all.push(search("errors, all days", View::Errors { is_one_day: false }, "", ""));
    all
}

fn of_generated_lines() -> Vec<Search> {
    let failed = "hasAllTokens(lower(line), 'failed password')";
    let status = "service = 'nginx' AND toUInt16OrZero(splitByChar(' ', line, 9)[9]) >= 500";
    let users = View::Top("user", "splitByChar(' ', line, 4)[4]");
    let clients = View::Top("client_ip", "substringIndex(line, ' ', 1)");

    vec![
        search("client_ip, frequent", View::Chart, "client_ip:203.0.113.101", &phrase("203.0.113.101")),
        search("client_ip, a /24", View::Chart, "client_ip:203.0.113.0/24", &phrase("203.0.113.")),
        search("one user", View::Chart, "user=account731", "hasToken(lower(line), 'account731')"),
        search("timeout", View::Chart, "timeout", "hasToken(lower(line), 'timeout')"),
        search(
            "Timeout as a line filter",
            View::LineFilter,
            "Timeout",
            "hasToken(lower(line), 'timeout') AND position(line, 'Timeout') > 0",
        ),
        search("failed password", View::Chart, r#""failed password""#, failed),
        search("level:error", View::Chart, "level:error", "hasToken(lower(line), 'error')"),
        search("status>=500", View::Chart, "status>=500", status),
        search("top users of failed logins", users, "log_format=sshd action:login outcome:failure", failed),
        search("top web clients", clients, "service_name=nginx", "service = 'nginx'"),
    ]
}

/// These searches suit the sample logs of Loghub.
fn of_loghub() -> Vec<Search> {
    let failed = "lower(line) LIKE '%failed password%'";
    let of_sshd = format!("service = 'openssh' AND {failed}");
    let terms = r#"service_name=openssh "failed password""#;
    let users = View::Top("user", "extract(line, 'for (?:invalid user )?(.*) from')");
    let clients = View::Top("client_ip", "extract(line, ' from ([0-9.]+)')");

    vec![
        search("client_ip, frequent", View::Chart, "client_ip:183.62.140.253", &phrase("183.62.140.253")),
        search("client_ip, a /24", View::Chart, "client_ip:183.62.140.0/24", &phrase("183.62.140.")),
        search("one user", View::Chart, "user=cyrus", "hasToken(lower(line), 'cyrus')"),
        search("timeout", View::Chart, "timeout", "lower(line) LIKE '%timeout%'"),
        search("exception", View::Chart, "exception", "lower(line) LIKE '%exception%'"),
        search("failed password", View::Chart, r#""failed password""#, failed),
        search("level:error", View::Chart, "level:error", ""),
        search("top users of failed logins", users, terms, &of_sshd),
        search("top clients of failed logins", clients, terms, &of_sshd),
    ]
}

fn step_s(period: Period) -> i64 {
    STEPS_S
        .into_iter()
        .find(|step_s| period.seconds() <= step_s * BARS_MAX)
        .expect("a period has at most a year")
}

fn nanoseconds(seconds: i64) -> String {
    (seconds * SECOND_NS).to_string()
}

/// The web UI requests the newest four bars first, and then three times as many each time, up to a month.
/// The bars end at multiples of the step. A node would widen other requests to those, so that they would overlap.
fn chart_requests(logs: &str, period: Period) -> Vec<Request> {
    let step_s = step_s(period);
    let query = format!("sum by (detected_level) (count_over_time({logs} [{step_s}s] offset 1ns))");

    let mut requests = Vec::new();
    let mut end_s = (period.end_s + step_s - 1) / step_s * step_s;
    let mut bars = 4;
    while end_s > period.start_s {
        let remaining_bars: i64 = (end_s - period.start_s + step_s - 1) / step_s;
        let start_s: i64 = end_s - bars.min(remaining_bars) * step_s;
        let parameters = vec![
            ("query", query.clone()),
            ("start", nanoseconds(start_s + step_s)),
            ("end", nanoseconds(end_s)),
            ("step", step_s.to_string()),
        ];

        requests.push(("/loki/api/v1/query_range", parameters));
        end_s = start_s;
        bars = (bars * 3).min(REQUEST_MAX_S / step_s);
    }
    requests
}

impl Search {
    pub(super) fn requests(&self, period: Period) -> Vec<Request> {
        let logs = format!(r#"{{service_name=~".+"}} | __search__={:?}"#, self.terms);
        let day = period.last_day();
        let of_day = |more: &[(&'static str, String)]| {
            let range = [
                ("query", logs.clone()),
                ("start", nanoseconds(day.start_s)),
                ("end", nanoseconds(day.end_s)),
            ];
            [&range[..], more].concat()
        };

        match self.view {
            View::Chart => chart_requests(&logs, period),
            View::LineFilter => chart_requests(
                &format!(r#"{{service_name=~".+"}} |= {:?} | drop __error__"#, self.terms),
                period,
            ),
            View::Top(field, _) => {
                let lines = format!(r#"{logs} | __fields__="*" | drop {field}="" [{}s]"#, period.seconds());
                let query = format!("topk({TOP_VALUES}, sum by ({field}) (count_over_time({lines})))");
                vec![(
                    "/loki/api/v1/query",
                    vec![("query", query), ("time", (period.end_s * SECOND_NS - 1).to_string())],
                )]
            }
            View::Changes => vec![("/changes", of_day(&[("baseline", "previous".to_owned())]))],
            View::Errors { is_one_day } => {
                let start_s = if is_one_day { day.start_s } else { period.start_s };
                vec![("/errors", vec![("start", nanoseconds(start_s)), ("end", nanoseconds(period.end_s))])]
            }
            View::Patterns => {
                // Only Loki's route, which release 0.4.0 uses instead, reads these parameters.
                let step_s = day.seconds() / BARS_MAX;
                vec![("/messages", of_day(&[("step", step_s.to_string()), ("min_lines", "1".to_owned())]))]
            }
        }
    }

    /// A query whose column `n` adds up to the total. Unlike the web UI's chart, it does not count each level.
    pub(super) fn sql(&self, period: Period) -> Option<String> {
        let (key, order) = match self.view {
            _ if self.condition.is_empty() => return None,
            View::Top(_, expression) => (expression.to_owned(), format!("n DESC LIMIT {TOP_VALUES}")),
            _ => (
                format!("intDiv(toUnixTimestamp64Nano(time), {})", nanoseconds(step_s(period))),
                "key".to_owned(),
            ),
        };

        Some(format!(
            "SELECT {key} AS key, count() AS n FROM logs WHERE {} GROUP BY key ORDER BY {order}",
            self.condition
        ))
    }

    /// The number of lines that a response counts. Patterns has none, because it may come from a sample.
    pub(super) fn total(&self, response: &Value) -> Result<Option<u64>> {
        let warnings = &response["warnings"];
        ensure!(warnings.as_array().is_none_or(Vec::is_empty), "the response has warnings: {warnings}");

        let data = &response["data"];
        if self.view == View::Patterns {
            ensure!(
                data.get("groups").unwrap_or(data).as_array().is_some_and(|patterns| !patterns.is_empty()),
                "the response has no patterns"
            );
            return Ok(None);
        }
        if self.view == View::Changes {
            return Ok(Some(data["count"].as_u64().context("the response has no count")?));
        }

        if matches!(self.view, View::Errors { .. }) {
            let services = data["services"].as_array().context("the response has no services")?;
            return Ok(Some(services.iter().filter_map(|service| service["count"].as_u64()).sum()));
        }

        let mut total = 0;
        for series in data["result"].as_array().context("the response has no result")? {
            for point in series["values"].as_array().into_iter().flatten().chain(series.get("value")) {
                total += point[1].as_str().context("a sample has no value")?.parse::<f64>()? as u64;
            }
        }
        Ok(Some(total))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Period, SECOND_NS, chart_requests, searches};

    #[test]
    fn the_requests_of_a_chart_cover_each_bar_once() {
        let requests = chart_requests("", Period { start_s: 0, end_s: 28 * 86_400 });
        let bar = |time: &str| time.parse::<i64>().unwrap() / SECOND_NS / 43_200;
        let bars: Vec<_> = requests.iter().map(|(_, given)| (bar(&given[1].1), bar(&given[2].1))).collect();

        assert_eq!(bars, [(53, 56), (41, 52), (5, 40), (1, 4)]);
    }

    #[test]
    fn a_chart_of_a_year_requests_four_whole_weeks_at_a_time() {
        let requests = chart_requests("", Period { start_s: 0, end_s: 365 * 86_400 });
        let day = |time: &str| time.parse::<i64>().unwrap() / SECOND_NS / 86_400;
        let ends: Vec<_> = requests.iter().map(|(_, given)| (day(&given[1].1), day(&given[2].1))).collect();

        assert_eq!((ends.len(), ends[0], ends[1], ends[13]), (14, (350, 371), (322, 343), (7, 7)));
    }

    #[test]
    fn a_total_adds_all_samples_and_rejects_warnings() {
        let chart = &searches(false)[0];
        let data = json!({"result": [{"values": [[1, "2"], [2, "3"]]}, {"value": [1, "4"]}]});

        assert_eq!(chart.total(&json!({"data": data})).unwrap(), Some(9));
        assert!(chart.total(&json!({"data": data, "warnings": ["partial"]})).is_err());
    }
}
