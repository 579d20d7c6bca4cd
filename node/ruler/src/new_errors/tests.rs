//! Runs the decisions and the notification queue together, on scripted errors.

use jiff::civil::Time;
use jiff::tz::TimeZone;

use super::{Announced, Texts, is_muted, set_headline};
use crate::evaluate::Alert;
use crate::facts::Facts;
use crate::message::{Form, Message};
use crate::notify::{Wish, is_silenced};
use crate::problems::{DAY, Error, HOUR, MINUTE, Outage, Reason};
use crate::queue::{Planner, QueueId};
use crate::silence::{Matcher, Silence};
use crate::state::RuleState;
use crate::{Labels, SECOND};

const START: i64 = 20_000 * DAY;
const ID: QueueId<'static> = QueueId { tenant: "t", destination: "r", group: &[] };

fn time(minute: i64) -> i64 {
    START + minute * MINUTE
}

fn error(service: &str, message: impl ToString, minute: i64, reason: Option<Reason>) -> Error {
    Error {
        service: service.into(),
        message: message.to_string(),
        hosts: vec!["h".into()],
        first: time(minute),
        last: time(minute),
        is_new: true,
        is_certain: true,
        reason,
        ..Error::default()
    }
}

fn severe(service: &str, message: impl ToString, minute: i64) -> Error {
    error(service, message, minute, Some(Reason::Severe))
}

fn failure(minute: i64, recovered: Option<i64>) -> Error {
    let place = ["", "h", "a.service"].map(String::from);

    error(
        "a",
        "failed",
        minute,
        Some(Reason::Unit(Outage {
            place,
            first: time(minute),
            last: time(minute),
            recovered: recovered.map(time),
        })),
    )
}

/// The minute and the title of each notification. A check sees the last day, and the memory is stored and read again each time.
fn notifications(errors: &[Error], minutes: i64) -> Vec<(i64, String)> {
    let (mut state, mut facts, mut sent) = (RuleState::default(), Facts::default(), Vec::new());

    for minute in 0..minutes {
        let now: i64 = time(minute) + 20 * SECOND;
        let mut seen = Vec::from_iter(errors.iter().filter(|error| error.first <= now).cloned());
        for error in &mut seen {
            error.last = error.last.min(now);
            if let Some(Reason::Unit(outage)) = &mut error.reason {
                outage.recovered.take_if(|at| *at > now);
            }
        }

        let mut announced = Announced::of(&state);
        announced.expire(now);
        announced.follow_units(
            "a",
            &Vec::from_iter(seen.iter().filter_map(Error::outage).cloned()),
            &mut state,
            now,
        );
        seen.retain(|error| error.last > now - DAY);
        state.alerts.extend(
            announced
                .announce(seen, &Texts::default(), now)
                .into_iter()
                .map(|(alert, _)| (alert.labels.clone(), alert)),
        );
        announced.end_alerts(&mut state, now);
        announced.store(&mut state);

        let wish = &Wish::default();
        let mut planner = Planner {
            wish,
            alerts_max: 100,
            now,
            last_number: 0,
            is_silenced: &|_, _| false,
            phase_of: &|_| None,
        };
        let before = ID.told(&facts).cloned().unwrap_or_default();
        let planned =
            planner.plan_once((ID, ID.queue(&facts)), &Vec::from_iter(state.alerts.values()), &before);
        planned.into_iter().flatten().for_each(|(key, what)| facts.put(key, what, now, 1));

        for notification in &ID.queue(&facts).notifications {
            let (firing, resolved) =
                notification.alerts.values().cloned().partition(|alert| alert.resolved_at == 0);
            sent.push((minute, Message { firing, resolved, ..Message::trial("ops", "", now) }.title()));
        }
        ID.remove(&facts, 0..=u64::MAX).into_iter().for_each(|(key, what)| facts.put(key, what, now, 1));
    }
    sent
}

fn assert_sent(errors: &[Error], minutes: i64, expected: &[(i64, &str)]) {
    let sent: Vec<(i64, String)> = notifications(errors, minutes);

    assert_eq!(Vec::from_iter(sent.iter().map(|(minute, text)| (*minute, text.as_str()))), expected);
}

#[test]
fn a_crash_and_its_failed_unit_are_one_notification_and_the_success_is_another() {
    let errors = [
        severe("a", "crash", 5),
        failure(6, Some(500)),
        error("a", "later", 30, Some(Reason::Rare)),
        failure(502, None),
    ];

    assert_sent(
        &errors,
        3000,
        &[(5, "h a: crash"), (500, "h a: a.service works again"), (502, "h a: failed")],
    );
}

