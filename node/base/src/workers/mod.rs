//! The registry of background workers, which `/workers` lists.
//!
//! Each worker has a name, reports its state and errors, and can be paused, run on demand and rate-limited. A component with
//! background work adds its worker here.

pub mod failure;
pub mod pace;
pub mod worker;

use std::sync::{Arc, Mutex, MutexGuard};

use self::worker::Worker;
use crate::telemetry::metrics::Metrics;

/// Pairs of an alias that is accepted as input and the worker's name, which appears in responses, logs and metrics.
pub const ALIASES: [(&str, &str); 4] = [
    ("index-rebuild", "mend"),
    ("disk-eviction", "relief"),
    ("search-index", "slice"),
    ("pack-sync", "learn"),
];

/// Every worker of a node, in the order in which they were added.
#[derive(Debug)]
pub struct Workers {
    metrics: Arc<Metrics>,
    list: Mutex<Vec<Arc<Worker>>>,
}

impl Workers {
    /// Creates an empty registry.
    pub fn new(metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Workers { metrics, list: Mutex::default() })
    }

    /// Registers a worker. `name` appears in commands, logs and metrics, and `about` is a short description.
    ///
    /// # Panics
    /// If a worker with that name exists.
    pub fn add(&self, name: &'static str, about: &'static str) -> Arc<Worker> {
        self.register(Worker::new((name, about), false, self.metrics.clone()))
    }

    /// Registers a worker that depends on other nodes, so that failures are expected.
    ///
    /// # Panics
    /// If a worker with that name exists.
    pub fn add_forgiving(&self, name: &'static str, about: &'static str) -> Arc<Worker> {
        self.register(Worker::new((name, about), true, self.metrics.clone()))
    }

    fn register(&self, worker: Worker) -> Arc<Worker> {
        assert!(self.get(worker.name).is_none(), "two workers are named {}", worker.name);
        let worker = Arc::new(worker);
        self.lock().push(worker.clone());
        worker
    }

    /// The worker with this name or alias.
    pub fn get(&self, name: &str) -> Option<Arc<Worker>> {
        let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, name)| *name);
        self.lock().iter().find(|worker| worker.name == name).cloned()
    }

    /// All workers.
    pub fn list(&self) -> Vec<Arc<Worker>> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Worker>>> {
        self.list.lock().expect("no one panics with the list of workers locked")
    }
}

#[cfg(test)]
mod tests {
    use super::Workers;
    use crate::telemetry::metrics::Metrics;

    #[test]
    fn pack_sync_is_an_alias_of_learn() {
        let workers = Workers::new(Metrics::new());
        assert!(workers.get("pack-sync").is_none());
        workers.add("learn", "");
        assert_eq!(workers.get("pack-sync").unwrap().name, "learn");
    }

    #[test]
    fn workers_are_listed_in_order_and_found_by_name() {
        let workers = Workers::new(Metrics::new());
        workers.add("second", "");
        workers.add("first", "");
        let names: Vec<&str> = workers.list().iter().map(|worker| worker.name).collect();
        assert_eq!(names, ["second", "first"]);
        assert!(workers.get("first").is_some() && workers.get("third").is_none());
    }
}
