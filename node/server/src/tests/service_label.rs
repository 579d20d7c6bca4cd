//! Tests that new lines get their service as a label, and that selectors with a former name stay safe.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::testbed::{SECOND, Testbed};

const NOW: i64 = 1_700_000_000 * SECOND;
const DAY: i64 = 86_400 * SECOND;
const FAILURE: &str = "backup.service: Failed with result 'exit-code'.";

async fn journal(bed: &Testbed, host: &str, time: i64, entries: &[(&str, &str)]) {
    let streams = entries.iter().map(|(unit, line)| {
        json!({"stream": {"host": host, "job": "journal", "unit": unit}, "values": [[time.to_string(), line]]})
    });

    let (status, text) =
        bed.call("POST", "/loki/api/v1/push", Some(json!({"streams": Value::from_iter(streams)}))).await;
    assert_eq!(status.as_u16(), 204, "{text}");
}

/// A request of a user who is limited to some selectors.
async fn limited(
    bed: &Testbed,
    selectors: &[&str],
    (method, uri): (&str, &str),
    body: Option<Value>,
) -> (u16, String) {
    let policies =
        selectors.iter().map(|selector| format!("fake:{}", utf8_percent_encode(selector, NON_ALPHANUMERIC)));
    let (status, text) = bed
        .call_with(method, uri, &[("X-Prom-Label-Policy", &Vec::from_iter(policies).join(","))], body)
        .await;

    (status.as_u16(), text)
}

async fn services(bed: &Testbed, selector: &str) -> Vec<String> {
    let (_, text) = limited(bed, &[selector], ("GET", "/loki/api/v1/label/service_name/values"), None).await;

    serde_json::from_value(serde_json::from_str::<Value>(&text).unwrap()["data"].take()).unwrap_or_default()
}

async fn findings(bed: &Testbed, kind: &str) -> usize {
    let (_, text) = bed.call("POST", "/doctor?information=true", None).await;

    text.matches(&format!("\"{kind}\"")).count()
}

