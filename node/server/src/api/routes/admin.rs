//! The routes for operators.

use axum::routing::on;

use super::class::{Audit, Class, Need};
use super::route::{Route, Section};
use crate::api::admin::{backup, capacity, clock, damage, doctor, ops, ring, site, sites, stores, workers};
use crate::sites::link::CONNECT_PATH;

pub(crate) static HUB: Section = Section {
    title: "Hub",
    introduction: "These routes manage the [sites](sites.md) of a hub. Any node of the hub serves them.",
    routes: &[
        Route {
            methods: "GET",
            paths: "/sites",
            handler: |methods| on(methods, sites::list),
            class: Class::new(Need::ReadOrAdmin, Audit::Read).routine(),
            description: "Lists sites with their state, version, forwarding lag and traffic. A reader sees \
                the sites that the tenant and the selectors allow. A user with `admin` sees all, and does \
                not need `read`.",
        },
        Route {
            methods: "POST",
            paths: "/sites/{name}/invite",
            handler: |methods| on(methods, sites::invite),
            class: Class::ADMIN,
            description: "Returns a site's `token`, and any `warnings`. The body is JSON with the hub's \
                `urls`, the allowed `tenants` (default: all), and `replace`, which must be true if the site \
                has joined.",
        },
        Route {
            methods: "DELETE",
            paths: "/sites/{name}",
            handler: |methods| on(methods, sites::revoke),
            class: Class::ADMIN,
            description: "Revokes a site's token and closes its links. Returns any `warnings`.",
        },
        Route {
            methods: "GET",
            paths: CONNECT_PATH,
            handler: |methods| on(methods, sites::connect),
            class: Class::PUBLIC,
            description: "Opens a site's link, which is a WebSocket. It needs the site's token.",
        },
    ],
};

pub(crate) static NODE: Section = Section {
    title: "Node administration",
    introduction: "Unless a description says otherwise, a request affects only the node that receives it.",
    routes: &[
        Route {
            methods: "GET",
            paths: "/ready",
            handler: |methods| on(methods, ops::ready_with_disk),
            class: Class::PUBLIC.with_head(),
            description: "Returns 200 if the node is ready. Otherwise it returns 503 with the reason: the \
                node is replaying its WAL, has not joined the ring or has left it, is stuck, or has lost its \
                data directory.",
        },
        Route {
            methods: "GET",
            paths: "/metrics",
            handler: |methods| on(methods, ops::metrics),
            class: Class::new(Need::Metrics, Audit::Admin).routine().with_head(),
            description: "Returns the [metrics](metrics.md).",
        },
        Route {
            methods: "GET",
            paths: "/config",
            handler: |methods| on(methods, ops::config),
            class: Class::ADMIN,
            description: "Returns the effective configuration as TOML, with secrets hidden. `mode=diff` \
                shows only the changed settings, and `mode=defaults` the defaults.",
        },
        Route {
            methods: "GET",
            paths: "/services",
            handler: |methods| on(methods, ops::services),
            class: Class::ADMIN,
            description: "Lists the node's components in Loki's format.",
        },
        Route {
            methods: "GET",
            paths: "/log_level",
            handler: |methods| on(methods, ops::log_level),
            class: Class::ADMIN,
            description: "Returns the log level.",
        },
        Route {
            methods: "POST",
            paths: "/log_level",
            handler: |methods| on(methods, ops::set_log_level),
            class: Class::ADMIN,
            description: "Sets the log level to `log_level`. The change does not survive a restart.",
        },
        Route {
            methods: "POST",
            paths: "/flush",
            handler: |methods| on(methods, ops::flush),
            class: Class::ADMIN,
            description: "Flushes all tenants on all nodes, and responds when the packs are in the chunk \
                store.",
        },
        Route {
            methods: "POST",
            paths: "/flush/tenant",
            handler: |methods| on(methods, ops::flush),
            class: Class::ADMIN,
            description: "The same as `/flush`. **It flushes every tenant**, whichever tenant the request \
                names.",
        },
        Route {
            methods: "GET",
            paths: "/workers",
            handler: |methods| on(methods, workers::list),
            class: Class::ADMIN,
            description: "Lists the background workers with their state, progress and last error.",
        },
        Route {
            methods: "POST",
            paths: "/workers/{name}/{order}",
            handler: |methods| on(methods, workers::order),
            class: Class::ADMIN,
            description: "Controls a worker. `{order}` is `pause`, `resume`, `run` (responds when the round \
                has finished) or `rate` with `bytes_per_s` (0 means no limit). The names `index-rebuild`, \
                `disk-eviction`, `search-index` and `pack-sync` are aliases of `mend`, `relief`, `slice` \
                and `learn`.",
        },
        Route {
            methods: "GET",
            paths: "/site",
            handler: |methods| on(methods, site::status),
            class: Class::ADMIN,
            description: "Returns the state of this node's link to its hub.",
        },
        Route {
            methods: "POST",
            paths: "/site/join",
            handler: |methods| on(methods, site::join),
            class: Class::ADMIN,
            description: "Joins a hub with the JSON body `{\"token\": \"TOKEN\"}`, if the hub accepts the \
                token. With `\"no_check\": true`, it stores the token without contacting the hub.",
        },
        Route {
            methods: "POST",
            paths: "/site/leave",
            handler: |methods| on(methods, site::leave),
            class: Class::ADMIN,
            description: "Disconnects from the hub, and deletes the token on all nodes.",
        },
        Route {
            methods: "GET",
            paths: "/damage",
            handler: |methods| on(methods, damage::list),
            class: Class::ADMIN,
            description: "Lists the damaged data that the node could not repair.",
        },
        Route {
            methods: "POST",
            paths: "/damage/acknowledge",
            handler: |methods| on(methods, damage::acknowledge),
            class: Class::ADMIN,
            description: "Accepts all currently listed damage as permanent.",
        },
        Route {
            methods: "GET",
            paths: "/clock",
            handler: |methods| on(methods, clock::status),
            class: Class::ADMIN,
            description: "Returns the system time and the confirmed time on which retention is based.",
        },
        Route {
            methods: "POST",
            paths: "/clock/confirm",
            handler: |methods| on(methods, clock::confirm),
            class: Class::ADMIN,
            description: "Confirms the system time after a clock jump, so that retention acts on it.",
        },
        Route {
            methods: "POST",
            paths: "/stores/claim",
            handler: |methods| on(methods, stores::claim),
            class: Class::ADMIN,
            description: "Makes the node or its cluster the [owner](storage.md#who-owns-a-store) of its \
                stores, and returns their names.",
        },
        Route {
            methods: "GET",
            paths: "/capacity",
            handler: |methods| on(methods, capacity::capacity),
            class: Class::ADMIN,
            description: "Returns the disk usage and daily growth of all nodes, for `grapevine capacity`.",
        },
        Route {
            methods: "POST",
            paths: "/doctor",
            handler: |methods| on(methods, doctor::diagnose),
            class: Class::ADMIN,
            description: "Runs the checks of `grapevine doctor` on all nodes. It writes and deletes a small \
                test object in a shared chunk store, and in a cold store with `sse`. \
                Returns an array of problems with `node`, `problem`, `mend` (the command), \
                [`kind`](findings.md), `subject`, `affects` and `risk`. A consequence has the position of \
                its `cause`. `information=true` adds intended results, such as evicted days.",
        },
        Route {
            methods: "GET",
            paths: "/packs/replaced",
            handler: |methods| on(methods, ops::replaced_packs),
            class: Class::ADMIN,
            description: "Lists the packs that are marked for deletion, each with the pack that replaced \
                it.",
        },
    ],
};

