//! Certificates from a private CA, and TLS connections that trust it.

use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::net::HUB;

pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// A CA's certificate, and the certificate and key that it issued for the loopback address and [`HUB`], as PEM.
pub fn certificates() -> [String; 3] {
    certificates_for(&["127.0.0.1", HUB])
}

/// Like [`certificates`], for other names.
pub fn certificates_for(names: &[&str]) -> [String; 3] {
    let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "Test CA");
    let ca_pem = ca.self_signed(&ca_key).unwrap().pem();
    let server = CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string))).unwrap();
    [ca_pem, server.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap().pem(), key.serialize_pem()]
}

/// Writes new [`certificates`] to `ca.pem`, `cert.pem` and `key.pem`.
pub fn write_certificates(dir: &Path) {
    for (name, text) in ["ca.pem", "cert.pem", "key.pem"].into_iter().zip(certificates()) {
        std::fs::write(dir.join(name), text).unwrap();
    }
}

/// Starts TLS on a connection.
pub fn secure(socket: TcpStream, ca_file: &Path) -> TlsStream {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca_file).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(grapevine_base::tls::crypto());
    let config = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let server = socket.peer_addr().unwrap().ip();
    socket.set_nodelay(true).unwrap();
    StreamOwned::new(ClientConnection::new(Arc::new(config), server.into()).unwrap(), socket)
}
