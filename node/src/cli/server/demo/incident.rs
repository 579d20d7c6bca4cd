//! The logs of the example incident: a web shop whose deployment shrinks a connection pool, so that checkouts fail.
//!
//! The lines depend only on the time at which the demo starts.

use std::ops::Range;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::feed::{Enough, Outlet, Record};
use crate::cli::output::LabelMap;

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
/// How far back the logs begin. An error counts as new only if its service has a week of logs.
const HISTORY: i64 = 9 * 24 * 60 * MINUTE;
/// The time between visits, recently and before that. Shorter times delay the start of the demo.
const RECENT_GAP: i64 = 2 * SECOND;
const EARLIER_GAP: i64 = 4 * MINUTE;
const RECENT: i64 = 150 * MINUTE;
/// How long before the start of the demo the faulty version was deployed, and rolled back.
const DEPLOYED_AGO: i64 = 24 * MINUTE;
const ROLLED_BACK_AGO: i64 = 6 * MINUTE;
/// The time from the deployment to its first errors.
const DELAY: i64 = 40 * SECOND;
const SEED: u64 = 0x7368_6f70;

const PROXY_HOST: &str = "example-proxy";
const DATABASE_HOST: &str = "example-db";
const WEB_HOSTS: [&str; 3] = ["example-web-1", "example-web-2", "example-web-3"];
/// The hosts that get the faulty version.
const DEPLOYED_HOSTS: [&str; 2] = [WEB_HOSTS[1], WEB_HOSTS[2]];
const PAGES: [&str; 4] = ["/", "/cart", "/item/17", "/item/4711"];

/// A generator of the shop's logs.
#[derive(Debug)]
pub(super) struct Incident {
    random: StdRng,
    /// The start of the demo.
    origin: i64,
    /// The time of the next visit.
    next: i64,
}

impl Incident {
    /// The incident ends a few minutes before `now`.
    pub(super) fn new(now: i64) -> Self {
        Incident { random: StdRng::seed_from_u64(SEED), origin: now, next: now - HISTORY }
    }

    /// Generates the lines of all visits until `now`.
    ///
    /// # Errors
    /// [`Enough`]: the receiver is gone.
    pub(super) async fn run_to(&mut self, now: i64, outlet: &mut Outlet) -> Result<(), Enough> {
        while self.next <= now {
            for record in self.step() {
                outlet.put_async(record).await?;
            }
        }
        Ok(())
    }

    /// The lines of one visit, and of the deployments before the next one.
    fn step(&mut self) -> Vec<Record> {
        let time: i64 = self.next;
        let gap: i64 = if time < self.origin - RECENT { EARLIER_GAP } else { RECENT_GAP };
        self.next += self.random.random_range(gap / 2..gap * 3 / 2);

        let mut records: Vec<Record> = self.visit(time);
        records.extend(self.deployments(time..self.next));
        records
    }

    fn deployments(&self, period: Range<i64>) -> Vec<Record> {
        let events: [(i64, &str); 2] = [
            (self.origin - DEPLOYED_AGO, r#"level=info msg="deployed shop 2.4.0" pool_size=1"#),
            (self.origin - ROLLED_BACK_AGO, r#"level=info msg="rolled back shop to 2.3.9" pool_size=20"#),
        ];

        events
            .into_iter()
            .filter(|(time, _)| period.contains(time))
            .flat_map(|(time, line)| DEPLOYED_HOSTS.map(|host| record("deploy", host, time, line.to_owned())))
            .collect()
    }

    fn visit(&mut self, time: i64) -> Vec<Record> {
        let host: &str = WEB_HOSTS[self.random.random_range(0..WEB_HOSTS.len())];
        let trace: String = format!("trace_id={:016x}", self.random.random::<u64>());
        let took: u32 = self.random.random_range(5..200);
        let request = |method: &str, path: &str, status: u16| -> Record {
            let fields: String = format!("method={method} path={path} status={status} upstream={host}");
            record("proxy", PROXY_HOST, time, format!(r#"level=info msg="request" {fields} {trace}"#))
        };
        let shop = |text: &str| -> Record { record("shop", host, time, format!("{text} {trace}")) };

        if self.random.random_bool(0.5) {
            let page: &str = PAGES[self.random.random_range(0..PAGES.len())];
            return vec![
                shop(&format!(r#"level=info msg="page rendered" took={took}ms"#)),
                request("GET", page, 200),
            ];
        }

        let outage: Range<i64> = self.origin - DEPLOYED_AGO + DELAY..self.origin - ROLLED_BACK_AGO;
        if outage.contains(&time) && DEPLOYED_HOSTS.contains(&host) {
            let error: &str = r#"level=error msg="checkout failed" err="connection pool exhausted""#;
            return vec![shop(error), request("POST", "/checkout", 503)];
        }

        // This error occurs every day, so it is not new.
        if self.random.random_ratio(1, 30) {
            return vec![shop(r#"level=error msg="card declined""#), request("POST", "/checkout", 402)];
        }

        vec![
            record("database", DATABASE_HOST, time, format!(r#"level=info msg="order stored" {trace}"#)),
            shop(&format!(r#"level=info msg="checkout done" took={took}ms"#)),
            request("POST", "/checkout", 200),
        ]
    }
}

fn record(service: &str, host: &str, timestamp: i64, line: String) -> Record {
    let pairs: [(&str, &str); 3] = [("env", "example"), ("service_name", service), ("host", host)];
    let labels: LabelMap = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();

    Record { labels: Arc::new(labels), timestamp, line }
}
