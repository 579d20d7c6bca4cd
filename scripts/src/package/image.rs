//! Builds an OCI image archive that Podman, containerd and Docker can load. It contains the binary and the files
//! that it needs from the build host.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::archive::{Tarball, gzip};
use super::{About, NAME, SUMMARY};

/// Files that are copied from the build host if they exist: the CA certificates and the libraries' licenses.
const OF_THE_MACHINE: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/usr/share/doc/libc6/copyright",
    "/usr/share/doc/libgcc-s1/copyright",
];
/// The libraries that glibc before 2.34 loads at run time to resolve host names. `ldd` does not list them.
const RESOLVER: [&str; 3] = ["libnss_dns.so.2", "libnss_files.so.2", "libresolv.so.2"];
/// The user ID of `nobody`.
const USER: u64 = 65534;

/// Builds the image archive. The program must run on this machine.
///
/// # Errors
/// Fails if the program or one of its libraries cannot be read.
pub fn image(about: &About, program: &Path) -> Result<Vec<u8>> {
    let unpacked = layer(about, program)?;
    let layer = gzip(&unpacked, about.level)?;
    let config = json!({
        "architecture": about.machine.debian(),
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": ["PATH=/usr/bin", "GRAPEVINE_DATA_DIR=/data", "GRAPEVINE_HTTP_LISTEN=0.0.0.0:3100"],
            "Entrypoint": ["/usr/bin/grapevine"],
            "Cmd": ["serve"],
            "ExposedPorts": {"3100/tcp": {}, "3101/udp": {}},
            "Volumes": {"/data": {}},
            "Labels": {"org.opencontainers.image.description": SUMMARY, "org.opencontainers.image.version": about.version},
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", sha256(&unpacked))]},
    });
    archive(about, config.to_string().as_bytes(), &layer)
}

fn archive(about: &About, config: &[u8], layer: &[u8]) -> Result<Vec<u8>> {
    // Without `localhost`, each runtime completes the name differently, and may pull it from a public registry.
    let name = format!("localhost/{NAME}:{}", about.version);
    let path = |bytes: &[u8]| format!("blobs/sha256/{}", sha256(bytes));
    let mut archive = Tarball::new(about);
    let mut blob = |kind: &str, bytes: &[u8]| -> Result<Value> {
        archive.file(&path(bytes), 0o644, bytes)?;
        let digest = format!("sha256:{}", sha256(bytes));
        Ok(
            json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": bytes.len()}),
        )
    };
    let manifest = json!({
        "schemaVersion": 2,
        "config": blob("config.v1+json", config)?,
        "layers": [blob("layer.v1.tar+gzip", layer)?],
    });
    let mut manifest = blob("manifest.v1+json", manifest.to_string().as_bytes())?;
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": format!("{NAME}:{}", about.version),
        "io.containerd.image.name": name,
    });
    // Docker's classic image store reads this file instead of the OCI index.
    let for_docker = json!([{"Config": path(config), "Layers": [path(layer)], "RepoTags": [name]}]);
    archive.file("manifest.json", 0o644, for_docker.to_string().as_bytes())?;
    archive.file(
        "index.json",
        0o644,
        json!({"schemaVersion": 2, "manifests": [manifest]}).to_string().as_bytes(),
    )?;
    archive.file("oci-layout", 0o644, br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    gzip(&archive.finish()?, about.level)
}

fn layer(about: &About, program: &Path) -> Result<Vec<u8>> {
    let read = |path: &Path| std::fs::read(path).with_context(|| format!("read `{}`", path.display()));
    let libraries = libraries(program)?;
    let libraries = libraries.iter().map(|path| (path.as_str(), 0o755));
    let others = OF_THE_MACHINE.into_iter().filter(|path| Path::new(path).exists()).map(|path| (path, 0o644));
    let mut tar = Tarball::new(about);
    tar.file("usr/bin/grapevine", 0o755, &read(program)?)?;
    for (path, mode) in libraries.chain(others) {
        tar.file(&path[1..], mode, &read(path.as_ref())?)?;
    }
    tar.owner = USER;
    tar.folder("data/")?;
    tar.folder("tmp/")?;
    tar.finish()
}

/// The absolute paths of the shared libraries that the program needs.
fn libraries(program: &Path) -> Result<BTreeSet<String>> {
    let linked = Command::new("ldd").arg(program).output().context("start `ldd`")?;
    ensure!(linked.status.success(), "`{}` does not run on this machine", program.display());
    let linked = String::from_utf8(linked.stdout)?;
    let linked = linked.split_whitespace().filter(|word| word.starts_with('/'));
    let resolver = linked
        .clone()
        .filter_map(|path| path.strip_suffix("libc.so.6"))
        .flat_map(|directory| RESOLVER.map(|name| format!("{directory}{name}")))
        .filter(|path| Path::new(path).exists());
    Ok(linked.map(str::to_owned).chain(resolver).collect())
}

fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}
