//! `grapevine demo`: starts a local node and loads this host's logs into it.
//!
//! The node runs with default settings. The demo reads logs with the agent's readers, pushes them over HTTP, flushes to
//! packs and runs three example queries. It then keeps ingesting new logs and suggests commands to try. A second
//! node has an example incident.

mod example;
pub(crate) mod feed;
mod host_journal;
mod incident;
mod log_files;
pub(crate) mod made_up;
pub(crate) mod place;
pub(crate) mod show;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::config::Config;
use grapevine_base::config::sections::server::listen_address;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::example::Example;
use self::feed::{Enough, Fed, Outlet, Record};
use self::host_journal::HostJournal;
use self::log_files::LogFile;
use self::made_up::MadeUp;
use self::show::{Questions, megabytes};
use super::serve::{serve, unoptimized_notice, wait_for_stop};
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::{counted, print};

/// If the journal has fewer lines than this, files are read as well.
const LINES_ENOUGH: usize = 1000;
/// How often the journal and the files are polled for new lines.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// How often sample lines are generated.
const MAKE_UP_EVERY: Duration = Duration::from_millis(500);
/// The seed of the sample lines, so that they are the same on every host.
const SEED: u64 = 0x6772_6170;

/// Arguments of `grapevine demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Data directory, reused on the next run [default: grapevine/demo in the user's cache directory].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address and port of the HTTP API [default: 127.0.0.1:3100, or the next free port].
    #[arg(long, value_name = "ADDR:PORT", value_parser = address)]
    http_listen: Option<SocketAddr>,
    /// Ingest the text files in this directory instead of the systemd journal or /var/log.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Exit after running the three example queries.
    #[arg(long)]
    once: bool,
}

fn address(text: &str) -> Result<SocketAddr, String> {
    listen_address(text)
        .ok_or_else(|| "expected a port, or an address and port such as 127.0.0.1:3100".to_owned())
}

/// Runs the demo until SIGINT or SIGTERM, or with `--once` until its queries are done.
pub(crate) async fn run(args: DemoArgs) -> Result<Exit> {
    if let Some(folder) = args.logs.as_ref().filter(|folder| !folder.is_dir()) {
        let message = format!("--logs: `{}` is not a directory", folder.display());
        return Err(ExitError { exit: Exit::Usage, message }.into());
    }

    let data_dir: PathBuf = match &args.data_dir {
        Some(dir) => dir.clone(),
        None => place::data_dir(|name| std::env::var_os(name))?,
    };
    let config: Config = config(&data_dir, args.http_listen.unwrap_or_else(place::address))?;
    super::serve::start_log(&config.log)?;

    let mut nodes: Nodes = Nodes::default();
    let shown: Result<()> = tokio::select! {
        shown = Box::pin(show_all(&args, config, &mut nodes)) => shown,
        () = wait_for_stop() => Ok(()),
    };

    nodes.stop().await?;
    shown.map(|()| Exit::Done)
}

/// The nodes that run in this process. Each one stops when its sender is dropped.
#[derive(Debug, Default)]
struct Nodes {
    running: Vec<(oneshot::Sender<()>, JoinHandle<Result<()>>)>,
}

impl Nodes {
    /// Starts a node and returns its address. If that fails, [`Nodes::stop`] returns the reason.
    async fn start(&mut self, config: Config) -> Result<SocketAddr> {
        let (stop, stopped) = oneshot::channel::<()>();
        let (ready, listening) = oneshot::channel();

        self.running.push((stop, tokio::spawn(serve(config, async { drop(stopped.await) }, ready))));
        listening.await.context("the node stopped while it was starting")
    }

    /// Stops the last node first, because the first one's lock also protects the directory of the example.
    async fn stop(self) -> Result<()> {
        let mut result: Result<()> = Ok(());

        for (stop, serving) in self.running.into_iter().rev() {
            drop(stop);
            result = serving.await.context("the node failed").flatten().and(result);
        }
        result
    }
}

