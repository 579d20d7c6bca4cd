//! Installs what the tests need beyond the Rust toolchain, and skips what is already installed.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::run::{cache_dir, command, lock, present, run, tools_dir};

/// The programs that the tests run, each with the Debian package that provides it.
const PACKAGES: &[(&str, &str)] = &[
    ("python3", "python3"),
    ("zgrep", "gzip"),
    ("curl", "curl"),
    ("openssl", "openssl"),
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("faketime", "faketime"),
    ("mount", "mount"),
    ("unshare", "util-linux"),
    ("mkfs.btrfs", "btrfs-progs"),
    ("mkfs.ext4", "e2fsprogs"),
    ("systemd-analyze", "systemd"),
    ("systemd-nspawn", "systemd-container"),
    ("logger", "bsdutils"),
    ("chromium", "chromium"),
    ("firefox-esr", "firefox-esr"),
    ("rpm", "rpm"),
    ("dnf", "dnf"),
    ("createrepo_c", "createrepo-c"),
    ("debootstrap", "debootstrap"),
    ("xz", "xz-utils"),
    ("gpg-agent", "gnupg"),
    ("apt-ftparchive", "apt-utils"),
    ("podman", "podman"),
    ("crun", "crun"),
    ("strip", "binutils"),
    ("rsync", "rsync"),
    ("valgrind", "valgrind"),
];
/// Client libraries that push to a running node in the tests, and a mail server.
const PYTHON_CLIENTS: &[&str] = &[
    "aiosmtpd==1.4.6",
    "python-logging-loki==0.3.1",
    "opentelemetry-sdk==1.46.2",
    "opentelemetry-instrumentation-logging==0.67b2",
    "opentelemetry-exporter-otlp-proto-http==1.46.2",
    "opentelemetry-exporter-otlp-proto-grpc==1.46.2",
    "elasticsearch==9.6.2",
    "pygelf==0.4.3",
];
/// The oldest major version of Node.js that the tests and the build of `node/page` support.
const NODE_VERSION: u32 = 26;
/// Client libraries for Node.js, browser test tools, and the build tools and dependencies of `node/page`.
const NODE_PACKAGES: &[&str] = &[
    "winston@3.19.0",
    "winston-loki@6.1.7",
    "splunk-logging@0.11.1",
    "@opentelemetry/sdk-logs@3.2.0",
    "@opentelemetry/exporter-logs-otlp-grpc@0.303.0",
    "playwright-core@1.64.1", // Later ones need a newer Firefox than Debian's.
    "axe-core@4.14.2",
    "oidc-provider@9.17.0",
    "esbuild@0.28.2",
    "typescript@7.1.2",
    "@biomejs/biome@2.6.13",
    "preact@11.3.0",
    "uplot@1.6.32",
    "marked@18.4.6",
];
/// A real Kubernetes API server, its database, and the clients for deployments, each with its package on conda-forge.
/// Debian has none of them in a current version.
const KUBERNETES: [(&str, &str); 5] = [
    ("kube-apiserver", "kubernetes-server=1.34"),
    ("etcd", "etcd"),
    ("kubectl", "kubernetes-client=1.34"),
    ("helm", "kubernetes-helm=4"),
    ("docker-compose", "docker-compose=5"),
];
/// A real S3 server, small enough to build in CI.
const S3_SERVER: (&str, &str) = ("s3s-fs", "0.17.0");
/// Checks the licences, bans and sources of `deny.toml`.
const CARGO_DENY: (&str, &str) = ("cargo-deny", "0.19.0");
/// Runs each test in a process of its own, and reports its duration.
const NEXTEST: (&str, &str) = ("cargo-nextest", "0.9.143");

/// Debian packages whose programs the tests start, each with a file that it provides. They are only unpacked, because
/// installing them would start services that are open to the network, or disturb those that the system runs.
const UNPACKED: &[(&str, &str)] = &[
    ("prometheus", "usr/bin/prometheus"),
    ("prometheus-alertmanager", "usr/bin/prometheus-alertmanager"),
    ("logrotate", "usr/sbin/logrotate"),
    ("rsyslog", "usr/sbin/rsyslogd"),
    ("rsyslog-elasticsearch", "usr/share/doc/rsyslog-elasticsearch/copyright"),
    ("libestr0", "usr/share/doc/libestr0/copyright"),
    ("libfastjson4", "usr/share/doc/libfastjson4/copyright"),
    ("syslog-ng-core", "usr/sbin/syslog-ng"),
    ("libivykis0", "usr/share/doc/libivykis0/copyright"),
    ("libnet1", "usr/share/doc/libnet1/copyright"),
    ("libpcre3", "usr/share/doc/libpcre3/copyright"),
    ("libwrap0", "usr/share/doc/libwrap0/copyright"),
    ("libnsl2", "usr/share/doc/libnsl2/copyright"),
    ("slapd", "usr/sbin/slapd"),
    // slapd needs exactly its own version of this library, and the installed one can be older.
    ("libldap-2.5-0", "usr/share/doc/libldap-2.5-0/copyright"),
    ("libltdl7", "usr/share/doc/libltdl7/copyright"),
    ("busybox", "bin/busybox"),
    ("nginx", "usr/sbin/nginx"),
    ("tinyproxy-bin", "usr/bin/tinyproxy"),
    ("systemd-journal-remote", "lib/systemd/systemd-journal-upload"),
    ("libmicrohttpd12", "usr/share/doc/libmicrohttpd12/copyright"),
    // The package podman has installed the libraries that these need.
    ("docker.io", "usr/sbin/dockerd"),
    ("containerd", "usr/bin/containerd"),
    ("runc", "usr/sbin/runc"),
];

