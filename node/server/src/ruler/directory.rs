//! Loads rule files from `rules.directory`, and deletes the groups that they no longer contain. A file is applied only
//! when it changes, so edits through the API last until then.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::state_file;
use grapevine_ingest::tenant::{SINGLE_TENANT, check_name};
use grapevine_ruler::fingerprint;
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::promql::mend;
use grapevine_storage::durable;
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use super::Ruler;
use crate::metadata::nodes::NodeRecord;
use crate::metadata::rules::check::{over_limits, problems_beside};
use crate::metadata::rules::file::FROM_DIRECTORY;
use crate::metadata::rules::kept::{Kept, Name};
use crate::metadata::rules::{BYTES_MAX, RulesError, read};

/// The interval between scans of the directory.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum size of a rule file, in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of rule files.
const FILES_MAX: usize = 10_000;
/// The extensions of rule files.
const EXTENSIONS: [&str; 3] = ["yml", "yaml", "rules"];

/// Ends the wait for the next scan. It is global because SIGHUP is sent to the process.
static RESCAN: Notify = Notify::const_new();

/// The hash of a file's content, if it is readable, and its modification time. Tools such as Nix give all files the same time.
type FileVersion = (Option<u64>, Option<SystemTime>);

/// Scans the directory now instead of at the next interval.
pub fn rescan() {
    RESCAN.notify_one();
}

/// The kind of problem for a rule file with an error.
const RULE_FILES: &str = "invalid_rule_files";

/// A rule file with its tenant and namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RuleFile {
    tenant: String,
    namespace: String,
    path: PathBuf,
}

/// The extensions of ignored files that may have been meant as rule files. They get a warning.
const SIMILAR_EXTENSIONS: [&str; 5] = ["", "json", "txt", "conf", "rule"];

/// The result of a scan: the rule files and the problems.
#[derive(Debug, Default)]
struct DirectoryScan {
    files: BTreeMap<RuleFile, FileVersion>,
    complaints: BTreeSet<String>,
    /// The rejected groups of each file; an empty set means the whole file. They are retried, because another file or
    /// the API may add the recorded series that they use, and a disk error may go away.
    rejected: BTreeMap<RuleFile, BTreeSet<String>>,
}

fn scan_directory(root: &Path, has_tenants: bool) -> Result<DirectoryScan> {
    let mut found = DirectoryScan::default();
    for entry in std::fs::read_dir(root).with_context(|| format!("list `{}`", root.display()))? {
        let path = entry?.path();
        let name = name_of(&path);
        if name.starts_with('.') {
            continue;
        }
        if !path.is_dir() {
            if !has_tenants {
                add(&mut found, SINGLE_TENANT, &path);
            } else if is_rule_file(&path) {
                let why = "belongs to no tenant; move it into a directory named after the tenant";
                found.complaints.insert(format!("`{}` {why}", path.display()));
            }
        } else if (has_tenants && check_name(&name).is_ok()) || name == SINGLE_TENANT {
            for entry in std::fs::read_dir(&path)? {
                let path = entry?.path();
                if path.is_dir() && !name_of(&path).starts_with('.') {
                    let why = "is not scanned; move its files to the parent directory";
                    found.complaints.insert(format!("the directory `{}` {why}", path.display()));
                }
                add(&mut found, &name, &path);
            }
        } else {
            let why = "is not named after a tenant; a single-tenant node reads files at the top level";
            found.complaints.insert(format!("the directory `{}` {why}", path.display()));
        }
    }
    found.complaints.extend(duplicates(&found));
    Ok(found)
}

/// Reports the groups that are defined twice. Files of the same name at the top and in `fake/` share a namespace.
fn duplicates(found: &DirectoryScan) -> Vec<String> {
    let groups = |place: &RuleFile| -> BTreeSet<String> {
        read_file(&place.path).into_iter().flat_map(|(groups, _)| groups).map(|group| group.name).collect()
    };
    let mut duplicates = Vec::new();
    for (first, last) in found.files.keys().zip(found.files.keys().skip(1)) {
        if first.key() == last.key() {
            let (ignored, used) = (first.path.display(), last.path.display());
            duplicates.extend(groups(first).intersection(&groups(last)).map(|group| {
                format!(
                    "`{ignored}`, group `{group}`: ignored because `{used}` has the same group; rename one"
                )
            }));
        }
    }
    duplicates
}

