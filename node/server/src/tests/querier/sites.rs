//! Compares queries across sites with those of one node that has all the lines, and tests sites that misbehave.

use std::sync::Arc;

use grapevine_cluster::rpc::message::encode;
use grapevine_logql::parse::parse_log;
use grapevine_querier::response::diagnostics::QueryDiagnostics;
use grapevine_querier::response::result::Stats;
use grapevine_querier::sites::links::SiteError;
use grapevine_querier::subquery::wire::Frame;
use grapevine_querier::tail::cluster::TailEvent;
use grapevine_querier::view::labels::{at_hub, of_copy};
use grapevine_storage::stream::Labels;
use grapevine_storage::testdata::Random;
use serde_json::{Value as Json, json};

use crate::testbed::sites::{Behavior, TestLinks};
use crate::testbed::{SECOND, Testbed, with_params};

const NOW: i64 = 1_700_000_000 * SECOND;
const START: i64 = NOW - 1_000 * SECOND;
const SITES: [&str; 2] = ["north", "south"];
const RULES: &[&str] = &[r#"{app="pos"}"#, r#"{site="inner"} |= "error""#];
const ALL: &str = r#"{app=~".+"}"#;
const COUNT: &str = "sum by (site) (count_over_time(ALL[100s]))";

const QUERIES: &[&str] = &[
    "ALL",
    r#"{site="north"} |= "error""#,
    r#"{site=~"s.*", exported_site!="inner"} | logfmt"#,
    r#"{exported_site="inner"} | site="south""#,
    r#"ALL | exported_site="inner""#,
    r#"ALL | site_extracted="metadata""#,
    r#"ALL | __any__="north""#,
    r#"ALL | __search__="site:north""#,
    r#"ALL | logfmt site="took" | regexp "(?P<site>\\w+)" | pattern "<site> <_>""#,
    r#"ALL | drop site | logfmt"#,
    r#"ALL | label_format site="{{.app}}""#,
    r#"ALL | keep app | line_format "same""#,
    COUNT,
    r#"sum by (site, detected_level) (count_over_time(ALL | __search__="took:[2 TO 50] || site:north" [100s]))"#,
    r#"sum by (site, took) (count_over_time(ALL | drop site | __fields__="*" [100s]))"#,
    "count_over_time(ALL[300s])",
    r#"sum(count_over_time(ALL |= "error" [100s])) / sum(count_over_time(ALL[100s]))"#,
    "avg_over_time(ALL | logfmt | unwrap took [200s]) by (app)",
    "quantile_over_time(0.9, ALL | logfmt | unwrap took [200s]) by ()",
    "last_over_time(ALL | logfmt | unwrap took [200s]) by (app)",
    "topk(2, sum by (site, app) (sum_over_time(ALL | logfmt | unwrap took [500s])))",
    "sum by (site, site_extracted) (count_over_time(ALL | logfmt [100s]))",
    r#"absent_over_time({site="inner"}[100s])"#,
];

#[derive(Clone)]
struct Line {
    labels: Labels,
    second: i64,
    text: String,
}

impl Line {
    fn is_forwarded(&self) -> bool {
        self.labels.get("app") == Some("pos")
            || self.labels.get("site").is_some() && self.text.contains("error")
    }
}

/// Lines of three streams. Many share their timestamp.
fn lines(seed: u64) -> Vec<Line> {
    let streams: [&[(&str, &str)]; 3] =
        [&[("app", "pos")], &[("app", "web")], &[("app", "web"), ("site", "inner")]];
    let mut random = Random(seed);
    let line = |n: usize| Line {
        labels: Labels::of_borrowed(streams[n % 3].to_vec()),
        second: random.below(200) as i64 * 5,
        text: format!("level={} took={n} site=field", ["error", "info"][random.below(2) as usize]),
    };
    (0..240).map(line).collect()
}

async fn push<'a>(
    bed: &Testbed,
    lines: impl IntoIterator<Item = &'a Line>,
    relabel: impl Fn(&Labels) -> Labels,
) {
    let lines: Vec<_> = lines.into_iter().map(|line| (relabel(&line.labels), line)).collect();
    let labels: Vec<Vec<_>> = lines.iter().map(|(labels, _)| labels.iter().collect()).collect();
    let mut entries = Vec::new();
    for (labels, (_, line)) in labels.iter().zip(&lines) {
        let metadata = (line.second % 50 == 0).then(|| ("site".to_owned(), "metadata".to_owned()));
        entries.push((
            &labels[..],
            START + line.second * SECOND,
            line.text.clone(),
            Vec::from_iter(metadata),
        ));
    }
    bed.push(&entries).await;
}

