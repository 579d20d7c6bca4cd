//! The released paths of the items in `grapevine-server`.

/// Backups: snapshots of a node's packs and state in a directory or a bucket, and restoring them.
pub mod backup {
    pub use grapevine_server::backup::{
        At, BackupOptions, BackupReport, ClusterInfo, Inventory, ListedSnapshot, RestoreOptions, RestorePlan,
        RestoreReport, RunningNode, VerifyReport, back_up, list, plan_restore, restore, verify,
    };
}

/// Background maintenance of packs and the index: compaction, retention and repair.
pub mod compactor {
    pub use grapevine_server::compactor::Compactor;

    pub use crate::ingester::pack_name;

    pub mod apply_deletes {
        pub use grapevine_server::compactor::apply_deletes::Progress;

        pub mod progress {
            pub use grapevine_server::compactor::apply_deletes::progress::Progress;
        }
    }

    pub mod catalog {

        pub mod pack_footer {
            pub use grapevine_server::packs::catalog::pack_footer::{FooterReader, tail_bytes};
        }

        pub mod rebuild {
            pub use grapevine_server::packs::catalog::rebuild::{ReconcileReport, settle_spool};
        }

        pub mod recover {}

        pub mod replaced {
            pub use grapevine_server::packs::catalog::replaced::successors;
        }
    }

    pub mod compaction {
        pub use grapevine_server::compactor::compaction::{Batch, Candidate, plan};
    }

    pub mod disk_eviction {
        pub use grapevine_server::compactor::disk_eviction::{day_to_give_up, sizes};
    }

    pub mod ownership {
        pub use grapevine_server::packs::ownership::{Everything, Ownership};
    }

    pub mod retention {}

    pub mod storage {
        pub use grapevine_server::packs::storage::Storage;
    }
}

/// The distributor decodes a push, validates it, applies the limits and forwards it to its replicas.
pub mod distributor {
    pub use grapevine_server::distributor::{Distributor, Gate, PushHeaders};
}

/// Assembles all components into a node that is ready to serve requests.
pub mod node {
    pub use grapevine_server::node::{Node, Rounds, begin, open_store, run};
}

/// Replication: several replicas hold each unflushed entry, and one of them writes the pack that all of them
/// index.
pub mod replication {
    pub use grapevine_server::replication::{Parts, Placements, Replication};

    pub mod anti_entropy {

        pub mod confirmed {
            pub use grapevine_server::replication::anti_entropy::confirmed::{Confirmed, run_of};
        }
    }

    pub mod background {
        pub use grapevine_server::replication::background::Background;
    }

    pub mod current_placement {
        pub use grapevine_server::replication::current_placement::Placements;
    }

    pub mod decommission {
        pub use grapevine_server::replication::decommission::Remainder;
    }

    pub mod duty {
        pub use grapevine_server::replication::duty::OwnersDuty;
    }

    pub mod message {
        pub use grapevine_server::replication::message::{
            Announce, CatchUpRequest, CatchUpRequest as PushesOf, CatchUpSummary, CatchUpSummary as Supplied,
            CompareRequest, CompareRequest as Compare, CompareResponse, CompareResponse as Compared,
            FetchPackRequest, FetchPackRequest as PackOf, Fragments, Fragments as AtomsOf, MetadataDelta,
            MetadataDelta as Tell, PackListItem, PackListItem as PackNews, PackListRequest,
            PackListRequest as PacksOf, ReplicaStatus, ReplicaStatus as Fate, Replicate, UnconfirmedRequest,
            UnconfirmedRequest as Doubted, UnconfirmedResponse, UnconfirmedResponse as Doubtful,
        };
    }

    pub mod pack_owners {
        pub use grapevine_server::replication::pack_owners::PackOwners;
    }

    pub mod pack_sync {

        pub mod announce {}

        pub mod pending {
            pub use grapevine_server::replication::pack_sync::pending::Pending;
        }
    }

    pub mod placement {
        pub use grapevine_server::replication::placement::{Placement, token};
    }

    pub mod read_repair {
        pub use grapevine_server::replication::read_repair::ClusterReadRepair;
    }

    pub mod write {

        pub mod coordinator {}

