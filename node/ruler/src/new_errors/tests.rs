//! Runs the checks, the decisions and the notification queue together, on scripted errors.

use std::collections::BTreeMap;

use super::{Announced, Candidate, DAY, MINUTE, NewError, ServiceErrors, Texts, end_alerts, set_headline};
use crate::evaluate::{Alert, Phase};
use crate::facts::Facts;
use crate::message::Message;
use crate::notify::{Wish, is_silenced};
use crate::queue::{Planner, QueueId};
use crate::silence::{Matcher, Silence};
use crate::state::RuleState;
use crate::{Labels, SECOND};

const START: i64 = 20_000 * DAY;
const ID: QueueId<'static> = QueueId { tenant: "t", destination: "r", group: &[] };

/// One error line, with the minutes at which it was logged and at which it arrived. It is severe if its message has a `!`.
struct Line {
    service: &'static str,
    message: String,
    host: usize,
    logged: i64,
    arrived: i64,
}

fn line(service: &'static str, message: impl ToString, logged: i64) -> Line {
    Line { service, message: message.to_string(), host: 0, logged, arrived: logged }
}

fn time(minute: i64) -> i64 {
    START + minute * MINUTE
}

/// The errors whose first line is not before `from`, as a check finds them in a minute.
fn check(lines: &[Line], from: i64, minute: i64) -> Vec<Candidate> {
    let mut errors: BTreeMap<(&str, &str), NewError> = BTreeMap::new();
    for line in lines.iter().filter(|line| line.arrived <= minute) {
        let blank = || NewError {
            message: line.message.clone(),
            first: i64::MAX,
            is_certain: true,
            ..NewError::default()
        };
        let error: &mut NewError = errors.entry((line.service, &line.message)).or_insert_with(blank);

        (error.first, error.last) = (error.first.min(time(line.logged)), error.last.max(time(line.logged)));
        error.hosts.push(format!("h{}", line.host));
    }

    let mut services: BTreeMap<&str, ServiceErrors> = BTreeMap::new();
    for ((service, _), error) in errors.into_iter().filter(|(_, error)| error.first >= from) {
        let blank = || ServiceErrors { service: service.to_owned(), ..ServiceErrors::default() };
        services.entry(service).or_insert_with(blank).errors.push(error);
    }
    services.into_values().map(candidate).collect()
}

fn candidate(found: ServiceErrors) -> Candidate {
    let severe =
        found.errors.iter().map(|error| error.message.clone()).filter(|text| text.contains('!')).collect();

    Candidate { severe, ..found.into() }
}

/// The minute and the headlines of each notification. The memory is stored and read again in every minute.
fn notifications(lines: &[Line], silences: &[&Silence], minutes: i64) -> Vec<(i64, String)> {
    let mut state = RuleState::default();
    let mut facts = Facts::default();
    let mut sent: Vec<(i64, String)> = Vec::new();
    let is_silenced = &|alert: &Alert, at: i64| is_silenced(silences, alert, &Labels::new(), at);

    for minute in 0..minutes {
        let now: i64 = time(minute) + 20 * SECOND;
        let mut announced = Announced::of(&state);
        announced.expire(now);
        end_alerts(&mut state, now);

        let is_sweep: bool = minute % 10 == 0;
        let from: i64 =
            if is_sweep { announced.due_from(now).unwrap_or(now).min(now - DAY) } else { now - 10 * MINUTE };
        let held: Vec<String> = announced.held(is_sweep.then_some(now)).map(str::to_owned).collect();
        let mut found: Vec<Candidate> = check(lines, from, minute);
        found.retain(|one| !held.contains(&one.found.service) || !is_sweep && !one.severe.is_empty());

        let alerts = announced.announce_batch(&found, &Texts::default(), is_silenced, now).into_iter();
        state.alerts.extend(alerts.map(|one| (one.alert.labels.clone(), one.alert)));
        if is_sweep {
            announced.release(now);
        }
        announced.store(&mut state);

        let wish = &Wish::default();
        let mut planner =
            Planner { wish, alerts_max: 100, now, last_number: 0, is_silenced, phase_of: &|_| None };
        let before = ID.told(&facts).cloned().unwrap_or_default();
        let planned =
            planner.plan_once((ID, ID.queue(&facts)), &Vec::from_iter(state.alerts.values()), &before);
        planned.into_iter().flatten().for_each(|(key, what)| facts.put(key, what, now, 1));

        for notification in &ID.queue(&facts).notifications {
            assert!(notification.alerts.values().all(|alert| alert.phase == Phase::Firing));
            let without_hosts = |alert: &Alert| {
                let headline: &str = &alert.annotations["summary"];
                headline[headline.find(&format!("{}: ", alert.labels["service"])).unwrap()..].to_owned()
            };
            let mut headlines = Vec::from_iter(notification.alerts.values().map(without_hosts));
            headlines.sort_unstable();
            sent.push((minute, headlines.join("; ")));
        }
        ID.remove(&facts, 0..=u64::MAX).into_iter().for_each(|(key, what)| facts.put(key, what, now, 1));
    }
    sent
}

