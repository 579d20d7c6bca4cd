//! Tests of delete requests on one node: merging the state of other nodes, and expiry.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use grapevine_base::config::Config;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::runtime::env::{Env, SystemNet, WallClock};
use grapevine_base::runtime::exec::Exec;
use grapevine_logql::parse::parse_any_log;
use grapevine_storage::index::{Day, TimeRange};
use tempfile::TempDir;

use super::line_set::LineSet;
use super::memory::LISTED_FOR;
use super::{DeleteError, Deletes, Status};
use crate::ingester::covered;

const QUERY: &str = r#"{a="b"}"#;

#[derive(Debug, Default)]
struct SetClock(AtomicI64);

impl WallClock for SetClock {
    fn now(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

struct Bed {
    deletes: Deletes,
    clock: Arc<SetClock>,
    _dir: TempDir,
}

impl Bed {
    async fn new(me: Option<&str>) -> Self {
        Bed::with(me, &[]).await
    }

    async fn with(me: Option<&str>, flags: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let clock = Arc::new(SetClock::default());
        let config =
            Config::load("", [], flags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())))
                .unwrap();
        let env = Env {
            clock: clock.clone(),
            net: Arc::new(SystemNet),
            exec: Exec::inline(),
            data_dir: dir.path().to_owned(),
            seed: 1,
            version: env!("CARGO_PKG_VERSION"),
        };
        let limits = Arc::new(config.tenant_limits());
        let retention = Arc::new(Retention::new(&limits).unwrap());
        let deletes = Deletes::open(env, limits, retention, me).await.unwrap();
        Bed { deletes, clock, _dir: dir }
    }

    fn set_time(&self, now: i64) {
        self.clock.0.store(now, Ordering::Relaxed);
    }

    fn hides(&self) -> bool {
        !self.deletes.overlapping("t", TimeRange::ALL).is_empty()
    }

    async fn sync_to(&self, other: &Bed) {
        other.deletes.learn(self.deletes.known()).await.unwrap();
    }
}

async fn two() -> [Bed; 2] {
    let beds = [Bed::new(Some("m")).await, Bed::new(Some("n")).await];
    for bed in &beds {
        bed.deletes.set_members(["m".to_owned(), "n".to_owned()].into()).await.unwrap();
    }
    beds
}

/// Has all nodes confirm and verify a request.
async fn process(beds: &[&Bed], id: &str) {
    for is_verification in [false, true] {
        for bed in beds {
            let request = bed.deletes.find("t", id).unwrap();
            assert_eq!(bed.deletes.needs_verification(&request), is_verification);
            assert!(bed.hides() && bed.deletes.status(&request) == Status::Received);

            match is_verification {
                false => bed.deletes.mark_processed("t", id).await.unwrap(),
                true => bed.deletes.mark_verified(&request).await.unwrap(),
            }
            for other in beds {
                bed.sync_to(other).await;
            }
        }
    }
}

/// Two nodes that have processed a request, and its ID.
async fn two_with_processed_request() -> ([Bed; 2], String) {
    let [m, n] = two().await;
    let id = m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    m.sync_to(&n).await;

    process(&[&m, &n], &id).await;
    ([m, n], id)
}

fn is_held(bed: &Bed) -> bool {
    !bed.deletes.held(|_, _| true).is_empty()
}

#[tokio::test(start_paused = true)]
async fn a_request_from_a_clock_that_was_ahead_is_due_after_one_cancel_period() {
    let bed = Bed::with(None, &[("limits.delete_request_cancel_period", "1h")]).await;
    bed.set_time(LISTED_FOR);
    let id = bed.deletes.create("t", QUERY, 0, 9).await.unwrap();
    bed.set_time(0);

    for (minutes, due) in [(0, 0), (59, 0), (2, 1)] {
        tokio::time::advance(std::time::Duration::from_secs(minutes * 60)).await;
        assert_eq!(bed.deletes.due().len(), due);
    }
    assert!(matches!(bed.deletes.cancel("t", &id, false).await, Err(DeleteError::TooLate(_))));
}

#[tokio::test]
async fn a_request_has_no_effect_once_all_nodes_have_verified_it() {
    let (beds, id) = two_with_processed_request().await;

    for bed in &beds {
        bed.set_time(LISTED_FOR);
        assert_eq!(bed.deletes.status(&bed.deletes.find("t", &id).unwrap()), Status::Processed);
        assert!(!bed.hides() && bed.deletes.due().is_empty());
    }
    assert_eq!(beds[0].deletes.digest(), beds[1].deletes.digest());
}

