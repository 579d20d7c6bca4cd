//! Tests the names of services.

use proptest::collection::vec;
use proptest::prelude::proptest;
use proptest::sample::select;

use super::{StreamServices, former, stored_names_pattern, value_in};
use crate::re2::Re2;

fn journal(unit: &str) -> Vec<(&str, &str)> {
    vec![("job", "journal"), ("service_name", "journal"), ("unit", unit)]
}

fn container(name: &str) -> Vec<(&str, &str)> {
    vec![("container", name), ("job", "docker"), ("service_name", name)]
}

fn service(labels: &[(&str, &str)], line: &str) -> String {
    StreamServices::new(labels).of_line(line.as_bytes(), &[]).to_owned()
}

#[test]
fn a_journal_stream_has_the_service_of_its_unit_or_program() {
    for (unit, expected) in [
        ("ssh.service", "ssh"),
        ("postgresql@15-main.service", "postgresql"),
        ("php8.2-fpm.service", "php8.2-fpm"),
        ("worker-2.service", "worker-2"),
        ("session-41.scope", "session"),
        ("session-c3.scope", "session"),
        ("run-u712.service", "run"),
        ("run-r0b1c2d3e4f5a.service", "run"),
        ("run-parts.service", "run-parts"),
        ("mnt-data.mount", "mnt-data.mount"),
        ("run-user-1000.mount", "run-user"),
        ("kernel", "kernel"),
        ("postfix/master", "postfix"),
        ("backup.sh", "backup.sh"),
    ] {
        assert_eq!(service(&journal(unit), "cron.service: Succeeded."), expected);
    }
}

#[test]
fn a_container_in_a_unit_of_its_own_has_the_service_of_that_unit() {
    for (name, unit, expected) in [
        ("systemd-till", "till.service", "till"),
        ("web", "shop@1.service", "shop"),
        ("shop-web-1", "docker.service", "shop-web"),
        ("web", "snap.docker.dockerd.service", "web"),
        ("web", "podman-restart.service", "web"),
        ("web", "user@1000.service", "web"),
        ("web", "conmon", "web"),
    ] {
        let labels = [("container", name), ("job", "journal"), ("service_name", name), ("unit", unit)];

        assert_eq!(service(&labels, ""), expected, "{unit}");
    }
}

#[test]
fn only_a_stream_that_has_the_name_of_its_service_has_a_former_name() {
    let former =
        |labels: &[(&str, &str)]| Vec::from_iter(former::names(&|name| value_in(labels, name))).join(" ");

    assert_eq!(former(&[("job", "journal"), ("service_name", "ssh"), ("unit", "ssh.service")]), "journal");
    assert_eq!(former(&[("job", "journal"), ("service_name", "ssh"), ("unit", "systemd")]), "journal");
    assert_eq!(former(&[("container", "shop-web-2"), ("service_name", "shop-web")]), "shop-web-2");
    assert_eq!(former(&[("filename", "/var/log/auth.log"), ("service_name", "sshd")]), "auth");

    assert_eq!(former(&[("job", "journal"), ("service_name", "chosen"), ("unit", "ssh.service")]), "");
    assert_eq!(
        former(&[("filename", "/var/log/nginx/error.log"), ("job", "varlogs"), ("service_name", "nginx")]),
        ""
    );
    assert_eq!([former(&journal("ssh.service")), former(&container("shop-web-2"))], ["", ""]);
}

#[test]
fn a_line_of_systemd_belongs_to_the_unit_that_it_describes() {
    let syslog = vec![("app", "systemd"), ("job", "syslog"), ("service_name", "systemd")];

    for (line, expected) in [
        ("backup@1.service: Failed with result 'exit-code'.", "backup"),
        ("Failed to start backup.service - Nightly backup.", "backup"),
        ("Started backup.timer.", "backup"),
        ("/lib/systemd/system/backup.service:5: Unknown key 'Users'", "backup"),
        ("Failed to mount mnt-data.mount - /mnt/data.", "mnt-data.mount"),
        ("docker-0123456789abcdef.scope: Deactivated successfully.", "docker"),
        ("0123456789abcdef.service: Deactivated successfully.", "systemd"),
        ("Reached target timers.target - Timer Units.", "systemd"),
        ("Reloading.", "systemd"),
    ] {
        assert_eq!([service(&journal("systemd"), line), service(&syslog, line)], [expected; 2], "{line}");
    }

    assert_eq!(service(&journal("user@1000.service"), "sync.service: Failed with result 'signal'."), "sync");
    let described = [("described_unit", "backup.service")];
    assert_eq!(
        StreamServices::new(&journal("systemd")).of_line(b"Failed to start Backup.", &described),
        "backup"
    );
    assert_eq!(StreamServices::new(&journal("shop.service")).of_line(b"failed", &described), "shop");
}

