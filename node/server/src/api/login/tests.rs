//! Tests of logins, sessions and bearer tokens against a provider that the test controls.

use std::sync::Arc;

use axum::http::header;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures_util::future::join_all;
use grapevine_access::login::Denial;
use grapevine_access::principal::Principal;
use ring::hmac;
use serde_json::{Value, json};

use crate::testbed::oidc::{
    CLIENT_SECRET, Health, LABELS, TestProvider, browse, cookie, location, read_with, session_cookie,
    unsigned,
};
use crate::testbed::tls::SelfSigned;
use crate::testbed::{SECOND, Testbed};

const NOW_SECONDS: i64 = 1_700_000_000;
const NOW: i64 = NOW_SECONDS * SECOND;

async fn start(settings: &[(&str, &str)]) -> (TestProvider, Testbed) {
    let provider = TestProvider::start(NOW).await;
    let bed = Testbed::new(NOW, &[provider.settings().as_slice(), settings].concat()).await;
    (provider, bed)
}

async fn with_token(bed: &Testbed, token: &str) -> Response {
    browse(bed, "GET", LABELS, &[("Authorization", &format!("Bearer {token}"))]).await
}

#[track_caller]
fn assert_rejected(response: &Response, status: u16, expected: &str) {
    let Some(Denial::Invalid { reason, .. }) = response.extensions().get::<Denial>() else {
        panic!("not rejected for `{expected}`: {response:?}")
    };
    assert!(reason.contains(expected), "`{reason}` lacks `{expected}`");
    assert_eq!((response.status().as_u16(), cookie(response, "grapevine_session")), (status, None));
}

