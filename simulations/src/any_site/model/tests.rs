//! Tests of the model, with responses as the nodes send them.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Copies, DAY, Deleted, Exemption, HELD, Line, Loss, Model, Place, ResultCheck, Situation, Wals};
use crate::any_site::query::{Form, Observation};
use crate::invariant::Invariant::{
    self, Availability, Completeness, Deletion, Durability, LossReporting, NoDuplicates, NoInventedLines,
    Retention,
};

struct Case {
    model: Model,
    query: Observation,
    situation: Situation,
    copies: Copies,
}

/// The first line is on these disks, and the second one on the first disk.
fn on(disks: &[usize]) -> Copies {
    [(0, disks.iter().copied().map(Place::Disk).collect()), (1, vec![Place::Disk(0)])].into()
}

/// The first line was in all destroyed WALs, and is still in those of these disks.
fn wals(destroyed: usize, surviving: &[usize]) -> Wals {
    let holders = Vec::from_iter(surviving.iter().copied().chain((10..).take(destroyed)));

    Wals { destroyed, before: on(&holders), after: on(surviving) }
}

/// The first line is in no file.
fn unflushed() -> Copies {
    [(1, vec![Place::Disk(0)])].into()
}

fn warning(kind: &str) -> Value {
    json!({ "kind": kind, "subject": "n1", "warning": "text" })
}

fn with(mut warning: Value, field: &str, value: Value) -> Value {
    warning[field] = value;
    warning
}

impl Case {
    /// Two settled lines of 1970-01-02, in a steady site of which only the first node is reachable.
    fn new(disks: &[usize]) -> Self {
        let line =
            Line { time: DAY, acknowledged: Some(Duration::ZERO), is_settled: true, ..Line::default() };

        Case {
            model: Model { lines: vec![line; 2], old_lines: 2, ..Model::default() },
            query: Observation {
                tenant_name: "team0".into(),
                to: 3 * DAY - 1,
                sent: Duration::MAX,
                ..Observation::default()
            },
            situation: Situation {
                is_steady: true,
                reachable: [Place::Disk(0)].into(),
                unreachable_nodes: 2,
                ..Situation::default()
            },
            copies: on(disks),
        }
    }

    /// The first line has not settled, and was promised one copy.
    fn recent(copies: Copies) -> Self {
        let mut case = Case { copies, ..Case::new(&[]) };

        case.model.lines[0].is_settled = false;
        case.model.lines[0].promised_copies = 1;
        case
    }

    fn observe(&self, lines: &[usize], warnings: &[Value]) -> Observation {
        let result: Value = match self.query.form {
            Form::Logs => lines.iter().map(|id| json!({ "values": [["0", format!("line={id}")]] })).collect(),
            Form::CountByLine => lines
                .chunk_by(|a, b| a == b)
                .map(|same| json!({ "metric": { "line": same[0].to_string() }, "value": [0, same.len().to_string()] }))
                .collect(),
            Form::CountByStream => json!([{ "metric": { "unit": "u7-0" }, "value": [0, lines.len().to_string()] }]),
        };
        let texts = Vec::from_iter(warnings.iter().map(|warning| &warning["warning"]));
        let body = json!({ "data": { "result": result }, "warnings": texts, "warningDetails": warnings });

        self.query.clone().with_response(Ok(body.to_string()))
    }

    fn judge(&self, lines: &[usize], warnings: &[Value]) -> Vec<Invariant> {
        let Case { model, situation, copies, .. } = self;
        let seen = &self.observe(lines, warnings);
        let check = ResultCheck { model, seen, situation, copies, obstacle: &|_, _| None };

        check.violations().into_iter().map(|(invariant, _)| invariant).collect()
    }
}

#[test]
fn a_warning_excuses_only_a_line_that_is_stored_and_unreachable() {
    let gap = [warning("incomplete")];

    assert_eq!(Case::new(&[1]).judge(&[1], &gap), []);
    assert_eq!(Case::new(&[1]).judge(&[1], &[]), [Completeness]);
    assert_eq!(Case::new(&[0, 1]).judge(&[1], &gap), [Availability]);
    assert_eq!(Case::new(&[]).judge(&[1], &gap), [Durability]);
}

