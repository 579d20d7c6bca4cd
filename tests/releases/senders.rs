//! A joined host and a site, each with numbered lines, and the check that all of them arrive once.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::release::{Binary, Version};
use crate::harness::client::{Client, forward};
use crate::harness::containers::Running;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::until;
use crate::harness::workload::START;
use crate::sites::setup::{FORWARD_RETRY, LINK_DOWN};

/// The first release whose invitations give labels to hosts.
pub const HOST_LABELS: Version = Version(0, 6, 0);

pub const HOST_LINES: &str = r#"{host="web-1"}"#;
/// The same lines, by the label of the invitation.
pub const LABELLED_LINES: &str = r#"{role="web"}"#;
pub const SITE_LINES: &str = r#"{site="shop", app="till"}"#;
/// The hub's copies of the site's lines.
pub const FORWARDED_LINES: &str = r#"{__forwarded__="true", app="till"}"#;

/// The files of the host `web-1`.
pub struct Host(PathBuf);

impl Host {
    pub fn in_dir(dir: &Path) -> Self {
        let host = Host(dir.join("host"));
        for name in ["log", "agent"] {
            fs::create_dir_all(host.0.join(name)).unwrap();
        }
        host
    }

    pub fn append(&self, numbers: Range<usize>) {
        let text: String = numbers.map(|number| line(number) + "\n").collect();
        let mut file = File::options().create(true).append(true).open(self.0.join("log/shop.log")).unwrap();

        file.write_all(text.as_bytes()).unwrap();
    }

    /// Invites the host at a server, and starts its agent for the first time.
    pub fn join(&self, binary: &Binary, server: &Client) -> Running {
        let url = server.url();
        let mut invite = vec!["host", "invite", "--addr", &url];
        invite.extend((binary.version >= HOST_LABELS).then_some("--label=role=web"));
        let token = binary.run(&self.0, &invite);

        self.agent(binary, &["join", "--name=web-1", "--data-dir=/run/agent", &token])
    }

    pub fn start(&self, binary: &Binary) -> Running {
        self.agent(binary, &["-config.file=/run/agent/agent.yml"])
    }

    /// The mounts hide the machine's own logs, and give the host's files the same paths in every run.
    fn agent(&self, binary: &Binary, arguments: &[&str]) -> Running {
        let script = r#"mount --bind log /var/log; mount -t tmpfs none /run
            mkdir /run/agent; mount --bind agent /run/agent; exec "$0" agent "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", script]).arg(&binary.path).args(arguments);

        Running(command.env("HOSTNAME", "machine").current_dir(&self.0).spawn().unwrap())
    }
}

/// Lets a query span the time since a store was recorded.
pub fn with_long_queries(serve: Serve) -> Serve {
    serve.set("limits.max_query_length", "0s")
}

/// The options of the site `shop`, which forwards its lines.
pub fn site(binary: &Binary, dir: &Path) -> Serve {
    let serve = with_long_queries(binary.serve(&dir.join("site")));

    serve.set("site.forward", r#"['{app="till"}']"#).listing(LINK_DOWN).listing(FORWARD_RETRY)
}

/// Invites the site at the first of a hub's nodes, and joins it.
pub fn join_site(binary: &Binary, dir: &Path, hub: &[Client], site: &Client) {
    let urls: Vec<String> = hub.iter().map(Client::url).collect();
    let mut invite = vec!["site", "invite", "shop", "--addr", &urls[0]];
    invite.extend(urls.iter().flat_map(|url| ["--url", url]));
    let output = binary.run(dir, &invite);

    binary.run(dir, &["site", "join", output.lines().last().unwrap(), "--addr", &site.url()]);
}

pub fn push_at_site(site: &Client, numbers: Range<usize>) {
    let lines = numbers.map(|number| (site.now_ns(), line(number))).collect();

    site.push(Form::Json, &[Push::new([("app", "till")], lines)]);
}

/// Waits for the last of so many lines and a result without warnings, and asserts that it has each line once.
#[track_caller]
pub fn assert_lines(node: &Client, selector: &str, count: usize) {
    let mut lines = until(&format!("{count} lines of {selector} without a warning"), || {
        let result = node.lines(&forward(selector, START, node.now_ns()));
        let lines: Vec<String> = result.all().into_iter().map(|(_, text)| text).collect();

        (result.warnings.is_empty() && lines.len() >= count && lines.contains(&line(count - 1)))
            .then_some(lines)
    });

    lines.sort();
    assert_eq!(lines, Vec::from_iter((0..count).map(line)), "{selector}");
}

fn line(number: usize) -> String {
    format!("order {number:04} was paid, packed and handed to the carrier")
}
