//! Small state files that cannot be rebuilt from packs: each has a checksum and a second copy.
//!
//! The checksum is the file's last line: the 128 bits of the content's XXH3 hash, written as spaces and tabs. JSON parsers
//! and releases without checksums ignore that line, and a file that such a release rewrites has none, so it is not
//! mistaken for a damaged one. The copy is `NAME.copy`. A missing file means that there is no state, whatever the copy
//! holds: that is how an operator discards it.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{fs, io};

use grapevine_storage::durable;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::OwnedMutexGuard;
use xxhash_rust::xxh3::xxh3_128;

use crate::runtime::env::Env;
use crate::runtime::exec::{Lane, lock};

/// Length of the checksum line, with the line breaks before and after it.
const TRAILER_BYTES: usize = 130;

/// Why a state file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// Neither the file nor its copy could be read.
    #[error(transparent)]
    Io(io::Error),
    /// The content is damaged or invalid, and there is no usable copy.
    #[error("{0:#}")]
    Invalid(anyhow::Error),
}

/// The declaration of a state file that holds a `T`.
#[derive(Debug)]
pub struct StateFile<T> {
    /// The path within the data directory.
    pub name: &'static str,
    /// A larger file is rejected.
    pub bytes_max: u64,
    pub decode: fn(&[u8]) -> anyhow::Result<T>,
    pub encode: fn(&T) -> io::Result<Vec<u8>>,
}

impl<T> Clone for StateFile<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for StateFile<T> {}

impl<T: Serialize + DeserializeOwned> StateFile<T> {
    /// Declares a file in JSON.
    pub const fn json(name: &'static str, bytes_max: u64) -> Self {
        StateFile {
            name,
            bytes_max,
            decode: |text| Ok(serde_json::from_slice(text)?),
            encode: |value| Ok(serde_json::to_vec(value)?),
        }
    }
}

impl<T: Send + 'static> StateFile<T> {
    /// See [`read`].
    pub fn read_blocking(self, data_dir: &Path) -> Result<Option<T>, StateError> {
        read(&data_dir.join(self.name), self.bytes_max, self.decode)
    }

    /// See [`load`].
    pub fn load_blocking(self, data_dir: &Path) -> Result<Option<T>, StateError> {
        load(&data_dir.join(self.name), self.bytes_max, self.decode)
    }

    /// See [`write()`].
    pub fn write_blocking(self, data_dir: &Path, value: &T) -> io::Result<()> {
        write(&data_dir.join(self.name), &(self.encode)(value)?)
    }

    /// See [`read`].
    pub async fn read(self, env: &Env) -> Result<Option<T>, StateError> {
        let data_dir = env.data_dir.clone();
        env.exec.run(Lane::Disk, move || self.read_blocking(&data_dir)).await
    }

    /// See [`load`].
    pub async fn load(self, env: &Env) -> Result<Option<T>, StateError> {
        let data_dir = env.data_dir.clone();
        env.exec.run(Lane::Disk, move || self.load_blocking(&data_dir)).await
    }

    /// See [`write()`]. A write continues when its caller is cancelled, so it holds a lock of its own on the file.
    pub async fn write(self, env: &Env, value: impl Borrow<T> + Send + 'static) -> io::Result<()> {
        self.exclusively(env, move |data_dir| self.write_blocking(data_dir, value.borrow())).await
    }

    /// Runs a write in the data directory after all earlier writes of this file. It ends even if the caller is cancelled.
    pub(crate) async fn exclusively<R: Send + 'static>(
        self,
        env: &Env,
        write: impl FnOnce(&Path) -> R + Send + 'static,
    ) -> R {
        let data_dir = env.data_dir.clone();
        let guard = lock_file(data_dir.join(self.name)).await;

        let write = move || {
            let _guard = guard;
            write(&data_dir)
        };
        env.exec.run(Lane::Disk, write).await
    }
}

/// Waits until this process has finished all earlier writes of a file.
async fn lock_file(path: PathBuf) -> OwnedMutexGuard<()> {
    static LOCKS: Mutex<BTreeMap<PathBuf, Arc<tokio::sync::Mutex<()>>>> = Mutex::new(BTreeMap::new());

    let file_lock = {
        let mut locks = lock(&LOCKS);
        locks.retain(|_, other| Arc::strong_count(other) > 1);
        locks.entry(path).or_default().clone()
    };
    match file_lock.clone().try_lock_owned() {
        Ok(guard) => guard,
        Err(_) => file_lock.lock_owned().await,
    }
}