#[test]
fn a_unit_that_flaps_is_announced_three_times_and_resolved_once_it_has_settled() {
    let sent = notifications(&Vec::from_iter((0..30).map(|nth| failure(10 * nth, Some(10 * nth + 5)))), 1000);

    assert_eq!(Vec::from_iter(sent.iter().map(|(minute, _)| *minute)), [0, 5, 10, 15, 20, 650]);
}

#[test]
fn another_severe_error_is_sent_unless_it_follows_at_once_on_the_same_host_or_has_the_same_exception() {
    let exception = "java.lang.OutOfMemoryError: unable to create new native thread";
    let errors = [
        severe("b", format!("Timer task failed: {exception}"), 0),
        severe("b", "at once", 1),
        Error { hosts: vec!["other".into()], ..severe("b", "elsewhere", 2) },
        severe("b", format!("Clean-up has stopped: {exception}"), 100),
        severe("b", "later", 200),
    ];

    assert_eq!(
        Vec::from_iter(notifications(&errors, 300).into_iter().map(|(minute, _)| minute)),
        [0, 2, 200]
    );
}

#[test]
fn a_service_whose_crashes_never_repeat_sends_a_few_notifications_a_day_and_hides_no_other() {
    let mut errors = Vec::from_iter((0..1400).step_by(5).map(|minute| severe("form", minute, minute)));
    errors.push(severe("db", "full", 701));

    let minutes = Vec::from_iter(notifications(&errors, 1400).into_iter().map(|(minute, _)| minute));
    assert_eq!(minutes, [0, 5, 15, 50, 180, 695, 701, 1210]);
}

#[test]
fn a_lesser_error_without_a_reason_is_not_sent_and_a_repeating_one_is_not_sent_again_as_a_surge() {
    let surge = Some(Reason::Surge { peak: 90, usual: 0 });
    let errors = [
        error("b", "single", 0, None),
        Error { last: time(200), ..error("b", "busy", 100, Some(Reason::Lasting)) },
        Error { last: time(400), ..error("b", "busy", 210, surge.clone()) },
        error("b", "busy", 1000, surge),
    ];

    assert_sent(&errors, 1100, &[(100, "h b: busy"), (1000, "h b: busy")]);
}

#[test]
fn the_site_has_a_limit_that_lesser_errors_cannot_use_up() {
    let mut errors =
        Vec::from_iter((0..100).map(|nth| error(&format!("s{nth}"), "lesser", 2 * nth, Some(Reason::Rare))));
    errors.extend((0..100).map(|nth| severe(&format!("t{nth}"), "crash", 301 + 2 * nth)));

    let sent: Vec<(i64, String)> = notifications(&errors, 600);
    assert_eq!((sent.len(), sent[23].0, &sent[24]), (48, 46, &(301, "h t0: crash (+76 more)".to_owned())));
}

fn batch(announced: &mut Announced, errors: &[Error], now: i64) -> Vec<Alert> {
    announced.announce(errors.to_vec(), &Texts::default(), now).into_iter().map(|(alert, _)| alert).collect()
}

#[test]
fn errors_that_begin_together_are_one_batch_and_those_that_never_pause_wait_for_a_minute() {
    for (seconds, expected) in [(45, vec![(60, 9)]), (100, vec![(60, 13), (110, 7)])] {
        let at = |second: i64| Error {
            first: START + second * SECOND,
            last: START + second * SECOND,
            ..severe(&format!("s{second}"), "a", 0)
        };
        let all = Vec::from_iter((0..seconds).step_by(5).map(at));
        let mut announced = Announced::default();

        let check = |second: i64| {
            let arrived: &[Error] = &all[..all.len().min(second as usize / 5 + 1)];
            Some((second, batch(&mut announced, arrived, START + second * SECOND).len()))
                .filter(|sent| sent.1 > 0)
        };
        assert_eq!(Vec::from_iter([0, 30, 60, 90, 110, 140].into_iter().filter_map(check)), expected);
    }
}

