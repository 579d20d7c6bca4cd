//! The error of a subquery between nodes: a `Frame::Failed`, followed by a message with its kind. Releases before 0.3.0
//! neither send nor read the second message.

use bincode::{Decode, Encode};
use grapevine_cluster::rpc::message::decode;

use crate::response::error::{QueryError, TOO_LARGE};

/// How the errors about intermediate results begin in releases before 0.3.0.
const TOO_LARGE_PREFIXES: [&str; 4] = [
    "the query needs more than ",
    "the query produces more than `",
    "the query groups its lines into more than `",
    "the query makes more than `",
];

/// What the caller can do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum FailureKind {
    Other,
    /// Fewer steps may succeed.
    TooLarge,
}

impl FailureKind {
    pub(crate) fn of(error: &QueryError) -> Self {
        if error.is_too_large() { FailureKind::TooLarge } else { FailureKind::Other }
    }
}

/// The error in a `Frame::Failed`. `next` is the message that follows the frame.
pub(crate) fn received(status: u16, text: String, next: Option<&[u8]>) -> QueryError {
    let is_too_large = match next.map(decode::<FailureKind>) {
        Some(kind) => kind.is_ok_and(|kind| kind == FailureKind::TooLarge),
        None => status == 400 && TOO_LARGE_PREFIXES.iter().any(|prefix| text.starts_with(prefix)),
    };
    QueryError::Elsewhere { status: if is_too_large { TOO_LARGE } else { status }, text }
}

#[cfg(test)]
mod tests {
    use grapevine_cluster::rpc::message::encode;
    use grapevine_logql::eval_error::EvalError;
    use grapevine_logql::reservation::MemoryExhausted;

    use super::{FailureKind, QueryError, received};

    #[test]
    fn the_kind_decides_and_the_text_is_only_read_without_one() {
        let limit = 7;
        for (error, expected) in [
            (EvalError::TooManyGroups { limit }.into(), true),
            (EvalError::TooMuchState { limit }.into(), true),
            (EvalError::TooManyPoints { limit }.into(), true),
            (MemoryExhausted { limit }.into(), true),
            (EvalError::TooManySeries { limit }.into(), false),
            (QueryError::TooManyStreams, false),
            (QueryError::TimedOut, false),
        ] {
            let (kind, own) = (encode(&FailureKind::of(&error)).unwrap(), error.to_string());
            // Older nodes still depend on the wording of this release.
            for (text, next) in
                [("reworded", Some(&*kind)), ("the query needs more than that", Some(&*kind)), (&own, None)]
            {
                let got = received(error.status(), text.to_owned(), next);
                assert_eq!(
                    (got.is_too_large(), got.status(), &*got.to_string()),
                    (expected, error.status(), text)
                );
            }
        }
    }

    #[test]
    fn the_texts_of_release_0_1_1_are_recognized() {
        for text in [
            "the query groups its lines into more than `100000` series before aggregating them; group",
            "the query needs more than `134217728` bytes of intermediate results; shorten its time range",
            "the query makes more than `8388608` points; shorten its time range",
        ] {
            assert!(received(400, text.to_owned(), None).is_too_large(), "{text}");
        }
    }
}
