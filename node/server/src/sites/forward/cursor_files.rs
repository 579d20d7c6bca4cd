//! Stores each cursor in a file `forward/TENANT.DAY`: a checksum, followed by the encoded cursor.
//!
//! A missing, outdated or damaged file loses nothing. It only causes a comparison with the hub. An empty file
//! `forward/restore-ID` records that the cursors are newer than that restore of the hub.

use std::path::PathBuf;
use std::{fs, io};

use anyhow::{Context, ensure};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_cluster::rpc::message::{decode, encode};
use grapevine_querier::export::revisions::TenantDay;
use grapevine_storage::durable;
use grapevine_storage::index::Day;
use xxhash_rust::xxh3::xxh3_64;

use super::cursor::Cursor;

/// More than any encoded cursor. A stream takes about 55 bytes.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The directory of the cursors.
#[derive(Debug)]
pub(super) struct CursorFiles {
    exec: Exec,
    dir: PathBuf,
}

impl CursorFiles {
    pub(super) fn new(env: &Env) -> Self {
        CursorFiles { exec: env.exec.clone(), dir: env.data_dir.join("forward") }
    }

    fn path(&self, (day, tenant): &TenantDay) -> PathBuf {
        self.dir.join(format!("{tenant}.{}", Day(*day)))
    }

    /// The days that have a file.
    pub(super) async fn list(&self) -> Vec<TenantDay> {
        let parse = |entry: io::Result<fs::DirEntry>| -> Option<TenantDay> {
            let name = entry.ok()?.file_name();
            let (tenant, day) = name.to_str()?.rsplit_once('.')?;
            Some((day.parse::<Day>().ok()?.0, tenant.to_owned()))
        };
        let dir = self.dir.clone();
        self.exec
            .run(Lane::Disk, move || fs::read_dir(dir).into_iter().flatten().filter_map(parse).collect())
            .await
    }

    /// Returns `None` if the file is missing or unusable.
    pub(super) async fn load(&self, day: &TenantDay) -> Option<Cursor> {
        let path = self.path(day);
        let read = move || -> anyhow::Result<Option<Cursor>> {
            let Some(bytes) = durable::read(&path, FILE_BYTES_MAX)? else { return Ok(None) };
            let (checksum, content) = bytes.split_first_chunk().context("the file is truncated")?;
            ensure!(u64::from_le_bytes(*checksum) == xxh3_64(content), "the checksum does not match");
            Ok(Some(decode(content)?))
        };
        self.exec.run(Lane::Disk, read).await.unwrap_or_else(|error| {
            tracing::warn!(
                path = %self.path(day).display(),
                %error,
                "failed to read a forwarding cursor; comparing its day with the hub"
            );
            None
        })
    }

    /// Returns whether the cursor was saved.
    pub(super) async fn save(&self, day: &TenantDay, cursor: Cursor) -> bool {
        let (dir, path) = (self.dir.clone(), self.path(day));
        let write = move || -> anyhow::Result<()> {
            let content = encode(&cursor)?;
            let bytes = [&xxh3_64(&content).to_le_bytes()[..], &content[..]].concat();
            if durable::read(&path, FILE_BYTES_MAX).ok().flatten().as_ref() != Some(&bytes) {
                durable::create_dir_all(&dir)?;
                durable::replace(&path, &bytes)?;
            }
            Ok(())
        };
        let saved = self.exec.run(Lane::Disk, write).await;
        if let Err(error) = &saved {
            tracing::warn!(path = %self.path(day).display(), %error, "failed to save a forwarding cursor; retrying later");
        }
        saved.is_ok()
    }

    /// Removes all cursors, unless that was already done for this restore of the hub. Returns whether the restore is new.
    pub(super) async fn discard_once(&self, restore_id: u64) -> bool {
        let cursors: Vec<PathBuf> = self.list().await.iter().map(|day| self.path(day)).collect();
        let (dir, marker) = (self.dir.clone(), self.dir.join(format!("restore-{restore_id:016x}")));
        let discard = move || -> io::Result<bool> {
            if marker.exists() {
                return Ok(false);
            }
            cursors.iter().try_for_each(fs::remove_file)?;
            durable::create_dir_all(&dir)?;
            durable::sync_dir(&dir)?;
            durable::replace(&marker, &[]).map(|()| true)
        };
        self.exec.run(Lane::Disk, discard).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to discard the forwarding cursors; retrying on the next link");
            true
        })
    }

    pub(super) async fn remove(&self, day: &TenantDay) {
        let path = self.path(day);
        // A file that remains is removed after the next start.
        let _ = self.exec.run(Lane::Disk, move || fs::remove_file(path)).await;
    }
}