/// The result of checking `rules.directory` without a running node.
#[derive(Debug, Default)]
pub struct Report {
    /// Rule files and groups that a node would reject.
    pub errors: Vec<String>,
    /// Files and fields that a node would skip.
    pub warnings: Vec<String>,
}

/// The groups in a node's data directory, if they are readable. Unlike a node, this never repairs the file.
fn stored_groups(data_dir: &Path) -> Vec<(Name, Kept)> {
    #[derive(Deserialize)]
    struct StoredGroups {
        groups: Vec<(Name, Kept)>,
    }
    let parse = |bytes: &[u8]| Ok(serde_json::from_slice::<StoredGroups>(bytes)?.groups);
    let stored = state_file::read(&data_dir.join("rules.json"), 4 * BYTES_MAX as u64, parse);
    stored.ok().flatten().unwrap_or_default()
}

/// Checks every rule file as a node does when it loads them.
pub fn check(config: &Config) -> Report {
    let root = &config.rules.directory;
    if root.as_os_str().is_empty() {
        return Report::default();
    }
    let found = match scan_directory(root, config.server.tenancy == Tenancy::Header) {
        Ok(found) => found,
        Err(error) => return Report { errors: vec![format!("{error:#}")], warnings: Vec::new() },
    };
    let mut errors = duplicates(&found);
    let mut warnings: Vec<String> =
        found.complaints.iter().filter(|complaint| !errors.contains(complaint)).cloned().collect();
    // A rule may use a series that another file records, or a group that was created through the API.
    let mut recorded: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut note = |tenant: &str, group: &Group| {
        let names = group.rules.iter().map(|rule| rule.record.clone()).filter(|name| !name.is_empty());
        recorded.entry(tenant.to_owned()).or_default().extend(names);
    };
    let stored = stored_groups(&config.server.data_dir);
    for (name, kept) in &stored {
        kept.group.iter().for_each(|group| note(&name.tenant, group));
    }
    for place in found.files.keys() {
        let groups = read_file(&place.path).into_iter().flat_map(|(groups, _)| groups);
        groups.for_each(|group| note(&place.tenant, &group));
    }
    let (limits, mut counts) = (config.tenant_limits(), BTreeMap::new());
    for place in found.files.keys() {
        let file = place.path.display();
        let (groups, strangers) = read_file(&place.path).unwrap_or_else(|error| {
            errors.push(format!("`{file}`: {error:#}"));
            (Vec::new(), Vec::new())
        });
        warnings.extend(strangers.iter().map(|stranger| format!("`{file}`, {stranger}")));
        for group in groups {
            let count = counts.entry(&place.tenant).and_modify(|count| *count += 1).or_insert(1);
            let mut problems = problems_beside(&group, recorded.entry(place.tenant.clone()).or_default());
            problems.extend(over_limits(limits.of(&place.tenant), group.rules.len(), *count));
            errors.extend(
                problems.iter().map(|problem| format!("`{file}`, group `{}`: {problem}", group.name)),
            );
        }
    }
    Report { errors, warnings }
}

