//! Decides when new urgent alerts are announced to a group that has been notified before.
//!
//! Each urgent alert stands for another host, so it does not wait for `group_interval`. The pause between two
//! announcements grows with the number of recent alerts, so that many hosts which fail together give few notifications.

use crate::SECOND;
use crate::evaluate::{Alert, Phase};
use crate::facts::Told;
use crate::notify::{Rhythm, is_unreported};

/// The pause for each alert that was announced recently, ns.
const PAUSE_STEP: i64 = 10 * SECOND;
/// The longest pause, ns.
const PAUSE_MAX: i64 = 60 * SECOND;
/// How long an alert counts as recent, ns.
const RECENT: i64 = 5 * 60 * SECOND;

/// Whether one of a group's urgent alerts must be announced now.
pub(crate) fn is_due(urgent: &[&Alert], rhythm: &Rhythm, before: &Told, now: i64) -> bool {
    let (announced, others): (Vec<&Alert>, Vec<&Alert>) =
        urgent.iter().partition(|alert| before.firing.contains(&alert.fingerprint()));
    let age = |alert: &Alert| now.saturating_sub(alert.fired_at);

    let recent = announced.iter().filter(|alert| age(alert) < RECENT).count();
    let pause = PAUSE_STEP.saturating_mul(recent as i64).min(PAUSE_MAX);
    let mut new =
        others.into_iter().filter(|alert| alert.phase == Phase::Firing || is_unreported(alert, before));

    now.saturating_sub(before.at) >= pause && new.any(|alert| age(alert) >= rhythm.group_wait)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use crate::evaluate::{Alerts, Phase, Sample, evaluate};
    use crate::facts::Facts;
    use crate::group::{Group, Rule};
    use crate::notify::{Rhythm, Wish};
    use crate::queue::{Planner, QueueId};
    use crate::{Labels, SECOND};

    const ID: QueueId<'static> = QueueId { tenant: "t", destination: "r", group: &[] };

    /// Each host is silent in a range of seconds. Returns the notifications, with `+` for firing and `-` for resolved.
    fn notifications(silences: &[Range<i64>], is_urgent: bool, group_wait: i64) -> Vec<String> {
        let wish = Wish {
            rhythm: Rhythm { group_wait: group_wait * SECOND, ..Rhythm::default() },
            ..Wish::default()
        };
        let rule = Rule { alert: "A".into(), ..Rule::default() };
        let (mut alerts, mut facts) = (Alerts::new(), Facts::default());
        let mut sent: Vec<String> = Vec::new();

        for second in (0..1200).step_by(5) {
            let now = (1000 + second) * SECOND;
            let silent = (0..silences.len()).filter(|host| silences[*host].contains(&second));
            let sample = |host: usize| Sample {
                labels: Labels::from([("host".into(), host.to_string())]),
                value: 1.0,
            };
            evaluate((&Group::default(), &rule), &mut alerts, silent.map(sample).collect(), now, "").unwrap();

            let mut planner = Planner {
                wish: &wish,
                alerts_max: 100,
                now,
                last_number: 0,
                is_silenced: &|_, _| false,
                phase_of: &|_| None,
            };
            let told = ID.told(&facts).cloned().unwrap_or_default();
            let live = Vec::from_iter(alerts.values());
            let planned = planner.plan((ID, ID.queue(&facts)), &live, &told, 0, &|_| is_urgent);
            planned.into_iter().flatten().for_each(|(key, what)| facts.put(key, what, now, 1));

            for notification in &ID.queue(&facts).notifications {
                let signs = notification
                    .alerts
                    .values()
                    .map(|alert| if alert.phase == Phase::Firing { '+' } else { '-' });
                sent.push(format!("{second}{}", String::from_iter(signs)));
            }
            ID.remove(&facts, 0..=u64::MAX).into_iter().for_each(|(key, what)| facts.put(key, what, now, 1));
        }
        sent
    }

    #[test]
    fn a_second_urgent_alert_waits_as_long_as_the_first_and_another_alert_waits_for_the_interval() {
        let two = [0..2000, 60..2000];

        assert_eq!(notifications(&two, true, 0), ["0+", "60++"]);
        assert_eq!(notifications(&two, true, 30), ["30+", "90++"]);
        assert_eq!(notifications(&two, false, 0), ["0+", "300++"]);
    }

    #[test]
    fn an_urgent_alert_that_ends_while_it_waits_is_announced_before_its_resolution() {
        let short = [0..2000, 5..10];

        assert_eq!(notifications(&short, true, 0), ["0+", "10++", "310+-"]);
        assert_eq!(notifications(&short, false, 0), ["0+", "300+-"]);
    }

    #[test]
    fn fifty_urgent_alerts_give_few_notifications() {
        for (seconds, expected) in [(30, 3), (250, 7)] {
            let hosts = Vec::from_iter((0..50).map(|host| host * seconds / 50..2000));
            let sent = notifications(&hosts, true, 0);

            assert!(sent.len() <= expected && sent.last().unwrap().matches('+').count() == 50, "{sent:?}");
        }
    }
}
