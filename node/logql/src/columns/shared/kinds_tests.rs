//! Compares the columns of lines that repeat a kind with those of parsing each line.

use std::fmt::Write;
use std::sync::LazyLock;

use proptest::prelude::{ProptestConfig, any, prop, prop_oneof, proptest};
use proptest::sample::{Index, select};

use super::{CommonColumns, LineKinds};
use crate::columns::ShapeReader;
use crate::formats::built_in;
use crate::level::LevelSources;

/// In each of these, a digit decides something. Metadata follows `|`.
const DECIDING: &[&str] = &[
    r#"{"level":50,"msg":"no disk"}"#,
    r#"shop: {"level":50,"eth0":1}"#,
    "<11>no disk",
    "level=trace1 msg=polled",
    "TRACE1 polled",
    "started; E1228 04:00:00 no disk",
    "sent error=0000",
    "job exited with status 1",
    "query failed: ORA-00942, error 1213",
    r#"no disk 1 {"error":"no disk 1"}"#,
    r#"level=error msg="job exited with status 1" took=12ms"#,
    r#"msg="no disk 1" err="no disk 1""#,
    "eth0=1 eth1=2 a[1]=3",
    "a=1,b1=2 c=1=2",
    "x,a=1 y='z a=1 '",
    "Jan 31 12:00:00 web-1 shop[71]: it's='a pid=71 '",
    r"user=a\u0061 b#011c d#033[0me \033[1mf",
    r#"path="C:\011" b="\"1""#,
    "Jan 31 12:00:00 web-1 shop: 1#0121 a#011b",
    "failed\nsqlite3.Error: locked\n\tat b",
    "lib.Error: 1\nlib.Error: 1\n\tat b",
    "proxy: 10.0.0.255 - - [31/Jan/2026:12:00:00 +0000] \"GET / HTTP/1.1\" 500 1",
    "Failed password for root from 10.0.0.255 port 22 ssh2",
    "Failed password for root from ::ffff:10.0.0.255 port 22 ssh2",
    "Failed password for root from 10.0.0.255 (1) port 22 ssh2",
    "GET /cart 500 12 ms",
    "10.0.0.255 was refused, from 10.0.0.255",
    "msg=denied ip=10.0.0.255 code=503 method=GET url=/1",
    "polled|client_address=10.0.0.255",
    "polled|PRIORITY=3|pid=71",
    "polled|severity_number=17",
    "polled|level=3|detected_level=4",
    r"polled|disk1=a#011b\u0061",
    "Login failed|program=%ASA-6-113005",
];

/// These give the same fields other flags.
const SAME_NAMES: &[&str] = &[
    "a_b=1 client_port=2",
    "a.b=1",
    "a.b=1 a_b=2",
    "a_b='1 2' user=x",
    r#"{"a":{"b":1},"user":["x"]}"#,
    r#"{"a_b":1}"#,
    "polled|a_b=1:2",
    "Failed password for root from 192.0.2.1 port 22 ssh2",
];

static ENTRIES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let samples = built_in().iter().flat_map(|format| format.sample_lines());

    samples.filter(|line| !line.starts_with('{')).chain(DECIDING.iter().copied()).collect()
});

fn split(entry: &str) -> (&str, Vec<(&str, &str)>) {
    let mut parts = entry.split('|');
    let line = parts.next().unwrap();
    let metadata: Option<Vec<_>> = parts.map(|pair| pair.split_once('=')).collect();

    metadata.map_or((entry, Vec::new()), |metadata| (line, metadata))
}

