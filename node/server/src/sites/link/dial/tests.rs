//! Tests of dialing, against hubs and proxies on an in-memory network with paused time.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::routing::get;
use grapevine_base::runtime::env::{ByteStream, Env, Net, WallClock};
use grapevine_base::runtime::exec::Exec;
use grapevine_gossip::endpoint::AsyncUdpSocket;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_rustls::TlsAcceptor;
use tower::util::MapRequestLayer;

use super::{DialError, DialOptions, HubUrl, Proxy, dial};
use crate::sites::link::tests::Echo;
use crate::sites::link::{Service, Upgrade, accept, reject};

const LOCAL: &str = "http://localhost/logs/";
const REMOTE: &str = "https://hub.test/logs";

/// One thing that a server does with a connection.
#[derive(Clone)]
enum Step {
    Refuse,
    DropPackets,
    Respond(String),
    Tls(TlsAcceptor),
    /// Serves a hub behind a reverse proxy that edits the request's headers.
    Hub(fn(&mut HeaderMap)),
}

const HUB: Step = Step::Hub(|_| ());

/// Every name resolves to all servers, whose ports are their positions.
#[derive(Clone)]
struct World {
    servers: Vec<Vec<Step>>,
    ip: IpAddr,
    year: i64,
    options: DialOptions,
    /// The names that were resolved, and the requests that got a fixed response.
    transcript: Arc<Mutex<String>>,
}

impl std::fmt::Debug for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("World")
    }
}

impl WallClock for World {
    fn now(&self) -> i64 {
        (self.year - 1970) * 366 * 86_400 * 1_000_000_000
    }
}

