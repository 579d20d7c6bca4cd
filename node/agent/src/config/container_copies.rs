//! Keeps the default jobs and a drop-in from both sending a container's lines.
//!
//! A duplicate is better than a loss, so a job skips containers only if the other one is known to read them.

use std::path::Path;

use grapevine_pipeline::labels::{Labels, visible};
use grapevine_pipeline::relabel::relabel;

use super::{Job, Source};
use crate::discovery::{host_name, to_targets};
use crate::files::pattern::Pattern;

const CONTAINER_NAME: &str = "__meta_docker_container_name";
const LOCAL_SOCKETS: [&str; 4] =
    ["/run/podman/podman.sock", "/var/run/podman/podman.sock", "/run/docker.sock", "/var/run/docker.sock"];

/// Whether a job reads this host's containers, and adds nothing to what the default job for the journal has of them. Rules and
/// permissions may depend on any other label or stage.
pub(super) fn adds_nothing_to_journal(job: &Job) -> bool {
    let Source::Docker(daemons) = &job.source else { return false };
    let is_local =
        |host: &str| host.strip_prefix("unix://").is_some_and(|path| LOCAL_SOCKETS.contains(&path));
    let only = |name: &str, value: &str| Labels::from([(name.to_owned(), value.to_owned())]);

    daemons.iter().all(|daemon| is_local(&daemon.host))
        && job.stages.is_none()
        && job.rules.iter().all(|rule| rule.reads(CONTAINER_NAME))
        && relabel(only(CONTAINER_NAME, "/shop"), &job.rules).map(visible) == Some(only("container", "shop"))
}

/// Whether a job reads the files of all containers with the log driver `json-file`, on the host at `root`.
pub(super) fn reads_json_files(job: &Job, root: &Path) -> bool {
    let Source::Files(files) = &job.source else { return false };
    let id = "0123456789abcdef".repeat(4);
    let log = format!("{}/containers/{id}/{id}-json.log", docker_directory(root).trim_end_matches('/'));
    let matches = |glob: &str| Pattern::new(glob, "/").is_ok_and(|pattern| pattern.matches(&log));

    let targets = to_targets(&files.targets, &job.rules, &host_name());
    targets.iter().any(|target| matches(&target.path) && !matches(&target.exclude))
}

fn docker_directory(root: &Path) -> String {
    let text = std::fs::read(root.join("etc/docker/daemon.json")).unwrap_or_default();
    let settings: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();

    settings["data-root"].as_str().unwrap_or("/var/lib/docker").to_owned()
}
