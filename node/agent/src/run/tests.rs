//! Runs a whole agent on real files, with paused time, against a server that misbehaves in one way.

mod journals;
mod losses;
mod reports;

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use grapevine_pipeline::clock::{Clock, SECOND, nanos};
use grapevine_pipeline::host_protocol::{BUDGET_MARKER, Report, ReportResponse};
use reqwest::StatusCode;
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_128;

use super::reload::{Reloads, Trigger};
use super::{Env, run_with_reloads};
use crate::config::{Client, Config};
use crate::exec::Exec;
use crate::files::disk::SystemDisk;
use crate::flags::Flags;
use crate::journal::tests as journal;
use crate::metrics::Metrics;
use crate::send::tests::{Pushed, pushed};
use crate::send::{Answer, Response, Store, Stores};

/// 2023-11-14T22:13:20Z
const START: i64 = 1_700_000_000 * SECOND;
const HOUR: i64 = 3600 * SECOND;
const OWN_TIME: &str =
    r"pipeline_stages: [{regex: {expression: '^(?P<t>\d+) '}}, {timestamp: {source: t, format: Unix}}]";

/// Returns the status and the text with which a line of a request is rejected.
type Rule = fn(&Pushed, &[Pushed]) -> Option<(u16, &'static str)>;

/// The server, its link and the host's clock. The server keeps 30 days, and merges equal lines as Loki does.
#[derive(Clone, Debug)]
struct World(Instant, Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_down: bool,
    hides_time: bool,
    /// Whether it rejects no time in the future.
    accepts_future: bool,
    /// If the server is not a node: by how much the `Date` headers of its proxy are ahead.
    date_ahead: Option<i64>,
    ahead: i64,
    bytes_per_second: Option<f64>,
    rule: Option<Rule>,
    received_bytes: usize,
    stored: Vec<Pushed>,
    seen: BTreeSet<Pushed>,
    metrics: Metrics,
    reports: Vec<Report>,
    response: ReportResponse,
    /// The time until which the host's budget is spent. Files named `quiet` are accepted meanwhile.
    spent_until: i64,
}

impl World {
    fn state(&self) -> MutexGuard<'_, State> {
        self.1.lock().unwrap()
    }

    fn true_time(&self) -> i64 {
        START + nanos(self.0.elapsed())
    }
}

impl Clock for World {
    fn now(&self) -> i64 {
        self.true_time() + self.state().ahead
    }
}

