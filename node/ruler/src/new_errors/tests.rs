//! Runs the checks, the decisions and the notification queue together, on scripted errors.

use std::collections::BTreeMap;

use super::{Announced, DAY, MINUTE, NewError, ServiceErrors, Texts, end_alerts};
use crate::Labels;
use crate::evaluate::{Alert, Phase};
use crate::facts::Facts;
use crate::notify::{Wish, is_silenced};
use crate::queue::{Planner, QueueId};
use crate::silence::{Matcher, Silence};
use crate::state::RuleState;

const START: i64 = 20_000 * DAY;
const ID: QueueId<'static> = QueueId { tenant: "t", destination: "r", group: &[] };

/// One error line, with the minutes at which it was logged and at which it arrived.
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
fn check(lines: &[Line], from: i64, minute: i64) -> Vec<ServiceErrors> {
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
    services.into_values().collect()
}

/// The minute and the headlines of each notification. The memory is stored and read again in every minute.
fn notifications(lines: &[Line], silences: &[&Silence], minutes: i64) -> Vec<(i64, String)> {
    let mut state = RuleState::default();
    let mut facts = Facts::default();
    let mut sent: Vec<(i64, String)> = Vec::new();
    let is_silenced = &|alert: &Alert, at: i64| is_silenced(silences, alert, &Labels::new(), at);

    for minute in 0..minutes {
        let now: i64 = time(minute);
        let mut announced = Announced::of(&state);
        announced.expire(now);
        end_alerts(&mut state, now);

        let back: i64 = if minute % 10 == 0 { DAY } else { 10 * MINUTE };
        let from: i64 = announced.due_from(now).unwrap_or(now).min(now - back);
        let held: Vec<String> = announced.held(Some(now)).map(str::to_owned).collect();
        for found in check(lines, from, minute).iter().filter(|found| !held.contains(&found.service)) {
            let alerts = announced.announce(found, &Texts::default(), is_silenced, now).into_iter();
            state.alerts.extend(alerts.map(|one| (one.alert.labels.clone(), one.alert)));
        }
        announced.release(now);
        announced.store(&mut state);

        let wish = &Wish::default();
        let mut planner =
            Planner { wish, alerts_max: 100, now, last_number: 0, is_silenced, phase_of: &|_| None };
        let before = ID.told(&facts).cloned().unwrap_or_default();
        let planned =
            planner.plan_once((ID, ID.queue(&facts)), &Vec::from_iter(state.alerts.values()), &before);
        planned.into_iter().flatten().for_each(|(key, what)| facts.put(key, what, now, 1));

        for notification in ID.queue(&facts).notifications() {
            assert!(notification.alerts.values().all(|alert| alert.phase == Phase::Firing));
            let mut headlines =
                Vec::from_iter(notification.alerts.values().map(|alert| &*alert.annotations["summary"]));
            headlines.sort_unstable();
            sent.push((minute, headlines.join("; ").replace("New error in ", "")));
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
fn a_deployment_on_50_hosts_with_several_messages_is_one_notification_and_is_never_resolved() {
    let of_host = |host: usize| {
        let messages = [("a", 0), ("b", 0), ("c", 3), ("d", 12)];
        messages.map(|(message, delay)| Line { host, ..line("shop", message, 5 + delay + 2 * host as i64) })
    };
    let lines: Vec<Line> = (0..50).flat_map(of_host).collect();

    assert_sent(&lines, &[], 1600, &[(5, "shop: a; shop: b")]);
}

#[test]
fn a_second_incident_is_sent_at_once_and_a_third_a_day_after_the_second() {
    let lines = [line("shop", "a", 1), line("shop", "b", 21), line("shop", "c", 300), line("db", "d", 301)];

    assert_sent(&lines, &[], 3000, &[(1, "shop: a"), (21, "shop: b"), (301, "db: d"), (1461, "shop: c")]);
}

#[test]
fn a_service_whose_errors_never_repeat_gets_one_summary_a_day_and_hides_no_other() {
    let mut lines: Vec<Line> = (0..3000).step_by(3).map(|minute| line("form", minute, minute)).collect();
    lines.extend([line("form", "x", 1), line("form", "y", 2), line("db", "d", 700)]);

    let expected =
        [(0, "form: 0"), (700, "db: d"), (1440, "475 new errors in form"), (2880, "475 new errors in form")];
    assert_sent(&lines, &[], 3000, &expected);
}

#[test]
fn a_service_that_has_calmed_down_is_announced_at_once_again() {
    let mut lines: Vec<Line> = (0..30).map(|minute| line("form", minute, minute)).collect();
    lines.push(line("form", "real", 1600));

    assert_sent(&lines, &[], 1700, &[(0, "form: 0"), (1440, "14 new errors in form"), (1600, "form: real")]);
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
    assert_eq!(alert.annotations["summary"], "Possibly new error in shop: $(reboot)");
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
    for (message, now) in [("a", START + year), ("b", START + year + 60 * MINUTE), ("c", START)] {
        let error = NewError { message: message.into(), first: now, ..NewError::default() };
        let found = ServiceErrors { service: "shop".into(), errors: vec![error], ..ServiceErrors::default() };

        announced.expire(now);
        announced.announce(&found, &Texts::default(), &|_, _| false, now);
    }

    assert_eq!([announced.due_from(START), announced.due_from(START + DAY)], [None, Some(START)]);
    announced.expire(START + 10 * DAY);
    assert_eq!(announced, Announced::default());
}
