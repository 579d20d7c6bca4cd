//! Chunk store errors, classified by what the caller can do about them.

use std::io;

use crate::error_text::{IN_CHUNK_STORE, STORE_UNAVAILABLE};

/// What the caller can do about a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The store itself reported that the object does not exist. Retrying does not help.
    NotFound,
    /// Authentication or authorization failed. The credentials or their permissions must change.
    Denied,
    /// The request can never succeed: a bad key, a range beyond the object, a wrong configuration.
    Invalid,
    /// The disk of a directory store is full. Retrying helps once space is freed.
    DiskFull,
    /// Any other failure: the store is down, slow or unhealthy. Retry later.
    Unavailable,
}

impl ErrorKind {
    /// Whether the same request may succeed once the store recovers.
    pub fn is_retryable(self) -> bool {
        match self {
            ErrorKind::Unavailable => true,
            ErrorKind::NotFound | ErrorKind::Denied | ErrorKind::Invalid | ErrorKind::DiskFull => false,
        }
    }

    /// The end of an error message: the general problem and, if there is one, the remedy.
    fn hint(self) -> &'static str {
        match self {
            ErrorKind::NotFound => "the object does not exist",
            ErrorKind::Denied => {
                "access is denied; check the credentials (`AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, or \
                 `[s3]` or the bucket's own section in the configuration) and their permissions"
            }
            ErrorKind::Invalid => "the request is invalid",
            ErrorKind::DiskFull => "its disk is full; free up space there",
            ErrorKind::Unavailable => STORE_UNAVAILABLE,
        }
    }
}

/// A request to the chunk store failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} `{key}`{}", detail(*.kind, .source.as_ref()))]
pub struct StoreError {
    /// The operation that failed, as a verb.
    pub action: &'static str,
    /// The object or prefix.
    pub key: String,
    /// What can be done about it.
    pub kind: ErrorKind,
    /// The underlying error.
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// The source of a [`StoreError`] whose cause is a whole tier.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TierUnavailable(pub(super) String);

impl StoreError {
    /// Whether the provider has moved the object to a storage class from which it cannot be read.
    pub fn is_archived(&self) -> bool {
        mentions(self.source.as_ref(), "InvalidObjectState")
    }

