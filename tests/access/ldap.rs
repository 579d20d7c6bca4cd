//! Logins against a real OpenLDAP server, with the configuration from the manual.

use std::net::TcpListener;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tempfile::TempDir;

use super::users::{LABELS, grapevine};
use crate::docs::examples::commands;
use crate::harness::http::{Answer, Request};
use crate::harness::node::{NO_AUTHORITIES, Node, Serve};
use crate::harness::slapd::{SERVICE, Slapd};
use crate::harness::tls::certificates;
use crate::harness::until;

const SERVER_FAILED: &str = "failed to use an LDAP server";
const GROUPS: &str = "[groups.READERS]\ntenants = ['*']\npermissions = ['read']\n\
                      [groups.admins]\ntenants = ['*']\npermissions = ['admin']\n";

fn ldaps(port: u16) -> String {
    format!("ldaps://127.0.0.1:{port}")
}

/// A node with the manual's settings for OpenLDAP, and the bearer token of its local administrator.
fn serve(dir: &Path, slapd: &Slapd, urls: &[String]) -> (Serve, String) {
    let (config, users) = (dir.join("grapevine.toml"), dir.join("users.toml").display().to_string());
    std::fs::write(&config, commands("ldap", "inetOrgPerson")).unwrap();
    std::fs::write(&users, GROUPS).unwrap();
    let (_, token, _) =
        grapevine(&["user", "token", "local", "--permission=read,admin", "--file", &users], "");
    let serve = Serve::on(&dir.join("data"))
        .with(format!("--config={}", config.display()))
        .set("http.users", &users)
        .set("ldap.urls", &format!("{urls:?}"))
        .set("ldap.ca_cert", slapd.ca_cert().to_str().unwrap())
        .set("ldap.timeout", "60s")
        .set("ldap.cache_duration", "1h")
        .variable("GRAPEVINE_LDAP_BIND_PASSWORD", SERVICE.1);
    (serve, format!("Bearer {}", token.trim()))
}

fn get(node: &Node, path: &str, authorization: &str) -> Answer {
    node.send(Request::get(path).header("Authorization", authorization)).unwrap()
}

fn basic(credentials: &str) -> String {
    format!("Basic {}", STANDARD.encode(credentials))
}

fn login(node: &Node, credentials: &str) -> Answer {
    get(node, LABELS, &basic(credentials))
}

#[track_caller]
fn assert_logins(node: &Node, status: u16, credentials: &[&str]) {
    for credentials in credentials {
        let answer = login(node, credentials);
        assert_eq!(answer.status, status, "{credentials:?}: {}", answer.text());
    }
}

#[test]
fn a_search_and_a_bind_log_in_a_member_of_a_mapped_group() {
    let (Some(slapd), dir) = (Slapd::start(true), TempDir::new().unwrap()) else { return };
    let (serve, admin) = serve(dir.path(), &slapd, &[ldaps(slapd.tls_port)]);
    let node = serve.set("log.level", "info,ldap3=trace,grapevine::access=trace").start();
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| assert_logins(&node, 200, &["ada:pw-ada"; 2]));
        }
    });
    assert_eq!(slapd.binds("uid=ada"), 1);
    assert_logins(&node, 200, &["o,dd(*):pw-o,dd(*)"]);
    let forbidden = get(&node, "/config", &basic("ADA:pw-ada")).expect(403).text();
    assert!(forbidden.contains("user `ada` does not have the `admin` permission"), "{forbidden}");

    let unmapped = login(&node, "eve:pw-eve").expect(403).text();
    assert!(unmapped.contains("[groups.") && unmapped.contains("cn=Readers,ou=guests,"), "{unmapped}");
    let users = dir.path().join("users.toml");
    let guests = "[groups.'CN=readers, OU=Guests, OU=Groups, DC=corp, DC=example']\n\
                  tenants = ['*']\npermissions = ['read']\n";
    std::fs::write(&users, std::fs::read_to_string(&users).unwrap() + guests).unwrap();
    node.hang_up();
    until("the new group to apply", || (login(&node, "eve:pw-eve").status == 200).then_some(()));
    assert_eq!(slapd.binds("uid=eve"), 1);

    let config = get(&node, "/config", &admin).expect(200).text();
    assert!(config.contains("bind_password = \"<secret>\""), "{config}");
    let log = node.last_words();
    assert!(!log.contains(SERVICE.1) && !log.contains("pw-ada"), "{log}");
}

