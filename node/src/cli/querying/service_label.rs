//! Warns about `service` in a selector. Searches and the web UI have that name, but the stream label is `service_name`.

use std::sync::LazyLock;
use std::time::Duration;

use regex::Regex;
use serde::Deserialize;
use tokio::time::timeout;

use super::search::without_phrases;
use crate::cli::client::Client;
use crate::cli::output::terminal::eprint_row;

pub(crate) const SERVICE: &str = "service";
/// What to use instead.
pub(crate) const ADVICE: &str = "the label is `service_name`";
/// The command continues without the check after this time.
const TIMEOUT: Duration = Duration::from_secs(5);

static MATCHER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\{([^{}]*,)?\s*service\s*[=!]").expect("the expression is valid"));

#[derive(Deserialize)]
struct Values {
    #[serde(default)]
    data: Vec<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

/// Whether a selector of a LogQL query tests the label `service`.
pub(crate) fn is_selected(query: &str) -> bool {
    MATCHER.is_match(&without_phrases(query))
}

/// Warns if a query tests that label, and no stream has it.
pub(super) async fn check_selectors(client: &Client, query: &str, range: (i64, i64)) {
    if is_selected(query) {
        Box::pin(check(client, range)).await;
    }
}

/// Warns if no stream is known to have that label. A failed request is left for the command itself to report.
pub(super) async fn check(client: &Client, (start, end): (i64, i64)) {
    let parameters = [("start", start.to_string()), ("end", end.to_string())];
    let response = timeout(TIMEOUT, client.get("/loki/api/v1/label/service/values", &parameters)).await;

    if let Ok(Ok(Values { data, warnings })) = response
        && data.is_empty()
        && warnings.is_empty()
    {
        eprint_row(&format!("note: no stream has the label `service` in this time range; {ADVICE}"));
    }
}

#[cfg(test)]
mod tests {
    use super::is_selected;

    #[test]
    fn only_a_matcher_of_a_selector_counts() {
        for query in [r#"{service="a"}"#, r#"rate({host=~"a{2}", service !~ "b"}[1m])"#] {
            assert!(is_selected(query), "{query}");
        }
        for query in [
            r#"{service_name="a", my_service="b"}"#,
            r#"{a="b"} | json | x="y", service="c""#,
            r#"{a="b"} |= "{service=c}""#,
        ] {
            assert!(!is_selected(query), "{query}");
        }
    }
}
