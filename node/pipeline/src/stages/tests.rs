//! Stages keep the user's data where Promtail's lose it, and report what they alter.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use proptest::prelude::proptest;

use super::pieces::PIECE_WAIT;
use super::recorder::{Change, Named, Recorder};
use super::{Now, Pipeline};
use crate::entry::Entry;
use crate::labels::Labels;
use crate::limits::LINE_BYTES_MAX;
use crate::loss::Loss;
use crate::yaml::{Problem, Remarks, read};

const TIME: &str = "2024-01-01T00:00:00Z";
const NANOS: i64 = 1_704_067_200_000_000_000;
const TIMESTAMP: &str = r"[regex: {expression: '^(?P<t>\S+) '}, timestamp: {source: t, format: RFC3339}]";

/// The effects and reasons that were reported.
#[derive(Debug, Default)]
struct Losses(Mutex<BTreeSet<(&'static str, &'static str)>>);

impl Recorder for Losses {
    fn record_loss(&self, loss: &Loss, _: &str, _: &dyn Display) {
        self.0.lock().unwrap().insert((loss.effect.name(), loss.reason));
    }

    fn record_drop(&self, _: &str) {}

    fn record_metric(&self, _: &Named, _: &Labels, _: Change, _: i64) {}
}

struct Run {
    pipeline: Pipeline,
    losses: Losses,
    time: i64,
}

fn build(stages: &str) -> Result<(Pipeline, Vec<Problem>), Problem> {
    let remarks = Remarks::default();
    let pipeline = Pipeline::read(Some(&read(stages).unwrap()), &remarks)?;
    Ok((pipeline, remarks.into_vec()))
}

fn entry(line: &str) -> Entry {
    let labels = Arc::new(Labels::from([("filename".to_owned(), "/a.log".to_owned())]));
    Entry { labels, line: Bytes::copy_from_slice(line.as_bytes()), ..Entry::default() }
}

fn texts(entries: &[Entry]) -> Vec<&str> {
    entries.iter().map(|entry| std::str::from_utf8(&entry.line).unwrap()).collect()
}

fn offsets(entries: &[Entry]) -> Vec<i64> {
    entries.iter().map(|entry| entry.timestamp - NANOS).collect()
}

fn docker(text: &str, stream: &str) -> String {
    serde_json::json!({"log": text, "stream": stream, "time": TIME}).to_string()
}

impl Run {
    fn new(stages: &str) -> Run {
        Run { pipeline: build(stages).unwrap().0, losses: Losses::default(), time: NANOS }
    }

    fn give(&mut self, lines: &[impl AsRef<str>]) -> Vec<Entry> {
        let (now, mut out) = (Now::new(self.time, &self.losses), Vec::new());
        for line in lines {
            self.pipeline.process(entry(line.as_ref()), &now, &mut |entry| out.push(entry));
        }
        out
    }

    fn wait(&mut self, nanos: i64) -> Vec<Entry> {
        self.time += nanos;
        let mut out = Vec::new();
        if self.pipeline.due().is_some_and(|due| due <= self.time) {
            self.pipeline.release(false, &Now::new(self.time, &self.losses), &mut |entry| out.push(entry));
        }
        out
    }

    fn reasons(&self) -> Vec<String> {
        self.losses.0.lock().unwrap().iter().map(|(_, reason)| (*reason).to_owned()).collect()
    }
}

#[test]
fn repeated_lines_get_another_timestamp_and_keep_their_order() {
    let lines = ["a", "a", "b", "a", "b"].map(|text| format!("{TIME} {text}"));
    assert_eq!(offsets(&Run::new(TIMESTAMP).give(&lines)), [0, 1, 1, 2, 2]);
    let lines = ["a", "b", "c"].map(|text| format!("{TIME} {text}"));
    assert_eq!(offsets(&Run::new(TIMESTAMP).give(&lines)), [0, 0, 0]);
    let lines = ["a", "a"].map(|text| format!("{TIME} stdout F {text}"));
    assert_eq!(offsets(&Run::new("[cri: {}]").give(&lines)), [0, 1]);
}

#[test]
fn lines_that_become_equal_after_a_nested_timestamp_stage_stay_apart() {
    let stages = format!(
        "[match: {{selector: '{{filename=\"/a.log\"}}', stages: {TIMESTAMP}}}, replace: {{expression: 'id=(.)', replace: x}}]"
    );
    assert_eq!(offsets(&Run::new(&stages).give(&[format!("{TIME} id=1"), format!("{TIME} id=2")])), [0, 1]);
}

