//! The error of a subquery between nodes: a `Frame::Failed`, followed by a message with its kind.

use bincode::{Decode, Encode};
use grapevine_cluster::rpc::message::decode;

use crate::response::error::{QueryError, TOO_LARGE};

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
    let is_too_large = next.is_some_and(|kind| decode::<FailureKind>(kind) == Ok(FailureKind::TooLarge));

    QueryError::Elsewhere { status: if is_too_large { TOO_LARGE } else { status }, text }
}

#[cfg(test)]
mod tests {
    use grapevine_cluster::rpc::message::encode;
    use grapevine_logql::eval_error::EvalError;
    use grapevine_logql::reservation::MemoryExhausted;

    use super::{FailureKind, QueryError, received};

    #[test]
    fn the_kind_decides_whether_fewer_steps_may_succeed() {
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
            let kind = encode(&FailureKind::of(&error)).unwrap();
            let got = received(error.status(), "reworded".to_owned(), Some(&*kind));

            assert_eq!(
                (got.is_too_large(), got.status(), &*got.to_string()),
                (expected, error.status(), "reworded")
            );
            assert!(!received(error.status(), error.to_string(), None).is_too_large());
        }
    }
}