/// Reads and parses a state file, or its copy if the file is damaged. Returns `None` if there is no file. It writes
/// nothing, so it can be used beside a running node.
pub fn read<T>(
    path: &Path,
    bytes_max: u64,
    parse: impl Fn(&[u8]) -> anyhow::Result<T>,
) -> Result<Option<T>, StateError> {
    Ok(find(path, bytes_max, parse)?.map(|found| found.value))
}

/// Like [`read`], and also repairs the file or its copy, or adds a missing checksum.
pub fn load<T>(
    path: &Path,
    bytes_max: u64,
    parse: impl Fn(&[u8]) -> anyhow::Result<T>,
) -> Result<Option<T>, StateError> {
    let Some(Loaded { value, content, origin }) = find(path, bytes_max, parse)? else { return Ok(None) };
    let repaired = match origin {
        Origin::File if read_copy(path, bytes_max).as_ref() == Some(&content) => Ok(()),
        Origin::File | Origin::FileWithoutChecksum => write(path, &content),
        Origin::Copy(error) => {
            // The difference may be an edit by hand, which must not be lost.
            let kept = with_suffix(path, ".damaged");
            let _ = fs::remove_file(&kept);
            let _ = fs::hard_link(path, &kept);
            tracing::warn!(path = %path.display(), %error, "found a damaged state file; restoring it from its copy");
            write(path, &content)
        }
    };
    if let Err(error) = repaired {
        tracing::warn!(path = %path.display(), %error, "failed to rewrite a state file and its copy");
    }
    Ok(Some(value))
}

/// Replaces a state file and its copy durably. On an error the file is unchanged.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let sealed = [content, &trailer(content)].concat();
    durable::replace(path, &sealed)?;
    let copy = copy_path(path);
    if let Err(error) = durable::replace(&copy, &sealed) {
        // An outdated copy would silently undo this change if it were ever used.
        let _ = fs::remove_file(&copy);
        tracing::warn!(path = %copy.display(), %error, "failed to write the second copy of a state file");
    }
    Ok(())
}

struct Loaded<T> {
    value: T,
    content: Vec<u8>,
    origin: Origin,
}

enum Origin {
    File,
    FileWithoutChecksum,
    /// With the reason why the file itself was not used.
    Copy(StateError),
}

fn find<T>(
    path: &Path,
    bytes_max: u64,
    parse: impl Fn(&[u8]) -> anyhow::Result<T>,
) -> Result<Option<Loaded<T>>, StateError> {
    let error = match durable::read(path, bytes_max).map(|bytes| bytes.map(unseal)) {
        Ok(None) => return Ok(None),
        Ok(Some(Unsealed::Verified(content))) => {
            // The bytes are the ones that were written, so the copy is no better.
            let value = parse(&content).map_err(StateError::Invalid)?;
            return Ok(Some(Loaded { value, content, origin: Origin::File }));
        }
        Ok(Some(Unsealed::WithoutChecksum(content))) => match parse(&content) {
            Ok(value) => return Ok(Some(Loaded { value, content, origin: Origin::FileWithoutChecksum })),
            Err(error) => StateError::Invalid(error),
        },
        Ok(Some(Unsealed::Mismatch)) => StateError::Invalid(anyhow::anyhow!(
            "the checksum does not match; if the file was edited by hand, delete its last line"
        )),
        Err(error) => StateError::Io(error),
    };
    let copy = read_copy(path, bytes_max).and_then(|content| Some((parse(&content).ok()?, content)));
    match copy {
        Some((value, content)) => Ok(Some(Loaded { value, content, origin: Origin::Copy(error) })),
        None => Err(error),
    }
}

fn read_copy(path: &Path, bytes_max: u64) -> Option<Vec<u8>> {
    match unseal(durable::read(&copy_path(path), bytes_max).ok()??) {
        Unsealed::Verified(content) => Some(content),
        Unsealed::WithoutChecksum(_) | Unsealed::Mismatch => None,
    }
}

enum Unsealed {
    Verified(Vec<u8>),
    WithoutChecksum(Vec<u8>),
    Mismatch,
}

fn unseal(mut bytes: Vec<u8>) -> Unsealed {
    let Some((content, last)) = bytes.split_last_chunk::<TRAILER_BYTES>() else {
        return Unsealed::WithoutChecksum(bytes);
    };
    let [b'\n', bits @ .., b'\n'] = last else { return Unsealed::WithoutChecksum(bytes) };
    if !bits.iter().all(|bit| matches!(bit, b' ' | b'\t')) {
        return Unsealed::WithoutChecksum(bytes);
    }
    if *last != trailer(content) && !injected::is("skips-state-checksum") {
        return Unsealed::Mismatch;
    }
    bytes.truncate(bytes.len() - TRAILER_BYTES);
    Unsealed::Verified(bytes)
}