#[test]
fn repetitions_after_a_restart_get_the_timestamps_that_they_would_have_had() {
    let (line, mut run) = (format!("{TIME} a"), Run::new(TIMESTAMP));
    run.pipeline.replay(vec![entry(&line), entry(&line), entry("invalid time"), entry(&line)], NANOS);
    assert_eq!(offsets(&run.give(&[&line, &line])), [3, 4]);
    assert!(run.reasons().is_empty());
}

#[test]
fn docker_pieces_are_joined_by_stream() {
    let (piece, mut run) = ("A".repeat(16_384), Run::new("[docker: {}, output: {source: output}]"));
    let lines = [(&*piece, "stdout"), ("other\n", "stderr"), (&*piece, "stdout"), ("end\n", "stdout")];
    let out = run.give(&lines.map(|(text, stream)| docker(text, stream)));
    assert!(texts(&out) == ["other\n", format!("{piece}{piece}end\n").as_str()]);
    // A container's last output may lack a newline. It does not belong to the first line after a restart.
    let later = docker("started\n", "stdout").replace("2024", "2025");
    assert_eq!(texts(&run.give(&[docker("exit", "stdout"), later])), ["exit", "started\n"]);
    assert!(run.give(&[docker("bye", "stdout")]).is_empty());
    assert_eq!(texts(&run.wait(PIECE_WAIT)), ["bye"]);
    assert!(run.reasons().is_empty());
}

#[test]
fn a_piece_without_a_continuation_is_sent_after_the_wait() {
    let piece = "A".repeat(16_384);
    for (stages, line) in
        [("[docker: {}]", docker(&piece, "stdout")), ("[cri: {}]", format!("{TIME} stdout P {piece}"))]
    {
        let mut run = Run::new(stages);
        assert!(run.give(&[line]).is_empty() && run.wait(PIECE_WAIT - 1).is_empty());
        assert!(texts(&run.wait(1)) == [piece.as_str()]);
        assert_eq!(run.reasons(), ["partial_line_incomplete"]);
    }
}

#[test]
fn pieces_above_the_line_limit_are_sent_in_parts() {
    let (piece, mut run) =
        (format!("{TIME} stdout P {}", "A".repeat(LINE_BYTES_MAX / 2)), Run::new("[cri: {}]"));
    let out = run.give(&[&piece, &piece, &piece, &format!("{TIME} stdout F end")]);
    assert_eq!(
        out.iter().map(|entry| entry.line.len()).collect::<Vec<_>>(),
        [LINE_BYTES_MAX, LINE_BYTES_MAX / 2 + 3]
    );
    assert_eq!(run.reasons(), ["partial_line_incomplete"]);
}

#[test]
fn multiline_after_docker_adds_no_empty_lines_and_keeps_real_ones() {
    let lines = ["E 1\n", " a\n", "\n", " b\n", "E 2\n"].map(|text| docker(text, "stdout"));
    assert_eq!(
        texts(&Run::new("[docker: {}, multiline: {firstline: ^E}]").give(&lines)),
        ["E 1\n a\n\n b\n"]
    );
    assert_eq!(texts(&Run::new("[multiline: {firstline: ^E}]").give(&["E", "", "a", "E"])), ["E\n\na"]);
}

fn extracted(line: &str) -> String {
    texts(&Run::new("[json: {expressions: {v: 'a[0]'}}, output: {source: v}]").give(&[line]))[0].to_owned()
}

#[test]
fn json_integers_keep_all_digits() {
    for value in [
        "1234567890123456789",
        "-9223372036854775807",
        "340282366920938463463374607431768211455",
        "[18446744073709551615]",
        "1.5",
    ] {
        assert_eq!(extracted(&format!("{{\"a\": [{value}]}}")), value);
    }
}

proptest! {
    #[test]
    fn json_surrogates_are_decoded_like_utf_16(parts in proptest::collection::vec(0_usize..5, 0..8)) {
        let written = [r"\ud83d", r"\uDE00", r"\\", "ud83d", "é"];
        let units: [&[u16]; 5] = [&[0xd83d], &[0xde00], &[0x5c], &[0x75, 0x64, 0x38, 0x33, 0x64], &[0xe9]];
        let text: String = parts.iter().map(|at| written[*at]).collect();
        let expected: Vec<u16> = parts.iter().flat_map(|at| units[*at]).copied().collect();
        assert_eq!(extracted(&format!("{{\"a\": [\"{text}\"]}}")), String::from_utf16_lossy(&expected));
    }
}

