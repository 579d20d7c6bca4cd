//! The life of a pack after its flush: where it is, who maintains it, and when it is moved or deleted.

pub mod catalog;
pub mod listing;
pub mod ownership;
pub mod storage;
