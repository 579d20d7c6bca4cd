//! The faults of a soak test. They happen one at a time, and the cluster must recover from each before the next.

use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use grapevine_storage::testdata::Random;
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::nodes::{Nodes, PATIENCE, POLL_INTERVAL, data_dir, files_below};
use super::options::Options;
use super::state::{NODES, REPLICAS, State};

/// The ranges, in seconds, of the time between two faults and of the time that a node is down or paused.
const GAP_S: (u64, u64) = (10, 30);
const OUTAGE_S: (u64, u64) = (1, 20);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// SIGKILL, and a start some seconds later.
    Kill,
    /// SIGTERM, and a start some seconds later.
    Restart,
    /// SIGSTOP, and SIGCONT some seconds later.
    Pause,
    /// A bit of a pack flips while the node runs. After a scrub the pack must be intact again.
    FlipPack,
    /// A bit of the index flips while the node is down.
    FlipIndex,
    /// The index is deleted while the node is down.
    LoseIndex,
    /// A backup, which must succeed. It flushes all nodes.
    Backup,
    /// A node leaves, and joins with an empty disk some seconds later. The next fault may hit the rebalancing.
    LeaveJoin,
    /// SIGKILL for all nodes at once.
    KillAll,
}

const NAMES: [(&str, Fault); 9] = [
    ("kill", Fault::Kill),
    ("restart", Fault::Restart),
    ("pause", Fault::Pause),
    ("flip-pack", Fault::FlipPack),
    ("flip-index", Fault::FlipIndex),
    ("lose-index", Fault::LoseIndex),
    ("backup", Fault::Backup),
    ("leave-join", Fault::LeaveJoin),
    ("kill-all", Fault::KillAll),
];

impl Fault {
    /// All but `kill-all`, which would hide a leak by restarting the first node.
    pub(super) fn defaults() -> Vec<Self> {
        NAMES.into_iter().map(|(_, fault)| fault).filter(|fault| *fault != Fault::KillAll).collect()
    }

    pub(super) fn parse(text: &str) -> Result<Self> {
        let found = NAMES.into_iter().find(|(name, _)| *name == text).map(|(_, fault)| fault);
        found.with_context(|| {
            format!("unknown fault {text:?}; there are {}", NAMES.map(|(name, _)| name).join(", "))
        })
    }

    fn name(self) -> &'static str {
        NAMES.into_iter().find(|(_, fault)| *fault == self).expect("every fault has a name").0
    }
}

