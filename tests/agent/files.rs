//! Tests that the agent delivers each line of its files once, whatever happens to the agent or the node.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::Random;
use crate::harness::client::{Client, forward};
use crate::harness::cluster::printed;
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::tools::tool;
use crate::harness::until;
use crate::ingest::file_import::entries;

const LINES: &str = r#"sum(count_over_time({job="app"}[1h]))"#;

/// Starts an agent that reads the files of a directory.
fn start(dir: &Path, node: &Client) -> Child {
    let jobs = format!(
        "- job_name: app\n  static_configs:\n  - labels: {{job: app, __path__: '{dir}/*.log'}}\n\
         - job_name: traces\n  static_configs:\n  - labels: {{job: traces, __path__: '{dir}/*.trace'}}\n  \
         pipeline_stages: [{{multiline: {{firstline: ^error, max_wait_time: 1s}}}}]\n",
        dir = dir.display(),
    );
    start_with(dir, node, &jobs)
}

fn start_with(dir: &Path, node: &Client, jobs: &str) -> Child {
    spawn(Command::new(GRAPEVINE), dir, node, jobs)
}

/// A job named `app` that reads a pattern under the directory.
fn job(dir: &Path, pattern: &str) -> String {
    format!(
        "- job_name: app\n  static_configs:\n  - labels: {{job: app, __path__: '{}/{pattern}'}}\n",
        dir.display()
    )
}