/// Changes that make any token invalid, each with a part of the reason.
fn invalid_claims() -> [(Value, &'static str); 7] {
    [
        (json!({"iss": "https://other.test/"}), "issuer"),
        (json!({"aud": "other", "azp": "logs"}), "audience"),
        (json!({"aud": null}), "audience"),
        (json!({"exp": NOW_SECONDS - 31}), "expired"),
        (json!({"exp": null}), "malformed"),
        (json!({"nbf": NOW_SECONDS + 31}), "not valid yet"),
        (json!({"events": {"logout": {}}}), "event"),
    ]
}

#[tokio::test]
async fn a_session_survives_a_restart_until_it_expires_or_the_user_logs_out() {
    let (provider, bed) = start(&[("oidc.session_lifetime", "2h")]).await;
    let response = provider.log_in(&bed, &bed, &json!({})).await;
    assert_eq!(response.extensions().get::<Arc<Principal>>().unwrap().name, "ada");
    let ended = session_cookie(&response);
    let expected = format!("{ended}; Path=/; Max-Age=7200; HttpOnly; SameSite=Lax");
    assert_eq!(response.headers()[header::SET_COOKIE], expected);
    let kept = session_cookie(&provider.log_in(&bed, &bed, &json!({})).await);
    let response = browse(&bed, "POST", "/auth/logout", &[("Cookie", &ended)]).await;
    assert_eq!(response.extensions().get::<Arc<Principal>>().unwrap().name, "ada");
    assert_eq!(session_cookie(&response), "grapevine_session=");

    let bed = bed.restart().await;
    assert_eq!([read_with(&bed, &kept).await, read_with(&bed, &ended).await], [200, 401]);
    let (_, body) = bed.call_with("GET", "/auth/session", &[("Cookie", &kept)], None).await;
    assert_eq!(
        body,
        r#"{"clustered":false,"method":"oidc","oidc":true,"permissions":["read"],"sites":false,"user":"ada"}"#
    );
    let file = std::fs::read_to_string(bed.dir.path().join("sessions.json")).unwrap();
    assert!(file.contains("ada") && !file.contains(kept.split_once('=').unwrap().1), "{file}");
    bed.set_clock(NOW + 7199 * SECOND);
    assert_eq!(read_with(&bed, &kept).await, 200);
    bed.set_clock(NOW + 7200 * SECOND);
    assert_eq!(read_with(&bed, &kept).await, 401);
}

#[tokio::test]
async fn grants_come_from_the_groups_in_the_current_users_file() {
    let (provider, bed) = start(&[]).await;
    let many: Vec<String> =
        (0..500).map(|n| format!("another-group-{n}")).chain(["/readers".into()]).collect();
    let session = session_cookie(&provider.log_in(&bed, &bed, &json!({"groups": many})).await);
    assert_eq!(read_with(&bed, &session).await, 200);
    let config = browse(&bed, "GET", "/config", &[("Cookie", &session)]).await;
    assert_eq!(config.status(), 403, "the local `ada` is an administrator, but this one is not");
    let stranger = provider.log_in(&bed, &bed, &json!({"groups": ["/sales/readers"]})).await;
    assert!(stranger.status() == 403 && cookie(&stranger, "grapevine_session").is_none());

    let bearer = format!("Bearer {}", provider.token(&json!({})));
    assert_eq!(bed.call_with("GET", LABELS, &[("Authorization", &bearer)], None).await.0, 200);
    std::fs::write(provider.users.path(), "[groups.other]\ntenants = ['*']\npermissions = ['read']").unwrap();
    bed.node.access.as_ref().unwrap().reload().unwrap();
    for credentials in [("Cookie", session.as_str()), ("Authorization", &bearer)] {
        let (status, body) = bed.call_with("GET", LABELS, &[credentials], None).await;
        assert!(status == 403 && body.contains("[groups.") && body.contains("readers"), "{status} {body}");
    }
}

#[tokio::test]
async fn a_callback_needs_the_state_the_code_and_a_valid_id_token_of_its_own_login() {
    let (provider, bed) = start(&[("oidc.audiences", "['grafana']")]).await;
    let of_logins = [
        (json!({"nonce": "other"}), "nonce"),
        (json!({"nonce": null}), "nonce"),
        (json!({"aud": "grafana"}), "audience"),
        (json!({"aud": ["logs", "other"]}), "audience"),
        (json!({"azp": "other"}), "audience"),
    ];
    for (changes, reason) in invalid_claims().into_iter().chain(of_logins) {
        assert_rejected(&provider.log_in(&bed, &bed, &changes).await, 400, reason);
    }
    let (callback, own) = provider.authorize(&bed, "", &json!({})).await;
    let (other_callback, other) = provider.authorize(&bed, "", &json!({})).await;
    let (without_state, state) = callback.split_once('&').unwrap();
    let other_code = format!("{}&{state}", other_callback.split_once('&').unwrap().0);
    let denied = format!("/auth/callback?error=access_denied&{state}");
    for (path, login, reason) in [
        (callback.as_str(), "", "state"),
        (&callback, other.as_str(), "state"),
        (without_state, &own, "state"),
        (&other_code, &own, "invalid_grant"),
        (&denied, &own, "access_denied"),
    ] {
        assert_rejected(&browse(&bed, "GET", path, &[("Cookie", login)]).await, 400, reason);
    }
    assert_eq!(browse(&bed, "GET", &callback, &[("Cookie", &own)]).await.status(), 303);
    assert_rejected(&browse(&bed, "GET", &callback, &[("Cookie", &own)]).await, 400, "invalid_grant");
}

#[tokio::test]
async fn several_tabs_can_log_in_at_once_and_abandoned_logins_do_not_pile_up() {
    let (provider, bed) = start(&[]).await;
    let (mut callbacks, mut jar) = (Vec::new(), std::collections::BTreeMap::new());
    for _ in 0..4 {
        let (callback, login) = provider.authorize(&bed, "", &json!({})).await;
        callbacks.push(callback);
        jar.insert(login.split_once('=').unwrap().0.to_owned(), login);
    }
    let cookies = jar.values().cloned().collect::<Vec<_>>().join("; ");
    for callback in callbacks {
        assert_eq!(browse(&bed, "GET", &callback, &[("Cookie", &cookies)]).await.status(), 303);
    }
    let response = browse(&bed, "GET", "/auth/login", &[("Cookie", &cookies)]).await;
    let set: Vec<&str> =
        response.headers().get_all(header::SET_COOKIE).iter().map(|value| value.to_str().unwrap()).collect();
    let oldest = jar.keys().next().unwrap();
    assert!(set.len() == 2 && set[1].starts_with(&format!("{oldest}=; Path=/; Max-Age=0")), "{set:?}");
}

#[tokio::test]
async fn a_login_returns_to_the_web_ui_and_nowhere_else() {
    let (provider, bed) = start(&[("http.path_prefix", "/logs")]).await;
    for (fragment, expected) in [
        ("q=a%20b&t=1h", "#q=a%20b&t=1h"),
        ("", ""),
        ("//other.test/", "#//other.test/"),
        ("https://other.test", "#https://other.test"),
        ("é\r\nLocation: x", "#%C3%A9%0D%0ALocation:%20x"),
        (&"x".repeat(5000), ""),
    ] {
        let (callback, login) = provider.authorize(&bed, fragment, &json!({})).await;
        let response = browse(&bed, "GET", &format!("/logs{callback}"), &[("Cookie", &login)]).await;
        assert_eq!(response.headers()[header::LOCATION], format!("http://logs.test/logs/{expected}"));
    }
}

#[tokio::test]
async fn the_redirect_uri_and_the_cookie_follow_the_proxy_or_the_external_url() {
    let parameter =
        |response: &Response, name: &str| super::parameter(location(response).query(), name).unwrap();
    let proxy =
        [("X-Forwarded-Proto", "https"), ("X-Forwarded-Host", "a.test, b"), ("X-Forwarded-Prefix", "/x")];
    let (_provider, bed) = start(&[]).await;
    let response = browse(&bed, "GET", "/auth/login", &proxy).await;
    assert_eq!(parameter(&response, "redirect_uri"), "https://a.test/x/auth/callback");
    assert_eq!(parameter(&response, "scope"), "openid groups");
    let line = response.headers()[header::SET_COOKIE].to_str().unwrap();
    assert!(line.contains("; Path=/x/;") && line.ends_with("; Secure"), "{line}");
    for invalid in
        [("X-Forwarded-Host", "a@b"), ("X-Forwarded-Host", "a/b"), ("X-Forwarded-Prefix", "/;Domain=x")]
    {
        assert_eq!(browse(&bed, "GET", "/auth/login", &[invalid]).await.status(), 400, "{invalid:?}");
    }

    let (_provider, bed) =
        start(&[("oidc.external_url", "https://c.test/y"), ("oidc.scopes", "['roles']")]).await;
    let moved = location(&browse(&bed, "GET", "/auth/login?fragment=q", &proxy).await);
    assert_eq!(moved.as_str(), "https://c.test/y/auth/login?fragment=q&redirected=1");
    let response = browse(&bed, "GET", "/auth/login?fragment=q&redirected=1", &proxy).await;
    assert_eq!(parameter(&response, "redirect_uri"), "https://c.test/y/auth/callback");
    assert_eq!(parameter(&response, "scope"), "openid roles");
}

#[tokio::test]
async fn another_site_cannot_use_or_end_a_session() {
    let (provider, bed) = start(&[]).await;
    let session =
        session_cookie(&provider.log_in(&bed, &bed, &json!({"groups": ["readers", "admins"]})).await);
    for (method, path, more, allowed) in [
        ("GET", LABELS, ("Accept", "*/*"), 200),
        ("POST", "/flush", ("Content-Type", "application/json"), 204),
        ("GET", "/loki/api/v1/tail?query=%7Ba%3D%22b%22%7D", ("Upgrade", "websocket"), 400),
        ("POST", "/auth/logout", ("Accept", "*/*"), 204),
    ] {
        for (origin, expected) in [
            (("Sec-Fetch-Site", "cross-site"), 403),
            (("Sec-Fetch-Site", "same-site"), 403),
            (("Origin", "http://logs.test:81"), 403),
            (("Origin", "http://logs.test"), allowed),
        ] {
            let response = browse(&bed, method, path, &[("Cookie", &session), origin, more]).await;
            assert_eq!(response.status(), expected, "{method} {path} {origin:?}");
        }
    }
}

#[tokio::test]
async fn a_token_of_the_provider_works_as_the_password() {
    let (provider, bed) = start(&[]).await;

    for (changes, expected) in
        [(json!({"padding": "x".repeat(5000)}), 200), (json!({"exp": NOW_SECONDS - 60}), 401)]
    {
        let basic = format!("Basic {}", STANDARD.encode(format!("any:{}", provider.token(&changes))));
        assert_eq!(browse(&bed, "GET", LABELS, &[("Authorization", &basic)]).await.status(), expected);
    }
}

#[tokio::test]
async fn only_valid_bearer_tokens_for_an_accepted_audience_authenticate() {
    let (provider, bed) = start(&[("oidc.audiences", "['grafana']")]).await;
    for changes in [
        json!({"aud": ["other", "grafana"]}),
        json!({"aud": "account", "azp": "grafana"}),
        json!({"exp": NOW_SECONDS - 29, "nbf": NOW_SECONDS + 29}),
    ] {
        assert_eq!(
            with_token(&bed, &provider.token_of_type("at+jwt", &changes)).await.status(),
            200,
            "{changes}"
        );
    }
    let other_client = (json!({"aud": "account", "azp": "other"}), "audience");
    for (changes, reason) in invalid_claims().into_iter().chain([other_client]) {
        assert_rejected(&with_token(&bed, &provider.token(&changes)).await, 401, reason);
    }
    let valid = provider.token(&json!({"exp": NOW_SECONDS + 5}));
    let claims = provider.claims(&json!({"groups": ["admins", "readers"]}));
    let [none, shared, altered] =
        ["none", "HS256", "ES256"].map(|alg| unsigned(&json!({"alg": alg}), &claims));
    let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, CLIENT_SECRET.as_bytes()), shared.as_bytes());
    for (token, reason) in [
        (format!("{none}."), "No signature"),
        (format!("{shared}.{}", URL_SAFE_NO_PAD.encode(mac)), "algorithm `HS256`"),
        (format!("{altered}.{}", valid.rsplit('.').next().unwrap()), "matches no key"),
        (provider.token_of_type("logout+jwt", &json!({})), "JWT type"),
        ("x.y.z".to_owned(), "malformed"),
    ] {
        assert_rejected(&with_token(&bed, &token).await, 401, reason);
    }
    assert_eq!(with_token(&bed, &valid).await.status(), 200);
    bed.set_clock(NOW + 35 * SECOND);
    assert_rejected(&with_token(&bed, &valid).await, 401, "expired");
}

