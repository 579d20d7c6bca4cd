//! Runs a node as users do: `grapevine serve` on a free port, with its own directory.

use std::io::Read;
use std::ops::Deref;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use super::client::{Client, LIMIT};
use super::log::{Log, is_trouble};
use super::net::Namespace;
use super::tls::write_certificates;
use super::tools::tool;
use super::until;

/// The binary under test.
pub const GRAPEVINE: &str = env!("CARGO_BIN_EXE_grapevine");

/// How to start a node.
#[derive(Clone, Debug)]
pub struct Serve {
    binary: PathBuf,
    dir: PathBuf,
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
    listed: Vec<String>,
    place: Option<Namespace>,
    data_limit: Option<u64>,
    resolv_conf: Option<PathBuf>,
    http_listen: Option<String>,
    ca_file: Option<PathBuf>,
}

/// A running node. Dropping it kills the process, and fails the test if it logged an unexpected warning or error.
#[derive(Debug)]
pub struct Node {
    child: Child,
    client: Client,
    log: Log,
    listed: Vec<String>,
}

/// A node that did not start.
#[derive(Debug)]
pub struct Refusal {
    pub status: ExitStatus,
    pub log: String,
}

impl Serve {
    /// Uses this data directory, raises the query limit so that one response holds all lines, and turns off level
    /// detection.
    pub fn on(dir: &Path) -> Self {
        let (arguments, variables, listed, place) = Default::default();
        Serve {
            binary: GRAPEVINE.into(),
            dir: dir.to_owned(),
            arguments,
            variables,
            listed,
            place,
            data_limit: None,
            resolv_conf: None,
            http_listen: None,
            ca_file: None,
        }
        .set("limits.max_entries_limit_per_query", &LIMIT.to_string())
        .set("limits.discover_log_levels", "false")
    }

    /// Runs another binary than the one under test.
    pub fn with_binary(self, binary: &Path) -> Self {
        Serve { binary: binary.to_owned(), ..self }
    }