    /// The root cause and its remedy. It is the same for all requests that fail for one reason.
    pub fn reason(&self) -> String {
        let source: &(dyn std::error::Error + 'static) = self.source.as_ref();
        let cause = match Answer::of(source) {
            Some(answer) => {
                answer.code().map_or_else(|| format!("HTTP status {}", answer.status), str::to_owned)
            }
            None if source.is::<tokio::time::error::Elapsed>() => "it does not respond".to_owned(),
            None => std::iter::successors(Some(source), |error| error.source())
                .last()
                .unwrap_or(source)
                .to_string(),
        };
        match hint(self.kind, source) {
            hint if source.is::<TierUnavailable>() || hint == ErrorKind::Unavailable.hint() => cause,
            hint => format!("{cause}: {hint}"),
        }
    }
}

/// The end of the message. The error of a tier has the tier as its key, and the reason as its source.
fn detail(kind: ErrorKind, source: &(dyn std::error::Error + 'static)) -> String {
    if source.is::<TierUnavailable>() {
        String::new()
    } else {
        format!(" {IN_CHUNK_STORE} {}", hint(kind, source))
    }
}

/// Whether the message of an error or of one of its causes has this text. The client's error types are private.
fn mentions(error: &(dyn std::error::Error + 'static), text: &str) -> bool {
    std::iter::successors(Some(error), |error| error.source()).any(|cause| cause.to_string().contains(text))
}

/// Describes the problem and the remedy, using the store's response if it is more specific than the kind.
fn hint(kind: ErrorKind, source: &(dyn std::error::Error + 'static)) -> &'static str {
    const REGION: &str = "the bucket is in another region; set the correct region in `s3.region` (`AWS_REGION`) \
         or in the bucket's own section";
    let answer = Answer::of(source);
    match answer.as_ref().and_then(Answer::code).unwrap_or_default() {
        "NoSuchBucket" => {
            "the bucket does not exist; create it, or set another one in `chunk_store` or `cold.store`"
        }
        "RequestTimeTooSkewed" => {
            "the clocks of this host and the store differ too much; correct this host's clock"
        }
        "ExpiredToken" | "InvalidToken" => {
            "the temporary credentials have expired or are invalid; renew them"
        }
        "AccessDenied" if mentions(source, "performing PUT") || mentions(source, "performing POST") => {
            "access is denied; check the credentials and their permissions, and if the bucket policy requires \
             server-side encryption, set `sse` and `sse_kms_key_id` in `[s3]` or in the bucket's own section"
        }
        "InvalidStorageClass" => "the store does not offer this storage class; change `storage_class`",
        code if code.to_ascii_lowercase().starts_with("kms")
            || (code == "NotImplemented" && mentions(source, "ncryption")) =>
        {
            "server-side encryption failed; check `sse`, `sse_kms_key_id` and the store's key service"
        }
        "InvalidObjectState" => {
            "the object is archived; restore it, and remove the lifecycle rule that archives packs"
        }
        _ if mentions(source, "invalid peer certificate") => {
            "its TLS certificate was rejected; check its name and dates, and set `s3.ca_cert` for a private CA, \
             or `ca_cert` in the bucket's own section"
        }
        _ if mentions(source, "received corrupt message") => {
            "the TLS handshake failed; if the server has no TLS, start `s3.endpoint` with `http://`"
        }
        "AuthorizationHeaderMalformed" | "PermanentRedirect" | "TemporaryRedirect" => REGION,
        _ if answer.as_ref().is_some_and(|answer| answer.body.contains("Content-MD5")) => {
            "the bucket requires checksums (for example, because of Object Lock); set `s3.checksums = true`"
        }
        _ if answer.is_none() && source.to_string().contains("redirect without LOCATION") => REGION,
        _ if kind == ErrorKind::Denied && answer.is_none() => {
            "permission denied for the directory; a systemd service can write only to the paths in its unit's \
             `ReadWritePaths=`"
        }
        _ => kind.hint(),
    }
}

/// An HTTP error response from the store. It is parsed from the client's message, because the client's error type is
/// private.
#[derive(Debug)]
pub(super) struct Answer {
    status: u16,
    body: String,
}

impl Answer {
    /// Extracts the HTTP response from an error, if there was one.
    pub(super) fn of(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        let text = error.to_string();
        let (_, answer) = text.split_once("Server returned non-2xx status code: ")?;
        let (status, body) = answer.split_once(':').unwrap_or((answer, ""));
        Some(Answer { status: status.get(..3)?.parse().ok()?, body: body.trim().to_owned() })
    }

    /// The S3 error code.
    pub(super) fn code(&self) -> Option<&str> {
        let (_, rest) = self.body.split_once("<Code>")?;
        rest.split_once("</Code>").map(|(code, _)| code.trim())
    }

    /// Whether the error means that a multipart upload cannot be resumed.
    pub(super) fn ends_upload(&self) -> bool {
        self.code().is_some_and(|code| ["NoSuchUpload", "InvalidPart", "InvalidPartOrder"].contains(&code))
    }

    /// Whether this is a 404 without a body, which does not say what is missing.
    pub(super) fn is_silent_404(&self) -> bool {
        self.status == 404 && self.body.is_empty()
    }
}

/// An error without the context of its operation and key.
pub(super) type Failure = (ErrorKind, Box<dyn std::error::Error + Send + Sync>);

pub(super) fn of_store(error: object_store::Error) -> Failure {
    (classify(&error), error.into())
}

pub(super) fn of_file(error: io::Error) -> Failure {
    (classify_io(&error), error.into())
}

pub(super) fn invalid(reason: impl Into<String>) -> Failure {
    (ErrorKind::Invalid, reason.into().into())
}

fn classify(error: &object_store::Error) -> ErrorKind {
    use object_store::Error as E;
    match error {
        // Over HTTP, a 404 may also mean that the bucket is missing, or come from a proxy whose store is restarting.
        E::NotFound { .. } => match Answer::of(error) {
            Some(answer) if answer.code() != Some("NoSuchKey") => ErrorKind::Unavailable,
            _ => ErrorKind::NotFound,
        },
        E::PermissionDenied { .. } | E::Unauthenticated { .. } => ErrorKind::Denied,
        E::InvalidPath { .. }
        | E::NotSupported { .. }
        | E::NotImplemented { .. }
        | E::AlreadyExists { .. }
        | E::Precondition { .. }
        | E::NotModified { .. }
        | E::UnknownConfigurationKey { .. } => ErrorKind::Invalid,
        other => io_source(other).map_or(ErrorKind::Unavailable, classify_io),
    }
}

fn classify_io(error: &io::Error) -> ErrorKind {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::DiskFull,
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Denied,
        _ => ErrorKind::Unavailable,
    }
}

/// The underlying I/O error, if the store is a directory.
fn io_source<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a io::Error> {
    std::iter::successors(error.source(), |error| error.source()).find_map(|error| error.downcast_ref())
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::{ErrorKind, StoreError, classify};

    #[test]
    fn failures_are_sorted_by_what_helps() {
        let generic = |kind: io::ErrorKind| object_store::Error::Generic {
            store: "test",
            source: Box::new(io::Error::from(kind)),
        };
        let source = || "x".into();
        let path = || "p".to_owned();
        let table = [
            (object_store::Error::NotFound { path: path(), source: source() }, ErrorKind::NotFound),
            (object_store::Error::PermissionDenied { path: path(), source: source() }, ErrorKind::Denied),
            (object_store::Error::Unauthenticated { path: path(), source: source() }, ErrorKind::Denied),
            (object_store::Error::NotSupported { source: source() }, ErrorKind::Invalid),
            (object_store::Error::Generic { store: "s", source: source() }, ErrorKind::Unavailable),
            (generic(io::ErrorKind::StorageFull), ErrorKind::DiskFull),
            (generic(io::ErrorKind::PermissionDenied), ErrorKind::Denied),
            (generic(io::ErrorKind::TimedOut), ErrorKind::Unavailable),
        ];
        for (error, kind) in table {
            assert_eq!(classify(&error), kind, "{error}");
        }
    }
    #[test]
    fn the_way_out_is_that_of_what_the_store_says() {
        let told = |kind, source: &str| {
            StoreError { action: "put", key: "k".into(), kind, source: source.into() }.to_string()
        };
        let answer = |status: &str, code: &str| {
            format!("Server returned non-2xx status code: {status}: <Error><Code>{code}</Code></Error>")
        };
        let table = [
            (ErrorKind::Denied, answer("403 Forbidden", "RequestTimeTooSkewed"), "clock"),
            (ErrorKind::Denied, answer("403 Forbidden", "SignatureDoesNotMatch"), "AWS_SECRET_ACCESS_KEY"),
            (ErrorKind::Denied, "Permission denied (os error 13)".into(), "ReadWritePaths="),
            (ErrorKind::Unavailable, answer("400 Bad Request", "AuthorizationHeaderMalformed"), "s3.region"),
            (ErrorKind::Unavailable, answer("404 Not Found", "NoSuchBucket"), "bucket does not exist"),
            (ErrorKind::Unavailable, answer("503 Slow Down", "SlowDown"), "the store is unavailable"),
        ];
        for (kind, source, way_out) in table {
            assert!(told(kind, &source).contains(way_out), "{source}");
        }
    }
}
