//! Hubs and sites as real processes, set up with the commands and settings of the manual.

mod access;
mod clusters;
mod conformance;
mod forwarding;
mod joining;
pub mod lines;
mod mistakes;
mod network;
mod queries;
mod scale;
pub mod setup;