/// Injects faults until the run is over. Each kind gets a turn, in random order, before any gets another.
pub(super) async fn inject(nodes: &mut Nodes<'_>, options: &Options, state: &State) -> Result<()> {
    let (mut random, mut remaining) = (state.random(200), Vec::new());
    loop {
        let next = Instant::now() + seconds(&mut random, GAP_S);
        while Instant::now() < next {
            nodes.ensure_running()?;
            if state.is_over() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        if remaining.is_empty() {
            remaining.clone_from(&options.faults);
        }
        if remaining.is_empty() {
            continue;
        }
        let fault = remaining.swap_remove(random.below(remaining.len() as u64) as usize);
        // Use a separate generator, so that the sequence of faults does not depend on which files exist.
        if inject_one(nodes, state, fault, &mut Random(random.draw())).await.context(fault.name())? {
            *state.counts().faults.entry(fault.name()).or_default() += 1;
        }
        nodes.until_healthy().await?;
    }
}

fn seconds(random: &mut Random, (least, most): (u64, u64)) -> Duration {
    Duration::from_secs(least + random.below(most - least + 1))
}

/// Returns false if there was no file to damage yet.
async fn inject_one(nodes: &mut Nodes<'_>, state: &State, fault: Fault, random: &mut Random) -> Result<bool> {
    let first = usize::from(!matches!(fault, Fault::Pause | Fault::FlipPack));
    let node = first + random.below((NODES - first) as u64) as usize;
    let (outage, index) = (seconds(random, OUTAGE_S), data_dir(nodes.folder, node).join("index"));
    match fault {
        Fault::Backup | Fault::KillAll => state.log(fault.name()),
        _ => state.log(&format!("{}: node {}", fault.name(), node + 1)),
    }
    match fault {
        Fault::Kill | Fault::Restart => {
            nodes.stop(node, if fault == Fault::Kill { Signal::KILL } else { Signal::TERM }).await?;
            sleep(outage).await;
            nodes.restart(node).await?;
        }
        Fault::LeaveJoin => {
            nodes.leave(node).await?;
            sleep(outage).await;
            nodes.restart(node).await?;
        }
        Fault::Pause => {
            nodes.signal(node, Signal::STOP)?;
            sleep(outage).await;
            nodes.signal(node, Signal::CONT)?;
        }
        Fault::FlipPack => return flip_pack(nodes, state, node, random).await,
        Fault::FlipIndex => {
            nodes.stop(node, Signal::KILL).await?;
            let files = files_below(&index).into_iter().filter(|path| path.ends_with("data.mdb"));
            let flipped = pick(files.collect(), random).map(|path| flip(&path, state, random)).transpose()?;
            nodes.restart(node).await?;
            return Ok(flipped.flatten().is_some());
        }
        Fault::LoseIndex => {
            nodes.stop(node, Signal::KILL).await?;
            std::fs::remove_dir_all(index)?;
            nodes.restart(node).await?;
        }
        Fault::Backup => {
            if let Err(error) = nodes.back_up().await {
                state.violation(format!("{error:#}"));
            }
        }
        Fault::KillAll => {
            // Pause all nodes first, so that none sees another one fail.
            (0..NODES).try_for_each(|node| nodes.signal(node, Signal::STOP))?;
            for node in 0..NODES {
                nodes.stop(node, Signal::KILL).await?;
            }
            for node in 0..NODES {
                nodes.restart(node).await?;
            }
        }
    }
    Ok(true)
}

fn pick(mut paths: Vec<PathBuf>, random: &mut Random) -> Option<PathBuf> {
    (!paths.is_empty()).then(|| paths.swap_remove(random.below(paths.len() as u64) as usize))
}

/// Flips a random bit in place, and returns the offset and the former value of its byte. None if the file is empty or gone.
fn flip(path: &Path, state: &State, random: &mut Random) -> Result<Option<(u64, u8)>> {
    let file = match std::fs::File::options().read(true).write(true).open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let Some(offset) = random.draw().checked_rem(file.metadata()?.len()) else { return Ok(None) };
    let (mut byte, bit) = ([0], random.below(8));
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset)?;
    state.log(&format!("flipped bit {bit} of byte {offset} in {}", path.display()));
    Ok(Some((offset, byte[0])))
}

/// Damages a pack that all its replicas have, and waits until the node has repaired or deleted it.
async fn flip_pack(nodes: &mut Nodes<'_>, state: &State, node: usize, random: &mut Random) -> Result<bool> {
    let own = data_dir(nodes.folder, node);
    let is_replicated = |path: &PathBuf| {
        let relative = path.strip_prefix(&own).expect("it was found below this directory");
        !relative.starts_with("spool")
            && (0..NODES).filter(|other| data_dir(nodes.folder, *other).join(relative).is_file()).count()
                >= REPLICAS
    };
    let packs =
        files_below(&own).into_iter().filter(|path| path.extension().is_some_and(|ending| ending == "gz"));
    let Some(path) = pick(packs.filter(is_replicated).collect(), random) else { return Ok(false) };
    let Some((offset, original)) = flip(&path, state, random)? else { return Ok(false) };
    let is_damaged = || {
        let mut byte = [0];
        std::fs::File::open(&path).and_then(|file| file.read_exact_at(&mut byte, offset)).is_ok()
            && byte != [original]
    };
    // Give queries a chance to hit the damage first.
    sleep(seconds(random, OUTAGE_S)).await;
    let deadline = Instant::now() + PATIENCE;
    timeout(PATIENCE, nodes.target(node).post("/workers/scrub/run", "text/plain", "")).await??;
    while is_damaged() {
        nodes.ensure_running()?;
        ensure!(Instant::now() < deadline, "{} is still damaged {PATIENCE:?} after a scrub", path.display());
        sleep(POLL_INTERVAL).await;
    }
    state.log(if path.exists() { "the pack was repaired" } else { "the pack was deleted" });
    Ok(true)
}
