//! Tests that formats work however a line was shipped, and that conditions limit custom formats.

use proptest::prelude::{any, prop, proptest};
use proptest::sample::{Index, select};
use serde_json::json;

use super::tests::{matches, options, stages, with_pattern};
use super::{Event, Formats, built_in};
use crate::columns::{BlockFields, Cells, ColumnPlan};
use crate::pipeline::{Pipeline, Wanted};
use crate::search::required_with;

type Envelope = fn(&str) -> String;
type Pairs<'a> = &'a [(&'a str, &'a str)];

const FAILED: &str = "Failed password for deploy from 192.0.2.7 port 40112 ssh2";
const ENVELOPES: [Envelope; 15] = [
    |line| format!(" {line}\r\n"),
    |line| format!("Sep 22 04:51:01 relay-1 app[7]: {line}"),
    |line| format!("2026-09-22T04:51:01.120000+02:00 relay-1 app: {line}"),
    |line| format!("<14>1 2026-09-22T04:51:01Z relay-1 app - - -  {line}"),
    |line| format!("Tue 2026-09-22 04:51:01 CEST relay app[7]: {line}"),
    |line| format!("2026-09-22T04:51:01.120000000Z stdout F {line}"),
    |line| format!("2026-09-22T04:51:01.120000000Z {line}"),
    |line| format!("[22.09.2026 04:51:01] {line}"),
    |line| format!("web-1  | {line}"),
    |line| format!("[pod/web-1/app] {line}"),
    |line| json!({"log": line}).to_string(),
    |line| {
        json!({"date": 1.5, "log": format!("{line}\n"), "stream": "stderr", "time": "2026-09-22T04:51:01Z"})
            .to_string()
    },
    |line| json!({"agent": {"message": "other"}, "log": {"offset": 7}, "message": line}).to_string(),
    |line| format!("{:#}", json!({"MESSAGE": line, "SYSLOG_IDENTIFIER": "app"})),
    |line| json!({"body": {"text": line}}).to_string(),
];

fn samples() -> Vec<&'static str> {
    let programs = built_in().iter().filter(|format| !format.definition.fallback);

    programs.flat_map(|format| format.sample_lines()).collect()
}

/// The fields and the level of a line that it loses in an envelope.
fn lost(line: &str, wrapped: &str) -> Vec<String> {
    let [bare, inside] = [line, wrapped].map(|line| {
        let mut event = Event::default();
        Formats::default().read(line.as_bytes(), &mut event);

        let fields = event.fields().map(|(name, value)| format!("{name}={value}"));
        Vec::from_iter(fields.chain(event.level().map(str::to_owned)))
    });

    bare.into_iter().filter(|field| !inside.contains(field)).collect()
}

fn matches_entry(search: &str, labels: Pairs<'_>, line: &str, metadata: Pairs<'_>, custom: &[&str]) -> bool {
    let pipeline = Pipeline::compile(&stages(search, custom), &Wanted::All).unwrap();

    pipeline.stream(labels, &options()).process(1, line.as_bytes(), metadata).is_some()
}

