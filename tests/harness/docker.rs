//! A Docker daemon from Debian's unpacked packages, which shares nothing with one that the system may run.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cluster::printed;
use super::containers::{Running, isolated};
use super::tools::tool;
use super::until;

const IMAGE: &str = "shop:1.4";

/// A daemon in the network namespace of the thread that started it, which must not be the system's.
pub struct Docker {
    _daemon: Running,
    client: PathBuf,
    dir: PathBuf,
}

impl Docker {
    pub fn start(dir: &Path) -> Option<Self> {
        let client = tool("debian/usr/bin/docker")?;
        let programs = tool("debian/usr")?;
        let script = format!(
            "PATH='{0}/bin:{0}/sbin':$PATH\n{1}",
            programs.display(),
            include_str!("docker_daemon.sh")
        );
        let docker = Docker { _daemon: isolated(dir, &[], &script)?, client, dir: dir.to_owned() };
        docker.wait_until_ready();

        // The image is nearly empty, because containers borrow /usr from the host.
        let root = dir.join("rootfs");
        let archive = dir.join("rootfs.tar");
        std::fs::create_dir_all(root.join("usr")).unwrap();
        for name in ["bin", "lib", "lib64"] {
            symlink(format!("usr/{name}"), root.join(name)).unwrap();
        }
        printed(&Command::new("tar").arg("-cf").arg(&archive).arg(".").current_dir(root).output().unwrap());
        docker.run(&["import", archive.to_str().unwrap(), IMAGE]);

        Some(docker)
    }

    pub fn url(&self) -> String {
        format!("unix://{}/docker.sock", self.dir.display())
    }

    /// Runs a `docker` command, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> String {
        printed(&self.command().args(arguments).output().unwrap())
    }

    /// Starts a container that runs a shell script.
    pub fn start_container(&self, name: &str, options: &[&str], script: &str) {
        let common = [
            "run",
            "--detach",
            "--network=none",
            "--volume=/usr:/usr:ro",
            "--stop-signal=KILL",
            "--name",
            name,
        ];

        self.run(&[&common, options, &[IMAGE, "sh", "-c", script]].concat());
    }

    pub fn restart(&self) {
        let pid = || std::fs::read_to_string(self.dir.join("docker.pid")).ok();
        let before = pid();

        std::fs::write(self.dir.join("restart"), "\n").unwrap();
        until("the end of Docker", || (pid() != before).then_some(()));
        self.wait_until_ready();
    }

    fn wait_until_ready(&self) {
        until("Docker's socket", || self.dir.join("docker.sock").exists().then_some(()));
        until("Docker", || self.command().arg("ps").output().unwrap().status.success().then_some(()));
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.client);

        command.env_clear().env("HOME", &self.dir).env("DOCKER_HOST", self.url());
        command
    }
}
