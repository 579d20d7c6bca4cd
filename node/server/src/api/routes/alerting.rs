//! The routes for rules, alerts and silences.

use axum::routing::on;

use super::class::{Audit, Class, Need};
use super::route::{Route, Section};
use crate::api::alerting::{
    alertmanager, alertmanager_status, alerts, edit, history, overview, receivers, rules,
};

pub(crate) static RULES: Section = Section {
    title: "Rules and alerts",
    introduction: "These routes follow the APIs of Loki's ruler, Prometheus and Alertmanager. See \
        [alerts](alerts.md).",
    routes: &[
        Route {
            methods: "GET",
            paths: "/loki/api/v1/rules /api/prom/rules",
            handler: |methods| on(methods, rules::list),
            class: Class::LISTING,
            description: "Lists all rule groups as YAML. `labels=NAME:VALUE,...` filters the rules.",
        },
        Route {
            methods: "GET",
            paths: "/loki/api/v1/rules/{namespace} /api/prom/rules/{namespace}",
            handler: |methods| on(methods, rules::list_namespace),
            class: Class::LISTING,
            description: "Lists the rule groups of a namespace.",
        },
        Route {
            methods: "POST",
            paths: "/loki/api/v1/rules/{namespace} /api/prom/rules/{namespace}",
            handler: |methods| on(methods, rules::create),
            class: Class::new(Need::Write, Audit::Rules),
            description: "Creates or replaces the rule group in the YAML body. With a duration in `since`, \
                it also backtests the group, which needs `read` as well.",
        },
        Route {
            methods: "DELETE",
            paths: "/loki/api/v1/rules/{namespace} /api/prom/rules/{namespace}",
            handler: |methods| on(methods, rules::remove_namespace),
            class: Class::new(Need::Write, Audit::Rules),
            description: "Deletes all rule groups of a namespace.",
        },
        Route {
            methods: "GET",
            paths: "/loki/api/v1/rules/{namespace}/{group} /api/prom/rules/{namespace}/{group}",
            handler: |methods| on(methods, rules::group),
            class: Class::LISTING,
            description: "Returns one rule group.",
        },
        Route {
            methods: "DELETE",
            paths: "/loki/api/v1/rules/{namespace}/{group} /api/prom/rules/{namespace}/{group}",
            handler: |methods| on(methods, rules::remove),
            class: Class::new(Need::Write, Audit::Rules),
            description: "Deletes one rule group.",
        },
        Route {
            methods: "GET",
            paths: "/prometheus/api/v1/rules",
            handler: |methods| on(methods, rules::prometheus_rules),
            class: Class::LISTING,
            description: "Lists rules with their health and alerts. Filters: `type` (`alert` or `record`), \
                `file`, `rule_group` and `rule_name`.",
        },
        Route {
            methods: "GET",
            paths: "/prometheus/api/v1/alerts",
            handler: |methods| on(methods, rules::prometheus_alerts),
            class: Class::LISTING,
            description: "Lists pending and firing alerts.",
        },
        Route {
            methods: "POST",
            paths: "/prometheus/api/v1/rules/test",
            handler: |methods| on(methods, alerts::try_rules),
            class: Class::QUERY,
            description: "Backtests the rule file in the body without storing it, over the duration `since` \
                (default `7d`). Each rule's result has the [`notes`](search.md#notes) for its searches.",
        },
        Route {
            methods: "GET",
            paths: "/alertmanager/api/v2/alerts",
            handler: |methods| on(methods, alertmanager::alerts),
            class: Class::LISTING,
            description: "Lists firing alerts. Filters: `filter` (repeatable), `receiver`, `active` and \
                `silenced`.",
        },
        Route {
            methods: "GET",
            paths: "/alertmanager/api/v2/alerts/groups",
            handler: |methods| on(methods, alertmanager::groups),
            class: Class::LISTING,
            description: "Lists firing alerts by receiver and by its `group_by` labels, with the same filters.",
        },
        Route {
            methods: "GET",
            paths: "/alertmanager/api/v2/status",
            handler: |methods| on(methods, alertmanager_status::status),
            class: Class::LISTING,
            description: "Returns the version, and a configuration with only the names of the tenant's \
                receivers. `cluster` and `uptime` are placeholders.",
        },
        Route {
            methods: "GET",
            paths: "/alertmanager/api/v2/silences",
            handler: |methods| on(methods, alertmanager::silences),
            class: Class::LISTING,
            description: "Lists silences. `filter` (repeatable) selects them by matcher.",
        },
        Route {
            methods: "POST",
            paths: "/alertmanager/api/v2/silences",
            handler: |methods| on(methods, alerts::set_silence),
            class: Class::new(Need::Write, Audit::Silence),
            description: "Creates a silence, or updates the one named by `id`. JSON fields: `matchers`, \
                `startsAt`, `endsAt`, `createdBy` and `comment`.",
        },
        Route {
            methods: "GET",
            paths: "/alertmanager/api/v2/silence/{id}",
            handler: |methods| on(methods, alerts::silence),
            class: Class::LISTING,
            description: "Returns one silence.",
        },
        Route {
            methods: "DELETE",
            paths: "/alertmanager/api/v2/silence/{id}",
            handler: |methods| on(methods, alerts::end_silence),
            class: Class::new(Need::Write, Audit::Silence),
            description: "Expires a silence.",
        },
        Route {
            methods: "GET",
            paths: "/alerts/summary",
            handler: |methods| on(methods, overview::summary),
            class: Class::LISTING.routine(),
            description: "Counts the `firing` alerts, and how many of them are `silenced`.",
        },
        Route {
            methods: "GET",
            paths: "/alerts/rules",
            handler: |methods| on(methods, overview::rules),
            class: Class::LISTING,
            description: "Lists rule groups with the `id`, `definition` and `state` of each rule, and up to \
                1,000 active alerts.",
        },
        Route {
            methods: "POST",
            paths: "/alerts/rules",
            handler: |methods| on(methods, edit::save),
            class: Class::new(Need::Write, Audit::Rules),
            description: "Adds the rule in the JSON body to `group` in `namespace`, or replaces the rule \
                `id`. Responds 409 if that rule has changed or is from a file.",
        },
        Route {
            methods: "DELETE",
            paths: "/alerts/rules",
            handler: |methods| on(methods, edit::remove),
            class: Class::new(Need::Write, Audit::Rules),
            description: "Deletes the rule `id` from `group` in `namespace`.",
        },
        Route {
            methods: "GET",
            paths: "/alerts/history",
            handler: |methods| on(methods, history::list),
            class: Class::QUERY,
            description: "Lists the alerts that fired in the time range, the latest first, with their `labels`, \
                `annotations`, `lines`, `since` and `ended`. `limit` is 100 by default, and at most 1,000.",
        },
        Route {
            methods: "GET",
            paths: "/alerts/receivers",
            handler: |methods| on(methods, receivers::list),
            class: Class::LISTING.routine(),
            description: "Lists receivers with their health and recent notifications.",
        },
        Route {
            methods: "POST",
            paths: "/alerts/test",
            handler: |methods| on(methods, alerts::test),
            class: Class::ADMIN,
            description: "Sends a test notification to `receiver`, or by default to all receivers and \
                Alertmanagers.",
        },
    ],
};