        pub mod quorum {
            pub use grapevine_server::replication::write::quorum::{Quorum, Sends};
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replication::anti_entropy::confirmed`")]
    pub mod confirmed {
        pub use grapevine_server::replication::anti_entropy::confirmed::{Confirmed, run_of};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replication::pack_owners`")]
    pub mod custody {
        pub use grapevine_server::replication::pack_owners::PackOwners as OwnersCustody;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replication::read_repair`")]
    pub mod fresh {
        pub use grapevine_server::replication::read_repair::ClusterReadRepair as Fresh;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replication::decommission`")]
    pub mod leave {
        pub use grapevine_server::replication::decommission::Remainder;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replication::pack_sync::pending`")]
    pub mod pending {
        pub use grapevine_server::replication::pack_sync::pending::Pending;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replication::current_placement`")]
    pub mod placements {
        pub use grapevine_server::replication::current_placement::Placements;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replication::write::quorum`")]
    pub mod quorum {
        pub use grapevine_server::replication::write::quorum::{Quorum, Sends};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `replication::background`")]
    pub mod staff {
        pub use grapevine_server::replication::background::Background as Staff;
    }

    #[doc(hidden)]
    #[deprecated(note = "it has no public items")]
    pub mod announce {}

    #[doc(hidden)]
    #[deprecated(note = "it has no public items")]
    pub mod compare {}

    #[doc(hidden)]
    #[deprecated(note = "it has no public items")]
    pub mod deliver {}
}

/// The ruler: runs the queries of rules, stores the state of alerts and sends notifications. The logic without I/O is
/// in `grapevine_ruler`.
pub mod ruler {
    pub use grapevine_server::ruler::{Parts, Ruler};

    pub mod backtest {
        pub use grapevine_server::ruler::backtest::Trial;
    }

    pub mod identity {
        pub use grapevine_server::ruler::identity::identified;
    }

    pub mod outbox {
        pub use grapevine_server::ruler::notifications::outbox::{
            Failure, Mail, Outbox, Post, SendError, SystemOutbox,
        };
    }

    pub mod receivers {
        pub use grapevine_server::ruler::notifications::receivers::{
            Address, Deadman, MailServer, MailTls, Receiver, Receivers, Way, Webhook,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `ruler::backtest`")]
    pub mod trial {
        pub use grapevine_server::ruler::backtest::Trial;
    }
}

/// The store for rule groups behind Loki's ruler API. Groups are saved durably, replicated to all nodes and returned in
/// the same YAML as Loki's. The `ruler` module evaluates them.
pub mod rules {
    pub use grapevine_server::metadata::rules::{BYTES_MAX, GROUPS_MAX, Listed, Rules, RulesError, group};

    pub mod alerts {
        pub use grapevine_server::metadata::rules::alerts::KnownAlerts;
    }

    pub mod check {
        pub use grapevine_server::metadata::rules::check::{over_limits, problems, problems_beside};
    }

    pub mod file {
        pub use grapevine_server::metadata::rules::file::{read, write};
    }

    pub mod kept {
        pub use grapevine_server::metadata::rules::kept::{Groups, Kept, Name};

        pub use crate::compat::lww::{merge, news};
    }

    pub mod late {
        pub use grapevine_server::metadata::rules::late::{LateLines, Spans};
    }

    pub mod print {
        pub use grapevine_server::metadata::rules::print::{group, namespaces};
    }

    pub mod read {
        pub use grapevine_server::metadata::rules::read::{ReadError, file, group, strangers};
    }

    pub mod yaml {
        pub use grapevine_server::metadata::rules::yaml::{Node, YamlError, read, read_all};
    }
}

/// Saved searches, each a name and the URL fragment of the web UI. All users of a tenant share them, and every node stores all.
pub mod searches {
    pub use grapevine_server::metadata::searches::{
        Kept, Known, NAME_BYTES_MAX, Name, SEARCH_BYTES_MAX, SEARCHES_MAX, SearchError, Searches,
    };
}

/// The node's syslog port. The agent crate reads the sockets and parses the messages, and the distributor stores them.
pub mod syslog {
    pub use grapevine_server::listeners::syslog::Sockets;
}

#[deprecated(note = "use `compactor`")]
pub mod housekeeping {
    pub use grapevine_server::compactor::Compactor as Housekeeper;
    pub use grapevine_server::compat::Parts;

    pub use crate::config::limits::retention;
    pub use crate::ingester::pack_name;

    pub mod compact {
        pub use grapevine_server::compactor::compaction::{Batch, Candidate, plan};
    }

    pub mod custody {
        pub use grapevine_server::packs::ownership::{Everything, Ownership as Custody};
    }

    pub mod disk_space {
        pub use grapevine_server::compactor::disk_eviction::{day_to_give_up, sizes};
    }

    pub mod erase {
        pub use grapevine_server::compactor::apply_deletes::Progress;
    }

    pub mod ladder {
        pub use grapevine_server::compactor::disk_eviction::day_to_give_up;
    }

    pub mod ownership {
        pub use grapevine_server::packs::ownership::{Everything, Ownership};
    }

    pub mod progress {
        pub use grapevine_server::compactor::apply_deletes::progress::Progress;
    }

    pub mod rebuild {
        pub use grapevine_server::packs::catalog::rebuild::{ReconcileReport as Found, settle_spool};
    }

    pub mod replaced {
        pub use grapevine_server::packs::catalog::replaced::successors;
    }

    pub mod restored {
        pub use grapevine_server::packs::catalog::replacements::replaced_by;
    }

    pub mod storage {
        pub use grapevine_server::packs::storage::Storage;
    }

    pub mod tails {
        pub use grapevine_server::packs::catalog::pack_footer::{FooterReader as Tails, tail_bytes};
    }

    #[doc(hidden)]
    #[deprecated(note = "it has no public items")]
    pub mod expire {}
}

// A blanket implementation provides this released one, and `cargo xtask api` does not expand those.
const _: fn(&std::sync::Arc<node::Node>) -> crate::config::server::Tenancy = axum::extract::FromRef::from_ref;
