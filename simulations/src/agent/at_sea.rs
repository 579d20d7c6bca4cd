//! The conditions of an unattended host: a thin and lossy link, a wrong clock, a share that hangs, and reloads.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use grapevine_agent::files::disk::{Disk, OpenFile, Stat};
use grapevine_agent::metrics::Metrics;
use grapevine_base::runtime::exec::lock;
use grapevine_pipeline::clock::{Clock, SystemClock};

use super::folder::Folder;
use super::joined::Moves;
use crate::det;
use crate::random::Random;

const HOUR: i64 = 3_600_000_000_000;

/// The conditions, shared by the simulator and the agent. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Conditions(Arc<Mutex<State>>);

#[derive(Debug)]
pub(super) struct State {
    random: Random,
    /// Decides which requests are lost, so that the other draws do not depend on the traffic.
    losses: Random,
    /// Decides which health reports arrive. Most do not, so that losses are unconfirmed at many restarts.
    reports: Random,
    report_permille: u64,
    bytes_per_second: u64,
    round_trip: Duration,
    /// When the link has carried all earlier requests.
    free: Duration,
    loss_permille: u64,
    /// By how much the host's clock is ahead, in nanoseconds.
    ahead: i64,
    pub(super) is_hung: bool,
    /// The variable parts of the configuration.
    pub(super) client: String,
    pub(super) job: String,
    /// If a reload is due: whether its configuration is valid.
    pub(super) reload: Option<bool>,
    /// The metrics of the agent's latest process.
    pub(super) metrics: Metrics,
    /// Only an agent that has joined has them.
    pub(super) moves: Option<Arc<Mutex<Moves>>>,
}

impl Conditions {
    /// Conditions without faults.
    pub(super) fn new(seed: u64) -> Conditions {
        Conditions(Arc::new(Mutex::new(State {
            random: Random::of_part(seed, "conditions"),
            losses: Random::of_part(seed, "losses"),
            reports: Random::of_part(seed, "reports"),
            report_permille: 200,
            bytes_per_second: u64::MAX,
            round_trip: Duration::ZERO,
            free: Duration::ZERO,
            loss_permille: 0,
            ahead: 0,
            is_hung: false,
            // Batches are small, so that an outage of a few seconds causes backpressure on the readers.
            client: "batchsize: 300, timeout: 5s".into(),
            job: "job_name: files".into(),
            reload: None,
            metrics: Metrics::default(),
            moves: None,
        })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

impl State {
    fn one_of<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.random.below(values.len() as u64) as usize]
    }

    /// Draws all conditions.
    pub(super) fn draw(&mut self) {
        self.draw_link();
        self.draw_clock();
        self.draw_configuration();
    }

    /// Changes one condition, and describes the change.
    pub(super) fn change(&mut self) -> String {
        match self.random.below(3) {
            0 => {
                self.draw_link();
                format!(
                    "has {} B/s, {:?} and {} ‰ loss",
                    self.bytes_per_second, self.round_trip, self.loss_permille
                )
            }
            1 => {
                self.draw_clock();
                format!("has a clock that is {} h ahead", self.ahead / HOUR)
            }
            _ if self.random.permille(200) => {
                self.reload = Some(false);
                "reloads an invalid configuration".into()
            }
            _ => {
                self.draw_configuration();
                self.reload = Some(true);
                format!("reloads with {}, {}", self.client, self.job)
            }
        }
    }

    fn draw_link(&mut self) {
        self.bytes_per_second = self.one_of(&[500, 4000, 1_000_000]);
        self.round_trip = Duration::from_millis(self.one_of(&[0, 100, 800]));
        self.loss_permille = self.one_of(&[0, 0, 100, 400]);
    }

    fn draw_clock(&mut self) {
        self.ahead = self.one_of(&[0, 0, 1, -1, 48, -9600]) * HOUR;
    }

    fn draw_configuration(&mut self) {
        self.client = format!(
            "timeout: 200ms, name: {}, batchsize: {}, max_buffer_size: {}, external_labels: {{site: {}}}",
            self.one_of(&["one", "one", "two"]),
            self.one_of(&["300", "300", "1MB"]),
            self.one_of(&["500", "1GB", "1GB"]),
            self.one_of(&["north", "south"]),
        );
        self.job = format!(
            "job_name: {}, pipeline_stages: {}",
            self.one_of(&["files", "files", "renamed"]),
            self.one_of(&["[]", "[{static_labels: {tier: gold}}]"]),
        );
    }

    /// Ends loss and latency. A thin link stays thin, but can carry all lines within the time for the recovery.
    pub(super) fn heal(&mut self) {
        self.loss_permille = 0;
        self.report_permille = 1000;
        self.round_trip = Duration::ZERO;
        self.bytes_per_second = self.bytes_per_second.max(1000);
    }

    pub(super) fn delivers_report(&mut self) -> bool {
        self.reports.permille(self.report_permille)
    }

    /// Puts a request on the link. Returns its delay, and whether the request and its response arrive.
    pub(super) fn transmit(&mut self, bytes: usize) -> (Duration, [bool; 2]) {
        let now = det::elapsed();
        self.free = self.free.max(now) + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);

        (self.free - now + self.round_trip, [(); 2].map(|()| !self.losses.permille(self.loss_permille / 2)))
    }
}

impl Clock for Conditions {
    fn now(&self) -> i64 {
        SystemClock.now() + self.state().ahead
    }
}

/// A folder or a file on a share. While the share hangs, calls fail as those of the agent's `SystemDisk` do.
#[derive(Debug)]
pub(super) struct OnShare<T>(pub(super) T, pub(super) Conditions);

impl<T> OnShare<T> {
    fn reach(&self) -> io::Result<&T> {
        if self.1.state().is_hung { Err(io::ErrorKind::TimedOut.into()) } else { Ok(&self.0) }
    }
}

impl Disk for OnShare<Folder> {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.reach()?.list(directory)
    }

    fn stat(&self, path: &str) -> io::Result<Stat> {
        self.reach()?.stat(path)
    }

    fn is_own_dir(&self, path: &str) -> bool {
        self.reach().is_ok_and(|folder| folder.is_own_dir(path))
    }

    fn link(&self, path: &str) -> Option<String> {
        self.reach().ok()?.link(path)
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(OnShare(self.reach()?.open(path)?, self.1.clone())))
    }

    fn is_short_of_descriptors(&self) -> bool {
        self.0.is_short_of_descriptors()
    }
}

impl OpenFile for OnShare<Box<dyn OpenFile>> {
    fn stat(&self) -> io::Result<Stat> {
        self.reach()?.stat()
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.reach()?;
        self.0.read_at(buffer, offset)
    }

    fn is_linked(&self) -> bool {
        self.reach().map_or(true, |file| file.is_linked())
    }

    fn may_be_touched(&self) -> bool {
        self.0.may_be_touched()
    }
}
