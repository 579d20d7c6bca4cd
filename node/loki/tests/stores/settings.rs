//! The translation of settings that mean something else in Grapevine.

use grapevine_loki::{Reporter, translate};
use serde_json::json;

use crate::site::{Site, chunk};

/// Asserts the translated value at a JSON pointer, and a part of the warnings.
#[track_caller]
fn check(site: &Site, pointer: &str, expected: Option<&str>, warning: &str) {
    let (text, warnings) = translate(&site.config(&Reporter::new(drop)).unwrap(), &|_, _, _| Ok(()));
    let settings: serde_json::Value = toml::from_str(&text).unwrap();
    assert_eq!(settings.pointer(pointer), expected.map(serde_json::Value::from).as_ref(), "{text}");
    assert!(warnings.concat().contains(warning) && !text.contains("hunter2"), "{text}");
}

#[test]
fn the_node_listens_on_loopback_and_the_user_learns_how_to_open_it() {
    for (server, address, warning) in [
        ("", "127.0.0.1:3100", "http_listen = \"0.0.0.0:3100\""),
        ("http_listen_address: '::', http_listen_port: 80", "127.0.0.1:80", "\"[::]:80\""),
        ("http_listen_address: loki.example", "127.0.0.1:3100", "only local clients"),
        ("http_listen_address: '[::1]'", "[::1]:3100", ""),
        ("http_listen_port: '${PORT}'", "127.0.0.1:3100", "not a port number"),
    ] {
        check(&Site::new(&format!("server: {{{server}}}")), "/http_listen", Some(address), warning);
    }
}

#[test]
fn a_certificate_is_adopted_only_with_its_key_and_under_its_path_on_this_host() {
    let mut site = Site::new("server: {http_tls_config: {cert_file: /no/such/cert.pem, key_file: key.pem}}");
    site.write("cert.pem", "");
    site.write("key.pem", "");
    check(&site, "/http", None, "plain HTTP");
    site.options.path_map.push(("/no/such".into(), site.dir.path().into()));
    check(&site, "/http/tls_cert", site.dir.path().join("cert.pem").to_str(), "");
    check(&site, "/http/tls_key", site.dir.path().join("key.pem").to_str(), "");
}

#[test]
fn an_alertmanager_is_adopted_only_if_it_would_get_the_same_alerts() {
    for (ruler, limits, is_adopted, warning) in [
        ("enable_alertmanager_discovery: false", "", true, ""),
        ("alertmanager_client: {basic_auth_password: hunter2}", "", true, "alertmanager_authorization_file"),
        ("enable_alertmanager_discovery: true", "", false, "SRV record"),
        ("alert_relabel_configs: [{action: drop}]", "", false, "alert_relabel_configs"),
        ("enable_api: true", "ruler_alertmanager_config: {alertmanager_url: b}", false, "their own"),
    ] {
        let site = Site::new(&format!(
            "ruler: {{alertmanager_url: 'http://a', {ruler}}}\nlimits_config: {{{limits}}}"
        ));
        check(&site, "/rules/alertmanager_url", is_adopted.then_some("http://a"), warning);
    }
}

#[test]
fn remote_write_is_adopted_only_if_it_would_get_the_same_series() {
    for (section, limits, is_adopted, warning) in [
        ("true, client: {URL}", "", true, ""),
        ("true, clients: {a.b: {URL}}, client: {url: old}", "ruler_remote_write_disabled: false", true, ""),
        ("true, clients: {a: {URL, bearer_token: hunter2}}", "", true, "remote_write_authorization_file"),
        ("true, clients: {a: {url: 'http://u:hunter2@a'}}", "", false, "credentials"),
        ("false, client: {URL}", "", false, "never in force"),
        ("true, clients: {a: {URL}, b: {URL}}", "", false, "only one"),
        ("true, client: {URL, write_relabel_configs: [{action: drop}]}", "", false, "write_relabel_configs"),
        ("true, client: {URL, headers: {X-Key: hunter2}}", "", false, "headers"),
        ("true, client: {URL}, add_org_id_header: false", "", false, "X-Scope-OrgID"),
        ("true, client: {URL}", "ruler_remote_write_disabled: true", false, "their own"),
    ] {
        let section = section.replace("URL", "url: 'http://a'");
        let site = Site::new(&format!(
            "ruler: {{remote_write: {{enabled: {section}}}}}\nlimits_config: {{{limits}}}"
        ));
        check(&site, "/rules/remote_write_url", is_adopted.then_some("http://a"), warning);
    }
}

#[test]
fn a_value_with_another_meaning_is_not_copied() {
    for (settings, pointer, expected, warning) in [
        ("ruler: {external_url: 'https://grafana'}", "/rules", None, "address of Grafana"),
        ("ruler: {external_labels: {site: '${SITE}'}}", "/rules", None, "--expand-env"),
        ("auth_enabled: '${AUTH}'", "/tenancy", Some("header"), "check tenancy"),
        ("server: {log_format: logfmt}", "/log/format", Some("text"), ""),
        ("limits_config: {ingestion_rate_mb: 0}", "/limits", None, "no limit"),
        (
            "common: {replication_factor: 2}\ningester: {lifecycler: {ring: {replication_factor: 1}}}",
            "/cluster",
            None,
            "",
        ),
    ] {
        let site = Site::new("");
        site.write(
            "loki.yaml",
            format!("schema_config: {{configs: [{{object_store: filesystem}}]}}\n{settings}"),
        );
        check(&site, pointer, expected, warning);
    }
}

#[test]
fn only_limits_that_can_obstruct_the_import_are_deferred() {
    let site = Site::new(
        "auth_enabled: false\nno_auth_tenant: a\nruntime_config: {file: overrides.yaml}\n\
         limits_config: {max_query_length: 721h, max_query_lookback: 0s}",
    );
    site.write("overrides.yaml", "overrides: {a: {max_query_length: 1h}, fake: {max_query_length: 9d}}");
    check(&site, "/limits/max_query_length", Some("721h"), "");
    check(&site, "/limits/max_query_lookback", Some("0s"), "");
    check(&site, "/tenants/fake/limits/max_query_length", None, "max_query_length: such limits");
}

#[test]
fn limits_of_the_node_that_can_obstruct_the_import_are_named() {
    let site = Site::new("");
    site.store.chunk(&chunk("a", 0, &["line"]));
    site.node().limits = json!({"max_query_lookback": "30d", "max_query_bytes_read": "0B"});
    assert!(!site.import().events.contains("limits.max_query"));
    site.node().limits = json!({"max_query_lookback": "1d", "max_query_bytes_read": "1GB"});
    site.import().expect(0, &["limits.max_query_lookback", "limits.max_query_bytes_read"]);
}
