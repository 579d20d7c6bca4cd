//! The requests of a join. They verify the server as the agent will, so that a wrong certificate shows at once.

use std::time::Duration;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_agent::send::push::{USER_AGENT, client_builder};
use grapevine_base::tls::advice;
use grapevine_base::tls::host::{HostTrust, name_matches};
use grapevine_pipeline::host_protocol::{
    CREDENTIAL_PREFIX, JOIN_PATH, JoinRequest, JoinResponse, PUSH_PATH, REQUEST_BYTES_MAX,
};
use grapevine_server::sites::host_token::HostToken;
use grapevine_server::sites::link::HubUrl;
use grapevine_server::sites::token::Token;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, StatusCode};
use rustls::pki_types::CertificateDer;
use tokio::time::{Instant, sleep};

use crate::cli::exit::{Exit, ExitError};
use crate::cli::public_cas::{self, Route};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a server that is starting or busy is tried, and the average pause between attempts.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often URLs that give no usable response are tried.
const ATTEMPTS: u32 = 3;
/// The number of bytes of a response that an error quotes.
const QUOTED_BYTES_MAX: usize = 1000;

/// A token, and the names for which it trusts public CAs besides its certificates.
#[derive(Debug)]
pub(super) struct Invitation {
    pub(super) token: Token,
    pub(super) public_ca_names: Vec<String>,
}

impl Invitation {
    /// The token of an older node admits public CAs at all of its URLs. They are kept only for those that need them.
    pub(super) async fn of(HostToken { token, options }: HostToken) -> Invitation {
        let public_ca_names = match options.public_ca_names {
            _ if token.certificates.is_empty() => Vec::new(),
            Some(names) => names,
            None => public_cas::names_in_use(&token.urls, &token.certificates, Route::Environment).await,
        };

        Invitation { token, public_ca_names }
    }
}

/// The URLs of a route at all of the token's servers.
pub(super) fn urls(token: &Token, path: &str) -> Vec<String> {
    token.urls.iter().map(|base| format!("{}{path}", base.trim_end_matches('/'))).collect()
}

/// The token's certificates in PEM format, if it has any.
pub(super) fn certificates(token: &Token) -> Option<String> {
    let encode = |certificate: &Vec<u8>| {
        let lines: Vec<String> = certificate.chunks(48).map(|line| STANDARD.encode(line)).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    };

    (!token.certificates.is_empty()).then(|| token.certificates.iter().map(encode).collect())
}

fn client(Invitation { token, public_ca_names }: &Invitation, url: &str) -> Result<Client> {
    let is_public = public_cas::name_of(url)
        .is_some_and(|host| public_ca_names.iter().any(|name| name_matches(name, &host)));
    let trust =
        HostTrust { trusts_public_cas: is_public || token.certificates.is_empty(), ..HostTrust::default() };
    let tls = trust.config(token.certificates.iter().cloned().map(CertificateDer::from).collect(), None);
    let builder = client_builder().user_agent(USER_AGENT).redirect(Policy::none());

    Ok(builder.tls_backend_preconfigured(tls).connect_timeout(CONNECT_TIMEOUT).timeout(TIMEOUT).build()?)
}

/// Asks each URL in turn, and returns the one that accepts.
/// A rejection is final only if no other node accepts, because one may be of an older release.
pub(super) async fn join(invitation: &Invitation, request: &JoinRequest) -> Result<(String, JoinResponse)> {
    let deadline = Instant::now() + RETRY_FOR;
    let mut attempts: u32 = 0;

    loop {
        let mut failures: Vec<String> = Vec::new();
        let mut is_rejected = false;
        let mut is_busy = false;
        for url in urls(&invitation.token, JOIN_PATH) {
            match send(client(invitation, &url)?.post(&url).json(request)).await {
                Ok((status, text)) if status.is_success() => {
                    match serde_json::from_str::<JoinResponse>(&text) {
                        Ok(response) if response.credential.starts_with(CREDENTIAL_PREFIX) => {
                            return Ok((url, response));
                        }
                        _ => failures.push(format!("the response of {url} is not from a Grapevine node")),
                    }
                }
                Ok((status, text)) => {
                    is_busy |=
                        matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS);
                    is_rejected |= status.is_client_error();
                    failures.push(format!(
                        "{url} responded with {status}: {}",
                        &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
                    ));
                }
                Err(error) => failures.push(unreachable(&url, &error)),
            }
        }

        attempts += 1;
        if Instant::now() >= deadline || !is_busy && (is_rejected || attempts >= ATTEMPTS) {
            let exit = if is_rejected { Exit::Refused } else { Exit::Unreachable };
            return Err(
                ExitError { exit, message: format!("failed to join: {}", failures.join("; ")) }.into()
            );
        }
        sleep(RETRY_PAUSE.mul_f64(rand::random_range(0.5..1.5))).await;
    }
}

fn unreachable(url: &str, error: &anyhow::Error) -> String {
    let error = format!("{url} is unreachable: {}", error.root_cause());
    let public = if error.contains("UnknownIssuer") {
        ", or add --public-ca if a reverse proxy uses a public CA"
    } else {
        ""
    };

    advice::append(&error, "--trust of `grapevine host invite`") + public
}

/// What the server says about a credential.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// This URL has accepted it.
    Accepted(String),
    Rejected,
    Unknown,
}

/// Sends a push without lines to each URL, until one accepts it.
pub(super) async fn check_credential(invitation: &Invitation, credential: &str) -> Result<Verdict> {
    let mut verdict = Verdict::Unknown;

    for url in urls(&invitation.token, PUSH_PATH) {
        let client = client(invitation, &url)?;
        match send(client.post(&url).bearer_auth(credential).json(&serde_json::json!({"streams": []}))).await
        {
            Ok((StatusCode::NO_CONTENT, _)) => return Ok(Verdict::Accepted(url)),
            Ok((StatusCode::UNAUTHORIZED, _)) => verdict = Verdict::Rejected,
            _ => {}
        }
    }
    Ok(verdict)
}

/// The proxy that the environment names for a URL.
pub(super) fn proxy(url: &str) -> Option<String> {
    let (_, proxy) = url.parse::<HubUrl>().ok()?.proxy_variable(|name| std::env::var(name).ok()).ok()??;
    let proxy = if proxy.contains("://") { proxy } else { format!("http://{proxy}") };

    url::Url::parse(&proxy).is_ok().then_some(proxy)
}

/// Returns the status and the beginning of the body.
async fn send(request: RequestBuilder) -> Result<(StatusCode, String)> {
    let mut response = request.send().await?;
    let mut body: Vec<u8> = Vec::new();
    while body.len() < REQUEST_BYTES_MAX
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }

    Ok((response.status(), String::from_utf8_lossy(&body).trim().to_owned()))
}
