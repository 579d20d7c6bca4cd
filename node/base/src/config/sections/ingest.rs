//! The `[ingest]` settings.

use std::path::PathBuf;

use crate::config::keys::table;

table! {
    /// The processing of incoming lines, whichever protocol they use.
    IngestWritten => Ingest {
        /// A YAML file with `pipeline_stages` that filter, change and mask lines before they are stored or replicated. The
        /// node rereads it when it changes. If empty, lines are stored as they arrive. See `grapevine help pipeline`.
        pipeline_file: PathBuf = PathBuf::new(),
    }
}
