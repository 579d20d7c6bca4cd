//! The token ranges whose packs a node had at its last complete pack sync, and has not released since.
//!
//! They are recorded only in clusters that divide the packs among the nodes' own disks.

use std::io;
use std::path::Path;

use grapevine_base::state_file::StateFile;

use crate::token_ranges::TokenRangeSet;

const FILE: StateFile<Vec<(u64, u64)>> = StateFile::json("cluster/ranges.json", 4 << 20);

/// Reads the ranges. They are empty if the file is missing or damaged, which only makes the node sync like a new one.
pub fn read(data_dir: &Path) -> TokenRangeSet {
    TokenRangeSet::of_arcs(&FILE.read_blocking(data_dir).ok().flatten().unwrap_or_default())
}

/// Replaces the ranges durably.
pub fn write(data_dir: &Path, ranges: &TokenRangeSet) -> io::Result<()> {
    FILE.write_blocking(data_dir, &ranges.arcs())
}

/// Reads the ranges at a start. Those of a node without tokens are from an earlier membership, and are cleared.
pub(crate) fn load(data_dir: &Path, has_tokens: bool) -> io::Result<TokenRangeSet> {
    if !has_tokens && !read(data_dir).is_empty() {
        write(data_dir, &TokenRangeSet::of([]))?;
    }
    Ok(read(data_dir))
}
