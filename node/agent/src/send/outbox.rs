//! Keeps each batch on disk from before it is sent until the saved positions have passed all of its lines.
//!
//! This keeps a crash from losing or duplicating lines, however the stages changed them. A batch that may not have
//! arrived is resent with the same lines, which the server deduplicates. Lines that a source reads again are skipped if
//! a saved batch contains them.
//!
//! A batch file has a header line with a checksum and a [`Manifest`], followed by the request body. After delivery, the
//! file gets the extension `.sent` and keeps only the header.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

use grapevine_pipeline::host_protocol::REPORT_INTERVAL;
use grapevine_pipeline::labels::{Labels, from_selector, to_selector};
use grapevine_pipeline::receipt::Receipts;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::config::Client;
use crate::files::positions::{Positions, create_directory, sync_directory};
use crate::host::losses::Losses;
use crate::run::book::Book;

pub(crate) const WAITING: &str = "batch";
const SENT: &str = "sent";
/// The stem of a file that is about to replace a batch.
const REPLACEMENT: &str = "replacement";

/// An inclusive range of line numbers.
pub type Row = (u64, u64);

/// The metadata of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The tenant, or `None` to send no tenant header.
    pub tenant: Option<String>,
    /// The number of lines.
    pub entries: usize,
    /// The total size of the lines in bytes.
    pub bytes: usize,
    /// The oldest timestamp, in nanoseconds since the Unix epoch.
    pub oldest: i64,
    /// The line numbers in the batch, by origin.
    pub lines: BTreeMap<String, Vec<Row>>,
}

/// What a client's settings added to the lines of a batch. It lets the batch follow a correction of those settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Addressing {
    pub(super) client: String,
    pub(super) tenant: Option<String>,
    labels: Labels,
}

impl Addressing {
    pub(super) fn of(client: &Client) -> Addressing {
        Addressing {
            client: client.name.clone(),
            tenant: client.tenant.clone(),
            labels: client.external_labels.clone(),
        }
    }

    /// Replaces the external labels of `old` in a selector. Returns `None` if the selector stays as it is.
    pub(super) fn relabel(&self, selector: &str, old: &Addressing) -> Option<String> {
        let own = from_selector(selector).filter(|_| self.labels != old.labels)?;
        let mut labels = self.labels.clone();
        labels.extend(own.into_iter().filter(|(name, value)| old.labels.get(name) != Some(value)));

        Some(to_selector(&labels))
    }
}

/// The header line of a batch file, after its checksum.
#[derive(Serialize, Deserialize)]
struct Head {
    manifest: Manifest,
    /// The length of the body. `hash` is its checksum.
    length: u64,
    hash: u64,
    #[serde(default)]
    addressing: Option<Addressing>,
}

/// The batches of one destination.
#[derive(Debug)]
pub struct Outbox {
    directory: PathBuf,
    client: String,
    book: Arc<Book>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    /// The disk space used by undelivered batches.
    bytes: u64,
    /// Delivered batches whose lines may still be read again, with the last line number of each origin.
    sent: BTreeMap<u64, BTreeMap<String, u64>>,
}

/// The batches found on disk at startup.
#[derive(Debug, Default)]
pub struct Found {
    /// Batches that may not have been delivered, in order.
    pub waiting: Vec<(u64, Manifest)>,
    /// The line numbers in all batches, by origin.
    pub lines: BTreeMap<String, Vec<Row>>,
}

fn last_lines(manifest: &Manifest) -> BTreeMap<String, u64> {
    let last = |rows: &Vec<Row>| rows.iter().map(|row| row.1).max().unwrap_or(0);
    manifest.lines.iter().map(|(origin, rows)| (origin.clone(), last(rows))).collect()
}

