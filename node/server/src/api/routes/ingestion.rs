//! The routes that accept logs.

use axum::routing::on;

use super::class::Class;
use super::route::{Route, Section};
use crate::api::write::gelf::handler::route as gelf_route;
use crate::api::write::senders::{elasticsearch, json_lines, splunk};
use crate::api::write::{grpc, ingest, upload};

pub(crate) static NATIVE: Section = Section {
    title: "Ingestion",
    introduction: "A 2xx response means that the entries are durable; see [durability](durability.md). If \
        some entries of a push are rejected, the response is a 4xx that lists them, and the valid entries \
        are still stored. OTLP reports them in a 200 response instead. [Collecting](collecting.md) has \
        examples.",
    routes: &[
        Route {
            methods: "POST",
            paths: "/loki/api/v1/push",
            handler: |methods| on(methods, ingest::push),
            class: Class::PUSH,
            description: "Pushes entries as JSON or Snappy-compressed protobuf. `Content-Encoding` selects \
                further compression. A retry of a recent push with the same `Idempotency-Key` header is not \
                stored again. With status 400, the header `X-Grapevine-Rejected-Lines` has the number of \
                rejected lines, or `all`.",
        },
        Route {
            methods: "POST",
            paths: "/otlp/v1/logs /v1/logs",
            handler: |methods| on(methods, ingest::otlp),
            class: Class::PUSH,
            description: "Pushes OpenTelemetry logs (OTLP over HTTP) as protobuf or JSON.",
        },
        Route {
            methods: "POST",
            paths: grpc::OTLP_PATH,
            handler: |methods| on(methods, grpc::export),
            class: Class::PUSH,
            description: "OTLP over gRPC.",
        },
        Route {
            methods: "POST",
            paths: grpc::LOKI_PATH,
            handler: |methods| on(methods, grpc::push),
            class: Class::PUSH,
            description: "Loki's push over gRPC.",
        },
        Route {
            methods: "POST",
            paths: "/gelf",
            handler: |_| gelf_route(None),
            class: Class::PUSH,
            description: "Pushes one or more GELF messages. The response to a success is 202.",
        },
        Route {
            methods: "POST",
            paths: "/upload",
            handler: |methods| on(methods, upload::upload),
            class: Class::PUSH,
            description: "Receives a journal from `systemd-journal-upload`.",
        },
    ],
};

pub(crate) static OTHER_PROTOCOLS: Section = Section {
    title: "Ingestion in other protocols",
    introduction: "[Other protocols](senders.md) describes the mapping of fields, the parameters and the \
        responses.",
    routes: &[
        Route {
            methods: "POST",
            paths: "/ingest/jsonl",
            handler: |methods| on(methods, json_lines::push),
            class: Class::PUSH.with_head(),
            description: "Pushes JSON documents or lines of text. Parameters: `labels`, `label`, \
                `message_field` and `time_field`.",
        },
        Route {
            methods: "GET",
            paths: "/elasticsearch /elasticsearch/",
            handler: |methods| on(methods, elasticsearch::handle),
            class: Class::PUSH.with_head(),
            description: "Reports a version to Elasticsearch clients.",
        },
        Route {
            methods: "GET POST PUT",
            paths: "/elasticsearch/{*path}",
            handler: |methods| on(methods, elasticsearch::handle),
            class: Class::PUSH.with_head(),
            description: "Accepts Elasticsearch's `_bulk` and `_doc` requests, and the setup requests of \
                its clients.",
        },
        Route {
            methods: "POST",
            paths: "/services/collector /services/collector/ /services/collector/event \
                /services/collector/event/1.0",
            handler: |methods| on(methods, splunk::events),
            class: Class::PUSH.with_head(),
            description: "Pushes Splunk HEC events.",
        },
        Route {
            methods: "POST",
            paths: "/services/collector/raw /services/collector/raw/1.0",
            handler: |methods| on(methods, splunk::raw),
            class: Class::PUSH.with_head(),
            description: "Pushes lines of text through Splunk HEC.",
        },
        Route {
            methods: "POST",
            paths: "/services/collector/ack",
            handler: |methods| on(methods, splunk::ack),
            class: Class::PUSH.with_head(),
            description: "Confirms the acknowledgement IDs of Splunk HEC.",
        },
        Route {
            methods: "GET",
            paths: "/services/collector/health /services/collector/health/1.0",
            handler: |methods| on(methods, splunk::health),
            class: Class::PUSH_PROBE,
            description: "Responds with 200 if the node's disk can store events, and with 503 otherwise.",
        },
        Route {
            methods: "OPTIONS",
            paths: "/services/collector /services/collector/ /services/collector/event \
                /services/collector/event/1.0 /services/collector/raw /services/collector/raw/1.0",
            handler: |methods| on(methods, splunk::options),
            class: Class::PUSH_PROBE,
            description: "Responds with 200, for the connection check of Docker's Splunk driver.",
        },
    ],
};
