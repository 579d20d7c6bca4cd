//! Processes in namespaces of their own, and a Podman service that leaves nothing behind.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::cluster::printed;
use super::package::{about, stripped};
use super::tools::skipped;
use super::until;

/// A process that is killed when it is dropped.
pub struct Running(pub Child);

impl Running {
    /// Stops it with SIGTERM, so that an agent writes its positions.
    pub fn stop(mut self) {
        rustix::process::kill_process(
            rustix::process::Pid::from_child(&self.0),
            rustix::process::Signal::TERM,
        )
        .unwrap();
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a shell script in its own mount and PID namespaces, with further `options` of `unshare`. Returns `None` if
/// that is not permitted.
pub fn isolated(dir: &Path, options: &[&str], script: &str) -> Option<Running> {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]).args(options);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        skipped("namespaces need root");
        return None;
    }
    let mut command = unshare();
    command.args(["sh", "-ec", script]).current_dir(dir).stdout(Stdio::null());
    Some(Running(command.spawn().unwrap()))
}

/// A Podman service in the network namespace of the thread that started it. Its containers end when it is dropped.
pub struct Podman {
    service: Running,
    dir: PathBuf,
}

impl Podman {
    pub fn start(dir: &Path) -> Option<Self> {
        let podman =
            Podman { service: isolated(dir, &[], include_str!("podman_service.sh"))?, dir: dir.to_owned() };
        until("Podman", || podman.socket().exists().then_some(()));
        Some(podman)
    }

    /// The socket of the Docker-compatible API.
    pub fn socket(&self) -> PathBuf {
        self.dir.join("podman.sock")
    }

    pub fn url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// Runs a `podman` command, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> String {
        let mut command = Command::new("podman");
        command.env("CONTAINERS_CONF", self.dir.join("containers.conf")).args([
            "--remote",
            "--url",
            &self.url(),
        ]);
        printed(&command.args(arguments).output().unwrap())
    }

    /// The resident memory of a container's main process.
    pub fn resident_kib(&self, container: &str) -> u64 {
        let pid = self.run(&["inspect", "--format={{.State.Pid}}", container]);
        // The process ID is valid only in the service's own `/proc`.
        let path = format!("/proc/{}/root/proc/{pid}/status", self.service.0.id());
        let status = std::fs::read_to_string(path).unwrap();
        status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).unwrap().parse().unwrap()
    }

    /// Builds the image of the program under test, and loads it.
    pub fn load_grapevine(&self) {
        let image = xtask_package::image(&about(env!("CARGO_PKG_VERSION")), &stripped(&self.dir)).unwrap();
        let path = self.dir.join("image.tar.gz");
        std::fs::write(&path, image).unwrap();
        self.run(&["load", "--input", path.to_str().unwrap()]);
    }
}
