//! Divides the rows of a block into classes with equal values, so that the pipeline's outcome is looked up once per class.

use super::block::{Column, only_code};

/// The sample value for each code of one column, or `None` where the value is missing or invalid.
pub(super) struct Numbers {
    pub(super) column: usize,
    pub(super) by_code: Vec<Option<f64>>,
}

/// The classes of one block. All valid `numbers` count as one value.
pub(super) struct RowClasses<'b> {
    /// For each column, the code of each row, or else the only one.
    codes: Vec<Result<&'b [u32], u32>>,
    /// The class of each row.
    pub(super) of_row: Vec<u32>,
    /// An upper bound on the classes. It exceeds the number of rows by at most one.
    pub(super) count: usize,
}

impl<'b> RowClasses<'b> {
    /// Numbers the combinations of codes. If there can be more combinations than rows, each row is its own class.
    pub(super) fn new<C: Column>(columns: &[&'b C], numbers: Option<&Numbers>, rows: usize) -> Self {
        let codes: Vec<_> =
            columns.iter().map(|column| only_code(*column).map_or_else(|| Ok(column.codes()), Err)).collect();

        let (mut of_row, mut count) = (vec![0; rows], 1_usize);
        for (index, column) in columns.iter().enumerate().filter(|(index, _)| codes[*index].is_ok()) {
            // Valid numbers get the digit 0, and a missing value and each invalid one the following digits.
            let digits = numbers.filter(|numbers| numbers.column == index).map(|numbers| {
                let mut last = 0;
                let digit = |number: &Option<f64>| {
                    last += u32::from(number.is_none());
                    if number.is_some() { 0 } else { last }
                };
                (numbers.by_code.iter().map(digit).collect::<Vec<u32>>(), last)
            });
            let radix = digits.as_ref().map_or(column.distinct(), |(_, last)| *last) as usize + 1;
            if count.saturating_mul(radix) > rows + 1 {
                (of_row, count) = ((0..rows as u32).collect(), rows);
                break;
            }
            let (weight, rows) = (count as u32, of_row.iter_mut().zip(column.codes()));
            match digits {
                Some((digits, _)) => rows.for_each(|(class, code)| *class += weight * digits[*code as usize]),
                None => rows.for_each(|(class, code)| *class += weight * code),
            }
            count *= radix;
        }
        RowClasses { codes, of_row, count }
    }

    /// The code of a row in each column.
    pub(super) fn codes(&self, row: usize) -> impl Fn(usize) -> u32 {
        move |column| self.codes[column].map_or_else(|only| only, |codes| codes[row])
    }
}