#[tokio::test]
async fn the_lines_of_systemd_join_their_unit_in_order_and_survive_a_restart_and_a_retry() {
    let bed = Testbed::new(NOW, &[]).await;
    let lines =
        ["Starting backup.service - Backup...", "Reloading.", "Started ssh.service - SSH.", FAILURE, FAILURE];
    let values = Value::from_iter(lines.map(|line| json!([(NOW - SECOND).to_string(), line])));
    let body = json!({"streams": [{"stream": {"job": "journal", "unit": "systemd"}, "values": values}]});

    bed.call("POST", "/loki/api/v1/push", Some(body.clone())).await;
    let bed = bed.restart().await;
    bed.call("POST", "/loki/api/v1/push", Some(body)).await;

    assert_eq!(bed.lines(r#"{service_name="backup"}"#, NOW - DAY, NOW).await, [lines[0], FAILURE, FAILURE]);
    assert_eq!(services(&bed, r#"{job="journal"}"#).await, ["backup", "ssh", "systemd"]);
}

#[tokio::test]
async fn a_host_that_makes_up_names_adds_few_labels_and_displaces_no_service() {
    let bed = Testbed::new(NOW, &[]).await;
    let tags = Vec::from_iter((1000..2000).map(|number| format!("job-{number}")));
    journal(&bed, "a", NOW - SECOND, &Vec::from_iter(tags.iter().map(|tag| (tag.as_str(), "done")))).await;
    journal(&bed, "a", NOW - SECOND, &[("ssh.service", "ready")]).await;
    journal(&bed, "b", NOW - SECOND, &[("job-1999", "done")]).await;

    let of_host = services(&bed, r#"{host="a"}"#).await;
    assert_eq!((of_host.len(), &of_host[100..]), (102, &["journal", "ssh"].map(String::from)[..]));
    assert_eq!(services(&bed, r#"{host="b"}"#).await, ["job-1999"]);
    assert_eq!(bed.lines(r#"{host="a"} | __search__="service=job-1999""#, NOW - DAY, NOW).await, ["done"]);
}

#[tokio::test]
async fn a_retention_rule_applies_to_a_service_and_one_with_a_former_name_shortens_nothing() {
    for (selector, period, kept, outdated, unmatched) in [
        (r#"{service_name="ssh"}"#, "365d", &["ssh 20", "ssh 60", "web 20"][..], 0, 0),
        (r#"{service_name="ssh"}"#, "7d", &["web 20"], 0, 0),
        (r#"{service_name="journal"}"#, "365d", &["ssh 20", "ssh 60", "web 20", "web 60"], 1, 0),
        (r#"{service_name!="journal"}"#, "7d", &["ssh 20", "web 20"], 1, 0),
        (r#"{service_name="sshd"}"#, "365d", &["ssh 20", "web 20"], 0, 1),
    ] {
        let bed = Testbed::new(NOW, &[]).await;
        for days in [60, 20] {
            let entries =
                [("ssh.service", &*format!("ssh {days}")), ("web.service", &*format!("web {days}"))];
            journal(&bed, "a", NOW - days * DAY, &entries).await;
        }
        journal(&bed, "a", NOW, &[("ssh.service", "today")]).await;
        bed.flush().await;

        let rules = format!("[{{selector = '{selector}', period = '{period}'}}]");
        let flags = [
            ("limits.retention_period", "30d"),
            ("limits.retention_stream", &rules),
            ("limits.max_query_length", "100d"),
        ];
        let bed = Testbed::open(
            bed.stop().await.0,
            NOW,
            flags.map(|(name, value)| (name.into(), value.into())).into(),
        )
        .await;

        bed.node.compactor.compact().await.unwrap();
        bed.node.compactor.expire().await.unwrap();

        let mut lines = bed.lines(r#"{job="journal"}"#, NOW - 90 * DAY, NOW - DAY).await;
        lines.sort();
        assert_eq!(lines, kept, "{rules}");
        assert_eq!(
            (findings(&bed, "outdated_selector").await, findings(&bed, "unmatched_selector").await),
            (outdated, unmatched),
            "{rules}"
        );
    }
}

#[tokio::test]
async fn a_former_name_still_denies_access_and_allows_a_push() {
    let bed = Testbed::new(NOW, &[]).await;
    let push = json!({"streams": [{"stream": {"job": "journal", "unit": "ssh.service"}, "values": [[NOW.to_string(), "a"]]}]});
    assert_eq!(
        limited(&bed, &[r#"{service_name="journal"}"#], ("POST", "/loki/api/v1/push"), Some(push)).await.0,
        204
    );
    bed.push(&[(&[("app", "shop")], NOW, "b".into(), Vec::new())]).await;

    assert_eq!(services(&bed, r#"{service_name="ssh"}"#).await, ["ssh"]);
    for selector in [r#"{service_name!="journal"}"#, r#"{service_name!~"j.*"}"#] {
        assert_eq!(services(&bed, selector).await, ["shop"], "{selector}");

        let rule = json!({"alert": "A", "expr": r#"count_over_time({service_name="ssh"} [5m]) > 0"#});
        assert_eq!(
            limited(&bed, &[selector], ("POST", "/alerts/rules?namespace=a&group=b"), Some(rule)).await.0,
            403
        );
    }
}

#[tokio::test]
async fn a_user_of_some_services_can_save_a_plain_search_as_a_rule_and_mute_their_errors() {
    let bed = Testbed::new(NOW, &[]).await;
    let [ssh, web] = [r#"{service_name="ssh"}"#, r#"{service_name="web"}"#];

    for (group, selectors, saved) in
        [("one", &[ssh][..], ssh), ("two", &[ssh, web], r#"{service_name=~"ssh|web"}"#)]
    {
        let rule = json!({"alert": "A", "expr": r#"sum(count_over_time({service_name=~".+"} | __search__="failed" [5m])) > 0"#});
        let uri = format!("/alerts/rules?namespace=a&group={group}");
        assert_eq!(limited(&bed, selectors, ("POST", &uri), Some(rule)).await, (204, String::new()));

        let (_, text) = limited(&bed, selectors, ("GET", "/alerts/rules"), None).await;
        assert!(text.contains(json!(saved).to_string().trim_matches('"')), "{text}");
    }

    for (name, service, status) in [("NewError", "ssh", 200), ("NewError", "web", 403), ("Other", "ssh", 403)]
    {
        let matchers = [("alertname", name), ("service", service)]
            .map(|(name, value)| json!({"name": name, "value": value, "isRegex": false}));
        let silence = json!({
            "matchers": matchers, "createdBy": "a", "comment": "b",
            "startsAt": "2023-11-14T00:00:00Z", "endsAt": "2023-11-16T00:00:00Z",
        });

        assert_eq!(
            limited(&bed, &[ssh], ("POST", "/alertmanager/api/v2/silences"), Some(silence)).await.0,
            status,
            "{name} {service}"
        );
    }
}
