//! The released paths of the HTTP API.

/// Loki's HTTP API.
pub mod api {

    pub mod alerts {
        pub use grapevine_server::api::alerting::alerts::{
            end_silence, set_silence, silence, silences, test, try_rules,
        };
    }

    pub mod auth {
        pub use grapevine_server::api::middleware::auth::{Door, guard};
    }

    pub mod body {
        pub use grapevine_server::api::codec::body::read_body;
    }

    pub mod capacity {
        pub use grapevine_server::api::admin::capacity::capacity;
    }

    pub mod cross_site {
        pub use grapevine_server::api::middleware::cross_site::guard;
    }

    pub mod cursor {
        pub use grapevine_server::api::read::cursor::{Cursor, page};
    }

    pub mod delete {
        pub use grapevine_server::api::admin::delete::{Service, cancel, create, list};
    }

    pub mod detected {
        pub use grapevine_server::api::read::detected::{field_values, fields, labels};
    }

    pub mod doctor {
        pub use grapevine_server::api::admin::doctor::examine;
    }

    pub mod error {
        pub use grapevine_server::api::codec::error::ApiError;
    }

    pub mod guard {
        pub use grapevine_server::api::read::guard::{
            check_blocked, check_entries, check_length, check_matchers, check_query, check_time,
            check_volume, look_back, strictest,
        };
    }

    pub mod header {
        pub use grapevine_server::api::codec::header::{org_id, text};
    }

    pub mod ingest {
        pub use grapevine_server::api::write::ingest::{Service, otlp, push, push_prom};
    }

    pub mod legacy {
        pub use grapevine_server::api::read::legacy::{
            label_values, labels, query, selector, streams, time, with_regexp,
        };
    }

    pub mod listen {
        pub use grapevine_server::api::transport::listen::{Stopping, serve};
    }

    pub mod ops {
        pub use grapevine_server::api::admin::ops::{
            LOKI_VERSION, build_info, cache_generation, config, flush, leave, log_level, metrics, not_found,
            ready, replaced_packs, services, set_log_level,
        };
    }

    pub mod page {
        pub use crate::assets::routes;
    }

    pub mod params {
        pub use grapevine_server::api::codec::params::{
            Bounds, Direction, InstantParams, Params, RangeParams,
        };
    }

    pub mod partial {
        pub use grapevine_server::api::read::partial::{cut, is_wanted, tags};
    }

    pub mod patterns {
        pub use grapevine_server::api::read::patterns::patterns;
    }

    pub mod published {
        pub use grapevine_server::api::read::published::{drilldown, tenant_limits};
    }

    pub mod query {
        pub use grapevine_server::api::read::query::{
            answer_range, asker, categorize, format, instant, label_values, labels, log_query, names, range,
            selector, series, time_range, values, with_warnings,
        };
    }

    pub mod reach {
        pub use grapevine_server::api::read::estimate::check;
    }

    pub mod rebinding {
        pub use grapevine_server::api::middleware::rebinding::{Names, guard};
    }

    pub mod request {
        pub use grapevine_server::api::codec::request::{Tenants, UrlParams};
    }

    pub mod respond {
        pub use grapevine_server::api::codec::respond::{
            json, json_bytes, query_body, runs, stats, takes_gzip, write_runs, write_streams,
        };
    }

    pub mod ring {
        pub use grapevine_server::api::admin::ring::ring;
    }

    pub mod rules {
        pub use grapevine_server::api::alerting::rules::{
            Owner, create, group, lines_json, list, list_namespace, prometheus_alerts, prometheus_rules,
            remove, remove_namespace,
        };
    }

    pub mod searches {
        pub use grapevine_server::api::ui::searches::{Keeper, forget, list, save};
    }

    pub mod server {
        pub use crate::assets::router;
        pub use grapevine_server::api::server::{Tenants, UrlParams, org_id, text};
    }

    pub mod starting {
        pub use grapevine_server::api::middleware::starting::Door;
    }

    pub mod state {
        pub use grapevine_server::api::state::{ApiState, QueryService, RuleService};
    }

    pub mod strict {
        pub use grapevine_server::api::read::strict::{check_answer, check_params};
    }

    pub mod tail {
        pub use grapevine_server::api::read::tail::{tail, tail_legacy};
    }

    pub mod time {
        pub use grapevine_server::api::codec::time::{
            go_error, parse_duration, parse_step, parse_time, rfc3339,
        };
    }

    pub mod tls {
        pub use grapevine_server::api::transport::tls::{Certificate, TlsListener};
    }

    pub mod upload {
        pub use grapevine_server::api::write::upload::{Service, upload};
    }

    pub mod volume {
        pub use grapevine_server::api::read::volume::{instant, range, shards, stats};
    }

    pub mod workers {
        pub use grapevine_server::api::admin::workers::{list, order};
    }
}
