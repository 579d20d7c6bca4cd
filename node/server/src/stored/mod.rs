//! The stored forms that differ from the types in memory, because earlier releases wrote them or must read them.
//!
//! A field that only has a default for older files is declared with its type. The alerting state has its own such module,
//! [`grapevine_ruler::stored`].

pub(crate) mod backup_list;
mod hosts;
