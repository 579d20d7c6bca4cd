//! `cargo xtask`: the commands that developers and CI share.

#[cfg(feature = "nodes")]
mod bench;
mod cached;
mod check;
#[cfg(feature = "nodes")]
mod cluster;
mod order;
mod packages;
mod proto;
mod run;
#[cfg(feature = "nodes")]
mod soak;
mod tidy;
mod tools;
mod version;

use std::process::ExitCode;

const HELP: &str = "\
usage: cargo xtask COMMAND

  demo [OPTIONS]      run `grapevine demo` on the build that `test` uses, which is quick to compile but not optimized
  test [--optimized] [FILTER...]
                      run the unit tests and the end-to-end tests that need only the binary; it needs no root,
                      --optimized uses the build of `check`, and a FILTER selects tests by a part of their name
  check [--install] [--seeds N] [--skip-quick] [FILTER...]
                      check formatting, lints and house rules, and run all tests but the long ones;
                      --install first installs the test dependencies, --seeds also runs N simulation seeds,
                      --skip-quick leaves out what `test` runs, and with a FILTER only the matching tests run
  check --long [FILTER...]
                      run what `check` leaves out: the searches for injected bugs, more replays, 20 more seeds of the
                      simulator and three of the property tests, the slowest end-to-end tests, and the doc comments
  cached COMMAND...   run a command in a copy of this checkout that keeps its build in ~/.cache/grapevine, as CI does
  lint                run the checks that run no Rust test, including that of the doc comments
  sim ARGUMENTS...    build the simulator incrementally and run it, as in `cargo xtask sim run three-nodes`
  binary              build the optimized binary that `check` tests, and print its path
  previous-binary     build the previous release from its recorded commit unless that is cached, and print its path
  cost [--record]     count the instructions of ingestion, the web UI's views and an export on that binary, and compare them
                      with tests/instructions.txt; --record updates the file, and CARGO_INCREMENTAL=0 selects CI's build
  advisories          download the RustSec database, and check the dependencies for known vulnerabilities
  bench [--search] [--old FILE] [--keep DIR] [--only TEXT] [--mb N] [--binary FILE] [-- SERVE-OPTIONS]
                      push a day of structured logs in 2,400 streams (939 MB), and print the CPU time of the search
                      box's queries on first and later use, the cost of ingestion, and the latency of a short query
                      beside twenty long ones; the options are those of --structured, and --s3 and --merged need
                      --search
  bench --month [--days N] [--mb N] [--corpus DIR] [--old FILE] [--clickhouse PYTHON|off] [--keep DIR] [--only TEXT]
        [--print-queries] [--binary FILE] [-- SERVE-OPTIONS]
                      push 28 days of a site's plain-text logs (350 MB a day, or --mb in all), print the cost of
                      ingestion and of the web UI's searches beside ClickHouse, and fail if their totals differ;
                      --corpus repeats the `*.log` files in DIR instead, with searches for Loghub's samples,
                      --clickhouse names a Python that has `chdb` instead of installing it, and the other options are
                      those of --structured
  bench --daily [--corpus DIR] [--old FILE] [--only TEXT] [--binary FILE] [-- SERVE-OPTIONS]
                      push a week of a small site and two days of 20,000 low-volume streams, and print the CPU time of
                      exports, the web UI's views, aggregations and commands
  bench --protocols [--old FILE] [--mb N] [--binary FILE] [-- SERVE-OPTIONS]
                      send the same lines (50 MB) in each ingestion protocol, and print the CPU time per byte
  bench --plain [--hard] [--s3] [--cold] [--mb N] [--corpus DIR] [--binary FILE] [--peer URL] [--peer-pid N]
        [-- SERVE-OPTIONS]
                      push a gigabyte of text, run six queries and print the resource usage; --hard uses a more
                      demanding load, --s3 stores packs in a local S3 server, --cold repeats the queries with cold
                      caches, and --peer runs the same benchmark against Loki or VictoriaLogs; each implies --plain
  bench --cluster [--hard] [--mb N] [--binary FILE] [-- SERVE-OPTIONS]
                      compare one node with three replicating nodes, using a quarter of that load
  bench --death [--members N] [--rate N] [--old FILE [--upgrade]] [--binary FILE] [-- SERVE-OPTIONS]
                      measure the effect on clients of two nodes while other nodes are killed, paused, stopped,
                      partitioned or out of disk space, and then recover; with --old the other nodes run that
                      binary, and with --upgrade they get a rolling upgrade instead
  bench --upgrade [--mb N] [--old FILE] [--binary FILE]
                      push to three nodes, then time an upgrade of one under load, a backup and a restore
  bench --agent [--binary FILE]
                      measure the agent's resource usage at 10,000 lines per second, and its maximum throughput
  bench --rules N [--mb N] [--binary FILE]
                      push a gigabyte, then evaluate N alerting rules every minute
  bench --needle [--merged] [--times N] [--hard] [--mb N] [--binary FILE] [--peer URL] [-- SERVE-OPTIONS]
                      push a gigabyte, search for rare terms and print how much each query read; --merged repeats
                      the queries after compaction, and --times simulates N times the data, using 30 MB of disk
                      per gigabyte
  bench --structured [nested] [--old FILE] [--s3] [--merged] [--keep DIR] [--only TEXT] [--mb N] [--binary FILE]
        [-- SERVE-OPTIONS]
                      push a day of JSON, logfmt and structured metadata (939 MB), and print the CPU time of twelve
                      queries on first use, with other ranges and steps, and on a dashboard refresh; `nested` uses
                      nested objects, optional fields and long messages, --old also measures that binary and fails
                      if the results differ, --merged writes to a past day instead of the last 24 hours, --keep
                      saves the ingested data in DIR or reuses it, and --only selects queries by a part of their name
  bench --streams N [--binary FILE] [--peer URL] [-- SERVE-OPTIONS]
                      push N streams of ten lines and run three queries
  bench --join NODES [--binary FILE]
                      measure how much data moves when a node joins a cluster of NODES nodes
  bench --scale [--binary FILE] [-- SERVE-OPTIONS]
                      grow a cluster on the nodes' own disks to 50 nodes, and print its copies, and the cost of a push,
                      a query and a join
  bench --aged DAYS [--members N] [--binary FILE]
                      fill a cluster with DAYS small days, and print the disk use of a day and the cost of a restart
  bench --rebuild CHUNKS [--binary FILE]
                      time an index rebuild from a chunk store with CHUNKS chunks
  cluster [--release] start three local nodes for experiments; Ctrl-C stops them
  fleet MACHINES [OLD]
                      boot MACHINES minimal Debian systems; install, join, downgrade to the binary OLD, upgrade
                      under load, replace a node, back up, wipe and restore, and count every line
  package [--all | --only amd64|arm64] [--binary FILE]
                      build a deb, an rpm, a tarball and an OCI image for this host's architecture in target/package;
                      --all and --only select others, which get no image, and --binary packages an existing binary
  reference-host [--record]
                      boot Debian with ordinary software, run routine work and cause failures, and print what
                      `grapevine errors` splits, misses or wrongly lists; --record rewrites the recording that CI replays
  soak [--duration 1h] [--rate 1000] [--seed 1] [--faults LIST] [--binary FILE] [--old FILE] [-- SERVE-OPTIONS]
                      run six nodes under writes, queries, alerts, retention and random faults; check every
                      acknowledged line; print memory, file descriptors and disk use over time. LIST is `none` or some of
                      kill,restart,pause,flip-pack,flip-index,lose-index,backup,leave-join (the default) and kill-all;
                      with --old the last node runs that binary, and the backup is not restored
  tidy                check only the house rules and the import order, without compiling the workspace
  tools               install the test dependencies: Debian packages, client libraries, an S3 server, cargo-deny
  version             copy the version in Cargo.toml to the chart, the manifest, the Compose file and the manual
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match words.as_slice() {
        ["demo", options @ ..] => check::demo::demo(options),
        ["test", filters @ ..] => check::test(filters),
        ["check", options @ ..] => check::check(options),
        ["cached", program, arguments @ ..] => cached::run_in_copy(program, arguments),
        ["lint"] => check::lint(),
        ["sim", arguments @ ..] => check::sim(arguments),
        ["binary"] => check::binary(),
        ["previous-binary"] => check::previous::binary().map(|path| println!("{}", path.display())),
        ["cost"] => check::cost(false),
        ["cost", "--record"] => check::cost(true),
        ["advisories"] => check::lint::advisories(),
        ["bench" | "cluster" | "soak", ..] => with_nodes(&words),
        ["package", options @ ..] => packages::package(options),
        ["fleet", machines, old @ ..] if old.len() <= 1 => check::fleet(machines, old.first().copied()),
        ["reference-host"] => check::reference_host(false),
        ["reference-host", "--record"] => check::reference_host(true),
        ["tidy"] => check::lint::house_rules(),
        ["version"] => version::update(),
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
        [_, options @ ..] => cluster::cluster(options),
        [] => Ok(()),
    }
}

#[cfg(not(feature = "nodes"))]
fn with_nodes(words: &[&str]) -> anyhow::Result<()> {
    run::again_with("nodes", words)
}