/// Fetches everything.
pub(crate) fn install() -> Result<()> {
    let tools = create_tools_dir()?;
    // Crates are compiled while the other steps wait for the network and the disk.
    std::thread::scope(|scope| {
        let compiled = scope.spawn(|| crates(&tools));
        debian(&tools.join("debian"))?;
        python_clients(&tools)?;
        node_packages(&tools)?;
        kubernetes(&tools.join("kubernetes"))?;
        compiled.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Creates the tools directory as a link into the user's cache, so that it survives `cargo clean` and serves all checkouts.
fn create_tools_dir() -> Result<PathBuf> {
    let _lock = lock("tools")?;
    let tools = tools_dir();
    // Other versions of the tools get another directory.
    let versions = (NODE_PACKAGES, KUBERNETES, S3_SERVER, CARGO_DENY, NEXTEST);
    let name = format!("tools-{:016x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(versions));
    if tools.is_symlink() && !tools.canonicalize().is_ok_and(|linked| linked.ends_with(&name)) {
        std::fs::remove_file(&tools)?;
    }
    match cache_dir().map(|cache| cache.join(name)) {
        Some(cached) if !tools.exists() && std::fs::create_dir_all(&cached).is_ok() => {
            symlink(cached, &tools)?
        }
        _ => std::fs::create_dir_all(&tools)?,
    }
    Ok(tools.canonicalize()?)
}

/// Installs what is missing, and unpacks into `unpacked` what must not be installed.
fn debian(unpacked: &Path) -> Result<()> {
    let mut missing: Vec<&str> =
        PACKAGES.iter().filter(|(p, _)| !present(p)).map(|(_, name)| *name).collect();
    let has_venv = command("python3", &["-c", "import venv, ensurepip"]).status();
    if !has_venv.is_ok_and(|status| status.success()) {
        missing.push("python3-venv");
    }
    let to_unpack = !UNPACKED.iter().all(|(_, program)| unpacked.join(program).is_file());
    let sudo: &[&str] = if present("sudo") { &["sudo"] } else { &[] };
    let apt = |arguments: &[&str]| {
        let words = [sudo, &["apt-get"], arguments].concat();
        run(command(words[0], &words[1..]).env("DEBIAN_FRONTEND", "noninteractive"))
    };
    if to_unpack || !missing.is_empty() {
        apt(&["update", "-q"])?;
    }
    if !missing.is_empty() {
        apt(&[&["install", "-q", "-y", "--no-install-recommends"], missing.as_slice()].concat())?;
    }
    if to_unpack { unpack(unpacked) } else { Ok(()) }
}

/// Replaces the directory, so that it never mixes two versions of a package.
fn unpack(to: &Path) -> Result<()> {
    if to.is_dir() {
        std::fs::remove_dir_all(to)?;
    }
    std::fs::create_dir_all(to)?;

    let packages = UNPACKED.iter().map(|(package, _)| package);
    run(command("apt-get", &["download", "-q"]).args(packages).current_dir(to))?;
    for entry in std::fs::read_dir(to)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "deb") {
            run(command("dpkg-deb", &["-x"]).arg(&path).arg(to))?;
        }
    }
    Ok(())
}

/// The root directory of a minimal Debian with systemd and `curl`. It is fetched on first use.
pub(crate) fn bare_debian() -> Result<PathBuf> {
    let (root, begun) = (tools_dir().join("bookworm"), tools_dir().join("bookworm.begun"));
    if !root.is_dir() {
        let arguments = ["--variant=minbase", "--include=systemd,systemd-sysv,dbus,curl", "bookworm"];
        run(command("debootstrap", &arguments).arg(&begun))?;
        std::fs::rename(begun, &root)?;
    }
    Ok(root)
}

/// Without micromamba the directory stays empty, and the tests that need it cannot run.
fn kubernetes(prefix: &Path) -> Result<()> {
    if KUBERNETES.iter().all(|(program, _)| prefix.join("bin").join(program).is_file()) {
        return Ok(());
    }
    if !present("micromamba") {
        eprintln!("micromamba is not installed, so the tests with Kubernetes and Compose cannot run");
        return Ok(std::fs::create_dir_all(prefix)?);
    }
    conda_forge(prefix, &KUBERNETES.map(|(_, package)| package))
}

fn python_clients(tools: &Path) -> Result<()> {
    let venv = tools.join("python");
    if !venv.join("bin/pip").is_file() {
        run(command("python3", &["-m", "venv"]).arg(&venv))?;
    }
    let python = venv.join("bin/python");
    let arguments =
        [&["-m", "pip", "install", "--quiet", "--disable-pip-version-check"], PYTHON_CLIENTS].concat();
    run(&mut command(&python.to_string_lossy(), &arguments))
}

fn node_packages(tools: &Path) -> Result<()> {
    let is_current = format!("process.exit(parseInt(process.versions.node) < {NODE_VERSION} ? 1 : 0)");
    ensure!(
        command("node", &["--eval", &is_current]).status().is_ok_and(|status| status.success()),
        "the tests need Node.js {NODE_VERSION} or later; install it from https://nodejs.org"
    );

    let prefix = tools.join("node");
    let is_there = |package: &&str| {
        package.rsplit_once('@').is_some_and(|(name, _)| prefix.join("node_modules").join(name).is_dir())
    };
    if NODE_PACKAGES.iter().all(is_there) {
        return Ok(());
    }
    std::fs::create_dir_all(&prefix)?;
    let arguments = [&["install", "--no-audit", "--no-fund", "--silent"], NODE_PACKAGES].concat();
    run(command("npm", &arguments).arg("--prefix").arg(&prefix))
}

/// A program in the tools directory, or else on the `PATH`.
fn program(name: &str) -> Option<PathBuf> {
    let built = tools_dir().join("bin").join(name);
    if built.is_file() { Some(built) } else { present(name).then(|| name.into()) }
}

pub(crate) fn cargo_deny() -> Option<PathBuf> {
    program(CARGO_DENY.0)
}

pub(crate) fn nextest() -> Option<PathBuf> {
    program(NEXTEST.0)
}

/// Installs the test runner if that needs no compilation.
pub(crate) fn download_nextest() -> Result<()> {
    download_plugin(&create_tools_dir()?, NEXTEST).map(drop)
}

/// Installs the test runner, which needs no root.
pub(crate) fn install_nextest() -> Result<()> {
    cargo_plugin(&create_tools_dir()?, NEXTEST)
}

/// Builds the tools that come as Rust crates.
fn crates(tools: &Path) -> Result<()> {
    cargo_install(tools, S3_SERVER, &["--features", "binary"])?;
    [CARGO_DENY, NEXTEST].into_iter().try_for_each(|plugin| cargo_plugin(tools, plugin))
}

/// Installs a missing plugin. It tries conda-forge's build first, which saves several minutes.
fn cargo_plugin(tools: &Path, plugin: (&str, &str)) -> Result<()> {
    if download_plugin(tools, plugin)? { Ok(()) } else { cargo_install(tools, plugin, &[]) }
}

/// Downloads a missing plugin with micromamba, and returns whether the plugin is available.
fn download_plugin(tools: &Path, (name, version): (&str, &str)) -> Result<bool> {
    let download = || -> Result<()> {
        conda_forge(&tools.join(name), &[&format!("{name}={version}")])?;
        std::fs::create_dir_all(tools.join("bin"))?;
        Ok(symlink(format!("../{name}/bin/{name}"), tools.join("bin").join(name))?)
    };

    let _lock = lock(name)?;
    Ok(program(name).is_some() || (present("micromamba") && download().is_ok()))
}

/// Installs packages from conda-forge into a new directory.
fn conda_forge(prefix: &Path, packages: &[&str]) -> Result<()> {
    if prefix.is_dir() {
        std::fs::remove_dir_all(prefix)?;
    }
    let create = ["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"];
    run(command("micromamba", &create).arg(prefix).args(packages))
}

/// Builds a crate's program into `tools/bin`, without optimisation, which would take longer than the program ever runs.
fn cargo_install(tools: &Path, (name, version): (&str, &str), options: &[&str]) -> Result<()> {
    if tools.join("bin").join(name).is_file() {
        return Ok(());
    }
    let mut cargo = command("cargo", &["install", name, "--version", version, "--locked", "--debug"]);
    run(cargo
        .args(options)
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .arg("--root")
        .arg(tools)
        .arg("--target-dir")
        .arg(tools.join("build")))?;
    Ok(std::fs::remove_dir_all(tools.join("build"))?)
}
