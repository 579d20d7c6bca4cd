//! The agent on an unattended host, with a link that the kernel throttles, a wrong clock, a hung mount and reloads.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::Write;
use std::net::{TcpStream, UdpSocket};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::process::{Child, Command};

use tempfile::TempDir;

use crate::harness::client::{Client, forward};
use crate::harness::cluster::printed;
use crate::harness::daemon::free_port;
use crate::harness::net::{HUB, Net};
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::tools::tool;
use crate::harness::{Random, until};

const MINUTE: i64 = 60_000_000_000;

/// An agent with its directory, which `DIR` stands for in its configuration.
struct Host {
    dir: TempDir,
    port: u16,
    agent: Option<Child>,
}

impl Host {
    fn new(node: &Client, client: &str, jobs: &str) -> Host {
        let host = Host { dir: TempDir::new().unwrap(), port: free_port(), agent: None };
        let config = format!(
            "server: {{http_listen_address: 127.0.0.1, http_listen_port: {}}}\npositions: {{filename: DIR/positions.yaml}}\n\
             clients: [{{url: '{}/loki/api/v1/push', batchwait: 100ms, {client}}}]\nscrape_configs: [{jobs}]",
            host.port,
            node.url()
        );

        host.write("agent.yml", &config);
        host
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text.replace("DIR", self.dir.path().to_str().unwrap())).unwrap();
    }

    /// Returns a client for the agent's endpoints.
    fn start(&mut self, variables: &[(&str, &str)]) -> Client {
        let mut command = Command::new(GRAPEVINE);
        command.args(["agent", "-server.enable-runtime-reload", "-config.file=agent.yml"]);
        self.agent = Some(command.envs(variables.iter().copied()).current_dir(&self.dir).spawn().unwrap());

        until("the agent", || TcpStream::connect(("127.0.0.1", self.port)).ok());
        Client::new(&format!("127.0.0.1:{}", self.port))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.kill().unwrap();
            agent.wait().unwrap();
        }
    }
}

fn job(name: &str, pattern: &str, stages: &str) -> String {
    let target = format!("{{labels: {{job: {name}, __path__: 'DIR/{pattern}'}}}}");

    format!("{{job_name: {name}, static_configs: [{target}], pipeline_stages: [{stages}]}}")
}

fn numbered(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("line {number}\n")).collect()
}

/// Waits until a query has exactly the lines of a text, in any order, at about the current time.
#[track_caller]
fn arrive(node: &Client, query: &str, text: &str) {
    let mut expected: Vec<&str> = text.lines().collect();
    let mut found: Vec<String> = until(query, || {
        let found = node.lines(&forward(query, node.now_ns() - 10 * MINUTE, node.now_ns() + MINUTE)).all();
        (found.len() >= expected.len()).then(|| found.into_iter().map(|(_, line)| line).collect())
    });

    expected.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, expected);
}

fn page(agent: &Client, path: &str) -> (u16, String) {
    let answer = agent.get(path);

    (answer.status, String::from_utf8_lossy(&answer.body).into_owned())
}

