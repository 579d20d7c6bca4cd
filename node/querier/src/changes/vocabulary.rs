//! What the words of a message and the name of a field suggest. Many programs write no level.

use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::message::REQUEST_PREFIX;

use super::counts::{Counts, WARN_BIT};
use super::table::is_plain_name;

/// What any host on the internet logs about scanners.
const PROBES: &str = "[preauth]|invalid user|failed password|authentication failure|user unknown|kex_|banner exchange|\
    identification string|protocol version|protocol major|break-in|netfilter block|filterlog block|ignoring max retries|\
    connection closed by <_>|connection reset by <_>|received disconnect from";
/// What kernels and runtimes write without a level.
const CRASHES: &str = "panic|fatal|segfault|segmentation fault|out of memory|oom-kill|killed|core dump|no space left|traceback|\
    by signal|on signal|is down|crash|corrupt";

/// The kind of a change, from the least to the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Probe,
    Plain,
    Warning,
    /// A source starts or stops.
    Presence,
    Error,
}

impl Class {
    pub(super) fn of_message(message: &str, counts: &Counts) -> Class {
        if let Some(class) =
            message.strip_prefix(REQUEST_PREFIX).and_then(|rest| Class::of_status(rest.get(..3)?))
        {
            return class;
        }

        let text = message.to_ascii_lowercase();
        let has = |phrases: &str| phrases.split('|').any(|phrase| text.contains(phrase));

        if has(PROBES) {
            Class::Probe
        } else if counts.errors > counts.lines / 2 || counts.errors > 0 && counts.lines < 10 || has(CRASHES) {
            Class::Error
        } else if counts.levels >= WARN_BIT {
            Class::Warning
        } else {
            Class::Plain
        }
    }

    pub(super) fn of_value(name: &str, value: &str) -> Class {
        let status = ends_with(name, "status|code|statuscode").then(|| Class::of_status(value)).flatten();
        let is_failure: bool = is_any(value, "failure|failed|error|timeout");

        status.unwrap_or(if is_failure { Class::Warning } else { Class::Plain })
    }

    fn of_status(status: &str) -> Option<Class> {
        match status.parse::<u16>().ok()? {
            500..600 => Some(Class::Error),
            400 | 404 | 405 => Some(Class::Probe),
            401..500 => Some(Class::Warning),
            _ => Some(Class::Plain),
        }
    }
}

/// Whether a word says what has happened, so that it must not be taken for a name.
pub(super) fn is_meaningful(word: &str) -> bool {
    word.len() > 5 && (word.ends_with("ed") || word.ends_with("ing"))
        || word.bytes().all(|byte| byte.is_ascii_digit())
        || is_any(
            word,
            "up|down|on|off|ok|start|stop|success|failure|block|allow|debug|info|warn|error|fatal",
        )
}

fn is_any(word: &str, words: &str) -> bool {
    words.split('|').any(|other| other.eq_ignore_ascii_case(word))
}

fn ends_with(name: &str, words: &str) -> bool {
    is_any(name.rsplit('_').next().unwrap_or(name), words)
}

/// Whether a field is worth comparing. Times and process IDs change without a cause, and messages and levels have their own rows.
pub(super) fn is_comparable(name: &str) -> bool {
    is_plain_name(name)
        && !is_any(name, "time|log_format|log_pattern|_m|_mt")
        && !ends_with(
            name,
            "ts|timestamp|date|datetime|day|hour|minute|pid|procid|msg|message|level|lvl|severity",
        )
}

/// Whether the numbers of a field are names, and not amounts.
pub(super) fn is_identifier(name: &str) -> bool {
    ends_with(name, "status|code|statuscode|errno|version|port|id|uid|gid|type") || is_client(name)
}

/// Whether the values of a field come and go in any period.
pub(super) fn is_client(name: &str) -> bool {
    ends_with(name, "ip|addr|address|client|user|rhost|agent|referer|session|id|port")
}

pub(super) fn is_duration(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ends_with(&name, "ms|us|ns|seconds|rt")
        || "duration|latency|took|elapsed|delay|wait|_time|responsetime"
            .split('|')
            .any(|word| name.contains(word))
}

/// Whether a label or a field tells apart the senders within a source.
pub(super) fn is_sender(name: &str) -> bool {
    HOST_LABELS.contains(&name) || is_any(name, "program|app|unit|container|job|filename")
}

/// Whether a label tells the programs of a host apart, or the levels of their lines.
pub(super) fn names_program(label: &str) -> bool {
    is_any(label, "service_name|service|app|application|program|unit|container|filename|level|detected_level")
}

/// Whether a field of a known format says nothing that the line's message does not.
pub(super) fn repeats_message(name: &str) -> bool {
    is_any(name, "status|method|action|outcome|event|reason|program|protocol")
}
