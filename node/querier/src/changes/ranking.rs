//! Judges the findings. It sets some aside, but drops none.

use super::counts::{BUCKETS, Timeline};
use super::difference::{Finding, REPEATS_MIN, Role};
use super::selection::Subject;
use super::significance::{RECORD_RATIO, SCORE_MIN, onset, score, similar_periods};
use super::vocabulary::Class;

/// A service that has unique messages in this fraction of all periods is expected to have some in the selected one.
const NOVELTY_MAX: f64 = 0.1;
/// A source with at most this many lines in the baseline has only stray lines.
const STRAY_LINES_MAX: u64 = 2;

/// What a difference means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// It exceeds ordinary variation.
    Significant,
    /// It could be chance.
    Rare,
    /// Earlier periods had a similar count, as with a periodic job.
    Recurring,
}

/// A finding with its assessment.
#[derive(Debug)]
pub(super) struct Judged {
    pub(super) finding: Finding,
    pub(super) verdict: Verdict,
    /// The starts of the earlier periods in which the same began.
    pub(super) also_at: Vec<i64>,
    /// The earliest and the latest time at which the change may have begun.
    pub(super) began: (i64, i64),
    pub(super) weight: f64,
    /// Whether it is a first-time message before another change. Its lines need not match the search.
    pub(super) is_lead: bool,
    /// The values that have the same lines.
    pub(super) related: Vec<Judged>,
}

impl Judged {
    pub(super) fn new(finding: Finding, timeline: Timeline) -> Self {
        let Finding { series, class, pause, background, .. } = &finding;
        let score = match finding.subject {
            Subject::AtLeast { .. } => finding.estimate,
            _ if pause.is_some() => SCORE_MIN,
            _ => score(series, timeline),
        };

        let similar = if pause.is_some() {
            silent_periods(&finding, timeline)
        } else {
            similar_periods(series, timeline)
        };
        let episodes = similar.chunk_by(|one, next| one + 1 == *next);
        let also_at = Vec::from_iter(
            episodes.map(|run| timeline.history().bucket_start(run[0], timeline.history_periods)),
        );

        // For a failure, twice is not a schedule.
        let episodes_min = match class {
            Class::Probe | Class::Plain => 1,
            Class::Presence if series.is_new() => 1,
            Class::Error if score >= SCORE_MIN => 3,
            _ => 2,
        };

        // One long outage in the past does not make silence usual.
        let is_current =
            series.is_rise() || similar.last().is_some_and(|last| last + 1 == timeline.history_periods);
        let is_common =
            is_current && similar.len() >= 2 && similar.len() * 3 >= timeline.known_periods().len();
        let verdict = if also_at.len() >= episodes_min || is_common {
            Verdict::Recurring
        } else if stands_out(&finding, score) {
            Verdict::Significant
        } else {
            Verdict::Rare
        };

        let importance = match class {
            Class::Probe | Class::Plain if !series.is_rise() => 0.5,
            Class::Probe | Class::Plain => 1.0,
            Class::Presence if series.is_new() => 2.0,
            Class::Warning => 2.5,
            Class::Presence | Class::Error => 3.0,
        };
        let discount =
            1.0 + also_at.len() as f64 / 2.0 + if score < SCORE_MIN { 4.0 * background.novelty } else { 0.0 };
        let weight = importance * (3.0 + score.max(0.0).ln_1p()) / discount;

        let began = began(&finding, timeline);

        Judged { finding, verdict, also_at, began, weight, is_lead: false, related: Vec::new() }
    }

    pub(super) fn lead(finding: Finding) -> Self {
        let first: i64 = finding.series.selected.first;

        Judged {
            finding,
            verdict: Verdict::Significant,
            also_at: Vec::new(),
            began: (first, first),
            weight: f64::MAX,
            is_lead: true,
            related: Vec::new(),
        }
    }