#[test]
fn wrong_ambiguous_and_local_names_are_rejected() {
    let (Some(slapd), dir) = (Slapd::start(true), TempDir::new().unwrap()) else { return };
    let (serve, _) = serve(dir.path(), &slapd, &[ldaps(slapd.tls_port)]);
    let serve = serve.set("ldap.user_filter", "(|(uid={user})(mail={user}))");
    // Each node gets only a few failed logins, so that none is throttled.
    for rejected in [
        &["ada:", "ada: ", "ada:pw-ada\0", "ada:\0"][..],
        &["ad*:pw-ada", "x)(uid=ada:pw-ada", "twin:pw-twin", "nobody:pw"],
        &["local:pw-local", "LOCAL:pw-local", "local :pw-local", ":pw"],
    ] {
        assert_logins(&serve.start(), 401, rejected);
    }
    assert_eq!(slapd.binds("uid=") + slapd.binds("cn=twin"), 0);
    let node = serve.start();
    assert_logins(&node, 200, &["ada@corp.example:pw-ada"]);
    assert_logins(&node, 401, &["ada:wrong", "local@corp.example:pw-local"]);
}

#[test]
fn a_group_search_over_start_tls_finds_both_kinds_of_groups() {
    let (Some(slapd), dir) = (Slapd::start(true), TempDir::new().unwrap()) else { return };
    let (serve, _) = serve(dir.path(), &slapd, &[format!("ldap://127.0.0.1:{}", slapd.plain_port)]);
    // OpenLDAP does not know Active Directory's matching rule, so that part only has to be well-formed.
    let filter = "(|(member={dn})(memberUid={user})(member:1.2.840.113556.1.4.1941:={dn}))";
    let node = serve.set("ldap.group_filter", filter).start();
    assert_logins(&node, 200, &["ada:pw-ada", "o,dd(*):pw-o,dd(*)"]);
    get(&node, "/config", &basic("ADA:pw-ada")).expect(200);
    assert_logins(&node, 403, &["eve:pw-eve"]);
}

#[test]
fn a_direct_bind_needs_no_service_account_and_still_applies_the_filter() {
    let (Some(slapd), dir) = (Slapd::start(true), TempDir::new().unwrap()) else { return };
    let (serve, _) = serve(dir.path(), &slapd, &[ldaps(slapd.tls_port)]);
    let node = serve
        .set("ldap.bind_dn", "")
        .set("ldap.bind_password", "")
        .set("ldap.user_bind", "uid={user},ou=people,dc=corp,dc=example")
        .set("ldap.user_filter", "(&(uid={user})(!(uid=eve)))")
        // The system's CAs are trusted by default.
        .set("ldap.ca_cert", "")
        .variable("SSL_CERT_FILE", slapd.ca_cert().to_str().unwrap())
        .variable("SSL_CERT_DIR", "")
        .start();
    assert_logins(&node, 200, &["ada:pw-ada", "o,dd(*):pw-o,dd(*)"]);
    assert_logins(&node, 401, &["ada:", "ada:wrong", "eve:pw-eve", "nobody:pw"]);
    assert_eq!(slapd.binds("cn=grapevine"), 0);
}

