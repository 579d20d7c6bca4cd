//! Retries, interruptions and verification, under seeded faults of the node.

use std::time::Duration;

use grapevine_storage::testdata::Random;
use proptest::prelude::{ProptestConfig, proptest};
use serde_json::json;

use crate::formats::random_store;
use crate::site::{Site, chunk};

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn an_import_that_is_interrupted_among_faults_ends_with_all_entries(seed: u64) {
        let (mut site, mut random) = (Site::new(""), Random(seed));
        let expected = random_store(&site, &mut random);
        site.node().faults = Some(Random(random.draw()));
        site.node().limits = json!({"per_stream_rate_limit": "1MB", "per_stream_rate_limit_burst": "400B"});
        let unlimited = site.time_limit;
        for _ in 0..3 {
            site.time_limit = Duration::from_secs(random.below(200));
            assert_eq!(site.import().errors, 0);
        }
        site.time_limit = unlimited;
        assert_eq!(site.import().expect(0, &[]).verified, expected.len() as u64);
        assert!(site.node().stored() == expected);
        let received = site.node().received.len();
        assert_eq!(site.import().expect(0, &[]).resumed, expected.len() as u64);
        assert_eq!(site.node().received.len(), received);
    }
}

fn two_days() -> Site {
    let site = Site::new("");
    site.store.chunk(&chunk("a", -1, &["old", "new"]));
    site
}

#[test]
fn a_finished_day_is_sent_again_if_the_store_has_changed_or_the_node_has_lost_it() {
    let site = two_days();
    site.import().expect(0, &["Progress"]);
    site.store.chunk(&chunk("a", 1, &["late"]));
    assert_eq!(site.import().expect(0, &[]).resumed, 1);
    site.node().received.clear();
    assert_eq!(site.import().expect(0, &[]).resumed, 0);
    assert_eq!(site.lines(), ["old", "new", "late"]);
}

#[test]
fn a_node_that_does_not_store_pushes_never_yields_a_success() {
    let site = two_days();
    for status in [200, 260, 403, 429, 503] {
        site.node().push_status = Some(status);
        site.import().expect_failure(&format!("returned {status}"));
    }
    site.node().push_status = Some(204);
    assert_eq!(site.import().expect(2, &["2025-11-08: the node has 0 of 1 entries"]).verified, 0);
    site.node().push_status = None;
    assert_eq!(site.import().expect(0, &[]).verified, 2);
}

#[test]
fn a_rejected_batch_is_repeated_because_a_rate_limit_may_have_dropped_its_valid_entries() {
    let site = two_days();
    site.node().limits = json!({"per_stream_rate_limit": "1MB"});
    site.node().rejections = 1;
    site.import().expect(1, &["invalid entry"]);
    assert_eq!(site.lines(), ["old", "new"]);
}

#[test]
fn days_that_the_node_would_drop_are_named_first_and_skipped() {
    for limits in [
        json!({"retention_period": "10d"}),
        json!({"reject_old_samples": true, "reject_old_samples_max_age": "1w3d"}),
    ] {
        let site = two_days();
        site.node().limits = limits;
        let outcome = site.import();
        assert!(
            outcome
                .events
                .lines()
                .next()
                .unwrap()
                .contains("would drop the days from 2025-11-07 to 2025-11-07")
        );
        outcome.expect(1, &[]);
        assert_eq!(site.lines(), ["new"]);
    }
}

#[test]
fn entries_of_other_streams_do_not_hide_a_loss() {
    let site = two_days();
    site.import().expect(0, &[]);
    site.node().received.iter_mut().for_each(|(_, labels, _)| *labels = "{app=other}".to_owned());
    assert_eq!(site.import().expect(0, &[]).resumed, 0);
    site.node().received[2..].iter_mut().for_each(|(_, labels, _)| *labels = "{app=third}".to_owned());
    site.node().push_status = Some(204);
    site.import().expect(2, &["the node has 0 of 1 entries"]);
}

#[test]
fn a_batch_that_is_too_large_for_a_proxy_is_split() {
    let site = Site::new("");
    let long = format!("{:?}", Vec::from_iter(0..200));
    site.flush(&[chunk("a", 0, &["line"; 50]), chunk("b", 0, &["before", &long, "after"])], 3);
    site.node().body_limit = Some(100);
    assert_eq!(site.import().expect(1, &["413 for one entry"]).verified, 52);
    assert!(site.node().received.is_sorted_by(|a, b| a.1 != b.1 || a.2 < b.2));
}
