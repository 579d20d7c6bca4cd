//! Names the services of lines by `detected_service`, and marks the subqueries that count by those names.

use grapevine_gossip::rpc::Refusal;
use grapevine_logql::ast::{Expr, LogExpr, MatchOp, Matcher};
use grapevine_logql::print::to_query;
use grapevine_logql::service::{SERVICE_LABEL, StreamServices};

use super::table::Source;
use crate::subquery::selectors::invalid;

/// The text of a query for another node. Without the mark, release 0.7.0 would count by the label `service_name`.
pub(crate) fn marked(log: &LogExpr) -> String {
    let mut log = log.clone();

    log.selector.push(mark());
    to_query(&Expr::Log(log))
}

/// Undoes [`marked`]. A caller that sends no mark would misread the names in the result.
pub(crate) fn unmarked(mut log: LogExpr) -> Result<LogExpr, Refusal> {
    match log.selector.pop() == Some(mark()) {
        true => Ok(log),
        false => Err(invalid(
            &"the querying cluster has a node older than release 0.7.0; upgrade or forget that node",
        )),
    }
}

/// It matches every stream.
fn mark() -> Matcher {
    Matcher { name: SERVICE_LABEL.to_owned(), op: MatchOp::Regex, value: "(?s:.*)".to_owned() }
}

/// The sources of the lines of one stream.
pub(crate) struct StreamSources {
    /// With the stored name.
    stored: Source,
    services: StreamServices,
}

impl StreamSources {
    pub(crate) fn new(labels: &[(&str, &str)]) -> Self {
        StreamSources { stored: Source::of(labels), services: StreamServices::new(labels) }
    }

    /// The stream's source, with its stored name.
    pub(crate) fn stored(&self) -> &Source {
        &self.stored
    }

    /// The service of some lines, and whether a selector for `service_name` would find other lines than those of that service.
    /// `own` is the service that the lines name, and is empty if the stream decides.
    pub(crate) fn service<'a>(&'a self, own: &'a str) -> (&'a str, bool) {
        (if own.is_empty() { self.services.name() } else { own }, self.services.is_derived())
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse_log;

    use super::{marked, unmarked};

    #[test]
    fn only_a_marked_query_is_accepted() {
        let log = parse_log(r#"{a="b"} |= "c""#).unwrap();

        assert_eq!(unmarked(parse_log(&marked(&log)).unwrap()).unwrap(), log);
        assert!(unmarked(log).is_err());
    }
}
