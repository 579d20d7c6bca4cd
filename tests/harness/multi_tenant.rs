//! Runs a node in its own process, on a free port and with a temporary directory.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

/// A node that reads the tenant from the request header.
pub struct Node {
    process: Child,
    /// The host and port that it listens on.
    pub address: String,
    _dir: TempDir,
}

impl Node {
    /// Starts a node with these settings, as for `--set`.
    pub fn start(keys: &[&str]) -> Node {
        let dir = TempDir::new().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_grapevine"));
        command.args(["serve", "--http-listen", "127.0.0.1:0", "--tenancy", "header"]);
        command.arg("--data-dir").arg(dir.path()).args(keys.iter().flat_map(|key| ["--set", key]));
        let mut process = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines().map_while(Result::ok);
        let address = log.find_map(|line| {
            let (_, rest) = line.split_once("grapevine is listening address=")?;
            rest.split_whitespace().next().map(str::to_owned)
        });
        // Drain the pipe, because the node would block when it is full.
        std::thread::spawn(move || log.for_each(drop));
        Node { process, address: address.expect("the node says where it listens"), _dir: dir }
    }

    /// The port it listens on.
    pub fn port(&self) -> &str {
        self.address.rsplit(':').next().unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
