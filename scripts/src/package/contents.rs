//! The files that all package formats contain.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::archive::gzip;

/// How a package manager treats a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Replaced by the next version.
    Program,
    /// Belongs to the operator. An upgrade does not overwrite local changes.
    Configuration,
    /// Replaced by the next version, and may be left out.
    Document,
}

/// One file.
#[derive(Clone, Debug)]
pub struct File {
    /// The installed path, without the leading slash.
    pub path: &'static str,
    /// The kind of file.
    pub kind: Kind,
    /// The permissions.
    pub mode: u32,
    /// The contents.
    pub bytes: Vec<u8>,
}

/// The files that are copied from the checkout: the installed path, the source relative to `scripts`, and the kind.
const TAKEN: [(&str, &str, Kind); 15] = [
    ("etc/grapevine/grapevine.toml", "packages/grapevine.toml", Kind::Configuration),
    ("etc/grapevine/environment", "packages/environment", Kind::Configuration),
    ("usr/share/doc/grapevine/copyright", "../LICENSE", Kind::Document),
    ("usr/share/doc/grapevine/CHANGELOG.md", "../CHANGELOG.md", Kind::Document),
    (
        "usr/share/doc/grapevine/examples/cluster.conf",
        "systemd/grapevine.service.d/cluster.conf",
        Kind::Document,
    ),
    ("usr/share/doc/grapevine/examples/alerts.yml", "packages/alerts.yml", Kind::Document),
    ("usr/share/doc/grapevine/examples/dashboard.json", "packages/dashboard.json", Kind::Document),
    ("usr/share/doc/grapevine/examples/agent.conf", "systemd/grapevine.service.d/agent.conf", Kind::Document),
    (
        "usr/share/doc/grapevine/examples/directory.conf",
        "systemd/grapevine.service.d/directory.conf",
        Kind::Document,
    ),
    ("usr/share/doc/grapevine/examples/https.conf", "systemd/grapevine.service.d/https.conf", Kind::Document),
    (
        "usr/share/doc/grapevine/examples/journal-upload.conf",
        "systemd/systemd-journal-upload.service.d/grapevine.conf",
        Kind::Document,
    ),
    ("usr/share/doc/grapevine/examples/s3.conf", "systemd/grapevine.service.d/s3.conf", Kind::Document),
    ("usr/share/doc/grapevine/examples/cold.conf", "systemd/grapevine.service.d/cold.conf", Kind::Document),
    (
        "usr/share/doc/grapevine/examples/syslog.conf",
        "systemd/grapevine.service.d/syslog.conf",
        Kind::Document,
    ),
    ("usr/share/doc/grapevine/examples/make-repository", "packages/make-repository", Kind::Document),
];

/// Where zsh looks for completions, except on Debian.
pub(crate) const ZSH_COMPLETIONS: &str = "usr/share/zsh/site-functions/_grapevine";

/// The files that the program generates: the installed path, and the arguments that print the file.
const PRINTED: [(&str, &[&str]); 3] = [
    ("usr/share/bash-completion/completions/grapevine", &["completions", "bash"]),
    (ZSH_COMPLETIONS, &["completions", "zsh"]),
    ("usr/share/fish/vendor_completions.d/grapevine.fish", &["completions", "fish"]),
];

/// Collects the files of a package. `program` is the binary to package. `printer` is a build of it for this machine,
/// which prints the completions and the man page. `scripts` is the checkout's `scripts` directory.
///
/// # Errors
/// Fails if a file cannot be read or the program does not run.
pub fn contents(program: &Path, printer: &Path, scripts: &Path) -> Result<Vec<File>> {
    let read = |path: &Path| std::fs::read(path).with_context(|| format!("read `{}`", path.display()));
    let mut files = vec![
        File { path: "usr/bin/grapevine", kind: Kind::Program, mode: 0o755, bytes: read(program)? },
        File {
            path: "usr/share/man/man1/grapevine.1.gz",
            kind: Kind::Document,
            mode: 0o644,
            bytes: gzip(&printed(printer, &["man"])?, 9)?,
        },
    ];
    for path in ["usr/lib/systemd/system/grapevine.service", "usr/lib/systemd/system/grapevine-agent.service"]
    {
        let unit =
            String::from_utf8(read(&scripts.join(path.replace("usr/lib/systemd/system", "systemd")))?)?;
        files.push(File {
            path,
            kind: Kind::Program,
            mode: 0o644,
            bytes: unit.replace("/usr/local/bin/", "/usr/bin/").into_bytes(),
        });
    }
    for (path, arguments) in PRINTED {
        files.push(File { path, kind: Kind::Program, mode: 0o644, bytes: printed(printer, arguments)? });
    }
    for (path, source, kind) in TAKEN {
        let mode = if source.ends_with("make-repository") { 0o755 } else { 0o644 };
        files.push(File { path, kind, mode, bytes: read(&scripts.join(source))? });
    }
    files.sort_by_key(|file| file.path);
    Ok(files)
}

fn printed(program: &Path, arguments: &[&str]) -> Result<Vec<u8>> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("start `{}`", program.display()))?;
    ensure!(output.status.success(), "`{} {}` failed", program.display(), arguments.join(" "));
    Ok(output.stdout)
}

/// The directories that contain these files, parents first.
pub(crate) fn folders(files: &[File]) -> Vec<String> {
    let mut folders = std::collections::BTreeSet::new();
    for file in files {
        let above = Path::new(file.path).ancestors().skip(1);
        folders.extend(above.map(|folder| folder.display().to_string()).filter(|folder| !folder.is_empty()));
    }
    folders.into_iter().collect()
}
