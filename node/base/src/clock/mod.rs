//! The node's wall clock together with its confirmed time, which is stored in `clock.json`.
//!
//! [`confirmation`] decides how the confirmed time advances. A periodic clock check supplies its inputs.

pub mod confirmation;

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use self::confirmation::Confirmation;
use crate::runtime::env::{Env, WallClock};
use crate::runtime::exec::{Exec, Lane, lock};
use crate::state_file::StateFile;

const FILE: StateFile<Confirmation> = StateFile::json("clock.json", 4096);

/// A wall clock whose [`WallClock::confirmed`] time does not follow jumps.
#[derive(Debug)]
pub struct GuardedClock {
    wall: Arc<dyn WallClock>,
    exec: Exec,
    data_dir: PathBuf,
    /// The state and when it was last updated. There is none until there is evidence of the time; nothing expires then.
    state: Mutex<Option<(Confirmation, Instant)>>,
    is_trusted: AtomicBool,
    /// Held while the file is written.
    saving: tokio::sync::Mutex<()>,
}

impl GuardedClock {
    /// Reads the stored confirmed time, and makes `env` use the guarded clock.
    pub async fn install(env: &mut Env) -> Arc<Self> {
        let stored = FILE.read(env).await.unwrap_or_else(|error| {
            tracing::warn!(%error, file = FILE.name, "failed to read the confirmed time; deriving it from the stored data");
            None
        });
        let clock = Arc::new(GuardedClock {
            wall: env.clock.clone(),
            exec: env.exec.clone(),
            data_dir: env.data_dir.clone(),
            state: Mutex::new(stored.map(|state| (state, Instant::now()))),
            is_trusted: AtomicBool::new(injected::is("trusts-the-clock")),
            saving: tokio::sync::Mutex::default(),
        });
        env.clock = clock.clone();
        clock
    }

    /// Believes the wall clock from now on. It is for tests that move the clock by hand.
    pub fn trust(&self) {
        self.is_trusted.store(true, Ordering::Relaxed);
    }

    /// The current state, if there is one.
    pub fn state(&self) -> Option<Confirmation> {
        lock(&self.state).map(|(state, at)| state.after(nanos(at.elapsed())))
    }

    /// Changes the state. If there is none yet, it starts at the time `start`.
    pub fn update(&self, start: i64, change: impl FnOnce(&mut Confirmation, i64)) -> Confirmation {
        let mut kept = lock(&self.state);
        let now = Instant::now();
        let current = kept.map(|(state, at)| state.after(nanos(now - at)));
        let mut state = current.unwrap_or(Confirmation::starting_at(start));
        change(&mut state, self.wall.now());
        *kept = Some((state, now));
        state
    }

    /// Stores the state durably.
    pub async fn save(&self) -> io::Result<()> {
        let _one_at_a_time = self.saving.lock().await;
        let Some(state) = self.state() else { return Ok(()) };
        let data_dir = self.data_dir.clone();
        self.exec.run(Lane::Disk, move || FILE.write_blocking(&data_dir, &state)).await
    }
}

impl WallClock for GuardedClock {
    fn now(&self) -> i64 {
        self.wall.now()
    }

    fn confirmed(&self) -> i64 {
        let now = self.wall.now();
        if self.is_trusted.load(Ordering::Relaxed) {
            return now;
        }
        // Without evidence only the start of 1970 is certain.
        self.state().map_or(0, |state| state.confirmed()).min(now)
    }
}

/// The confirmed time that is stored in the data directory, if it can be read.
pub async fn stored_time(env: &Env) -> Option<i64> {
    Some(FILE.read(env).await.ok()??.confirmed())
}

/// Makes `confirmed` the confirmed time of a stopped node, unless it has an earlier one.
pub async fn restore_time(env: &Env, confirmed: i64) -> io::Result<()> {
    if stored_time(env).await.is_some_and(|own| own <= confirmed) {
        return Ok(());
    }
    FILE.write(env, Confirmation::starting_at(confirmed)).await
}

/// A duration in ns. It saturates at 292 years.
pub fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Formats Unix nanoseconds as a UTC time in whole seconds.
pub fn rfc3339(nanos: i64) -> String {
    let second = jiff::Timestamp::from_second(nanos / 1_000_000_000);
    second.map_or_else(|_| nanos.to_string(), |time| time.to_string())
}
