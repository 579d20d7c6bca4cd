//! Collects the findings of `doctor` for their alert, on the node that notifies the receivers.
//!
//! A *survey* only reads the nodes' lists of problems. An *inspection* compares their hosts and probes the chunk store, so it is
//! rare unless something is wrong.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::problem_kinds::Risk;
use grapevine_cluster::doctor::causes::Observation;
use grapevine_cluster::doctor::survey::Surveyor;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Node;
use super::absent_copies::absent_copies;
use crate::ruler::doctor_alerts::tracker::{NODE_DOWN, REPEATED_CRASHES, Tracker, wait_for};

/// The pause between two surveys. A higher value delays all alerts.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two inspections.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The same while a worker fails or the last one has found something. A finding must be confirmed before its wait is over.
const INSPECTION_INTERVAL_IF_SUSPICIOUS: Duration = Duration::from_secs(90);

/// The inspections since this node became the notifier. They run beside the surveys, since a store that hangs delays them.
struct Inspections {
    running: JoinSet<()>,
    last_started: Instant,
    /// `None` before the first one has ended.
    found: Arc<Mutex<Option<Vec<Observation>>>>,
}

impl Inspections {
    fn new() -> Self {
        Inspections { running: JoinSet::new(), last_started: Instant::now(), found: Arc::default() }
    }

    /// Starts an inspection if one is due, and returns the findings of the last one.
    fn poll(&mut self, node: &Arc<Node>, surveyed: &[Observation]) -> Vec<Observation> {
        while self.running.try_join_next().is_some() {}
        let found = lock(&self.found).clone();

        // An inspection of the previous notifier may have caused the alert.
        let is_inherited = found.is_none() && node.ruler.has_firing_doctor_alerts();
        let found = found.unwrap_or_default();
        let is_suspicious = surveyed.iter().any(|one| one.risk == Risk::Unknown)
            || found.iter().any(|one| wait_for(one).is_some());
        let interval = if is_suspicious { INSPECTION_INTERVAL_IF_SUSPICIOUS } else { INSPECTION_INTERVAL };

        if self.running.is_empty() && (is_inherited || self.last_started.elapsed() >= interval) {
            let (node, result) = (node.clone(), self.found.clone());
            self.last_started = Instant::now();
            self.running.spawn(async move {
                let mut found = node.doctor().observations(node.cluster.as_deref()).await;

                // Each survey has a more recent answer to these.
                found.retain(|one| one.kind != NODE_DOWN && one.kind != "isolated_node");
                *lock(&result) = Some(found);
            });
        }
        found
    }
}

impl Node {
    /// Runs until the future is dropped. Without receivers, it only waits for a reload.
    pub(super) async fn watch_findings(self: Arc<Self>) {
        let surveyor = self.surveyor();
        // A node that keeps crashing may not live to see its first survey.
        let mut is_urgent: bool = self.metrics.problems.find(REPEATED_CRASHES, "").is_some();

        loop {
            let reloaded = self.ruler.reloaded();
            if !self.needs_surveys() {
                reloaded.await;
                continue;
            }

            if !std::mem::take(&mut is_urgent) {
                sleep(SURVEY_INTERVAL).await;
            }
            Box::pin(self.survey_while_notifier(&surveyor)).await;
        }
    }

    pub(crate) fn surveyor(&self) -> Surveyor {
        Surveyor::new(self.checkup())
    }

    fn has_doctor_alerts(&self) -> bool {
        self.in_effect().rules.doctor_alerts
    }

    fn needs_surveys(&self) -> bool {
        self.has_doctor_alerts() && self.ruler.has_listeners() || self.ruler.has_firing_doctor_alerts()
    }

    async fn survey_while_notifier(self: &Arc<Self>, surveyor: &Surveyor) {
        let (mut tracker, mut inspections) = (Tracker::default(), Inspections::new());
        let mut last = Instant::now();

        while self.needs_surveys() && self.ruler.evaluates_doctor_alerts() {
            if !self.has_doctor_alerts() {
                return self.ruler.end_doctor_alerts().await;
            }

            let mut survey = surveyor.survey().await;
            survey.observations.extend(absent_copies(self));
            let inspected = inspections.poll(self, &survey.observations);
            survey.observations.extend(inspected);

            let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
            self.ruler.update_doctor_alerts(&mut tracker, survey, passed).await;
            sleep(SURVEY_INTERVAL).await;
        }
    }
}
