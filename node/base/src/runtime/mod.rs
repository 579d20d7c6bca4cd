//! What the node runs on: the clock and the network, thread pools, and memory.

pub mod allocator;
pub mod budget;
pub mod env;
pub mod exec;
pub mod health;
pub mod scan_queue;
mod thread_safe;

#[cfg(test)]
mod compile_once_tests;
