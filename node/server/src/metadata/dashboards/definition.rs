//! The JSON format of a dashboard, which `manual/dashboards.md` describes. The web UI builds and runs the queries.

use anyhow::{Context, Result, ensure};
use grapevine_ingest::push::labeling::labels::is_plain_name;
use serde::{Deserialize, Serialize};

/// Maximum size of a definition without white space.
pub(crate) const BYTES_MAX: usize = 64 << 10;
/// Maximum number of panels. Each runs at least one query at every refresh.
const PANELS_MAX: usize = 50;
/// The refresh intervals in seconds. Shorter ones would let a forgotten browser tab keep a node busy.
const REFRESH_SECONDS: std::ops::RangeInclusive<u32> = 5..=86_400;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the field `panels`")]
struct Definition {
    #[serde(default = "default_range")]
    range: String,
    #[serde(default)]
    refresh_seconds: u32,
    #[serde(default)]
    filters: Vec<Filter>,
    panels: Vec<Panel>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Panel {
    title: String,
    r#type: PanelType,
    query: String,
    filters: Vec<Filter>,
    function: Function,
    field: String,
    unit: Unit,
    by: String,
    wide: bool,
    // Release 0.7.0 rejects these two fields, so they are written only if a panel uses them.
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<Order>,
    #[serde(skip_serializing_if = "String::is_empty")]
    containing: String,
}

/// The order of top values, unless the highest come first.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Order {
    Lowest,
    Name,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum PanelType {
    #[default]
    Lines,
    Number,
    Top,
    Chart,
    Silent,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Function {
    #[default]
    Count,
    Sum,
    Avg,
    Min,
    Max,
    P50,
    P90,
    P95,
    P99,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Unit {
    #[default]
    Number,
    Duration,
    Bytes,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Filter {
    name: String,
    value: String,
    #[serde(default)]
    not: bool,
    #[serde(default)]
    source: Source,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Source {
    #[default]
    Label,
    Line,
    Json,
    Logfmt,
    Any,
}

fn default_range() -> String {
    "1h".into()
}

/// Validates a definition, and returns it as compact JSON in which the defaults are filled in.
pub(crate) fn normalize(json: &[u8]) -> Result<String> {
    let definition: Definition = serde_json::from_str(&grapevine_base::tls::text::decode(json)?)?;
    let Definition { refresh_seconds, filters, panels, .. } = &definition;
    ensure!(
        *refresh_seconds == 0 || REFRESH_SECONDS.contains(refresh_seconds),
        "`refresh_seconds` is {refresh_seconds}; use 0 for no refresh, or {} to {}",
        REFRESH_SECONDS.start(),
        REFRESH_SECONDS.end()
    );
    ensure!(panels.len() <= PANELS_MAX, "too many panels: {}, limit {PANELS_MAX}", panels.len());
    filters.iter().try_for_each(|filter| check_name(&filter.name))?;
    for (index, panel) in panels.iter().enumerate() {
        check_panel(panel).with_context(|| format!("panel {}", index + 1))?;
    }
    let text = serde_json::to_string(&definition)?;
    ensure!(text.len() <= BYTES_MAX, "too large: {} bytes, limit {BYTES_MAX}", text.len());
    Ok(text)
}

fn check_panel(Panel { function, field, by, filters, .. }: &Panel) -> Result<()> {
    ensure!(
        *function == Function::Count || !field.is_empty(),
        "every `function` except `count` needs a `field`"
    );

    let field = Some(field.as_str()).filter(|name| !name.is_empty());
    let groups = by.split(',').filter(|_| !by.is_empty());
    let filtered = filters.iter().map(|filter| filter.name.as_str());
    field.into_iter().chain(groups).chain(filtered).try_for_each(check_name)
}

/// Names become part of LogQL queries, where they cannot be quoted.
fn check_name(name: &str) -> Result<()> {
    ensure!(
        is_plain_name(name),
        "invalid name {name:?}; use letters, digits and `_`, as in `http_status` for `http.status`"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};
    use serde_json::{Value, json};

    use super::{BYTES_MAX, normalize};

    #[test]
    fn an_invalid_definition_is_rejected_with_the_reason() {
        let with_panel = |panel: Value| json!({"panels": [{}, panel]});
        for (definition, reason) in [
            (json!({}), "missing field `panels`"),
            (json!({"panels": [], "uid": "x"}), "unknown field `uid`"),
            (json!({"panels": [], "refresh_seconds": 1}), "5 to 86400"),
            (json!({"panels": [], "filters": [{"name": "", "value": "x"}]}), "invalid name \"\""),
            (json!({"panels": vec![json!({}); 51]}), "too many panels: 51"),
            (with_panel(json!({"type": "pie"})), "unknown variant `pie`"),
            (with_panel(json!({"order": "random"})), "unknown variant `random`"),
            (with_panel(json!({"function": "p95"})), "panel 2: every `function`"),
            (with_panel(json!({"by": "a) or (b"})), "panel 2: invalid name"),
            (with_panel(json!({"by": "a,b,"})), "panel 2: invalid name \"\""),
            (with_panel(json!({"field": "1st"})), "panel 2: invalid name"),
            (with_panel(json!({"query": "x".repeat(BYTES_MAX)})), "too large"),
        ] {
            let error = format!("{:#}", normalize(definition.to_string().as_bytes()).unwrap_err());
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn the_order_and_the_text_of_top_values_are_stored_only_if_they_are_set() {
        let definition = json!({"panels": [{"order": "lowest", "containing": "x"}, {"containing": ""}]});
        let text = normalize(definition.to_string().as_bytes()).unwrap();
        let stored: Value = serde_json::from_str(&text).unwrap();

        assert_eq!(stored["panels"][0]["order"], "lowest");
        assert_eq!(stored["panels"][0]["containing"], "x");
        assert_eq!((stored["panels"][1].get("order"), stored["panels"][1].get("containing")), (None, None));
    }

    proptest! {
        #[test]
        fn an_export_can_be_imported_unchanged(text in any::<String>(), name in "[a-z_][a-z0-9_]{0,9}") {
            let panel = json!({"query": text, "by": name, "filters": [{"name": name, "value": text}]});
            let export = normalize(json!({"panels": [panel]}).to_string().as_bytes()).unwrap();
            prop_assert_eq!(&serde_json::from_str::<Value>(&export).unwrap()["panels"][0]["query"], &text);
            prop_assert_eq!(normalize(export.as_bytes()).unwrap(), export);
        }
    }
}
