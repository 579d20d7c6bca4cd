//! Plants changes in generated logs with drift, sessions, bursts, rare messages and periodic jobs.

use grapevine_logql::level::LevelSources;
use grapevine_logql::parse::parse_log;
use grapevine_logql::pipeline::{Options, Pipeline};
use grapevine_storage::testdata::{LogLines, Random};

use super::counter::{Counter, Tables};
use super::counts::Subject;
use super::ranking::Evidence;
use super::{Change, DAY, HOUR, Period, Verdict, candidates, history_periods, report};

const LENGTH: i64 = HOUR / 6;
const SURVEY_BYTES: usize = 2 << 20;
const HOSTS: [&str; 5] = ["web1", "web2", "db1", "db2", "gate"];
const WITH_FIELDS: &str = r#"{host=~".+"} | __fields__="*""#;

/// The lines of one period, each with its host and time.
struct Logs {
    period: Period,
    random: Random,
    lines: Vec<(&'static str, i64, String)>,
}

fn word(random: &mut Random) -> String {
    (0..7).map(|_| char::from(b'g' + random.below(20) as u8)).collect()
}

fn request(random: &mut Random, status: u16, client: u64) -> String {
    let id = random.draw();
    format!(r#"{{"msg":"request served","status":{status},"client":"c{client}","id":"{id:x}"}}"#)
}

impl Logs {
    fn empty(period: Period) -> Self {
        Logs { period, random: Random(period.start as u64), lines: Vec::new() }
    }

    fn usual(period: Period) -> Self {
        let mut logs = Logs::empty(period);
        for (host, kind) in HOSTS.into_iter().zip([1, 9, 12, 13, 15]) {
            let mut text = LogLines::new(kind, logs.random.draw());
            let count = 120 + logs.random.below(60);
            logs.add(host, count, LENGTH, |_| text.next_entry().1);
        }

        for _ in 0..40 {
            let client = logs.random.below(500);
            let count = 1 + 60 / (1 + logs.random.below(20));
            logs.add("edge", count, LENGTH / 10, |random| request(random, 200, client));
        }
        logs.add("edge", 3, LENGTH, |random| request(random, 503, 0));
        logs.add("gate", 20, LENGTH, |random| format!("Invalid user {} from 192.0.2.1", word(random)));
        logs.add("db1", 60, LENGTH, |random| format!("checkpoint {} complete", random.draw()));

        for _ in 0..15 {
            let mut rare = Random(logs.random.below(100));
            logs.add("db1", 1, LENGTH, |_| [word(&mut rare), word(&mut rare), word(&mut rare)].join(" "));
        }
        for _ in 0..logs.random.below(4) {
            logs.add("web2", 25, 1000, |_| "WARN cache is cold, retrying".to_owned());
        }
        if period.start % HOUR == 0 {
            logs.add("batch", 150, LENGTH / 2, |random| format!("archived file {}", random.draw()));
        }

        logs.lines
            .extend((0..10).map(|beat| ("ups", period.start + beat * LENGTH / 10, "battery ok".to_owned())));
        logs
    }

    /// Adds lines at random times within some part of the period that has this length.
    fn add(
        &mut self,
        host: &'static str,
        count: u64,
        length: i64,
        mut text: impl FnMut(&mut Random) -> String,
    ) {
        let start = self.period.start + self.random.below((LENGTH - length + 1) as u64) as i64;
        for _ in 0..count {
            self.lines.push((host, start + self.random.below(length as u64) as i64, text(&mut self.random)));
        }
    }

    fn count(&self, query: &str, subjects: &[Subject]) -> Tables {
        let counter = Counter::new(self.period, subjects).unwrap();
        let pipeline = Pipeline::compile(&parse_log(query).unwrap().stages, &counter.wanted()).unwrap();
        let options = Options { levels: (query == WITH_FIELDS).then(LevelSources::usual), now: 0 };

        let mut tables = Tables::new(subjects.len(), SURVEY_BYTES);
        for stream in self.lines.chunk_by(|one, next| one.0 == next.0) {
            let labels = [("host", stream[0].0)];
            let mut stages = pipeline.stream(&labels, &options);
            for (_, time, text) in stream {
                counter.add(
                    &labels,
                    *time,
                    &stages.process(*time, text.as_bytes(), &[]).unwrap(),
                    &mut tables,
                );
                assert!(tables.survey.bytes() <= SURVEY_BYTES);
            }
            Counter::end_stream(&labels, &mut tables);
        }
        tables
    }
}

/// Periods that share no history, and that start at each sixth of an hour in turn.
fn period(number: usize) -> Period {
    let start = (number as i64 + 1) * (3 * DAY + LENGTH);
    Period { start, end: start + LENGTH }
}

/// Returns the significant changes.
fn compare(query: &str, selected: &Logs, baseline: &Logs, history: &[Period]) -> Vec<Change> {
    let survey = |logs: &Logs| logs.count(query, &[]).survey.take();
    let (candidates, _) = candidates::choose(&survey(selected), &survey(baseline));

    let subjects = Vec::from_iter(candidates.iter().map(|candidate| candidate.subject.clone()));
    let tally = |logs: &Logs| logs.count(query, &subjects).tally;
    let history = history.iter().map(|period| tally(&Logs::usual(*period))).collect();
    let evidence = Evidence { history, ..Evidence::new(candidates, tally(selected), tally(baseline)) };

    let mut changes = report::changes(&evidence, &parse_log(query).unwrap());
    changes.retain(|change| change.verdict == Verdict::Significant);
    changes
}

fn compare_with_usual(selected: &Logs) -> Vec<Change> {
    let baseline = selected.period.earlier_by(LENGTH);
    compare(WITH_FIELDS, selected, &Logs::usual(baseline), &history_periods(selected.period, baseline))
}

/// Text of the row that names the cause, and the change.
type Incident = (&'static str, fn(&mut Logs));

const INCIDENTS: [Incident; 10] = [
    ("bad sector", |logs| logs.add("db2", 3, LENGTH, |random| format!("ERROR bad sector {}", random.draw()))),
    ("was made an admin", |logs| {
        logs.add("gate", 3, LENGTH, |random| format!("{} was made an admin", word(random)))
    }),
    ("pool is closed", |logs| {
        logs.add("edge", 200, LENGTH / 5, |_| r#"{"msg":"pool is closed"}"#.to_owned())
    }),
    ("Invalid user <_>", |logs| {
        logs.add("gate", 150, LENGTH, |random| format!("Invalid user {} from 192.0.2.1", word(random)))
    }),
    ("checkpoint", |logs| logs.add("db1", 200, LENGTH, |_| "checkpoint 7 complete".to_owned())),
    ("checkpoint", |logs| logs.lines.retain(|line| !line.2.starts_with("checkpoint"))),
    ("db2", |logs| logs.lines.retain(|line| line.0 != "db2")),
    ("ups", |logs| logs.lines.retain(|line| line.0 != "ups")),
    ("c999", |logs| logs.add("edge", 600, LENGTH, |random| request(random, 200, 999))),
    ("503", |logs| {
        logs.lines.iter_mut().step_by(4).for_each(|line| line.2 = line.2.replace(r#"":200"#, r#"":503"#))
    }),
];

#[test]
fn the_planted_cause_is_among_the_first_three_rows() {
    for (number, (cause, plant)) in INCIDENTS.iter().cycle().take(20).enumerate() {
        let mut logs = Logs::usual(period(number));
        plant(&mut logs);

        let changes = compare_with_usual(&logs);
        assert!(
            changes.iter().take(3).any(|change| change.value.contains(cause)),
            "{number}, {cause}: {changes:#?}"
        );
    }
}

#[test]
fn at_most_one_of_twenty_quiet_periods_reports_anything() {
    let results = (20..40).map(|number| compare_with_usual(&Logs::usual(period(number))));
    let reports = Vec::from_iter(results.filter(|changes| !changes.is_empty()));

    assert!(reports.len() <= 1, "{reports:#?}");
}

#[test]
fn three_new_lines_are_found_among_a_million_with_too_many_different_words() {
    let [mut selected, mut baseline] = [period(0), period(0).earlier_by(LENGTH)].map(Logs::empty);
    for (logs, rare) in [(&mut selected, &["fan 1 failed", "door 1 open"][..]), (&mut baseline, &[])] {
        for _ in 0..3 {
            rare.iter().for_each(|text| logs.add("gate", 1, LENGTH, |_| (*text).to_owned()));
            logs.add("gate", 7_000, LENGTH, |random| format!("query for {}", word(random)));
            logs.add("gate", 160_000, LENGTH, |_| "ok".to_owned());
        }
    }
    baseline.add("gate", 1, LENGTH, |_| "door 2 open".to_owned());

    let changes = compare(r#"{host="gate"}"#, &selected, &baseline, &[]);
    let rows =
        Vec::from_iter(changes.iter().map(|change| (&*change.value, change.count, change.baseline_count)));
    assert_eq!(rows, [("fan <_> failed", 3, 0)]);
}

#[test]
fn new_messages_keep_their_rows_and_their_source_is_merged_into_one() {
    let mut logs = Logs::usual(period(2));
    logs.add("db2", 900, LENGTH, |_| "ERROR disk is full".to_owned());
    logs.add("db2", 600, LENGTH, |_| "ERROR cannot commit".to_owned());

    let changes = compare_with_usual(&logs);
    assert_eq!(Vec::from_iter(changes.iter().map(|change| change.count)), [900, 600], "{changes:#?}");
    assert_eq!(changes[0].related[0].value, "db2");
}
