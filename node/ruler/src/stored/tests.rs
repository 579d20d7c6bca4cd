//! Pins the bytes and the digest of release 0.7.0 for each kind of fact.

use bincode::config::standard;

use super::Entry;
use crate::Labels;
use crate::evaluate::{Alert, Alerts, Phase, Proof};
use crate::facts::{Fact, Facts, Key, Notification, Queue, Told, What};
use crate::late::Late;
use crate::silence::Silence;
use crate::state::{CaughtUp, DOCTOR_GROUP, Fired, FiredLine, GroupState, Health, RuleState};

fn labels() -> Labels {
    [("k".into(), "v".into())].into()
}

fn alert() -> Alert {
    Alert {
        labels: labels(),
        annotations: Labels::new(),
        value: 0.0,
        phase: Phase::Firing,
        active_at: 0,
        fired_at: 0,
        resolved_at: 0,
        kept_since: 0,
        late_at: 0,
        series: Labels::new(),
        proof: Proof::default(),
    }
}

/// One fact of each kind, with its bytes.
fn examples() -> Vec<(Entry, &'static [u8])> {
    let (tenant, alerts) = (|| "t".to_owned(), || Alerts::from([(labels(), alert())]));
    let rule = RuleState {
        identity: 31,
        name: "A".into(),
        health: Health::Bad,
        problem: "p".into(),
        unwell_since: 32,
        well_since: 33,
        evaluated_at: 34,
        took: 35,
        missing: "m".into(),
        missing_at: 36,
        alerts: alerts(),
        fired: vec![Fired { alert: 7, from: 8, to: 9 }],
        fired_lines: vec![FiredLine { key: 5, until: 6 }],
    };
    let caught_up = CaughtUp { until: [(9, 3)].into(), missed_since: Some(4), tries: 2, at: 24, took: 25 };
    let state = GroupState {
        evaluated_at: 21,
        took: 22,
        by: "node".into(),
        written_at: 23,
        caught_up,
        rules: vec![rule],
    };
    let notifications = vec![Notification { number: 3, queued_at: 4, alerts: alerts() }];
    let queue = Queue { notifications, open: alerts(), open_at: 5 };

    let all: [(Key, What, &[u8]); 10] = [
        (
            Key::Group { tenant: tenant(), namespace: "n".into(), group: "g".into() },
            What::Group(state),
            b"\0\x01t\x01n\x01g\x02\x02\0\x2a\x2c\x04node\x2e\x03\0\x08\x01\x04\x09\x06\x30\x32\x01\x1f\x01A\x02\
              \x01p\x40BDF\x01mH\x01\x01\x01k\x01v\x01\x01k\x01v\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\x02\x05\
              \xfd\xff\xff\xff\xff\xff\xff\xff\xff\x0c\x07\x10\x12",
        ),
        (
            Key::Group { tenant: tenant(), namespace: String::new(), group: DOCTOR_GROUP.into() },
            What::Group(GroupState::default()),
            b"\0\x01t\x09\0built-in\x06doctor\x02\x02\0\0\0\0\0\0\0\0\0",
        ),
        (
            Key::Lease { tenant: tenant() },
            What::Lease { claimed_at: 3 },
            b"\x01\x01t\0\0\x02\x02\x01\x06\0\0",
        ),
        (
            Key::Active { tenant: tenant() },
            What::Active { seen_at: 3 },
            b"\x01\x01t\x07\0active\0\x02\x02\x01\x06\0\0",
        ),
        (
            Key::Backlog { tenant: tenant(), alertmanager: "am".into(), namespace: String::new(), group: DOCTOR_GROUP.into() },
            What::Backlog(vec![alert(), alert()]),
            b"\x01\x01t\x0b\0backlog am\x01\x09\0built-in\x06doctor\x02\x02\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0\0\
              \0\x01\x01\x01k\x01v\x01\x01k\x01v\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\
              \x01\x01\x01k\x01v\x01\x01k\x01v\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0",
        ),
        (
            Key::Queue { tenant: tenant(), receiver: "ops".into(), group: Vec::from_iter(labels()) },
            What::Queue(queue),
            b"\x01\x01t\x0a\0queue ops\x01\x01k\x01v\x02\x02\0\0\0\0\0\0\0\0\x02\x03\0\0\0\0\0\x08\0\0\0\x01\x01\
              \x01k\x01v\x01\x01k\x01v\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x0a\0\0\0\x01\x01\
              \x01k\x01v\x01\x01k\x01v\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0",
        ),
        (
            Key::Told { tenant: "a".into(), receiver: "ops".into(), group: Vec::new() },
            What::Told(Told { at: 3, firing: [4].into(), resolved: [5].into() }),
            b"\x01\x01a\x03ops\0\x02\x02\x01\x06\x01\x04\x01\x05",
        ),
        (
            Key::Silence { tenant: tenant(), id: "s".into() },
            What::Silence(Silence { ends_at: 3, ..Silence::default() }),
            b"\x02\x01t\x01s\x02\x02\x02\0\0\x06\0\0",
        ),
        (
            Key::Recorded { tenant: tenant(), namespace: "n".into(), group: "g".into() },
            What::Recorded([(3, [labels()].into())].into()),
            b"\x03\x01t\x01n\x01g\x02\x02\x03\x01\x03\x01\x01\x01k\x01v",
        ),
        (
            Key::Late { tenant: tenant(), member: 3 },
            What::Late(vec![Late { labels: None, from: 4, to: 5, came_at: 6 }]),
            b"\x04\x01t\x03\x02\x02\x04\x01\0\x08\x0a\x0c",
        ),
    ];
    all.map(|(key, what, bytes)| (Entry(key, Fact { at: 1, by: 2, what }), bytes)).into()
}

#[test]
fn each_fact_has_the_bytes_of_release_0_7_0() {
    for (entry, bytes) in examples() {
        assert_eq!(bincode::encode_to_vec(&entry, standard()).unwrap(), bytes, "{entry:?}");
        assert_eq!(bincode::decode_from_slice::<Entry, _>(bytes, standard()).unwrap(), (entry, bytes.len()));
    }
}

#[test]
fn the_facts_have_the_order_and_the_digest_of_release_0_7_0() {
    let examples = examples();
    let facts = Facts::new(examples.iter().map(|(entry, _)| entry.clone().into()));
    let (entries, bytes): (Vec<Entry>, Vec<&[u8]>) =
        [1, 0, 6, 2, 3, 4, 5, 7, 8, 9].map(|place: usize| examples[place].clone()).into_iter().unzip();

    assert_eq!(bincode::encode_to_vec(&facts, standard()).unwrap(), [vec![10], bytes.concat()].concat());
    assert_eq!(Entry::sorted(facts.iter().map(|(key, fact)| (key.clone(), fact.clone()))), entries);
    assert_eq!(facts.digest(), 8_345_504_071_903_966_127);
}

#[test]
fn a_truncated_fact_and_an_unknown_kind_are_errors() {
    let is_error = |bytes: &[u8]| bincode::decode_from_slice::<Entry, _>(bytes, standard()).is_err();

    for (_, bytes) in examples() {
        assert!((0..bytes.len()).all(|length| is_error(&bytes[..length])));
    }
    assert!(is_error(b"\x02\x01t\x01s\x02\x02\x05\0\0\0\0\0"));
}
