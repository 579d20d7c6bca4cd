//! Fits the alerts of a notification into a size limit.
//!
//! Every alert is shown in full if there is room. Otherwise each alert gets one line with the labels that distinguish it,
//! and the remaining room shows the first alerts in detail. Alerts are omitted only if even those lines do not fit.

use grapevine_logql::series::format_value;

use super::Localized;
use super::alert::{headline, is_about_a_line, link};
use super::budget::Budget;
use super::markup::{Markup, one_line};
use crate::evaluate::{Alert, Phase};
use crate::{Labels, cut_middle, rfc3339};

/// Levels of detail for an alert: the maximum bytes of each text, and whether its log lines and link are shown.
const DETAILS: [(usize, bool); 5] = [(64 << 10, true), (1000, true), (300, true), (100, true), (100, false)];
/// The levels that are tried for all alerts together, before some alerts are reduced to one line.
const FULL_DETAILS: usize = 3;
/// Levels of detail for a one-line alert: the maximum bytes of a label value, and of all labels.
const SUMMARIES: [(usize, usize); 3] = [(200, 1000), (80, 200), (40, 80)];
/// The same limits for the labels that all alerts share.
const COMMON_LABELS: (usize, usize) = (60, 300);

impl Localized<'_> {
    /// Renders the alerts in a markup language, within a budget.
    pub(super) fn render(&self, markup: &Markup, budget: Budget) -> String {
        let alerts = || self.message.ordered().into_iter();
        let in_full = DETAILS[..FULL_DETAILS]
            .iter()
            .find_map(|detail| budget.all(0, alerts().map(|alert| self.detailed(markup, alert, *detail))));
        let parts = in_full.unwrap_or_else(|| self.summarized(markup, budget));
        parts.concat().trim_end().to_owned()
    }

    fn summarized(&self, markup: &Markup, budget: Budget) -> Vec<String> {
        let (alerts, size) = (self.message.ordered(), budget.size);
        let common = self.message.common(|alert| &alert.labels);
        let mut footer = String::new();
        if !common.is_empty() {
            footer = format!("Common labels: {}\n", (markup.labels)(&pairs(common.iter(), COMMON_LABELS)));
        }
        let lines = |limits| {
            let common = &common;
            alerts.iter().map(move |alert| summary(markup, alert, common, limits))
        };
        let complete = SUMMARIES.iter().find_map(|limits| budget.all(size(&footer), lines(*limits)));
        let mut parts = complete.unwrap_or_else(|| {
            let more = |count: usize| format!("… and {count} more\n");
            let mut used = size(&footer) + size(&more(alerts.len()));
            let fitting = lines(SUMMARIES[SUMMARIES.len() - 1]).take_while(|line| {
                used += size(line);
                used <= budget.max
            });
            let fitting: Vec<String> = fitting.collect();
            footer.insert_str(0, &more(alerts.len() - fitting.len()));
            fitting
        });
        let used = size(&footer) + parts.iter().map(|part| size(part)).sum::<usize>();
        let mut spare = budget.max.saturating_sub(used);
        for (at, (part, alert)) in parts.iter_mut().zip(&alerts).enumerate() {
            // One verbose alert must leave room for the details of the next.
            let most = size(part) + if at == 0 { spare } else { spare / 2 };
            let mut versions = DETAILS.iter().map(|detail| self.detailed(markup, alert, *detail));
            let Some(detailed) = versions.find(|text| size(text) <= most) else { break };
            spare = spare + size(part) - size(&detailed);
            *part = detailed;
        }
        parts.push(footer);
        parts
    }

    /// An alert with its annotations, labels, log lines and link, followed by an empty line.
    fn detailed(&self, markup: &Markup, alert: &Alert, (bytes_max, has_lines): (usize, bool)) -> String {
        let text = |text: &str| (markup.escape)(&one_line(text, bytes_max));
        let head = headline(alert).unwrap_or(name(alert));
        if is_about_a_line(alert) {
            return self.block(markup, alert, head, (bytes_max, has_lines));
        }
        let state: String = (markup.escape)(state(alert));
        let mut out =
            format!("{}{state}: {}{}\n", markup.bold.0, text(head.trim()).trim_end(), markup.bold.1);

        // Templates copy label values into annotations. A line break is the rule author's only if no label has one.
        let has_breaks = alert.labels.values().chain(alert.series.values()).any(|value| value.contains('\n'));
        let mut details = String::new();
        for annotation in alert.annotations.values().filter(|annotation| *annotation != head) {
            let annotation = crate::cut(annotation.trim(), bytes_max);
            let lines = annotation.split(|c| c == '\n' && !has_breaks).filter(|line| !line.trim().is_empty());
            for (at, line) in lines.enumerate() {
                details += &format!("{}{}\n", if at == 0 { "" } else { "  " }, text(line).trim_end());
            }
        }

        let lines: String = if has_lines { self.lines(markup, alert, bytes_max) } else { String::new() };
        let labels = pairs(alert.labels.iter(), (bytes_max, bytes_max.max(1000)));
        let since = if alert.phase == Phase::Resolved { alert.resolved_at } else { alert.fired_at };
        let facts = format!("value {} · since {}", format_value(alert.value), self.time(since));
        out.extend([details, format!("{} · {}\n", (markup.labels)(&labels), (markup.escape)(&facts)), lines]);

        out + &self.link(markup, alert, (bytes_max, has_lines)) + "\n"
    }

    /// The errors of one service, or a summary: the cause, the lines, one link and one way to mute.
    fn block(
        &self,
        markup: &Markup,
        alert: &Alert,
        head: &str,
        (bytes_max, has_lines): (usize, bool),
    ) -> String {
        let text = |text: &str| (markup.escape)(&one_line(text, bytes_max));
        let annotation = |name: &str| {
            let lines = alert.annotations.get(name).into_iter().flat_map(|annotation| annotation.lines());
            String::from_iter(lines.map(|line| text(line) + "\n"))
        };

        let mut out = format!("{}{}{}\n", markup.bold.0, text(head.trim()).trim_end(), markup.bold.1);
        if alert.phase != Phase::Resolved {
            out.extend([annotation("description"), annotation("hosts")]);
            out.extend(has_lines.then(|| self.lines(markup, alert, bytes_max)));
            out.extend([self.link(markup, alert, (bytes_max, has_lines)), annotation("mute_message")]);
        }
        out + "\n"
    }

    /// The line with the link. A link cannot be shortened, and a very long one must not displace the log lines.
    fn link(&self, markup: &Markup, alert: &Alert, (bytes_max, has_lines): (usize, bool)) -> String {
        let external_url = &self.message.external_url;
        let link = (has_lines && !external_url.is_empty()).then(|| link(alert, external_url));

        link.filter(|link| link.len() <= bytes_max.max(1000))
            .map(|link| (markup.link)(&link) + "\n")
            .unwrap_or_default()
    }

    /// The log lines of an alert as a block of code, if it has any.
    fn lines(&self, markup: &Markup, alert: &Alert, bytes_max: usize) -> String {
        if alert.proof.lines.is_empty() {
            return String::new();
        }

        let mut out: String = markup.code.0.to_owned();
        for line in &alert.proof.lines {
            let shown = (markup.escape_code)(&cut_middle(&one_line(&line.text, usize::MAX), bytes_max));
            out += &format!("{}{} {shown}\n", markup.indent, self.time(line.at));
        }
        out + markup.code.1 + if markup.code.1.is_empty() { "" } else { "\n" }
    }

    /// RFC 3339 to the millisecond, with the zone's offset at that time.
    fn time(&self, at: i64) -> String {
        let time = jiff::Timestamp::from_millisecond(at.div_euclid(1_000_000)).unwrap_or_default();
        match self.zone.to_offset(time) {
            offset if offset.seconds() == 0 => rfc3339(at),
            offset => format!("{:.3}", time.display_with_offset(offset)),
        }
    }
}

