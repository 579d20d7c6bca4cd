//! Versions, and the binaries that have them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::cluster::printed;
use crate::harness::files::files;
use crate::harness::node::{GRAPEVINE, Serve};

/// A major, a minor and a patch version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32, pub u32);

/// A `grapevine` binary.
pub struct Binary {
    pub path: PathBuf,
    pub version: Version,
}

impl Version {
    pub fn parse(text: &str) -> Self {
        let numbers: Vec<u32> = text.split('.').map(|number| number.parse().expect(text)).collect();
        Version(numbers[0], numbers[1], numbers[2])
    }

    /// The releases whose answers are recorded, oldest first.
    pub fn recorded() -> Vec<Self> {
        let version = |path: &PathBuf| Some(Self::parse(path.file_name()?.to_str()?.strip_suffix(".jsonl")?));

        let mut versions: Vec<Self> = files(folder()).iter().filter_map(version).collect();
        versions.sort();
        versions
    }

    pub fn last_recorded() -> Self {
        Self::recorded().pop().expect("a release is recorded")
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}.{}", self.0, self.1, self.2)
    }
}

impl Binary {
    pub fn at(path: impl AsRef<Path>) -> Self {
        let path = path.as_ref();
        let path = path.canonicalize().unwrap_or_else(|error| panic!("`{}`: {error}", path.display()));
        let line = printed(&Command::new(&path).arg("--version").output().unwrap());

        Binary { path, version: Version::parse(line.split_whitespace().nth(1).unwrap()) }
    }

    /// The binary that is tested or recorded: that of `RELEASE_BINARY`, or else this build.
    pub fn tested() -> Self {
        Self::at(std::env::var_os("RELEASE_BINARY").unwrap_or_else(|| GRAPEVINE.into()))
    }

    pub fn serve(&self, dir: &Path) -> Serve {
        Serve::on(dir).with_binary(&self.path)
    }

    /// Runs a command in a directory, asserts that it succeeds, and returns its output.
    #[track_caller]
    pub fn run(&self, dir: &Path, arguments: &[&str]) -> String {
        let output = Command::new(&self.path).args(arguments).current_dir(dir).env_clear().output().unwrap();

        assert!(output.status.success(), "{arguments:?}: {output:?}");
        printed(&output)
    }
}

/// The folder of the records. Tests run in the folder of their crate.
pub fn folder() -> &'static Path {
    Path::new("../tests/releases")
}

/// Whether the tests record the tested binary as a release, instead of checking it.
pub fn is_recording() -> bool {
    std::env::var_os("RECORD_RELEASE").is_some()
}
