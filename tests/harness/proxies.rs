//! A real HTTP proxy and a real reverse proxy on the loopback address.

use std::path::Path;
use std::process::Command;

use super::daemon::{Daemon, free_port};
use super::tls::write_certificates;
use super::tools::tool;

/// Starts tinyproxy, which requires the user `site` with the password `secret`, and logs requests to its standard output.
/// Returns it with its port, or `None` if the test is skipped.
pub fn tinyproxy(dir: &Path) -> Option<(Daemon, u16)> {
    let (program, port, file) = (tool("debian/usr/bin/tinyproxy")?, free_port(), dir.join("tinyproxy.conf"));
    let config = format!("Listen 127.0.0.1\nPort {port}\nBasicAuth site secret\nLogLevel Connect\n");
    std::fs::write(&file, config).unwrap();
    Some((Daemon::start(Command::new(program).args(["-d", "-c"]).arg(file), port), port))
}

/// Starts nginx with these `location` blocks. It serves HTTPS, and its CA is `ca.pem` in the directory. Returns it with
/// its port, or `None` if the test is skipped.
pub fn nginx(dir: &Path, locations: &str) -> Option<(Daemon, u16)> {
    let (program, port) = (tool("debian/usr/sbin/nginx")?, free_port());
    write_certificates(dir);
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path temp;"))
        .concat();
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {temporary}
            server {{
                listen 127.0.0.1:{port} ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem;
                {locations}
            }}
        }}"
    );
    std::fs::write(dir.join("nginx.conf"), config).unwrap();
    let mut command = Command::new(program);
    Some((Daemon::start(command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir), port), port))
}
