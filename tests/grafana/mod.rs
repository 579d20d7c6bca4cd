//! Imitates the requests of Grafana.

mod alert_rules;
mod volume_chart;