#[tokio::test]
async fn userinfo_supplies_missing_groups_and_grafana_may_forward_an_opaque_access_token() {
    let provider = TestProvider::start(NOW).await;
    provider.state().auth_method = "client_secret_post";
    let bed = Testbed::new(NOW, &provider.settings()).await;
    let changes = json!({"groups": null});
    assert_eq!(provider.log_in(&bed, &bed, &changes).await.status(), 403);
    provider.state().user_info = json!({"sub": "2", "groups": "readers"});
    assert_rejected(&provider.log_in(&bed, &bed, &changes).await, 400, "another user");
    provider.state().user_info = json!({"sub": "1", "groups": "readers"});
    assert_eq!(read_with(&bed, &session_cookie(&provider.log_in(&bed, &bed, &changes).await)).await, 200);

    provider.state().requests.clear();
    let id_token = provider.token(&changes);
    for _ in 0..3 {
        let headers = [("Authorization", "Bearer opaque"), ("X-ID-Token", &id_token)];
        assert_eq!(browse(&bed, "GET", LABELS, &headers).await.status(), 200);
    }
    assert_eq!(provider.state().requests["/userinfo"], 1, "the result is cached");
}

#[tokio::test]
async fn a_new_key_is_fetched_once_and_a_withdrawn_key_stops_working() {
    let (provider, bed) = start(&[]).await;
    assert_eq!(with_token(&bed, &provider.token(&json!({}))).await.status(), 200);
    provider.rotate_key();
    provider.state().requests.clear();
    let tokens: Vec<String> = (0..8).map(|n| provider.token(&json!({"jti": n}))).collect();
    for response in join_all(tokens.iter().map(|token| with_token(&bed, token))).await {
        assert_eq!(response.status(), 200);
    }
    let fetches = provider.state().requests["/keys"];
    assert!(fetches < tokens.len(), "requests share a fetch: {fetches}");
    provider.rotate_key();
    // A request waits only briefly for new keys while it has old ones, so the rejection may come later.
    for minutes in 5..35 {
        bed.set_clock(NOW + minutes * 60 * SECOND);
        if with_token(&bed, &tokens[0]).await.status() != 200 {
            break;
        }
    }
    assert_rejected(&with_token(&bed, &tokens[0]).await, 401, "matches no key");
}

