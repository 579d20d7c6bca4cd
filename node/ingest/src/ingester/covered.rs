//! Tracks which pushes are already in packs, so that their entries are neither kept in heads nor accepted
//! again from a replica that rejoins.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_storage::index::{Day, Index, IndexError};
use grapevine_storage::push_id::{PushId, PushRun, PushSet};

use super::heads::HeadKey;

/// How long a flushed push is remembered at most. A replica that was down for longer may resend entries, which are then
/// stored twice. Queries and compaction deduplicate them.
pub const MEMORY: Duration = Duration::from_secs(6 * 60 * 60);
const WINDOW_MIN: Duration = Duration::from_secs(60);
/// How often old pushes are dropped from memory.
const EXPIRIES_PER_WINDOW: u32 = 12;
/// The number of most recent days whose flushed pushes are loaded at startup.
const LOADED_DAYS: usize = 3;

/// The approximate memory of one run in a set.
const RUN_BYTES: usize = 40;

/// The highest sequence number of each origin.
type Watermark = BTreeMap<u64, u64>;

/// Distinguishes old pushes from recent ones by their sequence numbers. The time at which a push was added cannot do
/// that, because the announcement of a compacted pack repeats all pushes of its source packs.
#[derive(Debug, Default)]
struct Ages {
    /// Replaces [`MEMORY`].
    window: Option<Duration>,
    current: Watermark,
    /// Earlier values of `current`, oldest first, each with its time.
    history: VecDeque<(i64, Watermark)>,
    /// Pushes up to these numbers were flushed before the window.
    expired: Watermark,
    /// The number of runs in all sets.
    runs: usize,
}

impl Ages {
    /// Moves on to the time `now`. Returns true if more pushes have expired. A clock that is set back counts as advancing.
    fn advance(&mut self, now: i64) -> bool {
        let window = self.window.unwrap_or(MEMORY);
        let age = |at: i64| Duration::from_nanos(now.abs_diff(at));
        if self.history.back().is_none_or(|(at, _)| age(*at) >= window / EXPIRIES_PER_WINDOW) {
            self.history.push_back((now, std::mem::take(&mut self.current)));
        }
        let mut has_expired = false;
        while let Some((_, watermark)) = self.history.pop_front_if(|(at, _)| age(*at) >= window) {
            watermark.into_iter().for_each(|(origin, last)| raise(&mut self.expired, origin, last));
            has_expired = true;
        }
        has_expired
    }

    fn record(&mut self, pushes: &PushSet) {
        pushes.runs().for_each(|run| raise(&mut self.current, run.origin, last_of(&run)));
    }
}

/// The runs of a set that end after a watermark.
fn runs_after<'a>(watermark: &'a Watermark, pushes: &'a PushSet) -> impl Iterator<Item = PushRun> + 'a {
    pushes.runs().filter(|run| watermark.get(&run.origin).is_none_or(|last| last_of(run) > *last))
}

fn raise(watermark: &mut Watermark, origin: u64, sequence: u64) {
    let highest = watermark.entry(origin).or_default();
    *highest = sequence.max(*highest);
}

fn last_of(run: &PushRun) -> u64 {
    run.first.saturating_add(run.more)
}

/// The pushes that are in packs, by tenant, day and stream.
#[derive(Debug, Default)]
pub struct Covered {
    sets: Mutex<BTreeMap<HeadKey, CoveredPushes>>,
    turns: Mutex<Turns>,
    ages: Mutex<Ages>,
    /// The number of runs beyond which the oldest expire early.
    runs_max: Option<usize>,
}

/// The turn of the last addition to each day. Entries that disappeared from a head were flushed in a later turn.
#[derive(Debug, Default)]
struct Turns {
    now: u64,
    of_days: BTreeMap<Day, u64>,
}

#[derive(Debug, Default)]
struct CoveredPushes {
    pushes: PushSet,
    /// The time of the latest addition, in nanoseconds since the Unix epoch.
    at: i64,
}

