//! Finds the files in `/var/log` that a syslog daemon fills with copies of the journal, or of another file.
//!
//! Where the configuration of the host leaves a doubt, a file is collected, and the agent compares its lines with the journal.

use std::path::{Path, PathBuf};
use std::{fs, io};

use regex::Regex;

/// Only syslog daemons write these files.
const RESERVED: [&str; 7] =
    ["auth.log", "daemon.log", "kern.log", "messages", "secure", "syslog", "user.log"];
/// Other programs use these names too, so they count only if the daemon's configuration has them.
const SHARED: [&str; 14] = [
    "cron",
    "cron.log",
    "debug",
    "localmessages",
    "lpr.log",
    "mail",
    "mail.err",
    "mail.info",
    "mail.log",
    "mail.warn",
    "maillog",
    "spooler",
    "ufw.log",
    "warn",
];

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

/// The names of the files that need not be collected.
pub(super) fn redundant_files(root: &Path, has_journal: bool) -> Vec<&'static str> {
    let Ok(daemon) = settings(root, &DAEMONS) else { return Vec::new() };
    let mentions = |path: &str| {
        daemon
            .iter()
            .flat_map(|line| line.split([' ', '\t', '"', ';', '-']))
            .filter(|word| *word == path)
            .count()
    };
    let writers = |name: &str| mentions(&format!("/var/log/{name}"));

    if has_journal && journal_has_all_input(root, &daemon) {
        // Postfix can bypass the journal. The first of these files has all of its lines.
        let mail_log = ["mail.log", "maillog", "mail"].into_iter().find(|name| writers(name) > 0);
        let is_needed = |name: &str| {
            mentions(POSTFIX_SOCKET) > 0 && mail_log.map_or(name.starts_with("mail"), |log| name == log)
        };
        let shared = SHARED.into_iter().filter(|name| writers(name) > 0 && !is_needed(name));

        return RESERVED.into_iter().chain(shared).collect();
    }

    let parts = parts_of_syslog(&daemon);
    RESERVED.into_iter().chain(SHARED).filter(|name| parts.contains(name) && writers(name) == 1).collect()
}

fn journal_has_all_input(root: &Path, daemon: &[String]) -> bool {
    let discards = |line: &String| {
        let line = line.replace(' ', "");
        line == "storage=none"
            || line.strip_prefix("maxlevelstore=").is_some_and(|level| !["debug", "7"].contains(&level))
    };
    let other_input = Regex::new(OTHER_INPUT).expect("the pattern is valid");
    let is_known = |line: &str| line.contains(HAPROXY_SOCKET) || line.contains(POSTFIX_SOCKET);

    root.join("run/systemd/journal").exists()
        && settings(root, &JOURNALD).is_ok_and(|lines| !lines.iter().any(discards))
        && !daemon.iter().any(|line| other_input.is_match(line) && !is_known(line))
}

/// The files whose lines rsyslog also writes to `syslog`. Their rules must be next to its rule, with no filter between them.
fn parts_of_syslog(daemon: &[String]) -> Vec<&str> {
    let pattern =
        Regex::new(r"^([a-z0-9*][a-z0-9*,;.=!]*)\s+-?/var/log/(\S+)$").expect("the pattern is valid");
    let rules: Vec<Option<[&str; 2]>> =
        daemon.iter().map(|line| Some(pattern.captures(line)?.extract::<2>().1)).collect();

    let mut parts = Vec::new();
    for run in rules.split(Option::is_none) {
        let has_all = run.contains(&Some(["*.*", "syslog"]));
        let has_all_but_logins = run.contains(&Some(["*.*;auth,authpriv.none", "syslog"]));
        let is_part = |[selector, name]: &&[&str; 2]| {
            *name != "syslog" && (has_all || has_all_but_logins && !selects_logins(selector))
        };

        parts.extend(run.iter().flatten().filter(is_part).map(|[_, name]| *name));
    }
    parts
}

/// Whether a selector may match the facility `auth` or `authpriv`.
fn selects_logins(selector: &str) -> bool {
    selector.split(';').fold(false, |selects, part| match part {
        "auth,authpriv.none" => false,
        _ if part.ends_with(".none") => selects,
        _ => selects || ["*.", "*,", "auth", "security"].iter().any(|facility| part.contains(facility)),
    })
}

/// The statements of these files and of the `.conf` files in these directories, in lower case. An empty one ends each file.
fn settings(root: &Path, paths: &[&str]) -> io::Result<Vec<String>> {
    let mut files: Vec<PathBuf> = Vec::new();
    for path in paths.iter().map(|path| root.join(path)) {
        if path.is_dir() {
            files.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
        } else {
            files.push(path);
        }
    }

    let mut lines: Vec<String> = Vec::new();
    for file in
        files.iter().filter(|file| file.is_file() && file.extension().is_some_and(|end| end == "conf"))
    {
        let text = String::from_utf8_lossy(&fs::read(file)?).to_lowercase();
        let statements = text.lines().filter_map(|line| line.split('#').next()).map(str::trim);
        let text = statements.filter(|line| !line.is_empty()).collect::<Vec<&str>>().join("\n");

        lines.extend(text.replace("\\\n", "").lines().chain([""]).map(str::to_owned));
    }
    Ok(lines)
}
