//! Suggests fixes for error responses and connection failures.

use crate::cli::server::service::unused;

/// Parts of Loki's error messages that do not name their limit, and the settings in `[limits]` that cause them.
const LIMITS: [(&str, &[&str]); 13] = [
    ("ingestion rate limit exceeded", &["ingestion_rate_mb", "ingestion_burst_size_mb"]),
    ("per stream rate limit exceeded", &["per_stream_rate_limit", "per_stream_rate_limit_burst"]),
    ("maximum active stream limit exceeded", &["max_global_streams_per_user"]),
    ("timestamp too old", &["reject_old_samples_max_age"]),
    ("timestamp too new", &["creation_grace_period"]),
    ("entry too far behind", &["retention_period", "max_out_of_order_age"]),
    ("max entry size", &["max_line_size"]),
    ("label names; limit", &["max_label_names_per_series"]),
    ("label name too long", &["max_label_name_length"]),
    ("label value too long", &["max_label_value_length"]),
    ("missing required labels", &["enforced_labels"]),
    ("maximum number of series", &["max_query_series"]),
    ("[interval] value exceeds limit", &["max_query_range"]),
];

/// A suggested fix for an error response, if one is known. `query` is the query that was sent.
pub(crate) fn of_refusal(text: &str, query: Option<&str>) -> Option<String> {
    if text.contains("query time range exceeds the limit") {
        let way_out = "shorten the range with --since or --from, or raise the node's `limits.max_query_length` (0 \
             means no limit)";
        return Some(way_out.to_owned());
    }
    if text.contains("parse error") {
        return query.and_then(lost_quotes);
    }
    let (_, settings) = LIMITS.iter().find(|(message, _)| text.contains(message))?;
    let settings: Vec<String> = settings.iter().map(|setting| format!("`limits.{setting}`")).collect();
    Some(format!("see the node's {}", settings.join(" and ")))
}

/// Detects quotes that the shell removed, as in `{app=x}` for `{app="x"}`.
fn lost_quotes(query: &str) -> Option<String> {
    let braces = query.find('{').map_or(query, |open| &query[open + 1..]);
    let selector = braces.split('}').next().unwrap_or_default();
    let (_, value) = selector.split_once('=')?;
    let value = value.trim_start_matches('~').trim_start();
    let is_bare = value.starts_with(|c: char| c.is_alphanumeric() || matches!(c, '.' | '/' | '_' | '*'));
    let no_quotes = !query.contains(['"', '`']);
    (is_bare && no_quotes).then(|| {
        r#"the shell removed the double quotes; put the whole query in single quotes, as in '{app="shop"}'"#
            .to_owned()
    })
}

/// A suggested fix for a failed connection, based on its root cause.
pub(crate) fn of_connection(base: &str, cause: &str) -> String {
    let is_tls = base.starts_with("https://");
    let says = |parts: &[&str]| parts.iter().any(|part| cause.contains(part));
    if is_tls && says(&["corrupt message", "InvalidContentType", "record overflow", "wrong version number"]) {
        let plain = base.replacen("https", "http", 1);
        return format!("the node does not use TLS; use {plain}");
    }
    if is_tls && says(&["handshake eof"]) {
        return format!("the node may not use TLS; try {}", base.replacen("https", "http", 1));
    }
    if !is_tls && says(&["invalid HTTP version", "invalid HTTP header", "HTTP format error"]) {
        let tls = base.replacen("http", "https", 1);
        return format!("the node may require TLS; try {tls}");
    }
    if let Some(fix) = grapevine_base::tls::advice::of(cause, "--ca-cert") {
        return fix;
    }
    if unused::is_agent_only(base) {
        return "this host runs only an agent, whose state `sudo grapevine agent status` shows; run this command on the \
                server, or set its address with --addr"
            .to_owned();
    }
    "start one with `grapevine serve`, or set another address with --addr".to_owned()
}

#[cfg(test)]
mod tests {
    use super::{LIMITS, of_connection, of_refusal};

    #[test]
    fn every_limit_is_a_setting_that_the_manual_lists_with_its_message() {
        let (manual, known) =
            (crate::manual::text("troubleshooting").unwrap(), grapevine_base::config::paths());
        for (message, settings) in LIMITS {
            let row = manual.lines().find(|line| line.contains(message)).expect(message);
            for setting in settings {
                let key = format!("limits.{setting}");
                assert!(known.contains(&key) && row.contains(setting), "{key}");
                assert!(of_refusal(message, None).unwrap().contains(&key), "{key}");
            }
        }
    }

    #[test]
    fn quotes_that_a_shell_took_are_missed() {
        for query in ["{app=x}", "{app=~x.*}", "app=x", "count_over_time({app=x}[5m])", "{app=x,env=y}"] {
            assert!(of_refusal("parse error at line 1", Some(query)).unwrap().contains("single"), "{query}");
        }
        for query in ["{", r#"{app="x"} |="#, "{app=", "{app='x'}", "1 +", r#"{app=x, env="y"}"#] {
            assert_eq!(of_refusal("parse error at line 1", Some(query)), None, "{query}");
        }
        assert_eq!(of_refusal("no org id", Some("{app=x}")), None);
    }

    #[test]
    fn a_limit_in_the_way_is_named() {
        let text = "the query time range exceeds the limit (query length: 2784h0m0s, limit: 30d1h)";
        assert!(of_refusal(text, None).unwrap().contains("limits.max_query_length"));
    }

    #[test]
    fn a_scheme_that_does_not_fit_is_told() {
        let hint = of_connection("https://h:1", "received corrupt message of type InvalidContentType");
        assert_eq!(hint, "the node does not use TLS; use http://h:1");
        assert!(of_connection("http://h:1", "invalid HTTP version parsed").ends_with("https://h:1"));
        assert!(of_connection("http://h:1", "Connection refused").contains("grapevine serve"));
        assert!(
            of_connection("https://h:1", "invalid peer certificate: UnknownIssuer").contains("--ca-cert")
        );
    }
}