fn name_of(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

fn is_rule_file(path: &Path) -> bool {
    let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
    EXTENSIONS.iter().any(|known| known.eq_ignore_ascii_case(ending)) && !name_of(path).starts_with('.')
}

fn add(found: &mut DirectoryScan, tenant: &str, path: &Path) {
    let Ok(meta) = std::fs::metadata(path) else { return };
    if !meta.is_file() {
        return;
    }
    if !is_rule_file(path) {
        let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
        if SIMILAR_EXTENSIONS.iter().any(|similar| similar.eq_ignore_ascii_case(ending))
            && !name_of(path).starts_with('.')
        {
            let why = "is not read: rule files end in `.yml`, `.yaml` or `.rules`";
            found.complaints.insert(format!("`{}` {why}", path.display()));
        }
        return;
    }
    if found.files.len() == FILES_MAX {
        found
            .complaints
            .insert(format!("there are more than {FILES_MAX} rule files; the others are not read"));
        return;
    }
    let place = RuleFile { tenant: tenant.to_owned(), namespace: name_of(path), path: path.to_owned() };
    let hash = durable::read(path, FILE_BYTES_MAX).ok().flatten().map(|bytes| xxh3_64(&bytes));
    found.files.insert(place, (hash, meta.modified().ok()));
}

/// The groups of a file, and warnings about its unknown fields.
fn read_file(path: &Path) -> Result<(Vec<Group>, Vec<String>)> {
    let bytes = durable::read(path, FILE_BYTES_MAX)?.context("the file no longer exists")?;
    let text = std::str::from_utf8(&bytes)?;
    Ok((read::file(text)?, read::strangers(text)))
}

impl RuleFile {
    /// The tenant and the namespace.
    fn key(&self) -> (&str, &str) {
        (&self.tenant, &self.namespace)
    }

    fn has(&self, name: &Name) -> bool {
        name.tenant == self.tenant && name.namespace == self.namespace
    }

    fn name(&self, group: &Group) -> Name {
        Name { tenant: self.tenant.clone(), namespace: self.namespace.clone(), group: group.name.clone() }
    }
}

/// The groups that were loaded from files before the last restart.
fn loaded_groups(data_dir: &Path) -> BTreeSet<Name> {
    let loaded = FROM_DIRECTORY.load_blocking(data_dir);
    let loaded = loaded.unwrap_or_else(|error| {
        tracing::warn!(
            file = FROM_DIRECTORY.name,
            %error,
            "failed to read the list of rule groups that were loaded from files; groups whose files were \
             removed while the node was stopped must be deleted through the API"
        );
        None
    });
    loaded.unwrap_or_default()
}

impl Ruler {
    /// Scans the directory periodically until the future is dropped.
    pub(super) async fn watch_directory(&self) {
        let root = self.parts.config.directory.clone();
        if root.as_os_str().is_empty() {
            return;
        }
        let exec = &self.parts.env.exec;
        let from = self.parts.env.data_dir.clone();
        let mut brought = exec.run(Lane::Disk, move || loaded_groups(&from)).await;
        let mut known = DirectoryScan::default();
        loop {
            let before = &brought | &*lock(&self.removed_from_files);
            known = self.scan_and_apply(&root, known, &mut brought).await;
            *lock(&self.from_files) = Some(brought.clone());
            let tracked = &brought | &*lock(&self.removed_from_files);
            if tracked != before
                && let Err(error) = FROM_DIRECTORY.write(&self.parts.env, tracked).await
            {
                tracing::warn!(%error, "failed to save the list of rule groups that were loaded from files");
            }
            // Both outcomes start the next scan.
            let _ = timeout(SCAN_INTERVAL, RESCAN.notified()).await;
        }
    }

    /// Scans the directory and applies the changes since the scan `known`.
    async fn scan_and_apply(
        &self,
        root: &Path,
        known: DirectoryScan,
        brought: &mut BTreeSet<Name>,
    ) -> DirectoryScan {
        let (from, has_tenants) = (root.to_owned(), self.parts.has_tenants);
        let found = self.parts.env.exec.run(Lane::Disk, move || scan_directory(&from, has_tenants)).await;
        // At startup no file is known, although groups may have been loaded.
        let is_emptied = found.as_ref().is_ok_and(|found| found.files.is_empty()) && !brought.is_empty();
        let mut found = found.unwrap_or_else(|error| DirectoryScan {
            // A failed scan must not delete any group.
            files: known.files.clone(),
            complaints: [format!("{error:#}")].into(),
            rejected: BTreeMap::new(),
        });
        if is_emptied || found.files != known.files || !known.rejected.is_empty() {
            self.apply_files(&known, &mut found, brought).await;
        }
        self.delete_removed_groups(brought).await;
        for complaint in found.complaints.difference(&known.complaints) {
            tracing::warn!(complaint, "found a problem in the rules directory");
        }
        let error = |place: &RuleFile| {
            format!("the rule file `{}` has an error, so its rules were not updated", place.path.display())
        };
        self.report_invalid_files(RULE_FILES, found.rejected.keys().map(error));
        found
    }

    /// Stores the groups of new and changed files, and notes the groups that are no longer in any file.
    async fn apply_files(
        &self,
        known: &DirectoryScan,
        found: &mut DirectoryScan,
        brought: &mut BTreeSet<Name>,
    ) {
        let mut named = BTreeSet::new();
        // The files to read, and the groups to load from each. An empty set means all groups.
        let mut wanted: BTreeMap<RuleFile, BTreeSet<String>> = BTreeMap::new();
        // Files that share a namespace are read together: one may have a group that the other no longer overrides.
        let changed: BTreeSet<(&str, &str)> = (known.files.keys().chain(found.files.keys()))
            .filter(|place| known.files.get(place) != found.files.get(place))
            .map(RuleFile::key)
            .collect();
        for place in found.files.keys() {
            if changed.contains(&place.key()) {
                wanted.insert(place.clone(), BTreeSet::new());
                continue;
            }
            named.extend(brought.iter().filter(|name| place.has(name)).cloned());
            if let Some(groups) = known.rejected.get(place) {
                wanted.insert(place.clone(), groups.clone());
            }
        }
        // An alert may precede the rule that records its series. Retry the rejected groups while that makes progress.
        let mut left = usize::MAX;
        loop {
            let mut complaints = BTreeSet::new();
            for (place, groups) in take(&mut wanted) {
                let said = (&mut found.complaints, &mut complaints);
                let rejected = self.apply_file(&place, &groups, brought, &mut named, said).await;
                if let Some(rejected) = rejected {
                    wanted.insert(place, rejected);
                }
            }
            let rejected: usize = wanted.values().map(|groups| groups.len().max(1)).sum();
            if rejected == 0 || rejected >= left {
                found.complaints.extend(complaints);
                break;
            }
            left = rejected;
        }
        found.rejected = wanted;
        lock(&self.removed_from_files).extend(brought.difference(&named).cloned());
        *brought = named;
    }

    /// Deletes the groups that were removed from this node's files, unless another node may still have them.
    async fn delete_removed_groups(&self, loaded: &BTreeSet<Name>) {
        let (members, me) =
            (self.parts.placements.as_ref().map(|placements| placements.members()), self.me());
        let is_elsewhere = |name: &Name| {
            members.as_ref().is_some_and(|members| {
                let others = members.records.iter().filter(|(node, _)| node.as_str() != me);
                !members.is_complete
                    || others
                        .flat_map(|(_, record)| &record.file_groups)
                        .any(|groups| groups.contains(&fingerprint(name)))
            })
        };
        lock(&self.removed_from_files).retain(|name| !loaded.contains(name));
        let unused: Vec<Name> =
            lock(&self.removed_from_files).iter().filter(|name| !is_elsewhere(name)).cloned().collect();
        for name in unused {
            match self.parts.rules.remove(&name.tenant, &name.namespace, &name.group).await {
                Ok(names) => self.tell_rules(&names).await,
                Err(RulesError::NoGroup) => {}
                // The next scan retries.
                Err(_) => continue,
            }
            lock(&self.removed_from_files).remove(&name);
        }
    }

    /// Adds the receivers, the expiring certificates and the rule files to this node's record.
    pub(crate) fn describe(&self, record: &mut NodeRecord) {
        record.has_receivers = !self.receivers().list.is_empty();
        record.expiring_certificates.clone_from(&lock(&self.certificates));
        if !self.parts.config.evaluate || self.parts.config.directory.as_os_str().is_empty() {
            record.file_groups = None;
        } else if let Some(names) = &*lock(&self.from_files) {
            record.file_groups = Some(names.iter().map(fingerprint).collect());
        }
    }

    /// Stores the `wanted` groups of a file, or all if that set is empty, and returns the rejected ones. A rejected
    /// group keeps its previous version.
    async fn apply_file(
        &self,
        place: &RuleFile,
        wanted: &BTreeSet<String>,
        brought: &BTreeSet<Name>,
        named: &mut BTreeSet<Name>,
        (strange, complaints): (&mut BTreeSet<String>, &mut BTreeSet<String>),
    ) -> Option<BTreeSet<String>> {
        let (path, file) = (place.path.clone(), place.path.display());
        let (groups, strangers) = match self.parts.env.exec.run(Lane::Disk, move || read_file(&path)).await {
            Ok(read) => read,
            Err(error) => {
                complaints.insert(format!("failed to load `{file}`; keeping its previous rules: {error:#}"));
                named.extend(brought.iter().filter(|name| place.has(name)).cloned());
                return Some(BTreeSet::new());
            }
        };
        strange.extend(strangers.into_iter().map(|stranger| format!("`{file}`, {stranger}")));
        let mut rejected = BTreeSet::new();
        for group in groups.into_iter().filter(|group| wanted.is_empty() || wanted.contains(&group.name)) {
            let name = place.name(&group);
            match self.take(&name, &group).await {
                Ok(()) => drop(named.insert(name)),
                Err(error) => {
                    let is_no_logql =
                        |rule: &&Rule| self.parts.rules.parse(&name.tenant, &rule.expr).is_err();
                    let fix = group.rules.iter().filter(is_no_logql).find_map(|rule| mend(&rule.expr));
                    let fix = fix.map(|fix| format!("; {fix}")).unwrap_or_default();
                    complaints.insert(format!("`{file}`, group `{}`: {error}{fix}", name.group));
                    rejected.insert(name.group.clone());
                    if brought.contains(&name) {
                        named.insert(name);
                    }
                }
            }
        }
        (!rejected.is_empty()).then_some(rejected)
    }

    /// Stores a group from a file, unless it is unchanged.
    async fn take(&self, name: &Name, group: &Group) -> Result<(), RulesError> {
        if self.parts.rules.known().get(name).is_some_and(|kept| kept.group.as_ref() == Some(group)) {
            return Ok(());
        }
        let name = self.parts.rules.replace(name.clone(), group.clone()).await?;
        self.tell_rules(&[name]).await;
        Ok(())
    }

    async fn tell_rules(&self, names: &[Name]) {
        if let Some(replication) = &self.parts.replication {
            replication.tell_rules(names).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use grapevine_base::state_file;

    use super::{DirectoryScan, Name, loaded_groups, scan_directory};
    use crate::testbed::Testbed;

    #[test]
    fn a_flipped_bit_does_not_change_the_list_of_groups_from_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rules-directory.json");
        let name = Name { tenant: "fake".into(), namespace: "shop".into(), group: "errors".into() };
        let names = BTreeSet::from([name]);
        state_file::write(&path, &serde_json::to_vec(&names).unwrap()).unwrap();
        fs::write(&path, fs::read_to_string(&path).unwrap().replace("shop", "ship")).unwrap();
        assert_eq!(loaded_groups(dir.path()), names);
    }

    #[tokio::test]
    async fn rule_files_can_use_each_others_series_and_an_error_does_not_affect_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, rules: &str| {
            let text = format!("groups:\n- name: g\n  rules:\n{rules}");
            fs::write(dir.path().join(name), text).unwrap();
        };
        let bed = Testbed::new(1, &[]).await;
        let (ruler, mut brought) = (&bed.node.ruler, BTreeSet::new());
        let rules = || {
            let listed = bed.node.rules.list("fake", None);
            listed.iter().map(|listed| listed.group.rules.len()).collect::<Vec<usize>>()
        };
        // The first file uses a series that the second one records.
        write("a.yml", "  - {alert: A, expr: 'app:lines > 1'}\n");
        let known = ruler.scan_and_apply(dir.path(), DirectoryScan::default(), &mut brought).await;
        assert_eq!(rules(), Vec::<usize>::new());
        let complaint = known.complaints.iter().next().unwrap();
        assert!(
            complaint.contains("group `g`") && complaint.contains("or add a recording rule for it"),
            "{complaint}"
        );
        write("b.yml", "  - {record: 'app:lines', expr: 'sum(rate({a=\"b\"}[1m]))'}\n");
        let known = ruler.scan_and_apply(dir.path(), known, &mut brought).await;
        assert!(rules() == [1, 1] && known.complaints.is_empty(), "{known:?}");

        write("b.yml", "  - {record: 'app:lines', expr: 'sum(rate({a='}\n");
        let known = ruler.scan_and_apply(dir.path(), known, &mut brought).await;
        assert!(rules() == [1, 1] && known.complaints.len() == 1, "what it was before stays: {known:?}");
        let is_reported =
            || ruler.parts.metrics.problems.by_kind().iter().any(|(kind, _)| *kind == super::RULE_FILES);
        assert!(is_reported());
        fs::remove_file(dir.path().join("b.yml")).unwrap();
        ruler.scan_and_apply(dir.path(), known, &mut brought).await;
        assert_eq!(rules(), [1], "what no file has any more goes");
        assert!(!is_reported());
    }

    #[test]
    fn rule_files_are_found_in_the_root_or_in_tenant_directories() {
        let dir = tempfile::tempdir().unwrap();
        for folder in ["fake", "shop", ".git"] {
            fs::create_dir(dir.path().join(folder)).unwrap();
        }
        fs::create_dir(dir.path().join("fake/more")).unwrap();
        for file in
            ["a.yml", "README.md", ".b.yml", "fake/c.yaml", "shop/d.rules", ".git/e.yml", "fake/f.txt"]
        {
            fs::write(dir.path().join(file), "").unwrap();
        }
        let names = |has_tenants| {
            let found = scan_directory(dir.path(), has_tenants).unwrap();
            let names = found.files.into_keys().map(|place| format!("{}/{}", place.tenant, place.namespace));
            (names.collect::<Vec<_>>().join(" "), found.complaints.into_iter().collect::<String>())
        };
        let (files, complaints) = names(false);
        assert!(files == "fake/a.yml fake/c.yaml" && complaints.contains("shop"), "{files} {complaints}");
        assert!(complaints.contains("f.txt` is not read") && complaints.contains("more` is not scanned"));
        let (files, complaints) = names(true);
        assert!(files == "fake/c.yaml shop/d.rules" && complaints.contains("a.yml"), "{files} {complaints}");
    }

    #[tokio::test]
    async fn a_group_in_two_files_of_one_namespace_is_reported_until_one_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("fake")).unwrap();
        for (file, alert) in [("a.yml", "Top"), ("fake/a.yml", "Below")] {
            let text = format!("groups: [{{name: g, rules: [{{alert: {alert}, expr: vector(1)}}]}}]");
            fs::write(dir.path().join(file), text).unwrap();
        }
        let bed = Testbed::new(1, &[]).await;
        let (ruler, mut brought) = (&bed.node.ruler, BTreeSet::new());
        let alert = || bed.node.rules.list("fake", None)[0].group.rules[0].alert.clone();
        let known = ruler.scan_and_apply(dir.path(), DirectoryScan::default(), &mut brought).await;
        assert!(known.complaints.first().unwrap().contains("fake/a.yml` has the same group"), "{known:?}");
        assert_eq!(alert(), "Below");
        fs::remove_file(dir.path().join("fake/a.yml")).unwrap();
        let known = ruler.scan_and_apply(dir.path(), known, &mut brought).await;
        assert!(known.complaints.is_empty() && alert() == "Top", "{known:?}");
    }
}
