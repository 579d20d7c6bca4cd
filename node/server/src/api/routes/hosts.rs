//! The routes for hosts.

use axum::routing::on;
use grapevine_pipeline::host_protocol::{JOIN_PATH, LEAVE_PATH, REPORT_PATH};

use super::class::{Audit, Class, Memory, Need};
use super::route::{Route, Section};
use crate::api::admin::hosts;

pub(crate) static HOSTS: Section = Section {
    title: "Hosts",
    introduction: "These routes manage the [hosts](hosts.md) of a tenant. Bodies are JSON, and responses \
        list any `warnings`.",
    routes: &[
        Route {
            methods: "GET",
            paths: "/hosts",
            handler: |methods| on(methods, hosts::list),
            class: Class {
                memory: Memory::QueryBudget,
                ..Class::new(Need::ReadOrAdmin, Audit::Read).routine()
            },
            description: "Lists the `hosts` with their `name`, `state` and `problems`. A reader sees the hosts \
                that the selectors allow. A user with `admin` sees all, and needs neither `read` nor a \
                tenant.",
        },
        Route {
            methods: "DELETE",
            paths: "/hosts/{name}",
            handler: |methods| on(methods, hosts::retire),
            class: Class::ADMIN,
            description: "Revokes a host and removes it from the list.",
        },
        Route {
            methods: "POST",
            paths: "/hosts/{name}/revoke",
            handler: |methods| on(methods, hosts::revoke),
            class: Class::ADMIN,
            description: "Revokes a host's credential.",
        },
        Route {
            methods: "POST",
            paths: "/hosts/{name}/settings",
            handler: |methods| on(methods, hosts::set),
            class: Class::ADMIN,
            description: "Sets a host's `silent_after_seconds` or its `budget` in bytes per second. An empty \
                object restores the defaults.",
        },
        Route {
            methods: "POST",
            paths: "/hosts/{name}/profile",
            handler: |methods| on(methods, hosts::set_profile),
            class: Class::ADMIN,
            description: "Changes a host's `labels` or its `retire_after_seconds`. An empty value removes a label, and 0 \
                turns the retirement off.",
        },
        Route {
            methods: "POST",
            paths: "/hosts/{name}/rename",
            handler: |methods| on(methods, hosts::rename),
            class: Class::ADMIN,
            description: "Gives a joined host the `name` in the body. It keeps its credential, labels and settings.",
        },
        Route {
            methods: "POST",
            paths: "/host/acknowledgements",
            handler: |methods| on(methods, hosts::acknowledge),
            class: Class::ADMIN,
            description: "Ends the findings about lost lines and uncollected files for the hosts in `names`, or for all.",
        },
        Route {
            methods: "POST",
            paths: "/host/invitations",
            handler: |methods| on(methods, hosts::invite),
            class: Class::ADMIN,
            description: "Returns a `token` for joining. The body can have the server's `urls`, the host's `name`, \
                `expires_in_seconds`, `is_reusable` and `is_relay`, and the `labels`, `silent_after_seconds` and \
                `retire_after_seconds` of each host that joins.",
        },
        Route {
            methods: "DELETE",
            paths: "/host/invitations/{id}",
            handler: |methods| on(methods, hosts::close_invitation),
            class: Class::ADMIN,
            description: "Revokes a token. Hosts that have joined with it stay.",
        },
        Route {
            methods: "POST",
            paths: "/host/announcement",
            handler: |methods| on(methods, hosts::announce),
            class: Class::ADMIN,
            description: "Tells joined hosts further `urls`, `certificates` and `public_ca_names` until the node \
                restarts, and returns the `names` of those that have not confirmed them. `grapevine setup` calls it.",
        },
        Route {
            methods: "POST",
            paths: JOIN_PATH,
            handler: |methods| on(methods, hosts::join),
            class: Class::new(Need::Nothing, Audit::Login),
            description: "Exchanges the secret of a token for a host credential. `grapevine agent join` calls it.",
        },
        Route {
            methods: "POST",
            paths: LEAVE_PATH,
            handler: |methods| on(methods, hosts::leave),
            class: Class::new(Need::Push, Audit::Admin),
            description: "Retires the host whose credential the request has. `grapevine agent leave` calls it.",
        },
        Route {
            methods: "POST",
            paths: REPORT_PATH,
            handler: |methods| on(methods, hosts::report),
            class: Class::PUSH,
            description: "Takes the health report of an agent.",
        },
    ],
};
