//! Tests that counts stay exact in limited memory. `tests/query/incidents.rs` tests which rows a comparison has.

use std::collections::BTreeSet;

use grapevine_logql::message::Template;
use grapevine_logql::reservation::Reservation;
use grapevine_storage::testdata::Random;
use proptest::prelude::{prop, proptest};

use super::buckets::Buckets;
use super::counts::{BUCKETS, Counts, Period, Timeline};
use super::findings::Found;
use super::selection::{Scope, Subject};
use super::table::{Scale, Source, Table};
use super::{families, findings, services};

const TABLE_BYTES: usize = 1 << 20;

fn word(random: &mut Random) -> String {
    (0..7).map(|_| char::from(b'g' + random.below(20) as u8)).collect()
}

fn add(table: &mut Table, message: &str, lines: u32) {
    let errors = if message.starts_with("ERROR") { lines.into() } else { 0 };
    let counts =
        Counts { lines: lines.into(), errors, buckets: Buckets::All(vec![lines]), ..Counts::default() };
    let mut writer = table.source(&Source::of(&[("host", "gate")]));

    writer.counts.total.add(&counts);
    writer.message(message, counts);
    assert!(table.bytes() <= TABLE_BYTES);
}

#[test]
fn three_new_lines_are_found_among_a_million_with_too_many_different_words() {
    let mut random = Random(1);
    let [selected, baseline] = [&["fan <_> failed", "door <_> open"][..], &["door <_> open"]].map(|rare| {
        let mut table = Table::new(TABLE_BYTES, BUCKETS);
        for _ in 0..3 {
            (0..7_000).for_each(|_| add(&mut table, &format!("query for {}", word(&mut random)), 1));
            rare.iter().for_each(|text| add(&mut table, text, 1));
            add(&mut table, "ok", 160_000);
        }
        table
    });

    let services = Vec::from_iter(services::join([selected, baseline, Table::default()]));
    let totals = |members: &Vec<&str>| services[0].family(members).total.totals();
    assert!(services[0].families().iter().any(|members| totals(members) == (21_000.0, 21_000.0)));

    let found = find(services);
    let rows = found.judged.into_iter().map(|one| (one.finding.subject, one.finding.series.totals()));
    assert_eq!(Vec::from_iter(rows), [(Subject::Message("fan <_> failed".to_owned()), (3.0, 0.0))]);
    assert!(!found.is_truncated);
}

fn find(services: impl IntoIterator<Item = services::Service>) -> Found {
    let selected = Period { start: 100, end: 200 };
    let timeline =
        Timeline { selected, baseline: selected.earlier_by(100), history_periods: 0, empty_periods: 0 };

    findings::find(services, timeline, Reservation::default()).unwrap()
}

#[test]
fn a_flood_of_new_messages_leaves_few_findings_with_some_of_each_service_and_says_so() {
    let mut random = Random(3);
    let counts = Counts { lines: 50, buckets: Buckets::All(vec![50]), ..Counts::default() };
    let mut table = Table::new(16 * TABLE_BYTES, BUCKETS);

    for service in 0..40 {
        let mut writer = table.source(&Source::of(&[("service_name", &format!("app-{service}"))]));
        for _ in 0..450 {
            writer.counts.total.add(&counts);
            writer.message(&word(&mut random), counts.clone());
        }
    }

    let found = find(services::join([table, Table::default(), Table::default()]));
    let services = BTreeSet::from_iter(found.judged.iter().map(|one| &one.finding.scope.service));

    assert!(found.is_truncated);
    assert_eq!((found.judged.len(), services.len()), (1500, 40));
    assert!((1 << 20..16 << 20).contains(&found.memory.bytes()));
}

#[test]
fn a_full_table_says_so_and_has_room_for_an_error() {
    let mut random = Random(2);
    let mut table = Table::new(TABLE_BYTES, BUCKETS);
    let source = Source::of(&[("host", "gate")]);

    for at in 0..10_000 {
        table
            .source(&source)
            .field(Scale::Text, &format!("f{}", at % 100), |field| field.add_value(&word(&mut random), 1));
        add(&mut table, &word(&mut random), 1);
    }
    add(&mut table, "ERROR disk is full", 1);

    let (_, counts) = table.sources().next().unwrap();
    assert!(counts.lacks_messages && counts.lacks_fields);
    assert_eq!((counts.total.lines, counts.messages["ERROR disk is full"].lines), (10_001, 1));
}

