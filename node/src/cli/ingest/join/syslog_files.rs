//! Finds the files in `/var/log` that a syslog daemon fills with copies of the journal.
//!
//! Where the configuration of the host leaves a doubt, a file is collected, because a duplicate is better than a loss.

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

/// Only syslog daemons write these files.
const RESERVED: [&str; 7] =
    ["auth.log", "daemon.log", "kern.log", "messages", "secure", "syslog", "user.log"];
/// Other programs use these names too, so they count only if the daemon's configuration has them.
const SHARED: [&str; 6] = ["cron", "cron.log", "lpr.log", "mail.log", "maillog", "ufw.log"];

const JOURNALD: [&str; 3] =
    ["etc/systemd/journald.conf", "etc/systemd/journald.conf.d", "usr/lib/systemd/journald.conf.d"];
const DAEMONS: [&str; 4] =
    ["etc/rsyslog.conf", "etc/rsyslog.d", "etc/syslog-ng/syslog-ng.conf", "etc/syslog-ng/conf.d"];

/// Matches the inputs of rsyslog and syslog-ng that bypass the journal.
const OTHER_INPUT: &str = concat!(
    r"\bim(udp|p?tcp|relp|dtls|gssapi|file|kafka|http|docker|prog)\b|addunixlistensocket|\bsocket\s*=",
    r"|\b(udp6?|tcp6?|network|syslog|default.network.drivers|wildcard.file|unix.dgram|unix.stream)\s*\("
);
/// The packages of these programs add sockets. HAProxy's lines go to its own file, and those of Postfix to the mail log.
const HAPROXY_SOCKET: &str = "/var/lib/haproxy/dev/log";
const POSTFIX_SOCKET: &str = "/var/spool/postfix/dev/log";

/// The names of the copies, or the reason why the syslog files may have lines that the journal lacks.
pub(super) fn copies_of_journal(root: &Path) -> Result<Vec<&'static str>, String> {
    if !root.join("run/systemd/journal").exists() {
        return Err("journald does not seem to run".into());
    }

    let discards = |line: &String| {
        let line = line.replace(' ', "");
        line == "storage=none"
            || line.strip_prefix("maxlevelstore=").is_some_and(|level| !["debug", "7"].contains(&level))
    };
    if settings(root, &JOURNALD)?.iter().any(discards) {
        return Err("journald does not store all messages".into());
    }

    let daemon = settings(root, &DAEMONS)?;
    let other_input = Regex::new(OTHER_INPUT).expect("the pattern is valid");
    let is_known = |line: &str| line.contains(HAPROXY_SOCKET) || line.contains(POSTFIX_SOCKET);
    if let Some(line) = daemon.iter().find(|line| other_input.is_match(line) && !is_known(line)) {
        return Err(format!("the syslog daemon may have other inputs than the journal (`{line}`)"));
    }

    let has_path = |path: &str| {
        daemon.iter().flat_map(|line| line.split([' ', '\t', '"', ';', '-'])).any(|word| word == path)
    };
    let is_copy = |name: &&str| {
        has_path(&format!("/var/log/{name}")) && !(name.starts_with("mail") && has_path(POSTFIX_SOCKET))
    };
    Ok(RESERVED.into_iter().chain(SHARED.into_iter().filter(is_copy)).collect())
}

/// The lines of these files and of the `.conf` files in these directories, in lower case and without comments.
fn settings(root: &Path, paths: &[&str]) -> Result<Vec<String>, String> {
    let failed = |path: &Path| format!("`{}` cannot be read", path.display());
    let mut files: Vec<PathBuf> = Vec::new();
    for path in paths.iter().map(|path| root.join(path)) {
        if path.is_dir() {
            files.extend(fs::read_dir(&path).map_err(|_| failed(&path))?.flatten().map(|entry| entry.path()));
        } else {
            files.push(path);
        }
    }

    let mut lines: Vec<String> = Vec::new();
    for file in
        files.iter().filter(|file| file.is_file() && file.extension().is_some_and(|end| end == "conf"))
    {
        let text = String::from_utf8_lossy(&fs::read(file).map_err(|_| failed(file))?).to_lowercase();
        lines.extend(
            text.lines().filter_map(|line| line.split('#').next()).map(|line| line.trim().to_owned()),
        );
    }
    Ok(lines)
}
