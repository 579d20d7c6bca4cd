//! What live tails need besides their [subscriptions](super::subscribers): memory, and the pushes that they have missed.

pub mod backlog;
pub mod cursor;
pub mod memory;
#[cfg(test)]
mod tests;
pub mod window;