    /// Whether it is kept before others: a lead, a new error, a source that starts or stops, or a significant warning.
    pub(super) fn is_notable(&self) -> bool {
        let lowest = if self.verdict == Verdict::Significant { Class::Warning } else { Class::Presence };
        self.is_lead || self.finding.class >= lowest && self.finding.role == Role::Main
    }

    /// Whether a result that leaves it out must say so.
    pub(super) fn is_important(&self) -> bool {
        self.verdict == Verdict::Significant || self.is_notable()
    }
}

/// Sets aside the sources whose stray lines are missing, unless nothing else has changed. Such a silence seems to begin with the
/// period, so it would precede every real cause.
pub(super) fn set_stray_absences_aside(judged: &mut [Judged]) {
    let is_stray = |Finding { subject, series, .. }: &Finding| {
        *subject == Subject::Source && series.is_gone() && series.baseline.lines <= STRAY_LINES_MAX
    };
    let (stray, others): (Vec<&mut Judged>, Vec<&mut Judged>) = judged
        .iter_mut()
        .filter(|one| one.verdict == Verdict::Significant)
        .partition(|one| is_stray(&one.finding));

    if !others.is_empty() {
        stray.into_iter().for_each(|one| one.verdict = Verdict::Rare);
    }
}

fn silent_periods(finding: &Finding, timeline: Timeline) -> Vec<usize> {
    let is_silent = |period: &usize| finding.series.history.bucket(*period) == 0;
    timeline.known_periods().skip_while(is_silent).filter(is_silent).collect()
}

fn stands_out(finding: &Finding, score: f64) -> bool {
    let Finding { series, background, .. } = finding;
    let is_clear = score >= SCORE_MIN;
    let is_steady = series.was_steady();
    let is_repeated: bool =
        series.selected.lines >= REPEATS_MIN && matches!(finding.subject, Subject::Message(_));
    let is_novel = series.is_new()
        && background.periods == 0
        && (background.novelty < NOVELTY_MAX
            || background.has_record_novelty
            || is_repeated && background.repeated_novelty < NOVELTY_MAX);

    match finding.class {
        _ if finding.role == Role::Detail || finding.role == Role::Secondary && !is_clear => false,
        Class::Probe if series.selected.lines / RECORD_RATIO < background.burst => false,
        Class::Plain if series.selected.lines < background.burst && !is_novel => false,
        Class::Presence if series.is_new() => is_clear || background.periods < 2,
        Class::Presence => {
            // A stray line, such as the only match of a search, is missed only if it came very often.
            let periods_min = if series.baseline.lines > STRAY_LINES_MAX { 3 } else { 12 };

            is_steady || finding.subject == Subject::Source && series.earlier_periods().count() >= periods_min
        }
        Class::Probe => {
            is_clear && series.selected.lines / RECORD_RATIO >= background.peak.max(series.peak()).max(10)
        }
        Class::Plain if !series.is_rise() => is_clear && is_steady,
        Class::Plain => is_clear || is_novel && background.novel_lines >= REPEATS_MIN,
        Class::Warning => {
            is_clear
                || is_novel
                || background.periods == 0 && series.is_new() && series.selected.lines >= REPEATS_MIN
        }
        Class::Error => {
            is_clear
                || series.is_new()
                    && background.periods < if background.novelty < NOVELTY_MAX { 3 } else { 1 }
        }
    }
}

fn began(Finding { series, pause, .. }: &Finding, Timeline { selected, .. }: Timeline) -> (i64, i64) {
    let bucket = pause.map_or_else(|| onset(series), |pause| selected.bucket(pause.start, BUCKETS));
    let [start, end] = [bucket, bucket + 1].map(|bucket| selected.bucket_start(bucket, BUCKETS));

    match pause {
        // The next line was due one usual interval later.
        Some(pause) => {
            (pause.start, pause.start.saturating_add((selected.length() as f64 / series.totals().1) as i64))
        }
        None if series.is_new() || series.is_rise() && series.selected.first >= start => {
            (series.selected.first, series.selected.first)
        }
        None => (start, end),
    }
}
