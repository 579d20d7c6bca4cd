//! Reads Loki's rule groups, from rule files or from the objects that the ruler's API has stored.

use std::collections::BTreeMap;

use anyhow::Result;
use grapevine_storage::chunk_store::{S3Options, StoreLocation};
use prost::Message;
use serde_json::json;

use super::catalog::Selection;
use super::store::{Object, Store};
use super::tls::warn_if_unverified;
use crate::config::Config;
use crate::config::stores::RuleStore;
use crate::format::record::LabelPair;
use crate::report::Reporter;

/// Rule groups of one namespace.
#[derive(Debug)]
pub struct RuleFile {
    /// The tenant in Loki.
    pub tenant: String,
    /// The namespace of the groups.
    pub namespace: String,
    /// Where the groups were found.
    pub path: String,
    /// The groups, in the format of a Prometheus rule file.
    pub text: String,
}

#[derive(Message)]
struct StoredGroup {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(message, required, tag = "3")]
    interval: StoredDuration,
    #[prost(message, repeated, tag = "4")]
    rules: Vec<StoredRule>,
    #[prost(int64, tag = "10")]
    limit: i64,
}

#[derive(Message)]
struct StoredRule {
    #[prost(string, tag = "1")]
    expr: String,
    #[prost(string, tag = "2")]
    record: String,
    #[prost(string, tag = "3")]
    alert: String,
    #[prost(message, required, tag = "4")]
    hold: StoredDuration,
    #[prost(message, repeated, tag = "5")]
    labels: Vec<LabelPair>,
    #[prost(message, repeated, tag = "6")]
    annotations: Vec<LabelPair>,
}

#[derive(Message)]
struct StoredDuration {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

/// Reads the rule groups of the selected tenants.
pub(super) async fn read(
    config: &Config,
    selection: &Selection,
    reporter: &Reporter,
) -> Result<Vec<RuleFile>> {
    let mut files = Vec::new();
    for store in config.rule_stores()? {
        let is_protobuf = matches!(store, RuleStore::Objects(..));
        for object in open(store, reporter)?.objects().await? {
            let Some((tenant, rest)) = object.name.split_once('/') else { continue };
            if selection.has_tenant(tenant) && rest.matches('/').count() == usize::from(is_protobuf) {
                match read_file(&object, is_protobuf).await {
                    Ok((namespace, text)) => files.push(RuleFile {
                        tenant: tenant.to_owned(),
                        namespace,
                        path: object.path(),
                        text,
                    }),
                    Err(error) => {
                        reporter.error(format!("cannot read the rules in `{}`: {error:#}", object.path()))
                    }
                }
            }
        }
    }
    Ok(files)
}

/// Opens the folder that has a folder for each tenant.
fn open(store: RuleStore, reporter: &Reporter) -> Result<Store> {
    match store {
        RuleStore::Files(path) => {
            if !path.exists() {
                reporter.report_absent(
                    &path,
                    format!(
                        "the rules directory `{}` does not exist; if Loki had rules, use --path-map",
                        path.display()
                    ),
                );
            }
            Ok(Store::Directory(path))
        }
        RuleStore::Objects(StoreLocation::Directory(path), _) => Ok(Store::Directory(path.join("rules"))),
        RuleStore::Objects(StoreLocation::S3(options), trust) => {
            let prefix = format!("{}/rules", options.prefix).trim_start_matches('/').to_owned();
            let store = Store::open(&StoreLocation::S3(S3Options { prefix, ..options }), &trust)?;
            warn_if_unverified(&trust, &store.path(""), reporter);
            Ok(store)
        }
    }
}

/// Returns the namespace and the text of a rule file.
async fn read_file(object: &Object, is_protobuf: bool) -> Result<(String, String)> {
    let data = object.read().await?;
    if !is_protobuf {
        return Ok((object.name.rsplit('/').next().unwrap_or_default().to_owned(), String::from_utf8(data)?));
    }
    let StoredGroup { name, namespace, interval, rules, limit } = StoredGroup::decode(&data[..])?;
    let map = |pairs: &[LabelPair]| pairs.iter().map(LabelPair::texts).collect::<BTreeMap<_, _>>();
    let rule = |rule: &StoredRule| {
        json!({
            "expr": rule.expr, "record": rule.record, "alert": rule.alert, "for": format!("{}s", rule.hold.seconds),
            "labels": map(&rule.labels), "annotations": map(&rule.annotations),
        })
    };
    let (interval, rules) = (format!("{}s", interval.seconds), Vec::from_iter(rules.iter().map(rule)));
    let group = json!({"name": name, "interval": interval, "limit": limit, "rules": rules});
    Ok((namespace, json!({"groups": [group]}).to_string()))
}
