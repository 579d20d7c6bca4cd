//! Tells whether a configuration is still as `agent join` wrote it. Its last line then has a checksum of the rest.

use xxhash_rust::xxh3::xxh3_64;

const CHECKSUM: &str = "# Checksum: ";

pub fn with_checksum(text: &str) -> String {
    format!("{text}{CHECKSUM}{:016x}\n", xxh3_64(text.as_bytes()))
}

pub fn is_generated(text: &str) -> bool {
    text.rsplit_once(CHECKSUM).is_some_and(|(content, _)| with_checksum(content) == text)
}

/// Splits a generated configuration into its settings and its jobs, which every release has written last.
pub fn split(text: &str) -> Option<(&str, &str)> {
    text.split_once("\nscrape_configs:\n").filter(|_| is_generated(text))
}
