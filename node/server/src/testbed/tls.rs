//! TLS for test servers, with a certificate like that of `openssl req -x509`: self-signed and marked as a CA.

use std::net::SocketAddr;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::NamedTempFile;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

pub(crate) fn expired_certificate() -> CertificateDer<'static> {
    let mut params = CertificateParams::default();
    params.not_after = date_time_ymd(2000, 1, 1);

    params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
}

pub(crate) struct SelfSigned {
    pub(crate) acceptor: TlsAcceptor,
    file: NamedTempFile,
}

impl SelfSigned {
    pub(crate) fn generate() -> Self {
        grapevine_base::tls::install_crypto();
        let (key, file) = (KeyPair::generate().unwrap(), NamedTempFile::new().unwrap());
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        std::fs::write(file.path(), certificate.pem()).unwrap();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = grapevine_base::tls::server_builder()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key);
        SelfSigned { acceptor: Arc::new(config.unwrap()).into(), file }
    }

    /// The path of the certificate's PEM file.
    pub(crate) fn path(&self) -> &str {
        self.file.path().to_str().unwrap()
    }

    /// Terminates TLS in front of a server until the test ends. Returns the HTTPS URL.
    pub(crate) async fn proxy(&self, server: SocketAddr) -> String {
        let (listener, acceptor) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), self.acceptor.clone());
        let url = format!("https://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let handshake = acceptor.accept(socket);
                tokio::spawn(async move {
                    copy_bidirectional(&mut handshake.await?, &mut TcpStream::connect(server).await?).await
                });
            }
        });
        url
    }
}