#[test]
fn only_a_kind_that_reports_a_gap_excuses_a_settled_line() {
    let case = Case::new(&[1]);

    for kind in ["incomplete", "ranges_unavailable", "of_a_later_release"] {
        assert_eq!(case.judge(&[1], &[warning(kind)]), [], "{kind}");
    }
    for kind in [
        "node_unreachable",
        "replication_lag",
        "duplicate_node",
        "missing_node",
        "minority",
        "tail_gap",
        "site",
    ] {
        assert_eq!(case.judge(&[1], &[warning(kind)]), [Completeness], "{kind}");
    }
}

#[test]
fn unreachable_nodes_excuse_only_what_they_may_have_acknowledged_alone() {
    let mut case = Case::new(&[]);
    case.model.lines[0] = Line {
        is_settled: false,
        promised_copies: 2,
        quorum: 2,
        accepted_by: 1,
        ..case.model.lines[0].clone()
    };
    let unreachable = |node: &str| with(warning("node_unreachable"), "subject", json!(node));

    assert_eq!(case.judge(&[1], &[unreachable("n1")]), [Completeness]);
    assert_eq!(case.judge(&[1], &[unreachable("n1"), unreachable("n2")]), []);
    assert_eq!(case.judge(&[1], &[warning("replication_lag")]), []);

    case.model.lines[0].promised_copies = 1;
    assert_eq!(case.judge(&[1], &[unreachable("n1")]), []);
    assert_eq!(case.judge(&[1], &[unreachable("n2")]), [Completeness]);
    assert_eq!(case.model.exemptions.used(), [Exemption::AcknowledgedAlone]);
}

#[test]
fn a_warning_must_cover_the_line_and_overlap_the_query() {
    let case = Case::new(&[1]);

    for (field, value, covers, overlaps) in [
        ("tenant", json!("team0"), true, true),
        ("tenant", json!("team1"), false, false),
        ("firstDay", json!("1970-01-02"), true, true),
        ("lastDay", json!("1970-01-02"), true, true),
        ("firstDay", json!("1970-01-03"), false, true),
        ("lastDay", json!("1970-01-01"), false, true),
        ("firstDay", json!("1970-01-04"), false, false),
        ("lastDay", json!("monday"), false, false),
    ] {
        let warnings = [with(warning("incomplete"), field, value)];

        assert_eq!(case.judge(&[1], &warnings).is_empty(), covers, "{warnings:?}");
        assert_eq!(case.observe(&[1], &warnings).unrelated_warning().is_none(), overlaps, "{warnings:?}");
    }
}

#[test]
fn a_query_of_one_day_has_no_line_of_the_next() {
    let mut case = Case::new(&[0]);
    case.query.to = DAY;

    assert_eq!(case.judge(&[], &[]), []);
    assert_eq!(case.judge(&[0], &[]), [NoInventedLines]);
}

#[test]
fn a_fault_that_leaves_a_replica_excuses_nothing() {
    let mut case = Case::new(&[]);
    case.model.destroy(&on(&[0, 1, 2]), &on(&[0]), &wals(2, &[]), 3, Loss::Known);

    assert_eq!(case.judge(&[1], &[warning("incomplete")]), [Durability]);
    assert!(!case.model.may_warn());
}

#[test]
fn a_loss_must_be_reported_until_it_is_accepted() {
    let mut case = Case::new(&[]);
    case.model.destroy(&on(&[0, 1, 2]), &on(&[]), &wals(3, &[]), 3, Loss::Known);
    assert_eq!(case.judge(&[1], &[warning("incomplete")]), []);
    assert_eq!(case.judge(&[1], &[warning("node_unreachable")]), [LossReporting]);
    assert_eq!(case.judge(&[1], &[]), [LossReporting]);

    case.model.accept_losses(Exemption::AcceptedLoss);
    assert_eq!(case.judge(&[1], &[]), []);
}

