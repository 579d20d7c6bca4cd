//! Summarizes the lines of a response. Only the node that received the query does this, so the releases of others do not matter.

use std::collections::BTreeMap;
use std::sync::Arc;

use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_logql::ast::{Expr, Stage};
use grapevine_logql::formats::Formats;
use grapevine_logql::line_summary::{LineSummary, Summarizer, sentence};

use super::FormatSource;
use crate::response::result::LogLine;
use crate::scan::cancellation::{CancelOnDrop, Cancellation, is_cancelled};
use crate::{Querier, QueryContext, TENANT_LABEL};

/// The maximum size of what [`Querier::sentence`] returns.
const SENTENCE_BYTES_MAX: usize = 1000;

/// A request for the summaries of a query's lines.
#[derive(Clone, Debug)]
pub struct Summaries {
    exec: Exec,
    source: Option<Arc<dyn FormatSource>>,
    tenants: Vec<Arc<str>>,
    stages: Arc<[Stage]>,
}

impl Summaries {
    /// Returns `None` unless the query returns stored lines.
    pub fn new(querier: &Querier, exec: &Exec, tenants: &[Arc<str>], query: &Expr) -> Option<Self> {
        let Expr::Log(log) = query else { return None };

        Summarizer::applies_to(&log.stages).then(|| Summaries {
            exec: exec.clone(),
            source: querier.formats.clone(),
            tenants: tenants.to_vec(),
            stages: log.stages.as_slice().into(),
        })
    }

    /// One summary for each line, or none without a request.
    pub async fn of(request: Option<&Self>, lines: &[LogLine]) -> Vec<LineSummary> {
        let Some(request) = request.filter(|_| !lines.is_empty()) else { return Vec::new() };
        let cancellation = Cancellation::default();
        let _cancel = CancelOnDrop(cancellation.clone());
        let own = request.clone();
        let lines = lines.to_vec();

        request.exec.run(Lane::Scan, move || cancellation.run(|| own.compute(&lines))).await
    }

    fn compute(&self, lines: &[LogLine]) -> Vec<LineSummary> {
        let mut summarizer = Summarizer::new(&self.stages);
        let mut formats: BTreeMap<Option<&Arc<str>>, Formats> = BTreeMap::new();

        let summarize = |line: &LogLine| {
            let labels = Vec::from_iter(line.labels.stream.iter());
            let tenant = self
                .tenants
                .iter()
                .find(|tenant| self.tenants.len() == 1 || labels.contains(&(TENANT_LABEL, &***tenant)));
            let formats = formats.entry(tenant).or_insert_with(|| {
                self.source
                    .as_ref()
                    .zip(tenant)
                    .map(|(source, tenant)| source.with_summaries(tenant))
                    .unwrap_or_default()
            });

            summarizer.summarize(formats, &labels, &line.line, &Vec::from_iter(line.labels.metadata.iter()))
        };
        lines.iter().take_while(|_| !is_cancelled()).map(summarize).collect()
    }
}

impl Querier {
    /// What a line says, in one row of text that keeps its names, its numbers and its cause.
    pub async fn sentence(&self, context: &QueryContext, LogLine { line, labels, .. }: LogLine) -> String {
        let source = self.formats.clone();
        let tenant = context.tenants.first().filter(|_| context.tenants.len() == 1).cloned();

        let summarize = move || {
            let formats = source.zip(tenant).map(|(source, tenant)| source.with_summaries(&tenant));
            let [stream, metadata] =
                [&labels.stream, &labels.metadata].map(|list| Vec::from_iter(list.iter()));

            let text: String = sentence(&formats.unwrap_or_default(), &stream, &line, &metadata);
            text[..text.floor_char_boundary(SENTENCE_BYTES_MAX)].to_owned()
        };
        self.env.exec.run(Lane::Scan, summarize).await
    }
}
