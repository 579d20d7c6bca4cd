//! The commands that manage users and their credentials.

pub(crate) mod hash;
pub(crate) mod user;