#[test]
fn lost_wals_excuse_a_recent_line_that_no_file_has() {
    let mut case = Case::recent(unflushed());
    case.model.destroy(&unflushed(), &unflushed(), &wals(1, &[]), 3, Loss::Known);

    assert_eq!(case.judge(&[1], &[]), []);
    assert_eq!(case.model.exemptions.used(), [Exemption::AllWalsLost]);
}

#[test]
fn lost_wals_do_not_excuse_a_line_that_a_pack_or_another_wal_has() {
    for (copies, in_wals) in [(on(&[1]), &[][..]), (unflushed(), &[0][..])] {
        let mut case = Case::recent(copies.clone());
        case.model.destroy(&copies, &copies, &wals(1, in_wals), 3, Loss::Known);
        assert_eq!(case.judge(&[1], &[]), [Completeness]);

        case.copies = unflushed();
        case.situation.is_flushed = true;
        assert_eq!(case.judge(&[1], &[]), [Durability]);
    }
}

#[test]
fn a_record_in_another_wal_may_be_released_if_all_replicas_had_the_line() {
    for (destroyed, expected) in [(2, &[Completeness][..]), (3, &[][..])] {
        let mut case = Case::recent(unflushed());
        case.model.destroy(&unflushed(), &unflushed(), &wals(destroyed, &[0]), 3, Loss::Known);

        assert_eq!(case.judge(&[1], &[]), expected);
    }
}

#[test]
fn a_line_that_is_flushed_from_a_damaged_wal_must_stay() {
    let mut case = Case::recent(on(&[1]));
    case.model.destroy(&unflushed(), &unflushed(), &wals(1, &[]), 3, Loss::Known);
    assert_eq!(case.judge(&[1], &[]), [Completeness]);

    case.model.settle(&on(&[1]));
    case.copies = unflushed();
    assert_eq!(case.judge(&[1], &[]), [Durability]);
}

#[test]
fn the_loss_of_a_pack_with_a_recent_line_must_be_reported() {
    let mut case = Case::recent(unflushed());
    case.model.destroy(&on(&[0]), &unflushed(), &wals(0, &[]), 3, Loss::Known);

    assert_eq!(case.judge(&[1], &[]), [LossReporting]);
    assert_eq!(case.judge(&[1], &[warning("incomplete")]), []);
}

#[test]
fn a_lost_pack_affects_only_its_day() {
    let mut case = Case::new(&[]);
    case.model.lines[1].time = 2 * DAY;
    case.model.destroy(&on(&[0]), &unflushed(), &wals(0, &[]), 3, Loss::Known);

    let damage = &case.model.damage;
    assert!(damage.has_day_of(2 * DAY - 1));
    assert!(!damage.has_day_of(2 * DAY));

    for (first_day, is_explained) in [("1970-01-02", true), ("1970-01-03", false)] {
        let seen = case.observe(&[], &[with(warning("incomplete"), "firstDay", json!(first_day))]);

        assert_eq!(damage.explains(&seen.warnings[0], "team0"), is_explained, "{first_day}");
    }
}

#[test]
fn a_damaged_wal_affects_only_today_and_the_days_of_recent_lines() {
    let mut model = Case::recent(unflushed()).model;
    model.lines[1].time = 2 * DAY;
    model.damage_wal(3 * DAY);

    assert_eq!([1, 2, 3].map(|day| model.damage.has_day_of(day * DAY)), [true, false, true]);
}

#[test]
fn the_node_that_has_accepted_a_delete_request_hides_its_lines_during_any_fault() {
    let mut case = Case::new(&[0]);
    case.model.lines[0].deleted = Deleted::Accepted;
    case.situation.is_steady = false;
    case.situation.reachable.clear();
    assert_eq!(case.judge(&[0, 1], &[warning("node_unreachable")]), [Deletion]);

    case.situation.host = 1;
    assert_eq!(case.judge(&[0, 1], &[]), []);
    assert_eq!(case.model.exemptions.used(), [Exemption::RequestNotReceived]);
}

