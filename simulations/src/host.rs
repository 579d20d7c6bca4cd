//! Runs all nodes on one thread. Each has its own paused runtime, and time advances in windows.
//!
//! A window is no longer than the minimum link latency, so nothing that a node does can affect another node within the
//! same window, and the nodes can run one after another. Within a window, a node's time jumps from timer to timer. A
//! crash drops the node's runtime, which ends the tasks of all libraries at once.
//!
//! **Why each seed has its own process.** Tokio seeds each runtime from a process-wide counter, and only `--cfg
//! tokio_unstable` lets a caller choose the seed. That flag would rebuild every dependency, and the node would differ
//! from the one that users run. In a new process the counter starts at 1. This costs 2 ms per seed, and also isolates
//! seeds that abort or hang.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use anyhow::{Context as _, Result, bail};
use grapevine_base::runtime::env::WallClock;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::disk::{Disk, Latency};
use crate::invariant::Invariant::NoCrashes;
use crate::net::{LATENCY_MIN, Network};
use crate::random::Random;
use crate::{det, trace};

/// The maximum length of a window, so that faults begin close to their scheduled time.
const WINDOW_MAX: Duration = Duration::from_millis(100);

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    static CURRENT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// The node that this thread is currently running.
pub fn current() -> Option<usize> {
    CURRENT.try_with(Cell::get).ok().flatten()
}

/// The program of a host, which is called at each start.
pub type Program = Box<dyn Fn(Birth) -> Pin<Box<dyn Future<Output = Result<()>> + Send>>>;

/// The environment that a program receives at its start.
#[derive(Debug)]
pub struct Birth {
    /// The host number, which determines its [`crate::net::address`].
    pub host: usize,
    /// The number of previous starts.
    pub incarnation: u64,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The latency of the disk.
    pub latency: Arc<Latency>,
    /// The wall clock.
    pub clock: Arc<HostClock>,
    /// The simulated network.
    pub network: Network,
    /// The seed for the program's random number generators.
    pub seed: u64,
    /// Commands from the simulator.
    pub orders: watch::Receiver<Order>,
}

/// A command from the simulator to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// Keep running.
    #[default]
    Run,
    /// Stop, as by SIGTERM.
    Stop,
    /// Leave the cluster, as by `grapevine leave`.
    Leave,
}

/// The wall clock of a node: the simulated time plus the node's skew.
#[derive(Debug, Default)]
pub struct HostClock {
    skew_nanos: AtomicI64,
}

impl WallClock for HostClock {
    fn now(&self) -> i64 {
        det::wall_nanos(det::elapsed(), self.skew_nanos.load(Ordering::Relaxed))
    }
}

/// An event that ended a node's run during a window.
#[derive(Debug)]
pub enum Incident {
    /// Power was lost at the chosen disk operation.
    DiskDied,
    /// The program exited.
    Ended(Result<()>),
}

/// All hosts and their shared simulated time.
pub struct Cluster {
    now: Duration,
    /// How long each node runs independently. Whole milliseconds, which is the resolution of tokio's timers.
    window: Duration,
    hosts: Vec<Host>,
    network: Network,
    random: Random,
}

struct Host {
    program: Program,
    disk: Disk,
    clock: Arc<HostClock>,
    life: Option<Life>,
    incarnation: u64,
    paused_until: Duration,
    /// Time that passed while the host was paused, and that its runtime has yet to catch up on.
    lag: Duration,
}

struct Life {
    runtime: Runtime,
    main: JoinHandle<Result<()>>,
    orders: watch::Sender<Order>,
    /// The runtime's time at `began`.
    origin: Instant,
    began: Duration,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cluster({} hosts at {:?})", self.hosts.len(), self.now)
    }
}

/// Records panics in simulated tasks, which tokio would otherwise swallow. Call it once per process.
pub fn watch_panics() {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        PANIC.with_borrow_mut(|panic| *panic = Some(info.to_string()));
        before(info);
    }));
}

