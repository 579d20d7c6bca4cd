//! Shows some members of a merged block to the evaluator as a block of their own.

use std::cell::{OnceCell, RefCell};
use std::net::Ipv4Addr;

use grapevine_logql::columns::{Column, LazyBlock, LineTest, View, WordPlaces};

use super::format::MEMBERS_MAX;
use super::merged::MergedBlock;
use crate::columns::lazy::{Decoded, RecordBlock};

/// The members of a block whose streams are of one class.
pub(crate) struct Part<K> {
    pub(crate) class: K,
    pub(crate) members: Vec<u8>,
    /// Their rows in ascending order, unless those are all.
    pub(crate) rows: Option<Vec<usize>>,
}

impl<K> Part<K> {
    /// Runs an evaluation that returns `None` if it needs lines. If only those of some members are needed, it removes them from
    /// the part and tries again.
    pub(in crate::columns) fn decide<T, E>(
        &mut self,
        (block, inputs): (&MergedBlock, &RecordBlock<'_>),
        mut run: impl FnMut(&PartBlock<'_>) -> Result<Option<T>, E>,
    ) -> Result<Option<T>, E> {
        let all = PartBlock::new(inputs, self.rows.as_deref());
        if let Some(result) = run(&all)? {
            return Ok(Some(result));
        }

        let undecided: Vec<usize> = all.undecided.take();
        drop(all);
        let Some(member_of_rows) = block.member_of_rows().filter(|_| !undecided.is_empty()) else {
            return Ok(None);
        };

        let mut is_left: [bool; MEMBERS_MAX] = [false; MEMBERS_MAX];
        undecided.into_iter().for_each(|row| is_left[usize::from(member_of_rows[row])] = true);
        self.members.retain(|member| !is_left[usize::from(*member)]);
        if self.members.is_empty() {
            return Ok(None);
        }

        let rows: &mut Vec<usize> = self.rows.get_or_insert_with(|| (0..block.rows()).collect());
        rows.retain(|row| !is_left[usize::from(member_of_rows[*row])]);
        run(&PartBlock::new(inputs, Some(rows)))
    }
}

/// The rows of a part.
pub(in crate::columns) struct PartBlock<'a> {
    inputs: &'a RecordBlock<'a>,
    rows: Option<&'a [usize]>,
    columns: Vec<OnceCell<Option<PartColumn<'a>>>>,
    shapes: OnceCell<Option<PartColumn<'a>>>,
    timestamps: OnceCell<Vec<i64>>,
    /// The rows of the whole block whose lines the evaluator has asked for.
    undecided: RefCell<Vec<usize>>,
}

impl<'a> PartBlock<'a> {
    pub(in crate::columns) fn new(inputs: &'a RecordBlock<'a>, rows: Option<&'a [usize]>) -> Self {
        PartBlock {
            inputs,
            rows,
            columns: inputs.records.inputs.iter().map(|_| OnceCell::new()).collect(),
            shapes: OnceCell::new(),
            timestamps: OnceCell::new(),
            undecided: RefCell::default(),
        }
    }

    /// Converts its rows to those of the whole block.
    pub(in crate::columns) fn in_block(&self, mut own: Vec<usize>) -> Vec<usize> {
        if let Some(rows) = self.rows {
            own.iter_mut().for_each(|row| *row = rows[*row]);
        }
        own
    }

    fn pick(&self, whole: Option<&'a View<Decoded>>) -> Option<PartColumn<'a>> {
        whole.map(|whole| PartColumn { whole, picked: self.rows.map(|rows| Picked::new(whole, rows)) })
    }
}

impl<'a> LazyBlock for PartBlock<'a> {
    type Column = PartColumn<'a>;

    fn rows(&self) -> usize {
        self.rows.map_or(self.inputs.rows(), <[usize]>::len)
    }

    fn time_range(&self) -> (i64, i64) {
        self.inputs.time_range()
    }

    fn timestamps(&self) -> Option<&[i64]> {
        let all: &[i64] = self.inputs.timestamps()?;

        Some(
            self.rows.map_or(all, |rows| {
                self.timestamps.get_or_init(|| rows.iter().map(|row| all[*row]).collect())
            }),
        )
    }

    fn column(&self, index: usize) -> Option<&Self::Column> {
        self.columns[index].get_or_init(|| self.pick(self.inputs.column(index))).as_ref()
    }

    fn find_word(&self, index: usize, word: &str) -> WordPlaces {
        self.inputs.find_word(index, word)
    }

    fn shapes(&self) -> Option<&Self::Column> {
        self.shapes.get_or_init(|| self.pick(self.inputs.shapes())).as_ref()
    }

    fn filter_lines(&self, rows: Vec<usize>, _: &mut LineTest<'_>) -> Option<Vec<usize>> {
        self.undecided.replace(self.in_block(rows));
        None
    }
}

/// Some rows of a column, with new codes, so that the evaluator tests only their values.
struct Picked {
    codes: Vec<u32>,
    /// For each new code, the former one and the number of its rows.
    former: Vec<u32>,
    counts: Vec<u32>,
}

impl Picked {
    fn new(whole: &impl Column, rows: &[usize]) -> Self {
        let mut picked = Picked { codes: vec![0; rows.len()], former: vec![0], counts: vec![0] };
        if whole.distinct() == 0 {
            picked.counts[0] = rows.len() as u32;
            return picked;
        }

        let all: &[u32] = whole.codes();
        let mut new_codes: Vec<u32> = vec![0; whole.distinct() as usize + 1];
        for (code, row) in picked.codes.iter_mut().zip(rows) {
            let new: &mut u32 = &mut new_codes[all[*row] as usize];
            if *new == 0 && all[*row] > 0 {
                *new = picked.former.len() as u32;
                picked.former.push(all[*row]);
                picked.counts.push(0);
            }

            *code = *new;
            picked.counts[*new as usize] += 1;
        }
        picked
    }
}

pub(in crate::columns) struct PartColumn<'a> {
    whole: &'a View<Decoded>,
    picked: Option<Picked>,
}

impl PartColumn<'_> {
    #[inline]
    fn former(&self, code: u32) -> u32 {
        self.picked.as_ref().map_or(code, |picked| picked.former[code as usize])
    }
}

impl Column for PartColumn<'_> {
    fn codes(&self) -> &[u32] {
        self.picked.as_ref().map_or_else(|| self.whole.codes(), |picked| &picked.codes)
    }

    fn distinct(&self) -> u32 {
        self.picked.as_ref().map_or_else(|| self.whole.distinct(), |picked| picked.former.len() as u32 - 1)
    }

    fn text<'t>(&'t self, code: u32, buffer: &'t mut String) -> &'t str {
        self.whole.text(self.former(code), buffer)
    }

    fn number(&self, code: u32) -> Option<f64> {
        self.whole.number(self.former(code))
    }

    #[inline]
    fn ipv4_address(&self, code: u32) -> Option<Ipv4Addr> {
        self.whole.ipv4_address(self.former(code))
    }

    fn rows_by_code(&self) -> Option<&[u32]> {
        self.picked.as_ref().map_or_else(|| self.whole.rows_by_code(), |picked| Some(&picked.counts))
    }

    fn may_be_spelled(&self) -> bool {
        self.whole.may_be_spelled()
    }
}