#[test]
fn only_a_whole_day_is_evicted_without_a_warning() {
    let mut case = Case::new(&[]);
    case.model.evictable_before = 2 * DAY;

    assert_eq!(case.judge(&[], &[]), []);
    assert_eq!(case.judge(&[1], &[]), [LossReporting]);
}

#[test]
fn deleted_repeated_and_unknown_lines_are_violations_during_any_fault() {
    let mut case = Case::new(&[0]);
    case.model.lines[0].deleted = Deleted::Confirmed;
    case.situation.is_steady = false;

    assert_eq!(case.judge(&[1], &[]), []);
    assert_eq!(
        case.judge(&[0, 1, 1, 2], &[warning("node_unreachable")]),
        [Deletion, NoDuplicates, NoInventedLines]
    );
}

#[test]
fn a_node_that_has_missed_a_delete_request_must_say_that_it_is_cut_off() {
    let mut case = Case::new(&[0]);
    case.model.lines[0].deleted = Deleted::Accepted;
    case.situation.has_forgotten_node = true;
    assert_eq!(case.judge(&[0, 1], &[warning("minority")]), [Deletion], "the node itself has the request");

    case.model.lines[0].deleted_by = 2;
    assert_eq!(case.judge(&[0, 1], &[warning("minority")]), []);
    assert_eq!(case.judge(&[0, 1], &[warning("node_unreachable")]), []);
    assert_eq!(case.judge(&[0, 1], &[warning("incomplete")]), [Deletion]);
    assert_eq!(case.judge(&[0, 1], &[]), [Deletion]);

    case.situation.reachable.insert(Place::Disk(1));
    assert_eq!(case.judge(&[0, 1], &[]), [Deletion], "half of the nodes must warn too");

    case.situation.reachable.insert(Place::Disk(3));
    assert_eq!(case.judge(&[0, 1], &[]), [], "a majority need not");
}

#[test]
fn a_request_is_held_only_with_a_reason_and_a_warning() {
    let mut case = Case::new(&[0]);
    case.model.lines[0].deleted = Deleted::Confirmed;
    let held = [with(warning("incomplete"), "warning", json!(HELD))];
    assert_eq!(case.judge(&[0, 1], &held), [Deletion]);

    case.situation.may_hold_requests = true;
    assert_eq!(case.judge(&[0, 1], &held), []);
    assert_eq!(case.judge(&[0, 1], &[]), [Deletion]);
}

#[test]
fn a_loss_does_not_allow_deleted_or_expired_lines_to_stay_stored() {
    let mut model = Case::new(&[]).model;
    model.destroy(&on(&[0, 1, 2]), &on(&[]), &wals(3, &[]), 3, Loss::Known);
    model.lines[0].deleted = Deleted::Accepted;

    assert_eq!(model.forbids_storing(0, 0), Some(Deletion));
    assert_eq!(model.forbids_storing(1, 2 * DAY - 1), None);
    assert_eq!(model.forbids_storing(1, 2 * DAY), Some(Retention));
}

#[test]
fn counts_are_checked_like_lines() {
    for form in [Form::CountByLine, Form::CountByStream] {
        let mut case = Case::new(&[1]);
        case.query.form = form;

        assert_eq!(case.judge(&[0, 1], &[]), []);
        assert_eq!(case.judge(&[0, 1, 1], &[]), [NoDuplicates]);
        assert_eq!(case.judge(&[1], &[warning("node_unreachable")]), [Completeness]);
        assert_eq!(case.judge(&[1], &[warning("incomplete")]), []);
        assert_eq!(case.judge(&[], &[warning("incomplete")]), [Availability]);

        case.situation.may_lack_replica = true;
        assert_eq!(case.judge(&[], &[warning("incomplete")]), []);

        case.model.lines[0].deleted = Deleted::Confirmed;
        assert_eq!(case.judge(&[1], &[]), []);
        assert_eq!(case.judge(&[0, 1], &[]), [Deletion]);
    }
}
