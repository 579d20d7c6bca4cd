//! The HTTP client of the commands. Its errors suggest a fix.

mod hints;
pub(crate) mod saved;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_base::tls::{text, trust};
use reqwest::{ClientBuilder, Method, RequestBuilder, Response, StatusCode};
use serde::de::DeserializeOwned;

use crate::cli::arguments::ClientArgs;
use crate::cli::exit::{Exit, ExitError};

/// The timeout for connecting, including the TLS handshake, of a client for uploads.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A client for one node and one tenant.
#[derive(Clone)]
pub(crate) struct Client {
    http: reqwest::Client,
    base: String,
    org_id: Option<String>,
    /// The value of `Authorization`.
    login: Option<String>,
    /// A file of trusted certificates. Without it, the public CAs are trusted.
    authorities: Option<PathBuf>,
}

/// Omits the credentials.
impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("base", &self.base)
            .field("org_id", &self.org_id)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Takes the address and the tenant from the command line.
    pub(crate) fn new(args: &ClientArgs) -> Result<Self> {
        Client::build(args, reqwest::Client::builder())
    }

    /// Like `new`, for requests that may take minutes to send.
    pub(crate) fn for_uploads(args: &ClientArgs) -> Result<Self> {
        let builder = reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT);
        // By default, a connection fails if its peer accepts no data for 30 seconds, as a relay does while its buffer drains.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(None);

        Client::build(args, builder)
    }

    fn build(args: &ClientArgs, builder: ClientBuilder) -> Result<Self> {
        let base = args.addr.trim_end_matches('/').to_owned();
        let known = base.starts_with("http://") || base.starts_with("https://");
        if !known {
            let message =
                format!("invalid address `{base}`; include the scheme, as in http://127.0.0.1:3100");
            return Err(ExitError { exit: Exit::Usage, message }.into());
        }
        let tls = args.ca_cert.as_deref().map_or_else(|| Ok(trust::system_on_demand()), trust::config)?;
        let builder = builder.tls_backend_preconfigured(tls);
        let http = builder.build().context("set up the HTTP client")?;
        let (login, authorities) = (login(args)?, args.ca_cert.clone());
        Ok(Client { http, base, org_id: args.org_id.clone(), login, authorities })
    }

    /// The value of `Authorization`, if credentials were given.
    pub(crate) fn login(&self) -> Option<&str> {
        self.login.as_deref()
    }

    /// The file of trusted certificates.
    pub(crate) fn authorities(&self) -> Option<&Path> {
        self.authorities.as_deref()
    }

    /// The address, without a trailing slash.
    pub(crate) fn base(&self) -> &str {
        &self.base
    }

    /// The tenant, if one is named.
    pub(crate) fn org_id(&self) -> Option<&str> {
        self.org_id.as_deref()
    }

    /// Sends a GET request and parses the JSON response.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
    ) -> Result<T> {
        let query = parameters.iter().find(|(name, _)| matches!(*name, "query" | "match[]"));
        let request = self.request(Method::GET, path).query(parameters);
        let answer = self.send(request, query.map(|(_, query)| query.as_str())).await?;
        let body = answer.bytes().await.context("read the response")?;
        serde_json::from_slice(&body)
            .with_context(|| format!("unexpected response from `{}{path}`", self.base))
    }

    /// Requests plain text.
    pub(crate) async fn text(&self, path: &str) -> Result<String> {
        self.send(self.request(Method::GET, path), None).await?.text().await.context("read the response")
    }

    /// Sends a POST request without a body and returns the text of the response.
    pub(crate) async fn post_for_text(&self, path: &str) -> Result<String> {
        let request = self.request(Method::POST, path).body(Vec::new());
        self.send(request, None).await?.text().await.context("read the response")
    }

    /// Sends a POST request without a body and parses the JSON response.
    pub(crate) async fn order<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.ask(path, String::new()).await
    }

    /// Posts a text and parses the JSON response.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, path: &str, text: String) -> Result<T> {
        self.json(path, self.request(Method::POST, path).body(text)).await
    }

    /// Sends a DELETE request and parses the JSON response.
    pub(crate) async fn delete<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.json(path, self.request(Method::DELETE, path)).await
    }

    async fn json<T: DeserializeOwned>(&self, path: &str, request: RequestBuilder) -> Result<T> {
        let answer = self.send(request, None).await?;
        let body = answer.bytes().await.context("read the response")?;
        serde_json::from_slice(&body).with_context(|| {
            format!("unexpected response from `{}{path}`; check that it is a Grapevine node", self.base)
        })
    }

    /// Posts a body.
    pub(crate) async fn post(&self, path: &str, content_type: &str, body: Vec<u8>) -> Result<()> {
        let request = self.request(Method::POST, path).header("content-type", content_type).body(body);
        self.send(request, None).await.map(drop)
    }

    /// The same client for another tenant.
    pub(crate) fn for_tenant(&self, tenant: &str) -> Client {
        Client { org_id: Some(tenant.to_owned()), ..self.clone() }
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let mut request = self.http.request(method, format!("{}{path}", self.base));
        if let Some(login) = &self.login {
            request = request.header(reqwest::header::AUTHORIZATION, login);
        }
        match &self.org_id {
            Some(tenant) => request.header("X-Scope-OrgID", tenant),
            None => request,
        }
    }

    /// Sends a request, and turns an error response into an error. `query` is the LogQL that it contains.
    pub(crate) async fn send(&self, request: RequestBuilder, query: Option<&str>) -> Result<Response> {
        let answer = request.send().await.map_err(|error| self.unreachable(&error))?;
        self.check(answer, query).await
    }

    /// Turns an error response into an error.
    pub(crate) async fn check(&self, answer: Response, query: Option<&str>) -> Result<Response> {
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let text = answer.text().await.unwrap_or_default();
        let exit = if status == StatusCode::SERVICE_UNAVAILABLE { Exit::Unreachable } else { Exit::Refused };
        Err(ExitError { exit, message: refusal(&self.base, status, &text, query) }.into())
    }

    pub(crate) fn unreachable(&self, error: &reqwest::Error) -> anyhow::Error {
        let mut cause: &dyn std::error::Error = error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        unreachable(&self.base, cause).into()
    }
}

