//! The `[cold]` settings.

use crate::config::keys::table;
use crate::config::units::Period;

table! {
    /// The cold tier, to which old days move.
    ColdWritten => Cold {
        /// A directory or `s3://BUCKET/PREFIX` for old days, which all nodes share. If it is removed, the days move back.
        store: String = String::new(),
        /// How long after its end a day moves to `cold.store`. A filling disk moves days earlier.
        after: Period = Period::seconds(7 * 24 * 60 * 60),
    }
}
