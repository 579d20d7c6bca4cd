//! The disks and shares of a site: what is stored there, how full they are, and the files of other programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use futures_util::FutureExt;
use grapevine_base::runtime::exec::lock;
use grapevine_storage::index::Day;

use super::faults::ADAPTATION;
use super::{Site, note};
use crate::any_site::census::{Census, Copies, LineId, Place, Uploads, hash_of, lines_in_wal};
use crate::any_site::model::{DAY, Loss, Wals};
use crate::any_site::plan::{DiskLimit, NODES_MAX};
use crate::any_site::process::{share_of, share_url};
use crate::disk::DISK_BYTES;
use crate::invariant::Invariant::{Amplification, ForeignFiles, NoSurplusCopies};
use crate::store::FaultyStore;

/// How often the cold store is examined.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// How often a line in the cold store may be rewritten without a reason.
const COLD_REWRITES_MAX: usize = 2;
/// What a rate limit may count for a file besides its bytes.
const FILE_OVERHEAD_BYTES: u64 = 64 << 10;
/// How much of a limit copies may fill.
const COPIES_PERCENT_MAX: u64 = 95;
const FOREIGN_TEXT: &[u8] = b"Grapevine did not write this.\n";

#[derive(Debug, Default)]
pub(super) struct Storage {
    pub(super) shares: Vec<FaultyStore>,
    /// The previous stores of which no node may have a record.
    pub(super) unknown_shares: BTreeSet<Place>,
    census: Census,
    uploads: Uploads,
    /// The number of changes of each place when it was last read.
    versions: BTreeMap<Place, u64>,
    next_watch: Duration,
    /// The bytes at which each disk reaches its limit, if it is near one.
    pub(super) limits: BTreeMap<usize, u64>,
    /// For each of those disks, its number of changes and the bytes of its deleted open packs at that time.
    deleted_open: BTreeMap<usize, (u64, u64)>,
    /// When a disk was last too full for pushes.
    full_at: Option<Duration>,
    /// The bytes on each disk when the site was last healthy, and the first line that was pushed since.
    settled_bytes: BTreeMap<usize, u64>,
    first_new_line: LineId,
    /// Where the lines were stored at that time.
    settled_copies: Copies,
    /// The hosts whose WALs have been damaged since then.
    pub(super) damaged_wals: BTreeSet<usize>,
    /// Whether the operator has made data move since then.
    pub(super) has_moved: bool,
    /// Whether the operator has ever changed which lines belong on which disk.
    pub(super) has_new_shares: bool,
    /// Whether `doctor` has reported since then that copies wait for room.
    pub(super) has_waiting_copies: bool,
    /// The lines that are only in the cold store, and have no reason to leave it.
    pub(super) cold_lines: BTreeSet<LineId>,
    /// The files in the cold store that have held each line.
    cold_writes: BTreeMap<LineId, BTreeSet<String>>,
    /// When each line was first seen in the cold store.
    cold_since: BTreeMap<LineId, Duration>,
    /// When each pack was first seen anywhere, by its hash.
    created_at: BTreeMap<String, Duration>,
    foreign_files: Vec<(Place, String)>,
}

impl Storage {
    pub(super) fn was_full_since(&self, time: Duration) -> bool {
        self.full_at.is_some_and(|at| time < at + ADAPTATION)
    }

    /// See [`Census::may_be_superseded`].
    pub(super) fn may_be_superseded(&self, line: LineId, reachable: &BTreeSet<Place>) -> bool {
        self.census.may_be_superseded(line, reachable, &self.uploads)
    }

    /// Records that the operator has given the nodes a reason to rewrite cold days.
    pub(super) fn allow_rewrites(&mut self) {
        self.cold_lines.clear();
        self.cold_writes.clear();
        self.cold_since.clear();
    }
}

