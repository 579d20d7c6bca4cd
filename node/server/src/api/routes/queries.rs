//! The routes that query and delete logs, and those of Loki's legacy API.

use axum::routing::on;

use super::class::Class;
use super::route::{Route, Section};
use crate::api::admin::{delete, ops};
use crate::api::read::{
    changes, detected, errors, export, legacy, patterns, problems, published, query, search_notes, tail,
    volume,
};
use crate::api::write::ingest;

pub(crate) static QUERIES: Section = Section {
    title: "Queries",
    introduction: "Parameters go in the URL or, with POST, in a form body. A time range is given by `start` \
        and `end`, as Unix time or in RFC 3339 format, or by the duration `since`; the default is the last \
        hour. See [querying](querying.md) and [LogQL](logql.md).",
    routes: &[
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/query_range",
            handler: |methods| on(methods, query::range),
            class: Class::QUERY,
            description: "Runs a log or metric query over a time range. Parameters: `query`, the time \
                range, `limit` (default 100), `direction`, `step` and `interval`. The extensions \
                `cursor=start` and `explain=true` turn on pagination and return the query plan. With \
                `Accept: application/x-ndjson`, a [hub](sites.md) sends lines as its sites respond. \
                `summaries=true` adds a [summary](#summaries) to each line.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/query",
            handler: |methods| on(methods, query::instant),
            class: Class::QUERY,
            description: "Runs a metric query at one point in time. Parameters: `query`, `time` and \
                `explain`.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/export",
            handler: |methods| on(methods, export::export),
            class: Class::EXPORT,
            description: "An extension that [streams all lines](#exports) of a log query. Parameters: `query`, the \
                time range, `direction`, `limit`, `cursor`, `fields` and `summaries`.",
        },
        Route {
            methods: "GET",
            paths: "/loki/api/v1/tail",
            handler: |methods| on(methods, tail::tail),
            class: Class::TAIL,
            description: "Streams new entries over a WebSocket (live tail). Parameters: `query`, `start`, \
                `limit`, `summaries`, `delay_for` (at most 5 seconds), and the extensions `categorize` and \
                [`position`](durability.md#live-tails).",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/labels /loki/api/v1/label",
            handler: |methods| on(methods, query::labels),
            class: Class::QUERY,
            description: "Lists label names. Parameters: the time range and an optional stream selector in \
                `query`.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/label/{name}/values",
            handler: |methods| on(methods, query::label_values),
            class: Class::QUERY,
            description: "Lists the values of a label. Parameters: the time range and an optional stream \
                selector in `query`.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/series",
            handler: |methods| on(methods, query::series),
            class: Class::QUERY,
            description: "Lists the label sets of streams. Parameters: `match[]` (repeatable) and the time \
                range.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/index/stats",
            handler: |methods| on(methods, volume::stats),
            class: Class::QUERY,
            description: "Counts the streams, chunks, entries and bytes that a selector matches. \
                Parameters: `query` and the time range.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/index/shards",
            handler: |methods| on(methods, volume::shards),
            class: Class::QUERY,
            description: "Returns query shards in Loki's format. Parameters: `query`, the time range and \
                `targetBytesPerShard`.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/index/volume",
            handler: |methods| on(methods, volume::instant),
            class: Class::QUERY,
            description: "Returns the log volume in bytes per series or label. Parameters: `query`, the \
                time range, `limit`, `targetLabels` and `aggregateBy`.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/index/volume_range",
            handler: |methods| on(methods, volume::range),
            class: Class::QUERY,
            description: "Returns the log volume as a time series. It also takes `step`.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/patterns",
            handler: |methods| on(methods, patterns::patterns),
            class: Class::QUERY,
            description: "Returns frequent line patterns and their counts. Parameters: `query`, the time \
                range, `step`, and `min_lines` (30), below which a pattern is omitted. With `min_lines`, \
                the query may have a pipeline.",
        },
        Route {
            methods: "GET POST",
            paths: "/changes",
            handler: |methods| on(methods, changes::changes),
            class: Class::QUERY,
            description: "Returns [what changed](#fields-of-changes-and-messages) in the lines of a log query. \
                Parameters: `query`, the time range, and `baseline`, which is `previous` (the default), `day` or `week`.",
        },
        Route {
            methods: "GET POST",
            paths: "/messages",
            handler: |methods| on(methods, changes::messages),
            class: Class::QUERY,
            description: "Returns the [messages](#fields-of-changes-and-messages) of a log query by service, \
                with exact counts. Parameters: `query` and the time range.",
        },
        Route {
            methods: "GET POST",
            paths: "/errors",
            handler: |methods| on(methods, errors::errors),
            class: Class::QUERY,
            description: "Returns the [error messages](#fields-of-errors) of each service, and which of them are new. \
                Parameters: the time range, and optionally a log query as `query`.",
        },
        Route {
            methods: "GET",
            paths: "/problems",
            handler: |methods| on(methods, problems::problems),
            class: Class::QUERY,
            description: "Returns the [open problems](#fields-of-problems) of services, hosts, nodes and receivers.",
        },
        Route {
            methods: "GET POST",
            paths: "/summary",
            handler: |methods| on(methods, problems::summary),
            class: Class::QUERY,
            description: "Returns the [summary](errors.md#the-daily-summary) of a time range as `title` and `text`. \
                Parameters: the time range, and `timezone` (default `rules.time_zone`).",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/search_notes",
            handler: |methods| on(methods, search_notes::search_notes),
            class: Class::QUERY,
            description: "Lists the [notes](search.md#notes) for the searches of a log query, each with its `search`, \
                a `message` and possibly a `correction`. Parameters: `query` and the time range.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/detected_labels",
            handler: |methods| on(methods, detected::labels),
            class: Class::QUERY,
            description: "Lists stream labels with their cardinality. Parameters: `query` and the time \
                range.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/detected_fields",
            handler: |methods| on(methods, detected::fields),
            class: Class::QUERY,
            description: "Lists the fields in a sample of lines. Parameters: `query`, the time range, \
                `line_limit` (default 100) and `limit` (default 1000).",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/detected_field/{name}/values",
            handler: |methods| on(methods, detected::field_values),
            class: Class::QUERY,
            description: "Lists the values of one detected field. It takes the same parameters, and `limit` \
                is the number of values.",
        },
        Route {
            methods: "GET POST",
            paths: "/loki/api/v1/format_query",
            handler: |methods| on(methods, query::format),
            class: Class::UNBUDGETED_QUERY,
            description: "Validates and formats the LogQL query in `query`.",
        },
        Route {
            methods: "GET",
            paths: "/loki/api/v1/drilldown-limits",
            handler: |methods| on(methods, published::drilldown),
            class: Class::UNBUDGETED_QUERY.routine(),
            description: "Returns the tenant's limits for Grafana's Logs Drilldown.",
        },
        Route {
            methods: "GET",
            paths: "/config/tenant/v1/limits",
            handler: |methods| on(methods, published::tenant_limits),
            class: Class::LISTING.routine(),
            description: "Returns the tenant's limits as YAML.",
        },
        Route {
            methods: "GET",
            paths: "/loki/api/v1/status/buildinfo",
            handler: |methods| on(methods, ops::build_info),
            class: Class::UNBUDGETED_QUERY.routine(),
            description: "Returns the compatible Loki version as `version`, and the Grapevine release as \
                `revision`.",
        },
        Route {
            methods: "GET",
            paths: "/loki/api/v1/cache/generation_numbers",
            handler: |methods| on(methods, ops::cache_generation),
            class: Class::UNBUDGETED_QUERY.routine(),
            description: "Returns an empty generation number, because no cache needs invalidation.",
        },
    ],
};

