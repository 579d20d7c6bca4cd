//! Servers that tests run beside a node: third-party programs, and a mock webhook.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use super::until;

/// A local port that is free for TCP and UDP, and is reserved until this process ends.
///
/// It is below the range that the system assigns, so no other socket gets it before its server starts, or during a restart.
pub fn free_port() -> u16 {
    static RESERVATIONS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());

    let reserve = |port: u16| -> std::io::Result<u16> {
        let name = SocketAddr::from_abstract_name(format!("grapevine-test-port-{port}"))?;
        let reservation = UnixDatagram::bind_addr(&name)?;
        TcpListener::bind(("127.0.0.1", port))?;
        UdpSocket::bind(("127.0.0.1", port))?;

        RESERVATIONS.lock().unwrap().push(reservation);
        Ok(port)
    };

    // Each test starts elsewhere, so that it gets no late traffic of the one before.
    let first = 20_000 + (std::process::id() % 1000) as u16 * 8;
    (first..30_000).find_map(|port| reserve(port).ok()).expect("a port is free")
}

/// A program that listens on a local port. It is killed on drop.
#[derive(Debug)]
pub struct Daemon {
    process: Child,
    said: Arc<Mutex<Vec<String>>>,
}

impl Daemon {
    /// Starts it and waits until it listens.
    pub fn start(command: &mut Command, port: u16) -> Self {
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let (said, output) = (Arc::new(Mutex::new(Vec::new())), process.stdout.take().unwrap());
        let lines = said.clone();
        std::thread::spawn(move || {
            BufReader::new(output)
                .lines()
                .map_while(Result::ok)
                .for_each(|line| lines.lock().unwrap().push(line));
        });
        until("a server", || TcpStream::connect(("127.0.0.1", port)).ok());
        Daemon { process, said }
    }

    /// Starts rsyslog from the unpacked packages in `debian`. It applies `rules` to what it receives on a TCP port.
    pub fn rsyslog(debian: &Path, dir: &Path, port: u16, rules: &str) -> Self {
        let config = dir.join("rsyslog.conf");
        let input = format!(r#"input(type="imtcp" address="127.0.0.1" port="{port}")"#);
        std::fs::write(&config, format!("module(load=\"imtcp\")\n{input}\n{rules}\n")).unwrap();

        let libraries = debian.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
        let mut command = Command::new(debian.join("usr/sbin/rsyslogd"));
        command.args(["-n", "-iNONE", "-f"]).arg(config).arg("-M").arg(libraries.join("rsyslog"));

        Daemon::start(command.env("LD_LIBRARY_PATH", libraries), port)
    }

    /// Starts syslog-ng from the unpacked packages in `debian`, with the driver `source` on a TCP port.
    pub fn syslog_ng(debian: &Path, dir: &Path, port: u16, source: &str, destinations: &str) -> Self {
        let source = format!(r#"{source}(ip("127.0.0.1") port({port}) keep-hostname(yes));"#);
        let config =
            format!("@version: 3.38\nlog {{ source {{ {source} }}; destination {{ {destinations} }}; }};\n");
        std::fs::write(dir.join("syslog-ng.conf"), config).unwrap();

        let multiarch = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
        let libraries =
            ["usr/lib/syslog-ng", &format!("usr/{multiarch}"), &multiarch].map(|path| debian.join(path));
        let mut command = Command::new(debian.join("usr/sbin/syslog-ng"));
        command.env("LD_LIBRARY_PATH", std::env::join_paths(libraries).unwrap()).args(["-F", "--no-caps"]);
        command.arg("--module-path").arg(debian.join("usr/lib/syslog-ng/3.38"));
        for (flag, file) in [("-f", "syslog-ng.conf"), ("-R", "persist"), ("-p", "pid"), ("-c", "control")] {
            command.arg(flag).arg(dir.join(file));
        }

        Daemon::start(&mut command, port)
    }

    /// The lines of its standard output so far.
    pub fn said(&self) -> Vec<String> {
        self.said.lock().unwrap().clone()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A mock webhook that accepts and records every request.
#[derive(Clone, Debug)]
pub struct Listener {
    port: u16,
    posts: Arc<Mutex<Vec<(String, String)>>>,
}

impl Listener {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let this = Listener { port: listener.local_addr().unwrap().port(), posts: Arc::default() };
        let posts = this.posts.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                // Incomplete requests are not recorded.
                posts.lock().unwrap().extend(answer(socket));
            }
        });
        this
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    /// The bodies that were posted to a path.
    pub fn posts(&self, path: &str) -> Vec<String> {
        let posts = self.posts.lock().unwrap();
        posts.iter().filter(|(to, _)| to == path).map(|(_, body)| body.clone()).collect()
    }
}

fn answer(mut socket: TcpStream) -> Option<(String, String)> {
    let mut reader = BufReader::new(socket.try_clone().ok()?);
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let path = line.split(' ').nth(1)?.to_owned();
    let mut length = 0;
    while line.trim() != "" {
        line.clear();
        reader.read_line(&mut line).ok()?;
        let header = line.to_lowercase();
        if let Some(value) = header.strip_prefix("content-length:") {
            length = value.trim().parse().ok()?;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").ok()?;
    Some((path, String::from_utf8_lossy(&body).into_owned()))
}
