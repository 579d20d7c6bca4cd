//! Removes the secrets of a request from the server's error response, which often quotes the path or a token.

use std::cmp::Reverse;

use percent_encoding::percent_decode_str;
use url::Url;

/// A shorter part of a URL, such as `api`, is an ordinary word. It is removed only along with the whole path or query.
const PART_BYTES_MIN: usize = 8;
/// Removing a shorter path, query or credential would garble the response.
const WHOLE_BYTES_MIN: usize = 4;

/// Replaces the URL's path and query, their parts, and the credentials of the `Authorization` header in `text`.
pub(crate) fn redact(text: &str, url: &Url, authorization: &str) -> String {
    let credentials = authorization.rsplit(' ').next().unwrap_or_default();
    let wholes = [url.path(), url.query().unwrap_or_default(), credentials];
    let parts = wholes.into_iter().flat_map(|whole| whole.split(['/', '&', '=', ':']));
    let mut secrets: Vec<String> = (parts.filter(|part| part.len() >= PART_BYTES_MIN))
        .chain(wholes.into_iter().filter(|whole| whole.len() >= WHOLE_BYTES_MIN))
        .flat_map(|secret| [secret.to_owned(), percent_decode_str(secret).decode_utf8_lossy().into_owned()])
        .collect();
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn quoted_secrets_are_removed_and_other_text_stays() {
        let url = "https://example.net/api/T0123456789?token=abc%2Bdefgh".parse().unwrap();
        for (text, expected) in [
            ("Cannot POST /api/T0123456789?token=abc%2Bdefgh", "Cannot POST ***?***"),
            (r#"{"path":"\/api\/T0123456789"}"#, r#"{"path":"\/api\/***"}"#),
            ("invalid api token abc+defgh", "invalid api token ***"),
            ("Bearer hush has expired", "Bearer *** has expired"),
        ] {
            assert_eq!(super::redact(text, &url, "Bearer hush"), expected);
        }
    }
}
