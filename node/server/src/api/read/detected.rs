//! The endpoints for detected fields and labels, which Grafana's Logs Drilldown uses to suggest filters.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::Response;
use grapevine_logql::ast::Expr;
use grapevine_logql::search::is_fields_stage;
use grapevine_querier::label_queries::fields::{Field, are_ids, extracted_fields_of, fields_of};
use grapevine_querier::label_queries::series::LabelResult;
use grapevine_querier::response::result::Value;
use grapevine_querier::response::warnings::Warning;
use grapevine_querier::{LogQuery, Querier};
use serde_json::{Value as Json, json};

use super::guard::{self, strictest};
use super::query::{query_context, selector, time_range};
use crate::api::codec::error::ApiError;
use crate::api::codec::params::{Bounds, Params};
use crate::api::codec::request::Tenants;
use crate::api::codec::respond::json as respond;
use crate::api::middleware::memory::{hold_text, hold_tree, json_bytes_of};
use crate::api::state::QueryService;

/// The default number of lines to sample.
const LINE_LIMIT: u32 = 100;
/// The default number of fields or values in a response.
const LIMIT: u32 = 1000;
/// Maximum number of lines to sample if the tenant has no entry limit.
const LINE_LIMIT_MAX: u32 = 5000;
/// Labels that are shown even if their values are only numbers, in display order.
const ALWAYS_SHOWN: [&str; 4] = ["cluster", "namespace", "instance", "pod"];

/// `/loki/api/v1/detected_fields`
pub async fn fields(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let Fields { found, limit, warnings } = find(&service, &tenants, &params, Limited::Fields).await?;
    let fields: Vec<Json> = found.iter().map(|(name, field)| field_body(name, field)).collect();
    let body = if fields.is_empty() { json!({}) } else { json!({"fields": fields, "limit": limit}) };
    Ok(respond(&service.env.exec, &headers, &service.warn_unless_strict(body, &warnings)?).await)
}

/// `/loki/api/v1/detected_field/{name}/values`
pub(crate) async fn field_values(
    State(service): State<QueryService>,
    tenants: Tenants,
    Path(name): Path<String>,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let Fields { mut found, limit, warnings } = find(&service, &tenants, &params, Limited::Values).await?;
    let values = found.remove(&name).map(|field| field.askable()).unwrap_or_default();
    let values: Vec<String> = values.into_iter().take(limit as usize).collect();
    hold_tree(values.len(), values.iter().map(|value| json_bytes_of(value.as_bytes())).sum())?;
    let body = if values.is_empty() { json!({}) } else { json!({"values": values, "limit": limit}) };
    Ok(respond(&service.env.exec, &headers, &service.warn_unless_strict(body, &warnings)?).await)
}

/// The detected fields, the requested limit, and any warnings about partial results.
struct Fields {
    found: BTreeMap<String, Field>,
    limit: u32,
    warnings: Vec<Warning>,
}

/// What the parameter `limit` counts.
#[derive(Clone, Copy)]
enum Limited {
    Fields,
    Values,
}

async fn find(
    service: &QueryService,
    tenants: &Tenants,
    params: &Params,
    limited: Limited,
) -> Result<Fields, ApiError> {
    let now = service.env.clock.now();
    let bounds = params.ascending_bounds(now)?;
    let line_limit = Params::limit_of(params.get("line_limit"), LINE_LIMIT)?;
    let limit = Params::limit_of(params.get("limit").or(params.get("field_limit")), LIMIT)?;
    // Loki validates the step but does not use it.
    params.step(bounds)?;
    let limits = strictest(service, tenants);
    let expr = Querier::parse(&params.query())?;
    let Expr::Log(log) = &expr else { return Err(ApiError::bad("only log selector is supported")) };
    guard::check_entries(&limits, line_limit)?;
    guard::check_query(&limits, &expr)?;
    let Bounds { start, end } = guard::check_time(&limits, bounds, now)?;
    let limit_of_lines = line_limit.min(LINE_LIMIT_MAX) as usize;
    let query = LogQuery { log: log.clone(), start, end, limit: limit_of_lines, forward: false, interval: 0 };
    let answer = service.querier.lines(&query_context(service, tenants), query).await?;
    let fields_max = match limited {
        Limited::Fields => limit as usize,
        // The requested field may be the last one. The memory budget still limits their number.
        Limited::Values => usize::MAX,
    };
    let found = match &answer.value {
        Value::Lines(lines) if log.stages.last().is_some_and(is_fields_stage) => {
            extracted_fields_of(lines, fields_max)?
        }
        Value::Lines(lines) => fields_of(lines, fields_max)?,
        Value::Numbers(_) => BTreeMap::new(),
    };
    Ok(Fields { found, limit, warnings: answer.warnings })
}