#[test]
fn no_password_is_sent_to_a_server_that_is_not_verified() {
    let (Some(slapd), Some(plain)) = (Slapd::start(true), Slapd::start(false)) else { return };
    let dir = TempDir::new().unwrap();
    let other_ca = dir.path().join("other.pem");
    std::fs::write(&other_ca, &certificates()[0]).unwrap();
    let own_ca = slapd.ca_cert();
    for (url, ca_cert, expected) in [
        (ldaps(slapd.tls_port), other_ca.as_path(), "invalid peer certificate"),
        (format!("ldap://127.0.0.1:{}", slapd.plain_port), Path::new(""), "invalid peer certificate"),
        (format!("ldaps://localhost:{}", slapd.tls_port), own_ca.as_path(), "not valid for name"),
        (ldaps(slapd.tls_port), Path::new(""), "set `ldap.ca_cert` to"),
        (format!("ldap://127.0.0.1:{}", plain.plain_port), own_ca.as_path(), "enable TLS on the server"),
    ] {
        let serve = serve(dir.path(), &slapd, &[url]).0.set("ldap.ca_cert", ca_cert.to_str().unwrap());
        let serve = NO_AUTHORITIES.iter().fold(serve, |serve, (name, value)| serve.variable(name, value));
        let node = serve.listing(SERVER_FAILED).start();
        assert_logins(&node, 503, &["ada:pw-ada"]);
        node.says(expected);
    }
    assert_eq!(slapd.binds("") + plain.binds(""), 0);
}

#[test]
fn a_failed_server_is_skipped_and_an_outage_affects_only_new_directory_logins() {
    let (Some(slapd), dir) = (Slapd::start(true), TempDir::new().unwrap()) else { return };
    let first = TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = [ldaps(first.local_addr().unwrap().port()), ldaps(slapd.tls_port)];
    let (serve, admin) = serve(dir.path(), &slapd, &urls);
    let node = serve.listing(SERVER_FAILED).start();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| assert_logins(&node, 200, &["ada:pw-ada"]));
        let _hanging = first.accept().unwrap();
        get(&node, LABELS, &admin).expect(200);
        assert!(!waiting.is_finished());
    });
    assert_logins(&node, 200, &["o,dd(*):pw-o,dd(*)"]);
    first.set_nonblocking(true).unwrap();
    assert!(first.accept().is_err(), "the server that failed is not tried first again");
    drop((first, slapd));
    assert_logins(&node, 503, &["eve:pw-eve"]);
    assert_logins(&node, 200, &["ada:pw-ada"]);
    let doctor = node.send(Request::post("/doctor", "").header("Authorization", &admin)).unwrap().text();
    assert!(urls.iter().all(|url| doctor.contains(url)), "{doctor}");
}

#[test]
fn a_timeout_and_a_wrong_service_password_are_not_the_users_fault() {
    let (Some(slapd), dir) = (Slapd::start(true), TempDir::new().unwrap()) else { return };
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for (port, key, value, expected) in [
        (silent.local_addr().unwrap().port(), "ldap.timeout", "100ms", "timed out after 100ms"),
        (slapd.tls_port, "ldap.bind_password", "outdated", "the bind as `ldap.bind_dn` failed"),
    ] {
        let node = serve(dir.path(), &slapd, &[ldaps(port)]).0.set(key, value).listing(SERVER_FAILED).start();
        assert_logins(&node, 503, &["ada:pw-ada"]);
        let log = node.last_words();
        assert!(log.contains(expected) && !log.contains("outdated"), "{log}");
    }
}

#[test]
fn config_check_names_the_login_setting_that_a_node_cannot_use() {
    let dir = TempDir::new().unwrap();
    let (config, users) = (dir.path().join("c.toml"), dir.path().join("users.toml"));
    std::fs::write(&users, GROUPS).unwrap();
    let ldap = "[ldap]\nurls = ['ldaps://127.0.0.1']\nuser_base = 'dc=a'\n";
    let http = format!("[http]\nusers = {users:?}");
    for (text, expected) in [
        (ldap.to_owned(), ":2: `ldap.urls`"),
        (format!("{ldap}ca_cert = {users:?}\n{http}"), ":4: `ldap.ca_cert`"),
        (format!("{ldap}bind_dn = 'cn=a'\n{http}"), ":4: `ldap.bind_dn`"),
        (format!("{ldap}group_base = 'groups'\n{http}"), ":4: `ldap.group_base`"),
        ("[http]\ntrusted_proxies = ['::1']\nuser_header = 'X-User'".to_owned(), ":3: `http.user_header`"),
    ] {
        std::fs::write(&config, &text).unwrap();
        let (code, _, said) = grapevine(&["config", "check", config.to_str().unwrap()], "");
        assert!(code == 2 && said.contains(expected), "{text}\n{said}");
    }
}