impl Stores for World {
    fn open(&self, _: &Client, metrics: &Metrics) -> anyhow::Result<Arc<dyn Store>> {
        self.state().metrics = metrics.clone();
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl Store for World {
    async fn push(&self, tenant: Option<&str>, body: Bytes) -> Answer {
        let mut state = self.state();
        if state.is_down {
            return Answer::Later("down".into());
        }

        state.received_bytes += body.len();
        let lines = pushed(tenant, &body);
        let budget = state.response.budget as i64;
        if budget > 0 {
            if state.spent_until > self.true_time() && lines.iter().any(|line| !line.stream.contains("quiet"))
            {
                return Answer::of(StatusCode::TOO_MANY_REQUESTS, &format!("{BUDGET_MARKER}{budget}; retry"));
            }
            let bytes: i64 = lines.iter().map(|line| line.text.len() as i64).sum();
            state.spent_until =
                state.spent_until.max(self.true_time() - 5 * SECOND) + bytes * SECOND / budget;
        }

        let text = |time: i64| jiff::Timestamp::from_second(time / SECOND).unwrap();
        let oldest = self.true_time() - 720 * HOUR;
        let mut error = None;
        for line in &lines {
            if let Some((status, text)) = state.rule.and_then(|rule| rule(line, &lines)) {
                error.get_or_insert((status, text.to_owned()));
            } else if line.timestamp > self.true_time() + HOUR / 6 && !state.accepts_future {
                error.get_or_insert((400, format!("has timestamp too new: {}", text(line.timestamp))));
            } else if line.timestamp < oldest {
                error.get_or_insert((400, format!("oldest acceptable timestamp is: {}", text(oldest))));
            } else if state.seen.insert(line.clone()) {
                state.stored.push(line.clone());
            }
        }
        error.map_or(Answer::Taken, |(status, text)| Answer::of(StatusCode::from_u16(status).unwrap(), &text))
    }

    async fn exchange(&self, tenant: Option<&str>, body: Bytes, timeout: Duration) -> Response {
        let seconds = self.state().bytes_per_second.map_or(0.01, |rate| 0.8 + body.len() as f64 / rate);
        sleep(timeout.min(Duration::from_secs_f64(seconds))).await;
        if seconds > timeout.as_secs_f64() {
            return Response::new(Answer::Later("timed out".into()), None);
        }

        let response = Response::new(self.push(tenant, body).await, self.time().await);
        match self.state().date_ahead {
            Some(ahead) => response.with_date_header((self.true_time() + ahead) / SECOND * SECOND),
            None => response,
        }
    }

    async fn report(&self, _: Option<&str>, report: &Report) -> Result<Option<ReportResponse>, String> {
        let mut state = self.state();
        if state.is_down {
            return Err("down".into());
        }

        state.reports.push(report.clone());
        Ok(Some(state.response.clone()))
    }

    async fn time(&self) -> Option<i64> {
        let state = self.state();
        (!state.is_down && !state.hides_time && state.date_ahead.is_none())
            .then(|| self.true_time() / SECOND * SECOND)
    }
}

struct Host {
    dir: TempDir,
    world: World,
    running: Option<(Trigger, oneshot::Sender<()>, JoinHandle<anyhow::Result<()>>)>,
}

impl Host {
    /// Has one job for `*.log`, and adds these settings to its client and its job.
    fn new(client: &str, job: &str) -> Host {
        let host = Host {
            dir: TempDir::new().unwrap(),
            world: World(Instant::now(), Arc::default()),
            running: None,
        };
        host.configure(client, "app", job);
        host
    }

    fn configure(&self, client: &str, name: &str, job: &str) {
        let text = format!(
            "server: {{disable: true}}\npositions: {{filename: {dir}/positions.yaml}}\n\
             clients: [{{url: 'http://server', backoff_config: {{max_period: 2s}}, {client}}}]\n\
             scrape_configs: [{{job_name: {name}, \
             static_configs: [{{labels: {{job: {name}, __path__: '{dir}/*.log'}}}}], {job}}}]",
            dir = self.dir.path().display()
        );
        fs::write(self.dir.path().join("agent.yml"), text).unwrap();
    }

    /// Runs for some seconds, and starts the agent if it is stopped.
    async fn run(&mut self, seconds: u64) {
        if self.running.is_none() {
            let path = self.dir.path().join("agent.yml");
            let load = move || Config::load(&path, &Flags::default());
            let world = Arc::new(self.world.clone());
            let env =
                Env { clock: world.clone(), disk: Arc::new(SystemDisk), stores: world, exec: Exec::Inline };
            let reloads = Reloads::new(load.clone());
            let trigger = reloads.trigger();
            let (end, ended) = oneshot::channel();
            let agent = run_with_reloads(load().unwrap(), env, false, reloads, async { drop(ended.await) });
            self.running = Some((trigger, end, tokio::spawn(agent)));
        }
        sleep(Duration::from_secs(seconds)).await;
    }

    async fn stop(&mut self) {
        let (_, end, agent) = self.running.take().unwrap();
        drop(end);
        agent.await.unwrap().unwrap();
    }

    async fn reload(&self) -> Result<String, String> {
        self.running.as_ref().unwrap().0.reload().await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.world.state()
    }

    fn append(&self, file: &str, text: &str) {
        let mut file =
            fs::File::options().create(true).append(true).open(self.dir.path().join(file)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    /// Appends lines of about 200 bytes that have the host's time and a number.
    fn write(&self, file: &str, numbers: Range<u32>) {
        let time = self.world.now() / SECOND;
        let line = |number: u32| format!("{time} {number} {:180x}\n", xxh3_128(&number.to_be_bytes()));
        self.append(file, &numbers.map(line).collect::<String>());
    }

    /// Checks the numbers of the lines whose labels contain a text, in the order of their arrival.
    #[track_caller]
    fn has_stored(&self, labels: &str, expected: Range<u32>) {
        let stored = self.state().stored.clone();
        let lines = stored.iter().filter(|line| line.stream.contains(labels));
        let numbers: Vec<u32> =
            lines.map(|line| line.text.split(' ').nth(1).unwrap().parse().unwrap()).collect();

        assert_eq!(numbers.len(), expected.len(), "{labels}");
        assert!(numbers.into_iter().eq(expected), "{labels}");
    }

    fn metric(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        self.state().metrics.value(name, labels).unwrap_or(0.0)
    }

    fn path(&self, file: &str) -> String {
        self.dir.path().join(file).display().to_string()
    }

    /// Writes 2,000 lines six times, and keeps one rotated file.
    async fn rotate_in_an_outage(&mut self) {
        self.state().is_down = true;
        for round in 0..6 {
            self.write("a.log", round * 2000..(round + 1) * 2000);
            self.run(3).await;
            fs::rename(self.path("a.log"), self.path("a.log.1")).unwrap();
        }
        self.append("a.log", "");
        self.run(70).await;
    }

    fn deleted_but_open(&self) -> usize {
        let links =
            fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| entry.ok()?.path().read_link().ok());
        links.filter(|link| link.starts_with(self.dir.path()) && !link.exists()).count()
    }
}

#[tokio::test(start_paused = true)]
async fn large_saved_batches_cross_a_link_that_has_become_thin_despite_restarts() {
    let mut host = Host::new("", "");
    host.write("a.log", 0..8000);
    host.run(5).await;
    host.state().bytes_per_second = Some(2000.0);
    host.write("a.log", 8000..13_000);

    for _ in 0..7 {
        host.run(50).await;
        host.stop().await;
    }

    host.has_stored("a.log", 0..13_000);
}

#[tokio::test(start_paused = true)]
async fn the_cap_limits_the_bytes_until_a_reload_lifts_it() {
    let mut host = Host::new("max_bytes_per_second: 5000", "");
    host.write("a.log", 0..10_000);
    host.run(60).await;
    let bytes = host.state().received_bytes;
    assert!((250_000..=310_000).contains(&bytes), "{bytes}");

    host.configure("", "app", "");
    host.reload().await.unwrap();
    host.run(5).await;
    host.has_stored("a.log", 0..10_000);
}

#[tokio::test(start_paused = true)]
async fn the_times_of_a_clock_that_is_far_ahead_are_corrected_without_a_rejection() {
    for (ahead, stored_ahead) in [(HOUR, 0), (HOUR / 12, HOUR / 12)] {
        let mut host = Host::new("", OWN_TIME);
        *host.state() = State { ahead, accepts_future: true, ..State::default() };
        let written = host.world.true_time();
        host.write("a.log", 0..1);
        host.run(20).await;

        let line = host.state().stored.last().unwrap().clone();
        assert!((line.timestamp - written - stored_ahead).abs() <= 2 * SECOND, "{ahead} {line:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lines_get_the_servers_time_before_and_after_a_wrong_clock_is_corrected() {
    for (ahead, job) in
        [(HOUR, ""), (-HOUR, ""), (-9600 * HOUR, ""), (HOUR, OWN_TIME), (-9600 * HOUR, OWN_TIME)]
    {
        let mut host = Host::new("", job);
        for (round, ahead) in [(0, ahead), (1, ahead), (2, 0)] {
            host.state().ahead = ahead;
            let written = host.world.true_time();
            let original = jiff::Timestamp::from_second(host.world.now() / SECOND).unwrap().to_string();
            host.write("a.log", round..round + 1);
            host.run(20).await;

            let line = host.state().stored.last().unwrap().clone();
            let offset = host.metric("grapevine_agent_clock_offset_seconds", &[("host", "server")]);
            assert!((line.timestamp - written).abs() <= 2 * SECOND, "{ahead} {line:?}");
            assert_eq!(line.metadata, Vec::from_iter((ahead != 0 && job == OWN_TIME).then_some(original)));
            assert!((offset - (ahead / SECOND) as f64).abs() <= 1.0, "{offset}");
        }
        host.has_stored("a.log\", job=\"app\"}", 0..3);
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_statement_that_it_may_use_the_agent_corrects_only_rejected_lines() {
    for (client, date_ahead) in [("", Some(0)), ("correct_clock: false", None)] {
        for (ahead, stored_ahead) in [(HOUR / 12, HOUR / 12), (-HOUR, -HOUR), (HOUR, 0), (-9600 * HOUR, 0)] {
            let mut host = Host::new(client, "");
            *host.state() = State { ahead, date_ahead, ..State::default() };
            for round in 0..2 {
                let written = host.world.true_time();
                host.write("a.log", round..round + 1);
                host.run(20).await;

                let line = host.state().stored.last().unwrap().clone();
                assert!((line.timestamp - written - stored_ahead).abs() <= 2 * SECOND, "{ahead} {line:?}");
                assert_eq!(line.metadata.is_empty(), stored_ahead == ahead);
            }
            host.has_stored("a.log", 0..2);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_clock_of_a_proxy_dates_no_line() {
    for date_ahead in [2 * HOUR, HOUR / 12, -2 * HOUR, -9600 * HOUR] {
        let mut host = Host::new("", OWN_TIME);
        host.state().date_ahead = Some(date_ahead);
        for text in ["none 0 without a time\n", "4000000000 1 rejected\n", "none 2 without a time\n"] {
            let written = host.world.true_time();
            host.append(&format!("{}.log", host.state().stored.len()), text);
            host.run(20).await;

            let line = host.state().stored.last().unwrap().clone();
            assert!((0..20 * SECOND).contains(&(line.timestamp - written)), "{date_ahead} {line:?}");
        }
        host.has_stored(".log", 0..3);
    }
}

#[tokio::test(start_paused = true)]
async fn times_that_no_offset_explains_become_the_current_time_in_a_stream_of_their_own() {
    let mut host = Host::new("", OWN_TIME);
    host.append("a.log", "1000 0 old\n1699990000 7 fine\n");
    host.append("b.log", "1699990000 8 fine\n4000000000 1 new\n");
    host.run(10).await;

    host.has_stored("timestamp_replaced", 0..2);
    host.has_stored("job=\"app\"}", 7..9);
    assert!(host.state().stored.iter().all(|line| line.text.contains("fine") == line.metadata.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_server_without_metadata_or_room_for_a_label_gets_old_lines_too() {
    let mut host = Host::new("", OWN_TIME);
    host.state().rule = Some(|line, _| match line.stream.contains("replaced") {
        true => Some((400, "has 3 label names; limit 2")),
        false => line.metadata.first().map(|_| (400, "includes structured metadata, but")),
    });
    host.append("a.log", "1000 0 old\n");
    host.run(10).await;

    host.has_stored("a.log", 0..1);
}

#[tokio::test(start_paused = true)]
async fn lines_wait_for_a_correct_clock_if_the_server_does_not_tell_its_time() {
    for ahead in [HOUR, -9600 * HOUR] {
        let mut host = Host::new("", "");
        *host.state() = State { ahead, hides_time: true, ..State::default() };
        host.write("a.log", 0..5);
        host.run(20).await;
        host.state().ahead = 0;
        host.run(20).await;

        host.has_stored("a.log", 0..5);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_event_does_not_wait_for_a_clock_that_was_stepped_back() {
    let mut host = Host::new("", "pipeline_stages: [{multiline: {firstline: '^1', max_wait_time: 5s}}]");
    host.write("a.log", 0..1);
    host.run(2).await;
    host.state().ahead = -HOUR;
    host.run(10).await;

    host.has_stored("a.log", 0..1);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_file_stops_only_itself_and_arrives_in_order_later() {
    let by_file = "pipeline_stages: [{tenant: {label: filename}}]";
    let rules: [(&str, Rule); 5] = [
        ("", |line, _| line.stream.contains("a.log").then_some((429, "per stream rate limit exceeded"))),
        ("", |line, _| line.stream.contains("a.log").then_some((400, "you may write only streams"))),
        ("", |_, all| all.iter().any(|line| line.stream.contains("a.log")).then_some((403, "no"))),
        ("", |_, all| all.iter().any(|line| line.stream.contains("a.log")).then_some((500, "no"))),
        (by_file, |line, _| line.stream.contains("a.log").then_some((429, "ingestion rate limit exceeded"))),
    ];
    for (job, rule) in rules {
        let mut host = Host::new("batchsize: 20000", job);
        host.state().rule = Some(rule);
        host.write("a.log", 0..5000);
        host.run(2).await;
        for number in 0..10 {
            host.write("b.log", number..number + 1);
            host.run(2).await;
        }
        host.has_stored("b.log", 0..10);
        assert!(host.metric("promtail_read_lines_total", &[("path", &host.path("a.log"))]) < 3000.0);

        host.stop().await;
        host.run(5).await;
        host.state().rule = None;
        host.run(20).await;
        host.has_stored("a.log", 0..5000);
        host.has_stored("b.log", 0..10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_exceeds_the_burst_of_a_rate_limit_is_sent_in_parts() {
    let rules: [Rule; 2] = [
        |_, all| (all.len() > 20).then_some((429, "per stream rate limit exceeded")),
        |_, all| (all.len() > 20).then_some((429, "ingestion rate limit exceeded")),
    ];
    for rule in rules {
        let mut host = Host::new("", "");
        host.state().rule = Some(rule);
        host.write("a.log", 0..200);
        host.run(60).await;

        host.has_stored("a.log", 0..200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_stage_delays_only_the_file_that_it_matches() {
    let stage = r#"pipeline_stages: [{match: {selector: '{filename=~".*a.log"}', stages: [{limit: {rate: 1, burst: 1}}]}}]"#;
    let mut host = Host::new("", stage);
    for round in 0..2 {
        host.write("a.log", round * 100..(round + 1) * 100);
        host.write("b.log", round..round + 1);
        host.run(5).await;
    }

    host.has_stored("a.log", 0..100);
    host.has_stored("b.log", 0..2);
}

#[tokio::test(start_paused = true)]
async fn a_saved_batch_follows_a_corrected_host_name_and_tenant() {
    let mut host = Host::new("tenant_id: wrong, external_labels: {host: wrong}", "");
    host.state().rule =
        Some(|line, _| (line.tenant == "wrong" || line.stream.contains("wrong")).then_some((403, "no")));
    host.write("a.log", 0..5);
    host.run(5).await;
    host.stop().await;

    host.configure("tenant_id: right, external_labels: {host: right}", "app", "");
    host.write("a.log", 5..10);
    host.run(10).await;
    host.has_stored("host=\"right\"", 0..10);
}

#[tokio::test(start_paused = true)]
async fn files_that_are_deleted_in_an_outage_free_their_space_and_survive_a_restart_with_another_client() {
    let mut host = Host::new("", "");
    host.rotate_in_an_outage().await;
    assert_eq!(host.deleted_but_open(), 0);
    host.stop().await;

    host.state().is_down = false;
    host.configure("name: other", "app", "");
    host.run(20).await;
    host.has_stored("a.log", 0..12_000);
}

#[tokio::test(start_paused = true)]
async fn deleted_lines_beyond_the_buffer_are_counted_exactly() {
    let mut host = Host::new("max_buffer_size: 100KB", "");
    host.rotate_in_an_outage().await;
    assert_eq!(host.deleted_but_open(), 1);
    host.state().is_down = false;
    host.run(20).await;

    let labels = [("path", &*host.path("a.log")), ("reason", "buffer_full")];
    let lost = host.metric("grapevine_agent_file_losses_total", &labels) as usize;
    assert!(lost > 0);
    assert_eq!(host.state().stored.len() + lost, 12_000);
}

#[tokio::test(start_paused = true)]
async fn reloads_in_an_outage_neither_lose_nor_repeat_a_line() {
    let joins = "pipeline_stages: [{multiline: {firstline: '^1'}}]";
    let mut host = Host::new("", joins);
    host.state().is_down = true;
    let changes = [("", "app", joins), ("", "app", ""), ("", "new", joins), ("name: new", "new", "")];
    for (round, (client, name, job)) in (0..).zip(changes) {
        host.write("a.log", round * 2000..(round + 1) * 2000);
        host.run(2).await;
        host.configure(client, name, job);
        assert_eq!(host.reload().await.unwrap(), "reloaded the configuration");
    }

    host.state().is_down = false;
    host.run(20).await;
    host.has_stored("a.log", 0..8000);
    assert!(host.state().stored.last().unwrap().stream.contains("job=\"new\""));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_change_keeps_the_whole_previous_configuration() {
    let mut host = Host::new("", "");
    for (job, cause) in
        [("pipeline_stages: [{nothing: {}}]", "unknown stage"), ("encoding: none", "unknown encoding")]
    {
        host.run(1).await;
        host.configure("external_labels: {new: new}", "new", job);

        let error = host.reload().await.unwrap_err();
        assert!(error.contains("keeping the previous one") && error.contains(cause), "{error}");
    }

    host.write("a.log", 0..5);
    host.run(5).await;
    host.has_stored("job=\"app\"}", 0..5);
    assert_eq!(host.metric("promtail_config_reload_fail_total", &[]), 2.0);
}

#[tokio::test(start_paused = true)]
async fn journal_files_that_are_deleted_in_an_outage_are_saved_or_counted() {
    for (buffer, loses) in [("1GB", false), ("1KB", true)] {
        let mut host = Host::new(&format!("batchsize: 4, max_buffer_size: {buffer}"), "");
        let source = format!("{{path: {}, max_age: 999999h, labels: {{job: a}}}}", host.path(""));
        fs::create_dir(host.path("agent.yml.d")).unwrap();
        host.append("agent.yml.d/a.yml", &format!("scrape_configs: [{{job_name: a, journal: {source}}}]"));

        host.state().is_down = true;
        for (number, places) in journal::sequence(1, 1..=150).chunks(10).enumerate() {
            let name = format!("{number}.journal");
            journal::write(host.dir.path(), &name, places);
            host.run(6).await;
            fs::remove_file(host.path(&name)).unwrap();
        }
        host.run(6).await;
        assert_eq!(host.deleted_but_open(), if loses { 8 } else { 0 });
        let lost = host
            .metric("grapevine_agent_file_losses_total", &[("path", "journal"), ("reason", "buffer_full")]);

        host.stop().await;
        host.state().is_down = false;
        host.run(20).await;
        assert_eq!((host.state().stored.len() + lost as usize, lost > 0.0), (150, loses));
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_new_url_keeps_its_lines_although_another_client_is_added() {
    let mut host = Host::new("", "");
    host.state().is_down = true;
    host.write("a.log", 0..5);
    host.run(5).await;

    let clients = "name: archive, tenant_id: other, url: 'http://archive'}, {url: 'http://server:3100'";
    let text = fs::read_to_string(host.path("agent.yml")).unwrap().replace("url: 'http://server'", clients);
    fs::write(host.path("agent.yml"), text).unwrap();
    host.reload().await.unwrap();
    host.state().is_down = false;
    host.run(5).await;

    host.has_stored("a.log", 0..5);
    assert!(host.state().stored.iter().all(|line| line.tenant.is_empty()));
}