impl Covered {
    /// Loads the flushed pushes of the most recent days from the index.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn load(index: &Index) -> Result<Self, IndexError> {
        Self::load_within(index, usize::MAX)
    }

    /// An empty instance whose runs take about `bytes` of memory at most.
    pub(super) fn within(bytes: usize) -> Self {
        Covered { runs_max: Some(bytes / RUN_BYTES), ..Covered::default() }
    }

    /// Like [`Self::load`], with a memory limit.
    pub(super) fn load_within(index: &Index, bytes: usize) -> Result<Self, IndexError> {
        let covered = Covered::within(bytes);
        for day in index.days()?.into_iter().rev().take(LOADED_DAYS) {
            let Some(open) = index.day(day)? else { continue };
            if !open.overview()?.has_covers {
                continue;
            }
            open.read(|snapshot| {
                snapshot.each_cover(|known| {
                    let key = HeadKey { tenant: known.tenant.into(), day, id: known.cover.stream };
                    covered.insert(&mut lock(&covered.ages), &key, &known.cover.pushes, known.at);
                })
            })?;
        }
        Ok(covered)
    }

    /// Shortens how long pushes are remembered. Delete requests rely on [`MEMORY`] as the upper limit.
    pub fn set_window(&self, window: Duration) {
        lock(&self.ages).window = Some(window.clamp(WINDOW_MIN, MEMORY));
    }

    fn sets(&self) -> MutexGuard<'_, BTreeMap<HeadKey, CoveredPushes>> {
        self.sets.lock().expect("no one panics with the sets locked")
    }

    fn turns(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock().expect("no one panics with the turns locked")
    }

    /// Records that these pushes are in packs as of `at`. Call it before their head releases them.
    pub fn add(&self, key: &HeadKey, pushes: &PushSet, at: i64) {
        let mut ages = lock(&self.ages);
        if ages.advance(at) {
            ages.runs = self.remove_until(&ages.expired);
        }
        self.insert(&mut ages, key, pushes, at);
    }

    /// Removes the runs up to a watermark, and returns the number of the others.
    fn remove_until(&self, watermark: &Watermark) -> usize {
        let mut sets = self.sets();
        sets.retain(|_, known| {
            known.pushes = runs_after(watermark, &known.pushes).collect();
            !known.pushes.is_empty()
        });
        sets.values().map(|known| known.pushes.run_count()).sum()
    }

    /// The watermark below which each origin has half of its runs.
    fn median(&self) -> Watermark {
        let mut ends: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for run in self.sets().values().flat_map(|known| known.pushes.runs()) {
            ends.entry(run.origin).or_default().push(last_of(&run));
        }
        let median = |(origin, mut ends): (u64, Vec<u64>)| {
            let middle = (ends.len() / 2).checked_sub(1)?;
            Some((origin, *ends.select_nth_unstable(middle).1))
        };
        ends.into_iter().filter_map(median).collect()
    }

    fn insert(&self, ages: &mut Ages, key: &HeadKey, pushes: &PushSet, at: i64) {
        if self.runs_max.is_some_and(|most| ages.runs > most) {
            ages.runs = self.remove_until(&self.median());
        }
        ages.record(pushes);
        let mut sets = self.sets();
        let known = sets.entry(key.clone()).or_default();
        ages.runs -= known.pushes.run_count();
        runs_after(&ages.expired, pushes).for_each(|run| known.pushes.insert_run(run));
        ages.runs += known.pushes.run_count();
        known.at = known.at.max(at);
        drop(sets);
        let mut turns = self.turns();
        turns.now += 1;
        let now = turns.now;
        turns.of_days.insert(key.day, now);
    }

    /// Starts a new turn without an addition, so that readers notice another change of the heads.
    pub fn advance_turn(&self) {
        self.turns().now += 1;
    }

    /// A counter that increases with every addition.
    pub fn turn(&self) -> u64 {
        self.turns().now
    }

    /// The days that have had additions since a turn.
    pub fn days_since(&self, turn: u64) -> Vec<Day> {
        let turns = self.turns();
        turns.of_days.iter().filter(|(_, at)| **at > turn).map(|(day, _)| *day).collect()
    }

    /// Whether a push is known to be in a pack.
    pub fn contains(&self, key: &HeadKey, push: PushId) -> bool {
        self.sets().get(key).is_some_and(|known| known.pushes.contains(push))
    }

    /// Removes the sets whose last addition is older than `before`.
    pub fn forget(&self, before: i64) {
        self.sets().retain(|_, known| known.at >= before);
    }
}

