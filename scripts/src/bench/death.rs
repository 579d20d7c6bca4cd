//! What clients notice when a member is killed, stands still, stops in good order, is cut off or has a full disk, and comes back.
//!
//! Lines are pushed through two that stay, and counted there five times a second; a tail on each follows all of them. Each
//! line has a number, so every count, and in the end every tail, is held against what was acknowledged.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::StreamExt;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};
use tokio_tungstenite::tungstenite::Message;

use super::cluster::{Cluster, until_active};
use super::faults::{self, SmallDisk};
use super::server::{Server, Target};
use super::{Options, wall_now_ns};

/// Copies of what is not in packs.
const REPLICAS: usize = 3;
/// Members that have clients.
const USED: usize = 2;
const STREAMS: u64 = 12;
/// How often each of the two is pushed to and asked.
const PUSH_EVERY: Duration = Duration::from_millis(100);
const ASK_EVERY: Duration = Duration::from_millis(200);
/// How long all is well before each death, and how long is watched after the return.
const CALM: Duration = Duration::from_secs(2);
const AFTER: Duration = Duration::from_secs(30);
/// How long a push that failed waits.
const AGAIN: Duration = Duration::from_millis(200);

/// What happens to the last member.
#[derive(Clone, Copy)]
enum Fault {
    Signal(Signal),
    /// With as many others as are still fewer than half.
    Cut,
    DiskFull,
}

/// Each with its seconds, and how it is called.
const CASES: [(Fault, u64, &str); 5] = [
    (Fault::Signal(Signal::KILL), 30, "killed, 30 s"),
    (Fault::Signal(Signal::STOP), 60, "stands still, 60 s"),
    (Fault::Signal(Signal::TERM), 30, "stopped, 30 s"),
    (Fault::Cut, 30, "cut in two, 30 s"),
    (Fault::DiskFull, 30, "full disk, 30 s"),
];

/// What clients have seen since the last look.
#[derive(Default)]
struct Seen {
    longest_push: Duration,
    longest_query: Duration,
    failed_queries: u64,
    /// Counts that lacked acknowledged lines and had no warning.
    short: u64,
}

#[derive(Default)]
struct State {
    next: u64,
    acknowledged: Vec<Range<u64>>,
    seen: Seen,
    /// Of each tail, how often it told each line, by number.
    told: [Vec<u8>; USED],
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<State>>);

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_seen(&self) -> Seen {
        std::mem::take(&mut self.state().seen)
    }
}

/// A column of the table.
struct Column {
    name: &'static str,
    values: [f64; 6],
}

/// The rows: what they say, and the most that is wanted.
const ROWS: [(&str, f64); 6] = [
    ("longest push, s", 1.0),
    ("longest query at the death, s", 2.0),
    ("longest query after the return, s", 2.0),
    ("answers that lack lines without a warning", 0.0),
    ("lines that a tail loses", 0.0),
    ("lines that a tail shows twice", 0.0),
];

/// Lets a member go and come back in each way and prints the table.
pub(super) async fn measure(options: &Options) -> Result<()> {
    let Options { members, rate, .. } = *options;
    ensure!(members > USED, "it takes {} members at least", USED + 1);
    let folder = tempfile::tempdir().context("make a folder for the data")?;
    let packs: PathBuf = folder.path().join("packs");
    let mut cluster = Cluster::new(folder.path(), &packs, REPLICAS);
    let disk = SmallDisk::at(&cluster.data_dir(members))?;
    let mut servers: Vec<Server> = Vec::new();
    for number in 0..members {
        let binary = options.old.clone().filter(|_| number >= USED).unwrap_or_else(|| options.binary());
        servers.push(cluster.start_next_of(&binary, options).await?);
    }
    until_active(&servers).await?;
    let shared = Shared::default();
    let mut clients = JoinSet::new();
    for (at, server) in servers.iter().take(USED).enumerate() {
        clients.spawn(follow(server.target.clone(), shared.clone(), at));
    }
    sleep(Duration::from_secs(1)).await; // Tails are to listen before there is anything to hear.
    for server in servers.iter().take(USED) {
        clients.spawn(push(server.target.clone(), shared.clone(), rate));
        clients.spawn(ask(server.target.clone(), shared.clone()));
    }
    let mut columns = Vec::new();
    let (most, others) = cluster.ports.split_at(members / 2 + 1);
    for (fault, seconds, name) in CASES {
        sleep(CALM).await;
        let victim = &mut servers[members - 1];
        let first = shared.state().next;
        shared.take_seen();
        match fault {
            Fault::Signal(signal) => victim.signal(signal)?,
            Fault::Cut => faults::cut(most, others)?,
            Fault::DiskFull => disk.fill().await?,
        }
        sleep(Duration::from_secs(seconds)).await;
        let down = shared.take_seen();
        match fault {
            Fault::Signal(Signal::STOP) => victim.signal(Signal::CONT)?,
            Fault::Signal(_) => victim.relaunch().await?,
            Fault::Cut => faults::heal()?,
            Fault::DiskFull => disk.relieve()?,
        }
        sleep(AFTER).await;
        let back = shared.take_seen();
        let (lost, twice) = tails(&shared, first).await?;
        println!("{name}: {} queries failed", down.failed_queries + back.failed_queries);
        let values = [
            down.longest_push.max(back.longest_push).as_secs_f64(),
            down.longest_query.as_secs_f64(),
            back.longest_query.as_secs_f64(),
            (down.short + back.short) as f64,
            lost as f64,
            twice as f64,
        ];
        columns.push(Column { name, values });
    }
    clients.shutdown().await;
    println!("\n## of {members} members one goes and comes back: {rate} lines a second\n");
    print(&columns);
    let is_whole = columns.iter().all(|column| column.values[3..].iter().all(|count| *count == 0.0));
    ensure!(is_whole, "lines were missing or doubled");
    Ok(())
}

