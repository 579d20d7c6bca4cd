//! Checks the traffic and the response times of scenarios with sites.

use grapevine_simulations::hunt::Verdict;

use crate::harness::search;

/// Checks figures in the summary of a run. Times are simulated, so they do not depend on the machine.
fn check_limits(scenario: &str, limits: &[(&str, u64)]) {
    let verdict = search(scenario, "").judge(1, &[]).unwrap();
    let Verdict::Held(summary) = &verdict else { panic!("{verdict}") };
    for (name, limit) in limits {
        let value = summary.split(' ').find_map(|fact| fact.strip_prefix(name)?.strip_prefix('='));
        assert!((1..=*limit).contains(&value.unwrap().parse().unwrap()), "{name}: {summary}");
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