#[cfg(test)]
mod tests {
    use grapevine_storage::index::Day;
    use grapevine_storage::push_id::PushId;
    use grapevine_storage::stream::StreamId;

    use super::{Covered, HeadKey};

    #[test]
    fn a_shorter_window_forgets_pushes_sooner() {
        let key = HeadKey { tenant: "t".into(), day: Day(1), id: StreamId(1) };
        let push = |minute: i64| PushId { origin: 1, sequence: 2 * minute as u64 };
        let covered = Covered::default();
        covered.set_window(std::time::Duration::from_secs(120));
        for minute in 0..=5 {
            covered.add(&key, &[push(minute)].into_iter().collect(), minute * 60_000_000_000);
        }
        assert!(!covered.contains(&key, push(2)) && covered.contains(&key, push(3)));
    }

    #[test]
    fn memory_levels_off_although_compactions_repeat_all_pushes_of_a_stream() {
        const MINUTE: i64 = 60_000_000_000;
        let key = |stream| HeadKey { tenant: "t".into(), day: Day(1), id: StreamId(stream) };
        // Every other push belongs to another stream, so no two are joined into a run.
        let push = |minute: i64| PushId { origin: 1, sequence: 2 * minute as u64 };
        let covered = Covered::default();
        covered.add(&key(2), &[PushId { origin: 2, sequence: 0 }].into_iter().collect(), 0);
        for minute in 0..24 * 60 {
            let first = if minute % 60 == 0 { 0 } else { minute };
            covered.add(&key(1), &(first..=minute).map(push).collect(), minute * MINUTE);
            assert!(covered.contains(&key(1), push((minute - 6 * 60).max(0))), "minute {minute}");
            assert!(covered.sets()[&key(1)].pushes.run_count() <= 7 * 60, "minute {minute}");
        }
        assert_eq!(covered.sets().len(), 1, "the idle stream is forgotten");
    }

    #[test]
    fn many_interleaved_streams_stay_within_the_memory_limit_and_keep_their_latest_pushes() {
        let key = |n: u64| HeadKey { tenant: "t".into(), day: Day(1), id: StreamId((n % 100).into()) };
        let (covered, push) =
            (Covered::within(1000 * super::RUN_BYTES), |sequence| PushId { origin: 1, sequence });
        (0..20_000).for_each(|n| covered.add(&key(n), &[push(n)].into_iter().collect(), 0));
        assert!(covered.sets().values().map(|known| known.pushes.run_count()).sum::<usize>() <= 1001);
        assert!((19_500..20_000).all(|n| covered.contains(&key(n), push(n))));
        covered.add(&key(0), &[push(1)].into_iter().collect(), 0);
        assert!(covered.contains(&key(0), push(1)), "a slow stream flushes old pushes");
    }

    #[test]
    fn covered_pushes_expire_when_no_more_are_added() {
        let key = |stream| HeadKey { tenant: "t".into(), day: Day(1), id: StreamId(stream) };
        let push = PushId { origin: 1, sequence: 7 };
        let covered = Covered::default();
        covered.add(&key(1), &[push].into_iter().collect(), 10);
        covered.add(&key(2), &[push].into_iter().collect(), 20);
        assert!(covered.contains(&key(1), push) && covered.contains(&key(2), push));
        assert!(!covered.contains(&key(3), push));
        let turn = covered.turn();
        covered.forget(11);
        assert!(!covered.contains(&key(1), push) && covered.contains(&key(2), push));
        assert_eq!(covered.days_since(turn), []);
        covered.add(&HeadKey { day: Day(2), ..key(1) }, &[push].into_iter().collect(), 30);
        assert_eq!((covered.days_since(turn), covered.days_since(0)), (vec![Day(2)], vec![Day(1), Day(2)]));
    }
}
