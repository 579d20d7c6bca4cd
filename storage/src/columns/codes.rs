//! The code of each row of a column, in the smallest of three encodings.
//!
//! ```text
//! plain     := lowest code | for each row, code − lowest, in as few bits as the highest needs, low bits first
//! predicted := 1 + the usual code, or 0 if that is the next unused one | a bit for each row that has another code
//!              | those codes, plain
//! ```
//!
//! Most lines have the usual level, and in a column of clients most rows have a value that no earlier row has.

use crate::pack::FormatError;
use crate::pack::cursor::{Cursor, put_varint};

/// Appends the codes, given the number of rows with each. Returns whether they are predicted.
pub(super) fn encode(codes: &[u32], counts: &[u32], out: &mut Vec<u8>) -> bool {
    let highest = counts.len() as u32 - 1;
    let lowest = u32::from(counts[0] == 0).min(highest);
    let (usual_rows, usual) = counts.iter().copied().zip(0_u32..).max().expect("code 0 has a count");
    if usual_rows.max(highest) as usize * width(lowest, highest) <= codes.len() + 16 {
        pack(codes, lowest, highest, out);
        return false;
    }

    let usual = (usual_rows >= highest).then_some(usual);
    let mut next: u32 = 1;
    let mut marks = vec![0_u8; codes.len().div_ceil(8)];
    let mut others = Vec::new();
    for (row, code) in codes.iter().enumerate() {
        if *code == usual.unwrap_or(next) {
            next += 1;
        } else {
            marks[row / 8] |= 1 << (row % 8);
            others.push(*code);
        }
    }

    put_varint(out, usual.map_or(0, |code| u64::from(code) + 1));
    out.extend(marks);
    pack(&others, lowest, highest, out);
    true
}

fn width(lowest: u32, highest: u32) -> usize {
    (u32::BITS - (highest - lowest).leading_zeros()) as usize
}

fn pack(codes: &[u32], lowest: u32, highest: u32, out: &mut Vec<u8>) {
    let width = width(lowest, highest);
    let mut pending: u64 = 0;
    let mut bits: usize = 0;

    put_varint(out, lowest.into());
    for code in codes {
        pending |= u64::from(code - lowest) << bits;
        bits += width;
        if bits >= 32 {
            out.extend((pending as u32).to_le_bytes());
            pending >>= 32;
            bits -= 32;
        }
    }
    out.extend_from_slice(&pending.to_le_bytes()[..bits.div_ceil(8)]);
}

/// Encoded codes whose lengths have been checked.
#[derive(Clone, Debug)]
pub(super) struct PackedCodes {
    rows: usize,
    /// The usual code, and the bits of the other rows.
    prediction: Option<(Option<u32>, Vec<u8>)>,
    lowest: u32,
    highest: u32,
    /// The plain codes, followed by four bytes of padding.
    packed: Vec<u8>,
}

impl PackedCodes {
    pub(super) fn read(
        mut cursor: Cursor<'_>,
        is_predicted: bool,
        highest: u32,
        rows: usize,
    ) -> Result<Self, FormatError> {
        let mut prediction = None;
        let mut plain = rows;
        if is_predicted {
            let usual = cursor.varint_u32()?.checked_sub(1);
            let marks = cursor.take(rows.div_ceil(8))?;
            plain = marks.iter().map(|byte| byte.count_ones() as usize).sum();
            prediction = Some((usual, marks.to_vec()));
        }

        let lowest = cursor.varint_u32()?;
        if lowest > highest {
            return Err(cursor.error("invalid code"));
        }

        let packed = [cursor.take((plain * width(lowest, highest)).div_ceil(8))?, &[0; 4]].concat();
        cursor.finish()?;
        Ok(PackedCodes { rows, prediction, lowest, highest, packed })
    }

    /// No code exceeds the highest one, even if damage has escaped the record's checksum.
    pub(super) fn unpack(&self) -> Vec<u32> {
        let width = width(self.lowest, self.highest);
        // A code has at most 17 bits, so the four bytes from its first one contain it.
        let plain = |index: usize| {
            let word =
                self.packed[index * width / 8..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word));
            self.highest.min(self.lowest + (word >> (index * width % 8) & ((1 << width) - 1)))
        };

        match &self.prediction {
            None => (0..self.rows).map(plain).collect(),
            Some((Some(usual), marks)) => {
                let mut codes = vec![self.highest.min(*usual); marks.len() * 8];
                let mut index: usize = 0;
                for (rows, mut mark) in codes.as_chunks_mut::<8>().0.iter_mut().zip(marks.iter().copied()) {
                    while mark != 0 {
                        rows[mark.trailing_zeros() as usize] = plain(index);
                        index += 1;
                        mark &= mark - 1;
                    }
                }

                codes.truncate(self.rows);
                codes
            }
            Some((None, marks)) => {
                let mut index: usize = 0;
                let code = |row: usize| {
                    let is_plain = usize::from(marks[row / 8] >> (row % 8) & 1);
                    let choices = [self.highest.min((row - index) as u32 + 1), plain(index)];
                    index += is_plain;
                    choices[is_plain]
                };
                (0..self.rows).map(code).collect()
            }
        }
    }
}
