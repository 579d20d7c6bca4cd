//! Stores a batch on a node with an ingest pipeline.
//!
//! The streams of the lines are then unknown until the distributor has run the pipeline. They cannot be checked in
//! advance or recognized in an error message, so the verdict of each line decides whether it is sent again.

use grapevine_ingest::push::checks::rejection::Reason;
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::formats::lines::{self, Line, StreamLines};
use grapevine_ingest::push::receipt::{Receipt, Verdict};
use grapevine_ingest::push::request::Context;
use grapevine_ingest::tenant::check_name;

use super::{Input, Intake, Part, Pending, Sender, rejected, sources};

fn is_stream_limit(error: &PushError) -> bool {
    error.code == ErrorCode::RateLimited && error.message.starts_with("maximum active stream limit exceeded")
}

impl Part {
    /// A copy with the lines whose verdict is `wanted`, if there are any. `verdicts` has one for each line.
    fn select(&self, verdicts: &[Verdict], wanted: Verdict) -> Option<Part> {
        let all = self.input.stream.lines.iter().zip(verdicts);
        let lines: Vec<Line> =
            all.filter(|(_, verdict)| **verdict == wanted).map(|(line, _)| line.clone()).collect();
        lines.first()?;
        let stream = StreamLines { labels: self.input.stream.labels.clone(), lines };
        Some(Part { input: Input { source: self.input.source.clone(), stream }, named: self.named.clone() })
    }
}

impl Intake {
    pub(super) fn has_pipeline(&self) -> bool {
        self.distributor.pipeline().is_some()
    }

    /// Pushes the parts, and returns the lines to send again. With `waits`, these include rate-limited lines.
    ///
    /// # Errors
    /// A whole push was rejected, for another reason than the stream limit.
    pub(super) async fn push_to_pipeline(
        &self,
        parts: &[Part],
        sender: Sender,
        waits: bool,
    ) -> Result<Pending, PushError> {
        check_name(&self.tenant)?;
        let (mut groups, mut pending) = (vec![parts], Pending::default());
        while let Some(group) = groups.pop() {
            let streams: Vec<StreamLines> = group.iter().map(|part| part.input.stream.clone()).collect();
            let count = streams.iter().map(|stream| stream.lines.len()).sum();
            let decode = move |context: &Context<'_>| {
                Ok((lines::batch(&streams, context.naming(), context.cache)?, ()))
            };
            let (verdicts, cause) = match self.distributor.ingest_records(self.tenant.clone(), decode).await {
                Ok(Receipt { error: None, .. }) => continue,
                Ok(Receipt { verdicts, error: Some(cause), .. }) => (verdicts, cause),
                Err(cause) if is_stream_limit(&cause) => (vec![Verdict::RateLimited; count], cause),
                Err(cause) => return Err(cause),
            };
            // One new stream fails the whole push, and must not take the existing streams with it.
            if is_stream_limit(&cause) && group.len() > 1 {
                let (first, second) = group.split_at(group.len() / 2);
                groups.extend([second, first]);
                continue;
            }
            let (reason, waits) = match is_stream_limit(&cause) {
                true => (Reason::StreamLimit, sender == Sender::Resends),
                false => (Reason::PerStreamRateLimit, waits),
            };
            let mut rest = &verdicts[..];
            for part in group {
                let own = rest.split_off(..part.input.stream.lines.len()).unwrap_or_default();
                if let Some(invalid) = part.select(own, Verdict::Invalid) {
                    self.report(
                        &rejected("rejected"),
                        &sources(std::slice::from_ref(part)),
                        invalid.lines(),
                        &cause,
                    );
                }
                match part.select(own, Verdict::RateLimited) {
                    Some(limited) if waits => {
                        pending
                            .wait([limited], PushError::new(ErrorCode::RateLimited, cause.message.clone()));
                    }
                    Some(limited) => self.discard(&limited.input, reason, &cause),
                    None => {}
                }
            }
        }
        Ok(pending)
    }
}
