//! The wire format of subqueries and their results. Input is untrusted: decoding has size limits, and the
//! receiver validates the decoded values.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use grapevine_cluster::rpc::message::MessageError;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::InvalidName;
use grapevine_logql::eval_limits::EvalLimits;
use grapevine_logql::level::LevelSources;
use grapevine_storage::index::Day;
use grapevine_storage::push_id::PushId;

use super::SubqueryContext;
use crate::read_repair::{Moment, UNCONFIRMED_MAX, Unconfirmed, UnconfirmedItem};
use crate::request::context::QueryContext;
use crate::response::diagnostics::WireDiagnostics;

/// A subquery and its context.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Message<W> {
    context: WireContext,
    /// The subquery.
    pub subquery: W,
}

/// The wire format of [`SubqueryContext`].
#[derive(Clone, Debug, Encode, Decode)]
struct WireContext {
    /// The tenants, each with the sources of its `detected_level`.
    tenants: Vec<(String, Option<WireLevels>)>,
    explain: bool,
    limits: [u64; 4],
    ranges: Vec<(u64, u64)>,
    now: i64,
    /// The unconfirmed items, each with a node that has it.
    unconfirmed: Vec<(WireUnconfirmed, String)>,
}

/// One message of a response.
#[derive(Debug, Encode, Decode)]
pub enum Frame<I> {
    /// The diagnostics, which are sent first.
    Diagnostics(WireDiagnostics),
    /// Part of the result.
    Item(I),
    /// The query itself failed, and would fail on any other node.
    Failed {
        /// The HTTP status code.
        status: u16,
        /// The error message.
        text: String,
    },
}

impl<W> Message<W> {
    /// Creates the message for a subquery and its context.
    pub fn new(context: &SubqueryContext, subquery: W) -> Self {
        let query_context = &context.query;
        let levels = |tenant: &Arc<str>| query_context.levels.get(tenant)?.as_deref().map(WireLevels::from);
        let limits = &query_context.limits;
        let limits =
            [limits.answer_series_max, limits.leaf_series_max, limits.points_max, limits.leaf_bytes_max];
        let context = WireContext {
            tenants: query_context
                .tenants
                .iter()
                .map(|tenant| (tenant.to_string(), levels(tenant)))
                .collect(),
            explain: query_context.explain,
            limits: limits.map(|limit| limit as u64),
            ranges: context.share.arcs(),
            now: context.now,
            unconfirmed: context.unconfirmed.iter().map(sent).collect(),
        };
        Message { context, subquery }
    }

    /// Validates and returns the context. `timeout` is the query's remaining time.
    ///
    /// # Errors
    /// The message contains invalid values.
    pub fn context(&self, timeout: Duration) -> Result<SubqueryContext, MessageError> {
        let sent = &self.context;
        let ascend = |pair: &[(String, Option<WireLevels>)]| pair[0].0 < pair[1].0;
        if sent.tenants.is_empty() || !sent.tenants.windows(2).all(ascend) {
            return Err(malformed("the tenants are not in ascending order"));
        }
        if sent.unconfirmed.len() > UNCONFIRMED_MAX {
            return Err(malformed(format!("it lists more than {UNCONFIRMED_MAX} pushes")));
        }
        let tenants: Vec<Arc<str>> = sent.tenants.iter().map(|(tenant, _)| tenant.as_str().into()).collect();
        let levels = sent.tenants.iter().map(|(_, levels)| levels.as_ref().map(WireLevels::received));
        let [answer_series_max, leaf_series_max, points_max, leaf_bytes_max] =
            sent.limits.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
        // This node's memory budget applies too, regardless of the request.
        let limits = EvalLimits { answer_series_max, leaf_series_max, points_max, leaf_bytes_max };
        let levels = tenants.iter().cloned().zip(levels).collect();
        let context = QueryContext { tenants, levels, limits, timeout, explain: sent.explain, fields: None };
        Ok(SubqueryContext {
            query: Arc::new(context),
            share: TokenRangeSet::of_arcs(&sent.ranges),
            now: sent.now,
            unconfirmed: sent.unconfirmed.iter().map(received).collect::<Result<_, _>>()?,
        })
    }
}

/// The wire format of [`LevelSources`].
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct WireLevels {
    fields: Vec<String>,
    json_depth: u64,
}

impl From<&LevelSources> for WireLevels {
    fn from(sources: &LevelSources) -> Self {
        WireLevels { fields: sources.fields().to_vec(), json_depth: sources.json_depth() as u64 }
    }
}

impl WireLevels {
    pub(crate) fn received(&self) -> Arc<LevelSources> {
        let depth = usize::try_from(self.json_depth).unwrap_or(0);
        Arc::new(LevelSources::new(self.fields.clone(), depth))
    }
}

fn malformed(why: impl Into<String>) -> MessageError {
    MessageError::Malformed(why.into())
}

/// The wire format of [`UnconfirmedItem`].
#[derive(Clone, Copy, Debug, Encode, Decode)]
enum WireUnconfirmed {
    Push(PushId),
    Beyond(PushId),
    Packs(i32),
    Before(Moment),
}

