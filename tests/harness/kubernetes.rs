//! A real Kubernetes API server with RBAC and Pod Security admission, and its clients. It has no controllers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};

use super::cluster::printed;
use super::daemon::{Daemon, free_port};
use super::node::GRAPEVINE;
use super::package::scripts;
use super::tools::{skipped, tool};
use super::until;

/// The directory with the API server, `kubectl`, `helm` and `docker-compose`.
pub fn programs() -> Option<PathBuf> {
    let programs = tool("kubernetes")?.join("bin");
    if !programs.is_dir() {
        skipped("`cargo xtask tools` needs micromamba to fetch Kubernetes and Compose");
        return None;
    }
    Some(programs)
}

/// An API server whose administrator has the token `secret`.
pub struct ApiServer {
    _processes: [Daemon; 2],
    programs: PathBuf,
    dir: PathBuf,
    pub port: u16,
}

impl ApiServer {
    /// Starts the server and its etcd. The server's certificate is `certificates/apiserver.crt` in `dir`.
    pub fn start(dir: &Path) -> Option<Self> {
        let programs = programs()?;
        let [client, peer, port] = [(); 3].map(|()| free_port());
        let (store, mut etcd) = (format!("http://127.0.0.1:{client}"), Command::new(programs.join("etcd")));
        etcd.current_dir(dir).args(["--listen-client-urls", &store, "--advertise-client-urls", &store]);
        let etcd = Daemon::start(etcd.arg(format!("--listen-peer-urls=http://127.0.0.1:{peer}")), client);
        fs::write(dir.join("tokens.csv"), "secret,admin,1,system:masters\n").unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(dir.join("account.key"), key.serialize_pem()).unwrap();
        fs::write(dir.join("account.pub"), key.public_key_pem()).unwrap();
        let mut server = Command::new(programs.join("kube-apiserver"));
        server.current_dir(dir).args([format!("--etcd-servers={store}"), format!("--secure-port={port}")]);
        server.args([
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--cert-dir=certificates",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            "--disable-admission-plugins=ServiceAccount",
            "--service-account-issuer=test",
            "--service-account-key-file=account.pub",
            "--service-account-signing-key-file=account.key",
        ]);
        let server = ApiServer {
            _processes: [Daemon::start(&mut server, port), etcd],
            programs,
            dir: dir.to_owned(),
            port,
        };
        let kubeconfig = json!({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "clusters": [{
                "name": "test",
                "cluster": {"server": server.url(), "certificate-authority": "certificates/apiserver.crt"}
            }],
            "users": [{"name": "admin", "user": {"token": "secret"}}],
        });
        fs::write(dir.join("admin.conf"), kubeconfig.to_string()).unwrap();
        std::os::unix::fs::symlink(scripts(), dir.join("scripts")).unwrap();
        until("the API server", || {
            server.try_shell("kubectl get --raw /readyz").status.success().then_some(())
        });
        Some(server)
    }

    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Runs a script as the administrator, in a directory that has the checkout's `scripts`.
    pub fn try_shell(&self, script: &str) -> Output {
        let grapevine = Path::new(GRAPEVINE).parent().unwrap();
        let path = format!("{}:{}:/usr/bin:/bin", self.programs.display(), grapevine.display());
        let mut shell = Command::new("bash");
        shell
            .env_clear()
            .env("PATH", path)
            .env("HOME", &self.dir)
            .env("KUBECONFIG", self.dir.join("admin.conf"));
        shell.args(["-euo", "pipefail", "-c", script]).current_dir(&self.dir).output().unwrap()
    }

    /// Runs a script that must succeed, and returns its output.
    pub fn shell(&self, script: &str) -> String {
        printed(&self.try_shell(script))
    }

    /// Posts an object to an API path, and returns it as it was stored.
    pub fn create(&self, path: &str, object: &Value) -> Value {
        fs::write(self.dir.join("object.json"), object.to_string()).unwrap();
        serde_json::from_str(&self.shell(&format!("kubectl create --raw '{path}' -f object.json"))).unwrap()
    }
}
