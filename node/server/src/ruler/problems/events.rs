//! Queries the lines in which systemd reports starts, stops, failures and boots.

use std::collections::BTreeSet;

use grapevine_logql::ast::{LineFilter, LineOp, LineOperand, LogExpr, Matcher, Stage};
use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::service::StreamServices;
use grapevine_querier::LogQuery;
use grapevine_querier::changes::Period;
use grapevine_querier::errors::{any_of, streams_of};
use grapevine_querier::response::error::QueryError;
use grapevine_querier::response::result::{LogLine, Value};
use grapevine_querier::response::warnings::add_distinct;
use grapevine_ruler::problems::lifecycle::{Event, Step};

use super::Survey;

/// The streams that can have such lines: those of the journal, of syslog senders and of syslog files. A service's own logs are
/// far larger.
const STREAMS: &str = r#"{service_name!="", container="", unit=~"|systemd(?:-logind.*)?|init.scope|user@.*",
    app=~"|systemd(?:-logind)?", filename=~"|(?:.*/)?(?:syslog|messages|daemon)[^/]*"}"#;
/// The number of hosts in one query, and that of the latest lines that it returns.
const HOSTS_AT_ONCE: usize = 16;
const LINES_MAX: usize = 5000;

impl Survey<'_> {
    /// The events of some hosts in order, about all units or those of one service. One of the labels names each host.
    pub(in crate::ruler) async fn events(
        &mut self,
        service: Option<&str>,
        (labels, hosts): (&[&str], &BTreeSet<String>),
        period: Period,
    ) -> Result<Vec<Event>, QueryError> {
        let of_service: Option<Matcher> = service.map(|name| streams_of(&[name.to_owned()], true));
        let mut events: Vec<Event> = Vec::new();

        for hosts in Vec::from_iter(hosts.iter().cloned()).chunks(HOSTS_AT_ONCE) {
            let mut missing: Vec<String> = hosts.to_vec();

            // A label that no stream has costs only a look at the index.
            for label in labels {
                let matchers =
                    Vec::from_iter(of_service.clone().into_iter().chain([any_of(label, &missing)]));
                let mut found: Vec<Event> = self.read_events(matchers, |_| true, period).await?;

                found.retain(|event| missing.contains(&event.host));
                missing.retain(|host| !host.is_empty() && found.iter().all(|event| event.host != *host));
                events.extend(
                    found.into_iter().filter(|event| service.is_none_or(|name| event.service == name)),
                );
                if missing.is_empty() {
                    break;
                }
            }
        }

        events.sort_by_key(|event| event.at);
        Ok(events)
    }

    /// The host of each boot in a period. A user's instance of systemd reports no time for user space.
    pub(super) async fn boots(&mut self, period: Period) -> Result<Vec<String>, QueryError> {
        let events: Vec<Event> = self.read_events(Vec::new(), |step| step == Step::Booted, period).await?;

        Ok(events.into_iter().map(|event| event.host).collect())
    }

    async fn read_events(
        &mut self,
        matchers: Vec<Matcher>,
        test: fn(Step) -> bool,
        period: Period,
    ) -> Result<Vec<Event>, QueryError> {
        let mut log: LogExpr = parse_any_log(STREAMS).expect("the selector is valid");
        log.selector.extend(matchers);
        let operands = Step::texts(test).map(|text| LineOperand::Text(text.to_owned())).collect();
        log.stages.push(Stage::LineFilter(LineFilter { op: LineOp::Contains, operands }));

        Ok(self.latest_lines(log, period, LINES_MAX).await?.iter().rev().filter_map(event_of).collect())
    }

    /// The last lines of a period, newest first.
    pub(super) async fn latest_lines(
        &mut self,
        log: LogExpr,
        period: Period,
        limit: usize,
    ) -> Result<Vec<LogLine>, QueryError> {
        let Period { start, end } = Period { start: period.start.max(self.earliest), ..period };
        if start >= end {
            return Ok(Vec::new());
        }

        let query = LogQuery { log, start, end, limit, forward: false, interval: 0 };
        let result = Box::pin(self.querier.lines(&self.context, query)).await?;
        add_distinct(&mut self.warnings, result.warnings);
        Ok(if let Value::Lines(lines) = result.value { lines } else { Vec::new() })
    }
}

/// What a line says, if it may be one of systemd. Its unit is empty unless it is one for certain.
pub(super) fn event_of(line: &LogLine) -> Option<Event> {
    let step: Step = Step::of(&String::from_utf8_lossy(&line.line))?;
    let [labels, metadata] =
        [&line.labels.stream, &line.labels.metadata].map(|list| Vec::from_iter(list.iter()));
    let value_of = |name: &str| labels.iter().find(|label| label.0 == name).map(|label| label.1.to_owned());

    let mut services = StreamServices::new(&labels);
    let unit: String = services.unit_of_line(&line.line, &metadata).unwrap_or_default().to_owned();
    let service: String = services.of_line(&line.line, &metadata).to_owned();
    let host: String = HOST_LABELS.into_iter().find_map(value_of).unwrap_or_default();

    // Another program must not be able to pass its errors off as those of a boot.
    (!unit.is_empty() || ["systemd", "systemd-logind", "init"].contains(&&*service)).then(|| Event {
        at: line.timestamp,
        step,
        site: value_of("site").unwrap_or_default(),
        host,
        unit,
        service,
    })
}
