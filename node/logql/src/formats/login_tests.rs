//! Several programs log each login attempt. These tests count `action=login` in all the lines of one attempt.

use super::tests::{matches, options, stages};
use super::{Event, Formats};
use crate::pipeline::{Pipeline, Wanted};

/// Compares the outcome, the user and the address of each login.
#[track_caller]
fn check(lines: &[&str], expected: &[&str]) {
    let formats = Formats::default();
    let mut event = Event::default();
    let mut logins = Vec::new();

    for line in lines {
        assert!(formats.read(line.as_bytes(), &mut event), "{line}");
        let field = |name: &str| event.fields().find(|(other, _)| *other == name).unwrap_or_default().1;

        if field("action") == "login" {
            logins.push(["outcome", "user", "client_ip"].map(field).join(" ").trim_end().to_owned());
        }
    }

    assert_eq!(logins, expected);
}

const SUCCESS: &str = "success deploy 192.0.2.7";
const FAILURE: &str = "failure deploy 192.0.2.7";
const PAM_FAILURE: &str = "pam_unix(sshd:auth): authentication failure; logname= uid=0 euid=0 \
    tty=ssh ruser= rhost=192.0.2.7  user=deploy";
const AUDIT_FAILURE: &str =
    r#"USER_LOGIN pid=900 uid=0 msg='op=login acct="deploy" addr=192.0.2.7 res=failed'"#;
const WRONG_PASSWORD: &str = "Failed password for deploy from 192.0.2.7 port 40112 ssh2";
const REFUSED_KEY: &str = "Failed publickey for deploy from 192.0.2.7 port 40112 ssh2: RSA SHA256:b3RoZXI";
const CLOSED: &str = "Connection closed by authenticating user deploy 192.0.2.7 port 40112 [preauth]";

#[test]
fn an_ssh_session_is_one_login() {
    let lines = [
        "Connection from 192.0.2.7 port 40112 on 198.51.100.1 port 22",
        REFUSED_KEY,
        "Accepted publickey for deploy from 192.0.2.7 port 40112 ssh2: ED25519 SHA256:c2FtcGxl",
        "pam_unix(sshd:session): session opened for user deploy(uid=1000) by (uid=0)",
        "New session 12 of user deploy.",
        "pam_unix(systemd-user:session): session opened for user deploy(uid=1000) by (uid=0)",
        "USER_LOGIN pid=900 uid=0 msg='op=login id=1000 addr=192.0.2.7 res=success'",
        "Disconnected from user deploy 192.0.2.7 port 40112",
        "Removed session 12.",
    ];

    check(&lines, &[SUCCESS]);
}

#[test]
fn a_refusal_by_a_key_only_server_is_one_login() {
    let ends: [&[&str]; 3] = [
        &[CLOSED],
        &[
            "Received disconnect from 192.0.2.7 port 40112:11: Bye Bye [preauth]",
            "Disconnected from authenticating user deploy 192.0.2.7 port 40112 [preauth]",
        ],
        &[
            "error: maximum authentication attempts exceeded for deploy from 192.0.2.7 port 40112 ssh2 [preauth]",
            "Disconnecting authenticating user deploy 192.0.2.7 port 40112: Too many authentication failures [preauth]",
        ],
    ];

    for end in ends {
        check(end, &[FAILURE]);
        check(&[&[REFUSED_KEY, REFUSED_KEY], end, &[AUDIT_FAILURE]].concat(), &[FAILURE]);
    }
}

#[test]
fn an_invalid_ssh_user_is_one_login_with_or_without_a_password() {
    let password = "Failed password for invalid user deploy from 192.0.2.7 port 40112 ssh2";
    let closed = "Connection closed by invalid user deploy 192.0.2.7 port 40112 [preauth]";

    for first in [
        "Invalid user deploy from 192.0.2.7 port 40112",
        "User deploy from 192.0.2.7 not allowed because not listed in AllowUsers",
    ] {
        check(&[first, closed], &[FAILURE]);
        check(&[first, PAM_FAILURE, password, closed, AUDIT_FAILURE], &[FAILURE]);
    }
}

#[test]
fn a_wrong_ssh_password_is_one_login() {
    let accepted = "Accepted password for deploy from 192.0.2.7 port 40112 ssh2";
    let interactive = [
        PAM_FAILURE,
        "error: PAM: Authentication failure for deploy from 192.0.2.7",
        "Failed keyboard-interactive/pam for deploy from 192.0.2.7 port 40112 ssh2",
    ];

    check(&[PAM_FAILURE, WRONG_PASSWORD, AUDIT_FAILURE, accepted], &[FAILURE, SUCCESS]);
    check(&interactive, &[FAILURE]);
}

/// A format sees one line at a time, and the last line is the same as on a key-only server.
#[test]
fn giving_up_after_a_wrong_ssh_password_is_another_failure() {
    check(&[PAM_FAILURE, WRONG_PASSWORD, CLOSED], &[FAILURE, FAILURE]);
}

#[test]
fn port_scans_cron_jobs_and_sudo_are_not_logins() {
    let lines = [
        "Connection closed by 192.0.2.7 port 40112 [preauth]",
        "pam_unix(cron:session): session opened for user root(uid=0) by (uid=0)",
        "pam_unix(sudo:auth): authentication failure; logname=deploy uid=1000 euid=0 tty=pts/0 ruser=deploy rhost=  user=deploy",
    ];

    check(&lines, &[]);
}

