//! What a report is for, and which lines it counts.

use grapevine_logql::ast::Stage;
use grapevine_logql::formats::client_errors::LOCAL_NETWORKS;

use super::surge;
use crate::columns::error_summaries::without_errors;
use crate::formats::rewrite::search_stage;

/// The lines that say that something has failed, unless they count no failures.
const FAILURES: &str = r#"(outcome=failure OR word:failed OR word:fails OR word:failure OR word:cannot OR "can't" OR "could not"
    OR "couldn't" OR "unable to" OR word:refused OR "timed out" OR word:unreachable OR word:unavailable OR word:deferred
    OR word:exhausted OR "permission denied" OR "no free" OR "no space" OR "no address" OR "core dumped" OR sigsegv)
    -" 0 fail" -"failed=0" -"failed: 0" -"failure=0" -"failure: 0""#;
/// Any visitor can cause failed logins and requests, and debug lines report what their program expects.
const OWN_FAILURES: &str =
    r#"-action=login -log_format=sshd -"authentication fail" -method:* -level:debug -level:trace"#;

/// What a report is for. All but the list have every row, and none of the errors of strangers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The errors that are shown.
    List,
    /// The errors that may be problems.
    Errors,
    /// The lines that are no errors, but say that something has failed.
    Failures,
    /// The surges of those with `outcome=failure`. Their messages are not looked up in the history.
    FailedOutcomes,
}

impl Purpose {
    /// The number of lines from which the history of a message is read. That of other lines than errors is expensive, and a few
    /// of them are never a problem.
    pub(super) fn lines_min(self) -> u64 {
        if matches!(self, Purpose::List | Purpose::Errors) { 0 } else { surge::LINES_MIN }
    }

    /// The stage that selects its lines, unless those are errors.
    pub(super) fn stage(self) -> Option<Stage> {
        let terms: &str = match self {
            Purpose::List | Purpose::Errors => return None,
            Purpose::Failures => FAILURES,
            Purpose::FailedOutcomes => "outcome=failure",
        };
        let strangers = format!("log_client_error=true OR (client_ip:* -client_ip:({LOCAL_NETWORKS}))");

        Some(search_stage(
            &format!("{}{terms} {OWN_FAILURES} -({strangers})", without_errors()).replace('\n', " "),
        ))
    }
}
