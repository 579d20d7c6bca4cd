//! Calls between nodes: the methods, the encoding of messages, and what each node supports.

pub mod capabilities;
pub mod message;
pub mod methods;
pub mod typed;
