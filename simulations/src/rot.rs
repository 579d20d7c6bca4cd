//! Bit rot: flips bits in a node's files or in its chunk store, and remembers the original contents.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use grapevine_server::node::Node;
use grapevine_storage::pack::area::FOOTER_BYTES;

use crate::disk::Disk;
use crate::random::Random;
use crate::scenario::format::Target;
use crate::store::FaultyStore;
use crate::trace;

/// The size of an LMDB page.
const PAGE_BYTES: usize = 4096;

/// The damage that a run has done so far.
#[derive(Debug)]
pub(crate) struct Rot {
    random: Random,
    /// The pack that the current fault has damaged on another node.
    chosen_pack: Option<String>,
    /// The original contents of damaged packs, by node and key.
    packs: BTreeMap<(usize, String), Bytes>,
    /// The original contents of damaged state files, by node and path in the data directory.
    state_files: BTreeMap<(usize, PathBuf), Vec<u8>>,
}

impl Rot {
    pub(crate) fn new(seed: u64) -> Self {
        Rot {
            random: Random::of_part(seed, "rot"),
            chosen_pack: None,
            packs: BTreeMap::new(),
            state_files: BTreeMap::new(),
        }
    }

    /// Begins a fault. One that names several nodes damages the same pack on each, where they have it.
    pub(crate) fn begin_fault(&mut self) {
        self.chosen_pack = None;
    }

    /// Whether a pack in a chunk store was ever damaged.
    pub(crate) fn has_damaged_packs(&self) -> bool {
        !self.packs.is_empty()
    }

    /// Damages one pack, preferably one of `indexed`. Returns what was done, or none if the store has no pack.
    /// `only_footer` says whether the rest of the chosen pack is spared.
    pub(crate) fn damage_pack(
        &mut self,
        node: usize,
        store: &FaultyStore,
        indexed: &BTreeSet<String>,
        bits: u32,
        only_footer: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let mut packs: Vec<(String, Bytes)> = store.objects().into_iter().collect();
        packs.retain(|(key, bytes)| key.ends_with(".gz") && !bytes.is_empty());
        if packs.iter().any(|(key, _)| indexed.contains(key)) {
            packs.retain(|(key, _)| indexed.contains(key));
        }
        let same = packs.iter().find(|(key, _)| Some(key) == self.chosen_pack.as_ref()).cloned();
        let (key, original) = same.or_else(|| self.choose(packs))?;
        self.chosen_pack = Some(key.clone());
        let mut bytes = original.to_vec();
        let start = if only_footer(&key) { bytes.len().saturating_sub(FOOTER_BYTES) } else { 0 };
        let offsets = Vec::from_iter(
            self.flip(node, &mut bytes[start..], Target::Pack, bits).iter().map(|at| start + at),
        );
        store.overwrite(&key, bytes.into());
        let text = format!("bits flipped in the pack `{key}` at {offsets:?} of {} bytes", original.len());
        self.packs.entry((node, key)).or_insert(original);
        Some(text)
    }

    /// Damages one file in place. Returns what was done, or none if the disk has no file of that kind.
    pub(crate) fn damage_file(
        &mut self,
        node: usize,
        disk: &Disk,
        target: Target,
        bits: u32,
    ) -> io::Result<Option<String>> {
        let has_bytes =
            |file: &PathBuf| fs::metadata(disk.data_dir().join(file)).is_ok_and(|file| file.len() > 0);
        let mut files = disk.files()?;
        files.retain(|file| target_of(file) == Some(target) && has_bytes(file));
        let Some(name) = self.choose(files) else { return Ok(None) };
        let path = disk.data_dir().join(&name);
        let mut bytes = fs::read(&path)?;
        if target == Target::State {
            self.state_files.entry((node, name.clone())).or_insert_with(|| bytes.clone());
        }
        let offsets = self.flip(node, &mut bytes, target, bits);
        let file = OpenOptions::new().write(true).open(&path)?;
        offsets.iter().try_for_each(|at| file.write_all_at(&bytes[*at..=*at], *at as u64))?;
        // A running node verifies an index file again when its timestamp changes. The kernel's timestamps are too coarse to
        // change in every run.
        file.set_modified(UNIX_EPOCH + Duration::from_secs(self.random.below(1 << 30)))?;
        Ok(Some(format!("bits flipped in `{}` at {offsets:?} of {} bytes", name.display(), bytes.len())))
    }

    /// Acts as the operator of a node that did not start: restores each damaged state file that the error names.
    pub(crate) fn restore_named(
        &mut self,
        node: usize,
        disk: &Disk,
        error: &str,
    ) -> io::Result<Vec<PathBuf>> {
        let is_named = |(of, file): &(usize, PathBuf), _: &mut Vec<u8>| {
            *of == node && error.contains(&*file.to_string_lossy())
        };
        let restore = |((_, file), original): ((usize, PathBuf), Vec<u8>)| {
            fs::write(disk.data_dir().join(&file), original).map(|()| file)
        };
        self.state_files.extract_if(.., is_named).map(restore).collect()
    }

    /// Records that a clone has the damaged state files of its original.
    pub(crate) fn copy_state_files(&mut self, original: usize, clone: usize) {
        let of_original = self.state_files.iter().filter(|((node, _), _)| *node == original);
        let copies: Vec<_> =
            of_original.map(|((_, file), bytes)| ((clone, file.clone()), bytes.clone())).collect();
        self.state_files.extend(copies);
    }

