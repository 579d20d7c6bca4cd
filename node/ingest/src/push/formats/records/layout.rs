//! Sorts the metadata of an entry by name, and gives different names to fields that have the same normalized name.

use std::collections::BTreeSet;

use super::document::Field;
use super::names::{Name, NameId, Names};
use crate::push::batch::{BatchBuilder, Span};
use crate::push::error::PushError;

/// The most that a suffix such as `_2` adds to a name, given the limit on the fields of a document.
pub(super) const SUFFIX_BYTES_MAX: usize = 5;

/// The layout of the most recent list of fields, which the next document usually has too.
#[derive(Debug, Default)]
pub(super) struct Layout {
    ids: Vec<NameId>,
    /// The name of each pair, and the position of its field.
    pairs: Vec<(Span, usize)>,
}

impl Layout {
    /// Adds the fields to a batch as metadata.
    pub(super) fn write(
        &mut self,
        fields: &[Field],
        names: &Names,
        builder: &mut BatchBuilder,
    ) -> Result<(), PushError> {
        if !fields.iter().map(|(id, _)| id).eq(&self.ids) {
            self.arrange(fields, names, builder)?;
        }
        self.pairs.iter().try_for_each(|(name, at)| builder.metadata(*name, fields[*at].1))
    }

    fn arrange(
        &mut self,
        fields: &[Field],
        names: &Names,
        builder: &mut BatchBuilder,
    ) -> Result<(), PushError> {
        self.ids.clear();
        self.ids.extend(fields.iter().map(|(id, _)| *id));
        self.pairs.clear();
        self.pairs.extend(self.ids.iter().enumerate().map(|(at, id)| (names.get(*id).normal, at)));
        // A field that was sent with the normalized name keeps it.
        let key =
            |(name, at): &(Span, usize)| (builder.text(*name), names.get(fields[*at].0).is_renamed, *at);
        self.pairs.sort_unstable_by(|a, b| key(a).cmp(&key(b)));
        if self.pairs.windows(2).any(|two| builder.text(two[0].0) == builder.text(two[1].0)) {
            self.rename_duplicates(builder)?;
        }
        for (unique, at) in &mut self.pairs {
            let Name { normal, data: Some(data), .. } = *names.get(fields[*at].0) else { continue };
            let stem = builder.text(normal).strip_suffix(b"_").map_or(normal.len(), <[u8]>::len);
            let suffix = if *unique == normal { &[] } else { &builder.text(*unique)[stem..] };
            let name = [builder.text(data), suffix].concat();
            *unique = builder.add_text(&name)?;
        }
        Ok(())
    }

    #[cold]
    fn rename_duplicates(&mut self, builder: &mut BatchBuilder) -> Result<(), PushError> {
        let text = |(name, _): &(Span, usize)| String::from_utf8_lossy(builder.text(*name)).into_owned();
        let sorted: Vec<String> = self.pairs.iter().map(text).collect();
        let mut taken: BTreeSet<String> = sorted.iter().cloned().collect();
        let mut number = 1;
        for (two, pair) in sorted.windows(2).zip(&mut self.pairs[1..]) {
            if two[0] != two[1] {
                number = 1;
                continue;
            }
            pair.0 = loop {
                number += 1;
                let name = format!("{}_{number}", two[1].trim_end_matches('_'));
                if taken.insert(name.clone()) {
                    break builder.add_text(name.as_bytes())?;
                }
            };
        }
        Ok(())
    }
}