/// Writes the configuration, appends the agent's arguments to `command`, and runs it.
fn spawn(mut command: Command, dir: &Path, node: &Client, jobs: &str) -> Child {
    let config = dir.join("promtail.yml");
    let text = format!(
        "server: {{disable: true}}\npositions: {{filename: {dir}/positions.yaml}}\nclients:\n- url: \
         {url}/loki/api/v1/push\n  batchwait: 100ms\n  backoff_config: {{max_period: 200ms}}\nscrape_configs:\n{jobs}",
        dir = dir.display(),
        url = node.url(),
    );
    fs::write(&config, text).unwrap();
    command.arg("agent").arg(format!("-config.file={}", config.display()));
    command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

fn append(dir: &Path, name: &str, lines: std::ops::Range<u32>) {
    let text: String = lines.map(|n| format!("line {n}\n")).collect();
    let mut file = OpenOptions::new().create(true).append(true).open(dir.join(name)).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

/// Waits until `expected` lines have arrived. More lines would be duplicates.
#[track_caller]
fn arrive(node: &Client, expected: u32) {
    let count = || {
        let answer = node.ask("/loki/api/v1/query", &[("query", LINES)]);
        let answer: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
        let count = answer["data"]["result"][0]["value"][1].as_str().unwrap_or("0").parse::<u32>();
        count.unwrap()
    };
    until(&format!("{expected} lines"), || {
        let count = count();
        assert!(count <= expected, "{count} lines of {expected}");
        (count == expected).then_some(())
    });
}

fn signal(agent: &Child, name: &str) {
    let sent = Command::new("kill").args([name, &agent.id().to_string()]).status().unwrap();
    assert!(sent.success());
}

fn stop(agent: &mut Child) {
    signal(agent, "-TERM");
    assert!(agent.wait().unwrap().success());
}

#[test]
fn logrotate_costs_no_line_whether_the_agent_runs_stands_still_or_is_down() {
    let Some(logrotate) = tool("debian/usr/sbin/logrotate") else { return };
    let (data, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (dir, node) = (logs.path(), Serve::on(data.path()).start());
    let ways = [
        ("a.log", "create"),
        ("b.log", "copytruncate\ncompress"),
        ("c.log", "nocreate\ncompress\ndelaycompress"),
    ];
    let config = ways.map(|(name, way)| format!("{}/{name} {{\nrotate 99\n{way}\n}}\n", dir.display()));
    fs::write(dir.join("logrotate.conf"), config.concat()).unwrap();
    let mut written = 0;
    let mut write = |rotations| {
        for round in 0..=rotations {
            if round > 0 {
                printed(
                    &Command::new(&logrotate)
                        .args(["--force", "--state=state", "logrotate.conf"])
                        .current_dir(dir)
                        .output()
                        .unwrap(),
                );
            }
            for (name, _) in ways {
                append(dir, name, written..written + 200);
                written += 200;
            }
        }
        written
    };
    let mut agent = start(dir, &node);
    [0, 1, 5].into_iter().for_each(|rotations| arrive(&node, write(rotations)));
    signal(&agent, "-STOP");
    let all = write(3);
    signal(&agent, "-CONT");
    arrive(&node, all);
    stop(&mut agent);
    let all = write(3);
    let mut agent = start(dir, &node);
    arrive(&node, all);
    stop(&mut agent);
    let found = node.lines(&forward(r#"{job="app"}"#, node.now_ns() - HOUR, node.now_ns())).all();
    let distinct: BTreeSet<&String> = found.iter().map(|(_, text)| text).collect();
    assert_eq!([found.len(), distinct.len()], [all as usize; 2]);
}

/// Waits until the agent has read or skipped every file in these directories, and has written its positions.
fn account_for_all_files(dir: &Path, folders: &[&str]) {
    until("a position for every file", || {
        let positions = fs::read_to_string(dir.join("positions.yaml")).ok()?;
        let entries = folders.iter().flat_map(|folder| fs::read_dir(dir.join(folder)).unwrap());
        let mut files = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
        files.all(|path| positions.contains(&format!("{path:?}"))).then_some(())
    });
}

#[test]
fn copies_by_logrotate_and_rsync_cause_no_duplicates() {
    let Some(logrotate) = tool("debian/usr/sbin/logrotate") else { return };
    let (data, place) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (dir, node) = (place.path(), Serve::on(data.path()).start());
    fs::create_dir_all(dir.join("logs/old")).unwrap();
    let ways = [
        ("logs/a.log", "copy"),
        ("logs/b.log", "copy\ncompress"),
        ("logs/c.log", "create\nolddir old\ncompress"),
        ("logs/d.log", "copytruncate\nolddir old\ncompress\ndelaycompress"),
    ];
    let config = ways.map(|(name, way)| format!("{}/{name} {{\nrotate 99\n{way}\n}}\n", dir.display()));
    fs::write(dir.join("logrotate.conf"), config.concat()).unwrap();
    let run = |program: &Path, arguments: &[&str]| {
        printed(&Command::new(program).args(arguments).current_dir(dir).output().unwrap());
    };
    let mut written = 0;
    let mut write = |rotates: bool| {
        if rotates {
            run(&logrotate, &["--force", "--state=state", "logrotate.conf"]);
        }
        for (name, count) in ways.iter().map(|(name, _)| (*name, 200)).chain([("remote.log", 3)]) {
            append(dir, name, written..written + count);
            written += count;
        }
        run(Path::new("rsync"), &["remote.log", "logs/e.log"]);
        written
    };
    let jobs = job(dir, "logs/**/*");
    let mut agent = start_with(dir, &node, &jobs);
    [false, true, true].into_iter().for_each(|rotates| arrive(&node, write(rotates)));
    stop(&mut agent);
    write(true);
    let all = write(true);
    let mut agent = start_with(dir, &node, &jobs);
    arrive(&node, all);
    account_for_all_files(dir, &["logs", "logs/old"]);
    arrive(&node, write(false));
    stop(&mut agent);
    assert_eq!(node.metric("loki_distributor_lines_received_total"), f64::from(written));
}

fn shell(dir: &Path, script: &str) {
    printed(&Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap());
}

#[test]
fn edits_cause_no_duplicates_and_each_run_of_a_job_is_read() {
    let (data, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (dir, node) = (logs.path(), Serve::on(data.path()).start());
    let edits = [
        "tail -n 50 $f > next; mv next $f",
        "tail -c 900 $f > next; cat next > $f",
        "sed -i '$d' $f",
        "sed -i.bak 's/step 7 /a step /' $f",
        "grep -v '0 of' $f > next; cat next > $f",
        "touch $f",
        "cp $f next; rsync -I next $f",
    ];
    let write = |round: u32, edits_first: bool| {
        for (number, edit) in edits.iter().enumerate() {
            let edit = if edits_first { edit } else { "true" };
            let lines = format!("seq -f \"$(date '+%F %T') step %g of round {round}\" 60");
            shell(dir, &format!("f={number}.log; {edit}; {lines} >> $f"));
        }
    };
    let run_job = |result: &str| {
        shell(dir, &format!("{{ seq 1000 1299; echo {result}; seq 2000 2299; }} > next; cat next > job.log"));
    };
    let round = 60 * edits.len() as u32 + 601;

    write(1, false);
    run_job("good");
    let mut agent = start(dir, &node);
    arrive(&node, round);

    write(2, true);
    run_job("fail");
    arrive(&node, 2 * round);
    stop(&mut agent);

    write(3, true);
    run_job("fail");
    let mut agent = start(dir, &node);
    arrive(&node, 3 * round);

    shell(dir, "touch job.log; cp job.log next; rsync -t --inplace next job.log");
    write(4, false);
    arrive(&node, 4 * round - 601);
    stop(&mut agent);
    assert_eq!(node.metric("loki_distributor_lines_received_total"), f64::from(4 * round - 601));
}

#[test]
fn only_the_changed_line_of_a_log_without_dates_is_sent_after_sed() {
    let (data, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (dir, node) = (logs.path(), Serve::on(data.path()).start());
    shell(dir, "seq -f 'user %g has password=x' 100 > a.log");
    let mut agent = start(dir, &node);
    arrive(&node, 100);

    shell(dir, "sed -i '40s/=x/=***/' a.log; echo later >> a.log");
    arrive(&node, 102);
    stop(&mut agent);

    shell(dir, "sed -i '60s/=x/=***/' a.log; echo last >> a.log");
    let mut agent = start(dir, &node);
    arrive(&node, 104);
    stop(&mut agent);
    assert_eq!(node.metric("loki_distributor_lines_received_total"), 104.0);
}

#[test]
fn an_olddir_that_no_pattern_matches_is_read_after_a_stop() {
    let Some(logrotate) = tool("debian/usr/sbin/logrotate") else { return };
    let (data, place) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (dir, node) = (place.path(), Serve::on(data.path()).start());
    shell(dir, "mkdir -p logs/shop/old logs/archive");
    let ways = [
        ("logs/shop/a.log", "create\nolddir old"),
        ("logs/shop/b.log", "create\nolddir ../archive\ncompress"),
        ("logs/shop/c.log", "copytruncate\nolddir ..\ncompress\ndelaycompress"),
    ];
    let config = ways.map(|(name, way)| format!("{}/{name} {{\nrotate 99\n{way}\n}}\n", dir.display()));
    fs::write(dir.join("logrotate.conf"), config.concat()).unwrap();

    let mut written = 0;
    let mut write = |rotations| {
        for round in 0..=rotations {
            if round > 0 {
                shell(dir, &format!("{} --force --state=state logrotate.conf", logrotate.display()));
            }
            for (name, _) in ways {
                append(dir, name, written..written + 200);
                written += 200;
            }
        }
        written
    };

    for rotations in [0, 2, 1] {
        let all = write(rotations);
        let mut agent = start_with(dir, &node, &job(dir, "logs/**/*.log"));
        arrive(&node, all);
        stop(&mut agent);
    }
    assert_eq!(node.metric("loki_distributor_lines_received_total"), f64::from(written));
}

#[test]
fn more_files_than_the_hard_descriptor_limit_are_read() {
    let (data, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (dir, node) = (logs.path(), Serve::on(data.path()).start());
    let write =
        |first: u32| (0..300).for_each(|n| append(dir, &format!("task{n}.log"), first + n..first + n + 1));
    write(0);
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -n 64 && exec \"$0\" \"$@\"", GRAPEVINE]);
    let mut agent = spawn(shell, dir, &node, &job(dir, "*.log"));
    arrive(&node, 300);
    write(300);
    arrive(&node, 600);
    stop(&mut agent);
}

#[test]
fn equal_lines_of_one_second_are_all_stored_across_restarts_and_crashes() {
    let (data, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (dir, node) = (logs.path(), Serve::on(data.path()).start());
    let stages =
        "  pipeline_stages: [regex: {expression: '^(?P<t>\\d+)'}, timestamp: {source: t, format: Unix}]\n";
    let (jobs, line) =
        (job(dir, "*.log") + stages, format!("{} denied\n", node.now_ns() / 1_000_000_000 - 60));
    let mut file = fs::File::create(dir.join("a.log")).unwrap();
    for round in 1..=4 {
        file.write_all(line.repeat(5).as_bytes()).unwrap();
        let mut agent = start_with(dir, &node, &jobs);
        arrive(&node, 5 * round);
        if round % 2 == 0 {
            agent.kill().unwrap();
            agent.wait().unwrap();
        } else {
            stop(&mut agent);
        }
    }
}

#[test]
fn containers_and_pods_are_found_by_their_apis_and_read_on_after_a_restart() {
    let (data, logs, port) = (TempDir::new().unwrap(), TempDir::new().unwrap(), free_port());
    let (dir, node) = (logs.path(), Serve::on(data.path()).start());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/clients/containers.py");
    let _apis = Daemon::start(
        Command::new("python3").args([script, &port.to_string()]).arg(dir.join("container")),
        port,
    );
    let jobs = format!(
        "- job_name: docker\n  docker_sd_configs: [{{host: 'tcp://127.0.0.1:{port}'}}]\n  relabel_configs:\n  \
         - {{source_labels: [__meta_docker_container_name], regex: /web, target_label: job, replacement: app}}\n\
         - job_name: pods\n  kubernetes_sd_configs: [{{role: pod, api_server: \
         'http://127.0.0.1:{port}'}}]\n  relabel_configs:\n  \
         - {{source_labels: [__meta_kubernetes_namespace], regex: shop, target_label: job, replacement: app}}\n  \
         - {{source_labels: [__meta_kubernetes_pod_name], target_label: __path__, replacement: '{}/$1'}}\n",
        dir.display()
    );
    let first = node.now_ns() / 1_000_000_000 - 60;
    for round in 1..=2 {
        let of_container: String =
            (0..round).map(|n| format!("{} line {n}\n", first + i64::from(n))).collect();
        fs::write(dir.join("container"), of_container).unwrap();
        append(dir, "till-0", round..round + 1);
        let mut agent = start_with(dir, &node, &jobs);
        arrive(&node, 2 * round);
        stop(&mut agent);
    }
    assert_eq!(node.metric("loki_distributor_lines_received_total"), 4.0);
}

#[test]
fn lines_arrive_once_through_rotations_an_outage_and_restarts() {
    let (data, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let dir = logs.path();
    let node = Serve::on(data.path()).start();
    append(dir, "a.log", 0..100);
    let mut agent = start(dir, &node);
    arrive(&node, 100);

    append(dir, "a.log", 100..150);
    fs::rename(dir.join("a.log"), dir.join("a.log.1")).unwrap();
    append(dir, "a.log", 150..200);
    arrive(&node, 200);

    stop(&mut agent);
    append(dir, "a.log", 200..250);
    fs::rename(dir.join("a.log"), dir.join("a.log.2")).unwrap();
    append(dir, "a.log", 250..300);
    let mut agent = start(dir, &node);
    arrive(&node, 300);
    stop(&mut agent);
}

const KILLS: u64 = 40;
const HOUR: i64 = 3_600_000_000_000;

/// Writes some lines and sometimes rotates the file. Returns the total number of lines.
fn write_some(dir: &Path, written: u32, random: &mut Random) -> u32 {
    let end = written + 1 + random.below(30) as u32;
    append(dir, "a.log", written..end);
    let trace: String = (written..end).map(|n| format!("error {n}\n  at line {n}\n")).collect();
    let mut file = OpenOptions::new().create(true).append(true).open(dir.join("a.trace")).unwrap();
    file.write_all(trace.as_bytes()).unwrap();
    if random.below(4) == 0 {
        fs::rename(dir.join("a.log"), dir.join(format!("a.log.{end}"))).unwrap();
    }
    end
}

#[test]
fn no_line_is_lost_or_doubled_however_often_the_agent_is_killed() {
    let (data, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (dir, mut random, mut written) = (logs.path(), Random(0x6167_656E), 1);
    let node = Serve::on(data.path()).start();
    // The agent does not read files that were rotated before it first saw the log.
    append(dir, "a.log", 0..1);
    fs::write(dir.join("a.trace"), "error 0\n  at line 0\n").unwrap();
    let mut agent = start(dir, &node);
    arrive(&node, 1);
    stop(&mut agent);
    for _ in 0..KILLS {
        let mut agent = start(dir, &node);
        for _ in 0..random.below(8) {
            written = write_some(dir, written, &mut random);
            std::thread::park_timeout(Duration::from_millis(random.below(200)));
        }
        agent.kill().unwrap();
        agent.wait().unwrap();
        written = write_some(dir, written, &mut random);
    }
    let mut agent = start(dir, &node);
    let lines = |job: &str| {
        let all =
            node.lines(&forward(&format!("{{job={job:?}}}"), node.now_ns() - HOUR, node.now_ns())).all();
        let mut texts: Vec<String> = all.into_iter().map(|(_, text)| text).collect();
        texts.sort_unstable();
        texts
    };
    for (job, text) in [
        ("app", (|n| format!("line {n}")) as fn(u32) -> String),
        ("traces", |n| format!("error {n}\n  at line {n}")),
    ] {
        let mut expected: Vec<String> = (0..written).map(text).collect();
        expected.sort_unstable();
        until(&format!("{written} lines of {job}"), || (lines(job).len() >= expected.len()).then_some(()));
        let found = lines(job);
        let doubled: Vec<_> =
            found.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| &pair[0]).collect();
        assert!(doubled.is_empty(), "came twice: {doubled:?}");
        assert_eq!(found, expected);
    }
    stop(&mut agent);
}

#[test]
fn what_came_by_syslog_while_the_store_was_out_arrives_in_its_order() {
    const LINES: usize = 500;
    let (data, place) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (store, syslog, dir) = (free_port(), free_port(), place.path().display());
    let text = format!(
        "server: {{disable: true}}\npositions: {{filename: {dir}/positions.yaml}}\nclients:\n- url: \
         http://127.0.0.1:{store}/loki/api/v1/push\n  backoff_config: {{max_period: 200ms}}\nscrape_configs:\n\
         - job_name: syslog\n  syslog: {{listen_address: '127.0.0.1:{syslog}', labels: {{job: syslog}}}}\n",
    );
    fs::write(place.path().join("promtail.yml"), text).unwrap();
    let start = || {
        let mut command = Command::new(GRAPEVINE);
        command.arg("agent").arg(format!("-config.file={dir}/promtail.yml"));
        let agent = command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        (agent, until("an agent that listens", || TcpStream::connect(("127.0.0.1", syslog)).ok()))
    };
    let texts: Vec<String> = (0..LINES).map(|n| format!("line {n:03}")).collect();
    let (mut agent, mut sender) = start();
    let all: String = texts.iter().map(|text| format!("<13>1 - h app - - - {text}\n")).collect();
    sender.write_all(all.as_bytes()).unwrap();
    drop(sender);
    // A batch is written one second after its first line, by which time all lines have been read.
    until("lines on the disk", || {
        let folders = fs::read_dir(place.path().join("positions.yaml.unsent")).ok()?;
        let files = folders.filter_map(|folder| fs::read_dir(folder.ok()?.path()).ok()).flatten();
        (files.count() > 0).then_some(())
    });
    stop(&mut agent);
    let (mut agent, _) = start();
    agent.kill().unwrap();
    agent.wait().unwrap();

    let node = Serve::on(data.path()).set("http_listen", &format!("127.0.0.1:{store}")).start();
    let (mut agent, _) = start();
    let found = until("all lines", || {
        let query = forward(r#"{job="syslog"}"#, node.now_ns() - HOUR, node.now_ns());
        let found: Vec<String> = node.lines(&query).all().into_iter().map(|(_, text)| text).collect();
        (found.len() >= LINES).then_some(found)
    });
    assert_eq!(found, texts);
    stop(&mut agent);
}

#[test]
fn log_format_keeps_old_times_and_a_restart_loses_no_unfinished_event() {
    let data = TempDir::new().unwrap();
    let logs = TempDir::new().unwrap();
    let dir = logs.path();
    let node = Serve::on(data.path()).set("limits.max_query_length", "0s").start();
    let jobs = |wait: &str| {
        let settings = format!("location: Asia/Tokyo, service_from_path: true, max_wait_time: {wait}");
        format!("{}  pipeline_stages: [log_format: {{{settings}}}]\n", job(dir, "*.log"))
    };
    let stored = |service: &str, count: usize| {
        let selector = format!("{{service_name=\"{service}\"}}");
        until(service, || Some(entries(&node, &selector)).filter(|found| found.len() >= count))
    };

    let event = "2025-09-22 13:51:00 ERROR failed\na.LateException: due at 2019-03-01 00:00:00\n\tat A.b";
    fs::write(dir.join("shop-1.log"), format!("{event}\n").repeat(2)).unwrap();
    let untimed = "order 1234567890";
    let mut file = fs::File::create(dir.join("till.log")).unwrap();
    writeln!(file, "{untimed}").unwrap();
    file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(1_758_516_660)).unwrap();

    let mut agent = start_with(dir, &node, &jobs("1h"));
    assert_eq!(stored("shop", 1).len(), 1);
    stop(&mut agent);

    let mut agent = start_with(dir, &node, &jobs("100ms"));
    let old = |text: &str| ("2025-09-22T04:51:00Z".to_owned(), text.to_owned());
    assert_eq!(stored("shop", 2), [old(event), old(event)]);
    assert_eq!(stored("till", 1), [old(untimed)]);

    writeln!(file, "the voucher was issued on 2019-03-01 00:00:00").unwrap();
    arrive(&node, 1);
    stop(&mut agent);
}
