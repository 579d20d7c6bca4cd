//! What the nodes store about hosts. It is defined here because backups merge it.

pub(crate) mod profile;
pub(crate) mod record;
pub(crate) mod sighting;