#[test]
fn each_sample_has_its_fields_in_each_envelope() {
    let mut failures = Vec::new();

    for line in samples() {
        for wrapped in ENVELOPES.map(|envelope| envelope(line)) {
            failures.extend(lost(line, &wrapped).first().map(|field| format!("{field} in {wrapped:?}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn tabs_and_line_breaks_survive_rsyslog() {
    for line in samples().into_iter().filter(|line| line.contains(['\t', '\n'])) {
        let escaped = line.replace('\t', "#011").replace('\n', "#012").replace('\r', "#015");

        assert_eq!(lost(line, &ENVELOPES[1](&escaped)), [""; 0], "{escaped}");
    }
    assert!(matches("user=a#011b", &FAILED.replace("deploy", "a#011b"), &[]));
}

#[test]
fn a_first_word_that_became_the_program_is_part_of_the_message() {
    let search = "mnemonic=UPDOWN level:error";
    let line = " Interface Gi1/0/4, changed state to down";
    let program = [("app", "%LINK-3-UPDOWN")];

    assert!(matches_entry(search, &program, line, &[], &[]));
    assert!(matches_entry(search, &[], line, &program, &[]));
    assert!(matches(search, &json!({"appname": program[0].1, "message": line}).to_string(), &[]));
    assert!(!matches(search, line, &[]));

    let mut block = BlockFields::new(line.as_bytes(), None);
    block.read(0..line.len(), &[]);
    let plan = ColumnPlan::of_filters(&stages("mnemonic=UPDOWN", &[])).unwrap();
    let columns = plan.stream(&program, &options());
    let mut extractor = columns.extractor(&[0]);
    extractor.read(Some(line.as_bytes()), &[]);

    assert_eq!(columns.origins(Some(&block.layout()))[0].cells, Cells::Own);
    assert_eq!(Vec::from_iter(extractor.values()), [Some("UPDOWN")]);
}

#[test]
fn the_message_of_a_document_cannot_forge_its_fields() {
    for message in [FAILED, "user=deploy USER=deploy", r#"{"user":"deploy"}"#, "DEBUG user=deploy"] {
        let line = json!({"level": "error", "msg": message, "user": "guest"}).to_string();

        for line in ENVELOPES.map(|envelope| envelope(&line)) {
            assert!(matches("user=guest -user=deploy level:error", &line, &[]), "{line}");
        }
    }
    assert!(!matches("took>1", r#"{"msg":"unknown name took=5"}"#, &[]));
    assert!(matches("took>1", r#"{"log":"finished took=5"}"#, &[]));
    assert!(!matches("client_ip:*", &json!({"request": {"message": FAILED}}).to_string(), &[]));
}

#[test]
fn the_json_of_an_application_is_not_unwrapped() {
    let line =
        json!({"app": "shop", "level": "info", "msg": "request done", "time": 1, "type": "a", "user_id": 7});

    let is_ordinary = |custom: &[&str]| {
        super::ordinary::is_ordinary(line.to_string().as_bytes(), &Formats::with_custom(custom).unwrap())
    };

    assert!(is_ordinary(&[]));
    assert!(is_ordinary(&[&with_pattern("door %{int:door}")]));
    assert!(!is_ordinary(&[&with_pattern("request %{word:result}")]));
    assert!(!is_ordinary(&[&with_pattern(".*shop.*")]));
    assert!(!is_ordinary(&["name = 'a'\n[[messages]]\nvalues.type = 'a'"]));
}

#[test]
fn a_value_has_one_name_in_documents_metadata_and_labels() {
    let format = "name = 'a'\n[[messages]]\nvalues.t__kind = 'door'\nfields.day = '{t__date}'";

    assert!(matches("day=monday", r#"{"t":{"$kind":"door","$date":"monday"}}"#, &[format]));
    assert!(matches_entry("day=monday", &[], "x", &[("t_date", "monday"), ("t_kind", "door")], &[format]));
    assert!(matches_entry("day=monday", &[("t_kind", "door")], "x", &[("t_date", "monday")], &[format]));
}

#[test]
fn a_custom_format_can_lower_the_level_of_a_document() {
    let format = with_pattern(r"\{.*harmless.*") + "level = 'info'";

    assert!(matches("level:info", r#"{"level":"error","msg":"harmless"}"#, &[&format]));
}

#[test]
fn a_field_wins_over_a_pair_that_differs_in_case() {
    let line = "sudo:   deploy : TTY=pts/0 ; PWD=/srv ; USER=root ; COMMAND=/usr/bin/id";

    assert!(matches("user=deploy user!=root", line, &[]));
    assert!(matches("user=deploy user!=root", "deploy User=root", &[&with_pattern("%{word:user} .*")]));
}

#[test]
fn a_pair_that_differs_in_case_is_found_by_its_exact_name() {
    let line = "sudo:   deploy : TTY=pts/0 ; PWD=/srv ; USER=root ; COMMAND=/usr/bin/id";
    assert!(matches("USER=root USER=deploy User!=root", line, &[]));
    assert!(matches("status=500 Status=ok", "ok status=500", &[&with_pattern("%{word:Status} .*")]));

    let mut block = BlockFields::new(line.as_bytes(), None);
    block.read(0..line.len(), &[]);
    for (search, is_shared, cell) in [("user=a", true, "deploy"), ("USER=a", false, "deploy\u{1f}root")] {
        let plan = ColumnPlan::of_filters(&stages(search, &[])).unwrap();
        let columns = plan.stream(&[], &options());
        let mut extractor = columns.extractor(&[0]);
        extractor.read(Some(line.as_bytes()), &[]);

        assert_eq!(columns.origins(Some(&block.layout()))[0].cells != Cells::Own, is_shared, "{search}");
        assert_eq!(Vec::from_iter(extractor.values()), [Some(cell)]);
    }
}

fn values_of(name: &str, line: &str, format: &str) -> Vec<String> {
    let mut event = Event::default();
    Formats::with_custom(&[format]).unwrap().read(line.as_bytes(), &mut event);

    event.fields().filter(|(other, _)| *other == name).map(|(_, value)| value.into_owned()).collect()
}

#[test]
fn a_custom_format_replaces_no_field_of_a_document_around_its_message() {
    let format = with_pattern("reset of %{word:user} at %{word:desk}");
    let document = json!({"msg": "reset of guest at 7", "user": "helpdesk", "desk": "east"}).to_string();

    for line in ENVELOPES.map(|envelope| envelope(&document)) {
        assert_eq!(values_of("user", &line, &format), ["helpdesk"], "{line}");
        assert_eq!(values_of("desk", &line, &format), ["east", "7"], "{line}");
    }
    assert_eq!(values_of("user", &document.replace("helpdesk", ""), &format), ["guest"]);

    let windows = r#"{"winlog":{"provider_name":"a","event_data":{"SubjectUserName":"admin"}},"message":"reset of guest at 7"}"#;
    assert_eq!(values_of("user", windows, &format), ["admin"]);
}

#[test]
fn a_custom_format_for_a_document_or_inside_docker_sets_its_fields() {
    let line = r#"{"msg":"reset","user":"7","name":"guest"}"#;

    for message in
        [r#"pattern = '.*"name":"%{quoted:user}".*'"#, "values.msg = 'reset'\nfields.user = '{name}'"]
    {
        assert_eq!(values_of("user", line, &format!("name = 'a'\n[[messages]]\n{message}")), ["guest"]);
    }

    let line = r#"{"log":"open cam-1","stream":"stdout"}"#;
    assert_eq!(values_of("stream", line, &with_pattern("open %{word:stream}")), ["cam-1"]);
}

#[test]
fn each_sample_has_its_fields_after_the_tag_of_any_program() {
    for line in samples() {
        let tagged = format!("any/program[411]: {line}");

        // The log prefix of a firewall can be any text, including a tag.
        if !matches("prefix:411", &tagged, &[]) {
            assert_eq!(lost(line, &tagged), [""; 0], "{tagged}");
        }
    }
    assert!(matches(
        "program=sshd-session pid=411 user=deploy",
        &format!("sshd-session[411]: {FAILED}"),
        &[]
    ));
}

#[test]
fn a_tag_counts_only_before_a_format() {
    assert!(!matches("program:* OR log_format:*", "items[0]: not found", &[]));
    assert!(!matches("log_format:* OR action:*", &format!("comment: {FAILED}"), &[]));

    let format = format!("program = 'lock'\n{}", with_pattern("door %{int:door}"));
    assert!(matches("door=7", "lock[9]: door 7", &[&format]));
    assert!(!matches("door=7", "cron[9]: door 7", &[&format]));
    assert!(matches("door=7", r#"{"msg":"lock[9]: door 7"}"#, &[&with_pattern("door %{int:door}")]));
}

#[test]
fn a_reduced_windows_document_keeps_the_format_of_its_message() {
    let line =
        json!({"EventTime": "2026-09-22 04:51:01", "Hostname": "DC-1", "EventID": 4, "Message": FAILED});
    assert!(matches("log_format=sshd user=deploy", &line.to_string(), &[]));

    for line in [
        r#"{"EventID":4625,"TargetUserName":"deploy"}"#,
        r#"{"@timestamp":"2026-09-22T04:51:01Z","agent":{"type":"filebeat"},"event_id":4625}"#,
    ] {
        assert!(!matches("log_format:* OR action:*", line, &[]), "{line}");
    }
}

#[test]
fn a_reader_of_files_sees_neither_indented_nor_wrapped_lines() {
    let line = ENVELOPES[1](FAILED);

    for wrapped in [format!("    {line}"), json!({"message": line}).to_string()] {
        assert!(Formats::default().read(wrapped.as_bytes(), &mut Event::default()));
        assert!(!Formats::default().read_time(wrapped.as_bytes(), &mut Event::default()));
    }
}

#[test]
fn a_custom_format_applies_in_each_envelope_and_keeps_its_leading_space() {
    for line in ENVELOPES.map(|envelope| envelope("door 7 opened")) {
        assert!(matches("door=7", &line, &[&with_pattern("door %{int:door} opened")]), "{line}");
    }
    assert!(matches("door=7", "  door 7", &[&with_pattern("  door %{int:door}")]));
}

#[test]
fn named_values_come_from_a_document_from_metadata_or_from_labels() {
    let format =
        with_pattern("door %{int:door}") + "values.lock_peer = '%{ip:client_ip}:1'\nfields.user = '{who}'";
    let search = "door=7 client_ip=192.0.2.7 user=guest";
    let values = [("lock_peer", "192.0.2.7:1"), ("who", "guest")];

    for line in [
        r#"{"msg":"door 7","lock":{"id":[1],"peer":"192.0.2.7:1"},"who":"guest"}"#,
        r#"{ "who" : "guest", "lock.peer" : "192.0.2.7:1", "msg" : "door 7"#,
    ] {
        assert!(matches(search, line, &[&format]), "{line}");
        assert!(!matches("door=7", &line.replace(":1", ":12"), &[&format]), "{line}");
    }
    assert!(matches_entry(search, &[], "door 7", &values, &[&format]));
    assert!(matches_entry(search, &values[..1], "door 7", &values[1..], &[&format]));
    assert!(!matches("door=7", "door 7", &[&format]));
}

#[test]
fn a_program_or_a_selector_limits_a_format() {
    let [of_program, of_selector] = ["program = 'lock'", r#"selector = '{app="lock"}'"#]
        .map(|key| format!("{key}\n{}", with_pattern("%{int:door}")));

    for format in [&of_program, &of_selector] {
        let plan = ColumnPlan::of_filters(&stages("door=7", &[format])).unwrap();
        let names = |app| Vec::from_iter(plan.stream(&[("app", app)], &options()).names());

        assert!(matches_entry("door=7", &[("app", "lock")], "7", &[], &[format]));
        assert!(!matches_entry("door=7", &[("app", "locks")], "7", &[], &[format]));
        assert!(!matches("door=7", "7", &[format]));
        assert_ne!(names("lock"), names("locks"));
    }
    assert!(matches("door=7", "Sep 22 04:51:01 hall lock[9]: 7", &[&of_program]));
    assert!(!matches_entry(
        "door=7",
        &[("app", "lock")],
        "Sep 22 04:51:01 hall cron[9]: 7",
        &[],
        &[&of_program]
    ));
}

#[test]
fn a_constant_is_found_although_it_is_not_in_the_line() {
    let format = with_pattern("door %{int:door}") + "fields.team = 'facilities'";
    let formats = Formats::with_custom(&[&format]).unwrap();

    assert!(matches("team=facilities", "door 7", &[&format]));
    assert!(!matches("team=facilities", "window 7", &[&format]));
    assert_eq!(required_with("TEAM=facilities door=7", &formats), required_with("door=7", &formats));
}

proptest! {
    #[test]
    fn envelopes_nest_in_any_order(line in select(samples()), order in prop::collection::vec(select(&ENVELOPES[..]), 2..4)) {
        let wrapped = order.iter().fold(line.to_owned(), |inner, envelope| envelope(&inner));

        assert_eq!(lost(line, &wrapped), [""; 0], "{wrapped}");
    }

    #[test]
    fn a_custom_format_changes_no_other_field_of_a_damaged_envelope(
        line in select(samples()),
        envelope in select(&ENVELOPES[..]),
        at in any::<Index>(),
        extra in r#"[ a=#01\\"{}\[\]:,]{0,3}"#,
    ) {
        let mut line = envelope(line);
        line.insert_str(line.floor_char_boundary(at.index(line.len())), &extra);

        let fields = |custom: &[&str]| {
            let mut scratch = crate::stage::entry::EntryScratch::new(&Formats::with_custom(custom).unwrap());
            let mut fields = Vec::new();
            crate::stage::entry::scan(line.as_bytes(), &[], &mut scratch, &mut |mut field| {
                fields.push((field.name.to_owned(), field.value().to_vec()));
                crate::stage::extract::Flow::Continue
            });

            fields.retain(|(name, _)| name != "own" && name != "log_format");
            fields
        };
        assert_eq!(fields(&[&with_pattern("[A-Za-z]%{text:own}")]), fields(&[]), "{line}");
    }
}
