//! The cookies of the login flow.

use axum::http::{HeaderMap, header};

/// The name of the cookie that holds a session's ID.
pub const SESSION: &str = "grapevine_session";
/// The prefix of the cookies that hold the state of a login while the browser is at the provider.
const LOGIN_PREFIX: &str = "grapevine_login_";
/// Maximum number of unfinished logins of a browser. Servers and proxies reject requests with too many cookies.
const LOGINS_MAX: usize = 4;
/// Maximum number of cookies with one name that are read. A browser sends several if they differ in path or domain.
const VALUES_MAX: usize = 8;

/// The names and values of a request's cookies.
fn all(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    // Other applications on the same host may set cookies that are not valid text.
    let pairs =
        headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='))
}

/// The values of a request's cookies with this name.
pub fn values<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    all(headers).filter(move |(found, _)| *found == name).map(|(_, value)| value).take(VALUES_MAX)
}

/// The name of the cookie of the login with this state. Each login has its own, so that several tabs can log in at once.
pub fn login_name(state: &str) -> String {
    let suffix: String = state.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
    format!("{LOGIN_PREFIX}{suffix}")
}

/// The names of the login cookies that must expire to make room for another. Browsers send the oldest cookie first.
pub fn surplus_logins(headers: &HeaderMap) -> Vec<String> {
    let mut states: Vec<&str> =
        all(headers).filter_map(|(name, _)| name.strip_prefix(LOGIN_PREFIX)).collect();
    states.truncate(states.len().saturating_sub(LOGINS_MAX - 1).min(VALUES_MAX));
    states.into_iter().map(login_name).collect()
}

/// Whether a request has a session cookie, valid or not.
pub fn has_session(headers: &HeaderMap) -> bool {
    values(headers, SESSION).next().is_some()
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderMap, HeaderValue, header};
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{SESSION, values};

    proptest! {
        #[test]
        fn a_cookie_is_found_among_any_others(others in proptest::collection::vec(0x20..=0xff_u8, 0..60)) {
            let others: Vec<u8> = others.into_iter().filter(|byte| *byte != 0x7f).collect();
            let line = [&others[..], b"; x_grapevine_session=no; grapevine_session=a;", &others[..]].concat();
            let mut headers = HeaderMap::new();
            headers.append(header::COOKIE, HeaderValue::from_bytes(&line).unwrap());
            headers.append(header::COOKIE, HeaderValue::from_static("grapevine_session=b"));
            prop_assert_eq!(values(&headers, SESSION).collect::<Vec<_>>(), ["a", "b"]);
        }
    }
}
