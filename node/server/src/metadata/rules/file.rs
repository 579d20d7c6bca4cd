//! The file that stores the rule groups: versioned JSON that is replaced as a whole.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use anyhow::Context;
use grapevine_base::state_file;
use grapevine_base::state_file::StateFile;
use serde::{Deserialize, Serialize};

use super::kept::{Groups, Kept, Name};

const VERSION: u32 = 1;
/// The limit of its size is well above the limit for all groups.
pub(crate) const FILE: StateFile<Groups> =
    StateFile { name: "rules.json", bytes_max: 1 << 28, decode: parse, encode };
/// The names of the rule groups that came from `rules.directory`.
pub(crate) const FROM_DIRECTORY: StateFile<BTreeSet<Name>> =
    StateFile::json("rules-directory.json", 16 << 20);

#[derive(Deserialize)]
struct Version {
    version: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileContent {
    version: u32,
    groups: Vec<(Name, Kept)>,
}

/// Reads the groups. A missing file means no groups.
///
/// # Errors
/// The file is unreadable, damaged, or from a newer release.
pub fn read(path: &Path) -> anyhow::Result<Groups> {
    let failed = || format!("read `{}`; restore it from a backup, or move it away", path.display());
    Ok(state_file::load(path, FILE.bytes_max, parse).with_context(failed)?.unwrap_or_default())
}

fn parse(text: &[u8]) -> anyhow::Result<Groups> {
    let Version { version } = serde_json::from_slice(text)?;
    if version != VERSION {
        anyhow::bail!(
            "unsupported file version {version}: this release reads version {VERSION}; use a newer release"
        );
    }
    Ok(serde_json::from_slice::<FileContent>(text)?.groups.into_iter().collect())
}

fn encode(groups: &Groups) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&FileContent { version: VERSION, groups: groups.clone().into_iter().collect() })?)
}

/// Writes the groups durably.
///
/// # Errors
/// The file cannot be written. Its previous content is then unchanged.
pub fn write(path: &Path, groups: Groups) -> anyhow::Result<()> {
    let text = encode(&groups)?;
    state_file::write(path, &text).with_context(|| format!("write `{}`", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{Groups, Kept, Name, read, write};
    use crate::metadata::rules::read::group;

    #[test]
    fn rule_groups_round_trip_through_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rules.json");
        assert_eq!(read(&path).unwrap(), Groups::new());
        let name = |group: &str| Name { tenant: "t".into(), namespace: "n".into(), group: group.into() };
        let text = "name: a\nlabels: {x: y}\nrules: [{alert: b, expr: c, for: 1m, annotations: {d: e}}]";
        let groups = Groups::from([
            (name("a"), Kept { at: 5, group: Some(group(text).unwrap()) }),
            (name("b"), Kept { at: -1, group: None }),
        ]);
        write(&path, groups.clone()).unwrap();
        assert_eq!(read(&path).unwrap(), groups);
    }

    #[test]
    fn an_invalid_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rules.json");
        for text in ["", "{", r#"{"version":2,"groups":[]}"#, r#"{"version":1}"#, r#"{"groups":[]}"#] {
            std::fs::write(&path, text).unwrap();
            read(&path).unwrap_err();
        }
    }
}
