//! The released paths of the items in `grapevine-ingest`.

/// Delete requests. They are stored durably, applied to queries immediately, and applied to packs after the cancel period.
pub mod deletes {
    pub use grapevine_ingest::deletes::{DeleteError, DeleteRequest, Deletes, REQUESTS_MAX, Status};

    pub mod file {
        pub use grapevine_ingest::deletes::file::{read, write};
    }

    pub mod matcher {
        pub use grapevine_ingest::deletes::matcher::{Deletion, Eraser, StreamDeletion};
    }

    pub mod request {
        pub use grapevine_ingest::deletes::request::{DeleteRequest, Name, Requests, merge, news};
    }
}

/// The ingester: writes entries to the WAL, keeps them in heads, and flushes them to packs.
pub mod ingester {
    pub use grapevine_ingest::ingester::{Ingester, IngesterOptions, Loops};

    pub mod covered {
        pub use grapevine_ingest::ingester::covered::{Covered, MEMORY};
    }

    pub mod deferred {
        pub use grapevine_ingest::ingester::deferred::{DeferredPush, Unpacking};
    }

    pub mod duty {
        pub use grapevine_ingest::ingester::duty::{Alone, Duty};
    }

    pub mod flush {
        pub use grapevine_ingest::ingester::flush::Flusher;
    }

    pub mod group_bloom {
        pub use grapevine_ingest::ingester::packs::group_bloom::filters;
    }

    pub mod heads {
        pub use grapevine_ingest::ingester::heads::{Covered, HeadKey, Heads, LogPlace};
    }

    pub mod log {
        pub use grapevine_ingest::ingester::log::{
            AppendError, GROUP_MAX, Kept, Log, LogSize, Pending, replay,
        };
    }

    pub mod pack_name {
        pub use grapevine_ingest::ingester::packs::pack_name::PackName;
    }

    pub mod policy {
        pub use grapevine_ingest::ingester::policy::{Decision, Extent, FlushLimits, HeadStats, decide};
    }

    pub mod records {
        pub use grapevine_ingest::ingester::packs::records::{Covering, commit, marks, object_key};
    }

    pub mod seal {
        pub use grapevine_ingest::ingester::seal::{SealQueue, with_sealer};
    }

    pub mod spool {
        pub use grapevine_ingest::ingester::packs::spool::{Spool, SpoolError, StreamChunks};
    }

    pub mod subscribers {
        pub use grapevine_ingest::ingester::subscribers::{Missed, Subscribers, Subscription, TooMany};
    }

    pub mod upload {
        pub use grapevine_ingest::ingester::packs::upload::{Places, Uploader, spooled};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `ingester::subscribers`")]
    pub mod followers {
        pub use grapevine_ingest::ingester::subscribers::{
            Missed, Subscribers as Followers, Subscription, TooMany,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `ingester::group_bloom`")]
    pub mod quiet {
        pub use grapevine_ingest::ingester::packs::group_bloom::filters;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `ingester::upload`")]
    pub mod ship {
        pub use grapevine_ingest::ingester::packs::upload::{Places, Uploader as Shipper, spooled};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `ingester::deferred`")]
    pub mod waiting {
        pub use grapevine_ingest::ingester::deferred::{DeferredPush as WaitingPush, Unpacking};
    }
}

/// Converts the possibly compressed entry stream of `systemd-journal-upload` to lines.
pub mod journal {
    pub use grapevine_ingest::journal::{Gathered, Upload, UploadError};

    pub mod export {
        pub use grapevine_ingest::journal::export::{Entry, FIELDS, Malformed, Reader};
    }

    pub mod packed {
        pub use grapevine_ingest::journal::packed::{UnpackError, Unpacker};
    }
}

/// Decodes and validates pushes, from the HTTP body to the batch that an ingester appends.
pub mod push {

    pub mod admit {
        pub use grapevine_ingest::push::checks::admit::{admit, admit_streams, drop_expired, drop_late};
    }

    pub mod batch {
        pub use grapevine_ingest::push::batch::{
            ADDED_BYTES_MAX, BatchBuilder, DayRun, ENTRIES_MAX, METADATA_MAX, PushBatch, PushStream,
            STREAMS_MAX, Span, TEXT_BYTES_MAX,
        };
    }

    pub mod charset {
        pub use grapevine_ingest::push::body::charset::marked;
    }

    pub mod content {
        pub use grapevine_ingest::push::body::content::{
            Encoding, Format, PACKED_BYTES_MAX, UNPACKED_BYTES_MAX, unpack,
        };
    }

    pub mod error {
        pub use grapevine_ingest::push::error::{ErrorCode, ErrorResponse, ErrorShape, PushError};
    }

    pub mod generic_fields {
        pub use grapevine_ingest::push::labeling::generic_fields::GenericFields;
    }

    pub mod json {
        pub use grapevine_ingest::push::formats::json::{Shape, decode};
    }

    pub mod labels {
        pub use grapevine_ingest::push::labeling::labels::{
            LabelError, LabelString, PAIRS_MAX, Pair, is_plain_name, parse, quoted, write_quoted,
        };
    }

    pub mod lines {
        pub use grapevine_ingest::push::formats::lines::{Line, StreamLines};
    }

    pub mod metadata {
        pub use grapevine_ingest::push::labeling::metadata::{is_lokis, normal_name, normalise_name};
    }

    pub mod named {
        pub use grapevine_ingest::push::checks::idempotency::{Name, Stored};
    }

    pub mod otlp {
        pub use crate::config::limits::otlp as attributes;
        pub use grapevine_ingest::push::formats::otlp::{OtlpFormat, decode, unpack};
    }

    pub mod protobuf {
        pub use grapevine_ingest::push::formats::protobuf::decode;
    }

    pub mod rate_limit {
        pub use grapevine_ingest::push::checks::rate_limit::{BUCKETS_MAX, Rate, RateLimiter};
    }

    pub mod rejection {
        pub use grapevine_ingest::push::checks::rejection::{
            COMPLAINTS_MAX, Complaints, Fault, Ignored, LateFault, Reason, blocked, rate_limited,
            stream_limit,
        };
    }

    pub mod request {
        pub use grapevine_ingest::push::request::{Context, Endpoint, Headers, accept, accept_lines};
    }

    pub mod service_name {
        pub use grapevine_ingest::push::labeling::service_name::{
            DEFAULT_SOURCES, LOKI_OWN, SERVICE_NAME, UNKNOWN_SERVICE, discover,
        };
    }

    pub mod stream_cache {
        pub use grapevine_ingest::push::labeling::stream_cache::{
            Duplicate, NamedStream, Naming, StreamCache,
        };
    }

    pub mod time_units {
        pub use grapevine_ingest::push::checks::time_units::{NANOSECONDS_FROM, meant, read};
    }

    pub mod validate {
        pub use grapevine_ingest::push::checks::validate::{Discarded, Outcome, validate};
    }

    pub mod wal {
        pub use grapevine_ingest::push::wal::{WalPayload, WalPayloadError};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `grapevine_agent::compression`")]
    pub mod packing {
        pub use grapevine_agent::compression::{BODY_WINDOW_KIB, Codec as Packing, FILE_WINDOW_KIB};
    }
}

/// Determines the tenants of a request from `X-Scope-OrgID`, with Loki's rules for tenant names and its error texts.
pub mod tenant {
    pub use grapevine_ingest::tenant::{SINGLE_TENANT, TENANT_BYTES_MAX, check_name, tenant, tenants};
}