#[test]
fn a_notification_has_one_block_for_each_service_and_starts_with_the_most_urgent_cause() {
    let errors = [
        error("cups", "no printer", 0, Some(Reason::Rare)),
        error("kernel", "retrying", 0, None),
        severe("kernel", "disk <_> failed", 1),
    ];
    let mut firing: Vec<Alert> = batch(&mut Announced::default(), &errors, time(2));
    set_headline(&mut firing[0], "disk sdb1 failed");
    assert_eq!((firing.len(), &*firing[0].annotations["errors"]), (2, "retrying"));
    firing.reverse();

    let message = Message { firing, ..Message::trial("ops", "http://here", START) };
    let text: String = message.in_utc().text();
    assert_eq!(message.title(), "h kernel: disk sdb1 failed (+1 more)");
    let start =
        "h kernel: disk sdb1 failed\nhttp://here/\nMute: grapevine silence add NewError service=kernel id=";
    assert!(text.starts_with(start), "{text}");
    assert_eq!([text.matches("http://").count(), text.matches("silence add").count()], [2, 2]);

    let priority = |message: &Message| {
        message.in_utc().request(Form::Ntfy, &"http://here/a".parse().unwrap()).body["priority"].clone()
    };
    assert_eq!(
        [priority(&message), priority(&Message { firing: message.firing[..1].into(), ..message.clone() })],
        [4, 3]
    );
}

#[test]
fn a_mute_outlasts_a_change_of_the_pattern_and_hides_no_other_error() {
    let alert: Alert =
        batch(&mut Announced::default(), &[severe("shop", "no user ann", 0)], time(1)).remove(0);

    for matcher in [format!("id={}", alert.labels["id"]), r#"message="no user ann""#.to_owned()] {
        let silence = Silence {
            matchers: Matcher::read_all(&matcher).unwrap(),
            ends_at: time(55),
            ..Silence::default()
        };
        let muted = |error: &Error, minute: i64| {
            is_muted(error, &|alert, at| is_silenced(&[&silence], alert, &Labels::new(), at), time(minute))
        };
        let family = Error { aliases: vec!["no user ann".into()], ..severe("shop", "no user <*>", 5) };

        assert_eq!(
            [muted(&family, 6), muted(&family, 60), muted(&severe("shop", "no disk", 5), 6)],
            [true, true, false]
        );
        assert!(!muted(&Error { last: time(58), ..family }, 60));
    }
}

#[test]
fn an_uncertain_error_is_not_called_new_and_its_text_is_in_no_command() {
    let hosts: Vec<String> = (0..12).map(|host| format!("h{host:02}")).collect();
    let error = Error { hosts, is_certain: false, ..severe("shop", "$(reboot)\n\u{1b}[2J", 0) };

    let (alert, _) = Announced::default()
        .announce(vec![error], &Texts { tenant: Some("it's"), ..Texts::default() }, time(1))
        .remove(0);
    let id: &str = &alert.labels["id"];
    assert_eq!(alert.annotations["summary"], "h00 +11 shop: $(reboot)");
    assert!(alert.annotations["description"].starts_with("It may not be new"));
    assert!(alert.annotations["hosts"].ends_with("h09 and 2 more"));
    assert_eq!(
        alert.annotations["mute_message"],
        format!(
            r"Mute: grapevine silence add NewError service=shop id={id} --duration 365d --org-id='it'\''s'"
        )
    );
}

#[test]
fn a_clock_that_is_set_back_holds_nothing_back() {
    let mut announced = Announced::default();
    assert_eq!(batch(&mut announced, &[severe("shop", "a", 500_000)], time(500_001)).len(), 1);

    announced.expire(time(1));
    assert_eq!(announced, Announced::default());
}

#[test]
fn what_release_0_7_0_has_announced_is_not_sent_again() {
    let missing = format!(
        r#"{{"shop":{{"events":[{{"at":{},"class":"Severe","spans":[],"messages":[7]}}],"held_from":null}}}}"#,
        time(5)
    );
    let mut announced = Announced::of(&RuleState { missing, ..RuleState::default() });

    assert_eq!(
        [4, 6].map(|minute| batch(&mut announced, &[severe("shop", minute, minute)], time(10)).len()),
        [0, 1]
    );
}

#[test]
fn a_summary_is_due_once_a_day_at_the_local_time_and_is_sent_weekly_without_news() {
    // Summer time ends in Berlin on day 23.
    let schedule = (Time::new(7, 0, 0, 0).unwrap(), &TimeZone::get("Europe/Berlin").unwrap());
    let mut announced = Announced::default();
    let mut due: Vec<(i64, i64, i64, bool)> = Vec::new();

    for hour in 20 * 24..29 * 24 {
        let now: i64 = START + hour * HOUR;
        announced.enable_summaries(true, now);
        if let Some(((start, end), is_overdue)) = announced.due_summary(schedule, now) {
            announced.note_summary(end, is_overdue);
            due.push((hour / 24, hour % 24, (end - start) / HOUR, is_overdue));
        }
    }

    assert_eq!(
        (due.len(), &due[2..4], &due[7..]),
        (9, &[(22, 5, 24, false), (23, 6, 25, false)][..], &[(27, 6, 168, true), (28, 6, 24, false)][..])
    );
}