#[test]
fn location_applies_to_named_formats_and_must_exist() {
    let stages = |format: &str, location: &str| {
        format!(
            "[regex: {{expression: '(?P<t>.*)'}}, timestamp: {{source: t, format: {format}, location: {location}}}]"
        )
    };
    for (format, line) in
        [("ANSIC", "Mon Jan  1 01:00:00 2024"), ("UnixDate", "Mon Jan  1 01:00:00 CET 2024")]
    {
        assert_eq!(offsets(&Run::new(&stages(format, "Europe/Berlin")).give(&[line])), [0], "{format}");
    }
    for format in ["RFC3339", "Unix", "'2006-01-02'"] {
        assert!(build(&stages(format, "No/Where")).unwrap_err().to_string().contains("No/Where"), "{format}");
    }
}

#[test]
fn settings_that_promtail_accepts_without_effect_get_a_warning() {
    for (stages, named) in [
        ("[timestamp: {source: t, format: 'yyyy-MM-dd'}]", "yyyy-MM-dd"),
        ("[timestamp: {source: t, format: Unix, fallback_formats: ['%Y-%m-%d']}]", "%Y-%m-%d"),
        ("- labels:\n", "no labels"),
        ("[static_labels: {a.b: c}]", "a_b"),
    ] {
        let remarks = build(stages).unwrap().1;
        assert!(remarks.len() == 1 && remarks[0].to_string().contains(named), "{stages}: {remarks:?}");
    }
    for format in ["ANSIC", "UnixDate", "RubyDate", "RFC822", "RFC850", "RFC1123Z", "RFC3339Nano", "UnixMs"] {
        assert!(
            build(&format!("[timestamp: {{source: t, format: {format}}}]")).unwrap().1.is_empty(),
            "{format}"
        );
    }
}

#[test]
fn every_unintended_change_is_counted_by_reason() {
    let (piece, last) = (format!("{TIME} stdout P abc"), format!("{TIME} stdout F d"));
    let cases: [(&str, &[&str], &str); 9] = [
        (TIMESTAMP, &["yesterday a"], "timestamp_invalid"),
        (TIMESTAMP, &["a"], "timestamp_missing"),
        ("[json: {drop_malformed: true, expressions: {a: a}}]", &["{"], "json_malformed"),
        ("[limit: {rate: 1, burst: 1, drop: true}]", &["a", "b"], "rate_limited"),
        ("[multiline: {firstline: ^E, max_lines: 2}]", &["E", "a", "b"], "multiline_split"),
        ("[template: {source: a, template: '{{ div 1 0 }}'}]", &["a"], "template_failed"),
        ("[replace: {expression: (a), replace: '{{ repeat 3000000 .Value }}'}]", &["aa"], "template_failed"),
        (
            "[cri: {max_partial_line_size: 2, max_partial_line_size_truncate: true}]",
            &[&piece, &last],
            "partial_line_truncated",
        ),
        (
            "[cri: {max_partial_lines: 1}]",
            &[&piece, &piece.replace("stdout", "stderr")],
            "partial_line_incomplete",
        ),
    ];
    for (stages, lines, reason) in cases {
        let mut run = Run::new(stages);
        run.give(lines);
        assert_eq!(run.reasons(), [reason], "{stages}");
    }
}

#[test]
fn log_format_joins_only_the_lines_of_one_writer_and_holds_few_events() {
    let mut run = Run::new("[log_format: {timestamp: false}]");
    let mut write = |writer: u32, text: &str| {
        let (mut line, mut out) = (entry(text), Vec::new());
        line.extracted.writer = writer;
        run.pipeline.process(line, &Now::new(NANOS, &run.losses), &mut |entry| out.push(entry));
        out
    };

    for (writer, text) in [(1, "ERROR a"), (2, "b"), (3, "ERROR c"), (1, "more of a"), (3, "more of c")] {
        assert!(write(writer, text).is_empty());
    }
    let evicted: Vec<Entry> = (4..1000).flat_map(|writer| write(writer, "other")).collect();
    assert_eq!(texts(&evicted[..3]), ["b", "ERROR a\nmore of a", "ERROR c\nmore of c"]);

    let held = run.wait(1_000_000_000).len();
    assert!(held < 100 && evicted.len() + held == 999, "{held}");
    assert!(run.reasons().is_empty());
}

#[test]
fn log_format_reports_future_timestamps_and_late_continuations() {
    let mut run = Run::new("[log_format: {}]");
    run.give(&[format!("{TIME} ERROR a"), "2200-01-01T00:00:00Z ERROR b".to_owned()]);
    assert_eq!(offsets(&run.wait(PIECE_WAIT)), [0]);

    run.give(&["\tat c"]);
    assert_eq!(texts(&run.wait(PIECE_WAIT)), ["\tat c"]);
    assert_eq!(run.reasons(), ["multiline_split", "timestamp_future"]);
}

#[test]
fn log_format_reads_a_number_after_a_word_only_in_a_log_with_unix_times() {
    let mut run = Run::new("[log_format: {multiline: false}]");
    let entries = run.give(&["order 1234567890", "- 1704067199 a", "ALERT 1704067200 b"]);

    assert_eq!(offsets(&entries), [-NANOS, -1_000_000_000, 0]);
}

