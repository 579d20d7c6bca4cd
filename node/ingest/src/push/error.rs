//! Push errors, and the two formats in which Loki returns them.

use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsPartialSuccess, ExportLogsServiceResponse};
use prost::Message;

/// The kinds of push failure that clients and callers need to distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// The request is invalid regardless of the node's state.
    Invalid,
    /// This many entries were rejected, and the others were stored.
    Partial(u64),
    /// No tenant was named.
    Unauthenticated,
    /// The body exceeds a limit before or after decompression.
    TooLarge,
    /// The body arrived too slowly.
    TooSlow,
    /// The request holds no stream.
    NoStreams,
    /// A rate limit or stream limit is exceeded. The same request may succeed later.
    RateLimited,
    /// The operator has blocked this tenant; the status is the operator's choice.
    Blocked(u16),
    /// An internal error.
    Internal,
    /// The node cannot accept writes at the moment.
    Unavailable,
}

impl ErrorCode {
    /// The HTTP status.
    pub fn status(self) -> u16 {
        match self {
            ErrorCode::Invalid | ErrorCode::Partial(_) => 400,
            ErrorCode::Unauthenticated => 401,
            ErrorCode::TooLarge => 413,
            // 408 would be more accurate, but agents retry only after 429 and 5xx.
            ErrorCode::TooSlow => 503,
            ErrorCode::NoStreams => 422,
            ErrorCode::RateLimited => 429,
            ErrorCode::Blocked(status) => status,
            ErrorCode::Internal => 500,
            ErrorCode::Unavailable => 503,
        }
    }

    /// Whether the same request may succeed later.
    pub fn is_retryable(self) -> bool {
        match self {
            ErrorCode::TooSlow | ErrorCode::RateLimited | ErrorCode::Unavailable => true,
            ErrorCode::Invalid
            | ErrorCode::Partial(_)
            | ErrorCode::Unauthenticated
            | ErrorCode::TooLarge
            | ErrorCode::NoStreams
            | ErrorCode::Blocked(_)
            | ErrorCode::Internal => false,
        }
    }

    /// Whether nothing of the request was stored.
    pub fn has_no_side_effects(self) -> bool {
        match self {
            ErrorCode::Partial(_) | ErrorCode::Unavailable => false,
            ErrorCode::Invalid
            | ErrorCode::Unauthenticated
            | ErrorCode::TooLarge
            | ErrorCode::TooSlow
            | ErrorCode::NoStreams
            | ErrorCode::RateLimited
            | ErrorCode::Blocked(_)
            | ErrorCode::Internal => true,
        }
    }
}

/// A rejected push: the kind of error and its message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PushError {
    /// The kind of error.
    pub code: ErrorCode,
    /// The message, without a trailing newline. It matches Loki's where clients are known to parse it.
    pub message: String,
}

/// Which of Loki's two error formats an endpoint uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorShape {
    /// `/loki/api/v1/push` and `/api/prom/push`: plain text with a trailing newline.
    Text,
    /// `/otlp/v1/logs`: a protobuf `google.rpc.Status` without a code.
    OtlpStatus,
}

/// An encoded HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorResponse {
    /// The HTTP status.
    pub status: u16,
    /// The value of `Content-Type`, or an empty string if there is no body.
    pub content_type: &'static str,
    /// The body.
    pub body: Vec<u8>,
}

