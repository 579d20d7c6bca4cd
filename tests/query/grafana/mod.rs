//! Imitates the requests of Grafana.

mod alert_rules;
mod alertmanager;
mod volume_chart;