#[test]
fn each_attempt_at_the_console_is_one_login() {
    let lines = [
        "pam_unix(login:auth): authentication failure; logname=LOGIN uid=0 euid=0 tty=/dev/tty1 ruser= rhost=  user=root",
        "FAILED LOGIN (1) on '/dev/tty1' FOR 'root', Authentication failure",
        "pam_unix(login:session): session opened for user root(uid=0) by LOGIN(uid=0)",
        "New session 3 of user root.",
    ];

    check(&lines, &["failure root", "success root"]);
}

#[test]
fn a_wrong_mail_password_is_one_login() {
    let pam = "pam_unix(dovecot:auth): authentication failure; logname= uid=0 euid=0 tty=dovecot ruser=deploy rhost=192.0.2.7";
    let worker = "auth-worker(71): pam(deploy,192.0.2.7): pam_authenticate() failed: Authentication failure";

    for last in [
        "imap-login: Disconnected (auth failed, 1 attempts in 2 secs): user=<deploy>, method=PLAIN, rip=192.0.2.7",
        "warning: unknown[192.0.2.7]: SASL LOGIN authentication failed: (reason unavailable), sasl_username=deploy",
    ] {
        check(&[pam, worker, last], &[FAILURE]);
    }
}

#[test]
fn an_openvpn_session_is_one_login_with_or_without_a_password() {
    let password = "192.0.2.7:50211 TLS: Username/Password authentication succeeded for username 'deploy'";
    let connected = "192.0.2.7:50211 [deploy] Peer Connection Initiated with [AF_INET]192.0.2.7:50211";
    let address = "deploy/192.0.2.7:50211 MULTI: primary virtual IP for deploy/192.0.2.7:50211: 10.8.0.6";
    let renegotiated = format!("deploy/{password}");

    check(&[connected, address], &[SUCCESS]);
    check(&[password, connected, address, &renegotiated], &[SUCCESS]);
}

#[test]
fn each_attempt_on_a_cisco_asa_is_one_login() {
    let lines = [
        "%ASA-6-113015: AAA user authentication Rejected : reason = Invalid password : user = deploy : user IP = 192.0.2.7",
        "%ASA-6-611102: User authentication failed: IP address: 192.0.2.7, Uname: deploy",
        r#"%ASA-6-605004: Login denied from 192.0.2.7/50211 to inside:198.51.100.1/ssh for user "deploy""#,
        "%ASA-6-113012: AAA user authentication Successful : local database : user = deploy",
        "%ASA-6-611101: User authentication succeeded: IP address: 192.0.2.7, Uname: deploy",
        r#"%ASA-6-605005: Login permitted from 192.0.2.7/50211 to inside:198.51.100.1/ssh for user "deploy""#,
    ];

    check(&lines, &[FAILURE, SUCCESS]);
}

#[test]
fn each_attempt_on_windows_is_one_login() {
    let event = |id: u32, status: &str| {
        let data = format!(r#""TargetUserName":"deploy","IpAddress":"192.0.2.7","Status":"{status}""#);

        format!(r#"{{"SourceName":"Microsoft-Windows-Security-Auditing","EventID":{id},{data}}}"#)
    };

    check(&[&event(4768, "0x0"), &event(4769, "0x0"), &event(4624, "")], &[SUCCESS]);
    check(&[&event(4776, "0xc000006a"), &event(4625, "0xc000006d")], &[FAILURE]);
    check(&[&event(4771, "0x18")], &[FAILURE]);
}

#[test]
fn a_translated_windows_event_is_a_login_by_its_metadata() {
    let search = "action:login outcome:failure user=deploy client_ip=192.0.2.7";
    let pipeline = Pipeline::compile(&stages(search, &[]), &Wanted::All).unwrap();
    let line = b"Fehler beim Anmelden eines Kontos.";

    for (provider, id, prefix) in [
        ("winlog_provider_name", "event_id", "winlog_event_data_"),
        ("source_name", "event_id", "event_data_"),
        ("SourceName", "event_id", ""),
        ("SourceName", "EventID", ""),
        ("System_Provider_Name", "event_id", "EventData_"),
        ("ProviderName", "event_id", "EventData_"),
    ] {
        let user = format!("{prefix}TargetUserName");
        let address = format!("{prefix}IpAddress");
        let metadata = [
            (provider, "Microsoft-Windows-Security-Auditing"),
            (id, "4625"),
            (user.as_str(), "deploy"),
            (address.as_str(), "192.0.2.7"),
        ];

        assert!(pipeline.stream(&[], &options()).process(1, line, &metadata).is_some(), "{provider}");
    }
}

#[test]
fn a_failed_vpn_login_on_a_fortigate_keeps_its_own_action() {
    let line = r#"date=2026-09-22 time=04:51:01 logid="0101039426" action="ssl-login-fail" remip=192.0.2.7"#;

    assert!(matches("action=ssl-login-fail outcome:failure", line, &[]));
}

#[test]
fn a_rejected_vpn_user_of_fortigate_is_a_login_and_keeps_its_own_action() {
    let line = r#"date=2026-09-22 time=04:51:01 logid="0101039426" action="ssl-login-fail" remip=192.0.2.7"#;

    assert!(matches("action:login action=ssl-login-fail outcome=failure", line, &[]));
}
