//! An OpenID Connect provider for tests, which can also issue invalid tokens and fail, and the requests of a browser.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Request, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use grapevine_access::hash::{of_token, token_text};
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::task::JoinSet;
use tower::ServiceExt;
use url::{Url, form_urlencoded};

use super::{SECOND, Testbed, with_params};
use crate::api::server::router;

pub(crate) const CLIENT_SECRET: &str = "hush-hush";
/// A route that needs the `read` permission.
pub(crate) const LABELS: &str = "/loki/api/v1/labels";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Health {
    Up,
    Failing,
    Hanging,
}

pub(crate) struct ProviderState {
    issuer: String,
    key: EcdsaKeyPair,
    key_id: u32,
    /// The authorization request and the ID token of each code.
    codes: BTreeMap<String, (BTreeMap<String, String>, String)>,
    pub(crate) health: Health,
    pub(crate) user_info: Value,
    pub(crate) auth_method: &'static str,
    /// The number of requests for each path.
    pub(crate) requests: BTreeMap<String, usize>,
}

/// A provider, and a users file with the groups `readers` and `admins` and the administrator `ada`, whose token is `a.b.c`.
pub(crate) struct TestProvider {
    state: Arc<Mutex<ProviderState>>,
    pub(crate) issuer: String,
    pub(crate) users: NamedTempFile,
    now: i64,
    _server: JoinSet<()>,
}

fn new_key() -> EcdsaKeyPair {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap()
}

/// The part of a token that is signed.
pub(crate) fn unsigned(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}

impl TestProvider {
    /// Starts a provider whose clock shows `now`, in nanoseconds.
    pub(crate) async fn start(now: i64) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}/", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(ProviderState {
            issuer: issuer.clone(),
            key: new_key(),
            key_id: 0,
            codes: BTreeMap::new(),
            health: Health::Up,
            user_info: Value::Null,
            auth_method: "client_secret_basic",
            requests: BTreeMap::new(),
        }));
        let routes: Router = Router::new().fallback(serve).with_state(state.clone());
        let mut server = JoinSet::new();
        server.spawn(async move { axum::serve(listener, routes).await.unwrap() });
        let users = NamedTempFile::new().unwrap();
        let text = format!(
            "[groups.readers]\ntenants = ['*']\npermissions = ['read']\n\
             [groups.admins]\ntenants = ['*']\npermissions = ['admin']\n\
             [users.ada]\ntoken = '{}'\ntenants = ['*']\npermissions = ['read', 'admin']\n",
            token_text(&of_token("a.b.c"))
        );
        std::fs::write(users.path(), text).unwrap();
        TestProvider { state, issuer, users, now: now / SECOND, _server: server }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ProviderState> {
        self.state.lock().unwrap()
    }

    /// The settings of a node. The issuer lacks the slash that it has in tokens.
    pub(crate) fn settings(&self) -> Vec<(&str, &str)> {
        vec![
            ("http.users", self.users.path().to_str().unwrap()),
            ("oidc.issuer", self.issuer.trim_end_matches('/')),
            ("oidc.client_id", "logs"),
            ("oidc.client_secret", CLIENT_SECRET),
        ]
    }

    /// Replaces the signing key.
    pub(crate) fn rotate_key(&self) {
        let mut state = self.state();
        state.key = new_key();
        state.key_id += 1;
    }

    /// Valid claims of a reader named `ada`, with some changes. A change to null removes the claim.
    pub(crate) fn claims(&self, changes: &Value) -> Value {
        let mut claims = json!({
            "iss": self.issuer, "aud": "logs", "sub": "1", "iat": self.now, "exp": self.now + 3600,
            "preferred_username": "ada", "groups": ["readers"],
        });
        let fields = claims.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        claims
    }

    pub(crate) fn token(&self, changes: &Value) -> String {
        self.token_of_type("JWT", changes)
    }

    pub(crate) fn token_of_type(&self, kind: &str, changes: &Value) -> String {
        let state = self.state();
        let header = json!({"alg": "ES256", "typ": kind, "kid": state.key_id.to_string()});
        let signed = unsigned(&header, &self.claims(changes));
        let signature = state.key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// Starts a login at a node and authorizes it. Returns the path of the callback, and the login cookie.
    pub(crate) async fn authorize(&self, bed: &Testbed, fragment: &str, changes: &Value) -> (String, String) {
        let started = browse(bed, "GET", &with_params("/auth/login", &[("fragment", fragment)]), &[]).await;
        self.approve(&started, changes)
    }

    /// Like `authorize`, for the response that started a login.
    pub(crate) fn approve(&self, started: &Response, changes: &Value) -> (String, String) {
        let request: BTreeMap<String, String> = location(started).query_pairs().into_owned().collect();
        let mut claims = json!({"nonce": request["nonce"]});
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let (code, token) = (format!("code-{}", request["nonce"]), self.token(&claims));
        let callback = with_params("/auth/callback", &[("code", &code), ("state", &request["state"])]);
        self.state().codes.insert(code, (request, token));
        (callback, cookie(started, "grapevine_login").unwrap())
    }

    /// Starts a login at one node and finishes it at another. Returns the response of the callback.
    pub(crate) async fn log_in(&self, first: &Testbed, second: &Testbed, changes: &Value) -> Response {
        let (callback, cookie) = self.authorize(first, "", changes).await;
        browse(second, "GET", &callback, &[("Cookie", &cookie), ("Sec-Fetch-Site", "cross-site")]).await
    }
}

