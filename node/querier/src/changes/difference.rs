//! One difference between the periods, before it is judged.

use grapevine_logql::message::Template;

use super::counts::{Period, Series};
use super::selection::{Scope, Subject};
use super::vocabulary::Class;

/// A message with so many lines is more than a stray line.
pub(super) const REPEATS_MIN: u64 = 3;

/// A difference between the periods.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) scope: Scope,
    pub(super) subject: Subject,
    /// It is empty until the subject is counted.
    pub(super) series: Series,
    pub(super) class: Class,
    pub(super) pause: Option<Period>,
    pub(super) background: Background,
    /// For a subject that is not counted yet: the score of its estimate.
    pub(super) estimate: f64,
    pub(super) role: Role,
}

/// How a finding relates to the others of its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Main,
    /// A value that has changed along with a message or another value. It can be significant, but is listed after them.
    Secondary,
    /// It only describes other changes, as the address of a client does. It is never significant.
    Detail,
}

/// What is usual on all hosts of the service.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Background {
    /// The number of earlier periods with such lines.
    pub(super) periods: usize,
    /// Their highest count on one host in one of those.
    pub(super) peak: u64,
    /// The most lines of any kind that a host which logs in bursts had in one period.
    pub(super) burst: u64,
    /// The fraction of the earlier periods that have a message which no other period has.
    pub(super) novelty: f64,
    /// The same for messages with at least [`REPEATS_MIN`] lines.
    pub(super) repeated_novelty: f64,
    /// The selected lines whose messages no other period has.
    pub(super) novel_lines: u64,
    /// Whether there are far more such messages than any earlier period had, as after a restart.
    pub(super) has_record_novelty: bool,
}

impl Finding {
    pub(super) fn new(scope: Scope, subject: Subject, series: Series, class: Class) -> Self {
        let background = Background::default();
        Finding { scope, subject, series, class, pause: None, background, estimate: 0.0, role: Role::Main }
    }

    /// Whether it is about the message of another finding, on some of the same hosts.
    pub(super) fn covers(&self, other: &Finding) -> bool {
        let (Subject::Message(own) | Subject::Errors(own), Subject::Message(text)) =
            (&self.subject, &other.subject)
        else {
            return false;
        };

        self.scope.overlaps(&other.scope)
            && (Template::new(own).matches(text) || Template::new(text).matches(own))
    }
}
