//! Counts on how many disks each line is, by reading the packs as plain gzip. It does not consult the nodes' indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::PathBuf;

use flate2::read::MultiGzDecoder;
use xxhash_rust::xxh3::xxh3_64;

use crate::invariant::Invariant::{DurableCopies, NoSurplusCopies, Replication};
use crate::member::Nodes;
use crate::store::FaultyStore;

/// The hash of a line.
type Line = u64;

/// How many times the text of its distinct lines the disks may hold. A push that a client repeats can be stored twice
/// until its day is over.
const DUPLICATES_MAX: f64 = 1.1;

/// The packs on the nodes' own disks.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The lines of each pack that was ever seen, by key.
    packs: BTreeMap<String, Vec<Line>>,
    /// The keys in each chunk store at the last look.
    stored: Vec<BTreeSet<String>>,
    spools: BTreeMap<usize, PathBuf>,
}

impl Copies {
    /// Reports a node that has deleted its last copy of a line that fewer than `replicas` other disks have.
    pub(crate) fn look(&mut self, stores: &[FaultyStore], nodes: &Nodes, replicas: usize) -> Option<String> {
        self.spools
            .extend(nodes.all().into_iter().map(|(number, node)| (number, node.env.data_dir.join("spool"))));
        let stored = stores.iter().map(|store| self.read(store.objects())).collect();
        let before = std::mem::replace(&mut self.stored, stored);
        if before.iter().zip(&self.stored).all(|(before, now)| before.is_subset(now)) {
            return None;
        }
        let disks: Vec<BTreeSet<Line>> =
            (0..stores.len()).map(|node| self.lines_on(node).into_iter().collect()).collect();
        before.iter().enumerate().find_map(|(node, before)| {
            before.difference(&self.stored[node]).find_map(|key| {
                let released = self.packs[key].iter().filter(|line| !disks[node].contains(line));
                let left =
                    released.map(|line| disks.iter().filter(|disk| disk.contains(line)).count()).min()?;
                (left < replicas).then(|| {
                    format!(
                        "{DurableCopies} node {node} deleted `{key}`, and only {left} disks have its lines"
                    )
                })
            })
        })
    }

    /// Reports lines that these nodes do not store exactly `replicas` times.
    pub(crate) fn misplaced(&mut self, members: &[usize], replicas: usize) -> Option<String> {
        let (mut holders, mut stored) = (BTreeMap::<Line, BTreeSet<usize>>::new(), 0);
        for node in members {
            for line in self.lines_on(*node) {
                holders.entry(line).or_default().insert(*node);
                stored += 1;
            }
        }
        let replicas = replicas.min(members.len());
        if let Some((line, nodes)) = holders.iter().find(|(_, nodes)| nodes.len() != replicas) {
            let invariant = if nodes.len() < replicas { Replication } else { NoSurplusCopies };
            let keys = nodes
                .iter()
                .flat_map(|node| &self.stored[*node])
                .filter(|key| self.packs[*key].contains(line));
            return Some(format!(
                "{invariant} a line is on the nodes {nodes:?}, in {:?}",
                Vec::from_iter(keys)
            ));
        }
        let copies = f64::from(stored) / holders.len().max(1) as f64;
        (copies > replicas as f64 * DUPLICATES_MAX)
            .then(|| format!("{NoSurplusCopies} the disks hold {copies:.2} copies"))
    }

    /// The lines in a node's chunk store and spool.
    fn lines_on(&mut self, node: usize) -> Vec<Line> {
        let files = self.spools.get(&node).into_iter().flat_map(std::fs::read_dir).flatten().flatten();
        let files: Vec<_> = files
            .filter_map(|file| {
                Some((file.file_name().to_str()?.replace('@', "/"), std::fs::read(file.path()).ok()?))
            })
            .collect();
        let spooled = self.read(files);
        spooled.union(&self.stored[node]).flat_map(|key| &self.packs[key]).copied().collect()
    }

    /// Returns the keys of the readable packs among these files, and remembers their lines.
    fn read(&mut self, files: impl IntoIterator<Item = (String, impl AsRef<[u8]>)>) -> BTreeSet<String> {
        let readable =
            files.into_iter().filter(|(key, _)| key.ends_with(".gz")).filter_map(|(key, bytes)| {
                if !self.packs.contains_key(&key) {
                    let mut text = Vec::new();
                    MultiGzDecoder::new(bytes.as_ref()).read_to_end(&mut text).ok()?;
                    self.packs.insert(
                        key.clone(),
                        text.split_inclusive(|byte| *byte == b'\n').map(xxh3_64).collect(),
                    );
                }
                Some(key)
            });
        readable.collect()
    }
}
