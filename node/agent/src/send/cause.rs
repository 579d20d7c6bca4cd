//! Reads from the error texts of Loki and Grapevine what is wrong with a push.

use grapevine_pipeline::clock::SECOND;
use grapevine_pipeline::host_protocol::BUDGET_MARKER;

/// Parts of the errors that concern some streams only, and that end by themselves or by a change of settings.
const OF_STREAMS: [&str; 3] =
    ["er stream rate limit exceeded", "active stream limit exceeded", "you may write only streams"];

/// A cause of a rejection that the agent can work around. Times are in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Some streams are not accepted at present.
    Streams,
    /// A line in the second that begins at this time is too far in the future.
    TooNew(i64),
    /// The lines of some stream before this time are too old.
    TooOld(i64),
    /// The server accepts no structured metadata.
    Metadata,
    /// A stream has too many labels.
    LabelCount,
}

impl Cause {
    /// The causes in the text of a response.
    pub(super) fn all(text: &str) -> Vec<Cause> {
        let mut causes = Vec::new();
        if OF_STREAMS.iter().any(|part| text.contains(part)) {
            causes.push(Cause::Streams);
        }
        if let Some(time) = times_after(text, "timestamp too new: ").min() {
            causes.push(Cause::TooNew(time));
        }

        // The texts have whole seconds, and early versions of Loki do not name the limit.
        let rejected =
            times_after(text, "timestamp too old: ").chain(times_after(text, "entry timestamp is: "));
        let limits = times_after(text, "oldest acceptable timestamp is: ");
        if let Some(time) = rejected.map(|time| time.saturating_add(SECOND)).chain(limits).max() {
            causes.push(Cause::TooOld(time));
        }

        if text.contains("includes structured metadata") {
            causes.push(Cause::Metadata);
        }
        if text.contains(" label names; limit ") {
            causes.push(Cause::LabelCount);
        }
        causes
    }
}

/// The host's budget in bytes per second, if the text says that it is exceeded.
pub(super) fn exceeded_budget(text: &str) -> Option<u64> {
    let (_, rest) = text.split_once(BUDGET_MARKER)?;

    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn times_after<'t>(text: &'t str, marker: &'t str) -> impl Iterator<Item = i64> + 't {
    text.split(marker).skip(1).filter_map(|rest| {
        let time = rest.split(|c: char| !c.is_ascii_digit() && !"-+:.TZ".contains(c)).next()?;

        i64::try_from(time.parse::<jiff::Timestamp>().ok()?.as_nanosecond()).ok()
    })
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::clock::SECOND;

    use super::Cause;

    #[test]
    fn limits_are_read_from_the_texts_of_all_versions() {
        for (text, expected) in [
            ("has timestamp too new: 1970-01-01T01:00:09+01:00; and", Cause::TooNew(9 * SECOND)),
            ("has timestamp too old: 1970-01-01T00:00:02Z", Cause::TooOld(3 * SECOND)),
            (
                "entry timestamp is: 1970-01-01T00:00:01Z, oldest acceptable timestamp is: 1970-01-01T00:00:07Z',\n",
                Cause::TooOld(7 * SECOND),
            ),
            ("reason: 'Per stream rate limit exceeded (limit: 3MB/sec)", Cause::Streams),
        ] {
            assert_eq!(Cause::all(text), [expected], "{text}");
        }
        assert_eq!(Cause::all("ingestion rate limit exceeded for user a"), []);
    }

    proptest::proptest! {
        #[test]
        fn a_text_that_is_cut_off_names_no_time(end in 0_usize..39, rest in "[ ,é]\\PC{0,9}") {
            let text = format!("{}{rest}", &"timestamp too new: 2031-05-06T07:08:09Z"[..end]);

            assert_eq!(Cause::all(&text), []);
        }
    }
}
