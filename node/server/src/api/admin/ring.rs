//! `GET /ring`: the nodes of the cluster with their share of the ring and their load, as JSON or HTML.

use std::fmt::Write;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Response};
use grapevine_base::config::Config;
use grapevine_base::runtime::env::Env;
use grapevine_cluster::Cluster;
use grapevine_cluster::reporting::report::{MemberReport, Report};
use grapevine_cluster::reporting::status::{Holds, Transfer, statuses};
use grapevine_cluster::rotation::{Exclusions, RotationError};
use grapevine_gossip::ring::NodeId;
use serde_json::json;

use super::balance::RingReport;
use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;
use crate::api::codec::params::Params;
use crate::api::codec::respond;
use crate::api::read::legacy;
use crate::node::Node;

/// Loki's message when memberlist is not in use. Some tools match on it.
const NO_MEMBERLIST: &str = "This instance doesn't use memberlist.";

/// The response of a standalone node.
const ALONE: &str = "this node is standalone and not part of a cluster; see `grapevine cluster --help`\n";

/// The style sheet of the ring page. It follows the reader's light or dark preference without scripts.
const STYLE: &str = "
:root { color-scheme: light dark; --line: #d5d8dc; --soft: #667; --bad: #b3261e; --bar: #7a4fbf; }
@media (prefers-color-scheme: dark) { :root { --line: #3a3f46; --soft: #9aa; --bad: #ff8a80; --bar: #b79cf0; } }
body { font: 15px/1.45 system-ui, sans-serif; margin: 2rem auto; max-width: 76rem; padding: 0 1rem; }
h1 { font-size: 1.3rem; margin: 0 0 .2rem; } p { margin: .2rem 0 1rem; } .soft { color: var(--soft); }
.scroll { overflow-x: auto; } table { border-collapse: collapse; width: 100%; }
th, td { padding: .4rem .7rem .4rem 0; border-bottom: 1px solid var(--line); text-align: left; white-space: nowrap; }
th { font-weight: 600; color: var(--soft); } td.n, th.n { text-align: right; font-variant-numeric: tabular-nums; }
.bad { color: var(--bad); font-weight: 600; } code { font: .92em ui-monospace, monospace; }
.bar { display: inline-block; width: 5rem; height: .5rem; border: 1px solid var(--line); border-radius: 3px; }
.bar i { display: block; height: 100%; background: var(--bar); border-radius: 2px; }
";

/// `GET /ring`. With `streams=true`, the nodes also look for streams that unbalance their disks.
pub(crate) async fn with_storage(
    State(node): State<Arc<Node>>,
    State(config): State<Arc<Config>>,
    uri: Uri,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let Some(cluster) = &node.cluster else {
        let holds: Arc<dyn Holds> = node.clone();
        return ring(State(None), State(holds), State(config), State(node.env.clone()), uri, headers, params)
            .await;
    };
    let report = Box::pin(RingReport::collect(&node, cluster, params.get("streams") == Some("true"))).await;
    if wants_html(&headers, &params) {
        let notices = report.storage.iter().flat_map(|storage| &storage.notices);
        let notices = notices.fold(String::new(), |html, notice| html + "<p>" + &escaped(notice) + "</p>");
        let html = page(&report.ring).replace("</body>", &(notices + "</body>"));
        return Ok(([(header::VARY, "Accept")], Html(html)).into_response());
    }
    Ok(respond::json(&node.env.exec, &headers, &report).await)
}

fn wants_html(headers: &HeaderMap, params: &Params) -> bool {
    text(headers, header::ACCEPT.as_str()).is_some_and(|kinds| kinds.contains("text/html"))
        && params.get("format") != Some("json")
}

/// `GET /ring` without the field `storage`.
pub async fn ring(
    State(cluster): State<Option<Arc<Cluster>>>,
    State(node): State<Arc<dyn Holds>>,
    State(config): State<Arc<Config>>,
    State(env): State<Env>,
    uri: Uri,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let Some(cluster) = cluster else {
        return match params.get("format") {
            // `format=json` is Grapevine's own parameter, so the response need not imitate Loki.
            Some("json") => Err(ApiError::new(StatusCode::NOT_FOUND, ALONE)),
            _ => Ok(alone(&env, &config.server.http_listen, &uri, &headers).await),
        };
    };
    let statuses = statuses(&*node, &cluster).await;
    let report = Report::new(&cluster, &cluster.view(), &statuses);
    if wants_html(&headers, &params) {
        return Ok(([(header::VARY, "Accept")], Html(page(&report))).into_response());
    }
    Ok(respond::json(&env.exec, &headers, &report).await)
}

/// A ring with a single node, in Loki's formats.
async fn alone(env: &Env, address: &str, uri: &Uri, headers: &HeaderMap) -> Response {
    if uri.path().ends_with("/memberlist") {
        return ([(header::CONTENT_TYPE, "text/plain")], NO_MEMBERLIST).into_response();
    }
    if text(headers, header::ACCEPT.as_str()).is_some_and(|kinds| kinds.contains("application/json")) {
        let now = legacy::time(env.clock.now());
        let shard = json!({
            "id": address, "state": "ACTIVE", "address": address, "timestamp": now, "registered_timestamp": now,
            "zone": "", "tokens": [],
        });
        return respond::json(&env.exec, headers, &json!({"shards": [shard], "now": now})).await;
    }
    let title = "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><title>Ring</title><style>";
    Html(format!("{title}{STYLE}</style></head><body><p>{}</p></body></html>\n", escaped(ALONE)))
        .into_response()
}

fn page(report: &Report) -> String {
    let live = report.members.iter().filter(|member| member.live).count();
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><link rel=\"icon\" href=\"data:,\"><title>Ring \
         {cluster}</title><style>{STYLE}</style></head><body><h1>Ring of \
         cluster <code>{cluster}</code></h1><p class=\"soft\">As seen by <code>{node}</code>: {live} of {all} nodes \
         live, replication factor {rf}, write quorum {acks}, ring <code>{hash}</code>.</p>",
        cluster = escaped(&report.cluster),
        node = escaped(&report.node),
        all = report.members.len() + report.missing_nodes.len(),
        rf = report.replication_factor,
        acks = report.write_acks,
        hash = escaped(&report.ring_hash),
    );
    page.extend(report.missing_notices().map(|notice| format!("<p class=\"bad\">{}</p>", escaped(&notice))));
    for other in &report.disagreements {
        let (name, hash) = (escaped(&other.name), escaped(&other.ring_hash));
        // Writing to a string cannot fail, here or below.
        let _ = write!(
            page,
            "<p class=\"bad\">{name} sees a different ring, <code>{hash}</code>. If this persists, it cannot \
             reach some of the nodes.</p>"
        );
    }
    page.push_str(
        "<div class=\"scroll\"><table><thead><tr><th>Node<th>State<th>Zone<th class=\"n\">Weight<th>Owns\
         <th class=\"n\">Primary<th class=\"n\">In memory<th class=\"n\">Packs<th class=\"n\">Disk<th>Moving\
         <th>Address<th>Build</tr></thead><tbody>",
    );
    report.members.iter().for_each(|member| row(&mut page, member));
    page.push_str("</tbody></table></div></body></html>\n");
    page
}

fn row(page: &mut String, member: &MemberReport) {
    let state = match member.live {
        true => escaped(&member.state),
        false => format!("<span class=\"bad\">{}, unreachable</span>", escaped(&member.state)),
    };
    let transfer = member.load.as_ref().map(|load| transfer_text(&load.transfer)).unwrap_or_default();
    let [memory, packs, disk] = match (&member.load, &member.error) {
        (Some(load), _) => [
            format!("{} in {} streams", size(load.head_bytes), load.head_streams),
            format!("{} in {}", size(load.pack_bytes), load.packs),
            format!("{}&nbsp;% of {}", 100 * load.disk_used / load.disk_total.max(1), size(load.disk_total)),
        ],
        (None, Some(error)) => [
            format!("<span class=\"bad\" title=\"{}\">no response</span>", escaped(error)),
            "–".into(),
            "–".into(),
        ],
        (None, None) => ["–".into(), "–".into(), "–".into()],
    };
    let zone = if member.zone.is_empty() { "–".to_owned() } else { escaped(&member.zone) };
    let _ = write!(
        page,
        "<tr><td><code>{name}</code><td>{state}<td>{zone}<td class=\"n\">{weight}<td><span class=\"bar\"><i \
         style=\"width:{owned:.0}%\"></i></span> {owned:.1}&nbsp;% <span class=\"soft\">target {fair:.1}</span>\
         <td class=\"n\">{primary:.1}&nbsp;%<td class=\"n\">{memory}<td class=\"n\">{packs}<td class=\"n\">{disk}\
         <td>{transfer}<td><code>{address}</code><td>{build}</tr>",
        name = escaped(&member.name),
        weight = member.weight,
        owned = 100.0 * member.owned,
        fair = 100.0 * member.fair,
        primary = 100.0 * member.primary,
        address = escaped(&member.address),
        build = escaped(&member.build),
    );
}

/// Describes a node's data transfer in progress, or returns an empty string if there is none.
pub fn transfer_text(transfer: &Transfer) -> String {
    let Transfer { learnt, to_learn, lacking, bytes } = transfer;
    let left = to_learn.saturating_sub(*learnt);
    match (transfer.is_done(), lacking) {
        (true, _) => String::new(),
        (false, 0) => format!("{left} days to sync, {} moved", size(*bytes)),
        (false, _) if left == 0 => format!("{lacking} pushes to send, {} moved", size(*bytes)),
        (false, _) => format!("{left} days to sync, {lacking} pushes to send, {} moved", size(*bytes)),
    }
}

/// Formats a byte count with at most three digits.
pub fn size(bytes: u64) -> String {
    let mut rest = bytes as f64;
    let mut units = ["B", "KB", "MB", "GB", "TB", "PB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    while rest >= 999.5
        && let Some(next) = units.next()
    {
        rest /= 1024.0;
        unit = next;
    }
    let digits = usize::from(unit != "B" && rest < 9.95);
    format!("{rest:.digits$} {unit}")
}

/// Escapes text for HTML. What nodes report about themselves is not trusted.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            other => out.push(other),
        }
    }
    out
}