#[tokio::test]
async fn local_users_sessions_and_known_keys_work_while_the_provider_is_down() {
    let (provider, bed) = start(&[]).await;
    let session = session_cookie(&provider.log_in(&bed, &bed, &json!({})).await);
    provider.state().health = Health::Failing;
    bed.set_clock(NOW + 600 * SECOND);
    assert_eq!(with_token(&bed, &provider.token(&json!({}))).await.status(), 200);

    let bed = bed.restart().await;
    assert_eq!(with_token(&bed, &provider.token(&json!({}))).await.status(), 503);
    assert_eq!(browse(&bed, "GET", "/auth/login", &[]).await.status(), 503);
    provider.state().health = Health::Up;
    assert_eq!(with_token(&bed, &provider.token(&json!({}))).await.status(), 200);

    provider.state().health = Health::Hanging;
    let bed = bed.restart().await;
    assert_eq!(read_with(&bed, &session).await, 200);
    let (status, config) = bed.call_with("GET", "/config", &[("Authorization", "Bearer a.b.c")], None).await;
    assert!(
        status == 200 && config.contains("[oidc]") && !config.contains(CLIENT_SECRET),
        "{status} {config}"
    );
}

#[tokio::test]
async fn a_login_is_repeated_without_a_scope_that_the_provider_rejects() {
    async fn reject(bed: &Testbed, started: &Response) -> Response {
        let state = super::parameter(location(started).query(), "state").unwrap();
        let path = format!("/auth/callback?error=invalid_scope&state={state}");
        browse(bed, "GET", &path, &[("Cookie", &cookie(started, "grapevine_login").unwrap())]).await
    }
    let (provider, bed) = start(&[]).await;
    let repeated = reject(&bed, &browse(&bed, "GET", "/auth/login?fragment=q", &[]).await).await;
    assert_eq!(super::parameter(location(&repeated).query(), "scope").unwrap(), "openid");
    assert_rejected(&reject(&bed, &repeated).await, 400, "`oidc.scopes`");
    let (callback, login) = provider.approve(&repeated, &json!({}));
    let response = browse(&bed, "GET", &callback, &[("Cookie", &login)]).await;
    assert_eq!(location(&response).as_str(), "http://logs.test/#q");
    assert_eq!(read_with(&bed, &session_cookie(&response)).await, 200);

    let (_provider, bed) = start(&[("oidc.scopes", "['groups']")]).await;
    assert_rejected(
        &reject(&bed, &browse(&bed, "GET", "/auth/login", &[]).await).await,
        400,
        "`oidc.scopes`",
    );
}

