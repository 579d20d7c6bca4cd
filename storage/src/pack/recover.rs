//! Recovers the footer of a pack from its directory, which implies all of the footer's numbers.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use memchr::memmem;

use super::area::{AreaKind, Footer, Slice};
use super::directory::Directory;
use super::gzip::MAGIC;

impl Footer {
    /// Finds an intact directory in `end`, the bytes of a pack from the offset `start` on.
    pub fn recover(end: &[u8], start: u64) -> Option<(Footer, Directory)> {
        let slice_at = |at: usize, number: u32| {
            Slice::parse(end.get(at..)?)
                .ok()
                .filter(|slice| slice.kind == AreaKind::Directory && slice.number == number)
        };
        let first = memmem::rfind_iter(end, &MAGIC).find(|at| slice_at(*at, 0).is_some())?;
        let (mut bytes, mut at, mut number) = (Vec::new(), first, 0);
        while let Some(slice) = slice_at(at, number) {
            bytes.extend_from_slice(slice.data);
            (at, number) = (at + slice.member_length, number + 1);
        }
        let directory = Directory::parse(&bytes).ok()?;
        let footer = directory.footer(bytes.len().try_into().ok()?);
        (footer.directory().start == start + first as u64).then_some((footer, directory))
    }

    /// Makes a pack's file end with this footer.
    pub fn rewrite(self, pack: &File) -> io::Result<()> {
        pack.write_all_at(&self.to_bytes(), self.directory().end())?;
        pack.set_len(self.pack_bytes())
    }
}
