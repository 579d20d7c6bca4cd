//! A real S3 server on loopback for the conformance suite.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::chunk_store::S3Options;

const KEY: &str = "GRAPEVINETEST";
const SECRET: &str = "a secret of tests alone";

/// The server's process, which is killed when this is dropped.
pub(super) struct S3Server {
    process: Child,
    _root: TempDir,
}

impl S3Server {
    /// Starts it with an empty bucket and points `options` at it. If it is not installed, the test is skipped, or fails
    /// under `CI=true`.
    pub(super) async fn start(options: &mut S3Options) -> Option<Self> {
        let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tools");
        let program =
            PathBuf::from(std::env::var_os("GRAPEVINE_TOOLS").unwrap_or(default.into())).join("bin/s3s-fs");
        if !program.exists() {
            let why = "there is no s3s-fs; run `cargo xtask tools`";
            let is_ci = std::env::var("CI").is_ok_and(|value| !["", "0", "false"].contains(&value.as_str()));
            assert!(!is_ci, "a test must not be skipped under CI=true: {why}");
            // Not `eprintln!`, whose output is captured.
            writeln!(std::io::stderr(), "SKIPPED s3_conforms: {why}").unwrap();
            return None;
        }
        let root = TempDir::new().unwrap();
        std::fs::create_dir(root.path().join(&options.bucket)).unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut command = Command::new(program);
        command.args(["--host", "127.0.0.1", "--port", &address.port().to_string()]);
        command.args(["--access-key", KEY, "--secret-key", SECRET]).arg(root.path());
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let mut server = S3Server { process, _root: root };
        while TcpStream::connect(address).is_err() {
            assert_eq!(server.process.try_wait().unwrap(), None, "the S3 server exited");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        options.endpoint = Some(format!("http://{address}"));
        (options.access_key_id, options.secret_access_key) = (Some(KEY.into()), Some(SECRET.into()));
        Some(server)
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