#[test]
fn a_node_rejects_log_format_without_reading_its_files() {
    let stages = r#"[match: {selector: '{a="b"}', stages: [log_format: {format_files: [missing.toml]}]}]"#;
    let problem = super::SharedPipeline::read(&read(stages).unwrap(), &|_| Ok(())).unwrap_err();

    assert!(problem.message.contains("cannot run in a node"), "{problem}");
    assert!(build(stages).unwrap_err().message.contains("missing.toml"));
}

proptest! {
    #[test]
    fn log_format_keeps_all_text_in_order(
        lines in proptest::collection::vec("(|\t|# Time: |Oct  1 02:00:00 |2023-10-29 02:30:00 ERROR ){2}\\PC{0,9}", 1..9),
    ) {
        let mut run = Run::new("[log_format: {location: Europe/Berlin}]");
        let mut events = run.give(&lines);
        events.extend(run.wait(PIECE_WAIT));

        assert_eq!(texts(&events).join("\n"), lines.join("\n"));
    }
}

#[test]
fn the_lines_of_a_burst_stay_in_order_if_the_later_ones_are_delayed() {
    let mut run = Run::new("[log_format: {multiline: false}]");
    let mut seconds = Vec::new();

    for (written, read) in [(0, 1), (0, 60), (100, 200)] {
        let [written, read] = [written, read].map(|seconds: i64| NANOS + seconds * 1_000_000_000);
        let mut line = Entry { timestamp: read, ..entry("no time") };
        line.extracted.modified = written.try_into().ok();

        let now = Now::new(read, &run.losses);
        run.pipeline.process(line, &now, &mut |line| seconds.push((line.timestamp - NANOS) / 1_000_000_000));
    }
    assert_eq!(seconds, [1, 60, 100]);
}

const DAY: i64 = 86_400 * 1_000_000_000;
/// 60 days before [`TIME`].
const OLD: &str = "2023-11-02T00:00:00Z failed";

/// Reads a file that was last written `idle_days` ago. Returns the age in days of each event, and whether it is history.
fn ages(stages: &str, idle_days: i64, history: &[&str], later: &[&str]) -> Vec<(i64, bool)> {
    let mut run = Run::new(stages);
    let mut events = Vec::new();

    for (at, text) in history.iter().chain(later).enumerate() {
        let mut line = Entry { timestamp: NANOS, ..entry(text) };
        line.extracted.modified = (NANOS - idle_days * DAY).try_into().ok();
        line.extracted.is_history = at < history.len();
        run.pipeline.process(line, &Now::new(NANOS, &run.losses), &mut |event| events.push(event));
    }
    events.extend(run.wait(PIECE_WAIT));

    assert_eq!(texts(&events).join("\n"), [history, later].concat().join("\n"));
    events
        .iter()
        .map(|event| ((NANOS + DAY / 2 - event.timestamp) / DAY, event.extracted.is_history))
        .collect()
}

#[test]
fn a_later_line_never_takes_the_time_of_history() {
    for stages in ["[log_format: {}]", "[log_format: {multiline: false}]"] {
        for line in ["no time", "\tat a"] {
            assert_eq!(ages(stages, 0, &[OLD], &[line]), [(60, true), (0, false)]);
        }
        assert_eq!(ages(stages, 0, &[], &[OLD, "no time", OLD]), [(60, false); 3]);
    }

    assert_eq!(ages(TIMESTAMP, 0, &[OLD], &["no time"]), [(60, true), (60, false)]);
}

#[test]
fn undated_lines_at_the_end_of_a_recently_written_file_are_kept() {
    let stages = "[log_format: {}]";

    assert_eq!(ages(stages, 2, &[OLD, "one", "two"], &[]), [(60, true), (2, true), (2, true)]);
    assert_eq!(ages(stages, 0, &[OLD, "one"], &[OLD]), [(60, true), (0, true), (60, false)]);
    assert_eq!(ages(stages, 0, &[OLD, "\tat a"], &[]), [(60, false)]);
    assert_eq!(ages("[log_format: {multiline: false}]", 0, &[OLD, "\tat a"], &[]), [(60, true), (0, true)]);
}

#[test]
fn undated_lines_before_a_timestamp_or_in_an_idle_file_stay_history() {
    let stages = "[log_format: {}]";

    assert_eq!(ages(stages, 0, &[OLD, "\tat a", "no time", OLD], &[]), [(60, true); 3]);
    assert_eq!(ages(stages, 60, &[OLD, "\tat a", "no time"], &[]), [(60, true); 2]);
}