fn trailer(content: &[u8]) -> [u8; TRAILER_BYTES] {
    let hash = xxh3_128(content);
    let mut trailer = [b'\n'; TRAILER_BYTES];
    for (bit, byte) in trailer[1..TRAILER_BYTES - 1].iter_mut().enumerate() {
        *byte = if hash >> bit & 1 == 1 { b'\t' } else { b' ' };
    }
    trailer
}

fn copy_path(path: &Path) -> PathBuf {
    with_suffix(path, ".copy")
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::sync::{Arc, Barrier};
    use std::time::Duration;

    use futures_util::FutureExt;
    use serde_json::{Value, json};

    use super::{Env, StateError, StateFile, copy_path, load, read, write};

    fn parse(text: &[u8]) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(text)?)
    }

    fn loaded(path: &Path) -> Result<Option<Value>, StateError> {
        load(path, 1 << 20, parse)
    }

    fn written() -> (tempfile::TempDir, PathBuf, Value) {
        let dir = tempfile::tempdir().unwrap();
        let (path, value) = (dir.path().join("state.json"), json!({"end": 1234, "query": "{a=\"b\"}"}));
        write(&path, value.to_string().as_bytes()).unwrap();
        (dir, path, value)
    }

    #[tokio::test]
    async fn a_cancelled_write_does_not_overwrite_a_later_one() {
        static SLOW_DISK: Barrier = Barrier::new(2);
        let encode = |number: &u8| {
            if *number == 1 {
                SLOW_DISK.wait();
            }
            Ok(number.to_string().into_bytes())
        };
        let file = StateFile { encode, ..StateFile::json("state.json", 1024) };
        let dir = tempfile::tempdir().unwrap();
        let env = Env::system(dir.path().to_owned());

        let first = Arc::new(1_u8);
        assert!(file.write(&env, first.clone()).now_or_never().is_none());
        let finish_first = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            SLOW_DISK.wait();
            while Arc::strong_count(&first) > 1 {
                tokio::task::yield_now().await;
            }
        };
        tokio::join!(file.write(&env, 2_u8), finish_first).0.unwrap();

        assert_eq!(file.read(&env).await.unwrap(), Some(2));
    }

    #[test]
    fn no_flipped_bit_and_no_truncation_changes_what_is_read() {
        let (_dir, path, value) = written();
        let whole = fs::read(&path).unwrap();
        let flips = (0..whole.len() * 8).map(|bit| {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        for damaged in flips.chain((0..whole.len()).map(|length| whole[..length].to_vec())) {
            fs::write(&path, &damaged).unwrap();
            assert_eq!(read(&path, 1 << 20, parse).unwrap().as_ref(), Some(&value), "{damaged:?}");
            assert_eq!(fs::read(&path).unwrap(), damaged, "reading writes nothing");
        }
    }

    #[test]
    fn loading_repairs_the_file_from_the_copy_and_the_copy_from_the_file() {
        let (_dir, path, value) = written();
        let whole = fs::read_to_string(&path).unwrap();
        let damaged = whole.replace("1234", "1235");
        for file in [path.clone(), copy_path(&path)] {
            fs::write(&file, &damaged).unwrap();
            assert_eq!(loaded(&path).unwrap().as_ref(), Some(&value));
            assert_eq!(fs::read_to_string(&file).unwrap(), whole);
        }
        assert_eq!(fs::read_to_string(path.with_extension("json.damaged")).unwrap(), damaged);
    }

    #[test]
    fn damage_to_both_copies_is_an_error() {
        let (_dir, path, _) = written();
        let damaged = fs::read_to_string(&path).unwrap().replace("1234", "1235");
        fs::write(&path, &damaged).unwrap();
        fs::write(copy_path(&path), &damaged).unwrap();
        assert!(loaded(&path).unwrap_err().to_string().contains("checksum does not match"));
    }

    #[test]
    fn a_release_without_checksums_reads_the_file_and_what_it_writes_is_kept() {
        let (_dir, path, value) = written();
        assert_eq!(parse(&fs::read(&path).unwrap()).unwrap(), value);
        fs::write(&path, r#"{"end":5}"#).unwrap();
        assert_eq!(loaded(&path).unwrap(), Some(json!({"end": 5})));
        // It is protected from now on.
        fs::write(&path, fs::read_to_string(&path).unwrap().replace('5', "4")).unwrap();
        assert_eq!(loaded(&path).unwrap(), Some(json!({"end": 5})));
    }

    #[test]
    fn a_removed_file_is_not_restored_from_its_copy() {
        let (_dir, path, _) = written();
        fs::remove_file(&path).unwrap();
        assert_eq!(loaded(&path).unwrap(), None);
    }
}
