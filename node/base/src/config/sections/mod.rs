//! The sections of the configuration file, with their settings and validation.

pub mod audit;
pub mod bucket;
pub mod cluster;
pub mod cold;
pub mod collecting;
pub mod hosts;
pub mod http;
pub mod hub;
pub mod ingest;
pub mod intake;
pub mod ldap;
pub mod oidc;
pub mod proxy;
pub mod rules;
pub mod server;
pub mod site;
pub mod ui;
