//! The entries that were added since a store's file was last written, so that adding one costs the same in a store of any size.
//!
//! Each record is a line with a checksum and a list of entries in JSON, and is appended to two files. Entries merge in any order
//! and any number of times, so a reader takes the intact lines of both.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use grapevine_storage::durable;
use xxhash_rust::xxh3::xxh3_64;

use super::{Entry, FILE_BYTES_MAX, Name, decoded};

fn paths<E: Entry>(data_dir: &Path) -> [PathBuf; 2] {
    ["journal", "journal.copy"].map(|suffix| data_dir.join(format!("{}.{suffix}", E::FILE_NAME)))
}

fn checksum(json: &[u8]) -> String {
    format!("{:016x} ", xxh3_64(json))
}

/// Appends entries durably.
pub(super) fn append<E: Entry>(data_dir: &Path, entries: &[(Name, E)]) -> io::Result<()> {
    let json: Vec<u8> = serde_json::to_vec(entries)?;
    // The first line break ends what an interrupted write has left.
    let line: Vec<u8> = [b"\n", checksum(&json).as_bytes(), &json, b"\n"].concat();

    for path in paths::<E>(data_dir) {
        let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
        file.write_all(&line)?;
        file.sync_all()?;
    }
    durable::sync_dir(data_dir)
}

/// Reads the entries. It fails only if neither file can be read.
pub(super) fn read<E: Entry>(data_dir: &Path) -> io::Result<Vec<(Name, E)>> {
    let contents = match paths::<E>(data_dir).map(|path| durable::read(&path, FILE_BYTES_MAX)) {
        [Err(error), Err(_)] => return Err(error),
        contents => contents.map(|content| content.ok().flatten().unwrap_or_default()),
    };

    let record = |line: &[u8]| {
        let (sum, json) = line.split_at_checked(checksum(b"").len())?;
        (sum == checksum(json).as_bytes()).then(|| serde_json::from_slice::<Vec<(Name, E)>>(json).ok())?
    };
    let lines = contents.iter().flat_map(|content| content.split(|byte| *byte == b'\n'));
    Ok(lines.filter_map(record).flatten().map(decoded).collect())
}

/// Deletes the files once the store's own has their entries. One that remains is only merged again.
pub(super) fn remove<E: Entry>(data_dir: &Path) {
    for path in paths::<E>(data_dir) {
        let _ = fs::remove_file(path);
    }
}
