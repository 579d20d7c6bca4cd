//! Deprecated items that only programs written against earlier releases use.
#![allow(deprecated, reason = "these are the deprecated names")]

mod demo_files;
mod demo_journal;

pub(crate) mod cli {
    pub(crate) mod demo {
        #[deprecated(note = "use `grapevine_agent::files`")]
        pub mod files {
            pub use crate::compat::demo_files::{Growing, follow, read};
        }

        #[deprecated(note = "use `grapevine_agent::journal`")]
        pub mod journal {
            pub use crate::compat::demo_journal::{Journal, follow, read};
        }

        #[deprecated(note = "the timestamp parser is private to the CLI")]
        pub mod timestamp {
            pub use grapevine_ingest::timestamp::LineClock;
        }
    }
}

pub(crate) mod lww {
    use std::collections::BTreeMap;

    use grapevine_ruler::lww;

    #[deprecated(note = "use `grapevine_ruler::lww::merge`")]
    pub fn merge<N: Ord, K: Ord>(
        mut ours: BTreeMap<N, K>,
        theirs: impl IntoIterator<Item = (N, K)>,
    ) -> BTreeMap<N, K> {
        lww::merge(&mut ours, theirs);
        ours
    }

    #[deprecated(note = "use `grapevine_ruler::lww::delta`")]
    pub fn news<N: Ord + Clone, K: Ord + Clone>(
        ours: &BTreeMap<N, K>,
        theirs: &BTreeMap<N, K>,
    ) -> Vec<(N, K)> {
        lww::delta(ours, theirs)
    }
}
