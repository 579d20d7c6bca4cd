//! The lines that were acknowledged and have not been deleted, expired or evicted since.

use std::collections::{BTreeMap, BTreeSet};

use crate::harness::Random;
use crate::harness::client::{Client, forward};
use crate::harness::push::Push;

/// Each line names one of this many users, by which searches and delete requests select it.
pub const USERS: u64 = 5;
/// The random characters of a line. Long lines fill a disk with little CPU time.
const PADDING: usize = 2000;
const DAY_NS: i64 = 86_400_000_000_000;

/// A UTC day, counted from 1970.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Day(pub i64);

impl Day {
    pub fn today() -> Self {
        Day(jiff::Timestamp::now().as_second() / 86_400)
    }

    fn of(time_ns: i64) -> Self {
        Day(time_ns / DAY_NS)
    }
}

/// Prints the date as in the names of a node's directories.
impl std::fmt::Debug for Day {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&jiff::Timestamp::from_second(self.0 * 86_400).unwrap().to_string()[..10])
    }
}

/// The query for the lines of one user, or of all users.
pub fn query(user: Option<u64>) -> String {
    format!(r#"{{app=~".+"}} |= "{}""#, line_filter(user))
}

fn line_filter(user: Option<u64>) -> String {
    user.map_or_else(|| "user=".to_owned(), |user| format!("user={user} "))
}

/// The expected lines by their timestamps, which are unique.
pub struct Ledger {
    lines: BTreeMap<i64, String>,
    generated: i64,
    random: Random,
}

impl Ledger {
    pub fn new(seed: u64) -> Self {
        Ledger { lines: BTreeMap::new(), generated: 0, random: Random(seed) }
    }

    /// Generates new lines at the start of a day. They are not expected until they are recorded.
    pub fn generate(&mut self, day: Day, count: u64, user: Option<u64>) -> Vec<Push> {
        let mut streams = ["api", "db", "web"].map(|app| Push::new([("app", app)], Vec::new()));

        for _ in 0..count {
            self.generated += 1;

            let user = user.unwrap_or_else(|| self.random.below(USERS));
            let mut text = format!("line={} user={user} ", self.generated);
            for _ in 0..PADDING / 16 {
                text += &format!("{:016x}", self.random.draw());
            }

            let stream = self.generated as usize % streams.len();
            streams[stream].lines.push((day.0 * DAY_NS + self.generated, text));
        }

        streams.into()
    }

    pub fn record(&mut self, streams: Vec<Push>) {
        self.lines.extend(streams.into_iter().flat_map(|stream| stream.lines));
    }

    pub fn remove_user(&mut self, user: u64) {
        let filter = line_filter(Some(user));

        self.lines.retain(|_, text| !text.contains(&filter));
    }

    pub fn remove_day(&mut self, day: Day) {
        self.lines.retain(|time, _| Day::of(*time) != day);
    }

    /// The days that have lines, oldest first.
    pub fn days(&self) -> Vec<Day> {
        let days: BTreeSet<Day> = self.lines.keys().map(|time| Day::of(*time)).collect();

        days.into_iter().collect()
    }

    /// Asserts that a search from the day `first` on returns exactly the expected lines.
    pub fn check(&self, client: &Client, first: Day, user: Option<u64>) {
        let result = client.lines(&forward(&query(user), first.0 * DAY_NS, client.now_ns()));
        let filter = line_filter(user);
        let mut missing: BTreeMap<_, _> =
            self.lines.iter().filter(|(_, text)| text.contains(&filter)).collect();

        let mut unexpected = Vec::new();
        for (time, text) in result.streams.values().flatten() {
            if missing.remove(time) != Some(text) {
                unexpected.push(time);
            }
        }

        assert!(
            missing.is_empty() && unexpected.is_empty() && result.warnings.is_empty(),
            "the search differs from the ledger; missing lines: {:?}, unexpected lines: {:?}, warnings: {:?}",
            count_by_day(missing.into_keys().collect()),
            count_by_day(unexpected),
            result.warnings,
        );
    }
}

fn count_by_day(times: Vec<&i64>) -> BTreeMap<Day, usize> {
    let mut counts = BTreeMap::new();

    for time in times {
        *counts.entry(Day::of(*time)).or_default() += 1;
    }

    counts
}
