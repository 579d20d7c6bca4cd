//! Tests of notifications to servers with a private certificate.

use std::path::PathBuf;

use axum::Router;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;

use super::outbox::{Mail, Outbox, SendError, SystemOutbox};
use super::receivers::{MailServer, MailTls};
use crate::testbed::tls::SelfSigned;
use crate::testbed::{SECOND, Testbed};

/// The response to EHLO of a server that supports TLS.
const OFFER: &str = "250-hi\r\n250 STARTTLS";

/// Reads up to the end of each request, and sends its reply.
async fn converse(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), dialog: &[(&str, &str)]) -> Option<()> {
    for (end, reply) in dialog {
        let mut request: Vec<u8> = Vec::new();
        while !request.ends_with(end.as_bytes()) {
            request.push(stream.read_u8().await.ok()?);
        }
        stream.write_all(format!("{reply}\r\n").as_bytes()).await.ok()?;
    }
    Some(())
}

async fn send_mail(tls: MailTls, is_trusted: bool, offer: &'static str) -> Result<(), SendError> {
    let (certificate, listener) = (SelfSigned::generate(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (is_starttls, acceptor) = (matches!(tls, MailTls::Starttls), certificate.acceptor.clone());
    let server = MailServer {
        host: "127.0.0.1".into(),
        port: listener.local_addr().unwrap().port(),
        tls,
        ca_cert: if is_trusted { certificate.path().into() } else { PathBuf::new() },
        from: "a@example.net".parse().unwrap(),
        username: None,
        password_file: PathBuf::new(),
    };
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.ok()?;
        let (greeting, ok) = (("", "220 ready"), ("\r\n", "250 ok"));
        if is_starttls {
            // A reply in plain text must not count as one of the encrypted dialog.
            converse(&mut socket, &[greeting, ("\r\n", offer), ("STARTTLS\r\n", "220 go\r\n550 plain")])
                .await?;
        }
        let dialog = [greeting, ok, ok, ok, ("DATA\r\n", "354 go"), ("\r\n.\r\n", "250 queued"), ok];
        converse(&mut acceptor.accept(socket).await.ok()?, &dialog[usize::from(is_starttls)..]).await
    });
    let to = vec!["b@example.net".parse().unwrap()];
    SystemOutbox::default()
        .mail(Mail { server, to, subject: "s".into(), text: "t".into(), id: "1".into() })
        .await
}

#[tokio::test]
async fn mail_reaches_a_self_signed_server_only_if_its_certificate_is_configured() {
    for tls in [MailTls::Starttls, MailTls::Always] {
        assert_eq!(send_mail(tls, true, OFFER).await, Ok(()));
        let error = send_mail(tls, false, OFFER).await.unwrap_err();
        assert!(!error.is_final && error.reason.contains("set `ca_cert` in `[mail]`"), "{error}");
    }
}

#[tokio::test]
async fn no_mail_is_sent_if_starttls_is_missing_or_the_server_rejects_the_client() {
    let error = send_mail(MailTls::Starttls, true, "250 hi").await.unwrap_err();
    assert!(!error.is_final && error.reason.contains("does not offer STARTTLS"), "{error}");
    let error = send_mail(MailTls::Starttls, true, "554 blocked\r\n221 bye").await.unwrap_err();
    assert!(error.is_final && error.reason.contains("blocked"), "{error}");
}

#[tokio::test]
async fn a_request_reaches_a_self_signed_server_only_if_its_certificate_is_configured() {
    let (certificate, listener) = (SelfSigned::generate(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let url = certificate.proxy(listener.local_addr().unwrap()).await;
    let routes: Router = Router::new().fallback(|| async { "ok" });
    tokio::spawn(async move { axum::serve(listener, routes).await });
    let error = SystemOutbox::default().get(url.parse().unwrap()).await.unwrap_err().error;
    assert!(!error.is_final && error.reason.contains("set `rules.ca_cert`"), "{error}");
    let bed = Testbed::new(1_700_000_000 * SECOND, &[("rules.ca_cert", certificate.path())]).await;
    assert_eq!(bed.node.ruler.outbox().get(url.parse().unwrap()).await, Ok(()));
}
