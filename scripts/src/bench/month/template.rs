//! Line templates, and the values that fill them. Most values are prepared, so that a line costs only a few copies.
//!
//! | Placeholder | Value |
//! | --- | --- |
//! | `{1-9}`, `{1~9}` | A number in the range. With `~`, small numbers are more frequent. |
//! | alternatives separated by `\|` | One of the alternatives |
//! | `{iso}`, `{clf}` | The line's time, as a logger or an access log writes it |
//! | `{host}` | A two-digit number that identifies the host |
//! | `{new_queue}`, `{queue}` | A new mail queue ID, or the latest one |
//! | any other name | A value of that list in [`Vocabulary::new`] |

use std::collections::BTreeMap;
use std::fmt::Write;
use std::rc::Rc;

use grapevine_storage::index::Day;
use grapevine_storage::testdata::Random;

use super::{DAY_S, SECOND_NS};

const CLIENTS: usize = 60_000;
const USERS: usize = 900;
const NOUN: &str = "{order|product|cart|customer|invoice|payment|shipment|review|coupon|article|\
                    category|refund|address|report|image|offer}";
const PATHS: [&str; 4] = [
    "/{noun}s/{1-90000}",
    "/static/{noun}.{hex}{hex}.{js|css|png|webp}",
    "/{en|de|fr}/{noun}s/{noun}-{noun}",
    "/search?q={noun}+{noun}&sort={price|date|name}",
];
const BROWSERS: [&str; 5] = [
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{110-140}.0.0.0 Safari/537.36",
    "Mozilla/5.0 (X11; Linux x86_64; rv:109.0) Gecko/20100101 Firefox/{110-140}.0",
    "Mozilla/5.0 (iPhone; CPU iPhone OS {15-18}_{0-6} like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) Mobile/15E148",
    "{curl|okhttp|python-requests|Wget}/{2-8}.{0-30}.{0-3}",
    "Mozilla/5.0 (Linux; Android {10-15}; K) AppleWebKit/537.36 Chrome/{110-140}.0.{5000-7000}.{10-200} Mobile Safari/537.36",
];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

#[derive(Clone)]
enum Part {
    Text(String),
    Uniform(Rc<[String]>),
    Skewed(Rc<[String]>),
    Number(u64, u64),
    SkewedNumber(u64, u64),
    IsoTime,
    AccessLogTime,
    Host,
    NewQueueId,
    QueueId,
}

/// A line with placeholders.
#[derive(Clone)]
pub(super) struct Template(Rc<[Part]>);

impl Template {
    /// A real line. The last digits of its long numbers vary, so that repetitions compress like real logs.
    pub(super) fn of_real_line(line: &str) -> Self {
        let mut parts = Vec::new();
        let mut copied = 0;
        let mut end = 0;
        for run in line.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit()) {
            end += run.len();
            if run.len() >= 5 && run[0].is_ascii_digit() {
                parts.extend([Part::Text(line[copied..end - 3].to_owned()), Part::Number(100, 999)]);
                copied = end;
            }
        }

        parts.push(Part::Text(line[copied..].to_owned()));
        Template(parts.into())
    }
}