#[test]
fn a_backlog_that_needs_many_timeouts_crosses_a_throttled_link() {
    let net = Net::new(1);
    let data = TempDir::new().unwrap();
    let node = Serve::on(data.path())
        .within(net.hub().clone())
        .at(&format!("{HUB}:3100"))
        .set("http.without_auth", "anyone who reaches it may read and write")
        .start();
    let mut random = Random(1);
    let mut line = |_| (0..100).map(|_| format!("{:08x}", random.below(1 << 32))).collect::<String>() + "\n";
    let text: String = (0..200).map(&mut line).collect();
    let mut host = Host::new(&node, "timeout: 1s", &job("app", "*.log", ""));
    host.write("app.log", &text);

    let inside = net.node(1).enter();
    let throttle = "qdisc add dev eth0 root tbf rate 96kbit burst 4kb latency 800ms";
    printed(&Command::new("tc").args(throttle.split(' ')).output().unwrap());
    host.start(&[]);
    drop(inside);

    arrive(&node, r#"{job="app"}"#, &text);
}

#[test]
fn lines_of_a_host_with_a_wrong_clock_are_stored_at_the_current_time() {
    tool("debian").expect("libfaketime is installed by `cargo xtask tools`");
    let data = TempDir::new().unwrap();
    let node = Serve::on(data.path()).set("limits.retention_period", "30d").listing("rejected").start();

    for ahead in [3600, -400 * 86_400] {
        let jobs = [job("stamped", "plain.log", ""), job("own", "dated.log", "{log_format: {}}")].join(",");
        let mut host = Host::new(&node, &format!("external_labels: {{ahead: '{ahead}'}}"), &jobs);
        let time = jiff::Timestamp::from_second(node.now_ns() / 1_000_000_000 + ahead).unwrap();
        let dated = format!("{time} one\n{time} two\n");
        host.write("plain.log", "same\nsame\n");
        host.write("dated.log", &dated);

        host.start(&[
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
            ("FAKETIME", &format!("{ahead:+}")),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ]);

        arrive(&node, &format!(r#"{{job="stamped", ahead="{ahead}"}}"#), "same\nsame\n");
        arrive(
            &node,
            &format!(r#"{{job="own", timestamp_replaced=""}} | original_timestamp="{time}""#),
            &dated,
        );
    }
}

#[test]
fn only_the_rejected_lines_of_a_batch_count_as_dropped() {
    let data = TempDir::new().unwrap();
    let node = Serve::on(data.path()).set("limits.max_line_size", "10").listing("rejected").start();
    let mut host = Host::new(&node, "", &job("app", "*.log", ""));
    host.write("app.log", "one\nmuch too long\ntwo\n");
    let agent = host.start(&[]);

    let dropped = until("the rejection", || {
        let metrics = page(&agent, "/metrics").1;
        metrics
            .lines()
            .find(|line| line.starts_with("promtail_dropped_entries_total") && !line.ends_with(" 0"))
            .map(str::to_owned)
    });

    assert!(dropped.ends_with("} 1"), "{dropped}");
    arrive(&node, r#"{job="app"}"#, "one\ntwo\n");
}

/// A FUSE mount without a daemon, in which every call blocks.
struct HungMount(CString, #[expect(dead_code, reason = "closing it ends the blocked calls")] File);

impl HungMount {
    fn over(path: &std::path::Path) -> HungMount {
        let device = File::options().read(true).write(true).open("/dev/fuse").unwrap();
        let path = CString::new(path.to_str().unwrap()).unwrap();
        let options =
            CString::new(format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd())).unwrap();

        // SAFETY: all pointers are to strings that end in NUL and outlive the call.
        let done = unsafe {
            libc::mount(c"share".as_ptr(), path.as_ptr(), c"fuse".as_ptr(), 0, options.as_ptr().cast())
        };
        assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
        HungMount(path, device)
    }
}

impl Drop for HungMount {
    fn drop(&mut self) {
        // SAFETY: the pointer is to a string that ends in NUL.
        unsafe { libc::umount2(self.0.as_ptr(), libc::MNT_DETACH) };
    }
}

/// Gives this thread and its child processes their own mounts, so that other tests do not meet the hung one.
fn isolate_mounts() {
    // SAFETY: the call only changes this thread's namespace, and accesses no memory.
    assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNS) }, 0, "{}", std::io::Error::last_os_error());
    printed(&Command::new("mount").args(["--make-rprivate", "/"]).output().unwrap());
}

#[test]
fn a_hung_mount_is_reported_and_stops_neither_the_other_files_of_its_job_nor_a_reload() {
    let data = TempDir::new().unwrap();
    let node = Serve::on(data.path()).start();
    let mut host = Host::new(&node, "", "");
    let jobs = |stages| format!("scrape_configs: [{}]", job("app", "*/*.log", stages));
    host.write("agent.yml.d/app.yml", &jobs(""));
    host.write("share/a.log", &numbered(2..3));
    host.write("local/a.log", &numbered(0..1));
    isolate_mounts();
    let mount = HungMount::over(&host.dir.path().join("share"));

    let agent = host.start(&[]);
    arrive(&node, r#"{job="app"}"#, &numbered(0..1));
    assert!(page(&agent, "/ready").1.contains("/share` does not respond"));
    assert_eq!(agent.metric("grapevine_agent_unresponsive_mounts"), 1.0);

    host.write("agent.yml.d/app.yml", &jobs("{static_labels: {tier: gold}}"));
    assert_eq!(page(&agent, "/reload").0, 200);
    host.write("local/b.log", &numbered(1..2));
    arrive(&node, r#"{tier="gold"}"#, &numbered(1..2));

    drop(mount);
    arrive(&node, r#"{job="app"}"#, &numbered(0..3));
    assert_eq!(page(&agent, "/ready"), (200, "Ready\n".into()));
}

#[test]
fn syslog_senders_lose_nothing_and_stay_connected_through_reloads() {
    let data = TempDir::new().unwrap();
    let node = Serve::on(data.path()).start();
    let address = format!("127.0.0.1:{}", free_port());
    let mut host = Host::new(&node, "", "");
    let configure = |host: &Host, round: usize| {
        for protocol in ["tcp", "udp"] {
            let labels = format!("{{job: {protocol}, round: {round}}}");
            let syslog =
                format!("{{listen_address: '{address}', listen_protocol: {protocol}, labels: {labels}}}");
            let jobs = format!("scrape_configs: [{{job_name: {protocol}, syslog: {syslog}}}]");
            host.write(&format!("agent.yml.d/{protocol}.yml"), &jobs);
        }
    };
    configure(&host, 0);
    let agent = host.start(&[]);
    let mut tcp = TcpStream::connect(&address).unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut sent = 0;
    let mut send = || {
        let message = format!("<13>1 - host app - - - line {sent}\n");
        tcp.write_all(message.as_bytes()).unwrap();
        udp.send_to(message.as_bytes(), &address).unwrap();
        sent += 1;
    };

    for round in 1..=5 {
        configure(&host, round);
        printed(
            &Command::new("kill")
                .args(["-HUP", &host.agent.as_ref().unwrap().id().to_string()])
                .output()
                .unwrap(),
        );
        until("the reload", || {
            send();
            (agent.metric("promtail_config_reload_success_total") == round as f64).then_some(())
        });
    }
    host.write("agent.yml.d/udp.yml", "scrape_configs: [");
    let (status, error) = page(&agent, "/reload");
    send();

    assert!(status == 500 && error.contains("udp.yml"), "{status} {error}");
    arrive(&node, r#"{job="tcp"}"#, &numbered(0..sent));
    arrive(&node, r#"{job="udp"}"#, &numbered(0..sent));
    arrive(&node, &format!(r#"{{job="udp", round="5"}} |= "line {}""#, sent - 1), &numbered(sent - 1..sent));
}