impl Cluster {
    /// Creates one host for each program, with its disk under `root`. No host is started yet.
    ///
    /// # Errors
    /// Fails if the disks cannot be created.
    pub fn new(seed: u64, root: &Path, network: Network, programs: Vec<Program>) -> io::Result<Self> {
        let least = network.latency_min().clamp(LATENCY_MIN, WINDOW_MAX);
        let window = Duration::from_millis(least.as_millis() as u64);
        let host = |(number, program)| {
            let disk = Disk::create(&root.join(format!("node-{number}")), number, seed)?;
            let (clock, zero) = (Arc::default(), Duration::ZERO);
            Ok(Host { program, disk, clock, life: None, incarnation: 0, paused_until: zero, lag: zero })
        };
        let hosts = programs.into_iter().enumerate().map(host).collect::<io::Result<_>>()?;
        let random = Random::of_part(seed, "cluster");
        Ok(Cluster { now: Duration::ZERO, window, hosts, network, random })
    }

    /// The simulated time.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// The simulated network.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// The length of a window.
    pub fn window(&self) -> Duration {
        self.window
    }

    /// How many times a node was started.
    pub fn incarnation(&self, host: usize) -> u64 {
        self.hosts[host].incarnation
    }

    /// A node's disk.
    pub fn disk(&self, host: usize) -> &Disk {
        &self.hosts[host].disk
    }

    /// Whether a node runs (or is paused).
    pub fn is_up(&self, host: usize) -> bool {
        self.hosts[host].life.is_some()
    }

    /// Starts a node that is down.
    ///
    /// # Errors
    /// Fails if the runtime cannot be created.
    pub fn start(&mut self, host: usize) -> Result<()> {
        trace::event("start", host, &[]);
        self.network.power_on(host);
        let (network, now) = (self.network.clone(), self.now);
        let seed = self.random.next();
        let node = &mut self.hosts[host];
        assert!(node.life.is_none(), "node {host} is up already");
        det::set_clock(now, None, 0);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let origin = runtime.block_on(async { Instant::now() });
        let (orders, told) = watch::channel(Order::Run);
        let birth = Birth {
            host,
            incarnation: node.incarnation,
            data_dir: node.disk.data_dir(),
            latency: node.disk.latency(),
            clock: Arc::clone(&node.clock),
            network,
            seed,
            orders: told,
        };
        let program = &node.program;
        let main = as_host(host, || node.disk.during(|| runtime.spawn(program(birth))));
        node.incarnation += 1;
        (node.paused_until, node.lag) = (Duration::ZERO, Duration::ZERO);
        node.life = Some(Life { runtime, main, orders, origin, began: now });
        Ok(())
    }

    /// Kills a node's process. Its disk keeps all that was written, synced or not.
    pub fn crash(&mut self, host: usize) {
        trace::event("crash", host, &[]);
        let now = self.now;
        let node = &mut self.hosts[host];
        // Drop in the node's context, because destructors may read the clock or close files.
        as_host(host, || node.as_itself(|node| drop(node.life.take())));
        det::set_clock(now, None, 0);
        self.network.forget(host);
    }

    /// Runs a task on a host that is up. It ends with the host's process.
    pub(crate) fn spawn(&self, host: usize, task: impl Future<Output = ()> + 'static) {
        if let Some(life) = &self.hosts[host].life {
            life.runtime.spawn(LocalTask(Box::pin(task)));
        }
    }

    /// Orders a node to stop or to leave. Its program then exits on its own.
    pub fn order(&mut self, host: usize, order: Order) {
        trace::event("order", host, &[order as u8]);
        self.hosts[host].life.iter().for_each(|life| _ = life.orders.send_replace(order));
    }

    /// Cuts a node's power. Each unsynced change survives with a probability of `keep_permille` thousandths.
    ///
    /// # Errors
    /// Fails if the simulator cannot modify the files.
    pub fn lose_power(&mut self, host: usize, keep_permille: u64) -> Result<()> {
        self.crash(host);
        self.network.power_off(host);
        trace::event("power", host, &keep_permille.to_le_bytes());
        self.hosts[host].disk.lose_power(keep_permille).context("failed to roll back unsynced changes")
    }

