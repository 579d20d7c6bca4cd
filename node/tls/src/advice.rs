//! Suggests a fix for a failed TLS handshake. It reads the error's text, because each client library wraps the error in its
//! own types.

/// The fix for a TLS error, or `None` for another error. `setting` is the place of the CA file, as it is shown to the user.
pub fn of(error: &str, setting: &str) -> Option<String> {
    if error.contains("received corrupt message") {
        return Some("check that the server uses TLS on this port".to_owned());
    }
    if error.contains("alert: HandshakeFailure") || error.contains("alert: ProtocolVersion") {
        let fix = "the server needs TLS 1.2 or 1.3 with ECDHE and an RSA, P-256, P-384 or Ed25519 key (not P-521), and \
                   must not require a client certificate";
        return Some(fix.to_owned());
    }
    let (_, cause) = error.split_once("invalid peer certificate")?;
    Some(if cause.contains("not valid for name") {
        "use a host name that is listed in the server's certificate".to_owned()
    } else if cause.contains("expired") || cause.contains("not valid yet") {
        "renew the server's certificate, or correct this host's clock".to_owned()
    } else if cause.contains("NoSubjectAltName") {
        format!(
            "reissue the certificate with a subject alternative name, or set {setting} to the server's own certificate"
        )
    } else if cause.contains("UnsupportedCaSignature") {
        format!(
            "the CA signs with an unsupported algorithm, such as P-521, ECDSA with SHA-512, or SHA-1; set {setting} \
             to the server's own certificate"
        )
    } else if cause.contains("UnknownIssuer") || cause.contains("BadSignature") {
        format!("set {setting} to the certificate of the server's CA, or to the server's own certificate")
    } else {
        format!("if you trust the server, set {setting} to the server's own certificate")
    })
}

/// The error, followed by the fix if there is one.
pub fn append(error: &str, setting: &str) -> String {
    of(error, setting).map_or_else(|| error.to_owned(), |fix| format!("{error}; {fix}"))
}
