//! A node that runs under callgrind, and a minimal HTTP client for it.
#![allow(clippy::disallowed_methods, reason = "this waits for a real process")]

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::check::scratch;
use crate::run::{command, output};

/// How long the start or a request may take. Only a broken node reaches it.
const DEADLINE: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The workers that prepare new packs for searches, in the order in which they run.
const INDEXERS: [&str; 3] = ["ship", "merge", "slice"];
/// Leaves out the construction of the states of lazy DFAs. Threads have their own caches of them, so this cost depends on
/// which thread gets a task, and would change a count by up to a third.
const WITHOUT_LAZY_STATES: [&str; 2] =
    ["--toggle-collect=*::Lazy>::cache_next_state", "--collect-atstart=yes"];

/// With the default, an export would adapt its queries to the speed of the machine.
const LONG_TIMEOUT: &str = "--set=limits.query_timeout=30m";
/// The sidebar has a series for each low-volume stream and level.
const MANY_SERIES: &str = "--set=limits.max_query_series=10000";

pub(super) struct Node {
    process: Child,
    address: String,
    /// The directory of the data and of the pipes to callgrind.
    scratch: PathBuf,
    /// The directory of the log and the profiles.
    profiles: PathBuf,
}

impl Node {
    /// Starts a node. Its workers are paused, or a slower run would count more of their rounds.
    pub(super) fn start(binary: &Path, profiles: &Path) -> Result<Self> {
        let scratch = scratch::choose()?.join(format!("grapevine-cost-{}", std::process::id()));
        fs::create_dir(&scratch).with_context(|| format!("create `{}`", scratch.display()))?;
        if profiles.exists() {
            fs::remove_dir_all(profiles)?;
        }
        fs::create_dir_all(profiles)?;

        // With one core, the node divides its work in the same way on every machine.
        let mut valgrind = command("taskset", &["--cpu-list", &allowed_core()?, "valgrind", "--quiet"]);
        valgrind.args(["--tool=callgrind", "--instr-atstart=no"]).args(WITHOUT_LAZY_STATES);
        valgrind.arg(format!("--callgrind-out-file={}/dump", profiles.display())).arg(pipes(&scratch));
        valgrind
            .arg(binary)
            .args(["serve", "--http-listen=127.0.0.1:0", LONG_TIMEOUT, MANY_SERIES, "--data-dir"])
            .arg(scratch.join("data"));
        valgrind.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        valgrind.stdin(Stdio::null()).stderr(File::create(profiles.join("node.log"))?);

        let process = valgrind.spawn().context("start `taskset`")?;
        let mut node = Node { process, address: String::new(), scratch, profiles: profiles.to_owned() };
        node.address = node.await_address()?;

        let workers = node.get("/workers", &[])?;
        for name in workers.as_array().into_iter().flatten().filter_map(|worker| worker["name"].as_str()) {
            node.control(name, "pause")?;
        }
        Ok(node)
    }

    fn await_address(&mut self) -> Result<String> {
        let began = Instant::now();
        loop {
            let log = fs::read_to_string(self.profiles.join("node.log"))?;
            let address = log.split_once("is listening address=").and_then(|(_, rest)| rest.split_once(' '));
            if let Some((address, _)) = address {
                return Ok(address.to_owned());
            }

            let is_starting = self.process.try_wait()?.is_none() && began.elapsed() < DEADLINE;
            ensure!(is_starting, "the node did not start under valgrind:\n{log}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the instructions that the node executes during some work, and keeps their profile under its name.
    pub(super) fn count(&self, name: &str, work: impl FnOnce() -> Result<()>) -> Result<u64> {
        self.tell_callgrind(&["instrumentation", "on"])?;
        self.tell_callgrind(&["zero"])?;
        work()?;
        self.tell_callgrind(&["dump"])?;

        // Callgrind numbers its files.
        let files = fs::read_dir(&self.profiles)?.filter_map(|entry| entry.ok());
        let dump = files
            .map(|entry| entry.path())
            .find(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("dump.")));
        let profile = self.profiles.join(format!("{name}.callgrind"));
        fs::rename(dump.context("callgrind has written no profile")?, &profile)?;

        let text = fs::read_to_string(&profile)?;
        let total = text.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
        total.with_context(|| format!("`{}` has no total", profile.display()))
    }

    fn tell_callgrind(&self, words: &[&str]) -> Result<()> {
        // The node's timers wake it often enough, so `vgdb` needs no permission to interrupt it.
        let mut vgdb = command("vgdb", &["--max-invoke-ms=0", &format!("--pid={}", self.process.id())]);
        let (is_done, _) = output(vgdb.arg(pipes(&self.scratch)).args(words))?;

        ensure!(is_done, "`vgdb {}` failed; see `{}/node.log`", words.join(" "), self.profiles.display());
        Ok(())
    }

    pub(super) fn push(&self, pushes: &[Vec<u8>]) -> Result<()> {
        pushes.iter().try_for_each(|body| self.send("POST", "/loki/api/v1/push", body).map(drop))
    }

    /// Flushes the lines, and runs one round of the background work on their packs.
    pub(super) fn flush_and_index(&self) -> Result<()> {
        self.control("ship", "resume")?;
        self.send("POST", "/flush", &[])?;

        for name in INDEXERS {
            ["resume", "run", "pause"].into_iter().try_for_each(|order| self.control(name, order))?;
        }
        Ok(())
    }

    fn control(&self, worker: &str, order: &str) -> Result<()> {
        self.send("POST", &format!("/workers/{worker}/{order}"), &[]).map(drop)
    }

    pub(super) fn text(&self, path: &str, parameters: &[(&str, &str)]) -> Result<String> {
        let encode = |text: &str| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
        let pairs: Vec<_> =
            parameters.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();

        self.send("GET", &format!("{path}?{}", pairs.join("&")), &[])
    }

    /// Fails on a response with warnings, because a partial result is cheaper.
    pub(super) fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        let response: Value = self.text(path, parameters)?.parse()?;
        let warnings = &response["warnings"];
        ensure!(warnings.as_array().is_none_or(Vec::is_empty), "`{path}` has warnings: {warnings}");
        Ok(response)
    }

    /// Returns the body of a successful response. In HTTP/1.0, it is not chunked and ends with the connection.
    fn send(&self, method: &str, target: &str, body: &[u8]) -> Result<String> {
        let head = format!(
            "{method} {target} HTTP/1.0\r\nHost: {}\r\nContent-Type: application/x-protobuf\r\nContent-Length: {}\r\n\r\n",
            self.address,
            body.len()
        );
        let mut response = String::new();
        let exchanged = TcpStream::connect(&self.address).and_then(|mut connection| {
            connection.set_read_timeout(Some(DEADLINE))?;
            connection.write_all(&[head.as_bytes(), body].concat())?;
            connection.read_to_string(&mut response)
        });
        exchanged
            .with_context(|| format!("{method} {target}; see `{}/node.log`", self.profiles.display()))?;

        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.0 2") => Ok(body.to_owned()),
            _ => bail!("{method} {target}: {response}"),
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.scratch);
    }
}

fn pipes(scratch: &Path) -> String {
    format!("--vgdb-prefix={}/vgdb", scratch.display())
}

/// The last core on which this process may run.
fn allowed_core() -> Result<String> {
    let status = fs::read_to_string("/proc/self/status")?;
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let core = list.and_then(|list| list.trim().rsplit([',', '-']).next());

    Ok(core.context("`/proc/self/status` lists no cores")?.to_owned())
}
