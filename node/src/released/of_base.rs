//! The released paths of the items in `grapevine-base`.

/// Configuration from a TOML file, `GRAPEVINE_*` environment variables and flags, in rising precedence.
pub mod config {
    pub use grapevine_base::config::{
        Config, ConfigError, FILE_BYTES_MAX, Key, Tenant, paths, tables, variable_of,
    };

    pub mod audit {
        pub use grapevine_base::config::sections::audit::{Audit, AuditWritten};
    }

    pub mod check {
        pub use grapevine_base::config::check::{Fault, faults, line_of};
    }

    pub mod cluster {
        pub use grapevine_base::config::sections::cluster::{
            Cluster, ClusterWritten, Meant, OnStop, PeerList,
        };
    }

    pub mod collecting {
        pub use grapevine_base::config::sections::collecting::{
            Agent, AgentWritten, Protocol, Syslog, SyslogWritten,
        };
    }

    pub mod http {
        pub use grapevine_base::config::sections::http::{Http, HttpWritten, WITHOUT_AUTH};
    }

    pub mod hub {
        pub use grapevine_base::config::sections::hub::{Hub, HubWritten};
    }

    pub mod ingest {
        pub use grapevine_base::config::sections::ingest::{Ingest, IngestWritten};
    }

    pub mod intake {
        pub use grapevine_base::config::sections::intake::{Gelf, GelfWritten, Grpc, GrpcWritten};
    }

    pub mod latest {
        pub use grapevine_base::config::latest::{Latest, TooOften};
    }

    pub mod ldap {
        pub use grapevine_base::config::sections::ldap::{Ldap, LdapWritten};
    }

    pub mod limits {
        pub use grapevine_base::config::limits::{
            BlockedQuery, DeletionMode, LimitError, Limits, LimitsWritten, QueryKind, RateStrategy,
            RetentionStream, TenantLimits,
        };

        pub mod blocked {
            pub use grapevine_base::config::limits::blocked::{Asked, BlockedQuery, QueryKind, is_blocked};
        }

        pub mod elsewhere {
            pub use grapevine_base::config::limits::elsewhere::reason;
        }

        pub mod generic_fields {
            pub use grapevine_base::config::limits::generic_fields::{GenericFields, is_metadata_name};
        }

        pub mod otlp {
            pub use grapevine_base::config::limits::otlp::{
                Action, DEFAULT_LABELS, OtlpConfig, OtlpWritten, ResourceWritten, RuleError, RuleWritten,
            };
        }

        pub mod retention {
            pub use grapevine_base::config::limits::retention::{BadSelector, Retention};
        }

        pub mod service_name {
            pub use grapevine_base::config::limits::service_name::DEFAULT_SOURCES;
        }
    }

    pub mod oidc {
        pub use grapevine_base::config::sections::oidc::{Oidc, OidcWritten};
    }

    pub mod reference {
        pub use grapevine_base::config::reference::markdown;
    }

    pub mod reload {
        pub use grapevine_base::config::reload::Change;
    }

    pub mod rules {
        pub use grapevine_base::config::sections::rules::{Rules, RulesWritten};
    }

    pub mod server {
        pub use grapevine_base::config::sections::server::{
            ChunkStore, ChunkStoreError, Disk, DiskWritten, Head, HeadWritten, Housekeeping,
            HousekeepingWritten, Log, LogFormat, LogWritten, Memory, MemoryWritten, S3, S3Written, Secret,
            Server, ServerWritten, Tenancy, Wal, WalWritten, listen_address,
        };
    }

    pub mod site {
        pub use grapevine_base::config::sections::site::{PerTenant, Site, SiteWritten};
    }

    pub mod suggest {
        pub use grapevine_base::config::suggest::nearest;
    }

    pub mod ui {
        pub use grapevine_base::config::sections::ui::{Link, Ui, UiWritten};
    }

    pub mod units {
        pub use grapevine_base::config::units::{ByteSize, Period, UnitError};
    }
}

/// Disk watermarks: how a node degrades as its disk fills. This state machine does no I/O.
pub mod disk {
    pub use grapevine_base::disk::{DiskGate, Gate, Rung, Usage, Watermark, rung, watermark};
}

/// The node's environment: the wall clock, the network, the blocking pools, the data directory and a random
/// seed.
pub mod env {
    pub use grapevine_base::runtime::env::{
        ByteStream, CertificateTime, Env, Net, SystemClock, SystemNet, WallClock,
    };
}

/// Runs blocking work outside the async runtime: compression, scans, LMDB transactions and disk I/O.
pub mod exec {
    pub use grapevine_base::runtime::exec::{DiskLatency, Exec, Lane, lock};
}

/// The node's own log on standard error. Its level can be changed at run time.
pub mod logging {
    pub use grapevine_base::telemetry::logging::{is_level, level, set_level, show, start};
}

/// The node's Prometheus metrics.
pub mod metrics {
    pub use grapevine_base::telemetry::metrics::{
        BuildLabel, Discard, HousekeepingLabel, LevelLabel, LimitLabel, LogGate, LossLabel, MemberLabel,
        MemoryKindLabel, MemoryRejectionLabel, Metrics, OwnLimitLabel, PeerEventLabel, PipelineDrop,
        ReceiverLabel, Request, RingLabel, RuleGroupLabel, SiteLabel, Tenant,
    };
}

/// Injected bugs for mutation testing: each violates one invariant of the cluster, and the simulator must
/// detect it.
pub mod planted {
    pub use grapevine_base::planted::Bug;
    #[cfg(feature = "planted-bugs")]
    pub use grapevine_base::planted::plant;
}

/// Predicate pushdown: converts a query's selectors into index matchers, its line filters into block
/// filters, and its label filters into lookups by value.
pub mod pushdown {
    pub use grapevine_base::pushdown::{
        BadExpression, ParsedLabel, Pushed, compile, matches, of_filters, of_stages, parsed_labels,
    };
}

/// Selects the cryptography provider for the whole process, and verifies servers against a CA file.
pub mod tls {
    pub use grapevine_base::tls::install_crypto;
}

/// The Loki version that Grapevine reports to clients.
pub mod version {
    pub use grapevine_base::telemetry::version::LOKI_VERSION;
}

/// The registry of background workers, which `/workers` lists.
pub mod workers {
    pub use grapevine_base::workers::Workers;

    pub mod pace {
        pub use grapevine_base::workers::pace::Pace;
    }

    pub mod worker {
        pub use grapevine_base::workers::worker::{Report, Rhythm, RunError, State, Worker};
    }
}