async fn run_query_with(bed: &Testbed, route: &str, query: &str, headers: &[(&str, &str)]) -> Json {
    let (query, start, end) = (query.replace("ALL", ALL), START.to_string(), NOW.to_string());
    let params = [
        ("query", &*query),
        ("match[]", &query),
        ("start", &start),
        ("end", &end),
        ("step", "100"),
        ("limit", "300"),
    ];
    let (status, body) =
        bed.call_with("GET", &with_params(&format!("/loki/api/v1/{route}"), &params), headers, None).await;
    assert!(status.is_success(), "{route} {query}: {body}");
    let mut body: Json = serde_json::from_str(&body).unwrap();
    if let Some(result) = body["data"].get("result").cloned() {
        body["data"] = result;
    }
    body
}

async fn run_query(bed: &Testbed, route: &str, query: &str) -> Json {
    run_query_with(bed, route, query, &[]).await
}

struct Fleet {
    hub: Testbed,
    links: Arc<TestLinks>,
    sites: Vec<Testbed>,
    /// One node with every line that is at a site or at the hub.
    whole: Testbed,
}

impl Fleet {
    async fn new(is_at_site: fn(&Line) -> bool, is_at_hub: fn(&Line) -> bool) -> Self {
        let (hub, whole) = (Testbed::new(NOW, &[]).await, Testbed::new(NOW, &[]).await);
        let (links, mut sites) = (TestLinks::of(&hub), Vec::new());
        for (seed, name) in (1..).zip(SITES) {
            let (site, lines) = (Testbed::new(NOW, &[]).await, lines(seed));
            push(&site, lines.iter().filter(|line| is_at_site(line)), Labels::clone).await;
            push(&hub, lines.iter().filter(|line| is_at_hub(line)), |labels| of_copy(labels, name)).await;
            push(&whole, lines.iter().filter(|line| is_at_site(line) || is_at_hub(line)), |labels| {
                at_hub(labels, name)
            })
            .await;
            links.set(name, Behavior::Serves(site.node.clone(), name, RULES));
            sites.push(site);
        }
        // The hub's own stream has a `site` label, but is no copy.
        for bed in [&hub, &whole] {
            push(bed, &lines(9)[..20], |_| Labels::new([("app", "hq"), ("site", "north")])).await;
        }
        Fleet { hub, links, sites, whole }
    }

    async fn assert_same(&self, route: &str, query: &str) {
        assert_eq!(
            run_query(&self.hub, route, query).await,
            run_query(&self.whole, route, query).await,
            "{route} {query}"
        );
    }

    /// Compares all queries, on heads and then on packs.
    async fn assert_all_same(&self) {
        for _ in 0..2 {
            for query in QUERIES {
                // The site's own queries must not leave results with its own labels in the caches.
                run_query(&self.sites[0], "query_range", query).await;
                self.assert_same("query_range", query).await;
            }
            for route in
                ["labels", "series", "label/site/values", "label/exported_site/values", "label/app/values"]
            {
                for selector in [ALL, r#"{site="south"}"#, r#"{app="none"}"#] {
                    self.assert_same(route, selector).await;
                }
            }
            for bed in self.sites.iter().chain([&self.hub]) {
                bed.flush().await;
            }
        }
    }
}