fn assert_sent(lines: &[Line], silences: &[&Silence], minutes: i64, expected: &[(i64, &str)]) {
    let sent: Vec<(i64, String)> = notifications(lines, silences, minutes);

    assert_eq!(Vec::from_iter(sent.iter().map(|(minute, text)| (*minute, text.as_str()))), expected);
}

#[test]
fn a_deployment_on_50_hosts_is_one_notification_and_its_later_errors_follow_in_the_next() {
    let of_host = |host: usize| {
        let messages = [("a", 0), ("b", 0), ("c", 3), ("d", 12)];
        messages.map(|(message, delay)| Line { host, ..line("shop", message, 5 + delay + 2 * host as i64) })
    };
    let mut lines: Vec<Line> = (0..50).flat_map(of_host).collect();
    assert_sent(&lines, &[], 3000, &[(5, "shop: a; shop: b"), (1450, "shop: c; shop: d")]);

    lines.push(line("db", "e", 100));
    assert_sent(&lines, &[], 3000, &[(5, "shop: a; shop: b"), (100, "db: e; shop: c; shop: d")]);
}

#[test]
fn four_incidents_are_sent_at_once_and_a_fifth_a_day_later_unless_it_is_severe() {
    let lines = [("a", 1), ("b", 3), ("c", 21), ("d", 30), ("e", 300), ("crash!", 401)];
    let lines = lines.map(|(message, minute)| line("shop", message, minute));

    let expected = [
        (1, "shop: a"),
        (3, "shop: b"),
        (21, "shop: c"),
        (30, "shop: d"),
        (401, "shop: crash!"),
        (1470, "shop: e"),
    ];
    assert_sent(&lines, &[], 3000, &expected);
}

#[test]
fn a_service_whose_errors_never_repeat_gets_one_summary_a_day_and_hides_no_other() {
    let mut lines: Vec<Line> = (0..3000).step_by(3).map(|minute| line("form", minute, minute)).collect();
    lines.push(line("db", "d", 700));

    let sent: Vec<(i64, String)> = notifications(&lines, &[], 3000);
    let expected = [(700, "db: d"), (1450, "form: 480 new errors"), (2890, "form: 480 new errors")];
    assert_eq!(sent[4..], expected.map(|(minute, text)| (minute, text.to_owned())));
}

#[test]
fn a_service_that_has_calmed_down_is_announced_at_once_again() {
    let mut lines: Vec<Line> = (0..30).map(|minute| line("form", minute, minute)).collect();
    lines.push(line("form", "real", 1600));

    let sent: Vec<(i64, String)> = notifications(&lines, &[], 1700);
    assert_eq!(sent[4..], [(1450, "form: 26 new errors".to_owned()), (1600, "form: real".to_owned())]);
}

#[test]
fn the_site_has_a_limit_that_drops_nothing_and_delays_no_crash() {
    let service = |number: i64| -> &'static str { format!("s{number}").leak() };
    let mut lines: Vec<Line> = (0..100).map(|number| line(service(number), "lesser", 2 * number)).collect();
    lines.push(line("db", "crash!", 301));

    let sent: Vec<(i64, String)> = notifications(&lines, &[], 1600);
    let headlines = Vec::from_iter(sent.iter().flat_map(|(_, text)| text.split("; ")));
    assert_eq!((sent.len(), headlines.len()), (26, 101), "{sent:?}");
    assert_eq!(sent[24], (301, "db: crash!".to_owned()));
}

fn found(service: &str, message: &str, first: i64) -> Candidate {
    let hosts = vec!["db-1".to_owned()];
    let error = NewError {
        message: message.into(),
        first,
        last: first,
        hosts,
        is_certain: true,
        ..NewError::default()
    };

    candidate(ServiceErrors { service: service.into(), errors: vec![error], ..ServiceErrors::default() })
}

fn batch(announced: &mut Announced, candidates: &[Candidate], now: i64) -> Vec<Alert> {
    let announcements = announced.announce_batch(candidates, &Texts::default(), &|_, _| false, now);

    announcements.into_iter().map(|one| one.alert).collect()
}

#[test]
fn a_boot_is_one_batch_and_errors_that_never_pause_wait_for_a_minute() {
    for (seconds, expected) in [(45, vec![(60, 9)]), (100, vec![(60, 13), (110, 7)])] {
        let all = Vec::from_iter(
            (0..seconds).step_by(5).map(|at| found(&format!("s{at}"), "a", START + at * SECOND)),
        );
        let mut announced = Announced::default();

        let check = |second: i64| {
            let arrived: &[Candidate] = &all[..all.len().min(second as usize / 5 + 1)];
            Some((second, batch(&mut announced, arrived, START + second * SECOND).len()))
                .filter(|sent| sent.1 > 0)
        };
        assert_eq!(Vec::from_iter([0, 30, 60, 90, 110, 140].into_iter().filter_map(check)), expected);
    }
}

