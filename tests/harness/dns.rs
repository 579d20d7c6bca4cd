//! A DNS server on the hub of a virtual network. It gives the same response for every name.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::NamedTempFile;

use super::net::{HUB, Net, address};

const HEADER_BYTES: usize = 12;

/// The server, which stops when it is dropped. It does not respond before the first call of [`Dns::list`].
#[derive(Debug)]
pub struct Dns {
    records: Arc<Mutex<Option<Vec<Ipv4Addr>>>>,
    resolv_conf: NamedTempFile,
}

impl Dns {
    pub fn start(net: &Net) -> Self {
        let dns = Dns { records: Arc::default(), resolv_conf: NamedTempFile::new().unwrap() };
        std::fs::write(&dns.resolv_conf, format!("nameserver {HUB}\noptions timeout:2 attempts:1\n"))
            .unwrap();
        let socket = {
            let _inside = net.hub().enter();
            UdpSocket::bind((HUB, 53)).unwrap()
        };
        socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        let records = Arc::downgrade(&dns.records);
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Some(records) = records.upgrade() {
                if let Ok((length, client)) = socket.recv_from(&mut query)
                    && let Some(records) = &*records.lock().unwrap()
                {
                    // The client may be gone.
                    let _ = socket.send_to(&response(&query[..length], records), client);
                }
            }
        });
        dns
    }

    /// Responds with the addresses of these hosts, or with NXDOMAIN if there are none.
    pub fn list(&self, hosts: &[usize]) {
        *self.records.lock().unwrap() =
            Some(hosts.iter().map(|host| address(*host).parse().unwrap()).collect());
    }

    /// A `resolv.conf` that names this server.
    pub fn resolv_conf(&self) -> &Path {
        self.resolv_conf.path()
    }
}

/// Encodes a response as in RFC 1035, section 4.1.
fn response(query: &[u8], records: &[Ipv4Addr]) -> Vec<u8> {
    let name_bytes = query[HEADER_BYTES..].iter().position(|byte| *byte == 0).unwrap() + 1;
    let question = &query[HEADER_BYTES..][..name_bytes + 4];
    let code = if records.is_empty() { 3 } else { 0 };
    let records = if question.ends_with(&[0, 1, 0, 1]) { records } else { &[] };
    let mut response = vec![query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, records.len() as u8, 0, 0, 0, 0];
    response.extend(question);
    for record in records {
        // A pointer to the name, type A, class IN, a TTL of zero, and the length.
        response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        response.extend(record.octets());
    }
    response
}