impl Outbox {
    /// Opens the batch directory of a destination, next to the positions file.
    ///
    /// # Errors
    /// Returns file system errors, as do the methods below.
    pub fn open(client: &str, book: Arc<Book>) -> io::Result<(Outbox, Found)> {
        let directory = directory(book.path(), client);
        create_directory(&directory)?;
        let (mut state, mut found) = (State::default(), Found::default());
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            if path.file_stem().is_some_and(|stem| stem == REPLACEMENT) {
                fs::remove_file(&path)?;
                continue;
            }
            let text =
                |part: Option<&std::ffi::OsStr>| part.and_then(|part| part.to_str()).map(str::to_owned);
            let number = text(path.file_stem()).and_then(|stem| stem.parse::<u64>().ok());
            let (Some(number), Some(ending)) = (number, text(path.extension())) else { continue };
            state.next = state.next.max(number + 1);
            let is_sent = ending == SENT;
            // Spooled bodies can be numerous, so they are verified only when they are sent.
            let manifest = match read(&path, |manifest| !is_sent && !manifest.lines.is_empty()) {
                Ok((head, _)) => head.manifest,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    // After a power failure, this is a batch that was neither sent nor detached.
                    let message =
                        "removed a damaged batch; those of its lines that cannot be read again are lost";
                    tracing::warn!(path = %path.display(), %error, "{message}");
                    fs::remove_file(&path)?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            for (origin, rows) in &manifest.lines {
                found.lines.entry(origin.clone()).or_default().extend(rows);
            }
            match is_sent {
                true => drop(state.sent.insert(number, last_lines(&manifest))),
                false => {
                    state.bytes += size(&path);
                    found.waiting.push((number, manifest));
                }
            }
        }
        found.waiting.sort_unstable_by_key(|(number, _)| *number);
        found.lines.values_mut().for_each(|rows| rows.sort_unstable());
        Ok((Outbox { directory, client: client.to_owned(), book, state: Mutex::new(state) }, found))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no one panics with the outbox locked")
    }

    fn path(&self, number: u64, ending: &str) -> PathBuf {
        self.directory.join(format!("{number:020}.{ending}"))
    }

    fn report_failure(&self, error: &dyn Display) {
        self.book.health().handle_unsaved(error, REPORT_INTERVAL);
    }

    /// Saves the count of the lines that a batch has lost, before they leave the disk.
    fn save_losses(&self) {
        if self.book.health().with_losses(Losses::take_batch_loss)
            && let Err(error) = self.book.save()
        {
            self.report_failure(&error);
        }
    }

    /// Saves a batch and returns its number once it is durable.
    pub fn keep(&self, manifest: &Manifest, receipts: &Receipts, packed: &[u8]) -> anyhow::Result<u64> {
        self.add(manifest, None, receipts, packed)
    }

    /// Like [`Self::keep`], with the batch's addressing.
    pub(super) fn add(
        &self,
        manifest: &Manifest,
        addressing: Option<&Addressing>,
        receipts: &Receipts,
        packed: &[u8],
    ) -> anyhow::Result<u64> {
        // After a restart, a line is recognized by its number in its file, and the file by its saved position. Set the
        // flag before saving, so that a fingerprint change during the save clears it and does not count as saved.
        let origins = receipts.lines().map(|(origin, ..)| &origin.is_written);
        let new: Vec<_> = origins.filter(|is_written| !is_written.swap(true, Ordering::Relaxed)).collect();
        if !new.is_empty() {
            self.book.save().inspect_err(|_| {
                new.iter().for_each(|is_written| is_written.store(false, Ordering::Relaxed))
            })?;
        }
        let number = {
            let mut state = self.lock();
            state.next += 1;
            state.next - 1
        };

        let path = self.path(number, WAITING);
        write(&path, manifest, addressing, packed, || sync_directory(&self.directory))
            .inspect_err(|error| self.report_failure(error))?;
        self.lock().bytes += size(&path);
        Ok(number)
    }

    /// Replaces an undelivered batch atomically.
    pub(super) fn replace(
        &self,
        number: u64,
        manifest: &Manifest,
        addressing: Option<&Addressing>,
        packed: &[u8],
    ) -> anyhow::Result<()> {
        self.save_losses();
        let path = self.path(number, WAITING);
        let temporary = self.directory.join(format!("{REPLACEMENT}.{number}"));
        let old_size = size(&path);
        write(&temporary, manifest, addressing, packed, || fs::rename(&temporary, &path))
            .inspect_err(|error| self.report_failure(error))?;

        let new_size = size(&path);
        {
            let mut state = self.lock();
            state.bytes = (state.bytes + new_size).saturating_sub(old_size);
        }
        Ok(sync_directory(&self.directory)?)
    }

    /// Loads the manifest, the addressing and the body of a batch.
    pub(super) fn load_whole(&self, number: u64) -> io::Result<(Manifest, Option<Addressing>, Vec<u8>)> {
        let (head, packed) = read(&self.path(number, WAITING), |_| true)?;

        Ok((head.manifest, head.addressing, packed))
    }