#[tokio::test]
async fn forwarded_lines_count_once_however_far_forwarding_has_come() {
    let fleet =
        Fleet::new(|_| true, |line| line.is_forwarded() && line.second < 700 && line.second % 35 != 0).await;
    fleet.assert_all_same().await;
    for route in ["index/volume", "index/stats"] {
        fleet.assert_same(route, r#"{site=~".+"}"#).await;
    }
}

#[tokio::test]
async fn copies_count_where_the_site_has_lost_its_lines() {
    // One stream has expired earlier than the others, and a restore has left a hole in all.
    let is_kept = |line: &Line| {
        line.second > if line.labels.get("app") == Some("pos") { 333 } else { 111 }
            && !(612..687).contains(&line.second)
    };
    Fleet::new(is_kept, Line::is_forwarded).await.assert_all_same().await;
}

#[tokio::test]
async fn a_backlog_does_not_hide_that_a_site_was_reinstalled() {
    let is_at_hub =
        |line: &Line| line.is_forwarded() && (line.second < 200 || line.labels.get("site").is_some());
    let fleet = Fleet::new(|line| line.second >= 200, is_at_hub).await;
    // With such a long window, all lines are in one bucket.
    fleet.assert_same("query", "sum by (site, app) (count_over_time(ALL[7d]))").await;
}

#[tokio::test]
async fn scattered_losses_are_counted_exactly_or_cause_a_warning() {
    let (hub, site) = (Testbed::new(NOW, &[]).await, Testbed::new(NOW, &[]).await);
    TestLinks::of(&hub).set("north", Behavior::Serves(site.node.clone(), "north", RULES));
    let line =
        |n: i64| Line { labels: Labels::new([("app", "pos")]), second: 1_000 - n, text: n.to_string() };
    let lines: Vec<Line> = (0..3_000).map(line).collect();
    push(&hub, &lines, |labels| of_copy(labels, "north")).await;
    push(&site, lines.iter().step_by(2), Labels::clone).await;
    let few = run_query(&hub, "query", "sum(count_over_time(ALL[2000s]))").await;
    assert_eq!((&few["data"][0]["value"][1], &few["warnings"]), (&json!("2000"), &Json::Null));
    let many = run_query(&hub, "query", "sum(count_over_time(ALL[3000s]))").await;
    assert!(many["warnings"][0].as_str().unwrap().contains("some of them are not counted"), "{many}");
}

#[tokio::test]
async fn a_lost_line_and_a_late_one_do_not_cancel_out() {
    let (hub, site) = (Testbed::new(NOW, &[]).await, Testbed::new(NOW, &[]).await);
    TestLinks::of(&hub).set("north", Behavior::Serves(site.node.clone(), "north", RULES));
    let line = |second: i64| Line { labels: Labels::new([("app", "pos")]), second, text: "paid".into() };
    push(&hub, &[line(20)], |labels| of_copy(labels, "north")).await;
    push(&site, &[line(10)], Labels::clone).await;
    assert_eq!(
        run_query(&hub, "query", "sum(count_over_time(ALL[1000s]))").await["data"][0]["value"][1],
        "2"
    );
}

#[tokio::test]
async fn copies_from_an_earlier_rule_count_once() {
    Fleet::new(|line| line.second > 200, |line| line.second < 500).await.assert_all_same().await;
}

#[tokio::test]
async fn a_delete_request_at_a_site_sees_the_labels_that_the_site_stores() {
    let fleet = Fleet::new(|_| true, |line| line.labels.get("app") == Some("pos")).await;
    let query = r#"{site="north", exported_site="inner"}"#;
    assert_ne!(run_query(&fleet.hub, "query_range", query).await["data"], json!([]));
    fleet.sites[0].node.deletes.create("fake", r#"{app="web"} | site="inner""#, 0, NOW).await.unwrap();
    assert_eq!(run_query(&fleet.hub, "query_range", query).await["data"], json!([]));
}

#[tokio::test]
async fn every_absent_site_is_reported_and_queried_once_and_its_copies_are_used() {
    let fleet = Fleet::new(|_| true, |_| true).await;
    fleet.links.set("north", Behavior::Fails(SiteError::Silent));
    (10..40).for_each(|n| fleet.links.set(&format!("ship-{n}"), Behavior::Fails(SiteError::Offline)));
    for query in ["ALL", "sum(bytes_over_time(ALL[100s])) / sum(count_over_time(ALL[100s]))"] {
        fleet.links.calls.lock().unwrap().clear();
        let found = run_query(&fleet.hub, "query_range", query).await;
        assert_eq!(found["data"], run_query(&fleet.whole, "query_range", query).await["data"]);
        assert_eq!(found["warnings"].as_array().unwrap().len(), 31);
        assert_eq!(
            found["warnings"][0],
            "site `north` is not responding (last seen 2020-09-13T12:26:40Z); results are missing the lines \
             that it has not forwarded"
        );
        assert_eq!(fleet.links.calls.lock().unwrap().iter().filter(|site| *site == "north").count(), 1);
    }
    let legacy = fleet.hub.get("/api/prom/query", &[("query", ALL)]).await;
    assert_eq!(legacy["warnings"].as_array().unwrap().len(), 31);
}

#[tokio::test]
async fn selectors_and_policies_decide_which_sites_are_queried() {
    let fleet = Fleet::new(|_| true, Line::is_forwarded).await;
    let policy = [("X-Prom-Label-Policy", r#"fake:{site="south"%2Cexported_site=""}"#)];
    for query in ["ALL", COUNT] {
        assert_eq!(
            run_query_with(&fleet.hub, "query_range", query, &policy).await,
            run_query_with(&fleet.whole, "query_range", query, &policy).await
        );
    }
    fleet.assert_same("query_range", r#"{app="web", site!="north"}"#).await;
    let copies = run_query(&fleet.hub, "query_range", r#"{app="pos", __forwarded__="true"}"#).await;
    assert_eq!(copies, run_query(&fleet.whole, "query_range", r#"{app="pos"}"#).await);
    assert!(fleet.links.calls.lock().unwrap().iter().all(|site| site == "south"));
}

#[tokio::test]
async fn a_query_of_several_tenants_labels_the_streams_of_each() {
    let flags = [("tenancy", "header")];
    let (hub, site, whole) =
        (Testbed::new(NOW, &flags).await, Testbed::new(NOW, &flags).await, Testbed::new(NOW, &flags).await);
    TestLinks::of(&hub).connect("north", &site);
    let copy = json!({"app": "a", "site": "north", "__forwarded__": "true"});
    for (bed, labels) in
        [(&site, json!({"app": "a"})), (&hub, copy), (&whole, json!({"app": "a", "site": "north"}))]
    {
        for tenant in ["one", "two"] {
            let body = json!({"streams": [{"stream": labels, "values": [[(NOW - 1).to_string(), tenant]]}]});
            assert!(
                bed.call_with("POST", "/loki/api/v1/push", &[("X-Scope-OrgID", tenant)], Some(body))
                    .await
                    .0
                    .is_success()
            );
        }
    }
    let both = [("X-Scope-OrgID", "one|two")];
    for query in ["ALL", "count_over_time(ALL[100s])", r#"{app="a", __tenant_id__="two"}"#] {
        assert_eq!(
            run_query_with(&hub, "query_range", query, &both).await,
            run_query_with(&whole, "query_range", query, &both).await
        );
    }
}

#[tokio::test]
async fn a_site_that_lies_or_floods_adds_a_warning_and_nothing_else() {
    let fleet = Fleet::new(|_| true, Line::is_forwarded).await;
    let notes =
        QueryDiagnostics { stats: Stats { lines: u64::MAX, ..Stats::default() }, ..Default::default() };
    for (behavior, reason) in [
        (Behavior::Serves(fleet.sites[0].node.clone(), "south", &[]), "does not name this site"),
        (Behavior::Repeats(encode(&Frame::<()>::Diagnostics(notes.into_sent())).unwrap()), "needs more than"),
        (Behavior::Fails(SiteError::Failed("\x1b[2J".repeat(9_999))), " [2J [2J"),
    ] {
        fleet.links.set("evil", behavior);
        let of_sites = r#"{site=~".+"}"#;
        for (route, query) in [
            ("query_range", ALL),
            ("query", COUNT),
            ("series", ALL),
            ("label/site/values", ALL),
            ("index/volume", of_sites),
        ] {
            let found = run_query(&fleet.hub, route, query).await;
            assert_eq!(found["data"], run_query(&fleet.whole, route, query).await["data"], "{route}");
            let warning = found["warnings"][0].as_str().unwrap();
            assert!(
                warning.starts_with("site `evil` failed") && warning.contains(reason) && warning.len() < 1000,
                "{warning}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_site_that_never_finishes_leaves_time_for_a_partial_result() {
    let hub = Testbed::new(NOW, &[]).await;
    TestLinks::of(&hub).set("slow", Behavior::Hangs);
    push(&hub, &lines(1), |labels| of_copy(labels, "slow")).await;
    let found = run_query(&hub, "query_range", COUNT).await;
    assert_eq!(found["data"][0]["metric"], json!({"site": "slow"}));
    assert!(
        found["warnings"][0].as_str().unwrap().contains("did not respond within `query_timeout`"),
        "{found}"
    );
}

#[tokio::test]
async fn a_tail_follows_a_site_once_it_connects_and_skips_its_copies() {
    let (hub, site) = (Testbed::new(NOW, &[]).await, Testbed::new(NOW, &[]).await);
    let links = TestLinks::of(&hub);
    links.set("north", Behavior::Fails(SiteError::Offline));
    let log = parse_log(r#"{site="north"} | line_format "{{.site}} {{.app}}""#).unwrap();
    let mut tail =
        hub.node.querier.follow(&"fake".into(), &log, Default::default(), 1, None).await.unwrap().unwrap();
    assert!(tail.take_warnings()[0].to_string().starts_with("site `north` is offline"));
    links.connect("north", &site);
    while !tail.take_warnings().iter().any(|warning| warning.to_string().contains("connected again")) {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    push(&hub, &lines(1)[..1], |labels| of_copy(labels, "north")).await;
    push(&site, &lines(1)[1..2], Labels::clone).await;
    let Some(TailEvent { lines: found, .. }) = tail.next().await else { panic!("the tail has ended") };
    assert_eq!(found.iter().map(|line| &line.line[..]).collect::<Vec<_>>(), [b"north web"]);
}

#[tokio::test]
async fn lost_lines_among_lines_that_are_not_forwarded_cause_a_warning() {
    let (hub, site) = (Testbed::new(NOW, &[]).await, Testbed::new(NOW, &[]).await);
    TestLinks::of(&hub)
        .set("north", Behavior::Serves(site.node.clone(), "north", &[r#"{app="pos"} |= "error""#]));
    let line = |n: i64| Line {
        labels: Labels::new([("app", "pos")]),
        second: 1_000 - n,
        text: if n % 4 == 0 { "error" } else { "fine" }.into(),
    };
    let (errors, others): (Vec<Line>, Vec<Line>) =
        (0..3_000).map(line).partition(|line| line.text == "error");
    push(&hub, &errors, |labels| of_copy(labels, "north")).await;
    push(&site, &others, Labels::clone).await;
    let found = run_query(&hub, "query", "sum(count_over_time(ALL[3000s]))").await;
    assert!(found["warnings"].to_string().contains("not counted"), "{found}");
}

#[tokio::test]
async fn a_hub_rejects_a_delete_request_while_a_site_may_have_the_lines() {
    let (hub, site) = (Testbed::new(NOW, &[]).await, Testbed::new(NOW, &[]).await);
    let links = TestLinks::of(&hub);
    links.connect("north", &site);
    push(&site, &lines(1), Labels::clone).await;
    let delete = async |bed: &Testbed, query: &str| {
        let uri = with_params("/loki/api/v1/delete", &[("query", query), ("start", "1000000000")]);
        bed.call("POST", &uri, None).await.0.as_u16()
    };
    assert_eq!([delete(&hub, ALL).await, delete(&site, ALL).await, delete(&hub, ALL).await], [400, 204, 204]);
    links.set("north", Behavior::Fails(SiteError::Offline));
    assert_eq!([delete(&hub, ALL).await, delete(&hub, r#"{__forwarded__="true"}"#).await], [400, 204]);
}
