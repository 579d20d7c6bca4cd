//! What an HTTP response means for the lines that were pushed.
//!
//! Lines count as delivered or rejected only if a log store says so. A proxy, a login page or a wrong path can return any
//! status code, and the lines must then stay where they are.

use reqwest::StatusCode;

use super::offset::ResponseTime;

/// Number of bytes of a response that are quoted in messages.
const REASON_BYTES_MAX: usize = 1024;

/// Parts of the messages with which Loki and Grapevine reject lines, in lower case.
const REJECTIONS: [&str; 13] = [
    "entry for stream",
    "entry with timestamp",
    "entry too far behind",
    "entry out of order",
    "max entry size",
    "structured metadata",
    "has label name too long",
    "has label value too long",
    "has duplicate label name",
    "error parsing labels",
    "label pair is required",
    "missing required labels",
    "you may write only streams",
];

/// How Loki rejects a push without streams.
const EMPTY_PUSH: &str = "at least one valid stream";

/// The relevant parts of a response.
#[derive(Clone, Debug)]
pub(super) struct Reply {
    pub(super) status: StatusCode,
    /// The beginning of its body.
    pub(super) text: String,
    pub(super) is_html: bool,
    /// Where it redirects to, or where it came from after a redirect that was followed.
    pub(super) location: Option<String>,
    pub(super) time: Option<ResponseTime>,
    /// The number of rejected lines, if the server says that it has stored the others.
    pub(super) rejected: Option<usize>,
}

/// The server's response to a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The lines were accepted.
    Taken,
    /// Lines were permanently rejected. The server kept those that the message does not mention.
    Refused(String),
    /// The request was too large.
    TooLarge(String),
    /// The request was rate limited.
    Limited(String),
    /// Retry later: the server is unreachable, failed, or rejected the credentials.
    Later(String),
}

/// An [`Answer`] with the details of its response.
#[derive(Clone, Debug)]
pub struct Response {
    pub(super) answer: Answer,
    /// The status code of an error, or 0.
    pub(super) status: u16,
    pub(super) text: String,
    pub(super) time: Option<ResponseTime>,
    pub(super) rejected: Option<usize>,
}

impl Response {
    /// Takes the details from the reason that [`Answer::of`] gave. `date` is the time that the server itself has stated,
    /// in nanoseconds since the Unix epoch.
    pub fn new(answer: Answer, date: Option<i64>) -> Response {
        let text = match &answer {
            Answer::Taken => String::new(),
            Answer::Refused(text) | Answer::TooLarge(text) | Answer::Limited(text) | Answer::Later(text) => {
                text.clone()
            }
        };
        let status = text.get(..3).and_then(|status| status.parse().ok()).unwrap_or(0);

        Response { answer, status, text, time: date.map(ResponseTime::Stated), rejected: None }
    }

    /// Adds the time of a `Date` header.
    #[cfg(test)]
    pub(crate) fn with_date_header(self, date: i64) -> Response {
        Response { time: Some(ResponseTime::Date(date)), ..self }
    }

    /// Whether the sender lacks the permission, so that nothing was stored.
    pub(super) fn is_denied(&self) -> bool {
        matches!(self.status, 401 | 403)
    }

    /// Whether this response to a push without lines shows that the URL leads to a push API.
    pub(super) fn is_from_push_api(&self) -> bool {
        self.answer == Answer::Taken || self.text.contains(EMPTY_PUSH)
    }
}

impl Answer {
    /// What a response of a log store means for the lines.
    pub fn of(status: StatusCode, text: &str) -> Answer {
        let cut = text.trim();
        let reason = format!("{status}: {}", &cut[..cut.floor_char_boundary(REASON_BYTES_MAX)]);
        match status.as_u16() {
            // Loki's status for lines that it discards because ingestion is blocked.
            260 => Answer::Refused(reason),
            200..=299 => Answer::Taken,
            413 => Answer::TooLarge(reason),
            429 => Answer::Limited(reason),
            // Invalid lines would fail on every retry, and the server has kept the valid ones.
            400 | 422 => Answer::Refused(reason),
            // A wrong password or path can be corrected, and the lines are still there.
            _ => Answer::Later(reason),
        }
    }
}

impl Reply {
    pub(super) fn into_response(self) -> Response {
        let response = Response::new(self.answer(), None);

        // The reason in the answer is shortened.
        Response { text: self.text, time: self.time, rejected: self.rejected, ..response }
    }

    /// What the response means, if it comes from a log store.
    fn answer(&self) -> Answer {
        let status = self.status;
        let is_page = self.is_html || self.text.starts_with('<');
        match &self.location {
            Some(location) if status.is_redirection() || status.is_success() && !self.text.is_empty() => {
                Answer::Later(format!(
                    "redirected to `{location}` ({status}); check the URL and the credentials"
                ))
            }
            _ if status.is_success() && is_page && !self.text.is_empty() => {
                Answer::Later(format!("{status} with a web page; the URL does not lead to a push API"))
            }
            _ => Answer::of(status, &self.text),
        }
    }

    /// Whether it rejects the request without saying that the lines are the cause.
    pub(super) fn is_unexplained(&self) -> bool {
        let text = self.text.to_ascii_lowercase();
        matches!(self.status.as_u16(), 400 | 422) && !REJECTIONS.iter().any(|known| text.contains(known))
    }
}

#[cfg(test)]
mod tests {
    use reqwest::StatusCode;

    use crate::send::Answer;

    #[test]
    fn only_lines_that_never_will_be_taken_are_given_up() {
        let kind = |status: u16| Answer::of(StatusCode::from_u16(status).unwrap(), "why");
        assert_eq!(kind(204), Answer::Taken);
        assert_eq!(kind(400), Answer::Refused("400 Bad Request: why".into()));
        for status in [401, 403, 404, 500, 502, 503, 302] {
            assert!(matches!(kind(status), Answer::Later(_)), "{status}");
        }
        assert!(matches!(kind(429), Answer::Limited(_)) && matches!(kind(413), Answer::TooLarge(_)));
        assert!(matches!(kind(260), Answer::Refused(_)));
    }
}
