//! Decodes the subquery in a request from another node or from a hub.

use std::time::Duration;

use bincode::Decode;
use grapevine_cluster::rpc::message::decode;
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Method, Refusal, RefusalCode};

use crate::changes::subquery::ChangeSubquery;
use crate::errors::subquery::ErrorSubquery;
use crate::label_queries::count::CountSubquery;
use crate::label_queries::series::{NamesSubquery, SeriesSubquery};
use crate::merge::log_query::LogRequest;
use crate::merge::metric_query::MetricRequest;
use crate::patterns::PatternSubquery;
use crate::sites::copies::bucket_counts::BucketCounts;
use crate::sites::copies::stream_ranges::StreamRanges;
use crate::subquery::SubqueryContext;
use crate::subquery::selectors::{LabelRequest, selector_of};
use crate::subquery::site::SiteSubquery;
use crate::subquery::wire::Message;

/// Runs a subquery of any kind, and sends its response.
pub(crate) trait Runner: Send {
    fn run<Q: SiteSubquery>(
        &mut self,
        subquery: Q,
        context: SubqueryContext,
    ) -> impl Future<Output = Result<(), Refusal>> + Send;
}

/// Decodes the body of a method and runs its subquery. `timeout` is the query's remaining time.
pub(crate) async fn dispatch(
    method: Method,
    body: &[u8],
    timeout: Duration,
    runner: &mut impl Runner,
) -> Result<(), Refusal> {
    match method {
        methods::READ_LINES => {
            let (request, context) = open::<LogRequest>(body, timeout)?;
            runner.run(request.subquery()?, context).await
        }
        methods::READ_LEAF => {
            let (request, context) = open::<MetricRequest>(body, timeout)?;
            runner.run(request.subquery()?, context).await
        }
        methods::CATALOGUE => {
            let (request, context) = open(body, timeout)?;
            dispatch_label_query(request, context, runner).await
        }
        methods::BUCKET_COUNTS => {
            let (request, context) = open(body, timeout)?;
            runner.run(BucketCounts::of_wire(request)?, context).await
        }
        methods::STREAM_RANGES => {
            let (request, context) = open(body, timeout)?;
            runner.run(StreamRanges::of_wire(request)?, context).await
        }
        methods::COUNT_MESSAGES => {
            let (request, context) = open(body, timeout)?;
            runner.run(ChangeSubquery::of_wire(request)?, context).await
        }
        methods::COUNT_ERRORS => {
            let (request, context) = open(body, timeout)?;
            runner.run(ErrorSubquery::of_wire(request)?, context).await
        }
        _ => {
            Err(Refusal::new(RefusalCode::UnknownMethod, format!("method `{method}` is not a query method")))
        }
    }
}

/// Decodes the wire format of a subquery, and its context.
pub(super) fn open<W: Decode<()>>(body: &[u8], timeout: Duration) -> Result<(W, SubqueryContext), Refusal> {
    let message: Message<W> = decode(body)?;
    let context = message.context(timeout)?;
    Ok((message.subquery, context))
}

async fn dispatch_label_query(
    request: LabelRequest,
    context: SubqueryContext,
    runner: &mut impl Runner,
) -> Result<(), Refusal> {
    match request {
        LabelRequest::Names { selector, range } => {
            runner.run(NamesSubquery::new(None, selector_of(&selector)?, range), context).await
        }
        LabelRequest::Values { name, selector, range } => {
            runner.run(NamesSubquery::new(Some(name), selector_of(&selector)?, range), context).await
        }
        LabelRequest::Series { groups, range } => {
            let groups = groups.iter().map(|group| selector_of(group)).collect::<Result<_, _>>()?;
            runner.run(SeriesSubquery::new(groups, range), context).await
        }
        LabelRequest::Totals { selector, range } => {
            runner.run(CountSubquery::totals(selector_of(&selector)?, range), context).await
        }
        LabelRequest::Volumes { selector, range, labels, by_name, parts } => {
            let subquery = CountSubquery::volumes(selector_of(&selector)?, range, labels, by_name, parts)?;
            runner.run(subquery, context).await
        }
        LabelRequest::Patterns { query, range, step } => {
            runner.run(PatternSubquery::of_text(&query, range, step)?, context).await
        }
    }
}