    /// Adds a command-line argument.
    pub fn with(mut self, argument: impl Into<String>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Adds a setting.
    pub fn set(self, key: &str, value: &str) -> Self {
        self.with(format!("--set={key}={value}"))
    }

    /// Adds an environment variable.
    pub fn variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Offsets the wall clock, for example by `+1h`.
    pub fn with_clock(self, offset: &str) -> Self {
        // The library is installed with the tools, so a quick test must not use it even where it is present.
        tool("debian").expect("libfaketime is installed by `cargo xtask tools`");
        self.variable("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
            .variable("FAKETIME", offset)
            .variable("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    }

    /// Allows warnings and errors that contain `text`.
    pub fn listing(mut self, text: &str) -> Self {
        self.listed.push(text.to_owned());
        self
    }

    /// Runs the node in a network namespace, where it listens on Loki's default port.
    pub fn within(mut self, place: Namespace) -> Self {
        self.place = Some(place);
        self
    }

    /// Sets the address of the HTTP API.
    pub fn at(self, address: &str) -> Self {
        Serve { http_listen: Some(address.to_owned()), ..self }
    }

    /// Serves HTTPS with new certificates, which are written to this directory.
    pub fn with_tls(self, dir: &Path) -> Self {
        write_certificates(dir);
        Serve { ca_file: Some(dir.join("ca.pem")), ..self }
            .set("http.tls_cert", dir.join("cert.pem").to_str().unwrap())
            .set("http.tls_key", dir.join("key.pem").to_str().unwrap())
    }

    /// Sets `RLIMIT_DATA` in bytes.
    pub fn with_data_limit(self, bytes: u64) -> Self {
        Serve { data_limit: Some(bytes), ..self }
    }

    /// Gives the node this file as its `/etc/resolv.conf`, in a mount namespace of its own.
    pub fn with_resolv_conf(self, file: &Path) -> Self {
        Serve { resolv_conf: Some(file.to_owned()), ..self }
    }

    fn command(&self) -> Command {
        let Some(file) = &self.resolv_conf else { return Command::new(&self.binary) };
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#]);
        command.arg(file).arg(&self.binary);
        command
    }

    fn spawn(&self) -> Child {
        let _there = self.place.as_ref().map(Namespace::enter);
        let mut command = self.command();
        let port = if self.place.is_some() { 3100 } else { 0 };
        let address = self.http_listen.clone().unwrap_or_else(|| format!("127.0.0.1:{port}"));
        command.arg("serve").arg("--data-dir").arg(&self.dir).arg(format!("--http-listen={address}"));
        command.args(&self.arguments).envs(self.variables.iter().cloned());
        // Keep the configuration and credentials of the user who runs the tests from the node.
        for name in [
            "GRAPEVINE_CONFIG",
            "AWS_ACCESS_KEY_ID",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_ENDPOINT_URL",
            "AWS_PROFILE",
            "HOME",
        ] {
            if !self.variables.iter().any(|(variable, _)| variable == name) {
                command.env_remove(name);
            }
        }
        if let Some(bytes) = self.data_limit {
            use rustix::process::{Resource, Rlimit, setrlimit};
            let limit = Rlimit { current: Some(bytes), maximum: Some(bytes) };
            // SAFETY: one system call, which is safe between fork and exec.
            unsafe { command.pre_exec(move || Ok(setrlimit(Resource::Data, limit)?)) };
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command.spawn().unwrap()
    }

    /// Starts it and waits until it is ready.
    pub fn start(&self) -> Node {
        let node = self.start_listening();
        until("readiness", || node.get("/ready").status.eq(&200).then_some(()));
        node
    }

    /// Starts it and waits until it listens.
    pub fn start_listening(&self) -> Node {
        let mut child = self.spawn();
        let log = Log::read(child.stderr.take().unwrap());
        let Some(line) = log.line_with("grapevine is listening") else {
            panic!("the node did not start:\n{}", log.whole().join("\n"));
        };
        let address = line.split("address=").nth(1).and_then(|rest| rest.split_whitespace().next());
        let client = Client::new(address.unwrap()).trusting(self.ca_file.clone());
        let client = match &self.place {
            Some(place) => client.within(place.clone()),
            None => client,
        };
        Node { child, client, log, listed: self.listed.clone() }
    }

    /// Starts the node, and expects it to exit on its own.
    pub fn refusal(&self) -> Refusal {
        let mut child = self.spawn();
        let mut log = String::new();
        child.stderr.take().unwrap().read_to_string(&mut log).unwrap();
        Refusal { status: child.wait().unwrap(), log }
    }
}

impl Node {
    /// The process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The client for this node.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// `kill -9`.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn stop(self) -> ExitStatus {
        self.signal(rustix::process::Signal::TERM);
        self.end()
    }

    /// Kills nodes before any of them can miss the others. Dropping them waits for each, which is slow on a busy disk.
    pub fn kill_together(nodes: Vec<Node>) {
        for node in &nodes {
            node.signal(rustix::process::Signal::KILL);
        }
        drop(nodes);
    }

    /// Sends SIGTERM without waiting.
    pub fn terminate(&self) {
        self.signal(rustix::process::Signal::TERM);
    }

    /// Sends SIGHUP, which reloads the configuration.
    pub fn hang_up(&self) {
        self.signal(rustix::process::Signal::HUP);
    }

    /// Waits until the node logs a line that contains `text`.
    pub fn says(&self, text: &str) {
        assert!(self.log.line_with(text).is_some(), "it never said `{text}`");
    }

    /// Stops the node with SIGTERM and returns its whole log.
    pub fn last_words(self) -> String {
        let log = self.log.clone();
        self.stop();
        log.whole().join("\n")
    }

    /// Waits until the node exits on its own.
    pub fn end(mut self) -> ExitStatus {
        until("the end of the process", || self.child.try_wait().unwrap())
    }

    /// Suspends the node with SIGSTOP, and waits until all its threads have stopped.
    pub fn pause(&self) {
        use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};

        self.signal(Signal::STOP);

        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(&self.child)), options).unwrap();
    }

    /// SIGCONT.
    pub fn resume(&self) {
        self.signal(rustix::process::Signal::CONT);
    }

    fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, signal).unwrap();
    }

    /// The current and the peak resident memory, in bytes.
    pub fn memory(&self) -> (u64, u64) {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let field = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name)).unwrap();
            line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
        };
        (field("VmRSS:"), field("VmHWM:"))
    }
}

/// Makes the client's methods available on the node.
impl Deref for Node {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let lines = self.log.whole();
        if std::thread::panicking() {
            eprintln!("--- the node said:\n{}", lines.join("\n"));
            return;
        }
        let listed = |line: &&String| self.listed.iter().any(|text| line.contains(text.as_str()));
        let trouble: Vec<&String> = lines.iter().filter(|line| is_trouble(line) && !listed(line)).collect();
        assert!(trouble.is_empty(), "the node complained of what no one expected: {trouble:#?}");
    }
}

/// Environment variables that hide all CA certificates, as on a machine without `ca-certificates`.
pub const NO_AUTHORITIES: [(&str, &str); 2] = [("SSL_CERT_FILE", "/dev/null"), ("SSL_CERT_DIR", "")];