/// An alert in one line: its state, its name and the labels that are not `common`.
fn summary(markup: &Markup, alert: &Alert, common: &Labels, limits: (usize, usize)) -> String {
    if let Some(text) = headline(alert).filter(|_| is_about_a_line(alert)) {
        return format!("{}\n", (markup.escape)(&cut_middle(&one_line(text, usize::MAX), limits.1)));
    }

    let head = (markup.escape)(&format!("{}: {}", state(alert), one_line(name(alert), limits.0)));
    let own = alert.labels.iter().filter(|(name, _)| *name != "alertname" && !common.contains_key(*name));
    match pairs(own, limits) {
        labels if labels.is_empty() => format!("{head}\n"),
        labels => format!("{head} {}\n", (markup.labels)(&labels)),
    }
}

/// `name=value` pairs in one line, with limits for each value and for the line.
fn pairs<'a>(
    labels: impl Iterator<Item = (&'a String, &'a String)>,
    (value_max, line_max): (usize, usize),
) -> String {
    let pairs: Vec<String> =
        labels.map(|(name, value)| format!("{name}={}", one_line(value, value_max))).collect();
    one_line(&pairs.join(" "), line_max)
}

fn name(alert: &Alert) -> &str {
    alert.labels.get("alertname").map_or("", String::as_str)
}

fn state(alert: &Alert) -> &'static str {
    match alert.phase {
        Phase::Resolved => "RESOLVED",
        Phase::Firing | Phase::Pending if alert.late_at != 0 => "FIRING (late)",
        Phase::Firing | Phase::Pending => "FIRING",
    }
}
