//! The command line interface, with one folder for each subject and one module for each command.

mod access;
mod alerting;
mod arguments;
mod client;
pub mod exit;
mod generate;
mod help;
mod ingest;
mod membership;
mod output;
mod privileges;
pub mod program;
mod prompt;
mod public_cas;
mod querying;
mod secret_arguments;
mod server;
mod status;
mod storage;
mod time;
