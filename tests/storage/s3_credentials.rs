//! S3 credentials when the configuration has none: from an AWS profile, or in exchange for a web identity token as in
//! Kubernetes.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use tempfile::TempDir;

use crate::harness::files::packs;
use crate::harness::node::{NO_AUTHORITIES, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::s3::{KEY, S3, SECRET};
use crate::harness::until;
use crate::harness::workload::START;

/// Checks that a node with these environment variables uploads a pack to the bucket.
fn check(s3: &S3, dir: &Path, variables: &[(&str, &str)]) {
    let serve = s3.store_without_keys(Serve::on(dir));
    let node = variables.iter().fold(serve, |serve, (name, value)| serve.variable(name, value)).start();
    node.push(Form::Json, &[Push::new([("app", "keys")], vec![(START, "x".to_owned())])]);
    node.flush();
    until("a pack in the bucket", || (packs(&s3.bucket()).len() == 1).then_some(()));
}

#[test]
fn keys_of_a_profile_open_the_bucket() {
    let Some(s3) = S3::start() else { return };
    let dir = TempDir::new().unwrap();
    std::fs::create_dir(dir.path().join(".aws")).unwrap();
    let profile = format!("[site]\naws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n");
    std::fs::write(dir.path().join(".aws/credentials"), profile).unwrap();
    let home = dir.path().to_str().unwrap();
    check(
        &s3,
        &dir.path().join("data"),
        &[[("HOME", home), ("AWS_PROFILE", "site")], NO_AUTHORITIES].concat(),
    );

    let nobody = s3.store_without_keys(Serve::on(&dir.path().join("other"))).variable("HOME", home);
    let refusal = nobody.variable("AWS_PROFILE", "sight").refusal();
    assert!(refusal.status.code() == Some(2) && refusal.log.contains("`sight`"), "{}", refusal.log);
}

#[test]
fn keys_are_had_for_the_token_of_a_pod() {
    let Some(s3) = S3::start() else { return };
    let dir = TempDir::new().unwrap();
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    std::fs::write(path("cert.pem"), certified.cert.pem()).unwrap();
    std::fs::write(path("token"), "proof-of-the-pod").unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("https://{}", listener.local_addr().unwrap());
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der()));
    let config = ServerConfig::builder_with_provider(grapevine_base::tls::crypto());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![certified.cert.der().clone()], key).unwrap());
    // A mock of AWS STS, based on its documented response.
    let exchange = std::thread::spawn(move || {
        let (client, _) = listener.accept().unwrap();
        let mut client = StreamOwned::new(ServerConnection::new(config).unwrap(), client);
        let (mut head, mut byte) = (Vec::new(), [0]);
        while !head.ends_with(b"\r\n\r\n") {
            client.read_exact(&mut byte).unwrap();
            head.push(byte[0]);
        }
        let body = format!(
            "<AssumeRoleWithWebIdentityResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\
             <AssumeRoleWithWebIdentityResult><Credentials><SessionToken>t</SessionToken>\
             <SecretAccessKey>{SECRET}</SecretAccessKey><Expiration>2999-01-01T00:00:00Z</Expiration>\
             <AccessKeyId>{KEY}</AccessKeyId></Credentials></AssumeRoleWithWebIdentityResult>\
             </AssumeRoleWithWebIdentityResponse>"
        );
        let head_back =
            format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
        client.write_all((head_back + &body).as_bytes()).unwrap();
        client.flush().unwrap();
        String::from_utf8(head).unwrap()
    });
    check(
        &s3,
        &dir.path().join("data"),
        &[
            ("AWS_WEB_IDENTITY_TOKEN_FILE", &path("token")),
            ("AWS_ROLE_ARN", "arn:aws:iam::1:role/logs"),
            ("AWS_ENDPOINT_URL_STS", &address),
            ("SSL_CERT_FILE", &path("cert.pem")),
        ],
    );
    let asked = exchange.join().unwrap();
    assert!(asked.contains("AssumeRoleWithWebIdentity") && asked.contains("proof-of-the-pod"), "{asked}");
}