    /// Loads the body of a batch.
    pub fn load(&self, number: u64) -> io::Result<Vec<u8>> {
        read(&self.path(number, WAITING), |_| true).map(|(_, packed)| packed)
    }

    /// The disk space used by undelivered batches, in bytes.
    pub fn bytes(&self) -> u64 {
        self.lock().bytes
    }

    /// Marks a batch as delivered. If a power failure undoes this, the batch is sent again.
    pub fn arrived(&self, number: u64, manifest: &Manifest) -> io::Result<()> {
        self.save_losses();
        let path = self.path(number, WAITING);
        let size = size(&path);
        {
            let mut state = self.lock();
            state.bytes = state.bytes.saturating_sub(size);
        }
        if manifest.lines.is_empty() {
            return fs::remove_file(path);
        }
        let sent = self.path(number, SENT);
        fs::rename(path, &sent)?;
        self.lock().sent.insert(number, last_lines(manifest));
        // Sync the rename first. A truncated file under its old name would look like a batch that was never sent.
        sync_directory(&self.directory)?;
        let file = File::options().read(true).write(true).open(sent)?;
        let head = BufReader::new(&file).skip_until(b'\n')?;
        file.set_len(head as u64)
    }

    /// Deletes the delivered batches whose lines will not be read again, according to the saved positions.
    pub fn let_go(&self, positions: &Positions) -> io::Result<()> {
        let reached =
            positions.clients.get(&self.client).map(|progress| progress.reached()).unwrap_or_default();
        // An origin that is no longer in the positions is not read again either.
        let is_behind = |lines: &BTreeMap<String, u64>| {
            lines
                .iter()
                .all(|(origin, last)| reached.get(origin.as_str()).is_none_or(|reached| last <= reached))
        };
        let gone: Vec<u64> = {
            let mut state = self.lock();
            state.sent.extract_if(.., |_, lines| is_behind(lines)).map(|(number, _)| number).collect()
        };
        gone.into_iter().try_for_each(|number| fs::remove_file(self.path(number, SENT)))
    }
}

/// The directory of the outbox with this name.
pub(crate) fn directory(positions: &Path, name: &str) -> PathBuf {
    let mut directory = positions.as_os_str().to_owned();
    directory.push(format!(".unsent/{:016x}", xxh3_64(name.as_bytes())));

    directory.into()
}

/// Whether the directory of an outbox has undelivered batches.
pub(crate) fn has_batches(directory: &Path) -> bool {
    let mut files = fs::read_dir(directory).into_iter().flatten().flatten();

    files.any(|file| file.path().extension().is_some_and(|extension| extension == WAITING))
}

/// Writes and syncs a batch file, and then calls `commit`. The file is removed if either fails.
fn write(
    path: &Path,
    manifest: &Manifest,
    addressing: Option<&Addressing>,
    packed: &[u8],
    commit: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let head = serde_json::to_string(&Head {
        manifest: manifest.clone(),
        length: packed.len() as u64,
        hash: xxh3_64(packed),
        addressing: addressing.cloned(),
    })?;
    let write = || {
        let mut file = File::create(path)?;
        file.write_all(format!("{:016x} {head}\n", xxh3_64(head.as_bytes())).as_bytes())?;
        file.write_all(packed)?;
        file.sync_all()?;
        commit()
    };

    // There may be no file to remove.
    write().inspect_err(|_| drop(fs::remove_file(path)))
}

/// The disk space that a file uses, rounded up to whole blocks.
fn size(path: &Path) -> u64 {
    const BLOCK: u64 = 4096;
    fs::metadata(path).map_or(0, |file| file.len().next_multiple_of(BLOCK))
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a batch on disk is damaged: {what}"))
}

