//! Handshakes with servers that have each kind of private certificate.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SigningKey, date_time_ymd};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ALL_VERSIONS, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use x509_cert::der::asn1::{Any, BitString, ObjectIdentifier};
use x509_cert::der::{Decode, Encode};

use super::{advice, trust};

const HOST: &str = "node.example";
const CURRENT: (i32, i32) = (2020, 2200);
const KINDS: [Kind; 6] =
    [Kind::Issued, Kind::SelfSigned, Kind::MarkedAsCa, Kind::UnnamedCa, Kind::Unnamed, Kind::Version1];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Issued,
    SelfSigned,
    MarkedAsCa,
    UnnamedCa,
    Unnamed,
    Version1,
}

struct Server {
    kind: Kind,
    ca_pem: String,
    ca: CertificateDer<'static>,
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

impl Server {
    fn new(kind: Kind, years: (i32, i32)) -> Self {
        let (key, ca_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, HOST);
        (params.not_before, params.not_after) = (date_time_ymd(years.0, 1, 1), date_time_ymd(years.1, 1, 1));
        if matches!(kind, Kind::UnnamedCa | Kind::Unnamed) {
            params.subject_alt_names.clear();
        }
        if matches!(kind, Kind::MarkedAsCa | Kind::UnnamedCa) {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let signed = match kind {
            Kind::SelfSigned | Kind::MarkedAsCa | Kind::UnnamedCa => params.self_signed(&key),
            _ => params.signed_by(&key, &Issuer::from_params(&ca, &ca_key)),
        };
        let mut certificate = signed.unwrap().der().clone();
        if kind == Kind::Version1 {
            // The first field is the version, and the last one has the extensions.
            let mut parts = Vec::<Any>::from_der(&certificate).unwrap();
            let fields: Vec<Any> = parts[0].decode_as().unwrap();
            parts[0] = Any::encode_from(&fields[1..fields.len() - 1].to_vec()).unwrap();

            let signature = ca_key.sign(&parts[0].to_der().unwrap()).unwrap();
            parts[2] = Any::encode_from(&BitString::from_bytes(&signature).unwrap()).unwrap();
            certificate = parts.to_der().unwrap().into();
        }
        let ca = ca.self_signed(&ca_key).unwrap();
        Server { kind, ca_pem: ca.pem(), ca: ca.der().clone(), certificate, key }
    }

    /// Connects with TLS 1.2 and 1.3. `expected` is `connected`, or a part of the error with its advice.
    #[track_caller]
    fn check(&self, trusted: &CertificateDer<'static>, host: &'static str, expected: &str) {
        self.check_client(&Arc::new(trust::system_and(vec![trusted.clone()]).unwrap()), host, expected);
    }

    #[track_caller]
    fn check_client(&self, client: &Arc<ClientConfig>, host: &'static str, expected: &str) {
        for version in ALL_VERSIONS {
            let key = any_supported_type(&PrivateKeyDer::Pkcs8(self.key.serialize_der().into())).unwrap();
            let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![self.certificate.clone()], key));
            let server = ServerConfig::builder_with_provider(crate::crypto())
                .with_protocol_versions(&[*version])
                .unwrap()
                .with_no_client_auth();
            let server =
                ServerConnection::new(Arc::new(server.with_cert_resolver(Arc::new(resolver)))).unwrap();
            let client = ClientConnection::new(client.clone(), host.try_into().unwrap()).unwrap();
            let result = match handshake(client.into(), server.into()) {
                Ok(()) => "connected".to_owned(),
                Err(error) => advice::append(&error.to_string(), "FILE"),
            };
            assert!(result.contains(expected), "{:?} {version:?}: {result}", self.kind);
        }
    }
}

fn handshake(mut sender: Connection, mut receiver: Connection) -> Result<(), rustls::Error> {
    while sender.is_handshaking() || receiver.is_handshaking() {
        let mut bytes: Vec<u8> = Vec::new();
        assert!(sender.write_tls(&mut bytes).unwrap() > 0);
        assert_eq!(receiver.read_tls(&mut bytes.as_slice()).unwrap(), bytes.len());
        receiver.process_new_packets()?;
        std::mem::swap(&mut sender, &mut receiver);
    }
    Ok(())
}

#[test]
fn a_pinned_certificate_is_trusted_only_with_its_key_and_within_its_dates() {
    for kind in KINDS {
        let (server, other) = (Server::new(kind, CURRENT), Server::new(kind, CURRENT));
        server.check(&server.certificate, HOST, "connected");
        other.check(&server.certificate, HOST, "set FILE to");
        let wrong_key = Server { key: other.key, ..server };
        wrong_key.check(&wrong_key.certificate, HOST, "BadSignature");
        for years in [(2020, 2021), (2199, 2200)] {
            let server = Server::new(kind, years);
            server.check(&server.certificate, HOST, "renew the server's certificate");
        }
    }
}

#[test]
fn a_pinned_certificate_with_names_is_trusted_only_for_them() {
    for kind in [Kind::Issued, Kind::SelfSigned, Kind::MarkedAsCa] {
        let server = Server::new(kind, CURRENT);
        server.check(&server.certificate, "other.example", "use a host name");
    }
}

#[test]
fn a_ca_is_trusted_only_for_its_own_certificates_that_name_the_host() {
    let server = Server::new(Kind::Issued, CURRENT);
    server.check(&server.ca, HOST, "connected");
    server.check(&server.ca, "other.example", "use a host name");
    for kind in [Kind::Unnamed, Kind::Version1] {
        let other = Server::new(kind, CURRENT);
        other.check(&other.ca, HOST, "alternative name, or set FILE to the server's own certificate");
        server.check(&other.ca, HOST, "set FILE to the certificate of the server's CA");
    }
}

#[test]
fn a_client_follows_its_ca_file_and_ignores_an_empty_one() {
    for open in [trust::config, trust::system_and_file] {
        let (old, new) = (Server::new(Kind::Issued, CURRENT), Server::new(Kind::Issued, CURRENT));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), &old.ca_pem).unwrap();
        let client = Arc::new(open(file.path()).unwrap());
        for (text, trusted, other) in
            [(old.ca_pem.as_str(), &old, &new), (new.ca_pem.as_str(), &new, &old), ("", &new, &old)]
        {
            std::fs::write(file.path(), text).unwrap();
            trusted.check_client(&client, HOST, "connected");
            other.check_client(&client, HOST, "set FILE to");
        }
    }
}

#[test]
fn an_unsupported_algorithm_is_named_and_does_not_affect_a_pinned_certificate() {
    let mut server = Server::new(Kind::Issued, CURRENT);
    let ecdsa_with_sha512 =
        Any::encode_from(&vec![ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.4")]).unwrap();
    let mut parts = Vec::<Any>::from_der(&server.certificate).unwrap();
    let mut fields: Vec<Any> = parts[0].decode_as().unwrap();
    (fields[2], parts[1]) = (ecdsa_with_sha512.clone(), ecdsa_with_sha512);
    parts[0] = Any::encode_from(&fields).unwrap();
    server.certificate = parts.to_der().unwrap().into();

    server.check(&server.ca, HOST, "(UnsupportedCaSignature)); the CA signs with an unsupported algorithm");
    server.check(&server.certificate, HOST, "connected");
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::HandshakeFailure);
    assert!(advice::append(&alert.to_string(), "FILE").contains("P-521"));
}
