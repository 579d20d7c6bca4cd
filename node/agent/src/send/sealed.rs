//! A compressed batch from its creation until its delivery, in memory and on disk. The methods may block.
//!
//! The receipts of a batch are normally settled when it is delivered. A batch that is durable can be *detached* earlier. Its
//! receipts are then settled, so that its sources go on without it, and the outbox has the only copy of its lines.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use grapevine_pipeline::receipt::Receipts;

use super::encoding::{Encoding, unpack};
use super::outbox::{Addressing, Manifest, Outbox};
use super::returning::Returning;

/// The lines of a batch that are not delivered yet.
#[derive(Clone, Debug)]
pub(super) struct Contents {
    pub(super) manifest: Manifest,
    pub(super) packed: Bytes,
    /// Unknown for a batch that an earlier release has saved.
    pub(super) addressing: Option<Addressing>,
}

/// Where a send queue saves its batches.
#[derive(Debug, Default)]
pub(super) struct Storage {
    /// Without it, a crash may lose or duplicate lines.
    pub(super) outbox: Option<Outbox>,
    pub(super) returning: Returning,
    /// Whether a failure to save a batch has been logged.
    has_failed: AtomicBool,
}

/// A batch that is ready to be sent.
#[derive(Debug)]
pub(super) struct SealedBatch {
    /// Its place in the order of the queue.
    pub(super) number: u64,
    /// The maximum number of lines in a request. A rate limit may never admit all of them at once.
    pub(super) lines_max: AtomicUsize,
    state: Mutex<State>,
}

/// At least one of `contents` and `file` is set until the batch is finished.
#[derive(Debug, Default)]
struct State {
    contents: Option<Contents>,
    /// The number in the outbox, and the manifest of that file.
    file: Option<(u64, Manifest)>,
    /// Whether the file has the current contents.
    is_saved: bool,
    /// Whether lines that are read again wait for this batch, which was on disk at startup.
    is_awaited: bool,
    receipts: Receipts,
}

impl SealedBatch {
    /// Saves a new batch. If that fails, the batch is still sent, because delaying lines is worse than duplicating them
    /// after a crash.
    pub(super) fn new(number: u64, contents: Contents, receipts: Receipts, storage: &Storage) -> SealedBatch {
        let mut state = State { contents: Some(contents), receipts, ..State::default() };
        state.save(storage);

        SealedBatch { number, lines_max: AtomicUsize::new(usize::MAX), state: Mutex::new(state) }
    }

    /// A batch that was on disk at startup.
    pub(super) fn found(number: u64, file: (u64, Manifest)) -> SealedBatch {
        let state = State { file: Some(file), is_saved: true, is_awaited: true, ..State::default() };

        SealedBatch { number, lines_max: AtomicUsize::new(usize::MAX), state: Mutex::new(state) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no one panics with a batch locked")
    }

    pub(super) fn load(&self, storage: &Storage) -> io::Result<Contents> {
        let state = self.lock();
        match (&state.contents, &state.file, &storage.outbox) {
            (Some(contents), ..) => Ok(contents.clone()),
            (None, Some((file, _)), Some(outbox)) => {
                let (manifest, addressing, packed) = outbox.load_whole(*file)?;
                Ok(Contents { manifest, packed: packed.into(), addressing })
            }
            _ => unreachable!("a batch is in memory or on disk until it is finished"),
        }
    }

    /// The manifest of the file, which says what is lost if the file cannot be read.
    pub(super) fn saved_manifest(&self) -> Manifest {
        self.lock().file.as_ref().map(|(_, manifest)| manifest.clone()).unwrap_or_default()
    }

    /// Changes the lines. Changed lines must be saved before they are sent, or a crash would store both versions.
    pub(super) fn replace(&self, contents: Contents, storage: &Storage) {
        let mut state = self.lock();
        state.contents = Some(contents);
        state.is_saved = false;

        state.save(storage);
    }

    /// Adds later lines durably, if both have the same addressing and fit into `bytes_max`. Returns the new manifest. This
    /// keeps a long wait with one line per second from creating a file for each line.
    pub(super) fn append(&self, later: &Contents, bytes_max: usize, storage: &Storage) -> Option<Manifest> {
        let old = self.load(storage).ok()?;
        let manifest = Manifest {
            entries: old.manifest.entries + later.manifest.entries,
            bytes: old.manifest.bytes + later.manifest.bytes,
            oldest: old.manifest.oldest.min(later.manifest.oldest),
            ..old.manifest.clone()
        };
        if manifest.bytes > bytes_max
            || manifest.tenant != later.manifest.tenant
            || old.addressing != later.addressing
        {
            return None;
        }

        // A stream may appear more than once in a push request.
        let body = [unpack(&old.packed)?, unpack(&later.packed)?].concat();
        let packed = Encoding::of(&later.packed).pack(&body);
        self.replace(
            Contents { manifest: manifest.clone(), packed, addressing: old.addressing.clone() },
            storage,
        );
        if self.detach(storage) {
            return Some(manifest);
        }

        self.replace(old, storage);
        None
    }

    /// Leaves the lines to the outbox alone. Returns false if they cannot be saved.
    pub(super) fn detach(&self, storage: &Storage) -> bool {
        let mut state = self.lock();
        state.save(storage);
        if !state.is_saved {
            return false;
        }

        state.contents = None;
        state.settle(storage);
        true
    }

    /// Records that every line is delivered or counted as lost.
    pub(super) fn finish(&self, storage: &Storage) {
        let mut state = self.lock();
        if let (Some((file, manifest)), Some(outbox)) = (state.file.take(), &storage.outbox)
            && let Err(error) = outbox.arrived(file, &manifest)
        {
            tracing::warn!(%error, "failed to mark a batch as delivered on disk; it may be sent again after a restart");
        }

        state.contents = None;
        state.is_saved = true;
        state.settle(storage);
    }
}

impl State {
    fn save(&mut self, storage: &Storage) {
        let (false, Some(contents), Some(outbox)) = (self.is_saved, &self.contents, &storage.outbox) else {
            return;
        };
        let Contents { manifest, packed, addressing } = contents;

        let saved = match self.file {
            Some(_) if injected::is("sends-unsaved-changes") => return,
            Some((file, _)) => outbox.replace(file, manifest, addressing.as_ref(), packed).map(|()| file),
            None => outbox.add(manifest, addressing.as_ref(), &self.receipts, packed),
        };
        let had_failed = storage.has_failed.swap(saved.is_err(), Ordering::Relaxed);
        match saved {
            Ok(file) => {
                self.file = Some((file, manifest.clone()));
                self.is_saved = true;
            }
            Err(_) if had_failed => {}
            Err(error) => tracing::error!(
                "failed to save a batch next to the positions file: {error:#}; a crash may duplicate lines"
            ),
        }
    }

    fn settle(&mut self, storage: &Storage) {
        std::mem::take(&mut self.receipts).settle();
        if std::mem::take(&mut self.is_awaited) {
            storage.returning.arrived();
        }
    }
}
