//! The routes of the web UI: its files, the login, saved searches, dashboards and log formats.

use axum::routing::{any, on};

use super::class::{Audit, Class, Need};
use super::route::{Route, Section};
use crate::api::login::{self, session};
use crate::api::ui::{dashboards, formats, page, searches};

pub(crate) static WEB_UI: Section = Section {
    title: "Web UI",
    introduction: "See [the web UI](page.md). Its static files contain no log data and need no \
        authentication.",
    routes: &[
        Route {
            methods: "GET",
            paths: "/",
            handler: |_| any(page::index),
            class: Class::PUBLIC.with_head(),
            description: "Serves the web UI if the client accepts `text/html`, and 404 otherwise.",
        },
        Route {
            methods: "GET",
            paths: "/page/{name}",
            handler: |methods| on(methods, page::file),
            class: Class::PUBLIC.with_head(),
            description: "Serves a script, style sheet or icon of the web UI.",
        },
        Route {
            methods: "GET",
            paths: "/page/links",
            handler: |methods| on(methods, page::links),
            class: Class::LISTING.routine().with_head(),
            description: "Lists the links of the setting `ui.links`.",
        },
        Route {
            methods: "GET",
            paths: "/page/manual",
            handler: |methods| on(methods, page::manual_pages),
            class: Class::PUBLIC.with_head(),
            description: "Lists the pages of this manual.",
        },
        Route {
            methods: "GET",
            paths: "/page/manual/{name}",
            handler: |methods| on(methods, page::manual_page),
            class: Class::PUBLIC.with_head(),
            description: "Returns a page of this manual as Markdown.",
        },
        Route {
            methods: "GET",
            paths: "/auth/login",
            handler: |methods| login::uncached(on(methods, login::login)),
            class: Class::new(Need::Nothing, Audit::Login),
            description: "Starts a login with [OpenID Connect](oidc.md). `fragment` is the fragment of the \
                web UI's URL to return to.",
        },
        Route {
            methods: "GET",
            paths: "/auth/callback",
            handler: |methods| login::uncached(on(methods, login::callback)),
            class: Class::new(Need::Nothing, Audit::Login),
            description: "Finishes a login and sets the session cookie. This is the redirect URI.",
        },
        Route {
            methods: "POST",
            paths: "/auth/logout",
            handler: |methods| login::uncached(on(methods, login::logout)),
            class: Class::new(Need::Nothing, Audit::Logout),
            description: "Ends the session of the cookie on all nodes.",
        },
        Route {
            methods: "GET",
            paths: "/auth/session",
            handler: |methods| login::uncached(on(methods, session::describe)),
            class: Class::PUBLIC,
            description: "Returns whether OpenID Connect is configured (`oidc`), the `user`, the login \
                `method`, the `permissions` for the request's tenant, and whether the node is `clustered` \
                and has `sites`.",
        },
        Route {
            methods: "GET",
            paths: "/searches",
            handler: |methods| on(methods, searches::list),
            class: Class::LISTING,
            description: "Lists the tenant's saved searches.",
        },
        Route {
            methods: "PUT",
            paths: "/searches/{name}",
            handler: |methods| on(methods, searches::save),
            class: Class::new(Need::Write, Audit::Search),
            description: "Saves a search. The body is JSON such as `{\"search\": \"q=timeout&t=1h\"}`, \
                where the value is the fragment of the web UI's URL.",
        },
        Route {
            methods: "DELETE",
            paths: "/searches/{name}",
            handler: |methods| on(methods, searches::forget),
            class: Class::new(Need::Write, Audit::Search),
            description: "Deletes a saved search.",
        },
        Route {
            methods: "GET",
            paths: "/dashboards",
            handler: |methods| on(methods, dashboards::list),
            class: Class::LISTING,
            description: "Lists the tenant's dashboards, each with its `name`, `version` and `definition`.",
        },
        Route {
            methods: "GET",
            paths: "/dashboards/{name}",
            handler: |methods| on(methods, dashboards::export),
            class: Class::LISTING,
            description: "Returns the definition of a [dashboard](dashboards.md).",
        },
        Route {
            methods: "PUT",
            paths: "/dashboards/{name}",
            handler: |methods| on(methods, dashboards::save),
            class: Class::new(Need::Write, Audit::Dashboard),
            description: "Saves a definition. Replacing a dashboard needs its current `version`, or \
                `overwrite=true`.",
        },
        Route {
            methods: "DELETE",
            paths: "/dashboards/{name}",
            handler: |methods| on(methods, dashboards::delete),
            class: Class::new(Need::Write, Audit::Dashboard),
            description: "Deletes a dashboard, unless the optional `version` is outdated.",
        },
        Route {
            methods: "GET",
            paths: "/formats",
            handler: |methods| on(methods, formats::list),
            class: Class::LISTING,
            description: "Lists the custom and the built-in [log formats](formats.md), each with its `name`, \
                `description`, `fields`, `built_in` and `definition`.",
        },
        Route {
            methods: "PUT",
            paths: "/formats/{name}",
            handler: |methods| on(methods, formats::save),
            class: Class::new(Need::Write, Audit::Format),
            description: "Adds or replaces a custom format. The body is JSON with the TOML text in \
                `definition`. It needs access to all streams of the tenant.",
        },
        Route {
            methods: "DELETE",
            paths: "/formats/{name}",
            handler: |methods| on(methods, formats::delete),
            class: Class::new(Need::Write, Audit::Format),
            description: "Deletes a custom format. It needs access to all streams of the tenant.",
        },
    ],
};
