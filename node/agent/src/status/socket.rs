//! The local socket through which a running agent describes itself. It takes no commands.
//!
//! The socket is abstract, so it needs no writable disk and leaves no file behind. Its name is derived from the path of the
//! positions file. Such a socket has no permissions, so each side checks the other's account.

use std::io::{self, ErrorKind};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{self, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::geteuid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use super::Status;

/// How long one side waits for the other.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The pause after a failure to accept a connection, such as a lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);
/// The maximum size of a status, which is enough for about a million files.
const STATUS_BYTES_MAX: u64 = 256 << 20;

fn name(positions: &Path) -> io::Result<String> {
    let absolute = std::path::absolute(positions)?;
    let resolve = |above: &Path| Some(above.canonicalize().ok()?.join(absolute.strip_prefix(above).ok()?));
    let path = absolute.ancestors().skip(1).find_map(resolve).unwrap_or_else(|| absolute.clone());

    Ok(format!("grapevine-agent-{:016x}", xxh3_64(path.as_os_str().as_bytes())))
}

/// Opens the socket of the agent that has this positions file.
pub(crate) fn listen(positions: &Path) -> io::Result<UnixListener> {
    let listener = net::UnixListener::bind_addr(&SocketAddr::from_abstract_name(name(positions)?)?)?;
    listener.set_nonblocking(true)?;

    UnixListener::from_std(listener)
}

/// Gives the status to root and to the agent's own account.
pub(crate) async fn serve<F: Future<Output = Status>>(listener: UnixListener, status: impl Fn() -> F) {
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };

        if stream.peer_cred().is_ok_and(|peer| [0, geteuid().as_raw()].contains(&peer.uid())) {
            let text = serde_json::to_vec(&status().await).expect("a status has only strings and numbers");
            // The command reports a response that is cut off.
            let _ = timeout(TIMEOUT, stream.write_all(&text)).await;
        }
    }
}

/// Asks the agent that has this positions file for its process ID and its status. Returns `None` if none listens.
///
/// # Errors
/// The agent does not respond, or the socket belongs to an account that does not own the positions.
pub async fn ask(positions: &Path) -> Result<Option<(i32, Status)>> {
    let stream = match UnixStream::connect(format!("\0{}", name(positions)?)).await {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Ok(None),
        stream => stream.context("failed to connect to the agent")?,
    };

    let peer = stream.peer_cred()?;
    let process = peer.pid().filter(|id| *id > 0).context("the agent runs in another container")?;
    let owner = positions.parent().and_then(|directory| directory.metadata().ok()).map(|found| found.uid());
    ensure!(
        [Some(0), Some(geteuid().as_raw()), owner].contains(&Some(peer.uid())),
        "the agent's socket belongs to the process {process} of the unexpected user {}; stop it, and restart the agent",
        peer.uid()
    );

    let mut text: Vec<u8> = Vec::new();
    let silent = || format!("the agent (process {process}) does not respond to this user, or hangs");
    timeout(TIMEOUT, stream.take(STATUS_BYTES_MAX).read_to_end(&mut text)).await.with_context(silent)??;

    Ok(Some((process, serde_json::from_slice(&text).with_context(silent)?)))
}