#[tokio::test]
async fn a_provider_is_reached_at_an_internal_address_with_a_self_signed_certificate() {
    let (provider, certificate) = (TestProvider::start(NOW).await, SelfSigned::generate());
    provider.state().user_info = json!({"sub": "1", "groups": "readers"});
    let address = provider.issuer.trim_start_matches("http://").trim_end_matches('/');
    // With an HTTPS address, the node rejects any request to the public address, which is plain HTTP.
    let internal = certificate.proxy(address.parse().unwrap()).await;
    let mut settings = provider.settings();
    settings.push(("oidc.discovery_url", &internal));
    let bed = Testbed::new(NOW, &settings).await;
    let (status, body) = bed
        .call_with(
            "GET",
            LABELS,
            &[("Authorization", &format!("Bearer {}", provider.token(&json!({}))))],
            None,
        )
        .await;
    assert!(status == 503 && body.contains("set `oidc.ca_cert` to the server's own certificate"), "{body}");

    settings.push(("oidc.ca_cert", certificate.path()));
    let bed = Testbed::new(NOW, &settings).await;
    assert!(location(&browse(&bed, "GET", "/auth/login", &[]).await).as_str().starts_with(&provider.issuer));
    let response = provider.log_in(&bed, &bed, &json!({"groups": null})).await;
    assert_eq!(read_with(&bed, &session_cookie(&response)).await, 200);
    assert_rejected(&with_token(&bed, &provider.token(&json!({"iss": internal}))).await, 401, "issuer");
}