/// The named placeholders.
pub(super) struct Vocabulary(BTreeMap<&'static str, Part>);

impl Vocabulary {
    pub(super) fn new() -> Self {
        let mut random = Random(1);
        let mut all = Vocabulary(BTreeMap::from([
            ("iso", Part::IsoTime),
            ("clf", Part::AccessLogTime),
            ("host", Part::Host),
            ("new_queue", Part::NewQueueId),
            ("queue", Part::QueueId),
            ("hex", Part::Uniform((0..=u16::MAX).map(|n| format!("{n:04x}")).collect())),
            ("user", Part::Skewed((0..USERS).map(|n| format!("account{}", n + 100)).collect())),
            ("client", Part::Skewed((0..CLIENTS).map(|rank| client(rank, &mut random)).collect())),
        ]));

        all.define("noun", 200, &[NOUN]);
        all.define("path", 20_000, &PATHS);
        all.define("browser", 400, &BROWSERS);
        all.define(
            "referrer",
            3000,
            &["-", "https://shop.example.com{path}", "https://{noun}{1-99}.example.org/"],
        );
        all.define("class", 40, &["{Order|Cart|Payment|Stock|Price|Account}{Service|Controller|Repository}"]);
        all.define("key", USERS, &[&("{hex}".repeat(10) + "{100-999}")]);
        all
    }

    /// Adds a list of `count` values, of which the first ones are the most frequent.
    fn define(&mut self, name: &'static str, count: usize, templates: &[&str]) {
        let templates: Vec<_> = templates.iter().map(|text| self.parse(text)).collect();
        let mut writer = LineWriter::new(self.0.len() as u64, 0);
        let values = templates.iter().cycle().take(count).map(|template| writer.line(template, 0));

        self.0.insert(name, Part::Skewed(values.collect()));
    }

    /// Panics if a placeholder is invalid, because all templates are part of the source.
    pub(super) fn parse(&self, text: &str) -> Template {
        let pieces = text.split(['{', '}']).enumerate().filter(|(_, piece)| !piece.is_empty());
        let parts =
            pieces.map(
                |(n, piece)| if n % 2 == 0 { Part::Text(piece.to_owned()) } else { self.placeholder(piece) },
            );

        Template(parts.collect())
    }

    fn placeholder(&self, text: &str) -> Part {
        let number = |digits: &str| digits.parse::<u64>().expect("the bounds of a range are numbers");

        if text.contains('|') {
            Part::Uniform(text.split('|').map(str::to_owned).collect())
        } else if let Some((low, high)) = text.split_once('-') {
            Part::Number(number(low), number(high))
        } else if let Some((low, high)) = text.split_once('~') {
            Part::SkewedNumber(number(low), number(high))
        } else {
            self.0[text].clone()
        }
    }
}

/// A hundred clients are in 203.0.113.0/24, and one in twenty uses IPv6.
fn client(rank: usize, random: &mut Random) -> String {
    let [a, b, c, d, ..] = random.draw().to_le_bytes();

    if rank % 600 == 450 {
        format!("203.0.113.{}", 101 + rank / 600)
    } else if rank % 20 == 7 {
        format!("2001:db8:{:x}{b:02x}::{:x}{d:02x}", a | 1, c | 1)
    } else {
        format!("{}.{b}.{c}.{d}", 11 + a % 180)
    }
}

/// A number from `low` to `high` with a probability that is inversely proportional to it, as in Zipf's law.
fn skewed(random: &mut Random, low: u64, high: u64) -> u64 {
    let fraction = random.draw() as f64 / u64::MAX as f64;

    ((low as f64 * ((high + 1) as f64 / low as f64).powf(fraction)) as u64).min(high)
}

/// Fills the templates of one stream.
pub(super) struct LineWriter {
    random: Random,
    host: usize,
    queue_id: u64,
    /// The day of the two dates.
    day: i64,
    iso_date: String,
    access_log_date: String,
}

impl LineWriter {
    pub(super) fn new(seed: u64, host: usize) -> Self {
        let mut random = Random(seed);
        let queue_id = random.draw() >> 24;

        LineWriter {
            random,
            host,
            queue_id,
            day: -1,
            iso_date: String::new(),
            access_log_date: String::new(),
        }
    }

    pub(super) fn line(&mut self, template: &Template, time_ns: i64) -> String {
        self.set_date(time_ns);
        let seconds = time_ns / SECOND_NS % DAY_S;
        let clock = || format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);

        let random = &mut self.random;
        let mut line = String::with_capacity(320);
        for part in &*template.0 {
            let written = match part {
                Part::Text(text) => line.write_str(text),
                Part::Uniform(values) => line.write_str(&values[random.below(values.len() as u64) as usize]),
                Part::Skewed(values) => {
                    line.write_str(&values[skewed(random, 1, values.len() as u64) as usize - 1])
                }
                Part::Number(low, high) => write!(line, "{}", low + random.below(high - low + 1)),
                Part::SkewedNumber(low, high) => write!(line, "{}", skewed(random, *low, *high)),
                Part::IsoTime => {
                    write!(line, "{} {}.{:03}", self.iso_date, clock(), time_ns / 1_000_000 % 1000)
                }
                Part::AccessLogTime => write!(line, "{}:{} +0000", self.access_log_date, clock()),
                Part::Host => write!(line, "{}", self.host + 10),
                Part::QueueId => write!(line, "{:010X}", self.queue_id),
                Part::NewQueueId => {
                    self.queue_id = random.draw() >> 24;
                    write!(line, "{:010X}", self.queue_id)
                }
            };
            written.expect("writing to a string succeeds");
        }
        line
    }

    fn set_date(&mut self, time_ns: i64) {
        let day = time_ns / SECOND_NS / DAY_S;
        if day == self.day {
            return;
        }

        let date = Day::of(time_ns).to_string();
        let month: usize = date[5..7].parse().expect("a day is written as YYYY-MM-DD");

        self.access_log_date = format!("{}/{}/{}", &date[8..], MONTHS[month - 1], &date[..4]);
        self.iso_date = date;
        self.day = day;
    }
}

#[cfg(test)]
mod tests {
    use super::{LineWriter, Template, Vocabulary};

    #[test]
    fn placeholders_are_filled() {
        let template = Vocabulary::new().parse("{iso} [{clf}] {host} {7-7} {8~8} {a|a}");
        let line = LineWriter::new(1, 2).line(&template, 1_700_000_000_012_345_678);

        assert_eq!(line, "2023-11-14 22:13:20.012 [14/Nov/2023:22:13:20 +0000] 12 7 8 a");
    }

    #[test]
    fn only_the_long_numbers_of_a_real_line_vary() {
        let line = LineWriter::new(1, 0).line(&Template::of_real_line("2017 {é} 42000."), 0);
        let digits = line.strip_prefix("2017 {é} 42").unwrap().strip_suffix('.').unwrap();

        assert!((100..1000).contains(&digits.parse::<u32>().unwrap()));
    }
}