impl Site {
    /// Creates an empty share that all hosts mount, and returns its address.
    pub(super) fn add_share(&mut self) -> String {
        let number = self.storage.shares.len();
        let share = FaultyStore::new(self.seed);
        if self.layout.lost_and_found {
            share.add_unreadable_folder("lost+found");
        }

        for (at, host) in self.hosts.iter().enumerate() {
            lock(&host.process.mounts).push(share.another_way(self.seed, &format!("share {number} on {at}")));
        }
        self.storage.shares.push(share);
        share_url(number)
    }

    pub(super) fn cold_share(&self) -> Option<Place> {
        self.settings.get("cold.store").and_then(|url| share_of(url)).map(Place::Share)
    }

    pub(super) fn take_census(&mut self) -> &Census {
        let Storage { census, versions, shares, uploads, .. } = &mut self.storage;
        let mut has_changed = |place: Place, version: u64| versions.insert(place, version) != Some(version);

        for host in 0..NODES_MAX {
            let disk = self.cluster.disk(host);
            if !self.hosts[host].is_member {
                census.0.remove(&Place::Disk(host));
            } else if has_changed(Place::Disk(host), disk.name_changes()) {
                census.read_disk(host, &disk.data_dir());
            }
        }
        for (number, share) in shares.iter().enumerate() {
            let place = Place::Share(number);
            if has_changed(place, share.changes()) {
                census.read_share(number, share);
                uploads.extend(census.0[&place].keys().map(|name| (place, hash_of(name).to_owned())));
            }
        }
        census
    }

