//! A pipeline that a server runs on many requests at once.
//!
//! A server acknowledges a request only when its lines are durable, so stages that hold lines back are rejected, and
//! each line yields at most one line. Nothing is logged here, because a line may not be masked yet.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::Pipeline;
use super::buckets::Buckets;
use super::format_source::TenantFormats;
use super::stage::Now;
use crate::entry::Entry;
use crate::loss::Loss;
use crate::yaml::{Content, Node, Problem, Remarks, Section};

/// A list of stages that several threads can run.
#[derive(Debug)]
pub struct SharedPipeline {
    config: Node,
    /// The state of the `limit` stages, in order, which all instances share.
    limits: Vec<Buckets>,
    /// Instances that are not in use. There are at most as many as threads have run the pipeline at once.
    idle: Mutex<Vec<Pipeline>>,
}

/// Why a line was dropped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dropped {
    /// The line of the configuration on which the outermost stage begins.
    pub line: usize,
    /// The stage's `drop_counter_reason`, or its default.
    pub reason: String,
}

impl SharedPipeline {
    /// Builds the pipeline. `check_tenant` is given the `value` of each `tenant` stage, or `None` for a stage that takes
    /// the tenant from the entry.
    ///
    /// # Errors
    /// A stage is invalid or cannot run in a server, or `check_tenant` fails. Whatever the agent only warns about, such
    /// as an unknown setting, is also an error.
    pub fn read(
        list: &Node,
        check_tenant: &dyn Fn(Option<&str>) -> Result<(), String>,
    ) -> Result<SharedPipeline, Problem> {
        let remarks = Remarks::default();
        reject_file_access(list)?;
        let mut first = Pipeline::read_nested(Some(list), &remarks)?;
        check(list, check_tenant)?;
        if let Some(remark) = remarks.into_vec().into_iter().next() {
            return Err(Problem::new(remark.line, remark.message.trim_start_matches("ignoring ")));
        }
        let mut limits = Vec::new();
        first.visit_limits(&mut |buckets| limits.push(buckets.clone()));
        let idle = Mutex::new(vec![first]);
        Ok(SharedPipeline { config: list.clone(), limits, idle })
    }

    /// Whether a stage at any depth has one of these names.
    pub fn has_stage(&self, is_wanted: fn(&str) -> bool) -> bool {
        fn search(list: &Node, is_wanted: fn(&str) -> bool) -> bool {
            list.items().iter().any(|item| {
                let Content::Map(pairs) = &item.content else { return false };
                pairs.iter().any(|(_, name, config)| match &config.content {
                    Content::Map(settings) if name == "match" => {
                        settings.iter().any(|(_, key, stages)| key == "stages" && search(stages, is_wanted))
                    }
                    _ => is_wanted(name),
                })
            })
        }
        search(&self.config, is_wanted)
    }

    /// Starts to process a request that arrived at `time`, in nanoseconds since the Unix epoch.
    pub fn start(&self, time: i64) -> Run<'_> {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let pipeline = idle.unwrap_or_else(|| self.build());
        Run { shared: self, pipeline, now: Now::silent(time) }
    }

    fn build(&self) -> Pipeline {
        let pipeline = Pipeline::read_nested(Some(&self.config), &Remarks::default());
        let (mut pipeline, mut limits) =
            (pipeline.expect("the same stages were built before"), self.limits.iter());
        pipeline.visit_limits(&mut |buckets| {
            buckets.clone_from(limits.next().expect("every instance has the same stages"));
        });
        pipeline
    }
}

/// Rejects `log_format` before it is built, because building it reads the files that it names.
fn reject_file_access(node: &Node) -> Result<(), Problem> {
    match &node.content {
        Content::List(items) => items.iter().try_for_each(reject_file_access),
        Content::Map(pairs) => pairs.iter().try_for_each(|(line, name, config)| match name.as_str() {
            "log_format" => {
                Err(Problem::new(*line, "the `log_format` stage cannot run in a node; run it in the agent"))
            }
            "match" | "stages" => reject_file_access(config),
            _ => Ok(()),
        }),
        _ => Ok(()),
    }
}

/// Rejects the stages that cannot run in a server, at any depth. The stages are known to be valid.
fn check(list: &Node, check_tenant: &dyn Fn(Option<&str>) -> Result<(), String>) -> Result<(), Problem> {
    let remarks = Remarks::default();
    for item in list.items() {
        let Content::Map(pairs) = &item.content else { continue };
        for (line, name, config) in pairs {
            let section = || Section::new(name.as_str(), config, &remarks);
            let unsupported = |why: &str| Err(Problem::new(*line, format!("the `{name}` stage {why}")));
            match name.as_str() {
                "multiline" | "cri" | "docker" => unsupported(
                    "cannot run in a node, because it holds lines back until later ones arrive; run it in the agent",
                ),
                "metrics" => {
                    unsupported("cannot run in a node; use a recording rule, or run it in the agent")
                }
                "limit" if section()?.truth("drop")? != Some(true) => unsupported(
                    "needs `drop: true` in a node; to slow senders down, set `limits.per_stream_rate_limit`",
                ),
                "match" => section()?.get("stages").map_or(Ok(()), |list| check(list, check_tenant)),
                "tenant" => {
                    check_tenant(section()?.text("value")?.as_deref().filter(|value| !value.is_empty()))
                        .map_err(|message| Problem::new(*line, message))
                }
                _ => Ok(()),
            }?;
        }
    }
    Ok(())
}