/// The default configuration, except for the data directory, the address, the log level, and no limit on the query
/// range.
fn config(data_dir: &Path, address: SocketAddr) -> Result<Config> {
    let flags = [
        ("data_dir", data_dir.display().to_string()),
        ("http_listen", address.to_string()),
        // The agent warns about every log that it may not read, which is normal without root.
        ("log.level", "warn,grapevine_agent=error".to_owned()),
        ("limits.max_query_length", "0".to_owned()),
    ];
    let flags = flags.map(|(key, value)| (key.to_owned(), value));
    Config::load("", [], flags).context("failed to configure the node")
}

async fn show_all(args: &DemoArgs, config: Config, nodes: &mut Nodes) -> Result<()> {
    let data_dir: PathBuf = config.server.data_dir.clone();
    let address: SocketAddr = nodes.start(config).await?;
    let client = Client::new(&ClientArgs { addr: format!("http://{address}"), ..ClientArgs::default() })?;

    let example = if args.once { None } else { Some(start_example(args, &data_dir, nodes).await?) };
    if let Some((example_address, _)) = &example {
        print(format_args!(
            "To investigate an example incident, open http://{example_address}\n\
             That is a separate node with sample logs of two hosts. It has none of your logs, and is reset at each \
             start.\n\n"
        ))?;
    }

    print(format_args!("Started a demo node at http://{address}\n"))?;
    if args.http_listen.is_none() && !place::is_usual(address) {
        print("(Loki's default port, 3100, is in use.)\n")?;
    }
    if let Some(notice) = unoptimized_notice() {
        print(format_args!("Note: {notice}.\n"))?;
    }

    let (fed, sources) = feed_all(&client, args.logs.clone()).await?;
    let questions = Questions::new(&fed);
    questions.ask(&client).await?;

    let Some((example_address, example)) = example else { return Ok(()) };
    try_next(address, &data_dir.join("packs"), &questions, example_address)?;

    tokio::try_join!(sources.follow(&client), example.follow()).map(drop)
}

async fn start_example(args: &DemoArgs, demo_dir: &Path, nodes: &mut Nodes) -> Result<(SocketAddr, Example)> {
    let wanted: SocketAddr =
        args.http_listen.map_or_else(place::address, |given| SocketAddr::new(given.ip(), 0));
    let address: SocketAddr = nodes.start(config(&example::fresh_data_dir(demo_dir)?, wanted)?).await?;

    Ok((address, Example::load(address).await?))
}

/// The sources that were read and will be tailed.
#[derive(Debug)]
struct Sources {
    logs: Logs,
    made_up: Option<MadeUp>,
}

/// This host's logs.
#[derive(Debug)]
struct Logs {
    journal: Option<HostJournal>,
    files: Vec<LogFile>,
}

async fn feed_all(client: &Client, logs: Option<PathBuf>) -> Result<(Fed, Sources)> {
    let began = Instant::now();
    let mut fed = Fed::default();
    let host = host();
    let (mut outlet, records) = feed::channel();
    let reading = tokio::task::spawn_blocking({
        let host = host.clone();
        move || (read(logs.as_deref(), &host, &mut outlet), outlet.limit_notice())
    });
    feed::pump(client, records, &mut fed).await?;
    let (logs, limit_notice) = reading.await.context("failed to read this host's logs")?;
    let mut sources = Sources { logs, made_up: None };
    if fed.lines == 0 {
        print("Found no readable logs; generating sample logs instead.\n")?;
        let mut made_up = MadeUp::new(SystemClock.now(), &host, SEED);
        let (mut outlet, records) = feed::channel();
        let making = async {
            let made = made_up.run_to(SystemClock.now(), &mut outlet).await;
            drop(outlet);
            made
        };
        let (pumped, _) = tokio::join!(feed::pump(client, records, &mut fed), making);
        pumped?;
        sources.made_up = Some(made_up);
    }
    client.post("/flush", "text/plain", Vec::new()).await?;
    let (oldest, newest) = fed.span.unwrap_or_default();
    print(format_args!(
        "Ingested {} ({}) in {}, from {} to {}. This took {:.1} s, including the flush to disk.\n",
        counted(fed.lines, "line"),
        megabytes(fed.bytes as u64),
        counted(fed.streams.len(), "stream"),
        day(oldest),
        day(newest),
        began.elapsed().as_secs_f64(),
    ))?;
    limit_notice.map_or(Ok(()), print)?;
    Ok((fed, sources))
}