#[tokio::test]
async fn a_node_that_was_rolled_back_delays_a_request_only_for_a_time() {
    let [m, n] = two().await;
    let id = m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    m.deletes.mark_processed("t", &id).await.unwrap();
    assert_eq!(m.deletes.cluster_progress(&m.deletes.find("t", &id).unwrap()), 50);

    m.sync_to(&n).await;
    n.deletes.mark_processed("t", &id).await.unwrap();
    n.deletes.mark_verified(&n.deletes.find("t", &id).unwrap()).await.unwrap();
    for (time, hides) in [(-1, true), (0, false)] {
        n.set_time(covered::MEMORY.as_nanos() as i64 + time);
        assert_eq!(n.hides(), hides);
    }
}

#[tokio::test]
async fn a_forgotten_node_makes_a_request_run_again_unless_new_lines_have_arrived() {
    for has_new_lines in [false, true] {
        let ([m, _], id) = two_with_processed_request().await;
        let o = Bed::new(Some("o")).await;
        if has_new_lines {
            m.deletes.note_new_lines(&[("t".to_owned(), id.clone())]).await.unwrap();
        }

        m.deletes.set_members(["m", "n", "o"].map(str::to_owned).into()).await.unwrap();
        assert_eq!(m.hides(), !has_new_lines);
        m.sync_to(&o).await;
        o.sync_to(&m).await;
        for bed in [&m, &o] {
            bed.set_time(LISTED_FOR);
            assert_eq!((bed.hides(), bed.deletes.due().is_empty()), (!has_new_lines, has_new_lines));
            assert_eq!(is_held(bed), has_new_lines);
        }

        m.deletes.give_up_held().await.unwrap();
        m.sync_to(&o).await;
        o.sync_to(&m).await;
        assert!(!is_held(&m) && !is_held(&o) && m.hides() != has_new_lines);
    }
}

#[tokio::test]
async fn no_request_of_a_cluster_applies_to_the_logs_that_a_node_brings() {
    let ([m, _], processed) = two_with_processed_request().await;
    let pending = m.deletes.create("t", QUERY, 0, 8).await.unwrap();

    let o = Bed::new(Some("o")).await;
    o.deletes.begin_with(vec![Day(0)]);
    o.deletes.enter_cluster(false).await.unwrap();
    m.sync_to(&o).await;
    o.sync_to(&m).await;
    assert!(!m.hides() && !o.hides());
    assert!(matches!(&m.deletes.held(|_, _| true)[..], [text] if text.contains(&pending)));

    m.deletes.give_up_held().await.unwrap();
    assert_eq!(Vec::from_iter(m.deletes.list("t").into_iter().map(|request| request.id)), [processed]);
}

#[tokio::test]
async fn only_a_founder_takes_its_requests_into_a_cluster_and_none_runs_again() {
    for is_founder in [false, true] {
        let alone = Bed::new(None).await;
        let id = alone.deletes.create("t", QUERY, 0, 9).await.unwrap();
        let Deletes { env, limits, retention, .. } = &alone.deletes;
        let open =
            async || Deletes::open(env.clone(), limits.clone(), retention.clone(), Some("m")).await.unwrap();
        assert_eq!(open().await.enter_cluster(is_founder).await.is_ok(), is_founder);

        alone.deletes.mark_processed("t", &id).await.unwrap();
        let member = open().await;
        member.enter_cluster(is_founder).await.unwrap();
        assert!(member.overlapping("t", TimeRange::ALL).is_empty());
        assert_eq!(member.known().len(), usize::from(is_founder));
    }
}

#[tokio::test]
async fn a_standalone_node_stops_filtering_once_a_request_is_processed() {
    let bed = Bed::new(None).await;
    let id = bed.deletes.create("t", QUERY, 0, 9).await.unwrap();
    assert!(bed.hides());
    bed.deletes.mark_processed("t", &id).await.unwrap();
    assert!(!bed.hides() && bed.deletes.due().is_empty());
}