pub(crate) static CLUSTER: Section = Section {
    title: "Cluster",
    introduction: "See [cluster](cluster.md).",
    routes: &[
        Route {
            methods: "GET",
            paths: "/ring",
            handler: |methods| on(methods, ring::with_storage),
            class: Class::ADMIN,
            description: "Shows the nodes with their state, share of the ring and load. Browsers get HTML; \
                other clients and `format=json` get JSON. On a standalone node, `format=json` returns 404.",
        },
        Route {
            methods: "GET",
            paths: "/distributor/ring /ruler/ring /compactor/ring /indexgateway/ring /scheduler/ring \
                /pattern/ring /memberlist",
            handler: |methods| on(methods, ring::with_storage),
            class: Class::ADMIN,
            description: "Loki's paths for `/ring`. All components share one ring.",
        },
        Route {
            methods: "POST",
            paths: "/leave",
            handler: |methods| on(methods, ops::decommission),
            class: Class::ADMIN,
            description: "Starts to decommission this node and returns 202. The node exits when it has \
                handed off its data. With `wait=true`, the response comes at the end: 200, or 500 if the \
                handoff failed. Returns 409 if the other nodes lack the disk space.",
        },
        Route {
            methods: "POST",
            paths: "/ring/forget/{name}",
            handler: |methods| on(methods, ring::forget),
            class: Class::ADMIN,
            description: "Stops reporting a permanently lost node that has already dropped out of the \
                ring.",
        },
        Route {
            methods: "POST",
            paths: "/ring/rotate-key",
            handler: |methods| on(methods, ring::rotate_key),
            class: Class::ADMIN,
            description: "Replaces the cluster key, and returns its generation and the nodes that have it. \
                Each `without` parameter names a member to leave out. Returns 409 if the rotation cannot \
                begin, and 503 if a member is unreachable or did not complete it.",
        },
        Route {
            methods: "POST",
            paths: "/ring/revoke/{name}",
            handler: |methods| on(methods, ring::revoke),
            class: Class::ADMIN,
            description: "Like `/ring/rotate-key`, but leaves out the named node and removes it from the \
                ring.",
        },
    ],
};

pub(crate) static BACKUP: Section = Section {
    title: "Backup",
    introduction: "`grapevine backup` uses these routes. See [backup](backup.md).",
    routes: &[
        Route {
            methods: "GET",
            paths: "/backup",
            handler: |methods| on(methods, backup::info),
            class: Class::ADMIN,
            description: "Identifies the node's data directory, chunk store and cluster.",
        },
        Route {
            methods: "POST",
            paths: "/backup/flush",
            handler: |methods| on(methods, backup::flush),
            class: Class::ADMIN,
            description: "Flushes like `/flush`, and returns whether this node has received the new packs \
                of its peers.",
        },
        Route {
            methods: "GET",
            paths: "/backup/packs",
            handler: |methods| on(methods, backup::packs),
            class: Class::new(Need::Admin, Audit::Export),
            description: "Lists the packs in the index.",
        },
        Route {
            methods: "POST",
            paths: "/backup/result",
            handler: |methods| on(methods, backup::record),
            class: Class::ADMIN,
            description: "Records the result of a backup, for `grapevine doctor` and the metrics.",
        },
    ],
};