    /// A damaged pack that this node still reads from, if there is one. A pack that was compacted no longer counts.
    pub(crate) fn unrepaired(&self, number: usize, node: &Node, store: &FaultyStore) -> Option<String> {
        let mut damaged = self.packs.iter().filter(|((of, _), _)| *of == number).peekable();
        damaged.peek()?;
        let (indexed, objects) = (indexed_packs(node), store.objects());
        let found =
            damaged.find(|((_, key), original)| indexed.contains(key) && objects.get(key) != Some(original));
        found.map(|((_, key), _)| key.clone())
    }

    fn choose<T>(&mut self, mut candidates: Vec<T>) -> Option<T> {
        (!candidates.is_empty())
            .then(|| candidates.swap_remove(self.random.below(candidates.len() as u64) as usize))
    }

    /// Flips one bit in each of up to `bits` distinct bytes, and returns their offsets.
    fn flip(&mut self, node: usize, bytes: &mut [u8], target: Target, bits: u32) -> BTreeSet<usize> {
        let offsets: BTreeSet<usize> = (0..bits).map(|_| self.offset(bytes, target)).collect();
        for at in &offsets {
            bytes[*at] ^= 1 << self.random.below(8);
            trace::event("rot", node, &at.to_le_bytes());
        }
        offsets
    }

    /// A random offset, biased toward the bytes that matter.
    fn offset(&mut self, bytes: &[u8], target: Target) -> usize {
        let at = self.random.below(bytes.len() as u64) as usize;
        match target {
            Target::Index => used_offset(bytes, at),
            // The columns, the directory and the footer are a small part of a pack, at its end.
            Target::Pack | Target::Spool if self.random.permille(300) => bytes.len() - 1 - at / 16,
            _ => at,
        }
    }
}

/// The keys of the packs in a node's index, leaving out days that cannot be read.
pub(crate) fn indexed_packs(node: &Node) -> BTreeSet<String> {
    let days =
        node.index.days().unwrap_or_default().into_iter().filter_map(|day| node.index.day(day).ok()?);
    let packs = days.flat_map(|day| day.read(|snapshot| snapshot.packs()).unwrap_or_default());
    packs.map(|(_, record)| record.object_key).collect()
}

/// The kind of a file, by its path in the data directory. Lock and marker files hold no data.
fn target_of(file: &Path) -> Option<Target> {
    let parts: Vec<&str> = file.iter().filter_map(|part| part.to_str()).collect();
    match parts[..] {
        [.., "lock.mdb" | "lock" | "wal.active" | "running.json"] => None,
        ["wal", name] if name.starts_with("directory-") => None,
        ["wal", ..] => Some(Target::Wal),
        ["packs", ..] => Some(Target::Pack),
        ["spool", ..] => Some(Target::Spool),
        ["index", _, _] => Some(Target::Index),
        ["index", _, _, _] => Some(Target::Sidecar),
        ["index", ..] => None,
        _ => Some(Target::State),
    }
}

/// Moves an offset out of the free space of an LMDB page. The page header has the bounds of that space at bytes 12 and 14.
fn used_offset(bytes: &[u8], at: usize) -> usize {
    let start = at / PAGE_BYTES * PAGE_BYTES;
    let Some(page) = bytes.get(start..start + PAGE_BYTES) else { return at };
    let [lower, upper] = [12, 14].map(|at| usize::from(u16::from_le_bytes([page[at], page[at + 1]])));
    if lower == 0 || lower > upper || upper > PAGE_BYTES {
        return at;
    }
    let within = (at - start) % (PAGE_BYTES - (upper - lower));
    start + if within < lower { within } else { within - lower + upper }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{PAGE_BYTES, Rot, used_offset};
    use crate::disk::Disk;
    use crate::scenario::format::Target;

    #[test]
    fn one_bit_flips_in_a_file_of_the_requested_kind_and_in_no_other() {
        let files = [
            (Target::Wal, "wal/1.wal"),
            (Target::Spool, "spool/fake/2023-11-14/a.gz"),
            (Target::Index, "index/2023-11-14/data.mdb"),
            (Target::Sidecar, "index/2023-11-14/sliced/a"),
            (Target::Pack, "packs/fake/2023-11-14/0000-ffff/a.gz"),
            (Target::State, "cluster/member.json"),
        ];
        for (target, _) in files {
            let dir = tempfile::tempdir().unwrap();
            let (disk, mut rot) = (Disk::create(dir.path(), 0, 1).unwrap(), Rot::new(1));
            assert_eq!(rot.damage_file(0, &disk, target, 1).unwrap(), None);
            for (_, file) in files {
                fs::create_dir_all(disk.data_dir().join(file).parent().unwrap()).unwrap();
                fs::write(disk.data_dir().join(file), [0; 100]).unwrap();
            }
            rot.damage_file(0, &disk, target, 1).unwrap().unwrap();
            let flipped = |file| {
                fs::read(disk.data_dir().join(file)).unwrap().into_iter().map(u8::count_ones).sum::<u32>()
            };
            for (kind, file) in files {
                assert_eq!(flipped(file), u32::from(kind == target), "{target:?}: {file}");
            }
            assert!(rot.restore_named(0, &disk, "`rules.json` is damaged").unwrap().is_empty());
            rot.restore_named(0, &disk, "`data/cluster/member.json` is damaged").unwrap();
            assert_eq!(flipped("cluster/member.json"), 0);
        }
    }

    #[test]
    fn index_damage_avoids_the_free_space_of_a_page() {
        let mut file = vec![0; 2 * PAGE_BYTES];
        file[PAGE_BYTES + 12..PAGE_BYTES + 16].copy_from_slice(&[20, 0, 0, 15]);
        for at in PAGE_BYTES..file.len() {
            let within = used_offset(&file, at) - PAGE_BYTES;
            assert!(within < 20 || (15 * 256..PAGE_BYTES).contains(&within), "{at}");
        }
    }
}
