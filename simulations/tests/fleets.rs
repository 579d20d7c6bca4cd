//! Runs scenarios with sites through the executable.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on should say where")]

use std::path::PathBuf;

use grapevine_simulations::hunt::{Hunt, Verdict};

fn hunt(arguments: &[&str], twice: bool) -> Hunt {
    let program = PathBuf::from(env!("CARGO_BIN_EXE_grapevine-sim"));
    Hunt { program, arguments: arguments.iter().map(Into::into).collect(), twice, jobs: 2 }
}

/// Checks figures in the summary of a run. Times are simulated, so they do not depend on the machine.
fn check_limits(scenario: &str, limits: &[(&str, u64)]) {
    let verdict = hunt(&[scenario], false).judge(1, &[]).unwrap();
    let Verdict::Held(summary) = &verdict else { panic!("{verdict}") };
    for (name, limit) in limits {
        let value = summary.split(' ').find_map(|fact| fact.strip_prefix(name)?.strip_prefix('='));
        assert!((1..=*limit).contains(&value.unwrap().parse().unwrap()), "{name}: {summary}");
    }
}

#[test]
fn fleets_keep_their_invariants_under_faults_and_replay_event_by_event() {
    for scenario in ["fleet", "month-offline"] {
        assert_eq!(hunt(&[scenario], true).run(0..2, true, &|_, _| ()).unwrap(), [], "{scenario}");
    }
}

#[test]
fn each_bug_injected_into_forwarding_or_hub_queries_violates_its_invariant() {
    for (bug, violation) in [
        ("advances-cursor-early", "forwards its lines: the hub"),
        ("skips-late-lines", "forwards its lines: the hub"),
        ("counts-copies-twice", " twice"),
        ("hides-absent-sites", "missing without a warning"),
    ] {
        let found = hunt(&["month-offline", "--canary", bug], false).run(0..8, false, &|_, _| ()).unwrap();
        let is_it = |(_, verdict): &(u64, Verdict)| matches!(verdict, Verdict::Broken(text) if text.contains(violation));
        assert!(found.iter().any(is_it), "{bug}: {found:?}");
    }
}

#[test]
fn fifty_slow_sites_return_first_lines_in_3_seconds_and_a_count_in_20_kb_each() {
    check_limits("fifty-slow-sites", &[("first_lines_ms", 3000), ("count_bytes", 20_000)]);
}

#[test]
fn forwarding_costs_little_more_than_the_packs_and_an_idle_link_1_mb_a_day() {
    check_limits(
        "forwarding-cost",
        &[("link_percent_of_packs", 120), ("idle_bytes_per_day", 1_000_000), ("count_bytes", 20_000)],
    );
}