/// Everything that is stored about each line and about the block, and the number of lines that were not parsed.
fn read(entries: &[String], kinds: &mut Option<LineKinds>) -> (Vec<String>, usize) {
    let entries = Vec::from_iter(entries.iter().map(|entry| split(entry)));
    let text: String = entries.iter().map(|(line, _)| *line).collect();
    let levels = LevelSources::usual();
    let mut columns = CommonColumns::new(text.as_bytes(), Some(&levels));
    columns.kinds = kinds.take().map(|kinds| kinds.start(Some(&levels)));

    let (mut rows, mut repeated, mut start) = (Vec::new(), 0, 0);
    for (row, (line, metadata)) in entries.iter().enumerate() {
        let values = columns.read(start..start + line.len(), metadata, &[]).join(" ");
        start += line.len();
        repeated += usize::from(columns.similar_row().is_some());

        let (line, metadata) = &entries[columns.similar_row().unwrap_or(row)];
        let detected = levels.detect(&[], metadata, line.as_bytes(), &mut Vec::new());
        rows.push(format!("{values} {detected} {}", ShapeReader::default().read(line.as_bytes(), metadata)));
    }

    for (name, values) in columns.fields.columns() {
        rows.iter_mut().zip(values).for_each(|(row, value)| write!(row, " {name}={value:?}").unwrap());
    }
    rows.push(String::from_utf8_lossy(&columns.layout()).into_owned());
    *kinds = columns.kinds;
    (rows, repeated)
}

/// Returns the number of lines that repeat an earlier one of their block, and the kinds.
fn assert_blocks_are_unchanged<'b>(blocks: impl IntoIterator<Item = &'b [String]>) -> (usize, LineKinds) {
    let (mut kinds, mut all_repeated) = (Some(LineKinds::default()), 0);

    for entries in blocks {
        let (rows, repeated) = read(entries, &mut kinds);
        all_repeated += repeated;

        for (row, (found, expected)) in rows.iter().zip(read(entries, &mut None).0).enumerate() {
            assert_eq!(*found, expected, "{:?} after {:?}", entries.get(row), entries[0]);
        }
    }
    (all_repeated, kinds.unwrap())
}

fn assert_kinds_change_nothing(entries: &[String]) -> usize {
    assert_blocks_are_unchanged([entries]).0
}

fn digit_positions(entry: &str) -> Vec<usize> {
    entry.match_indices(|c: char| c.is_ascii_digit()).map(|(at, _)| at).collect()
}

fn with_digit(entry: &str, at: usize, digit: u8) -> String {
    format!("{}{digit}{}", &entry[..at], &entry[at + 1..])
}