/// The message for an error response, with a suggested fix if there is one.
pub(crate) fn refusal(base: &str, status: StatusCode, text: &str, query: Option<&str>) -> String {
    let hint = hints::of_refusal(text, query).map(|hint| format!("; {hint}")).unwrap_or_default();
    format!("the node at `{base}` returned {status}: {}{hint}", text.trim())
}

/// The error for a failed connection.
pub(crate) fn unreachable(base: &str, cause: impl std::fmt::Display) -> ExitError {
    let cause = cause.to_string();
    let message = format!("cannot reach a node at `{base}`: {cause}; {}", hints::of_connection(base, &cause));
    ExitError { exit: Exit::Unreachable, message }
}

/// Builds the value of `Authorization` from the arguments.
fn login(args: &ClientArgs) -> Result<Option<String>> {
    if let Some(name) = &args.username {
        let password = args.password.as_deref().unwrap_or_default();
        if let Some(warning) = text::password_warning(password, "in --password or GRAPEVINE_PASSWORD") {
            eprintln!("warning: {warning}");
        }
        return Ok(Some(format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))));
    }
    let token = match (&args.bearer_token, &args.bearer_token_file) {
        (Some(token), _) => Some(token.clone()),
        (None, Some(path)) => {
            let wrong = || format!("read --bearer-token-file `{}`", path.display());
            let token = text::read(path).with_context(wrong)?;

            // It is no error, because a node without users accepts the request.
            if text::trim(&token).is_empty() {
                eprintln!("warning: the token file `{}` is empty", path.display());
            }
            Some(token)
        }
        (None, None) => None,
    };
    Ok(token.map(|token| format!("Bearer {}", text::trim(&token))))
}
