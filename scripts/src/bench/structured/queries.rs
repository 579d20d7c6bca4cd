//! The queries of the structured benchmark, and the requests that measure each of them.

use super::generator::{DAY_S, Format, Generator, Layout};

/// The step of the first use and of the refreshes.
pub(super) const STEP_S: i64 = 300;
/// The step of each later use.
const LATER_STEPS_S: [i64; 3] = [240, 420, 360];
const REFRESHES: i64 = 3;

/// The situation that a request represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    First,
    /// A different range and step, and a different value in a lookup.
    Later,
    /// The first request, with its range moved forward by one more step.
    Refresh,
}

/// One HTTP request.
pub(super) struct Request {
    pub(super) phase: Phase,
    pub(super) path: &'static str,
    pub(super) parameters: Vec<(&'static str, String)>,
}

/// A query with the placeholders `$step`, `$range`, `$absent`, `$trace` and `$user`.
pub(super) struct Query {
    pub(super) name: &'static str,
    /// The format of the entries from which lookup values are taken.
    format: Format,
    template: String,
}

/// All queries, in the order in which they run.
pub(super) fn queries(layout: Layout) -> Vec<Query> {
    let [status, bytes, duration, path] = match layout {
        Layout::Flat => ["status", "bytes", "duration_ms", "path"],
        Layout::Nested => {
            ["http_response_status", "http_response_bytes", "timing_duration_ms", "http_request_path"]
        }
    };
    let (json, logfmt) = (r#"{format="json"} | json"#, r#"{format="logfmt"} | logfmt"#);
    let metadata = r#"{format="metadata"}"#;
    let count = |label: &str, logs: &str| format!("sum by ({label}) (count_over_time({logs} [$step]))");
    let query = |name, template| Query { name, format: Format::Json, template };
    vec![
        query("volume by level", count("detected_level", r#"{site="bench"}"#)),
        query("json count by status", count(status, json)),
        query("json 5xx by service", count("service", &format!("{json} | {status} >= 500"))),
        query("json sum of bytes", format!("sum(sum_over_time({json} | unwrap {bytes} [$step]))")),
        query(
            "json p99 by path",
            format!("quantile_over_time(0.99, {json} | unwrap {duration} [$step]) by ({path})"),
        ),
        query("json top 10 users", format!("topk(10, sum by (user_id) (count_over_time({json} [$range])))")),
        query("json trace lookup", format!(r#"{json} | trace_id="$trace""#)),
        query("json user lookup", format!(r#"{json} | user_id="$user""#)),
        query("logfmt errors by route", count("route", &format!(r#"{logfmt} | level="error""#))),
        Query {
            format: Format::Metadata,
            ..query("metadata trace lookup", format!(r#"{metadata} | trace_id="$trace""#))
        },
        query("metadata count by status", count("http_status", metadata)),
        query(
            "logfmt sum of averages",
            format!("sum(avg_over_time({logfmt} | unwrap duration(duration) [$step]))"),
        ),
    ]
}

/// The queries of the search benchmark, in the order in which they run.
pub(super) fn search_queries() -> Vec<Query> {
    let (all, json) = (r#"{site="bench"}"#, r#"{format="json"} | json"#);
    let search = |terms: &str| format!(r#"{all} | __search__="{terms}""#);
    let count = |label: &str, logs: &str| format!("sum by ({label}) (count_over_time({logs} [$step]))");
    let volume = |terms: &str| count("detected_level", &search(terms));
    let query = |name, template| Query { name, format: Format::Json, template };
    vec![
        query("volume for level:error", volume("level:error")),
        query("volume for status>=500", volume("status>=500")),
        query("volume for a common word", volume("orders")),
        query("the same as a line filter", count("detected_level", &format!(r#"{all} |= "orders""#))),
        query("volume for one user", volume("user_id=$user")),
        query("search for an absent word", search("$absent")),
        query("volume by level, no filter", count("detected_level", all)),
        query("json count by status", count("status", json)),
        query("json count by a named field", count("m", &format!(r#"{json} m="method""#))),
        query("json top 10 users", format!("topk(10, sum by (user_id) (count_over_time({json} [$range])))")),
        query("trace ID as a line filter", format!(r#"{all} |= "$trace""#)),
        query("trace ID in the search box", search("$trace")),
    ]
}

impl Query {
    /// Whether the correct result is empty.
    pub(super) fn matches_nothing(&self) -> bool {
        self.template.contains("$absent")
    }

    /// Whether this is a `topk` query, which runs as an instant query over the whole range.
    pub(super) fn is_topk(&self) -> bool {
        self.template.starts_with("topk")
    }

    /// The requests, in order. Only the refreshes reach the last steps of the load, so each of them covers
    /// lines that no earlier request did.
    pub(super) fn requests(&self, load: &Generator) -> Vec<Request> {
        let end_s = load.end_s - REFRESHES * STEP_S;
        let day_until = |end_s: i64| (end_s - DAY_S, end_s);
        let mut requests = vec![self.request(load, Phase::First, day_until(end_s), STEP_S, 50)];
        for (n, step_s) in (1..).zip(LATER_STEPS_S) {
            // Grafana also aligns a range to its step.
            let align = |time_s: i64| time_s - time_s % step_s;
            let range = (align(load.end_s - DAY_S + n * 130), align(end_s - n * 190));
            requests.push(self.request(load, Phase::Later, range, step_s, n as u64 * 20));
        }
        for n in 1..=REFRESHES {
            requests.push(self.request(load, Phase::Refresh, day_until(end_s + n * STEP_S), STEP_S, 50));
        }
        requests
    }

    /// A lookup takes its value from an entry that is `percent` into the load.
    fn request(
        &self,
        load: &Generator,
        phase: Phase,
        range: (i64, i64),
        step_s: i64,
        percent: u64,
    ) -> Request {
        let (start_s, end_s) = range;
        let values = load.request_near(self.format, percent);
        let query = self
            .template
            .replace("$step", &format!("{step_s}s"))
            .replace("$range", &format!("{}s", end_s - start_s))
            .replace("$absent", &format!("segfault{percent}"))
            .replace("$trace", &values.trace_id)
            .replace("$user", &values.user_id);
        if self.is_topk() {
            let parameters = vec![("query", query), ("time", end_s.to_string())];
            return Request { phase, path: "/loki/api/v1/query", parameters };
        }
        let numbers = [("start", start_s), ("end", end_s), ("step", step_s), ("limit", 1000)];
        let mut parameters = vec![("query", query)];
        parameters.extend(numbers.map(|(name, number)| (name, number.to_string())));
        Request { phase, path: "/loki/api/v1/query_range", parameters }
    }
}
