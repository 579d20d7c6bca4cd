//! `grapevine user`, and logins through a trusted proxy.

use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tokio_tungstenite::connect_async;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::cli::export::fill;
use crate::harness::http::Request;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::until;
use crate::query::live_tail::next;

/// A route that needs the `read` permission.
pub const LABELS: &str = "/loki/api/v1/labels";

/// Runs a command, and returns its exit code, standard output and standard error.
pub fn grapevine(arguments: &[&str], input: &str) -> (i32, String, String) {
    let mut command = Command::new(GRAPEVINE);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // A command that rejects its arguments exits without reading its input.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// A configuration whose users file does not exist yet.
struct Setup {
    dir: TempDir,
    config: String,
    users: String,
}

impl Setup {
    fn new(http: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let [config, users] =
            ["c.toml", "users.toml"].map(|name| dir.path().join(name).display().to_string());
        fs::write(&config, format!("[http]\nusers = {users:?}\n{http}")).unwrap();
        Setup { dir, config, users }
    }

    fn try_user(&self, arguments: &[&str], input: &str) -> (i32, String, String) {
        grapevine(&[&["user"], arguments, &["--config", &self.config]].concat(), input)
    }

    /// Runs `grapevine user`, and returns its standard output.
    fn user(&self, arguments: &[&str], input: &str) -> String {
        let (code, printed, said) = self.try_user(arguments, input);
        assert_eq!(code, 0, "{arguments:?}: {said}");
        printed
    }

    fn serve(&self) -> Serve {
        Serve::on(&self.dir.path().join("data")).with(format!("--config={}", self.config))
    }
}

#[test]
fn a_running_node_notices_that_users_were_changed() {
    let setup = Setup::new("");
    assert_eq!(setup.user(&["add", "ada"], "pw\n"), "");
    assert_eq!(fs::metadata(&setup.users).unwrap().mode() & 0o777, 0o600);
    let old = setup.user(&["token", "agent", "--permission=read,write", r#"--selector={a="1",b="2"}"#], "");
    assert_eq!(
        setup.user(&["list"], ""),
        "NAME   LOGIN     TENANTS  PERMISSIONS  SELECTORS\n\
         ada    password  fake     read         -\n\
         agent  token     fake     read,write   {a=\"1\",b=\"2\"}\n"
    );
    let node = setup.serve().start();
    let status = |authorization: &str| {
        node.send(Request::get(LABELS).header("Authorization", authorization.trim_end())).unwrap().status
    };
    let (ada, old) = ("Basic YWRhOnB3", format!("Bearer {old}"));
    assert_eq!((status(ada), status(&old)), (200, 200));
    setup.user(&["remove", "ada"], "");
    let new = format!("Bearer {}", setup.user(&["token", "agent"], ""));
    until("the old token to be rejected", || (status(&old) == 401).then_some(()));
    assert_eq!((status(ada), status(&new)), (401, 200));
}

#[test]
fn a_mistake_is_explained_and_leaves_the_file_unchanged() {
    let setup = Setup::new("");
    setup.user(&["token", "ada", "--permission=read"], "");
    let before = fs::read_to_string(&setup.users).unwrap();
    for (arguments, expected) in [
        (&["add", "ada"][..], "already exists"),
        (&["add", "bob"], "the password is empty"),
        (&["add", "a:b"], "invalid user name"),
        (&["add", "bob", "--tenancy=header"], "pass --tenant"),
        (&["add", "bob", "--tenant=a|b"], "not a valid tenant name"),
        (&["add", "bob", "--permission=all"], "possible values"),
        (&["add", "bob", "--no-password"], "`http.user_header`"),
        (&["token", "ada", "--selector=app=shop"], "invalid selector"),
        (&["token", "adda"], "there is no user `adda`"),
        (&["remove", "bob"], "there is no user `bob`"),
        (&["list", "--set=http.users="], "pass --file"),
    ] {
        let (code, printed, said) = setup.try_user(arguments, "");
        assert!(code == 2 && printed.is_empty() && said.contains(expected), "{arguments:?}: {said}");
        assert_eq!(fs::read_to_string(&setup.users).unwrap(), before);
    }
    setup.user(&["add", "ada", "--update", "--no-password", "--permission=write"], "");
    assert_eq!(fs::read_to_string(&setup.users).unwrap(), before.replace("\"read\"", "\"write\""));
}

#[test]
fn concurrent_commands_lose_no_user_and_keep_the_link_the_owner_and_the_mode() {
    let setup = Setup::new("");
    let target = setup.dir.path().join("target.toml");
    fs::write(&target, "# Heading\n").unwrap();
    fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
    if rustix::process::geteuid().is_root() {
        chown(&target, Some(1234), Some(5678)).unwrap();
    }
    symlink(&target, &setup.users).unwrap();
    let access = || fs::metadata(&target).map(|file| (file.uid(), file.gid(), file.mode())).unwrap();
    let before = access();
    std::thread::scope(|scope| {
        for number in 0..16 {
            let setup = &setup;
            scope.spawn(move || setup.user(&["token", &format!("u{number}"), "--permission=write"], ""));
        }
    });
    let text = fs::read_to_string(&target).unwrap();
    assert!(text.starts_with("# Heading\n") && text.matches("permissions = ").count() == 16, "{text}");
    assert_eq!(access(), before);
    assert_eq!(fs::read_dir(setup.dir.path()).unwrap().count(), 3, "no temporary file remains");
}

/// Runs a command on a pseudo-terminal, answers each prompt once the echo is off, and prints the terminal's output.
const TYPIST: &str = r#"
import os, pty, signal, sys, termios, time
signal.alarm(60)
pid, fd = pty.fork()
if pid == 0:
    os.execv(sys.argv[3], sys.argv[3:])
seen = b""
for count, answer in enumerate(sys.argv[1:3], 1):
    while seen.count(b"assword: ") < count:
        seen += os.read(fd, 4096)
    while termios.tcgetattr(fd)[3] & termios.ECHO:
        time.sleep(0.01)
    os.write(fd, answer.encode() + b"\n")
try:
    while more := os.read(fd, 4096):
        seen += more
except OSError:
    pass
print(seen.decode())
"#;

#[test]
fn a_password_is_typed_twice_without_echo() {
    let setup = Setup::new("");
    let add = ["user", "add", "ada", "--file", &setup.users];
    for (again, arguments, expected) in [
        ("sesami", &add[..], "the passwords differ"),
        ("sesame", &add, "Added user `ada`"),
        ("sesame", &["hash", "password"], "pbkdf2-sha256$"),
    ] {
        let mut python = Command::new("python3");
        let output =
            python.args(["-c", TYPIST, "sesame", again, GRAPEVINE]).args(arguments).output().unwrap();
        let shown = String::from_utf8_lossy(&output.stdout);
        assert!(shown.contains(expected) && !shown.contains("sesam"), "{output:?}");
    }
}

#[test]
fn a_proxy_login_works_only_from_a_trusted_address_and_not_for_other_sites() {
    let setup = Setup::new("user_header = 'X-Forwarded-User'\ntrusted_proxies = ['127.0.0.1']");
    setup.user(&["add", "ada", "--no-password", "--permission=read,admin"], "");
    let as_ada = |request: Request| request.header("X-Forwarded-User", "ada");
    let node = setup.serve().start();
    let send = |request: Request| node.send(request).unwrap();
    send(Request::get(LABELS)).expect(401);
    send(as_ada(Request::get(LABELS))).expect(200);
    send(Request::get(LABELS).header("X-Forwarded-User", "bob")).expect(403);
    send(as_ada(Request::post("/flush", ""))).expect(204);
    let forged = send(as_ada(Request::post("/flush", "")).header("Sec-Fetch-Site", "cross-site"));
    assert!(forged.expect(403).text().contains("cross-site"));

    // A page that has pointed its own name at the node, in a browser on the proxy's host.
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", &format!("{}{LABELS}", node.url())]);
    for header in ["Host: stranger.example", "Origin: http://stranger.example", "X-Forwarded-User: ada"] {
        curl.args(["--header", header]);
    }
    let body = String::from_utf8(curl.output().unwrap().stdout).unwrap();
    assert!(body.contains("DNS rebinding"), "{body}");
    drop(node);

    let node = setup.serve().set("http.trusted_proxies", "['192.0.2.1']").start();
    node.send(as_ada(Request::get(LABELS)).header("X-Forwarded-For", "192.0.2.1")).unwrap().expect(401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_ends_when_its_user_loses_access_and_the_tails_of_others_go_on() {
    let setup = Setup::new("");
    let token = |name: &str, flags: &[&str]| {
        format!(
            "Bearer {}",
            setup.user(&[&["token", name, "--permission=read,write"], flags].concat(), "").trim_end()
        )
    };
    setup.user(&["add", "ada"], "pw\n");
    let [removed, narrowed, kept] = ["removed", "narrowed", "kept"].map(|name| token(name, &[]));
    let node = setup.serve().start();

    let mut tails = Vec::new();
    for authorization in ["Basic YWRhOnB3", &removed, &narrowed, &kept] {
        let url =
            format!("{}/loki/api/v1/tail?query=%7Bapp%3D%22a%22%7D", node.url().replacen("http", "ws", 1));
        let mut request = url.into_client_request().unwrap();
        request.headers_mut().insert("Authorization", authorization.parse().unwrap());
        tails.push(connect_async(request).await.unwrap().0);
    }
    let mut untouched = tails.pop().unwrap();
    let ends =
        Vec::from_iter(tails.into_iter().map(|mut tail| tokio::spawn(async move { next(&mut tail).await })));

    setup.user(&["remove", "ada"], "");
    setup.user(&["add", "ada"], "new\n");
    setup.user(&["remove", "removed"], "");
    let users = fs::read_to_string(&setup.users).unwrap();
    fs::write(
        &setup.users,
        users.replace("[users.narrowed]", "[users.narrowed]\nselectors = ['{app=\"b\"}']"),
    )
    .unwrap();

    for end in ends {
        let reason = end.await.unwrap().unwrap_err();
        assert!(reason.ends_with("the login or its permissions have changed"), "{reason}");
    }

    let body = format!(
        r#"{{"streams":[{{"stream":{{"app":"a"}},"values":[["{}","still here"]]}}]}}"#,
        jiff::Timestamp::now().as_nanosecond()
    );
    let push = Request::post("/loki/api/v1/push", body).header("Content-Type", "application/json");
    assert_eq!(node.send(push.header("Authorization", &kept)).unwrap().status, 204);
    assert!(next(&mut untouched).await.unwrap().to_string().contains("still here"));
}

#[test]
fn the_log_of_a_node_has_no_credentials() {
    let dir = TempDir::new().unwrap();
    let token = "ghp_0123456789abcdefghij";
    let node = Serve::on(dir.path()).set("log.level", token).listing("invalid log level").start();

    let log = node.last_words();
    assert!(log.contains("invalid log level `[masked]`") && !log.contains(token), "{log}");
}

#[test]
fn an_export_fails_if_its_access_is_narrowed_between_two_pages() {
    assert_fails_with_narrower_access("--batch=1000", 3000);
}

#[test]
fn a_streamed_export_fails_if_its_access_is_narrowed() {
    assert_fails_with_narrower_access("--forward", 60_000);
}

fn assert_fails_with_narrower_access(option: &str, lines: i64) {
    let setup = Setup::new("");
    let token = setup.user(&["token", "ada", "--permission=read,write"], "").trim_end().to_owned();
    let node = setup.serve().start();
    let (ada, start) = (node.user(&token), jiff::Timestamp::now().as_nanosecond() as i64 - 1_000_000_000);
    fill(&ada, start, lines);
    let page = |cursor: &str| {
        ada.ask("/loki/api/v1/query_range", &[("query", r#"{service_name=~".+"}"#), ("cursor", cursor)])
    };
    let cursor = page("start").expect(200).json()["data"]["next"].as_str().unwrap().to_owned();
    page(&cursor).expect(200);

    // The result is larger than the buffers of the pipe and the connection, so the command waits for this reader.
    let mut command = Command::new(GRAPEVINE);
    command.args(["query", "--limit=0", "--output=raw", option, "--addr", &node.url(), "service:a"]);
    command.env("GRAPEVINE_BEARER_TOKEN", &token).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut export = command.spawn().unwrap();
    export.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

    setup.user(&["add", "ada", "--update", "--no-password", "--selector", r#"{service_name="b"}"#], "");
    until("the rejection of the cursor", || {
        page(&cursor).text().contains("access has changed").then_some(())
    });

    let output = export.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(5));
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        message.contains("access to streams changed") || message.contains("access has changed"),
        "{message}"
    );
}