async fn serve(
    State(state): State<Arc<Mutex<ProviderState>>>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> Response {
    let health = state.lock().unwrap().health;
    match health {
        Health::Up => {}
        Health::Failing => return StatusCode::BAD_GATEWAY.into_response(),
        Health::Hanging => std::future::pending::<()>().await,
    }
    let (status, body) = state.lock().unwrap().respond(uri.path(), &headers, &body);
    if let Value::String(token) = body {
        return (status, [(header::CONTENT_TYPE, "application/jwt")], token).into_response();
    }
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

impl ProviderState {
    fn respond(&mut self, path: &str, headers: &HeaderMap, body: &str) -> (StatusCode, Value) {
        *self.requests.entry(path.to_owned()).or_default() += 1;
        let authorization = headers.get(header::AUTHORIZATION).map_or("", |value| value.to_str().unwrap());
        let url = |path: &str| format!("{}{path}", self.issuer);
        let body = match path {
            "/.well-known/openid-configuration" => Some(json!({
                "issuer": self.issuer, "authorization_endpoint": url("authorize"), "token_endpoint": url("token"),
                "userinfo_endpoint": url("userinfo"), "jwks_uri": url("keys"), "scopes_supported": ["openid", "groups"],
                "token_endpoint_auth_methods_supported": [self.auth_method],
            })),
            "/keys" => {
                let point = self.key.public_key().as_ref();
                let [x, y] = [&point[1..33], &point[33..]].map(|part| URL_SAFE_NO_PAD.encode(part));
                let encryption = json!({"kty": "RSA", "use": "enc", "alg": "RSA-OAEP", "n": x, "e": "AQAB"});
                let signing =
                    json!({"kty": "EC", "crv": "P-256", "kid": self.key_id.to_string(), "x": x, "y": y});
                Some(json!({"keys": [encryption, {"kty": "unknown"}, signing]}))
            }
            "/token" => self.redeem(authorization, body),
            _ => Some(self.user_info.clone())
                .filter(|info| !info.is_null() && authorization.starts_with("Bearer ")),
        };
        body.map_or((StatusCode::BAD_REQUEST, json!({"error": "invalid_grant"})), |body| {
            (StatusCode::OK, body)
        })
    }

    fn redeem(&mut self, authorization: &str, body: &str) -> Option<Value> {
        let form: BTreeMap<String, String> = form_urlencoded::parse(body.as_bytes()).into_owned().collect();
        let is_client = match self.auth_method {
            "client_secret_post" => form.get("client_secret")? == CLIENT_SECRET,
            _ => authorization == format!("Basic {}", STANDARD.encode(format!("logs:{CLIENT_SECRET}"))),
        };
        let (request, token) = self.codes.remove(form.get("code")?)?;
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, form.get("code_verifier")?.as_bytes()));
        let is_same =
            challenge == request["code_challenge"] && form["redirect_uri"] == request["redirect_uri"];
        (is_client && is_same)
            .then(|| json!({"access_token": "opaque", "token_type": "Bearer", "id_token": token}))
    }
}

/// Sends a request for the host `logs.test`.
pub(crate) async fn browse(bed: &Testbed, method: &str, uri: &str, headers: &[(&str, &str)]) -> Response {
    let request = Request::builder().method(method).uri(uri).header(header::HOST, "logs.test");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    router(bed.node.clone())
        .oneshot(request.extension(super::assets()).body(Body::empty()).unwrap())
        .await
        .unwrap()
}

/// The status of a query with a cookie.
pub(crate) async fn read_with(bed: &Testbed, cookie: &str) -> u16 {
    browse(bed, "GET", LABELS, &[("Cookie", cookie)]).await.status().as_u16()
}

pub(crate) fn location(response: &Response) -> Url {
    assert_eq!(response.status(), StatusCode::SEE_OTHER, "{response:?}");
    response.headers()[header::LOCATION].to_str().unwrap().parse().unwrap()
}

/// The `name=value` of a cookie that a response sets.
pub(crate) fn cookie(response: &Response, name: &str) -> Option<String> {
    let mut lines = response.headers().get_all(header::SET_COOKIE).iter().map(|line| line.to_str().unwrap());
    Some(lines.find(|line| line.starts_with(name))?.split(';').next()?.to_owned())
}

pub(crate) fn session_cookie(response: &Response) -> String {
    let denial = response.extensions().get::<grapevine_access::login::Denial>();
    cookie(response, "grapevine_session").unwrap_or_else(|| panic!("{response:?} {denial:?}"))
}