/// The processing of one request.
#[derive(Debug)]
pub struct Run<'p> {
    shared: &'p SharedPipeline,
    pipeline: Pipeline,
    now: Now<'p>,
}

impl Run<'_> {
    /// Makes masks and searches find the fields of custom formats in a request of `tenant`.
    pub fn set_formats(&mut self, source: &Arc<dyn TenantFormats>, tenant: &str) {
        self.pipeline.set_formats(source, tenant);
    }

    /// Passes a line through the stages.
    ///
    /// # Errors
    /// A stage dropped the line.
    pub fn process(&mut self, mut entry: Entry) -> Result<Entry, Dropped> {
        entry.extracted.take_labels(&entry.labels);
        for ((_, stage), item) in self.pipeline.stages.iter_mut().zip(self.shared.config.items()) {
            let mut output = None;
            stage.process(entry, &self.now, &mut |entry| output = Some(entry));
            entry = output.ok_or_else(|| Dropped { line: item.line, reason: self.now.take_drop_reason() })?;
        }
        Ok(entry)
    }

    /// The number of lines that stages have lost or altered unintentionally, by cause, since the previous call.
    pub fn take_losses(&mut self) -> BTreeMap<Loss, u64> {
        self.now.take_losses()
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        // A retried request must get the same timestamps, whatever the instance has processed since.
        self.pipeline.reset();
        let pipeline = std::mem::take(&mut self.pipeline);
        self.shared.idle.lock().unwrap_or_else(PoisonError::into_inner).push(pipeline);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::SharedPipeline;
    use crate::entry::Entry;
    use crate::yaml::{Problem, read};

    const SECOND: i64 = 1_000_000_000;

    fn build(stages: &str) -> Result<SharedPipeline, Problem> {
        SharedPipeline::read(&read(stages).unwrap(), &|tenant| Err(format!("tenant {tenant:?}")))
    }

    fn nested(stages: &str) -> String {
        format!("[match: {{selector: '{{a=\"\"}}', stages: [{stages}]}}]")
    }

    fn entry(line: &'static str) -> Entry {
        Entry { line: Bytes::from(line), timestamp: 7, ..Entry::default() }
    }

    #[test]
    fn stages_that_cannot_run_in_a_server_are_rejected_at_any_depth() {
        for (stage, expected) in [
            ("multiline: {firstline: x}", "holds lines back"),
            ("cri: {}", "holds lines back"),
            ("docker: {}", "holds lines back"),
            ("limit: {rate: 1, burst: 1}", "needs `drop: true`"),
            ("metrics: {}", "recording rule"),
            ("tenant: {value: a}", "tenant Some(\"a\")"),
            ("tenant: {label: a}", "tenant None"),
            ("drop: {expression: x, colour: red}", "unknown setting `colour`"),
        ] {
            for stages in [format!("[{stage}]"), nested(stage)] {
                let error = build(&stages).unwrap_err().message;
                assert!(error.contains(expected), "{stages}: {error}");
            }
        }
    }

    #[test]
    fn concurrent_requests_share_a_limit() {
        let pipeline = build(&nested("limit: {rate: 1, burst: 3, drop: true}")).unwrap();
        let mut runs = [pipeline.start(SECOND), pipeline.start(0)];
        let results: Vec<_> = (0..10).map(|at| runs[at % 2].process(entry("x")).map(drop)).collect();
        assert_eq!(results.iter().flatten().count(), 3);
        assert_eq!(results[9].as_ref().unwrap_err().reason, "ratelimit_drop_stage");
        assert!(pipeline.start(2 * SECOND).process(entry("x")).is_ok());
    }

    #[test]
    fn a_timestamp_does_not_depend_on_earlier_requests() {
        let stages = r"regex: {expression: '(?P<t>.+)'}, timestamp: {source: t, format: Unix}";
        let pipeline = build(&nested(stages)).unwrap();
        for _ in 0..2 {
            let mut run = pipeline.start(0);
            let times = ["x", "5", "x"].map(|line| run.process(entry(line)).unwrap().timestamp);
            assert_eq!(times, [7, 5 * SECOND, 5 * SECOND + 1]);
            let losses: Vec<_> =
                run.take_losses().into_iter().map(|(loss, count)| (loss.reason, count)).collect();
            assert_eq!(losses, [("timestamp_invalid", 2)]);
        }
    }
}
