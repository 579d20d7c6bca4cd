//! The RPC handler that executes subqueries for other nodes. [`hub`] does the same for the hub of a site.

mod dispatch;
pub mod hub;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::runtime::budget::{Account, Admission};
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_base::runtime::health::Work;
use grapevine_cluster::rpc::message::{compressed, decode, encode};
use grapevine_cluster::rpc::methods;
use grapevine_gossip::rpc::{Handler, Method, Refusal, RefusalCode, Reply, Request, Served};
use tokio::time::Instant;

use self::dispatch::{Runner, dispatch, open};
use crate::Querier;
use crate::errors::samples::SampleSubquery;
use crate::export::page::PageSubquery;
use crate::export::request::ExportRequest;
use crate::export::revisions::RevisionSubquery;
use crate::export::summaries::SummarySubquery;
use crate::request::memory::naming_the_budget;
use crate::response::diagnostics::QueryDiagnostics;
use crate::response::error::QueryError;
use crate::sharing::named_task::ScanRequest;
use crate::subquery::client;
use crate::subquery::failure::FailureKind;
use crate::subquery::selectors::invalid;
use crate::subquery::site::SiteSubquery;
use crate::subquery::wire::{Frame, Message};
use crate::subquery::{Subquery, SubqueryContext};

/// The round-trip time from which results are compressed. Between sites, bandwidth costs more than CPU. Within a
/// site, sending a thousand lines uncompressed is faster.
const COMPRESSION_RTT_MIN: Duration = Duration::from_millis(20);

/// The reply channel of a request, with its deadline and round-trip time.
struct Responder<'a> {
    querier: Querier,
    reply: &'a mut Reply,
    deadline: Instant,
    round_trip: Duration,
}

/// Compresses an item if the round-trip time is high.
async fn compress_if_distant(exec: &Exec, item: Bytes, round_trip: Duration) -> Bytes {
    if round_trip < COMPRESSION_RTT_MIN { item } else { exec.run(Lane::Scan, move || compressed(item)).await }
}

/// The handler of a node's query RPC methods.
#[derive(Debug)]
pub struct SubqueryHandler {
    /// A weak reference avoids a cycle: the querier holds the cluster, which holds its handlers.
    querier: Weak<Querier>,
}

impl SubqueryHandler {
    /// The methods that it handles.
    pub const METHODS: &[Method] = &[
        methods::READ_LINES,
        methods::READ_LEAF,
        methods::CATALOGUE,
        methods::TAIL,
        methods::TAIL_FROM,
        methods::WITH_CLIENT,
        methods::RESTRICTED,
        methods::VIEWED,
        methods::BUCKET_COUNTS,
        methods::STREAM_RANGES,
        methods::EXPORT,
        methods::SCAN_CHUNKS,
        methods::COUNT_MESSAGES,
        methods::COUNT_ERRORS,
        methods::READ_SAMPLES,
    ];

    /// Creates a handler that uses this querier.
    pub fn new(querier: &Arc<Querier>) -> Self {
        SubqueryHandler { querier: Arc::downgrade(querier) }
    }

    fn querier(&self) -> Result<Arc<Querier>, Refusal> {
        let going = || Refusal::new(RefusalCode::Unavailable, "the node is shutting down");
        self.querier.upgrade().ok_or_else(going)
    }

    async fn respond(&self, mut request: Request, reply: &mut Reply) -> Result<(), Refusal> {
        client::unwrap(&mut request)?.scope(Box::pin(self.execute(request, reply))).await
    }

    async fn execute(&self, request: Request, reply: &mut Reply) -> Result<(), Refusal> {
        let (querier, mut request) = self.querier()?.unwrap_request(request)?;
        if [methods::TAIL, methods::TAIL_FROM].contains(&request.method) {
            return querier.stream_to_peer(&request, reply).await;
        }
        let mut responder =
            Responder { querier, reply, deadline: request.deadline, round_trip: request.round_trip };
        let timeout = request.deadline.saturating_duration_since(Instant::now());
        if request.method == methods::EXPORT {
            let message: Message<ExportRequest> = decode(&request.body)?;
            let context = message.context(timeout)?;
            return match message.subquery {
                ExportRequest::Revisions => responder.put(RevisionSubquery, context).await,
                ExportRequest::Summaries(selection) => {
                    responder.put(SummarySubquery(selection), context).await
                }
                ExportRequest::Page(selection) => responder.put(PageSubquery(selection), context).await,
            };
        }
        if request.method == methods::READ_SAMPLES {
            let (requests, context) = open(&request.body, timeout)?;
            return Box::pin(responder.put(SampleSubquery::of_wire(requests)?, context)).await;
        }
        if request.method == methods::SCAN_CHUNKS {
            let ScanRequest { tasks, method: (id, version), body } = decode(&request.body)?;
            (request.method, request.body) = (Method { id, version }, body.into());
            if ![methods::READ_LINES, methods::READ_LEAF].contains(&request.method) {
                return Err(invalid(&"only log and metric subqueries can scan named chunks"));
            }
            responder.querier.delegated = Some(tasks.into());
        }
        dispatch(request.method, &request.body, timeout, &mut responder).await
    }
}