/// Reads a batch file. The body is read only if `wants_all` returns true.
fn read(path: &Path, wants_all: impl FnOnce(&Manifest) -> bool) -> io::Result<(Head, Vec<u8>)> {
    let mut file = BufReader::new(File::open(path)?);
    let mut line = Vec::new();
    file.read_until(b'\n', &mut line)?;
    let line = std::str::from_utf8(&line).ok().and_then(|line| line.strip_suffix('\n'));
    let (sum, head) = line.and_then(|line| line.split_once(' ')).ok_or_else(|| damaged("invalid header"))?;
    if sum != format!("{:016x}", xxh3_64(head.as_bytes())) {
        return Err(damaged("header checksum mismatch"));
    }
    let head: Head = serde_json::from_str(head).map_err(|error| damaged(&error.to_string()))?;
    let mut packed = Vec::new();
    if wants_all(&head.manifest) {
        file.take(head.length).read_to_end(&mut packed)?;
        if packed.len() as u64 != head.length || xxh3_64(&packed) != head.hash {
            return Err(damaged("body length or checksum mismatch"));
        }
    }
    Ok((head, packed))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use grapevine_pipeline::receipt::{Ledger, Origin, Receipts};
    use tempfile::TempDir;

    use super::{Found, Manifest, Outbox};
    use crate::run::book::{Book, Cursor};

    fn open(dir: &TempDir) -> (Outbox, Found, Arc<Book>) {
        let book = Arc::new(Book::open(dir.path().join("positions.yaml"), false).unwrap());
        let (outbox, found) = Outbox::open("store", book.clone()).unwrap();
        (outbox, found, book)
    }

    fn manifest(lines: &[(u64, u64)]) -> Manifest {
        Manifest {
            entries: 1,
            lines: [("cursor-x".to_owned(), lines.to_vec())].into(),
            ..Manifest::default()
        }
    }

    #[test]
    fn what_waits_is_counted_by_the_blocks_it_takes() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, ..) = open(&dir);
        let numbers = [1, 5000]
            .map(|length| outbox.keep(&Manifest::default(), &Receipts::default(), &vec![0; length]).unwrap());
        assert_eq!((outbox.bytes(), open(&dir).0.bytes()), (3 * 4096, 3 * 4096));
        numbers.into_iter().for_each(|number| outbox.arrived(number, &Manifest::default()).unwrap());
        assert_eq!((outbox.bytes(), open(&dir).0.bytes()), (0, 0));
    }

    #[test]
    fn what_is_kept_is_there_after_a_restart_until_it_has_arrived_and_positions_are_behind_it() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, _, book) = open(&dir);
        let cursor = Arc::new(Cursor::new("cursor-x".into(), None, str::to_owned));
        book.add("store", cursor.clone());
        let (first, second) = (manifest(&[(1, 2)]), manifest(&[(3, 4), (6, 6)]));
        let stretch = cursor.open("six".into(), 6);
        let numbers = [&first, &second].map(|each| outbox.keep(each, &stretch, b"lines").unwrap());
        outbox.arrived(numbers[0], &first).unwrap();

        let (outbox, found, _) = open(&dir);
        assert_eq!(found.waiting, [(numbers[1], second.clone())]);
        assert_eq!(found.lines["cursor-x"], [(1, 2), (3, 4), (6, 6)]);
        assert_eq!(outbox.load(numbers[1]).unwrap(), b"lines");
        outbox.arrived(numbers[1], &second).unwrap();
        outbox.let_go(&book.save().unwrap()).unwrap();
        assert_eq!(open(&dir).1.lines["cursor-x"].len(), 3, "its position is before them");
        stretch.settle();
        outbox.let_go(&book.save().unwrap()).unwrap();
        assert!(open(&dir).1.lines.is_empty());
    }

    #[test]
    fn a_batch_that_was_not_written_to_its_end_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, ..) = open(&dir);
        let number = outbox.keep(&manifest(&[(1, 1)]), &Receipts::default(), b"lines").unwrap();
        let path = outbox.path(number, super::WAITING);
        let whole = fs::read(&path).unwrap();
        for length in 0..whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            let (_, found, _) = open(&dir);
            assert!(found.waiting.is_empty() && found.lines.is_empty() && !path.exists(), "{length}");
        }
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            fs::write(&path, changed).unwrap();
            assert!(open(&dir).1.waiting.is_empty(), "{at}");
        }
    }

    #[test]
    fn positions_know_a_source_before_a_batch_names_it() {
        let dir = tempfile::tempdir().unwrap();
        let (outbox, _, book) = open(&dir);
        let mut ledger = Ledger::new(Origin::new("a/1".into()));
        let stretch = ledger.open(1);
        fs::remove_file(book.path()).unwrap_or_default();
        outbox.keep(&manifest(&[]), &stretch.line(1), b"").unwrap();
        assert!(book.path().exists());
    }
}
