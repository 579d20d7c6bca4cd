//! A pack after its flush: its name, its index records, the spool and the upload.

pub mod group_bloom;
pub mod pack_name;
pub mod records;
pub mod spool;
mod staged;
pub mod upload;
