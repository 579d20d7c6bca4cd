//! Tests of links that need no second account: everyone can write to the directory, and few can read the files.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::sync::Arc;

use super::Site;
use crate::files::allowed::AllowingDisk;
use crate::files::disk::{Disk, SystemDisk};
use crate::files::known::{AWAY_WAIT, SECOND};
use crate::files::pattern::Pattern;

impl Site {
    /// A site with the directories `open`, which everyone can write to, and `private`.
    fn shared(pattern: &str) -> Site {
        let site = Site::new(pattern);
        for (name, mode) in [("open", 0o777), ("private", 0o700)] {
            fs::create_dir(site.path(name)).unwrap();
            site.chmod(name, mode);
        }

        site
    }

    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    fn append_private(&self, name: &str, text: &str) {
        self.append(name, text);
        self.chmod(name, 0o600);
    }

    fn hard_link(&self, from: &str, to: &str) {
        fs::hard_link(self.path(from), self.path(to)).unwrap();
    }

    fn refused(&self) -> Vec<&str> {
        self.tracker.unreadable.keys().map(|path| path.rsplit_once('/').unwrap().1).collect()
    }
}

#[test]
fn a_hard_link_to_a_private_file_is_refused_and_does_not_hide_that_file() {
    let mut site = Site::shared("*/*.log");
    site.append_private("private/keys", "secret\n");
    site.append_private("private/real.log", "real\n");
    site.hard_link("private/keys", "open/a.log");
    site.hard_link("private/real.log", "open/b.log");

    site.check(&["real.log: real"]);
    assert_eq!(site.refused(), ["a.log", "b.log"]);
}

#[test]
fn the_hard_links_of_rotation_and_backups_are_not_refused() {
    let mut site = Site::shared("open/*.log");
    site.append_private("open/a.log", "1\n");
    site.append_private("open/b.log", "1\n");
    site.hard_link("open/a.log", "open/a-today");
    site.check(&["a.log: 1", "b.log: 1"]);

    site.hard_link("open/b.log", "private/backup");
    site.restart("open/*.log", |site| site.append("open/b.log", "2\n"));
    site.check(&["b.log: 2"]);
    assert!(site.refused().is_empty());
}

#[test]
fn a_refused_file_keeps_its_position() {
    let mut site = Site::shared("open/*.log");
    site.append_private("private/app", "1\n");
    symlink("../private/app", site.path("open/a.log")).unwrap();
    site.check(&["a.log: 1"]);
    site.append("open/a.log.1", "rotated\n");
    site.check(&["a.log: rotated"]);

    // Anyone can have made the second name of the symbolic link.
    site.hard_link("open/a.log", "private/second");
    site.restart("open/*.log", |site| site.append("private/app", "2\n"));
    for _ in 0..3 {
        site.now += AWAY_WAIT + SECOND;
        site.check(&[]);
        assert_eq!(site.refused(), ["a.log"]);
    }
    assert!(site.reasons().is_empty());

    let patterns = vec![Pattern::new(&site.path("open/a.log"), "/").unwrap()];
    site.tracker.look(site.now, &AllowingDisk { disk: Arc::new(SystemDisk), patterns });
    site.check(&["a.log: 2"]);
}

#[test]
fn a_former_target_is_not_read_for_those_who_can_have_replaced_the_link() {
    let mut site = Site::shared("open/*.log");
    site.append("open/a.log", "1\n");
    site.append_private("private/keys", "secret\n");
    site.check(&["a.log: 1"]);

    let mut records = site.tracker.progress();
    records[0].link = Some(site.path("private/keys"));
    site.tracker = super::tracker(&site.dir, "open/*.log", records, Default::default());

    site.check(&[]);
    assert_eq!(site.refused(), ["keys"]);
}

#[test]
fn paths_resolve_as_in_the_kernel_and_only_regular_files_are_opened() {
    let site = Site::shared("none");
    site.append("private/app", "1\n");
    symlink("open/../private/.", site.path("directory")).unwrap();
    symlink("loop", site.path("loop")).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, site.path("pipe"), 0o600.into()).unwrap();

    let id = |path: &str| SystemDisk.open(path).and_then(|file| file.stat()).ok().map(|stat| stat.id);
    let expected = Some(SystemDisk.stat(&site.path("private/app")).unwrap().id);

    assert_eq!(id(&site.path("directory/../directory//app")), expected);
    assert_eq!(id(&format!("/../proc/self/root{}", site.path("directory/app"))), expected);
    assert_eq!(id("/proc/self/exe/x"), None);
    for name in ["loop", "pipe", "open", "private/app/x", "missing"] {
        assert_eq!(id(&site.path(name)), None, "{name}");
    }
}

#[test]
fn links_in_an_olddir_are_refused_too() {
    const PATTERN: &str = "open/*.log";
    let mut site = Site::shared(PATTERN);
    fs::create_dir(site.path("open/old")).unwrap();
    site.chmod("open/old", 0o777);
    site.append("open/a.log", "1\n");
    site.check(&["a.log: 1"]);

    site.restart(PATTERN, |site| {
        site.append("open/a.log", "2\n");
        site.rename("open/a.log", "open/old/a.log.1");
        site.append_private("private/keys", "1\nsecret\n");
        site.hard_link("private/keys", "open/old/a.log.2");
    });
    assert_eq!(site.pass(20), ["a.log: 2"]);
    assert_eq!(site.refused(), ["a.log.2"]);
}