impl Runner for Responder<'_> {
    async fn run<Q: SiteSubquery>(&mut self, subquery: Q, context: SubqueryContext) -> Result<(), Refusal> {
        self.put(subquery, context).await
    }
}

impl Responder<'_> {
    /// Executes a subquery, and sends the diagnostics followed by the result items.
    async fn put<Q: Subquery>(&mut self, subquery: Q, context: SubqueryContext) -> Result<(), Refusal> {
        let Responder { querier, reply, deadline, round_trip } = self;
        let _pending = querier.env.exec.health().begin(Work::Other);
        // The account covers the result until it is sent.
        let (found, diagnostics, _account) =
            match read_within_budget(querier, &subquery, &context, *deadline).await {
                Ok(read) => read,
                // The node is healthy, but another replica should serve the shard.
                Err(QueryError::Unlearnt(why)) => return Err(Refusal::new(RefusalCode::Busy, why)),
                // The failure of a helper never ends the query, because the caller scans the tasks itself.
                Err(error) if error.is_of_one_node() || querier.delegated.is_some() => {
                    return Err(Refusal::new(RefusalCode::Failed, error.to_string()));
                }
                Err(error) => {
                    let failed = Frame::<Q::Item>::Failed { status: error.status(), text: error.to_string() };
                    reply.send(encode(&failed)?).await?;
                    return Ok(reply.send(encode(&FailureKind::of(&error))?).await?);
                }
            };

        for sent in diagnostics.into_sent_with_kinds() {
            reply.send(encode(&Frame::<Q::Item>::Diagnostics(sent))?).await?;
        }
        for item in Q::items(found) {
            let item = encode(&Frame::Item(item))?;
            reply.send(compress_if_distant(&querier.env.exec, item, *round_trip).await).await?;
        }
        Ok(())
    }
}

/// Runs a subquery with the priority that its query has on all nodes.
async fn read_within_budget<Q: Subquery>(
    querier: &Querier,
    subquery: &Q,
    context: &SubqueryContext,
    deadline: Instant,
) -> Result<(Q::Found, QueryDiagnostics, Arc<Account>), QueryError> {
    let attempt = || async {
        let mut diagnostics = QueryDiagnostics::default();
        let found = match querier.delegated {
            // The caller has done the read repair, and has its own copy of a damaged pack.
            Some(_) => subquery.read(querier, context, &mut diagnostics).await,
            None => querier.read_shard(subquery, context, deadline, &mut diagnostics).await,
        };
        (found, diagnostics)
    };
    // A helper never waits for memory. Its caller holds memory, so two replicas could wait for each other.
    let deadline = if querier.delegated.is_some() { Instant::now() } else { deadline };
    let admission = Admission { arrived: context.now, deadline, is_subquery: true };
    match querier.env.exec.budget().run(admission, attempt).await? {
        ((Ok(found), diagnostics), account) => Ok((found, diagnostics, account)),
        ((Err(error), _), account) => {
            account.on_failure();
            Err(naming_the_budget(&querier.env, error))
        }
    }
}

impl Handler for SubqueryHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        Box::pin(self.respond(request, reply))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{COMPRESSION_RTT_MIN, Exec, compress_if_distant, decode, encode};

    #[tokio::test]
    async fn results_are_compressed_only_at_a_high_round_trip_time() {
        let lines = vec!["GET /cart 200 12ms".to_owned(); 1000];
        let (item, exec) = (encode(&lines).unwrap(), Exec::inline());
        assert_eq!(
            compress_if_distant(&exec, item.clone(), COMPRESSION_RTT_MIN - Duration::from_millis(1)).await,
            item
        );
        let far = compress_if_distant(&exec, item.clone(), COMPRESSION_RTT_MIN).await;
        assert!(far.len() * 10 < item.len(), "{} of {}", far.len(), item.len());
        assert_eq!(decode::<Vec<String>>(&far), Ok(lines));
    }
}
