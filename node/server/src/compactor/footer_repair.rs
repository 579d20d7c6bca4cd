//! Repairs a pack whose only damage is in its footer, without another copy. The index has the footer's numbers.

use std::fs::File;
use std::io::Write;

use grapevine_base::runtime::exec::Lane;
use grapevine_ingest::ingester::damage::verify::{Condition, verify_file};
use grapevine_storage::index::{PackId, PackRecord};
use grapevine_storage::pack::area::Footer;

use crate::packs::storage::Storage;

/// The number of bytes that are copied at a time.
const PIECE_BYTES: u64 = 4 << 20;

/// Puts an intact copy of a stored pack into the spool. Returns false if the pack has other damage.
pub(super) async fn repair_footer(
    storage: &Storage,
    id: PackId,
    record: &PackRecord,
) -> anyhow::Result<bool> {
    let (Storage { env, spool, store, .. }, key, footer) =
        (storage, record.object_key.clone(), record.footer());
    let (bytes, end) = (store.head(&key).await?.bytes, footer.directory().end());
    if bytes < end
        || bytes == record.bytes && Footer::parse(&store.get_range(&key, end..bytes).await?).is_ok()
    {
        return Ok(false);
    }
    let temporary = spool.temporary();
    let repair = async {
        let path = temporary.clone();
        let mut file = env.exec.run(Lane::Disk, move || File::create(path)).await?;
        for start in (0..end).step_by(PIECE_BYTES as usize) {
            let piece = store.get_range(&key, start..end.min(start + PIECE_BYTES)).await?;
            file = env.exec.run(Lane::Disk, move || file.write_all(&piece).map(|()| file)).await?;
        }
        env.exec.run(Lane::Disk, move || footer.rewrite(&file).and_then(|()| file.sync_all())).await?;
        if verify_file(&env.exec, temporary.clone(), id.0, None).await != Condition::Intact {
            return Ok(false);
        }
        let (spool, path) = (spool.clone(), temporary.clone());
        env.exec.run(Lane::Disk, move || spool.adopt(&path, &key)).await?;
        Ok(true)
    };
    let repaired = repair.await;
    // The file is gone if it was adopted, and the next start removes it otherwise.
    let _ = env.exec.run(Lane::Disk, move || std::fs::remove_file(temporary)).await;
    repaired
}
