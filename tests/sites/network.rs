//! Links over HTTPS, through proxies and from behind a firewall.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::Instant;

use super::lines::{ALL, COPIES, complete, push, wait_for_lines};
use super::setup::{LINK_DOWN, assert_fails, invite, node, start_site, wait_for_state, with_admin};
use crate::docs::examples::commands;
use crate::harness::cluster::printed;
use crate::harness::net::{HUB, Net, address};
use crate::harness::node::Node;
use crate::harness::proxies::{nginx, tinyproxy};
use crate::harness::{DEADLINE, until};

const FORWARD_ERRORS: &str = r#"['{app="pos"} |= "error"']"#;

#[test]
fn a_site_connects_through_tinyproxy_and_nginx() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").start();
    let documented = commands("sites", "proxy_pass").replace("127.0.0.1:3100", hub.address());
    let locations = format!("{documented} location /no-upgrade/ {{ proxy_pass {}/; }}", hub.url());
    let Some((_nginx, port)) = nginx(dir.path(), &locations) else { return };
    let Some((proxy, proxy_port)) = tinyproxy(dir.path()) else { return };
    let proxy_url = format!("http://site:secret@127.0.0.1:{proxy_port}");
    let (url, ca_file) = (format!("--url=https://127.0.0.1:{port}"), dir.path().join("ca.pem"));
    let trust = format!("--trust={}", ca_file.display());

    let serve = node(dir.path(), "a").set("site.proxy", &proxy_url).set("site.forward", FORWARD_ERRORS);
    let a = serve.listing(LINK_DOWN).start();
    let join = |flags: &[&str]| a.run(&["site", "join", &invite(&hub, "a", flags)]);
    assert_fails(&join(&[&url]), 3, "certificate is not trusted");
    assert_fails(&join(&[&format!("{url}/no-upgrade"), &trust]), 3, "`Upgrade`");
    printed(&join(&[&url, &trust]));

    let serve = node(dir.path(), "b").set("site.join", &invite(&hub, "b", &[&url])).listing(LINK_DOWN);
    let serve = serve.set("site.ca_file", ca_file.to_str().unwrap()).variable("NO_PROXY", "example.net");
    serve.clone().variable("HTTPS_PROXY", &proxy_url.replace("secret", "wrong")).start().says("password");
    let b = start_site(&hub, "b", &serve.variable("HTTPS_PROXY", &proxy_url));

    push(&a, "pos", "error");
    push(&b, "pos", "info");
    wait_for_lines(&hub, COPIES, 1);
    assert_eq!(complete(&hub, ALL), ["a: error", "b: info"]);
    let tunnel = format!("CONNECT 127.0.0.1:{port}");
    until("the proxy's log", || proxy.said().into_iter().find(|line| line.contains(&tunnel)));
    drop(proxy);
    wait_for_state(&hub, "a", "offline");
    wait_for_state(&hub, "b", "offline");
}

/// With `SITE_IDLE_SECONDS`, this test also measures the traffic of the idle link for that long.
#[test]
fn a_site_needs_no_inbound_connections() {
    let (dir, net) = (TempDir::new().unwrap(), Net::new(1));
    let serve = node(dir.path(), "hub").within(net.hub().clone()).at(&format!("{HUB}:443"));
    let (serve, token) = with_admin(serve.with_tls(dir.path()), &dir.path().join("hub-users"));
    let hub_node = serve.start();
    let hub = hub_node.user(&token);
    let serve = node(dir.path(), "shop").within(net.node(1).clone()).at(&format!("{}:3100", address(1)));
    let (serve, token) =
        with_admin(serve.set("site.forward", FORWARD_ERRORS), &dir.path().join("site-users"));
    let site_node = serve.start();
    let site = site_node.user(&token);

    let connect_to_site = |timeout: Duration| {
        let _there = net.hub().enter();
        TcpStream::connect_timeout(&site.address().parse().unwrap(), timeout)
    };
    connect_to_site(DEADLINE).unwrap();
    net.node(1).filter_input("iif lo accept\nct state established accept\ndrop\n");
    assert_eq!(connect_to_site(Duration::from_millis(300)).unwrap_err().kind(), ErrorKind::TimedOut);

    assert_fails(&hub.run(&["site", "invite", "shop", &format!("--url=http://{HUB}")]), 2, "must use HTTPS");
    printed(&site.run(&["site", "join", &invite(&hub, "shop", &[])]));
    push(&site, "pos", "error");
    push(&site, "pos", "info");
    wait_for_lines(&hub, COPIES, 1);
    assert_eq!(complete(&hub, ALL), ["shop: error", "shop: info"]);

    if let Ok(seconds) = std::env::var("SITE_IDLE_SECONDS") {
        let bytes = daily_traffic(&site_node, Duration::from_secs(seconds.parse().unwrap()));
        println!("an idle link transfers {bytes} bytes a day");
        assert!(bytes <= 1_000_000);
        assert_eq!(complete(&hub, ALL).len(), 2);
    }
}

/// The IP traffic of a node's network namespace in both directions during `period`, extrapolated to a day.
fn daily_traffic(node: &Node, period: Duration) -> u64 {
    let ip_bytes = || -> u64 {
        let text = std::fs::read_to_string(format!("/proc/{}/net/netstat", node.pid())).unwrap();
        let rows: Vec<&str> = text.lines().filter(|line| line.starts_with("IpExt:")).collect();
        let counters = rows[0].split(' ').zip(rows[1].split(' '));
        let octets = counters.filter(|(name, _)| ["InOctets", "OutOctets"].contains(name));
        octets.map(|(_, value)| value.parse::<u64>().unwrap()).sum()
    };
    let (before, began) = (ip_bytes(), Instant::now());
    while let Some(rest) = period.checked_sub(began.elapsed()) {
        std::thread::park_timeout(rest);
    }
    (ip_bytes() - before) * 86_400 / period.as_secs()
}