fn print(columns: &[Column]) {
    let names: Vec<&str> = columns.iter().map(|column| column.name).collect();
    println!("| | goal | {} |\n| --- | --- |{}", names.join(" | "), " --- |".repeat(columns.len()));
    for (row, (what, goal)) in ROWS.iter().enumerate() {
        let shown = |value: f64| if *goal > 0.0 { format!("{value:.1}") } else { format!("{value:.0}") };
        let values: Vec<String> = columns.iter().map(|column| shown(column.values[row])).collect();
        println!("| {what} | ≤ {goal} | {} |", values.join(" | "));
    }
}

/// What the worse of the tails lacks of the lines from a number on that were acknowledged, and how many it has told twice.
/// What is on its way still comes.
async fn tails(shared: &Shared, first: u64) -> Result<(usize, usize)> {
    let wanted = shared.state().acknowledged.clone();
    sleep(Duration::from_secs(5)).await;
    let all = shared.state().told.clone();
    // Beside the clients, whose waiting is measured.
    let count = move || {
        let wanted = || wanted.iter().filter(|numbers| numbers.start >= first).flat_map(Range::clone);
        let lost = |told: &Vec<u8>| {
            wanted().filter(|number| told.get(*number as usize).is_none_or(|times| *times == 0)).count()
        };
        let twice = |told: &Vec<u8>| told.iter().skip(first as usize).filter(|times| **times > 1).count();
        (all.iter().map(lost).max().unwrap_or(0), all.iter().map(twice).max().unwrap_or(0))
    };
    Ok(tokio::task::spawn_blocking(count).await?)
}

/// Pushes half of the lines, each push until it is taken.
async fn push(target: Target, shared: Shared, rate: u64) {
    let lines = (rate * PUSH_EVERY.as_millis() as u64 / 1000 / 2).max(1);
    let mut ticks = interval(PUSH_EVERY);
    loop {
        ticks.tick().await;
        let numbers = {
            let mut state = shared.state();
            let first = state.next;
            state.next += lines;
            first..first + lines
        };
        let now = wall_now_ns();
        let stream = |stream: u64| {
            let own = (numbers.start + stream..numbers.end).step_by(STREAMS as usize);
            let value = |number: u64| {
                format!(r#"["{}","n={number} order packed"]"#, now + (number - numbers.start) as i64)
            };
            let values = own.map(value).collect::<Vec<_>>().join(",");
            format!(r#"{{"stream":{{"job":"death","stream":"{stream}"}},"values":[{values}]}}"#)
        };
        let body = format!(r#"{{"streams":[{}]}}"#, (0..STREAMS).map(stream).collect::<Vec<_>>().join(","));
        let began = Instant::now();
        while target.push_json(body.clone()).await.is_err() {
            sleep(AGAIN).await;
        }
        let mut state = shared.state();
        state.seen.longest_push = state.seen.longest_push.max(began.elapsed());
        state.acknowledged.push(numbers);
    }
}

/// Counts all lines, again and again.
async fn ask(target: Target, shared: Shared) {
    let mut ticks = interval(ASK_EVERY);
    loop {
        ticks.tick().await;
        let least = shared.state().acknowledged.iter().map(|numbers| numbers.end - numbers.start).sum();
        let query = ("query", r#"sum(count_over_time({job="death"}[1h]))"#.to_owned());
        let began = Instant::now();
        let answer = target.get("/loki/api/v1/query", &[query]).await;
        let mut state = shared.state();
        state.seen.longest_query = state.seen.longest_query.max(began.elapsed());
        match answer {
            Ok(answer) => {
                let counted = answer["data"]["result"][0]["value"][1]
                    .as_str()
                    .and_then(|text| text.parse::<u64>().ok());
                let is_warned = answer["warnings"].as_array().is_some_and(|warnings| !warnings.is_empty());
                state.seen.short += u64::from(!is_warned && counted.unwrap_or(0) < least);
            }
            Err(_) => state.seen.failed_queries += 1,
        }
    }
}

/// Follows all lines; begins anew where that ends.
async fn follow(target: Target, shared: Shared, at: usize) {
    loop {
        let url = target.socket_url("/loki/api/v1/tail?query=%7Bjob%3D%22death%22%7D&limit=5000");
        if let Ok((mut socket, _)) = tokio_tungstenite::connect_async(url).await {
            while let Some(Ok(message)) = socket.next().await {
                let Message::Text(text) = message else { continue };
                let state = &mut *shared.state();
                let told = &mut state.told[at];
                told.resize(state.next as usize, 0);
                for number in numbers(&text) {
                    told[number] = told[number].saturating_add(1);
                }
            }
        }
        sleep(AGAIN).await;
    }
}

/// The numbers of a frame's lines. To parse it would take a good part of a core from the nodes.
fn numbers(frame: &str) -> Vec<usize> {
    frame.split('=').skip(1).filter_map(|rest| rest.split_once(' ')?.0.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::numbers;

    #[test]
    fn lines_are_known_by_their_numbers() {
        let frame = serde_json::json!({"streams": [
            {"stream": {}, "values": [["1", "n=7 order packed"], ["2", "else"]]}, {"values": [["3", "n=8 x"]]},
        ]});
        assert_eq!(numbers(&frame.to_string()), [7, 8]);
        assert!(numbers(r#"{"dropped_entries": []}"#).is_empty());
    }
}