impl PushError {
    /// An error of the given code.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        PushError { code, message: message.into() }
    }

    /// A 400.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Invalid, message)
    }

    /// The 413 for a body of `size` bytes under a limit of `limit` bytes.
    pub fn too_large(size: u64, limit: u64) -> Self {
        Self::new(ErrorCode::TooLarge, format!("request body too large: {size} bytes, limit: {limit} bytes"))
    }

    /// The 422 for a request without a stream.
    pub fn no_streams() -> Self {
        Self::new(ErrorCode::NoStreams, "error at least one valid stream is required for ingestion")
    }

    /// Encodes the error in an endpoint's format.
    pub fn response(&self, shape: ErrorShape) -> ErrorResponse {
        if self.code == ErrorCode::Blocked(200) {
            // The operator has chosen to drop this tenant's pushes silently.
            return ErrorResponse { status: 204, content_type: "", body: Vec::new() };
        }
        match (shape, self.code) {
            (ErrorShape::Text, _) => ErrorResponse {
                status: self.code.status(),
                content_type: "text/plain; charset=utf-8",
                body: format!("{}\n", self.message).into_bytes(),
            },
            // OTLP defines this as a partial success. After a 400, clients would report all lines as lost.
            (ErrorShape::OtlpStatus, ErrorCode::Partial(refused)) => ErrorResponse {
                status: 200,
                content_type: "application/x-protobuf",
                body: self.partial_success(refused).encode_to_vec(),
            },
            (ErrorShape::OtlpStatus, _) => ErrorResponse {
                status: otlp_status(self.code),
                content_type: "application/octet-stream",
                body: RpcStatus { code: 0, message: self.message.clone() }.encode_to_vec(),
            },
        }
    }

    /// The response to an OpenTelemetry client when some entries were rejected and the others stored.
    pub fn partial_success(&self, refused: u64) -> ExportLogsServiceResponse {
        let rejected_log_records = i64::try_from(refused).unwrap_or(i64::MAX);
        let partial_success =
            Some(ExportLogsPartialSuccess { rejected_log_records, error_message: self.message.clone() });
        ExportLogsServiceResponse { partial_success }
    }
}

/// OTLP clients never retry after a 500, so Loki turns it into a 503.
fn otlp_status(code: ErrorCode) -> u16 {
    match code.status() {
        500 => 503,
        status => status,
    }
}

/// The two fields of `google.rpc.Status` that OTLP's HTTP errors carry.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
    use prost::Message;

    use super::{ErrorCode, ErrorShape, PushError};

    #[test]
    fn a_text_error_ends_with_a_newline() {
        let answer = PushError::invalid("no").response(ErrorShape::Text);
        assert_eq!((answer.status, answer.body.as_slice()), (400, b"no\n".as_slice()));
        assert_eq!(answer.content_type, "text/plain; charset=utf-8");
    }

    #[test]
    fn otlp_errors_are_status_messages_and_never_500() {
        let answer = PushError::new(ErrorCode::Internal, "no").response(ErrorShape::OtlpStatus);
        assert_eq!((answer.status, answer.body.as_slice()), (503, b"\x12\x02no".as_slice()));
        assert_eq!(answer.content_type, "application/octet-stream");
    }

    #[test]
    fn a_partly_rejected_otlp_push_is_a_partial_success() {
        let partial = PushError::new(ErrorCode::Partial(3), "too old");
        assert_eq!(partial.response(ErrorShape::Text).status, 400);
        let answer = partial.response(ErrorShape::OtlpStatus);
        let body = ExportLogsServiceResponse::decode(&answer.body[..]).unwrap().partial_success.unwrap();
        assert_eq!(
            (answer.status, body.rejected_log_records, body.error_message.as_str()),
            (200, 3, "too old")
        );
    }

    #[test]
    fn only_transient_errors_are_retryable() {
        for (code, status, retryable) in [
            (ErrorCode::Invalid, 400, false),
            (ErrorCode::Partial(1), 400, false),
            (ErrorCode::TooSlow, 503, true),
            (ErrorCode::Unauthenticated, 401, false),
            (ErrorCode::TooLarge, 413, false),
            (ErrorCode::NoStreams, 422, false),
            (ErrorCode::RateLimited, 429, true),
            (ErrorCode::Blocked(260), 260, false),
            (ErrorCode::Internal, 500, false),
            (ErrorCode::Unavailable, 503, true),
        ] {
            assert_eq!((code.status(), code.is_retryable()), (status, retryable), "{code:?}");
        }
    }
}
