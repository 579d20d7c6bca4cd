//! The log volume chart in Explore.

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::client::target;
use crate::harness::http::Request;
use crate::harness::node::Serve;

#[test]
fn only_the_volume_chart_gets_names_for_numeric_levels() {
    let dir = TempDir::new().unwrap();
    let node = Serve::on(dir.path()).start();
    let lines = ["50", "30", r#""error""#, "12345"].map(|level| format!(r#"{{"level":{level},"msg":"x"}}"#));
    node.send(Request::post("/ingest/jsonl", lines.join("\n"))).unwrap();

    let levels = |tags: &str| {
        let query =
            r#"sum by (level, detected_level) (count_over_time({service_name=~".+"} | drop __error__ [1m]))"#;
        let request = Request::get(target("/loki/api/v1/query_range", &[("query", query)]));
        let response = node.send(request.header("X-Query-Tags", tags)).unwrap().expect(200).json();
        let level = |series: &Value| series["metric"]["level"].as_str().unwrap().to_owned();
        let mut levels: Vec<_> = response["data"]["result"].as_array().unwrap().iter().map(level).collect();
        levels.sort();
        levels
    };

    assert_eq!(levels(""), ["12345", "30", "50", "error"]);
    assert_eq!(levels("Source=logvolhist"), ["12345", "error", "error", "info"]);
}