#[tokio::test]
async fn a_cancelled_request_stays_cancelled_and_can_be_created_again() {
    let [m, n] = two().await;
    let id = m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    assert_eq!(m.deletes.create("t", QUERY, 0, 9).await.unwrap(), id, "twice within a millisecond is one");
    m.sync_to(&n).await;
    let asked = m.deletes.known();
    n.deletes.cancel("t", &id, false).await.unwrap();
    n.sync_to(&m).await;
    n.sync_to(&m).await;
    assert!(!m.hides() && m.deletes.list("t").is_empty());
    assert!(matches!(m.deletes.mark_processed("t", &id).await, Err(DeleteError::Unknown)));
    let again = m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    assert!(again != id && m.hides());
    for bed in [&m, &n] {
        bed.set_time(LISTED_FOR + 1);
    }
    m.deletes.cancel("t", &again, true).await.unwrap();
    // A node that was down this long has never seen the cancellation.
    n.deletes.learn(asked).await.unwrap();
    n.sync_to(&m).await;
    m.sync_to(&n).await;
    assert!([&m, &n].iter().all(|bed| bed.deletes.find("t", &id).unwrap().is_cancelled()));
}

#[tokio::test]
async fn a_returning_node_must_process_requests_however_long_it_was_down() {
    let [m, n] = two().await;
    let id = m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    m.deletes.set_members(["m".to_owned()].into()).await.unwrap();
    process(&[&m], &id).await;
    assert!(
        m.deletes.concern("t", Day(0)) && !m.deletes.concern("t", Day(1)) && !m.deletes.concern("u", Day(0))
    );
    for bed in [&m, &n] {
        bed.set_time(400 * 86_400_000_000_000);
    }
    assert!(!m.hides() && m.deletes.list("t").is_empty(), "it is over, and listed no more");
    m.deletes.create("t", QUERY, 0, 8).await.unwrap();
    m.deletes.set_members(["m".to_owned(), "n".to_owned()].into()).await.unwrap();
    m.sync_to(&n).await;
    for bed in [&m, &n] {
        let due = bed.deletes.due();
        assert!(due.iter().any(|request| request.id == id), "{due:?}");
        assert!(bed.deletes.list("t").iter().any(|request| request.id == id), "and it is listed again");
    }
}

#[tokio::test]
async fn the_timer_of_a_postdated_request_is_forgotten_with_it() {
    let bed = Bed::with(Some("m"), &[("limits.retention_period", "40d")]).await;
    bed.set_time(1000);
    let id = bed.deletes.create("t", QUERY, 0, 9).await.unwrap();
    bed.set_time(0);
    assert!(bed.deletes.due().is_empty());
    bed.deletes.mark_processed("t", &id).await.unwrap();

    for (day, timers) in [(40, 1), (42, 0)] {
        bed.set_time(day * 86_400_000_000_000);
        bed.deletes.create("t", QUERY, 0, day).await.unwrap();
        assert_eq!(bed.deletes.postdated.lock().unwrap().len(), timers, "day {day}");
    }
}

#[tokio::test]
async fn a_request_is_forgotten_after_its_lines_expire() {
    let bed = Bed::with(Some("m"), &[("limits.retention_period", "40d")]).await;
    let id = bed.deletes.create("t", QUERY, 0, 9).await.unwrap();
    bed.deletes.mark_processed("t", &id).await.unwrap();
    for (day, is_kept) in [(40, true), (42, false)] {
        bed.set_time(day * 86_400_000_000_000);
        bed.deletes.create("t", QUERY, 0, day).await.unwrap();
        assert_eq!(bed.deletes.find("t", &id).is_some(), is_kept, "day {day}");
    }
}

#[tokio::test]
async fn a_node_that_started_empty_skips_requests_that_had_already_finished() {
    let [m, n] = two().await;
    let over = m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    m.deletes.mark_processed("t", &over).await.unwrap();
    m.sync_to(&n).await;
    n.deletes.mark_processed("t", &over).await.unwrap();
    n.sync_to(&m).await;
    let late = covered::MEMORY.as_nanos() as i64;
    m.set_time(late);
    let pending = m.deletes.create("t", QUERY, 0, 8).await.unwrap();
    let three: std::collections::BTreeSet<_> = ["m", "n", "o"].map(str::to_owned).into();
    for began in [1, late] {
        let o = Bed::new(Some("o")).await;
        o.set_time(began);
        o.deletes.begin_empty();
        o.set_time(late + 5);
        // In any order: requests may arrive before the cluster membership is known.
        m.sync_to(&o).await;
        o.deletes.set_members(three.clone()).await.unwrap();
        let is_done = |id| o.deletes.is_done_here(&o.deletes.find("t", id).unwrap());
        assert_eq!((is_done(&over), is_done(&pending)), (true, false));

        o.sync_to(&m).await;
        m.deletes.set_members(three.clone()).await.unwrap();
        let due: Vec<String> = m.deletes.due().into_iter().map(|request| request.id).collect();
        assert!(!due.contains(&over), "it does not become active again");
    }
}

