//! Interprets the fields of systemd's journal, for the agent and for uploads.

mod names;
mod pieces;

use std::hash::BuildHasher;

use xxhash_rust::xxh3::Xxh3DefaultBuilder;

pub use self::names::{DESCRIBED_UNITS, Names};
pub use self::pieces::{Joinable, PARTIAL_ID, PARTIAL_MESSAGE, PIECE_WAIT, Piece, Pieces};

/// The field with which Docker and Podman mark the output of a container.
pub const CONTAINER_ID: &str = "CONTAINER_ID_FULL";

/// Identifies the output stream or else the process that wrote an entry. `field` looks up its fields.
pub fn writer<'a>(field: impl Fn(&str) -> Option<&'a str>) -> u32 {
    // One process logs both outputs of a container, and they differ only in their priority.
    let output = field(CONTAINER_ID).map(|container| (container, field("PRIORITY")));

    Xxh3DefaultBuilder.hash_one((field("_STREAM_ID").or_else(|| field("_PID")), output)) as u32
}

/// Looks up the fields of a sample entry, which are separated by spaces.
#[cfg(test)]
fn sample<'a>(fields: &'a str) -> impl Fn(&str) -> Option<&'a str> {
    move |name| fields.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::{sample, writer};

    #[test]
    fn a_writer_is_an_output_stream_or_else_a_process() {
        for (first, second, is_same) in [
            ("_PID=7 PRIORITY=3", "_PID=7 PRIORITY=6", true),
            ("_PID=7", "_PID=8", false),
            ("_PID=7 _STREAM_ID=a", "_PID=8 _STREAM_ID=a", true),
            ("_PID=7 _STREAM_ID=a", "_PID=7 _STREAM_ID=b", false),
            ("_PID=7 CONTAINER_ID_FULL=a", "_PID=7 CONTAINER_ID_FULL=b", false),
            ("_PID=7 CONTAINER_ID_FULL=a PRIORITY=3", "_PID=7 CONTAINER_ID_FULL=a PRIORITY=6", false),
        ] {
            assert_eq!(writer(sample(first)) == writer(sample(second)), is_same, "{first} and {second}");
        }
    }
}
