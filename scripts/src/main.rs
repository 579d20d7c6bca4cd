//! `cargo xtask`: the commands that developers and CI share.

#[cfg(feature = "nodes")]
mod bench;
mod check;
#[cfg(feature = "nodes")]
mod cluster;
mod order;
#[cfg(feature = "nodes")]
mod packages;
mod run;
#[cfg(feature = "nodes")]
mod soak;
mod tidy;
mod tools;

use std::process::ExitCode;

const HELP: &str = "\
usage: cargo xtask COMMAND

  check [--install] [--seeds N]
                      format, lints, docs, tests, house rules; --install first fetches what the tests need, --seeds
                      then simulates as many seeds, twice each, built for speed
  bench [--hard] [--s3] [--cold] [--mb N] [--binary FILE] [--peer URL] [--peer-pid N] [-- SERVE-OPTIONS]
                      push a gigabyte of logs, ask six queries, print what it took; the peer is a Loki or a VictoriaLogs
  bench --cluster [--hard] [--mb N] [--binary FILE] [-- SERVE-OPTIONS]
                      a quarter of that to one node and to three that keep it thrice, side by side
  bench --death [--members N] [--rate N] [--old FILE [--upgrade]] [--binary FILE] [-- SERVE-OPTIONS]
                      what clients of two members notice when others are killed, stand still, stop, are cut off or
                      have a full disk, and come back; with --old the others are of that release, and with --upgrade
                      they are upgraded in turn instead
  bench --upgrade [--mb N] [--old FILE] [--binary FILE]
                      push to three members, upgrade one under load, back up and restore; print what each took
  bench --agent [--binary FILE]
                      what the agent costs at 10,000 lines a second, and how many it can send
  bench --rules N [--mb N] [--binary FILE]
                      push the gigabyte, and have N alerts evaluated each minute
  bench --needle [--merged] [--times N] [--hard] [--mb N] [--binary FILE] [--peer URL] [-- SERVE-OPTIONS]
                      push the same, ask for needles of every shape, print what was read for each; then ask once it
                      is merged, or of N times as much, which takes 30 MB of disk for each gigabyte
  bench --streams N [--binary FILE] [--peer URL] [-- SERVE-OPTIONS]
                      push N streams of ten lines, ask three queries
  cluster [--release] start three nodes on this machine, to try things with; Ctrl-C ends them
  fleet MACHINES [OLD]
                      boot so many bare Debians; install, join, go back to the binary OLD and upgrade under load, replace
                      one, back up, wipe, restore, and count every line
  package [--only amd64|arm64] [--binary FILE]
                      make packages for apt and dnf, a tarball and an OCI image, into target/package
  soak [--duration 1h] [--rate 1000] [--seed 1] [--faults LIST] [--binary FILE] [--old FILE] [-- SERVE-OPTIONS]
                      run three nodes under writes, queries, alerts, retention and random faults; check every
                      acknowledged line; print memory, file descriptors and disk use over time. LIST is `none` or some of
                      kill,restart,pause,flip-pack,flip-index,lose-index,backup (the default) and kill-all; with --old
                      the third node runs that binary, and the backup is not restored
  tidy                check only the house rules and the order of imports, which compiles nothing
  tools               fetch what the tests need: Debian packages, client libraries, an S3 server, cargo-deny
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match words.as_slice() {
        ["check"] => check::check(),
        ["check", "--install"] => tools::install().and_then(|()| check::check()),
        ["check", "--seeds", seeds] => check::check().and_then(|()| check::simulate(seeds)),
        ["check", "--install", "--seeds", seeds] => {
            tools::install().and_then(|()| check::check()).and_then(|()| check::simulate(seeds))
        }
        ["bench" | "cluster" | "package" | "soak", ..] => with_nodes(&words),
        ["fleet", machines, old @ ..] if old.len() <= 1 => check::fleet(machines, old.first().copied()),
        ["tidy"] => tidy::check().and_then(|()| order::check()),
        ["tools"] => tools::install(),
        ["help" | "--help" | "-h"] => {
            print!("{HELP}");
            Ok(())
        }
        _ => {
            eprint!("{HELP}");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(feature = "nodes")]
fn with_nodes(words: &[&str]) -> anyhow::Result<()> {
    match words {
        ["bench", options @ ..] => bench::bench(options),
        ["soak", options @ ..] => soak::soak(options),
        ["package", options @ ..] => packages::package(options),
        [_, options @ ..] => cluster::cluster(options),
        [] => Ok(()),
    }
}

/// Becomes the same program with all that this takes.
#[cfg(not(feature = "nodes"))]
fn with_nodes(words: &[&str]) -> anyhow::Result<()> {
    use std::os::unix::process::CommandExt;
    // Unoptimised it makes lines more slowly than a node takes them.
    let quick = "profile.dev.package.xtask.opt-level=1";
    let again = ["run", "--quiet", "--package", "xtask", "--features", "nodes", "--config", quick, "--"];
    let error = run::command("cargo", &[&again, words].concat()).exec();
    Err(anyhow::Error::new(error).context("start `cargo`"))
}