#[tokio::test]
async fn a_request_that_a_node_has_processed_cannot_be_cancelled() {
    let [m, n] = two().await;
    let id = m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    m.deletes.mark_processed("t", &id).await.unwrap();
    m.sync_to(&n).await;
    assert!(matches!(n.deletes.cancel("t", &id, true).await, Err(DeleteError::Processed)));
}

#[tokio::test]
async fn an_invalid_request_does_not_block_other_requests() {
    let [m, n] = two().await;
    m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    let mut theirs = m.deletes.known();
    let mut odd = theirs.values().next().unwrap().clone();
    (odd.id, odd.query) = ("odd".into(), "from the future".into());
    theirs.insert(odd.name(), odd);
    n.deletes.learn(theirs).await.unwrap();
    assert_eq!(n.deletes.known(), m.deletes.known());
}

#[tokio::test]
async fn a_node_with_deletion_disabled_hides_what_another_node_has_deleted() {
    let (m, n) =
        (Bed::new(Some("m")).await, Bed::with(Some("n"), &[("limits.deletion_mode", "disabled")]).await);
    m.deletes.create("t", QUERY, 0, 9).await.unwrap();
    m.sync_to(&n).await;
    assert!(n.hides());
}

#[tokio::test]
async fn a_pending_request_that_0_7_0_made_from_a_search_is_held_and_can_be_canceled() {
    let by_time = r#"{service_name="shop"} | label_format line_time="{{ __timestamp__ | unixEpochNanos }}" | line_time=~"1|2""#;
    let guessed = r#"{service_name=~"a|b"} | json json_field_0="user" | logfmt logfmt_field_0="user" | user=~"(?i)(ada)""#;

    for (query, expected) in [(by_time, true), (guessed, true), (r#"{service_name="shop"} |= "x""#, false)] {
        let bed = Bed::with(None, &[("limits.delete_request_cancel_period", "1s")]).await;
        let id = bed.deletes.create("t", query, 0, 9).await.unwrap();
        bed.set_time(LISTED_FOR);

        assert_eq!([is_held(&bed), !bed.hides(), bed.deletes.due().is_empty()], [expected; 3], "{query}");
        assert!(bed.deletes.processed("t", Day(0)).unwrap().is_empty());
        bed.deletes.cancel("t", &id, true).await.unwrap();
        assert!(!is_held(&bed) && bed.deletes.list("t").is_empty());
    }
}

#[tokio::test]
async fn no_node_keeps_the_search_of_a_processed_request() {
    let [m, n] = two().await;
    let search = parse_any_log(r#"{a="b"} | __search__="secret""#).unwrap();
    let id = m.deletes.create("t", &LineSet::new(vec![7]).query_with(&search), 0, 9).await.unwrap();
    let stale = m.deletes.known();
    m.sync_to(&n).await;

    process(&[&m, &n], &id).await;
    m.deletes.learn(stale).await.unwrap();

    assert_eq!(m.deletes.digest(), n.deletes.digest());
    let query = m.deletes.find("t", &id).unwrap().query;
    assert!(!query.contains("secret"), "{query}");
    assert_eq!(LineSet::of_query(&parse_any_log(&query).unwrap()), Ok(Some(LineSet::new(vec![7]))));
}

#[tokio::test]
async fn a_filter_is_kept_only_while_it_can_be_needed() {
    const DAY: i64 = LISTED_FOR / 30;
    let bed = Bed::with(None, &[("limits.retention_period", "5d")]).await;
    for name in ["canceled", "pending", "processed"] {
        let id = bed.deletes.create("t", &format!(r#"{{a="b"}} |= "{name}""#), 0, 9).await.unwrap();
        match name {
            "canceled" => bed.deletes.cancel("t", &id, false).await.unwrap(),
            "processed" => bed.deletes.mark_processed("t", &id).await.unwrap(),
            _ => {}
        }
    }

    for (days, expected) in [(1, [true; 3]), (2, [false, true, true]), (7, [false, true, false])] {
        bed.set_time(days * DAY);
        bed.deletes.drop_expired().await.unwrap();

        let file = std::fs::read_to_string(bed.deletes.env.data_dir.join(super::FILE_NAME)).unwrap();
        let kept = ["canceled", "pending", "processed"].map(|name| file.contains(&format!(r#"|= \"{name}"#)));
        assert_eq!(kept, expected, "day {days}");
    }
}
