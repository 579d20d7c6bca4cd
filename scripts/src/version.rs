//! Copies the version of the workspace to the chart, the manifest, the Compose file and the manual.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::run::root;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The files that name the version.
const FILES: &[&str] = &[
    "scripts/compose/compose.yaml",
    "scripts/kubernetes/chart/Chart.yaml",
    "scripts/kubernetes/chart/values.yaml",
    "scripts/kubernetes/grapevine.yaml",
];

/// What precedes the version in those files.
const PREFIXES: [&str; 3] = ["/grapevine:", "\nversion: ", "\nappVersion: "];

/// Fails if a file names another version.
pub(crate) fn check() -> Result<()> {
    let paths: Vec<PathBuf> = outdated()?.into_iter().map(|(path, _)| path).collect();
    ensure!(
        paths.is_empty(),
        "these files do not name version {VERSION}; run `cargo xtask version`: {paths:#?}"
    );
    Ok(())
}

/// Rewrites the files that name another version.
pub(crate) fn update() -> Result<()> {
    outdated()?.into_iter().try_for_each(|(path, text)| Ok(std::fs::write(path, text)?))
}

/// The files that name another version, with their corrected text.
fn outdated() -> Result<Vec<(PathBuf, String)>> {
    let mut outdated = Vec::new();
    for file in FILES {
        let text = std::fs::read_to_string(root().join(file)).with_context(|| format!("read `{file}`"))?;
        let corrected = with_version(&text, VERSION);
        outdated.extend((corrected != text).then(|| (root().join(file), corrected)));
    }
    Ok(outdated)
}

fn with_version(text: &str, version: &str) -> String {
    PREFIXES.iter().fold(text.to_owned(), |text, prefix| {
        let parts = text.split(prefix).enumerate().map(|(n, part)| {
            let rest = part.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || ".-".contains(c));
            // A host name is followed by a port, which has no dot.
            let is_version = n > 0 && part[..part.len() - rest.len()].contains('.');
            if is_version { format!("{version}{rest}") } else { part.to_owned() }
        });
        parts.collect::<Vec<_>>().join(prefix)
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn image_tags_and_chart_versions_are_replaced_but_not_ports() {
        let text = |v: &str| {
            format!("a.b\nversion: {v}\nimage: ${{I:-localhost/grapevine:{v}}} http://grapevine:3100/")
        };
        assert_eq!(super::with_version(&text("0.1.1-rc.1"), "1.2.3"), text("1.2.3"));
    }
}