#[test]
fn changing_any_one_digit_gives_the_columns_of_parsing_each_line() {
    for entry in ENTRIES.iter().copied() {
        let digits: &[u8] =
            if DECIDING.contains(&entry) { &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9] } else { &[0, 4, 9] };
        let changed = digit_positions(entry)
            .into_iter()
            .flat_map(|at| digits.iter().map(move |digit| with_digit(entry, at, *digit)));
        let changed = Vec::from_iter(changed);

        assert_kinds_change_nothing(&[vec![entry.to_owned(); 4], changed.clone()].concat());
        for other in changed.into_iter().filter(|_| DECIDING.contains(&entry)) {
            assert_kinds_change_nothing(&[vec![other; 4], vec![entry.to_owned()]].concat());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn lines_with_other_digits_give_the_columns_of_parsing_each_line(
        entries in prop::collection::vec(select(ENTRIES.clone()), 1..3),
        changes in prop::collection::vec((any::<Index>(), prop::collection::vec((any::<Index>(), 0..10_u8), 0..4)), 12),
    ) {
        let block = changes.iter().map(|(entry, digits)| {
            let entry = *entry.get(&entries);
            let positions = digit_positions(entry);

            let digits = digits.iter().filter(|_| !positions.is_empty());
            digits.fold(entry.to_owned(), |entry, (at, digit)| with_digit(&entry, *at.get(&positions), *digit))
        });

        assert_kinds_change_nothing(&Vec::from_iter(block));
    }

    #[test]
    fn the_kinds_of_earlier_blocks_give_the_columns_of_parsing_each_line(
        entries in prop::collection::vec(prop_oneof![select(ENTRIES.clone()), select(SAME_NAMES)], 1..6),
        blocks in prop::collection::vec(prop::collection::vec(any::<Index>(), 1..5), 1..4),
    ) {
        let first = Vec::from_iter(entries.iter().flat_map(|entry| vec![(*entry).to_owned(); 4]));
        let later = blocks.iter().map(|block| Vec::from_iter(block.iter().map(|at| (*at.get(&entries)).to_owned())));

        assert_blocks_are_unchanged(Vec::from_iter([first].into_iter().chain(later)).iter().map(Vec::as_slice));
    }
}

#[test]
fn ordinary_lines_are_parsed_only_a_few_times_whatever_their_numbers() {
    for template in [
        "Jan 31 12:00:NN web-1 sshd[7NN]: Failed password for root from 192.0.2.NN port 401NN ssh2",
        "192.0.2.NN - - [31/Jan/2026:12:00:NN +0000] \"GET /cart/NN HTTP/1.1\" 200 5NN \"-\" \"curl/8.5.0\"",
        "2026-01-31 12:00:NN.1NN UTC [7NN] LOG:  duration: NN.5 ms  statement: SELECT NN",
        "[UFW BLOCK] IN=eth0 OUT= SRC=192.0.2.NN DST=192.0.2.1 LEN=NN PROTO=TCP SPT=401NN DPT=NN",
        "2026-01-31 12:00:NN,1NN INFO [pool-2-thread-NN] shop.Cart - Loaded cart NN",
        "time=12:00:NN level=info msg=polled items=7NN",
        "Started session-NN.scope - Session NN of User root.|level=info|pid=1NN",
    ] {
        let entries = Vec::from_iter((10..60).map(|n| template.replace("NN", &n.to_string())));

        assert!(assert_kinds_change_nothing(&entries) >= 42, "{template}");
    }
}

#[test]
fn a_kind_is_learned_from_several_blocks_and_is_known_in_the_next() {
    let blocks = Vec::from_iter((10..20).map(|n| vec![format!("level=info msg=polled items={n}"); 2]));
    let (repeated, kinds) = assert_blocks_are_unchanged(blocks.iter().map(Vec::as_slice));

    assert_eq!((repeated, kinds.all.len()), (8, 1));
}

#[test]
fn other_level_settings_do_not_use_the_known_kinds() {
    let line = "prio=error level=info";
    let mut kinds = LineKinds::default();

    let levels = [LevelSources::default(), LevelSources::new(vec!["prio".into()], 2)].map(|levels| {
        let mut columns =
            CommonColumns::with_kinds(line.as_bytes(), Some(&levels), std::mem::take(&mut kinds));
        let level = (0..5).map(|_| columns.read(0..line.len(), &[], &[])[0].to_owned()).last();

        kinds = columns.into_kinds();
        level
    });
    assert_ne!(levels[0], levels[1]);
}

#[test]
fn a_known_kind_is_parsed_in_a_block_without_room_for_its_names() {
    let known = vec!["a=1 b=2 c=3".to_owned(); 4];
    let full = Vec::from_iter((0..1023).map(|n| format!("n{n}=1")).chain(known.clone()));

    assert_blocks_are_unchanged([&known[..], &full]);
}

#[test]
fn the_number_of_kinds_is_limited() {
    let line = |n: u32| format!("{} {}", format!("{n:b}").replace('0', "x"), "polled ".repeat(500));
    let block = |number: u32| Vec::from_iter((0..300).map(|n| line(50 * number + n / 6)));
    let mut kinds = Some(LineKinds::default());

    let counts = Vec::from_iter((0..30).map(|number| {
        read(&block(number), &mut kinds);
        kinds.as_ref().unwrap().all.len()
    }));
    assert!((500..1100).contains(counts.iter().max().unwrap()), "{counts:?}");
}
