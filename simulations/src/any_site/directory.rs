//! A node's own chunk store: a directory on its simulated disk.
//!
//! The local backend of `object_store` works on other threads, which neither the seed nor the disk's faults reach.

use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

/// Reads, lists and deletes the files below a root. The chunk store writes them itself.
#[derive(Clone, Debug)]
pub(super) struct Directory(pub(super) PathBuf);

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.display())
    }
}

/// The files below a folder, sorted. A missing folder has none.
pub(super) fn files_below(folder: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let expand = |(path, metadata): (PathBuf, fs::Metadata)| {
        if metadata.is_dir() { files_below(&path) } else { vec![(path, metadata)] }
    };
    entries(folder).into_iter().flat_map(expand).collect()
}

/// The entries of a folder, sorted, without the temporary files that `object_store` does not list either.
fn entries(folder: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let listed = fs::read_dir(folder).into_iter().flatten().flatten();
    let visible = listed.filter(|entry| !entry.file_name().as_encoded_bytes().contains(&b'#'));

    let mut found: Vec<_> =
        visible.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?))).collect();
    found.sort_by(|a, b| a.0.as_os_str().cmp(b.0.as_os_str()));
    found
}

impl Directory {
    fn path(&self, key: Option<&Key>) -> PathBuf {
        self.0.join(key.map_or("", Key::as_ref))
    }

    fn describe(&self, path: &Path, size: u64) -> ObjectMeta {
        let key = path.strip_prefix(&self.0).expect("the path is below the root").to_string_lossy();
        ObjectMeta {
            location: Key::from(&*key),
            last_modified: Default::default(),
            size,
            e_tag: None,
            version: None,
        }
    }

    /// Removes a file, and the folders that become empty.
    fn remove(&self, key: Key) -> Result<Key> {
        let path = self.path(Some(&key));
        fs::remove_file(&path).map_err(|error| failure(&key, error))?;

        let mut folders = path.ancestors().skip(1).take_while(|folder| *folder != self.0);
        let _ = folders.try_for_each(fs::remove_dir);
        Ok(key)
    }
}

fn failure(key: &Key, error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::NotFound => Error::NotFound { path: key.to_string(), source: error.into() },
        _ => Error::Generic { store: "directory", source: error.into() },
    }
}

fn no_writes<T>() -> Result<T> {
    Err(Error::NotSupported { source: "the chunk store writes to a directory itself".into() })
}

#[async_trait]
impl ObjectStore for Directory {
    async fn get_opts(&self, key: &Key, options: GetOptions) -> Result<GetResult> {
        let path = self.path(Some(key));
        let size = fs::metadata(&path).map_err(|error| failure(key, error))?.len();
        let range = options.range.map_or(Ok(0..size), |range| range.as_range(size));
        let range = range.map_err(|error| failure(key, io::Error::other(error)))?;

        let mut bytes = Bytes::new();
        if !options.head {
            let whole = fs::read(&path).map_err(|error| failure(key, error))?;
            bytes = Bytes::from(whole).slice(range.start as usize..range.end as usize);
        }

        Ok(GetResult {
            payload: GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed()),
            meta: self.describe(&path, size),
            range,
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn delete_stream(&self, keys: BoxStream<'static, Result<Key>>) -> BoxStream<'static, Result<Key>> {
        let directory = self.clone();
        keys.map(move |key| directory.remove(key?)).boxed()
    }

    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, Result<ObjectMeta>> {
        let files = files_below(&self.path(prefix));
        stream::iter(Vec::from_iter(files.iter().map(|(path, file)| Ok(self.describe(path, file.len())))))
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> Result<ListResult> {
        let (folders, files): (Vec<_>, Vec<_>) =
            entries(&self.path(prefix)).into_iter().partition(|(_, entry)| entry.is_dir());

        Ok(ListResult {
            common_prefixes: folders.iter().map(|(path, _)| self.describe(path, 0).location).collect(),
            objects: files.iter().map(|(path, file)| self.describe(path, file.len())).collect(),
            extensions: Default::default(),
        })
    }

    async fn put_opts(&self, _: &Key, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        no_writes()
    }

    async fn put_multipart_opts(&self, _: &Key, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        no_writes()
    }

    async fn copy_opts(&self, _: &Key, _: &Key, _: CopyOptions) -> Result<()> {
        no_writes()
    }
}
