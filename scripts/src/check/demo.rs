//! `cargo xtask demo`: runs the demo on the build of `cargo xtask test`, so that a new user compiles each library once.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Result;

use crate::run::{command, run, target_dir};

/// The package has no examples. Selecting them still selects the features that its tests use, which `cargo run` cannot do.
const BUILD: [&str; 6] =
    ["build", "--locked", "--profile=quick", "--package=grapevine", "--bin=grapevine", "--examples"];

/// Builds the program, and replaces this process with its demo.
pub(crate) fn demo(arguments: &[&str]) -> Result<()> {
    run(&mut command("cargo", &BUILD))?;

    let program = target_dir().join("quick/grapevine");
    let error = Command::new(&program).arg("demo").args(arguments).exec();
    Err(anyhow::Error::new(error).context(format!("start `{}`", program.display())))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::BUILD;
    use crate::check::suite::Build;
    use crate::run::{command, output};

    /// A wrapper of rustc that answers cargo's questions, but compiles nothing.
    const NO_COMPILER: &str = "#!/bin/sh\ncase \"$*\" in *--out-dir*) exit 1;; esac\nexec \"$@\"\n";

    /// What a command of cargo would compile. Cargo first creates a directory for each unit, named by a hash of its inputs.
    fn units(arguments: &[&str]) -> BTreeSet<String> {
        let dir = tempfile::tempdir().unwrap();
        let wrapper = dir.path().join("wrapper");
        fs::write(&wrapper, NO_COMPILER).unwrap();
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();

        let mut cargo = command("cargo", arguments);
        cargo.arg("--offline").env("CARGO_TARGET_DIR", dir.path()).env("RUSTC_WRAPPER", wrapper);
        output(&mut cargo).unwrap();

        let build = dir.path().join("quick/build");
        let packages = fs::read_dir(&build).unwrap().map(|package| package.unwrap().path());
        let units = packages.flat_map(|package| fs::read_dir(package).unwrap());
        units.map(|unit| unit.unwrap().path().strip_prefix(&build).unwrap().display().to_string()).collect()
    }

    #[test]
    fn the_tests_reuse_everything_that_the_demo_compiles() {
        let demo = units(&BUILD);
        let tests = units(&[&["test", "--tests"][..], &Build::Quick.arguments()].concat());

        assert!(demo.iter().any(|unit| unit.starts_with("grapevine-server/")));
        assert_eq!(Vec::from_iter(demo.difference(&tests)), Vec::<&String>::new());
    }
}