pub(crate) static DELETION: Section = Section {
    title: "Deletion",
    introduction: "Queries hide deleted lines immediately. They are removed from storage after \
        `limits.delete_request_cancel_period`. Until a request is processed, it also deletes matching lines \
        that arrive later with a timestamp in its range.",
    routes: &[
        Route {
            methods: "GET",
            paths: "/loki/api/v1/delete",
            handler: |methods| on(methods, delete::list),
            class: Class::LISTING,
            description: "Lists the tenant's delete requests and their status: `received`, a progress such as `40% Complete`, \
                or `processed`. Only a user with `delete` sees their queries.",
        },
        Route {
            methods: "POST PUT",
            paths: "/loki/api/v1/delete",
            handler: |methods| on(methods, delete::create),
            class: Class::DELETE,
            description: "Creates a delete request. Parameters: `query`, `start` and `end` (default: now), \
                as Unix seconds or in RFC 3339 format. `max_interval` is validated but has no effect. \
                The header `X-Grapevine-Request-Id` of the response has the ID. A query whose only stage is `__search__` \
                deletes exactly the lines that it matches now, if those are at most 10,000.",
        },
        Route {
            methods: "DELETE",
            paths: "/loki/api/v1/delete",
            handler: |methods| on(methods, delete::cancel),
            class: Class::DELETE,
            description: "Cancels the delete request `request_id`. After the cancel period, this needs \
                `force=true`.",
        },
    ],
};

pub(crate) static LEGACY: Section = Section {
    title: "Legacy API",
    introduction: "Loki's original API, for old clients. Its responses have labels as strings and \
        timestamps in RFC 3339 format.",
    routes: &[
        Route {
            methods: "POST",
            paths: "/api/prom/push",
            handler: |methods| on(methods, ingest::push_prom),
            class: Class::PUSH,
            description: "Pushes entries, like `/loki/api/v1/push`.",
        },
        Route {
            methods: "GET POST",
            paths: "/api/prom/query",
            handler: |methods| on(methods, legacy::query),
            class: Class::QUERY,
            description: "Runs a log query. Parameters: `query`, `regexp`, the time range, `limit` and \
                `direction`.",
        },
        Route {
            methods: "GET POST",
            paths: "/api/prom/label",
            handler: |methods| on(methods, legacy::labels),
            class: Class::QUERY,
            description: "Lists label names.",
        },
        Route {
            methods: "GET POST",
            paths: "/api/prom/label/{name}/values",
            handler: |methods| on(methods, legacy::label_values),
            class: Class::QUERY,
            description: "Lists the values of a label.",
        },
        Route {
            methods: "GET POST",
            paths: "/api/prom/series",
            handler: |methods| on(methods, query::series),
            class: Class::QUERY,
            description: "The same as `/loki/api/v1/series`.",
        },
        Route {
            methods: "GET",
            paths: "/api/prom/tail",
            handler: |methods| on(methods, tail::tail_legacy),
            class: Class::TAIL,
            description: "Streams new entries over a WebSocket.",
        },
    ],
};
