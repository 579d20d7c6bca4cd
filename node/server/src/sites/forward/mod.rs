//! Forwarding copies the lines that match a site's rules from its store to its hub.
//!
//! For each stream and day, the cursor holds a timestamp and the digest of the lines up to it that need no more work. Lines
//! after the timestamp are new, and are sent. If the stored lines up to it have another digest, some arrived late or were
//! missed by a partial read. The site then finds them by comparing digests of ever smaller ranges with the hub's copies. It
//! also compares first whenever it cannot know what has arrived, so a lost cursor costs little. The hub keeps no state
//! besides the copies, and its store drops duplicates.

mod batch;
mod cursor;
mod cursor_files;
mod day;
mod election;
mod forwarder;
mod message;
mod receiver;
mod sender;
mod session;
mod status;
#[cfg(test)]
mod tests;
mod transfer;

pub(crate) use self::forwarder::Forwarder;
pub(crate) use self::receiver::Receiver;
pub(crate) use self::status::ForwardStatus;