fn sent(unconfirmed: &Unconfirmed) -> (WireUnconfirmed, String) {
    let item = match unconfirmed.item {
        UnconfirmedItem::Push(push) => WireUnconfirmed::Push(push),
        UnconfirmedItem::Beyond(push) => WireUnconfirmed::Beyond(push),
        UnconfirmedItem::Packs(day) => WireUnconfirmed::Packs(day.0),
        UnconfirmedItem::Before(moment) => WireUnconfirmed::Before(moment),
    };
    (item, unconfirmed.holder.to_string())
}

fn received((item, holder): &(WireUnconfirmed, String)) -> Result<Unconfirmed, MessageError> {
    let holder = holder.parse().map_err(|error: InvalidName| MessageError::Malformed(error.to_string()))?;
    let item = match item {
        WireUnconfirmed::Push(push) => UnconfirmedItem::Push(*push),
        WireUnconfirmed::Beyond(push) => UnconfirmedItem::Beyond(*push),
        WireUnconfirmed::Packs(day) => UnconfirmedItem::Packs(Day(*day)),
        WireUnconfirmed::Before(moment) => UnconfirmedItem::Before(*moment),
    };
    Ok(Unconfirmed { item, holder })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    use grapevine_cluster::rpc::message::{decode, encode};
    use grapevine_cluster::token_ranges::TokenRangeSet;
    use grapevine_gossip::ring::{Token, TokenRange};
    use grapevine_logql::eval_limits::EvalLimits;
    use grapevine_logql::level::LevelSources;
    use grapevine_storage::push_id::PushId;
    use proptest::prelude::{any, prop, proptest};

    use super::{Frame, Message};
    use crate::QueryContext;
    use crate::merge::found_lines::FoundLines;
    use crate::merge::log_query::LogRequest;
    use crate::merge::metric_query::MetricRequest;
    use crate::read_repair::{Unconfirmed, UnconfirmedItem};
    use crate::subquery::SubqueryContext;
    use crate::subquery::selectors::LabelRequest;
    use crate::tail::cluster::{TailRequest, TailResponse};

    fn context() -> SubqueryContext {
        let tenants: Vec<Arc<str>> = vec!["a".into(), "b".into()];
        let sources = LevelSources::new(vec!["prio".into()], 3);
        let levels = BTreeMap::from([(tenants[0].clone(), Some(sources.into())), (tenants[1].clone(), None)]);
        let timeout = Duration::from_secs(7);
        let context = QueryContext {
            tenants,
            levels,
            limits: EvalLimits::DEFAULT,
            timeout,
            explain: true,
            fields: None,
        };
        let share = TokenRangeSet::of([TokenRange { first: Token(5), last: Token(9) }]);
        let push = PushId { origin: u64::MAX, sequence: 3 };
        let item = UnconfirmedItem::Push(push);
        let unconfirmed = vec![Unconfirmed { item, holder: "n1".parse().unwrap() }].into();
        SubqueryContext { query: Arc::new(context), share, now: -1, unconfirmed }
    }

    #[test]
    fn a_subquery_context_round_trips() {
        let bytes = encode(&Message::new(&context(), "what".to_owned())).unwrap();
        let message: Message<String> = decode(&bytes).unwrap();
        let read = message.context(Duration::from_secs(7)).unwrap();
        assert_eq!(format!("{read:?}"), format!("{:?}", context()));
        assert_eq!(message.subquery, "what");
        let mut bytes = bytes.to_vec();
        for cut in 0..bytes.len() {
            assert!(decode::<Message<String>>(&bytes[..cut]).is_err());
        }
        bytes[0] = 2;
        assert!(decode::<Message<String>>(&bytes).is_err());
    }

    #[test]
    fn unsorted_tenants_are_rejected() {
        let query_context =
            QueryContext { tenants: vec!["b".into(), "a".into()], ..(*context().query).clone() };
        let message = Message::new(&SubqueryContext { query: Arc::new(query_context), ..context() }, ());
        assert!(message.context(Duration::ZERO).is_err());
        let query_context = QueryContext { tenants: Vec::new(), ..(*context().query).clone() };
        assert!(
            Message::new(&SubqueryContext { query: Arc::new(query_context), ..context() }, ())
                .context(Duration::ZERO)
                .is_err()
        );
    }

    proptest! {
        #[test]
        fn any_bytes_are_decoded_within_bounds_or_rejected(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let bytes = [vec![1], bytes].concat();
            let _ = decode::<Message<LogRequest>>(&bytes).map(|message| message.context(Duration::ZERO));
            let _ = decode::<Message<MetricRequest>>(&bytes);
            let _ = decode::<Message<LabelRequest>>(&bytes);
            let _ = decode::<Frame<FoundLines>>(&bytes);
            let _ = decode::<TailRequest>(&bytes);
            let _ = decode::<TailResponse>(&bytes);
        }
    }
}
