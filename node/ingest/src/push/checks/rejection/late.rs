//! The errors of Loki's ingester for entries that are too far behind or exceed the stream's rate limit.

use std::fmt;
use std::sync::Arc;

use grapevine_base::config::units::ByteSize;

use super::{Reason, go_time, rfc3339};
use crate::push::error::{ErrorCode, PushError};
use crate::push::labeling::labels::LabelString;
use crate::push::labeling::stream_cache::NamedStream;

/// Why an entry was rejected by a replica, which knows the stream's newest entry and its rate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LateFault {
    /// Too far behind the newest entry.
    TooFarBehind {
        /// The entry's time.
        timestamp: i64,
        /// The oldest time allowed.
        oldest: i64,
    },
    /// The stream's rate is exceeded.
    StreamRate {
        /// The limit in bytes per second.
        limit: u64,
        /// The size of the rejected lines.
        bytes: u64,
    },
}

impl LateFault {
    /// The `reason` label under which the error is counted.
    pub fn reason(&self) -> Reason {
        match self {
            LateFault::TooFarBehind { .. } => Reason::TooFarBehind,
            LateFault::StreamRate { .. } => Reason::PerStreamRateLimit,
        }
    }
}

/// The entries of one stream that were rejected after validation. It displays as the message of Loki's ingester.
#[derive(Clone, Debug)]
pub struct Ignored {
    /// The tenant.
    pub tenant: Box<str>,
    /// The stream.
    pub stream: Arc<NamedStream>,
    /// The timestamps and faults of the first [`COMPLAINTS_MAX`](super::COMPLAINTS_MAX) rejected entries.
    pub entries: Vec<(i64, LateFault)>,
    /// The number of rejected entries.
    pub ignored: u64,
    /// The number of the stream's entries in this push.
    pub total: u64,
}

impl Ignored {
    /// The error for the client: 429 if a rate limit is exceeded, otherwise 400.
    pub fn error(&self) -> PushError {
        let rate = self.entries.iter().any(|(_, fault)| matches!(fault, LateFault::StreamRate { .. }));
        PushError::new(if rate { ErrorCode::RateLimited } else { ErrorCode::Invalid }, self.to_string())
    }
}

impl fmt::Display for Ignored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = LabelString(self.stream.labels.iter());
        for (timestamp, fault) in &self.entries {
            write!(f, "entry with timestamp {} ignored, reason: '", go_time(*timestamp))?;
            match fault {
                LateFault::TooFarBehind { timestamp, oldest } => write!(
                    f,
                    "entry too far behind, entry timestamp is: {}, oldest acceptable timestamp is: {}",
                    rfc3339(*timestamp),
                    rfc3339(*oldest)
                )?,
                LateFault::StreamRate { limit, bytes } => write!(
                    f,
                    "per stream rate limit exceeded (limit: {}/sec) while attempting to ingest for stream \
                     '{labels}' totaling {}, consider splitting a stream via additional labels or contact \
                     your Loki administrator to see if the limit can be increased",
                    ByteSize(*limit),
                    ByteSize(*bytes)
                )?,
            }
            f.write_str("',\n")?;
        }
        let (tenant, ignored, total) = (&self.tenant, self.ignored, self.total);
        write!(f, "user '{tenant}', total ignored: {ignored} out of {total} for stream: {labels}")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Ignored, LateFault};
    use crate::push::labeling::stream_cache::{NamedStream, Naming};

    fn stream(app: &str) -> Arc<NamedStream> {
        let naming = Naming { tenant: "t", service_name_sources: &[] };
        Arc::new(naming.stream(vec![("app".into(), app.into())]))
    }

    #[test]
    fn ingester_rejections_have_lokis_messages() {
        let ignored =
            |entries| Ignored { tenant: "t".into(), stream: stream("a"), entries, ignored: 1, total: 2 };
        let error = ignored(vec![(
            1_500_000_000,
            LateFault::TooFarBehind { timestamp: 1_500_000_000, oldest: 2_000_000_000 },
        )])
        .error();
        assert_eq!(
            (error.code.status(), error.message.as_str()),
            (
                400,
                "entry with timestamp 1970-01-01 00:00:01.5 +0000 UTC ignored, reason: 'entry too far \
                 behind, entry timestamp is: 1970-01-01T00:00:01Z, oldest acceptable timestamp is: \
                 1970-01-01T00:00:02Z',\nuser 't', total ignored: 1 out of 2 for stream: {app=\"a\"}"
            )
        );
        let error = ignored(vec![(0, LateFault::StreamRate { limit: 3 << 20, bytes: 5 })]).error();
        assert_eq!(error.code.status(), 429);
        assert!(
            error.message.contains("(limit: 3MB/sec)") && error.message.contains("totaling 5B,"),
            "{error}"
        );
    }
}