/// `POST /ring/forget/{name}`: stops reporting a node that was forgotten and will not return.
pub(crate) async fn forget(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let cluster = node.cluster.as_ref().ok_or_else(|| ApiError::new(StatusCode::CONFLICT, ALONE))?;
    let name = node_name(&name)?;
    if cluster.view().peer(&name).is_some() || cluster.unheard().contains(&name) {
        let text = format!(
            "node `{name}` is still in the ring; it drops out after `cluster.forget_after` of downtime\n"
        );
        return Err(ApiError::new(StatusCode::CONFLICT, text));
    }
    let dismissed = cluster.dismiss(&name).await;
    node.checkup().report_forgotten(cluster);
    match dismissed.map_err(|error| ApiError::internal(format!("{error:#}\n")))? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(ApiError::new(StatusCode::NOT_FOUND, format!("no forgotten node is named `{name}`\n"))),
    }
}

/// `POST /ring/rotate-key`: replaces the cluster key. The response does not contain it.
pub(crate) async fn rotate_key(State(node): State<Arc<Node>>, params: Params) -> Result<Response, ApiError> {
    rotate(&node, None, &params).await
}

/// `POST /ring/revoke/{name}`: replaces the cluster key without a node, and removes that node from the ring.
pub(crate) async fn revoke(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, ApiError> {
    rotate(&node, Some(node_name(&name)?), &params).await
}

async fn rotate(node: &Node, revoke: Option<NodeId>, params: &Params) -> Result<Response, ApiError> {
    let cluster = node.cluster.clone().ok_or_else(|| ApiError::new(StatusCode::CONFLICT, ALONE))?;
    let without = params.all("without").map(node_name).collect::<Result<_, ApiError>>()?;
    // The rotation continues if the client disconnects.
    let task = tokio::spawn(async move { cluster.rotate_key(&Exclusions { revoke, without }).await });
    let result = task.await.map_err(|error| ApiError::internal(format!("{error}\n")))?;
    let rotation = result.map_err(|error| {
        let status = match error {
            RotationError::Rejected(_) => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        ApiError::new(status, format!("{error}\n"))
    })?;
    Ok(respond::json(&node.env.exec, &HeaderMap::new(), &rotation).await)
}

fn node_name(name: &str) -> Result<NodeId, ApiError> {
    NodeId::new(name).map_err(|error| ApiError::bad(format!("invalid node name: {error}\n")))
}

#[cfg(test)]
mod tests {
    use grapevine_cluster::reporting::report::{Disagreement, MemberReport, Report};

    use super::{page, size};

    fn report() -> Report {
        let member = MemberReport {
            name: "a".into(),
            state: "active".into(),
            live: false,
            zone: String::new(),
            weight: 100,
            address: "127.0.0.1:1".into(),
            incarnation: 1,
            build: "<script>alert('x')</script>".into(),
            tokens: 64,
            owned: 0.5,
            fair: 0.5,
            primary: 0.25,
            load: None,
            error: Some("\"quoted\"".into()),
        };
        Report {
            cluster: "c".into(),
            node: "a".into(),
            replication_factor: 3,
            write_acks: 2,
            ring_hash: "0".into(),
            members: vec![member],
            missing_nodes: Vec::new(),
            disagreements: vec![Disagreement { name: "b".into(), ring_hash: "1".into() }],
        }
    }

    #[test]
    fn the_ring_page_lists_nodes_and_escapes_html() {
        let page = page(&report());
        assert!(page.contains("&lt;script&gt;alert(&#39;x&#39;)") && !page.contains("<script"), "{page}");
        assert!(page.contains("title=\"&quot;quoted&quot;\""), "{page}");
        for part in ["b sees a different ring", "active, unreachable", "50.0&nbsp;%", "0 of 1 nodes"] {
            assert!(page.contains(part), "`{part}` is missing: {page}");
        }
    }

    #[test]
    fn sizes_have_three_digits_at_most() {
        for (bytes, shown) in [
            (0, "0 B"),
            (999, "999 B"),
            (1_000, "1.0 KB"),
            (1 << 20, "1.0 MB"),
            (10 << 20, "10 MB"),
            (1_023 << 20, "1.0 GB"),
            (u64::MAX, "16384 PB"),
        ] {
            assert_eq!(size(bytes), shown);
        }
    }
}
