//! Reports the service's state to systemd (`sd_notify(3)`) with a datagram to the socket in `NOTIFY_SOCKET`.
//!
//! The protocol is only `KEY=value` lines, so it needs no crate. Without that variable, nothing is sent.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The node serves requests.
pub(crate) const READY: &str = "READY=1\nSTATUS=serving requests";
/// The node is replaying the WAL and is not ready yet.
pub(crate) const REPLAYING: &str = "STATUS=replaying the write-ahead log";
/// The node is shutting down. The timeout is extended to 30 seconds more than a flush may take, because a
/// decommission may have used up the unit's own timeout.
pub(crate) const STOPPING: &str =
    "STOPPING=1\nEXTEND_TIMEOUT_USEC=90000000\nSTATUS=finishing requests and flushing";

/// Sends a state if the process runs under systemd.
pub(crate) fn tell(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(%error, socket = %socket.display(), "failed to report the service state to systemd");
    }
}

fn send(socket: &OsStr, state: &str) -> std::io::Result<()> {
    let from = UnixDatagram::unbound()?;
    from.send_to_addr(state.as_bytes(), &address(socket)?)?;
    Ok(())
}

/// A path, or after an `@` a name in Linux's abstract namespace.
fn address(socket: &OsStr) -> std::io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_bytes().strip_prefix(b"@") {
        return <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::net::UnixDatagram;

    use super::{READY, address, send};

    fn check(socket: &OsStr) {
        let listener = UnixDatagram::bind_addr(&address(socket).unwrap()).unwrap();
        send(socket, READY).unwrap();
        let mut heard = [0; 128];
        let bytes = listener.recv(&mut heard).unwrap();
        assert_eq!(&heard[..bytes], READY.as_bytes());
    }

    #[test]
    fn a_state_reaches_a_socket_with_a_path_and_one_without() {
        let dir = tempfile::tempdir().unwrap();
        check(dir.path().join("notify").as_os_str());
        check(OsStr::new(&format!("@grapevine-notify-{}", std::process::id())));
    }

    #[test]
    fn a_socket_that_nobody_listens_to_is_an_error_and_no_panic() {
        assert!(send(OsStr::new("/nonexistent/notify"), READY).is_err());
    }
}