fn field_body(name: &str, field: &Field) -> Json {
    let mut body = json!({
        "label": name,
        "type": field.kind.as_str(),
        "cardinality": field.values.len(),
        "parsers": if field.parsers.is_empty() { Json::Null } else { json!(field.parsers) },
    });
    if !field.json_path.is_empty() {
        body["jsonPath"] = json!(field.json_path);
    }
    body
}

/// `/loki/api/v1/detected_labels`
pub async fn labels(
    State(service): State<QueryService>,
    tenants: Tenants,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let range = time_range(&service, &tenants, &params)?;
    let LabelResult { found, warnings } =
        service.querier.series(&query_context(&service, &tenants), &[selector(&params)?], range).await?;
    hold_text(found.iter().map(|labels| labels.len() * size_of::<&str>()).sum())?;
    let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, value) in found.iter().flat_map(|labels| labels.iter()) {
        values.entry(name).or_default().insert(value);
    }
    hold_tree(10 * values.len(), values.keys().map(|name| name.len()).sum())?;
    let first = ALWAYS_SHOWN.iter().filter_map(|name| values.get_key_value(name));
    let others = values.iter().filter(|(name, values)| {
        !ALWAYS_SHOWN.contains(name) && !name.starts_with("__") && !are_ids(values.iter().copied())
    });
    let shown = first.chain(others).map(|(name, values)| json!({"label": name, "cardinality": values.len()}));
    let shown: Vec<Json> = shown.collect();
    let body = if shown.is_empty() { json!({}) } else { json!({"detectedLabels": shown}) };
    let body = service.warn_unless_strict(body, &warnings)?;
    Ok(respond(&service.env.exec, &headers, &body).await)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    async fn bed() -> Testbed {
        let bed = Testbed::new(NOW, &[]).await;
        let labels = |n: &'static str| -> Vec<(&'static str, &'static str)> {
            vec![("app", "a"), ("pod", n), ("shard", n), ("service_name", "a")]
        };
        let (one, two) = (labels("1"), labels("2"));
        bed.push(&[
            (&one, NOW - 3 * SECOND, "took=5ms level=info".into(), vec![("trace".into(), "t1".into())]),
            (&two, NOW - 2 * SECOND, r#"{"user":{"id":"u1"}}"#.into(), vec![("trace".into(), "t2".into())]),
        ])
        .await;
        bed
    }

    #[tokio::test]
    async fn detected_fields_have_lokis_response_format() {
        let bed = bed().await;
        let found = bed.get("/loki/api/v1/detected_fields", &[("query", r#"{app="a"}"#)]).await;
        let expected = json!({"limit": 1000, "fields": [
            {"label": "detected_level", "type": "string", "cardinality": 2, "parsers": null},
            {"label": "level", "type": "string", "cardinality": 1, "parsers": ["logfmt"]},
            {"label": "took", "type": "duration", "cardinality": 1, "parsers": ["logfmt"]},
            {"label": "trace", "type": "string", "cardinality": 2, "parsers": null},
            {"label": "user_id", "type": "string", "cardinality": 1, "parsers": ["json"], "jsonPath": ["user", "id"]},
        ]});
        assert_eq!(found, expected);
        let none = bed.get("/loki/api/v1/detected_fields", &[("query", r#"{app="z"}"#)]).await;
        assert_eq!(none, json!({}));
        // Only the newest line is sampled.
        let params = [("query", r#"{app="a"}"#), ("line_limit", "1")];
        let newest = bed.get("/loki/api/v1/detected_fields", &params).await;
        assert_eq!(newest["fields"].as_array().unwrap().len(), 3, "{newest}");
    }

    #[tokio::test]
    async fn the_fields_stage_replaces_the_default_parsers() {
        let bed = Testbed::new(NOW, &[]).await;
        let line = r#"10.0.0.1 - - [14/Nov/2023:22:13:19 +0000] "GET /cart?page=2 HTTP/1.1" 502 17"#;
        let labels = [("app", "a")];
        bed.push(&[(&labels, NOW - SECOND, line.into(), vec![("trace".into(), "t1".into())])]).await;
        let params = [("query", r#"{app="a"} | __fields__="*""#)];
        let found = bed.get("/loki/api/v1/detected_fields", &params).await;
        let fields = found["fields"].as_array().unwrap();
        let names: Vec<&str> = fields.iter().map(|field| field["label"].as_str().unwrap()).collect();
        assert_eq!(
            names.join(" "),
            "action client client_ip detected_level log_format method path protocol query size status trace"
        );
    }

    /// Uses configured level fields and a custom field, and checks the lines before and after a restart.
    #[tokio::test]
    async fn levels_and_fields_are_detected_from_the_configured_sources() {
        let flags = [
            ("limits.log_level_fields", r#"["prio"]"#),
            ("limits.log_level_from_json_max_depth", "1"),
            ("limits.discover_generic_fields", r#"{fields = {req = ["request_id", "ids.request"]}}"#),
        ];
        let mut bed = Testbed::new(NOW, &flags).await;
        let labels = [("app", "a")];
        bed.push(&[
            (&labels, NOW - 4 * SECOND, "level=debug prio=wrn".into(), Vec::new()),
            (&labels, NOW - 3 * SECOND, r#"{"prio":"wrn","ids":{"request":7}}"#.into(), Vec::new()),
            (&labels, NOW - 2 * SECOND, r#"{"o":{"prio":"wrn"}}"#.into(), Vec::new()),
            (&labels, NOW - SECOND, "request_id=8".into(), vec![("detected_level".into(), "ERR".into())]),
        ])
        .await;
        for _ in 0..2 {
            let lines = async |query: &str| bed.lines(query, NOW - 60 * SECOND, NOW).await.len();
            assert_eq!(lines(r#"{app="a"} | detected_level="warn""#).await, 2);
            assert_eq!(lines(r#"{app="a"} | detected_level="unknown""#).await, 1);
            assert_eq!(lines(r#"{app="a"} | detected_level="error""#).await, 1);
            assert_eq!(lines(r#"{app="a"} | req="7""#).await, 1);
            assert_eq!(lines(r#"{app="a"} | req="8" | line_format "{{.req}}" |= "8""#).await, 1);
            assert_eq!(lines(r#"{app="a"} | req="""#).await, 2);
            bed = bed.restart().await;
        }
    }

    #[tokio::test]
    async fn values_of_a_field_are_listed_up_to_the_limit() {
        let bed = bed().await;
        let path = "/loki/api/v1/detected_field/trace/values";
        let found = bed.get(path, &[("query", r#"{app="a"}"#)]).await;
        assert_eq!(found, json!({"values": ["t1", "t2"], "limit": 1000}));
        for query in [r#"{app="a"}"#, r#"{app="a"} | __fields__="*""#] {
            for (field, first) in [("trace", "t1"), ("took", "5ms"), ("user_id", "u1")] {
                let path = format!("/loki/api/v1/detected_field/{field}/values");
                let found = bed.get(&path, &[("query", query), ("limit", "1")]).await;
                assert_eq!(found, json!({"values": [first], "limit": 1}), "{field} of {query}");
            }
        }
    }

    #[tokio::test]
    async fn numeric_labels_are_omitted_unless_they_are_always_shown() {
        let found = bed().await.get("/loki/api/v1/detected_labels", &[]).await;
        let expected = json!({"detectedLabels": [
            {"label": "pod", "cardinality": 2},
            {"label": "app", "cardinality": 1},
            {"label": "service_name", "cardinality": 1},
        ]});
        assert_eq!(found, expected);
    }
}
