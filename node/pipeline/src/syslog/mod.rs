//! Receives and parses syslog, for the listeners of a node and the jobs of an agent.

pub mod foreign;
pub mod frame;
pub mod header_times;
pub mod listen;
pub mod message;
pub mod names;
pub mod record;
mod time;
pub mod tls;
