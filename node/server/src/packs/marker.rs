//! Small text objects that describe a store. Their names start with `@`, which no tenant's name can.

use anyhow::Result;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_ingest::ingester::packs::spool::Spool;
use grapevine_storage::chunk_store::{ChunkStore, ErrorKind};

const BYTES_MAX: u64 = 256;

pub(crate) async fn read(store: &ChunkStore, key: &str) -> Result<Option<String>> {
    Ok(read_with_stamp(store, key).await?.map(|text| text.trim().to_owned()))
}

/// Appends a line with a number in spaces and tabs, which all releases ignore. It tells two markers with the same text apart.
pub(super) fn stamped(text: &str, number: u64) -> String {
    let bits = (0..u64::BITS).map(|bit| if number >> bit & 1 == 1 { '\t' } else { ' ' });

    text.chars().chain(['\n']).chain(bits).chain(['\n']).collect()
}

/// The number that [`stamped`] has appended. Release 0.4.0 did not end its line, and did not record its numbers.
pub(super) fn stamp(marker: &str) -> Option<u64> {
    let (_, bits) = marker.strip_suffix('\n')?.split_once('\n')?;

    (bits.len() == u64::BITS as usize)
        .then(|| bits.bytes().rev().fold(0, |number, bit| number << 1 | u64::from(bit == b'\t')))
}

pub(super) async fn read_with_stamp(store: &ChunkStore, key: &str) -> Result<Option<String>> {
    let bytes = match store.head(key).await {
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
        object => object?.bytes.min(BYTES_MAX),
    };
    Ok(Some(String::from_utf8_lossy(&store.get_range(key, 0..bytes).await?).into_owned()))
}

pub(crate) async fn write(
    store: &ChunkStore,
    key: &str,
    text: String,
    spool: &Spool,
    exec: &Exec,
) -> Result<()> {
    let path = spool.temporary();
    let file = exec
        .run(Lane::Disk, move || grapevine_storage::durable::replace(&path, text.as_bytes()).map(|()| path))
        .await?;
    let uploaded = store.put_file(key, &file).await;
    exec.run(Lane::Disk, move || std::fs::remove_file(file)).await?;
    Ok(uploaded?)
}

#[expect(clippy::disallowed_methods, reason = "a marker is not a pack")]
pub(crate) async fn delete(store: &ChunkStore, key: &str) -> Result<()> {
    assert!(key.starts_with('@'), "`{key}` is not a marker");
    Ok(store.delete(key).await?)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::{stamp, stamped};

    #[test]
    fn a_stamp_is_read_back_whole_or_not_at_all_and_leaves_the_text_unchanged() {
        let mut random = rand::rngs::StdRng::seed_from_u64(7);
        for _ in 0..200 {
            let number = random.random();
            let marker = stamped("site", number);

            assert_eq!((marker.trim(), stamp(&marker)), ("site", Some(number)));
            assert_eq!(stamp(&marker[..random.random_range(0..marker.len())]), None);
        }
    }
}