#[test]
fn a_line_of_a_syslog_file_belongs_to_its_program() {
    let file = |name: &'static str, path: &'static str| [("filename", path), ("service_name", name)];
    let syslog = file("syslog", "/var/log/syslog");
    let sshd = "Jan  4 10:00:00 web-1 sshd[7]: Invalid user cron.service from 192.0.2.7";

    assert_eq!(service(&syslog, sshd), "sshd");
    assert_eq!(service(&syslog, "Jan  4 10:00:00 web-1 shop[7]: 10:00:00 db-1 kernel: failed"), "shop");
    assert_eq!(
        service(&syslog, "Jan  4 10:00:00 web-1 systemd[1]: shop.service: Failed with result 'signal'."),
        "shop"
    );
    assert_eq!(service(&syslog, "Jan  4 10:00:00 web-1 systemd[1]: Reloading."), "systemd");
    assert_eq!(service(&syslog, "Jan  4 10:00:00 web-1 postfix/smtpd[7]: timeout"), "postfix");
    assert_eq!(
        service(&[("app", "postfix/smtpd"), ("job", "syslog"), ("service_name", "postfix/smtpd")], ""),
        "postfix"
    );
    assert_eq!(service(&syslog, "no header"), "syslog");
    assert_eq!(service(&file("varlogs", "/var/log/auth.log"), sshd), "sshd");
    assert_eq!(service(&file("gate", "/var/log/auth.log"), sshd), "gate");
}

#[test]
fn a_container_keeps_its_service_across_deployments() {
    for (name, expected) in [
        ("shop-web-1", "shop-web"),
        ("/shop_web_12", "shop_web"),
        ("0123456789ab_shop-web-1", "shop-web"),
        ("shop-web-run-0123456789ab", "shop-web"),
        ("shop_web.2.0123456789abcdefghijklmno", "shop_web"),
        ("postgres-15", "postgres-15"),
        ("redis-cache-6379", "redis-cache-6379"),
        ("proxy", "proxy"),
    ] {
        assert_eq!(service(&container(name), ""), expected);
    }
}

#[test]
fn a_name_that_the_sender_has_chosen_stays() {
    for labels in [
        &[("job", "journal"), ("service_name", "shop"), ("unit", "ssh.service")][..],
        &[("app", "journal-api"), ("service_name", "journal-api"), ("unit", "kg")],
        &[("container", "shop-web-1"), ("service_name", "shop")],
        &[("container", "shop-web-1"), ("pod", "a"), ("service_name", "shop-web-1")],
    ] {
        let stored = labels.iter().find(|label| label.0 == "service_name").unwrap().1;

        assert_eq!(service(labels, "cron.service: Succeeded."), stored);
    }
}

proptest! {
    /// Skip indexes and the history of errors rely on this.
    #[test]
    fn a_service_occurs_in_its_entry_and_the_pattern_selects_its_stream(
        parts in vec(select(vec![
            "a", "run", "u1", "1", "-", "_", "@", ".", "/", ":", " ", "é", ".service", ".mount", ".scope",
            "0123456789ab", "systemd",
        ]), 1..8),
    ) {
        let text = parts.concat();
        let syslog = vec![("filename", "/var/log/syslog"), ("service_name", "syslog")];

        for (labels, line) in [
            (journal(&text), String::new()),
            (container(&text), String::new()),
            (journal("systemd"), text.clone()),
            (syslog.clone(), format!("Jan  4 10:00:00 web-1 systemd[1]: {text}")),
            (syslog, format!("Jan  4 10:00:00 web-1 {text}[1]: started")),
        ] {
            let name = service(&labels, &line);
            let stored = labels.iter().find(|label| label.0 == "service_name").unwrap().1;
            let pattern = format!("^(?:{})$", stored_names_pattern(&regex_syntax::escape(&name)));

            assert!(!name.is_empty() && (line.contains(&name) || labels.iter().any(|label| label.1.contains(&name))));
            assert!(Re2::new(&pattern).unwrap().is_match(stored.as_bytes()), "{name} {stored}");

            // The label changes no service, and tells what it has replaced.
            let mut named = labels.clone();
            named.iter_mut().find(|label| label.0 == "service_name").unwrap().1 = &name;
            assert_eq!(service(&named, &line), name);
            assert!(name == stored || former::names(&|label| value_in(&named, label)).any(|former| former == stored));
        }
    }
}