    /// Runs a fault that destroys files and the WALs of `wals` nodes, and tells the model which copies it took.
    pub(super) fn destroy(
        &mut self,
        wals: usize,
        loss: Loss,
        fault: &mut dyn FnMut(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.check_foreign_files();
        let before = self.take_census().copies();
        let in_wals = self.copies_in_wals();
        let replicas = self.replicas();

        fault(self)?;

        self.storage.census = Census::default();
        self.storage.versions.clear();
        self.storage.foreign_files =
            self.storage.foreign_files.iter().filter(|file| self.is_intact(file)).cloned().collect();
        self.storage.has_moved = true;
        self.changed_at = self.now();

        let after = self.take_census().copies();
        let wals = Wals { destroyed: wals, before: in_wals, after: self.copies_in_wals() };
        self.model.destroy(&before, &after, &wals, replicas, loss);
        Ok(())
    }

    /// The intact WALs that have each line.
    fn copies_in_wals(&self) -> Copies {
        let mut copies = Copies::new();

        for host in self.members().into_iter().filter(|host| !self.storage.damaged_wals.contains(host)) {
            for line in lines_in_wal(&self.cluster.disk(host).data_dir()) {
                copies.entry(line).or_default().push(Place::Disk(host));
            }
        }
        copies
    }

    /// Damages a gzip file on a host's disk or on a share.
    pub(super) fn damage_stored_file(&mut self, host: usize) -> Result<()> {
        let is_near = |place: Place| place == Place::Disk(host) || matches!(place, Place::Share(_));
        let files =
            self.storage.census.files().filter(|(place, _, file)| is_near(*place) && !file.lines.is_empty());
        let files: Vec<(Place, &String)> = files.map(|(place, name, _)| (place, name)).collect();
        if files.is_empty() {
            return Ok(());
        }

        // The first byte makes the whole file unreadable for `zgrep`, whichever part the other one hits.
        let (place, name) = self.random.pick(&files);
        let mut bytes = self.read(place, name).expect("the census has just found the file");
        let at = self.random.within(1..=bytes.len() as u64 - 1) as usize;
        bytes[0] ^= 1;
        bytes[at] ^= 1;

        note(None, &format!("bits flip in `{name}` in {place:?}"));
        self.write(place, name, &bytes)
    }

    fn path(&self, host: usize, name: &str) -> PathBuf {
        self.cluster.disk(host).data_dir().join(name)
    }

    fn read(&self, place: Place, name: &str) -> Option<Vec<u8>> {
        match place {
            Place::Disk(host) => fs::read(self.path(host, name)).ok(),
            Place::Share(share) => self.storage.shares[share].objects().get(name).map(|bytes| bytes.to_vec()),
        }
    }

    fn write(&self, place: Place, name: &str, bytes: &[u8]) -> Result<()> {
        match place {
            Place::Disk(host) => {
                let path = self.path(host, name);
                path.parent().map_or(Ok(()), fs::create_dir_all)?;
                fs::write(path, bytes)?;
            }
            Place::Share(share) => self.storage.shares[share].overwrite(name, bytes.to_vec().into()),
        }
        Ok(())
    }

    /// Puts files into every store, in folders that are named by date as those of Grapevine are.
    pub(super) fn plant_foreign_files(&mut self) -> Result<()> {
        if !self.layout.foreign_files {
            return Ok(());
        }

        let day = Day::of(self.model.lines[0].time);
        let names = [
            "README".to_owned(),
            format!("firewall/{day}/messages.1.gz"),
            format!("dumps/{day}/pg/shop.sql"),
        ];
        let disks = self
            .members()
            .into_iter()
            .filter(|_| !self.layout.shared_store)
            .map(|host| (Place::Disk(host), "packs/"));
        let shares = (0..self.storage.shares.len()).map(|share| (Place::Share(share), ""));

        for (place, root) in Vec::from_iter(disks.chain(shares)) {
            for name in names.iter().map(|name| format!("{root}{name}")) {
                self.write(place, &name, FOREIGN_TEXT)?;
                self.storage.foreign_files.push((place, name));
            }
        }
        Ok(())
    }

    fn is_intact(&self, (place, name): &(Place, String)) -> bool {
        self.read(*place, name).is_some_and(|bytes| bytes == FOREIGN_TEXT)
    }

    pub(super) fn check_foreign_files(&mut self) {
        if let Some((place, name)) = self.storage.foreign_files.iter().find(|file| !self.is_intact(file)) {
            self.violate(ForeignFiles, &format!("`{name}` in {place:?} was deleted or changed"));
        }
    }

    /// Remembers the stored data of a healthy site.
    pub(super) fn record_settled_storage(&mut self) {
        let copies = self.take_census().copies();
        self.model.settle(&copies);

        let cold = self.cold_share();
        let members = self.members();
        let storage = &mut self.storage;
        storage.settled_bytes =
            members.into_iter().map(|host| (host, storage.census.bytes_since(host, 0))).collect();
        storage.first_new_line = self.model.lines.len();
        storage.has_moved = false;
        storage.damaged_wals.clear();

        if self.model.lines.len() == self.model.old_lines {
            let only_cold =
                copies.iter().filter(|(_, places)| places.iter().all(|place| Some(*place) == cold));
            storage.cold_lines = only_cold.map(|(line, _)| *line).collect();
        }
        storage.settled_copies = copies;
    }

    /// Checks that no node has taken over the lines of one that is late by less than `cluster.forget_after`.
    pub(super) fn check_no_takeover(&mut self) {
        let has_reason = self.storage.has_moved || self.storage.has_new_shares || self.forgotten_at.is_some();
        if has_reason || !self.storage.shares.is_empty() {
            return;
        }

        let copies = self.take_census().copies();
        let moved = self.storage.settled_copies.range(..self.model.old_lines).find_map(|(line, before)| {
            Some((*line, *copies.get(line)?.iter().find(|place| !before.contains(place))?))
        });

        if let Some((line, place)) = moved {
            self.violate(
                NoSurplusCopies,
                &format!("line {line} was copied to {place:?} although no node was forgotten"),
            );
        }
    }

    /// Sets the limit of each disk a little above what it holds. Nodes that join later have large disks.
    pub(super) fn limit_disks(&mut self) -> Result<()> {
        let fullest = self.storage.settled_bytes.values().copied().max().unwrap_or_default();
        for (host, bytes) in self.storage.settled_bytes.clone() {
            self.limit_disk(host, bytes.max(fullest / 2) * (100 + self.layout.room_percent) / 100)?;
        }
        Ok(())
    }

    fn limit_disk(&mut self, host: usize, limit: u64) -> Result<()> {
        let disk = &self.hosts[host].config.disk;
        let (key, value) = match self.layout.disk_limit {
            _ if limit == 0 => return Ok(()),
            DiskLimit::None => return Ok(()),
            DiskLimit::SizeMax => ("disk.size_max", limit),
            DiskLimit::RetentionPercent if disk.retention_percent == 0 => ("disk.retention_percent", 70),
            DiskLimit::RetentionPercent => ("disk.retention_percent", disk.retention_percent.into()),
            DiskLimit::RefusePercent => ("disk.refuse_percent", disk.refuse_percent.into()),
        };
        if self.layout.disk_limit != DiskLimit::SizeMax {
            lock(&self.hosts[host].process.usage).1 = limit * 100 / value;
        }

        self.storage.limits.insert(host, limit);
        self.hosts[host].settings.insert(key.to_owned(), value.to_string());
        let reload = self.hosts[host].process.clone().reload(self.load_config(host)?);
        self.response(self.call(host, reload.boxed_local()))?.map(drop)
    }

    /// Gives a stopped node a large disk, as a restore advises, if its share has outgrown its limit since a loss.
    pub(super) fn enlarge_overfull_disk(&mut self, host: usize) {
        let used = self.take_census().bytes_since(host, 0);
        let is_overfull = self.storage.limits.get(&host).is_some_and(|limit| used > *limit);

        if is_overfull && self.storage.has_new_shares && self.model.may_warn() {
            note(Some(host), "the operator makes room for the restored days");
            self.enlarge_disk(host);
        }
    }

    /// Enlarges the disks that are too full for a delete request to rewrite packs.
    pub(super) fn enlarge_read_only_disks(&mut self) {
        for host in self.members() {
            let (used, total) = *lock(&self.hosts[host].process.usage);

            if used * 100 >= total * u64::from(self.hosts[host].config.disk.read_only_percent) {
                note(Some(host), "the operator makes room for a delete request");
                self.enlarge_disk(host);
            }
        }
    }

    fn enlarge_disk(&mut self, host: usize) {
        self.storage.limits.remove(&host);
        self.hosts[host].settings.remove("disk.size_max");
        *lock(&self.hosts[host].process.usage) = (0, DISK_BYTES);
    }

    /// How long it takes to copy the data of the fullest place twice.
    pub(super) fn transfer_time(&self) -> Duration {
        let places = self.storage.census.0.values();
        let bytes = places
            .map(|files| files.values().map(|file| file.bytes + FILE_OVERHEAD_BYTES).sum::<u64>())
            .max();
        let rate =
            self.configs().map(|config| config.cluster.transfer_rate_max.0).filter(|rate| *rate > 0).min();

        Duration::from_secs(2 * bytes.unwrap_or_default() / rate.unwrap_or(u64::MAX))
    }

    /// The files that have a line.
    pub(super) fn files_with(&self, line: LineId) -> Vec<(Place, &String)> {
        let files = self.storage.census.files().filter(|(_, _, file)| file.lines.contains(&line));
        files.map(|(place, name, _)| (place, name)).collect()
    }

    pub(super) fn has_damaged_file(&mut self) -> bool {
        self.take_census()
            .files()
            .any(|(_, _, file)| file.lines.is_empty() && file.bytes != FOREIGN_TEXT.len() as u64)
    }

    /// The time before which all nodes' settings let lines expire.
    pub(super) fn retention_limit(&self) -> i64 {
        let periods = self.configs().map(|config| config.limits.retention_period);
        periods
            .map(|period| if period.is_zero() { 0 } else { self.wall_time() - period.nanos() })
            .min()
            .unwrap_or(0)
    }

    pub(super) fn watch_storage(&mut self) {
        self.model.expired_before = self.model.expired_before.max(self.retention_limit());

        self.measure_large_disks();
        if !self.storage.limits.is_empty() {
            self.take_census();
            self.storage.limits.clone().into_iter().for_each(|(host, limit)| self.measure_disk(host, limit));
        }
        if let Some(cold) = self.cold_share().filter(|_| self.now() >= self.storage.next_watch) {
            self.storage.next_watch = self.now() + WATCH_INTERVAL;
            self.take_census();
            self.watch_cold_store(cold);
        }
    }

    fn measure_disk(&mut self, host: usize, limit: u64) {
        // A pack can become a deleted open file only when a name changes.
        let version = self.cluster.disk(host).name_changes();
        let open = match self.storage.deleted_open.get(&host) {
            Some((at, 0)) if *at == version => 0,
            _ => self.deleted_open_bytes(host),
        };
        self.storage.deleted_open.insert(host, (version, open));
        let foreign = self.foreign_bytes(host);

        let storage = &self.storage;
        let used = storage.census.bytes_since(host, 0);
        let settled = storage.settled_bytes.get(&host);
        // The copies of a larger share may fill a disk up to the headroom.
        let copies =
            if storage.has_new_shares && used >= limit { limit * COPIES_PERCENT_MAX / 100 } else { 0 };
        let needed = settled.map_or(0, |bytes| copies.max(*bytes))
            + storage.census.bytes_since(host, storage.first_new_line);

        let mut usage = lock(&self.hosts[host].process.usage);
        usage.0 = (used + open + foreign).min(usage.1);
        if usage.0 * 100 >= usage.1 * u64::from(self.config().disk.refuse_percent) {
            self.storage.full_at = Some(self.now());
        }

        // Copies of old lines are no reason to evict, and neither is anything else while there is a cold store.
        if needed >= limit
            && self.layout.disk_limit != DiskLimit::RefusePercent
            && self.cold_share().is_none()
        {
            self.model.evictable_before = self.wall_time() / DAY * DAY;
            self.model.damage.has_all_days = true;
        }
    }

    fn watch_cold_store(&mut self, cold: Place) {
        let now = self.now();
        let Storage { census, cold_lines, cold_writes, cold_since, created_at, .. } = &mut self.storage;
        let mut download = None;

        for (place, name, file) in census.files() {
            let hash = hash_of(name);
            created_at.entry(hash.to_owned()).or_insert(now);

            if place == cold {
                for line in file.lines.iter().filter(|line| **line < self.model.old_lines) {
                    cold_writes.entry(*line).or_default().insert(name.clone());
                    cold_since.entry(*line).or_insert(now);
                }
            } else if file.lines.iter().any(|line| cold_lines.contains(line)) {
                // A file with another name is the result of a compaction.
                let is_copy = cold_writes.values().flatten().any(|cold| cold.ends_with(hash));
                let is_old = cold_writes.get(&file.lines[0]).is_some_and(|names| names.len() == 1);
                download = download
                    .or((is_copy && is_old)
                        .then(|| format!("the cold file `{name}` was copied to {place:?}")));
            }
        }

        // After a fault, replicas can have a line in different packs. Moving those rewrites nothing.
        let rewrite = cold_writes.iter().find_map(|(line, names)| {
            let count = names.iter().filter(|name| created_at[hash_of(name)] > cold_since[line]).count();
            (count > COLD_REWRITES_MAX)
                .then(|| format!("line {line} was rewritten {count} times in the cold store: {names:?}"))
        });
        download.iter().for_each(|description| self.violate(NoSurplusCopies, description));
        rewrite.iter().for_each(|description| self.violate(Amplification, description));
    }
}