#[async_trait::async_trait]
impl Net for World {
    async fn http(&self, _: SocketAddr) -> io::Result<tokio::net::TcpListener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn udp(&self, _: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn route(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Ok(self.ip)
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        self.transcript.lock().unwrap().push_str(&format!("resolve {host}\n"));
        Ok((0..self.servers.len()).map(|port| SocketAddr::new(self.ip, port as u16)).collect())
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn ByteStream>> {
        let steps = self.servers[usize::from(address.port())].clone();
        match steps.first() {
            Some(Step::Refuse) => return Err(io::ErrorKind::ConnectionRefused.into()),
            Some(Step::DropPackets) => return std::future::pending().await,
            _ => {}
        }
        let (near, far) = duplex(4096);
        tokio::spawn(self.clone().serve(Box::new(far), steps));
        Ok(Box::new(near))
    }
}

impl World {
    fn new(steps: Vec<Step>) -> Self {
        let mut options = DialOptions::default();
        options.headers.insert("authorization", HeaderValue::from_static("Bearer secret"));
        World {
            servers: vec![steps],
            ip: [127, 0, 0, 1].into(),
            year: 2025,
            options,
            transcript: Arc::default(),
        }
    }

    async fn serve(self, mut stream: Box<dyn ByteStream>, steps: Vec<Step>) -> anyhow::Result<()> {
        for step in steps {
            match step {
                Step::Refuse | Step::DropPackets => {}
                Step::Tls(acceptor) => stream = Box::new(acceptor.accept(stream).await?),
                Step::Respond(response) => {
                    let mut head = String::new();
                    while !head.ends_with("\r\n\r\n") {
                        head.push(stream.read_u8().await?.into());
                    }
                    self.transcript.lock().unwrap().push_str(&head);
                    stream.write_all(response.as_bytes()).await?;
                }
                Step::Hub(edit) => {
                    let service = TowerToHyperService::new(hub(edit));
                    let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                    return Ok(connection.with_upgrades().await?);
                }
            }
        }
        std::future::pending().await
    }

    /// Dials, and checks that the link carries a call.
    async fn dial(&self, url: &str) -> Result<(), DialError> {
        let world = Arc::new(self.clone());
        let env = Env {
            clock: world.clone(),
            net: world,
            exec: Exec::inline(),
            data_dir: "".into(),
            seed: 0,
            version: "",
        };
        let link = dial(&env, &url.parse().unwrap(), &self.options, Arc::new(Echo::default())).await?;
        assert_eq!(link.request(Service::Query, "q".into(), None).await.unwrap(), "q");
        Ok(())
    }

    async fn fails(&self, url: &str, expected: &str) {
        let error = self.dial(url).await.unwrap_err();
        assert!(matches!(error, DialError::Failed(_)), "{error}");
        assert!(error.to_string().contains(expected) && !error.to_string().contains("secret"), "{error}");
    }
}

fn hub(edit: fn(&mut HeaderMap)) -> Router {
    let connect = |headers: HeaderMap, upgrade: Upgrade| async move {
        if !headers.contains_key("authorization") {
            return reject(StatusCode::UNAUTHORIZED, "unknown token");
        }
        let (link, response) = accept(upgrade, Arc::new(Echo::default()));
        tokio::spawn(async move { link.closed().await });
        response
    };
    Router::new().route("/logs/sites/connect", get(connect)).layer(MapRequestLayer::new(
        move |mut request: Request| {
            edit(request.headers_mut());
            request
        },
    ))
}

fn respond(head: &str) -> Step {
    Step::Respond(format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n"))
}

/// A TLS server with a self-signed certificate that is valid from 2020 to 2030.
fn tls() -> (Step, rcgen::Certificate) {
    grapevine_base::tls::install_crypto();
    let mut params =
        CertificateParams::new(["hub.test", "proxy.test", "2001:db8::1"].map(String::from)).unwrap();
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2030, 1, 1));
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let config = grapevine_base::tls::server_builder()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
    (Step::Tls(Arc::new(config.unwrap()).into()), certificate)
}

#[tokio::test(start_paused = true)]
async fn every_address_is_tried_and_the_name_is_resolved_for_each_attempt() {
    let mut world = World::new(vec![Step::Refuse]);
    world.servers.push(vec![Step::DropPackets]);
    world.fails(LOCAL, "connection refused; connecting to 127.0.0.1:1 timed out after 20s").await;
    world.servers.extend([vec![], vec![respond("503 Unavailable")]]);
    world.fails(LOCAL, "the WebSocket handshake timed out").await;
    world.servers.push(vec![HUB]);
    world.dial(LOCAL).await.unwrap();
    assert_eq!(world.transcript.lock().unwrap().matches("resolve localhost:80").count(), 3);
    world.ip = [192, 0, 2, 1].into();
    world.fails(LOCAL, "does not resolve to a loopback address").await;
}

#[tokio::test(start_paused = true)]
async fn only_the_hub_itself_rejects_a_token() {
    let error =
        World::new(vec![Step::Hub(|headers| drop(headers.remove("authorization")))]).dial(LOCAL).await;
    assert!(matches!(error, Err(DialError::Rejected(text)) if text == "unknown token"));
    let cases: [(Step, &str); 11] = [
        (Step::Hub(|headers| drop(headers.remove("upgrade"))), "forward the `Upgrade`"),
        (Step::Hub(|headers| offer(headers, "grapevine-link.2")), "no common protocol version"),
        (
            respond("401 No\r\nWWW-Authenticate: Basic realm=\"nginx\""),
            "reverse proxy requires its own login",
        ),
        (respond("401 No\r\nWWW-Authenticate: Basic realm=\"grapevine\""), "older release"),
        (respond("403 Forbidden"), "allow WebSockets"),
        (respond("404 Not Found"), "older release"),
        (respond("200 OK"), "captive portal"),
        (respond("302 Found\r\nLocation: https://login.test/?key=secret"), "redirect to https://login.test "),
        (respond("502 Bad Gateway"), "reverse proxy cannot reach the hub"),
        (respond("101 Switching Protocols\r\nUpgrade: websocket"), "did not confirm the protocol"),
        (Step::Respond("SSH-2.0-OpenSSH\r\n".to_owned()), "no valid HTTP response"),
    ];
    for (step, expected) in cases {
        World::new(vec![step]).fails(LOCAL, expected).await;
    }
}

fn offer(headers: &mut HeaderMap, protocols: &'static str) {
    headers.insert("sec-websocket-protocol", HeaderValue::from_static(protocols));
}

#[tokio::test(start_paused = true)]
async fn the_hub_selects_its_version_among_those_of_a_newer_site() {
    let hub = Step::Hub(|headers| offer(headers, "grapevine-link.2, grapevine-link.1"));
    World::new(vec![hub]).dial(LOCAL).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_certificate_must_be_trusted_and_valid_for_the_name_and_the_time() {
    let ((server, certificate), file) = (tls(), tempfile::NamedTempFile::new().unwrap());
    let mut world = World::new(vec![server, HUB]);
    world.options.certificates = vec![tls().1.der().clone()];
    world.fails(REMOTE, "not trusted").await;
    world.options.ca_file = Some(file.path().to_owned());
    world.fails(REMOTE, "contains no PEM certificate").await;
    std::fs::write(file.path(), certificate.pem()).unwrap();
    world.dial(REMOTE).await.unwrap();
    world.fails("https://other.test/logs", "not valid for name").await;
    world.year = 1970;
    world.fails(REMOTE, "valid from 2020-01-01T00:00:00Z, but this host's clock shows 1970").await;
    world.year = 2040;
    world.fails(REMOTE, "valid until 2030-01-01T00:00:00Z, and this host's clock shows 2040").await;
    world.servers = vec![vec![HUB]];
    world.fails(REMOTE, "did not respond with TLS").await;
    world.servers = vec![vec![]];
    world.fails(REMOTE, "the TLS handshake timed out").await;
}

#[tokio::test(start_paused = true)]
async fn a_proxy_gets_its_own_credentials_but_not_the_token() {
    let (server, certificate) = tls();
    let mut world = World::new(vec![respond("200 OK"), server.clone(), HUB]);
    world.options.certificates = vec![certificate.der().clone()];
    world.options.proxy = Some("u:p%40ss@proxy.test:3128".parse().unwrap());
    world.dial("https://[2001:db8::1]/logs").await.unwrap();
    let seen = world.transcript.lock().unwrap().clone();
    assert!(seen.starts_with("resolve proxy.test:3128\nCONNECT [2001:db8::1]:443 HTTP/1.1\r\n"), "{seen}");
    assert!(seen.contains("Proxy-Authorization: Basic dTpwQHNz\r\n") && !seen.contains("secret"), "{seen}");

    world.servers[0].insert(0, server);
    world.options.proxy = Some("https://proxy.test".parse().unwrap());
    world.dial(REMOTE).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_opens_no_tunnel_is_named() {
    let cases: [(&str, Vec<Step>, &str); 6] = [
        ("u:secret@proxy.test", vec![respond("401 No")], "rejected the user name and password"),
        ("u:secret@proxy.test", vec![respond("403 No")], "check the credentials"),
        ("proxy.test", vec![respond("407 No")], "add credentials"),
        ("u:secret@proxy.test", vec![respond("407 No")], "rejected the user name and password"),
        ("proxy.test", vec![respond("403 No")], "must allow CONNECT"),
        ("u:secret@proxy.test", vec![], "via proxy http://proxy.test:80: the CONNECT request timed out"),
    ];
    for (proxy, steps, expected) in cases {
        let mut world = World::new(steps);
        world.options.proxy = Some(proxy.parse().unwrap());
        world.fails(REMOTE, expected).await;
    }
}

#[test]
fn the_environment_selects_the_proxy() {
    let cases: [(&str, &str, &str); 11] = [
        (REMOTE, "HTTPS_PROXY=a:1 https_proxy=b:1 ALL_PROXY=c:1", "http://a:1"),
        (REMOTE, "HTTPS_PROXY= https_proxy=b:1", "http://b:1"),
        (REMOTE, "HTTP_PROXY=a:1 all_proxy=c:1", "http://c:1"),
        (REMOTE, "HTTPS_PROXY=a:1 no_proxy=x,.test", "direct"),
        (REMOTE, "HTTPS_PROXY=a:1 NO_PROXY=ub.test", "http://a:1"),
        ("https://10.1.2.3", "HTTPS_PROXY=a:1 NO_PROXY=10.0.0.0/8", "direct"),
        ("https://10.1.2.3", "HTTPS_PROXY=a:1 NO_PROXY=*", "direct"),
        (REMOTE, "ALL_PROXY=socks5://a:1", "cannot use the environment variable `ALL_PROXY`"),
        (LOCAL, "ALL_PROXY=socks5://a:1", "direct"),
        (LOCAL, "HTTP_PROXY=a:1", "direct"),
        (LOCAL, "HTTP_PROXY=[::1]:1", "http://[::1]:1"),
    ];
    for (url, variables, expected) in cases {
        let variable = |name: &str| {
            variables.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        let selected = match Proxy::select(&url.parse().unwrap(), None, variable) {
            Ok(proxy) => proxy.map_or("direct".to_owned(), |proxy| proxy.to_string()),
            Err(error) => error.to_string(),
        };
        assert_eq!(selected, expected, "{variables}");
    }
}

#[test]
fn urls_are_validated_without_revealing_credentials() {
    for url in ["https://hub.test", "https://hub.test:8443/a/b", "http://127.1.2.3:1", "http://[::1]:1"] {
        assert_eq!(format!("{url}/").parse::<HubUrl>().unwrap().to_string(), url);
    }
    for url in
        ["", "hub.test:3100", "ws://[::1]", "http://10.0.0.1", "http://127.0.0.1.test", "https://u:secret@h"]
    {
        assert!(!format!("{:#}", url.parse::<HubUrl>().unwrap_err()).contains("secret"));
    }
    for url in ["", "socks5://u:secret@h:1", "http://secret:12/34@h:1", "http://u:secret@h:port"] {
        assert!(!format!("{:#}", url.parse::<Proxy>().unwrap_err()).contains("secret"));
    }
    assert!(!format!("{:?}", "u:secret@h".parse::<Proxy>().unwrap()).contains("Basic"));
}
