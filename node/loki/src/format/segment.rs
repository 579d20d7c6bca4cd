//! Reassembles the records of a write-ahead log segment from the fragments in its pages.

use super::reader::Reader;

pub(crate) const PAGE_BYTES: usize = 32 << 10;
pub(crate) const FRAGMENT_HEADER_BYTES: usize = 7;
/// The maximum size of a record. The largest ones hold all unflushed chunks of a stream.
const RECORD_BYTES_MAX: usize = 512 << 20;

/// The state of a segment after its last page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    #[default]
    Intact,
    /// The last record is unfinished, as after a crash.
    Torn,
    Damaged,
}

/// Reads a segment page by page. After damage, it continues with the next intact record.
#[derive(Debug, Default)]
pub(crate) struct Segment {
    unfinished: Option<Vec<u8>>,
    condition: Condition,
}

impl Segment {
    /// Returns the records that end in this page. Only the last page may be shorter than [`PAGE_BYTES`].
    pub(crate) fn read_page(&mut self, page: &[u8]) -> Vec<Vec<u8>> {
        let (mut records, mut offset) = (Vec::new(), 0);
        let written = page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if written == 0 {
            self.fail(Condition::Torn);
        } else if self.condition == Condition::Torn {
            self.fail(Condition::Damaged);
        }
        while offset < written {
            if let Some((kind, data)) = fragment(&page[offset..]) {
                records.extend(self.add(kind, data));
                offset += FRAGMENT_HEADER_BYTES + data.len();
                continue;
            }
            let next = (offset + 1..written)
                .find(|at| fragment(&page[*at..]).is_some_and(|(_, data)| !data.is_empty()));
            let length = Reader(&page[offset + 1..]).u16().unwrap_or(0);
            let end = offset + FRAGMENT_HEADER_BYTES + usize::from(length);
            // A crash cuts the file short, or leaves zeros in place of the last bytes.
            let is_cut = next.is_none() && end <= PAGE_BYTES && (end > page.len() || end > written + 8);
            self.fail(if is_cut { Condition::Torn } else { Condition::Damaged });
            offset = next.unwrap_or(written);
        }
        records
    }

    pub(crate) fn finish(self) -> Condition {
        self.condition.max(if self.unfinished.is_some() { Condition::Torn } else { Condition::Intact })
    }

    fn add(&mut self, kind: u8, data: &[u8]) -> Option<Vec<u8>> {
        match (kind, &mut self.unfinished) {
            (1 | 2, unfinished) => {
                if unfinished.replace(data.to_vec()).is_some() {
                    self.condition = Condition::Damaged;
                }
            }
            (3 | 4, Some(record)) if record.len() < RECORD_BYTES_MAX => record.extend_from_slice(data),
            _ => self.fail(Condition::Damaged),
        }
        self.unfinished.take_if(|_| matches!(kind, 1 | 4))
    }

    fn fail(&mut self, condition: Condition) {
        (self.unfinished, self.condition) = (None, self.condition.max(condition));
    }
}

/// The kind and data of the fragment at the start of `bytes`, if it is intact.
fn fragment(bytes: &[u8]) -> Option<(u8, &[u8])> {
    let (&[kind @ 1..=4, high, low, checksum @ ..], rest) =
        bytes.split_first_chunk::<FRAGMENT_HEADER_BYTES>()?
    else {
        return None;
    };
    let data = rest.get(..usize::from(u16::from_be_bytes([high, low])))?;
    (crc32c::crc32c(data) == u32::from_be_bytes(checksum)).then_some((kind, data))
}
