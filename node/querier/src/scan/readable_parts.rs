//! Removes the unreadable parts of a task, so that a missing pack does not hide the intact data that overlaps it.

use super::packs::{ChunkSource, Packs, Wanted};
use super::scan_task::{Fetched, ScanTask, Source, Unreadable, load, unfetched};
use super::stream_parts::PackedChunk;

/// Like [`ScanTask::fetch`], but leaves out the parts that fail, and returns their warnings too.
pub(super) async fn fetch(packs: &Packs, task: &mut ScanTask, text: bool) -> (Fetched, Vec<Unreadable>) {
    let mut fetched = Fetched::new();
    let mut warnings = Vec::new();

    for (source, blocks) in std::mem::take(&mut task.parts) {
        let mut data = None;
        if let Source::Packed(chunk) = &source
            && packs.needs_fetch(chunk)
        {
            match packs.fetch_chunks(&[(chunk, Wanted { blocks: blocks.clone(), text })]).await {
                Ok(mut sources) => data = sources.pop(),
                Err(error) => {
                    warnings.push(unfetched(packs, chunk, &error));
                    if injected::is("fails-whole-merges") {
                        task.parts.clear();
                        return (Fetched::new(), warnings);
                    }
                    continue;
                }
            }
        }

        fetched.push(data);
        task.parts.push((source, blocks));
    }
    (fetched, warnings)
}

/// Removes the parts of a merge whose blocks cannot be loaded, and returns their warnings. Healthy packs are not read.
pub(super) fn retain(packs: &Packs, task: &mut ScanTask, fetched: &mut Fetched) -> Vec<Unreadable> {
    assert_eq!(task.parts.len(), fetched.len(), "each part has an entry");
    let mut warnings = Vec::new();
    if task.parts.len() < 2 || injected::is("fails-whole-merges") {
        return warnings;
    }

    for at in (0..task.parts.len()).rev() {
        if let (Source::Packed(chunk), blocks) = &task.parts[at]
            && is_suspect(packs, chunk, fetched[at].as_ref())
            && let Err(warning) = load(packs, chunk, blocks.clone(), fetched.get(at))
        {
            packs.on_failure(chunk);
            warnings.push(warning);
            task.parts.remove(at);
            fetched.remove(at);
        }
    }
    warnings
}

fn is_suspect(packs: &Packs, chunk: &PackedChunk, fetched: Option<&ChunkSource>) -> bool {
    !packs.damage().is_healthy(&chunk.record.object_key) || fetched.is_none() && packs.local(chunk).is_none()
}
