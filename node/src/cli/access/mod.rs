//! The commands that manage users and their credentials.

pub mod hash;
pub mod user;