    /// Suspends a node's clock and tasks for a while.
    pub fn pause(&mut self, host: usize, length: Duration) {
        trace::event("pause", host, &length.as_nanos().to_le_bytes());
        self.hosts[host].paused_until = self.now + length;
    }

    /// Resumes a suspended node.
    pub fn resume(&mut self, host: usize) {
        self.hosts[host].paused_until = Duration::ZERO;
    }

    /// Sets the skew of a node's wall clock.
    pub(crate) fn set_skew(&mut self, host: usize, nanos: i64) {
        trace::event("skew", host, &nanos.to_le_bytes());
        self.hosts[host].clock.skew_nanos.store(nanos, Ordering::Relaxed);
    }

    /// Advances the simulation by one window.
    ///
    /// # Errors
    /// Fails if a task of a node panicked.
    pub fn step(&mut self) -> Result<Vec<(usize, Incident)>> {
        let end = self.now + self.window;
        self.network.advance_tcp(self.now);
        let mut incidents = Vec::new();
        for (number, node) in self.hosts.iter_mut().enumerate() {
            let due = self.network.take_due(number, end);
            if node.life.is_none() {
                continue; // Datagrams for a node that is down are lost.
            }
            if node.paused_until > self.now {
                node.lag += self.window;
                // Datagrams queue up in the host's socket, and timers do not run.
                due.into_iter().for_each(|datagram| self.network.hand_over(number, datagram));
                continue;
            }
            let network = &self.network;
            let ended = as_host(number, || node.as_itself(|node| node.run(end, network, number, due)));
            if let Some(panic) = PANIC.take() {
                bail!("{NoCrashes} node {number} panicked: {panic}");
            }
            match ended {
                _ if node.disk.is_dead() => incidents.push((number, Incident::DiskDied)),
                Some(result) => incidents.push((number, Incident::Ended(result))),
                None => {}
            }
        }
        self.now = end;
        det::set_clock(end, None, 0);
        Ok(incidents)
    }
}

/// A task that the compiler cannot prove to be `Send`.
struct LocalTask(Pin<Box<dyn Future<Output = ()>>>);

// SAFETY: it is spawned only on a host's single-threaded runtime. That runtime is polled and dropped by the `Cluster` that
// owns it, which is not `Send`, so the task never leaves the thread that created it.
unsafe impl Send for LocalTask {}

impl Future for LocalTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(context)
    }
}

/// Runs `work` with `host` as the current node.
fn as_host<R>(host: usize, work: impl FnOnce() -> R) -> R {
    CURRENT.set(Some(host));
    let result = work();
    CURRENT.set(None);
    result
}

impl Host {
    /// Runs `work` with this node's clock and disk.
    fn as_itself<R>(&mut self, work: impl FnOnce(&mut Self) -> R) -> R {
        if let Some(life) = &self.life {
            let skew = self.clock.skew_nanos.load(Ordering::Relaxed);
            det::set_clock(life.began, Some(life.origin), skew);
        }
        let disk = self.disk.clone();
        disk.during(|| work(self))
    }

    /// Runs until the end of a window, delivering datagrams at their arrival times. Returns the program's result if it
    /// exited.
    fn run(
        &mut self,
        end: Duration,
        network: &Network,
        number: usize,
        due: Vec<crate::net::Datagram>,
    ) -> Option<Result<()>> {
        let Life { runtime, main, origin, began, .. } = self.life.as_mut()?;
        let (origin, began) = (*origin, *began);
        let lag = std::mem::take(&mut self.lag);
        runtime.block_on(async {
            if !lag.is_zero() {
                tokio::time::advance(lag).await;
            }
            for datagram in due {
                tokio::time::sleep_until(origin + datagram.at.saturating_sub(began)).await;
                network.hand_over(number, datagram);
            }
            tokio::time::sleep_until(origin + (end - began)).await;
        });
        if !main.is_finished() {
            return None;
        }
        Some(runtime.block_on(main).unwrap_or_else(|error| Err(error.into())))
    }
}