/// Reads the journal, and also files if it has few lines. A directory given with `--logs` is the only source.
fn read(logs: Option<&Path>, host: &str, outlet: &mut Outlet) -> Logs {
    // A closed standard output is detected by a later write.
    let say = |text: String| drop(print(text));
    if let Some(folder) = logs {
        say(format!("Reading the text files in {} …\n", folder.display()));
        return Logs { journal: None, files: log_files::read(folder, host, outlet) };
    }
    say("Reading this host's logs …\n".to_owned());
    let journal = HostJournal::read(outlet);
    let journal = (outlet.lines() > 0).then_some(journal);
    let few = outlet.lines() < LINES_ENOUGH;
    let files = if few { log_files::read(Path::new("/var/log"), host, outlet) } else { Vec::new() };
    Logs { journal, files }
}

impl Logs {
    /// Tails the logs until the receiver is gone.
    async fn follow(mut self, mut outlet: Outlet) -> Result<()> {
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let poll = tokio::task::spawn_blocking(move || self.poll(&mut outlet).map(|()| (self, outlet)));
            match poll.await.context("failed to tail this host's logs")? {
                Ok(returned) => (self, outlet) = returned,
                Err(Enough) => return Ok(()),
            }
        }
    }

    fn poll(&mut self, outlet: &mut Outlet) -> Result<(), Enough> {
        if let Some(journal) = &mut self.journal {
            journal.poll(outlet)?;
        }
        self.files.iter_mut().try_for_each(|file| file.poll(outlet))
    }
}

impl Sources {
    /// Ingests new logs for as long as the future is polled.
    async fn follow(self, client: &Client) -> Result<()> {
        let (outlet, records) = feed::endless_channel();
        tokio::try_join!(self.logs.follow(outlet), pump(client, records), make_up(client, self.made_up))?;
        std::future::pending().await
    }
}

async fn pump(client: &Client, records: mpsc::Receiver<Record>) -> Result<()> {
    feed::pump(client, records, &mut Fed::default()).await
}

async fn make_up(client: &Client, made_up: Option<MadeUp>) -> Result<()> {
    let Some(mut made_up) = made_up else { return Ok(()) };
    let (mut outlet, records) = feed::endless_channel();
    let making = async {
        let mut interval = tokio::time::interval(MAKE_UP_EVERY);
        loop {
            interval.tick().await;
            if made_up.run_to(SystemClock.now(), &mut outlet).await == Err(Enough) {
                return;
            }
        }
    };
    tokio::select! {
        fed = pump(client, records) => fed,
        () = making => Ok(()),
    }
}

fn host() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "localhost".to_owned() } else { name }
}

fn day(ns: i64) -> String {
    crate::cli::output::show_time(ns).chars().take(16).collect::<String>().replace('T', " ")
}

/// Prints commands to try next. They use this executable's path, since it may not be in `PATH`.
fn try_next(address: SocketAddr, packs: &Path, questions: &Questions, example: SocketAddr) -> Result<()> {
    let program = program();
    let addr = if place::is_usual(address) { String::new() } else { format!(" --addr http://{address}") };
    let (grep, needle, packs) = (questions.grep(), &questions.needle, packs.display());
    let since = questions.since(SystemClock.now());
    let ui_path = questions.ui_path(SystemClock.now());
    print(format_args!(
        "
The node keeps running and ingesting these logs until you press Ctrl-C. Try this in another terminal:
  {program} query{addr} --since {since} {needle}
  {program} query{addr} --since {since} 'level>=warn -timeout'
  {program} tail{addr} 'level>=error'
  {program} labels{addr} --since {since} service_name
  {program} help search
  curl -sG http://{address}/loki/api/v1/query_range -d since={since} --data-urlencode 'query={grep}'
  find {packs} -name '*.gz' -exec zgrep -h {needle} {{}} +
Open the web UI at http://{address}{ui_path}
In Grafana, add a Loki data source with the URL http://{address}
The example incident is at http://{example}
"
    ))
}

fn program() -> String {
    let here = std::env::current_dir().unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_else(|_| "grapevine".into());
    match program.strip_prefix(&here) {
        // The shell would look up a bare name in `PATH`.
        Ok(below) => format!("./{}", below.display()),
        Err(_) => program.display().to_string(),
    }
}
