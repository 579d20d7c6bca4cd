//! The released paths of the items in `grapevine-cluster`.

/// Collects the daily disk growth and the free space of every node.
pub mod capacity {
    pub use grapevine_cluster::capacity::{Grows, Growth, Member, Teller, members};

    pub mod forecast {
        pub use grapevine_cluster::capacity::forecast::{AHEAD_MAX, Part, a_day, days_left};
    }
}

/// Cluster membership of a node: its identity, its connections to other nodes, and its view of the ring.
pub mod cluster {
    pub use grapevine_cluster::{Cluster, advertised};

    pub mod invitation {
        pub use grapevine_cluster::invitation::{Admission, InvitationHandler, JoinError, PATIENCE, ask};
    }

    pub mod liveness {
        pub use grapevine_cluster::failures::liveness::{Liveness, LivenessHandler};
    }

    pub mod message {
        pub use grapevine_cluster::rpc::message::{
            MessageError, compressed, decode, decode_before, encode, encode_before,
        };
    }

    pub mod methods {
        pub use grapevine_cluster::rpc::methods::{
            ALERTS, ALIVE, ALL, ANNOUNCE, CATALOGUE, CATCH_UP, COMPARE, DELETES, Dispatch, FACTS, FLUSH,
            GROWTH, KEY, LEAVE_ACK as FAREWELL, PACK, PACK_SETS, PACK_SYNC_STATUS as LEARNT,
            PACK_TOMBSTONE as GIVEN_UP, READ_LEAF, READ_LINES, REPLICATE, RULES, SEARCHES, SETTLE, STAND_BY,
            STATUS, TAIL, UNCONFIRMED, UNCONFIRMED_TIMED,
        };
    }

    pub mod node_state {
        pub use grapevine_cluster::node_state::{
            NodeSettings, NodeState, NodeStateError, SEEDS_MAX, found, fresh_name, join, key, seeds,
        };
    }

    pub mod report {
        pub use grapevine_cluster::reporting::report::{Disagreement, MemberReport, Report};
    }

    pub mod rotation {
        pub use grapevine_cluster::rotation::{Exclusions, Rotation, RotationError};
    }

    pub mod status {
        pub use grapevine_cluster::reporting::status::{
            Holds, Load, Status, StatusHandler, Statuses, Transfer, statuses,
        };
    }

    pub mod token_ranges {
        pub use grapevine_cluster::token_ranges::TokenRangeSet;
    }

    pub mod unheard {
        pub use grapevine_cluster::failures::unheard::Unheard;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `cluster::unheard`")]
    pub mod awaited {
        pub use grapevine_cluster::failures::unheard::Unheard as Awaited;
    }

    #[doc(hidden)]
    #[deprecated(note = "use `cluster::node_state`")]
    pub mod home {
        pub use grapevine_cluster::node_state::{
            NodeSettings as Wish, NodeState as Home, NodeStateError as HomeError, SEEDS_MAX, found,
            fresh_name, join, key, seeds,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `cluster::invitation`")]
    pub mod invited {
        pub use grapevine_cluster::invitation::{
            Admission, InvitationHandler as Host, JoinError as NotLetIn, PATIENCE, ask,
        };
    }

    #[doc(hidden)]
    #[deprecated(note = "use `cluster::liveness`")]
    pub mod pulse {
        pub use grapevine_cluster::failures::liveness::{Liveness as Pulse, LivenessHandler as Lives};
    }

    #[doc(hidden)]
    #[deprecated(note = "use `cluster::token_ranges`")]
    pub mod share {
        pub use grapevine_cluster::token_ranges::TokenRangeSet as Share;
    }
}

/// Diagnoses common misconfigurations of the nodes' hosts. All nodes are queried concurrently, and each
/// problem is reported with a command that fixes it.
pub mod doctor {
    pub use grapevine_cluster::doctor::{Doctor, Finding, Seen, findings};

    pub mod facts {
        pub use grapevine_cluster::doctor::facts::Facts;
    }
}