#[test]
fn two_errors_with_the_same_timestamp_are_both_announced_and_their_family_is_not() {
    let mut announced = Announced::default();
    let mut count =
        |message: &str| batch(&mut announced, &[found("shop", message, START)], START + MINUTE).len();

    assert_eq!(["no ann", "no bob", "no ann", "no <*>"].map(&mut count), [1, 1, 0, 0]);
}

#[test]
fn a_surge_is_announced_once_while_it_lasts_and_again_after_a_pause() {
    let mut announced = Announced::default();
    let mut count = |(first, last): (i64, i64)| {
        let mut surge: Candidate = found("web", "HTTP 502 GET", time(first));
        surge.found.errors[0].last = time(last);
        surge.surges.insert("HTTP 502 GET".into(), (750, 1));

        batch(&mut announced, &[surge], time(last) + 20 * SECOND).len()
    };

    assert_eq!(
        [(0, 5), (0, 25), (170, 180), (340, 350), (0, 350), (700, 705)].map(&mut count),
        [1, 0, 0, 0, 0, 1]
    );
}

#[test]
fn a_notification_starts_with_the_host_the_service_and_the_line_of_its_most_urgent_error() {
    let candidates =
        [found("cups", "no printer", START), found("kernel", "disk <_> has failed!", START + SECOND)];
    let mut firing: Vec<Alert> = batch(&mut Announced::default(), &candidates, START + MINUTE);
    set_headline(&mut firing[0], "disk sdb1 has failed");
    firing.reverse();

    let message = Message { firing, ..Message::trial("ops", "", START) };
    assert_eq!(message.title(), "db-1 kernel: disk sdb1 has failed (+1 more)");
    assert!(
        message.in_utc().text().starts_with("db-1 kernel: disk sdb1 has failed\nNew error in kernel.\n"),
        "{}",
        message.in_utc().text()
    );
}

#[test]
fn a_backlog_is_announced_once_even_if_it_moves_the_first_line_of_a_known_message() {
    let late =
        |message: &str, logged: i64, arrived: i64| Line { host: 1, arrived, ..line("shop", message, logged) };
    let lines = [line("shop", "a", 200), late("a", 20, 305), late("b", 100, 405)];

    assert_sent(&lines, &[], 2000, &[(200, "shop: a"), (410, "shop: b")]);
}

#[test]
fn a_muted_error_hides_no_other_and_is_sent_only_if_it_outlasts_the_silence() {
    let silence = |matchers: &str| Silence {
        matchers: Matcher::read_all(matchers).unwrap(),
        ends_at: time(55),
        ..Silence::default()
    };
    let lines = [("shop", "a", 1), ("shop", "b", 2), ("db", "c", 3), ("db", "d", 4), ("db", "d", 58)];

    let lines = lines.map(|(service, message, minute)| line(service, message, minute));
    assert_sent(
        &lines,
        &[&silence("message=a"), &silence("service=db")],
        200,
        &[(2, "shop: b"), (60, "db: d")],
    );
}

#[test]
fn an_uncertain_error_is_not_called_new_and_its_text_is_in_no_command() {
    let hosts: Vec<String> = (0..12).map(|host| format!("h{host}")).collect();
    let error = NewError { message: "$(reboot)\n\u{1b}[2J".into(), hosts, ..NewError::default() };
    let found = ServiceErrors { service: "shop".into(), errors: vec![error], ..ServiceErrors::default() };
    let texts = Texts { tenant: Some("it's"), ..Texts::default() };

    let alert: Alert = Announced::default().announce(&found, &texts, &|_, _| false, START).remove(0).alert;
    let id: &str = &alert.labels["id"];
    assert_eq!(alert.annotations["summary"], "h0 +11 shop: $(reboot)");
    assert_eq!(alert.annotations["description"], "Possibly new error in shop.");
    assert!(alert.annotations["hosts"].ends_with("h9 and 2 more"));
    assert_eq!(
        alert.annotations["mute_message"],
        format!(
            r"Mute this error: grapevine silence add NewError service=shop id={id} --duration 365d --org-id='it'\''s'"
        )
    );
}

#[test]
fn a_clock_that_is_set_back_holds_a_service_for_at_most_a_day() {
    let mut announced = Announced::default();
    let year: i64 = 365 * DAY;
    for now in (0..4).map(|hour| START + year + hour * 60 * MINUTE).chain([START]) {
        let error = NewError { message: now.to_string(), first: now, ..NewError::default() };
        let found = ServiceErrors { service: "shop".into(), errors: vec![error], ..ServiceErrors::default() };

        announced.expire(now);
        announced.announce(&found, &Texts::default(), &|_, _| false, now);
    }

    assert_eq!([announced.due_from(START), announced.due_from(START + DAY)], [None, Some(START)]);
    announced.expire(START + 10 * DAY);
    assert_eq!(announced, Announced::default());
}