#[tokio::test]
async fn unused_claims_may_have_any_type_but_are_covered_by_the_signature() {
    let (provider, bed) = start(&[]).await;
    let changes = json!({"address": [], "updated_at": "", "amr": "pwd", "locale": {}, "gender": 1});
    assert_eq!(read_with(&bed, &session_cookie(&provider.log_in(&bed, &bed, &changes).await)).await, 200);
    let (token, other) = (provider.token(&changes), provider.token(&json!({})));
    assert_eq!(with_token(&bed, &token).await.status(), 200);
    let altered = format!("{}.{}", token.rsplit_once('.').unwrap().0, other.rsplit_once('.').unwrap().1);
    assert_rejected(&with_token(&bed, &altered).await, 401, "matches no key");
}

#[tokio::test]
async fn the_reason_for_rejecting_a_providers_default_token_names_the_fix() {
    let (provider, bed) = start(&[]).await;
    for (changes, fix) in [
        (json!({"aud": ["wiki", "account"], "azp": "logs"}), "audience mapper"),
        (json!({"iss": "https://sts.windows.net/1/"}), "requestedAccessTokenVersion"),
    ] {
        assert_rejected(&with_token(&bed, &provider.token(&changes)).await, 401, fix);
    }
}

#[tokio::test]
async fn a_signed_userinfo_response_supplies_groups_only_if_it_is_valid() {
    let (provider, bed) = start(&[]).await;
    let (changes, valid) = (json!({"groups": null}), provider.token(&json!({"exp": null, "iat": null})));
    let header = json!({"alg": "ES256"});
    let altered =
        format!("{}.{}", unsigned(&header, &provider.claims(&json!({}))), valid.rsplit_once('.').unwrap().1);
    for (response, reason) in [
        (altered, "matches no key"),
        (provider.token(&json!({"iss": "https://other.test/"})), "issuer"),
        (provider.token(&json!({"sub": "2"})), "another user"),
        ("a.b.c.d.e".to_owned(), "encrypted"),
    ] {
        provider.state().user_info = response.into();
        assert_rejected(&provider.log_in(&bed, &bed, &changes).await, 400, reason);
    }
    provider.state().user_info = valid.into();
    assert_eq!(read_with(&bed, &session_cookie(&provider.log_in(&bed, &bed, &changes).await)).await, 200);
    assert_eq!(with_token(&bed, &provider.token(&changes)).await.status(), 200);
}
