//! The number of lines in each interval of a period.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode, impl_borrow_decode};

/// Most messages of a low-volume source have lines in no more intervals, and then need no allocation.
const FEW_MAX: usize = 12;

/// Nodes send it as a list of all intervals.
#[derive(Clone, Debug)]
pub(super) enum Buckets {
    /// Pairs of an interval and its lines, in ascending order. The unused ones at the end have no lines.
    Few([(u8, u8); FEW_MAX]),
    /// Empty intervals at the end are left out.
    All(Vec<u32>),
}

impl Default for Buckets {
    fn default() -> Self {
        Buckets::Few([(0, 0); FEW_MAX])
    }
}

impl Buckets {
    pub(super) fn get(&self, bucket: usize) -> u32 {
        match self {
            Buckets::Few(_) => self.iter().find(|(own, _)| *own == bucket).map_or(0, |(_, lines)| lines),
            Buckets::All(all) => all.get(bucket).copied().unwrap_or(0),
        }
    }

    /// The intervals that have lines, in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, u32)> {
        let (few, all): (&[(u8, u8)], &[u32]) = match self {
            Buckets::Few(few) => (few, &[]),
            Buckets::All(all) => (&[], all),
        };

        let few = few.iter().take_while(|pair| pair.1 > 0).map(|pair| (pair.0.into(), pair.1.into()));
        few.chain(all.iter().copied().enumerate().filter(|(_, lines)| *lines > 0))
    }

    /// The length of the list that is sent.
    pub(super) fn length(&self) -> usize {
        match self {
            Buckets::Few(_) => self.iter().last().map_or(0, |(bucket, _)| bucket + 1),
            Buckets::All(all) => all.len(),
        }
    }

    pub(super) fn add_line(&mut self, bucket: usize) {
        self.add_lines(bucket, 1);
    }

    pub(super) fn add(&mut self, other: &Buckets) {
        match other {
            Buckets::Few(_) => other.iter().for_each(|(bucket, lines)| self.add_lines(bucket, lines)),
            Buckets::All(all) => {
                let pairs = self.lengthened(all.len()).iter_mut().zip(all);
                pairs.for_each(|(own, lines)| *own = own.saturating_add(*lines));
            }
        }
    }

    fn add_lines(&mut self, bucket: usize, lines: u32) {
        if let Buckets::Few(few) = self
            && add_pair(few, bucket, lines).is_some()
        {
            return;
        }

        let own: &mut u32 = &mut self.lengthened(bucket + 1)[bucket];
        *own = own.saturating_add(lines);
    }

    /// All intervals, and at least so many.
    fn lengthened(&mut self, length: usize) -> &mut [u32] {
        if let Buckets::Few(_) = self {
            *self = Buckets::All(self.to_list(length));
        }
        let Buckets::All(all) = self else { unreachable!("the pairs have just been replaced") };

        if all.len() < length {
            all.reserve_exact(length.next_multiple_of(FEW_MAX) - all.len());
            all.resize(length, 0);
        }
        all
    }

    fn to_list(&self, length_min: usize) -> Vec<u32> {
        let mut all: Vec<u32> = vec![0; self.length().max(length_min)];

        self.iter().for_each(|(bucket, lines)| all[bucket] = lines);
        all
    }
}

/// Changes nothing if the lines do not fit.
fn add_pair(few: &mut [(u8, u8); FEW_MAX], bucket: usize, lines: u32) -> Option<()> {
    let (bucket, lines) = (u8::try_from(bucket).ok()?, u8::try_from(lines).ok()?);
    let position: usize = few.iter().position(|pair| pair.1 == 0 || pair.0 >= bucket)?;

    if few[position].0 == bucket {
        few[position].1 = few[position].1.checked_add(lines)?;
    } else if few[FEW_MAX - 1].1 == 0 {
        few.copy_within(position..FEW_MAX - 1, position + 1);
        few[position] = (bucket, lines);
    } else {
        return None;
    }
    Some(())
}

impl Encode for Buckets {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.to_list(0).encode(encoder)
    }
}

impl<Context> Decode<Context> for Buckets {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Vec::decode(decoder).map(Buckets::All)
    }
}

impl_borrow_decode!(Buckets);

#[cfg(test)]
mod tests {
    use bincode::config::standard;
    use proptest::prelude::{prop, proptest};
    use proptest::sample::select;

    use super::Buckets;

    proptest! {
        #[test]
        fn the_counts_and_the_sent_bytes_are_those_of_a_plain_list(
            parts in prop::collection::vec(
                prop::collection::vec((select(Vec::from_iter((0..15).chain([155, 300]))), select(vec![1, 2, 130])), 0..20),
                1..4,
            ),
        ) {
            let (mut sum, mut expected) = (Buckets::default(), Vec::<u32>::new());
            for part in parts {
                let mut buckets = Buckets::default();
                for (bucket, lines) in part {
                    (0..lines).for_each(|_| buckets.add_line(bucket));
                    expected.resize(expected.len().max(bucket + 1), 0);
                    expected[bucket] += lines;
                }
                sum.add(&buckets);
            }

            let sent = bincode::encode_to_vec(&sum, standard()).unwrap();
            assert_eq!(sent, bincode::encode_to_vec(&expected, standard()).unwrap());

            for buckets in [sum, bincode::decode_from_slice(&sent, standard()).unwrap().0] {
                let used = expected.iter().copied().enumerate().filter(|(_, lines)| *lines > 0);
                assert_eq!(Vec::from_iter(buckets.iter()), Vec::from_iter(used));
                assert_eq!(Vec::from_iter((0..buckets.length()).map(|bucket| buckets.get(bucket))), expected);
            }
        }
    }
}
