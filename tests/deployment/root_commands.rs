//! Tests the commands that root runs in directories that another account controls.

use std::fs;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::push::Form;
use crate::harness::tools::skipped;
use crate::harness::until;
use crate::harness::workload::Workload;

const ACCOUNT: u32 = 4711;
const SECRET: &str = "only for root\n";
/// The commands that use the directory `home/data`.
const COMMANDS: [&str; 8] = [
    "backup backup",
    "restore backup",
    "fsck",
    "index rebuild",
    "setup --listen 127.0.0.1:3100",
    "user list --set http.users=home/data/config/users.toml",
    "cluster init --peer-listen 127.0.0.1:3101",
    "cluster token --peer-listen 127.0.0.1:3101",
];

/// A directory with the account's `home`, a stopped node in `home/data`, its `backup`, and root's `private/secret`.
struct Site(TempDir);

impl Site {
    fn new() -> Option<Site> {
        if !Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|status| status.success()) {
            skipped("mount namespaces need root");
            return None;
        }

        let site = Site(TempDir::new().unwrap());
        site.shell("mkdir -p home/data private");
        fs::write(site.path("private/secret"), SECRET).unwrap();

        let node = Serve::on(&site.path("home/data")).start();
        node.push(Form::Protobuf, &[Workload { seed: 7 }.push(0, 0..100)]);
        assert!(node.stop().success());
        site.shell(&format!("chown -R {ACCOUNT}:{ACCOUNT} home"));
        site.succeeds("backup backup");
        Some(site)
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.0.path().join(relative)
    }

    fn shell(&self, script: &str) {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&self.0).status().unwrap().success());
    }

    /// Creates a symbolic link that belongs to the account.
    fn link(&self, link: &str, target: &str) {
        symlink(self.path(target), self.path(link)).unwrap();
        lchown(self.path(link), Some(ACCOUNT), Some(ACCOUNT)).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(GRAPEVINE);
        command.args(line.split(' ')).args(["--data-dir", "home/data"]).current_dir(&self.0);
        command.env_remove("GRAPEVINE_CONFIG");
        command
    }

    fn succeeds(&self, line: &str) {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    fn fails(&self, line: &str, text: &str) {
        let Output { status, stderr, .. } = self.command(line).output().unwrap();
        let stderr = String::from_utf8_lossy(&stderr);

        self.is_intact();
        assert!(!status.success() && stderr.contains(text), "{line}: {stderr}");
    }

    fn is_intact(&self) {
        assert_eq!(fs::read_to_string(self.path("private/secret")).unwrap(), SECRET);
        assert_eq!(self.path("private/secret").metadata().unwrap().uid(), 0);
        assert_eq!(fs::read_dir(self.path("private")).unwrap().count(), 1);
    }
}

#[test]
fn no_command_follows_the_link_of_another_account_to_roots_files() {
    let Some(site) = Site::new() else { return };

    for (link, target) in
        [("backup.tmp", "private/secret"), ("cluster", "private"), ("index/new", "private/new")]
    {
        site.link(&format!("home/data/{link}"), target);
        for command in COMMANDS.iter().chain(&["serve --http-listen 127.0.0.1:0"]) {
            site.fails(command, &format!("home/data/{link}` is unsafe"));
        }
        site.shell(&format!("rm home/data/{link}"));
    }

    site.shell("ln private/secret home/data/backup.tmp");
    COMMANDS.iter().for_each(|command| site.fails(command, "hard link"));

    site.shell("rm home/data/backup.tmp; mv home/data/packs home/packs");
    site.link("home/data/packs", "private");
    COMMANDS[..4].iter().for_each(|command| site.fails(command, "packs` is unsafe"));

    site.shell("mv home/data home/moved");
    site.link("home/data", "private");
    COMMANDS.iter().for_each(|command| site.fails(command, "home/data` is unsafe"));
}

#[test]
fn a_backup_and_a_users_file_are_not_written_through_the_link_of_another_account() {
    let Some(site) = Site::new() else { return };
    site.shell(&format!("mkdir -m 1777 shared; install -d -o {ACCOUNT} share"));

    site.link("shared/backup", "private");
    site.fails("backup shared/backup/node", "shared/backup` is unsafe");
    site.link("share/packs", "private");
    site.fails("backup share", "symbolic links");
    site.link("home/users.toml", "private/secret");
    site.fails("user token ann --file home/users.toml", "users.toml` is unsafe");
}

#[test]
fn a_link_that_appears_while_a_command_runs_is_not_followed() {
    let Some(site) = Site::new() else { return };
    site.shell("mv home/data/packs home/packs; ln -s ../packs home/data/packs");

    // A backup waits for this lock after it has checked the directory.
    let lock = fs::File::open(site.path("home/data")).unwrap();
    lock.lock().unwrap();
    let log = fs::File::create(site.path("log")).unwrap();
    let mut backup = site.command("backup backup").stdout(Stdio::null()).stderr(log).spawn().unwrap();
    until("a waiting backup", || {
        fs::read_to_string(site.path("log")).unwrap().contains("waiting").then_some(())
    });

    for entry in fs::read_dir(site.path("home/data")).unwrap().collect::<Vec<_>>() {
        let name = PathBuf::from(entry.unwrap().file_name()).with_extension("tmp");
        let link = format!("home/data/{}", name.display());
        if !site.path(&link).is_symlink() {
            site.link(&link, "private/secret");
        }
    }
    drop(lock);

    backup.wait().unwrap();
    site.is_intact();
    assert!(fs::read_to_string(site.path("log")).unwrap().contains("failed to record"));
}

#[test]
fn files_in_the_data_directory_cannot_direct_root_elsewhere() {
    let Some(site) = Site::new() else { return };

    // A state file without its second line, the checksum, is valid.
    site.shell(
        r#"sed -i "s|\"chunk_store\": *\"\"|\"chunk_store\":\"$PWD/private\"|; 2,\$d" home/data/storage.settings*"#,
    );
    site.fails("restore backup", "pass --chunk-store");

    site.shell(r#"mkdir home/data/config; echo "http.users = '$PWD/private/users'" > home/data/config/grapevine.toml"#);
    site.fails("setup", "pass --config");
}

#[test]
fn links_of_root_and_links_to_the_accounts_own_files_keep_working() {
    let Some(site) = Site::new() else { return };
    site.shell("mkdir disk; mv home/data disk; ln -s ../disk/data home; mv disk/data/packs disk; ln -s ../packs disk/data");
    site.shell("mv disk/data/index disk; mv backup disk; ln -s disk/backup; chmod 700 disk/backup; cp -al disk/data copy");
    site.link("disk/data/index", "disk/index");

    COMMANDS.iter().for_each(|command| site.succeeds(command));
    site.succeeds("backup home/backup");
    site.shell(&format!("chown -R {ACCOUNT} disk/backup/*"));
    COMMANDS[..2].iter().for_each(|command| site.succeeds(command));
    site.shell("test -z \"$(find disk/data ! -type l -uid 0)\"");
}

#[test]
fn a_linked_index_gets_files_of_the_account_and_keeps_those_of_root() {
    let Some(site) = Site::new() else { return };
    site.shell(
        "mv home/data/index disk; rm -r disk/2* home/data/packs/fake; cp private/secret disk; sleep 2.1",
    );
    site.link("home/data/index", "disk");

    for command in ["restore backup", "index rebuild"] {
        site.succeeds(command);
        site.shell(r#"test -f disk/2*/data.mdb; test "$(find disk -uid 0)" = disk/secret"#);
    }
}
