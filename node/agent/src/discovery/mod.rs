//! Discovers the files of a job from static targets, `file_sd_configs` and Kubernetes pods, and applies relabeling.

mod api_server;
pub mod kubernetes;
mod pod_watch;

use std::sync::Arc;

use grapevine_pipeline::labels::{Labels, visible};
use grapevine_pipeline::loss::{Effect, Loss, Warnings};
use grapevine_pipeline::relabel::{Rule, relabel};
use grapevine_pipeline::yaml::{self, Remarks};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

pub(crate) use self::api_server::kubeconfig_files;
use self::pod_watch::Scope;
use crate::config::{FileDiscovery, Files, Job};
use crate::files::Target;
use crate::files::disk::Disk;
use crate::files::pattern::Pattern;

/// The host name, as pods refer to it: `HOSTNAME` if it is set, and otherwise the system's.
pub fn host_name() -> String {
    let named = std::env::var("HOSTNAME").ok().filter(|name| !name.is_empty());
    named.unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned())
}

/// Relabels discovered label sets and converts them to targets. Those for another host or without a path are dropped.
pub(crate) fn to_targets(found: &[Labels], rules: &[Rule], host: &str) -> Vec<Target> {
    let target = |labels: &Labels| {
        let labels = relabel(labels.clone(), rules)?;
        let is_elsewhere = labels.get("__host__").is_some_and(|wanted| wanted != host);
        let path = labels.get("__path__").filter(|path| !path.is_empty() && !is_elsewhere)?.clone();
        let exclude = labels.get("__path_exclude__").cloned().unwrap_or_default();
        Some(Target { path, exclude, labels: visible(labels) })
    };
    found.iter().filter_map(target).collect()
}

/// Finds the targets of a job, now and as they change.
pub fn start(
    job: &Job,
    files: &Files,
    disk: &Arc<dyn Disk>,
    tasks: &mut JoinSet<()>,
) -> watch::Receiver<Vec<Target>> {
    let (rules, host) = (job.rules.clone(), host_name());
    let (sender, receiver) = watch::channel(to_targets(&files.targets, &rules, &host));
    if files.discovery.is_empty() && files.kubernetes.is_empty() {
        return receiver;
    }
    // Each discovery task has its own slot in `found`.
    let mut found = vec![files.targets.clone()];
    found.resize(1 + files.discovery.len(), Vec::new());
    let (changes, mut changed) = tokio::sync::mpsc::channel::<(usize, Vec<Labels>)>(16);
    for (at, discovery) in files.discovery.iter().enumerate() {
        tasks.spawn(follow_files(discovery.clone(), disk.clone(), 1 + at, changes.clone()));
    }
    for pods in &files.kubernetes {
        for scope in Scope::of(pods) {
            tasks.spawn(pod_watch::follow(pods.clone(), scope, host.clone(), found.len(), changes.clone()));
            found.push(Vec::new());
        }
    }
    tasks.spawn(async move {
        while let Some((place, targets)) = changed.recv().await {
            found[place] = targets;
            let targets = to_targets(&found.concat(), &rules, &host);
            sender.send_if_modified(|known| {
                let is_new = *known != targets;
                *known = targets;
                is_new
            });
        }
    });
    receiver
}

type Changes = tokio::sync::mpsc::Sender<(usize, Vec<Labels>)>;

/// How often target files are polled. Their `refresh_interval` applies only if it is shorter.
const FILES_PERIOD: std::time::Duration = std::time::Duration::from_secs(5);

const UNREADABLE_TARGETS: Loss = Loss {
    effect: Effect::Dropped,
    reason: "targets_unreadable",
    message: "failed to read a `file_sd_configs` file; keeping the previous targets",
};

async fn follow_files(discovery: FileDiscovery, disk: Arc<dyn Disk>, place: usize, changes: Changes) {
    let period = discovery.period.min(FILES_PERIOD);
    let (mut known, warnings) = (Vec::new(), Warnings::default());
    loop {
        let (files, disk) = (discovery.files.clone(), disk.clone());
        let read = tokio::task::spawn_blocking(move || read_files(&files, &*disk)).await;
        match read {
            // If a file cannot be read, for example while it is being written, the previous targets stay.
            Ok(Ok(targets)) if targets != known => {
                known.clone_from(&targets);
                if changes.send((place, targets)).await.is_err() {
                    return;
                }
            }
            Ok(Err(error)) => warnings.warn(&UNREADABLE_TARGETS, &discovery.files.join(", "), 1, &error),
            _ => {}
        }
        sleep(period).await;
    }
}

/// All targets that files list, in YAML or JSON.
fn read_files(patterns: &[String], disk: &dyn Disk) -> Result<Vec<Labels>, String> {
    let mut targets = Vec::new();
    let directory = std::env::current_dir().unwrap_or_default();
    for pattern in patterns {
        for path in Pattern::new(pattern, &directory.to_string_lossy())?.find(disk) {
            let text = std::fs::read_to_string(&path).map_err(|error| format!("`{path}`: {error}"))?;
            let document = yaml::read(&text).map_err(|error| format!("`{path}`: {error}"))?;
            let read = crate::config::read_targets(document.items(), &Remarks::default());
            for mut labels in read.map_err(|error| format!("`{path}`: {error}"))? {
                labels.insert("__meta_filepath".into(), path.clone());
                targets.push(labels);
            }
        }
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::labels::Labels;
    use grapevine_pipeline::relabel::read_rules;
    use grapevine_pipeline::yaml::{Remarks, read};

    use super::{read_files, to_targets};
    use crate::files::disk::SystemDisk;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn targets_have_a_path_and_are_for_this_host() {
        let rules = read("{source_labels: [id], target_label: __path__, replacement: '/x/$1.log'}").unwrap();
        let rules = read_rules(Some(&rules), &Remarks::default()).unwrap();
        let found = [
            labels(&[("id", "1"), ("__host__", "here"), ("__path_exclude__", "/x/2")]),
            labels(&[("id", "2"), ("__host__", "there")]),
            labels(&[("a", "b"), ("__path__", "/overwritten")]),
        ];
        let targets = to_targets(&found, &rules, "here");
        // A rule writes its target even if its source label is missing.
        let paths: Vec<_> = targets.iter().map(|target| target.path.as_str()).collect();
        assert_eq!((paths.as_slice(), targets[0].exclude.as_str()), (&["/x/1.log", "/x/.log"][..], "/x/2"));
        assert_eq!(targets[0].labels, labels(&[("id", "1")]));
        assert!(to_targets(&[labels(&[("a", "b")])], &[], "here").is_empty());
    }

    #[test]
    fn files_list_targets_in_yaml_and_json() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.yml"), "- targets: [u, v]\n  labels: {job: a}\n").unwrap();
        std::fs::write(dir.path().join("b.json"), r#"[{"targets": ["w"], "labels": {"job": "b"}}]"#).unwrap();
        let patterns = ["yml", "json"].map(|ending| format!("{}/*.{ending}", dir.path().display()));
        let found = read_files(&patterns, &SystemDisk).unwrap();
        let addresses: Vec<_> = found.iter().map(|labels| labels["__address__"].as_str()).collect();
        assert_eq!(addresses, ["u", "v", "w"]);
    }
}