#[test]
fn tables_add_up_to_the_same_counts_and_memory_in_any_division() {
    let counted = |workers: usize| {
        let mut parts = Vec::from_iter((0..workers).map(|_| Table::new(TABLE_BYTES, BUCKETS)));
        for line in 0..60 {
            let mut writer =
                parts[line / 7 % workers].source(&Source::of(&[("host", &(line % 20).to_string())]));
            writer.message(
                ["up", "down", "gone"][line % 3],
                Counts { lines: line as u64 + 1, ..Counts::default() },
            );
        }

        let mut sum = Table::new(TABLE_BYTES, BUCKETS);
        parts.into_iter().for_each(|part| sum.add(part));
        let bytes = sum.bytes();
        let service = services::join([sum, Table::default(), Table::default()]).next().unwrap();
        let family = service.family(&["up", "gone"]);
        (
            bytes,
            family.total.selected.lines,
            Vec::from_iter(family.hosts.values().map(|series| series.selected.lines)),
        )
    };

    assert_eq!((counted(1).1, counted(1).2.len()), (1220, 20));
    assert_eq!([counted(2), counted(5)], [counted(1), counted(1)]);
}

#[test]
fn names_are_joined_and_verbs_are_not() {
    let count = |words: [&str; 4]| {
        let messages = words.map(|word| format!("{word} Order database server"));
        families::group(messages.iter().map(String::as_str)).len()
    };

    assert_eq!(count(["ann", "bob", "eve", "<_>"]), 1);
    assert_eq!(count(["Stopping", "Stopped", "Starting", "Started"]), 4);
    assert_eq!(count(["SELECT", "UPDATE", "DELETE", "VACUUM"]), 4);

    let causes = ["disk is full", "name is long", "pool is empty", "lock is held"];
    let messages = causes.map(|cause| format!("the call of the job has failed: {cause}"));
    assert_eq!(families::group(messages.iter().map(String::as_str)).len(), 4);
}

#[test]
fn codes_and_the_names_of_columns_and_functions_are_not_joined() {
    let count = |template: &str| {
        let messages = ["total", "price", "owner", "stock", "color"].map(|name| template.replace('*', name));
        families::group(messages.iter().map(String::as_str)).len()
    };

    for template in [
        r#"column "*" does not exist"#,
        "call of undefined *() in the cart",
        "the job has failed: KeyError: '*'",
        "the job has failed with *Error",
        "the job has failed with *-1",
    ] {
        assert_eq!(count(template), 5, "{template}");
    }
    assert_eq!(count("the cache has no key * today"), 1);
    assert_eq!(count(r#"the shelf "*" does not exist"#), 1);
}

#[test]
fn the_terms_of_a_row_exclude_the_rows_that_have_a_code_for_its_placeholder() {
    let messages = ["query failed: ORA-00942", "query stopped: ORA-00942"];
    let scope = Scope { clauses: BTreeSet::from(messages.map(str::to_owned)).into(), ..Scope::default() };

    assert_eq!(
        Subject::Message("query failed: <_>".to_owned()).terms(&scope),
        r#"log_pattern="query failed: <_>" -log_pattern="query failed: ORA-00942""#
    );
}

proptest! {
    #[test]
    fn a_template_matches_its_family_and_no_other(
        messages in prop::collection::btree_set("(x y z|HTTP)( ([a-f]|up|<_>|<\\*>|502)){1,3}", 1..80),
    ) {
        for family in families::group(messages.iter().map(String::as_str)) {
            let template = Template::new(&families::template(family.iter().copied()));

            assert_eq!(Vec::from_iter(messages.iter().filter(|message| template.matches(message))), family);
        }
    }

    #[test]
    fn a_time_lies_in_its_interval(length in 1..i64::MAX / 2, shift in 0..62_u32, offset: u64, buckets in 1..200_usize) {
        let period = Period { start: 7, end: 8 + i64::wrapping_shr(length, shift) };
        let timestamp = period.start + (offset % period.length() as u64) as i64;
        let bucket = period.bucket(timestamp, buckets);

        assert!((period.bucket_start(bucket, buckets)..period.bucket_start(bucket + 1, buckets)).contains(&timestamp));
    }
}
