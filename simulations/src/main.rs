//! `grapevine-sim`: runs, explains and replays simulations, and searches seeds for failures.

mod canary;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Parser, Subcommand, ValueEnum};
use grapevine_base::runtime::exec::lock;
use grapevine_simulations::any_site::{self, Search, Source};
use grapevine_simulations::host::watch_panics;
use grapevine_simulations::hunt::{EXIT_BROKEN, Hunt, Verdict};
use grapevine_simulations::logs::Listener;
use grapevine_simulations::rates::{EXIT_FAILED, Rates};
use grapevine_simulations::report::Outcome;
use grapevine_simulations::scenario::format::Kind;
use grapevine_simulations::scenario::{Options, SCENARIOS, Scenario, text_of};
use grapevine_simulations::{det, host, page, run, scale};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

/// Deterministic simulator: runs real Grapevine nodes in one process and injects faults.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run a scenario once. Exits with 1 if an invariant is violated.
    Run(One),
    /// Run a scenario once and print every event.
    Explain {
        #[command(flatten)]
        one: One,
        /// Write the timeline as a self-contained HTML page.
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
    /// List the built-in scenarios, or print one as a template for your own.
    List {
        /// The scenario to print.
        scenario: Option<String>,
        /// For `any-site`: the seed whose site is printed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Run a seed twice in separate processes, and compare all events.
    Replay(One),
    /// Search a range of seeds for a failure. The first failing seed is minimized by removing faults, and the
    /// command that replays it is printed. Exits with 1 if an invariant is violated, and with 3 if the simulator fails.
    Hunt(SeedSearch),
    /// Repeat one seed, and cut the power of the first node before a different disk operation each time. Other
    /// faults are injected only on request.
    Sweep {
        #[command(flatten)]
        what: What,
        /// The random seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Cut the power at every n-th disk operation.
        #[arg(long, default_value_t = 1)]
        every: u64,
        /// Number of processes to run in parallel.
        #[arg(long, default_value_t = 2)]
        jobs: usize,
    },
    /// Measure only the ring and gossip, for large clusters.
    Scale {
        /// The cluster sizes to measure, one row each.
        #[arg(long, value_delimiter = ',', default_values_t = [3, 30, 100, 300, 1000])]
        members: Vec<usize>,
        /// The random seed, which determines the whole run.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Write the results as an SVG chart.
        #[arg(long, value_name = "FILE")]
        svg: Option<PathBuf>,
    },
}

/// A seed search.
#[derive(Debug, Args)]
struct SeedSearch {
    #[command(flatten)]
    what: What,
    /// The range of seeds; the end is exclusive.
    #[arg(long, value_name = "A..B", value_parser = seeds)]
    seeds: Range<u64>,
    /// Run each seed twice, and compare all events.
    #[arg(long)]
    twice: bool,
    /// Continue after the first failing seed, and do not minimize it.
    #[arg(long)]
    all: bool,
    /// Exit with 4 instead of 1 if no data is lost, revived or silently wrong.
    #[arg(long)]
    graded: bool,
    /// For `any-site` and site files: invariants whose violations do not fail a seed.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    expect: Vec<String>,
    /// For `any-site` and site files: also write the minimized site to a file.
    #[arg(long, value_name = "FILE", conflicts_with = "all")]
    output: Option<PathBuf>,
    /// Number of processes to run in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

/// One run.
#[derive(Debug, Args)]
struct One {
    #[command(flatten)]
    what: What,
    /// The random seed, which determines the whole run.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Faults to skip, by their numbers in the timeline.
    #[arg(long, value_delimiter = ',')]
    skip: Vec<usize>,
    /// Write all events to a file, one per line.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Print the nodes' logs with this filter, such as `info` or `grapevine=debug`.
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
}

/// What is run.
#[derive(Debug, Args)]
struct What {
    /// A built-in scenario, or the path of a file [default: lone-node, or three-nodes if --nodes is more than 1].
    scenario: Option<String>,
    /// Number of nodes, instead of the scenario's.
    #[arg(long)]
    nodes: Option<usize>,
    /// For `any-site`: a node's configuration file, which replaces the drawn settings.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Simulated minutes with faults, not including the recovery.
    #[arg(long)]
    minutes: Option<f64>,
    /// The kinds of random faults, instead of the scenario's.
    #[arg(long, value_delimiter = ',', value_enum)]
    faults: Option<Vec<Kind>>,
    /// Let each seed use its own random subset of the fault kinds.
    #[arg(long)]
    swarm: bool,
    /// Number of random faults.
    #[arg(long)]
    events: Option<usize>,
    /// Cut the power of the first node after this many disk operations, counted from its start.
    #[arg(long)]
    dies_at: Option<u64>,
    /// A bug to inject, which the run must detect.
    #[arg(long, hide = true, value_parser = canary::parse)]
    canary: Option<&'static str>,
}

impl What {
    /// `lone-node` checks invariants that a cluster does not guarantee, so it is the default only for a single node.
    fn scenario(&self) -> &str {
        let several = self.nodes.is_some_and(|nodes| nodes > 1);
        self.scenario.as_deref().unwrap_or(if several { "three-nodes" } else { "lone-node" })
    }

    /// The plans of `any-site` or of a site file, or `None` for another scenario.
    fn sites(&self) -> Result<Option<Source>> {
        let Some(source) = Source::open(self.scenario(), self.nodes, self.config.as_deref())? else {
            return Ok(None);
        };

        let has_schedule = self.minutes.is_some() || self.faults.is_some() || self.events.is_some();
        ensure!(
            !has_schedule && !self.swarm && self.dies_at.is_none(),
            "sweeps and the options for faults do not apply to sites; edit the output of `list any-site`"
        );
        if !source.ignored_settings().is_empty() {
            eprintln!("these settings are not simulated: {}", source.ignored_settings().join(", "));
        }
        Ok(Some(source))
    }

    fn arguments(&self) -> Vec<OsString> {
        let mut arguments = vec![self.scenario().to_owned()];
        let mut option = |name: &str, value: Option<String>| {
            arguments.extend(value.into_iter().flat_map(|value| [name.to_owned(), value]));
        };
        option("--nodes", self.nodes.map(|nodes| nodes.to_string()));
        option("--config", self.config.as_ref().map(|path| path.display().to_string()));
        option("--minutes", self.minutes.map(|minutes| minutes.to_string()));
        let name = |kind: &Kind| kind.to_possible_value().expect("no kind is hidden").get_name().to_owned();
        let names = |kinds: &Vec<Kind>| kinds.iter().map(name).collect::<Vec<_>>().join(",");
        option("--faults", self.faults.as_ref().map(names));
        option("--events", self.events.map(|events| events.to_string()));
        option("--dies-at", self.dies_at.map(|operations| operations.to_string()));
        option("--canary", self.canary.map(str::to_owned));
        arguments.extend(self.swarm.then(|| "--swarm".to_owned()));
        arguments.into_iter().map(OsString::from).collect()
    }

    fn options(&self, seed: u64, skip: &[usize]) -> Result<Options> {
        let seconds = self.minutes.map(|minutes| Duration::try_from_secs_f64(minutes * 60.0));
        Ok(Options {
            seed,
            nodes: self.nodes,
            length: seconds.transpose().context("invalid --minutes")?,
            kinds: self.faults.clone(),
            swarm: self.swarm,
            events: self.events,
            skip: skip.to_vec(),
            dies_at: self.dies_at,
        })
    }

    fn hunt(&self, twice: bool, jobs: usize) -> Result<Hunt> {
        Ok(Hunt { program: std::env::current_exe()?, arguments: self.arguments(), twice, jobs })
    }
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let parse = |part: &str| {
        part.parse().map_err(|_| format!("invalid number `{part}`; write a range of seeds as 0..100"))
    };
    let (first, end) = text.split_once("..").ok_or("invalid range of seeds; write it as 0..100")?;
    let range = parse(first)?..parse(end)?;

    if range.is_empty() {
        return Err("the range has no seed; its end is exclusive".to_owned());
    }
    Ok(range)
}

fn main() -> ExitCode {
    let done = match Cli::parse().command {
        Task::Run(one) => run_and_print(&one, false).map(|(_, ended)| ended),
        Task::Explain { one, html } => explain(&one, html),
        Task::List { scenario, seed } => list(scenario.as_deref(), seed),
        Task::Replay(one) => replay(&one),
        Task::Sweep { what, seed, every, jobs } => sweep(what, seed, every, jobs),
        Task::Scale { members, seed, svg } => measure_scale(&members, seed, svg),
        Task::Hunt(options) => hunt(options),
    };
    done.unwrap_or_else(|error| {
        eprintln!("grapevine-sim: {error:#}");
        ExitCode::from(EXIT_FAILED)
    })
}

fn run_one(one: &One) -> Result<(Outcome, ExitCode)> {
    let options = one.what.options(one.seed, &one.skip)?;
    let trace = one.trace.as_deref();
    let simulate: Box<dyn FnOnce() -> Result<Outcome>> = match one.what.sites()? {
        Some(source) => {
            ensure!(
                one.skip.is_empty(),
                "--skip does not apply to sites; edit the output of `list any-site`"
            );
            Box::new(move || any_site::run(&source.plan(one.seed), one.seed, trace))
        }
        None => {
            let scenario = Scenario::load(one.what.scenario(), &options)?;
            Box::new(move || run::run(scenario, &options, trace))
        }
    };

    print_text(&format!("{}\n", headline(&one.what, one.seed, &one.skip)))?;
    let shown = one.log.as_ref().map(EnvFilter::try_new).transpose().context("invalid --log")?;
    let layer = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_timer(TimeAndHost);
    let shown = shown.map(|filter| layer.with_filter(filter));
    tracing_subscriber::registry().with(shown).with(Listener.with_filter(LevelFilter::WARN)).init();
    watch_panics();
    if let Some(name) = one.what.canary {
        injected::inject(name);
    }
    let outcome = simulate()?;
    let held = outcome.violations.is_empty();
    Ok((outcome, if held { ExitCode::SUCCESS } else { ExitCode::from(EXIT_BROKEN) }))
}

/// Starts each line of `--log` with the time of the timeline, and the host that has logged it.
struct TimeAndHost;

impl FormatTime for TimeAndHost {
    fn format_time(&self, out: &mut Writer<'_>) -> std::fmt::Result {
        write!(out, "{:11.3} s", det::elapsed().as_secs_f64())?;
        host::current().map_or(Ok(()), |host| write!(out, " host={host}"))
    }
}

/// Prints the timeline and the result of a run, optionally with the routine events.
fn run_and_print(one: &One, all_events: bool) -> Result<(Outcome, ExitCode)> {
    let (outcome, ended) = run_one(one)?;
    let events = outcome.timeline.told(&outcome.names, all_events);

    print_text(&format!("{events}{}{}\n", outcome.report, outcome.summary()))?;
    Ok((outcome, ended))
}

fn explain(one: &One, html: Option<PathBuf>) -> Result<ExitCode> {
    let (outcome, ended) = run_and_print(one, true)?;

    if let Some(path) = html {
        let about = match one.what.sites()? {
            Some(_) => any_site::ABOUT.to_owned(),
            None => Scenario::load(one.what.scenario(), &Options::default())?.about,
        };
        let page = page::draw(&outcome, &about, &headline(&one.what, one.seed, &one.skip));
        std::fs::write(&path, page).with_context(|| format!("failed to write `{}`", path.display()))?;
    }
    Ok(ended)
}

fn list(scenario: Option<&str>, seed: u64) -> Result<ExitCode> {
    if let Some(name) = scenario {
        match Source::open(name, None, None)? {
            Some(source) => print_text(&source.plan(seed).to_string())?,
            None => print_text(&text_of(name)?)?,
        }
        return Ok(ExitCode::SUCCESS);
    }

    print_text(&format!("{:34} {}\n", any_site::NAME, any_site::ABOUT))?;
    for shipped in SCENARIOS {
        let scenario = Scenario::load(shipped.name, &Options::default())?;
        print_text(&format!("{:34} {}\n", shipped.name, scenario.about))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints output whose reader, such as `head`, may stop early.
fn print_text(text: &str) -> io::Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

fn measure_scale(members: &[usize], seed: u64, svg: Option<PathBuf>) -> Result<ExitCode> {
    println!("seed {seed}, commit {}\n{}", commit(), scale::HEAD);
    let mut rows = Vec::new();
    for count in members {
        ensure!((3..=2000).contains(count), "invalid number of nodes `{count}`; it must be 3 to 2000");
        let row = scale::measure(seed, *count)?;
        println!("{row}");
        rows.push(row);
    }
    rows.sort_by_key(|row| row.members);
    if let Some(path) = svg {
        std::fs::write(&path, scale::draw(&rows))
            .with_context(|| format!("failed to write `{}`", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The first line of the output: the seed, the commit, and the command that replays the run.
fn headline(what: &What, seed: u64, skip: &[usize]) -> String {
    let mut words: Vec<String> = what.arguments().iter().map(|word| word.to_string_lossy().into()).collect();
    words.extend(["--seed".into(), seed.to_string()]);
    if !skip.is_empty() {
        words.extend(["--skip".into(), skip.iter().map(usize::to_string).collect::<Vec<_>>().join(",")]);
    }
    format!("seed {seed}, commit {}, replay with: grapevine-sim run {}", commit(), words.join(" "))
}

/// The commit that is checked out, if the source directory still exists.
fn commit() -> String {
    let described = Command::new("git")
        .args(["-C", env!("CARGO_MANIFEST_DIR"), "describe", "--always", "--dirty", "--exclude=*"])
        .output();
    let text = described.ok().filter(|output| output.status.success()).map(|output| output.stdout);
    text.map_or_else(|| "unknown".into(), |text| String::from_utf8_lossy(&text).trim().to_owned())
}

fn replay(one: &One) -> Result<ExitCode> {
    println!("{}", headline(&one.what, one.seed, &one.skip));
    let verdict = one.what.hunt(true, 1)?.judge(one.seed, &one.skip)?;
    println!("{verdict}");
    Ok(code(&verdict))
}

fn code(verdict: &Verdict) -> ExitCode {
    match verdict {
        Verdict::Held(_) => ExitCode::SUCCESS,
        Verdict::Broken(_) => ExitCode::from(EXIT_BROKEN),
        Verdict::Diverged(_) | Verdict::Failed(_) => ExitCode::from(EXIT_FAILED),
    }
}

fn sweep(mut what: What, seed: u64, every: u64, jobs: usize) -> Result<ExitCode> {
    what.events = what.events.or_else(|| what.faults.is_none().then_some(0));
    println!("{}", headline(&what, seed, &[]));
    let tell = |operation: u64, verdict: &Verdict| println!("--dies-at {operation}: {verdict}");
    let found = what.hunt(false, jobs)?.sweep(seed, every, &tell)?;
    let operations: Vec<String> = found.iter().map(|(operation, _)| operation.to_string()).collect();
    match found.first() {
        None => println!("all held"),
        Some(_) => println!("did not hold with --dies-at {}", operations.join(" ")),
    }
    Ok(found.first().map_or(ExitCode::SUCCESS, |(_, verdict)| code(verdict)))
}

fn hunt(options: SeedSearch) -> Result<ExitCode> {
    let SeedSearch { ref what, ref seeds, twice, all, jobs, .. } = options;
    println!("commit {}, seeds {}..{}, {:?}", commit(), seeds.start, seeds.end, what.arguments());
    let hunt = what.hunt(twice, jobs)?;
    if let Some(source) = what.sites()? {
        return search_sites(source, hunt, options);
    }

    ensure!(
        options.expect.is_empty() && options.output.is_none(),
        "--expect and --output apply only to sites"
    );
    let rates: Mutex<Rates> = Mutex::default();
    let found = hunt.run(seeds.clone(), all, &|seed, verdict| {
        println!("seed {seed}: {verdict}");
        lock(&rates).add(seed, verdict);
    })?;
    let rates = lock(&rates);
    print!("{rates}");

    let Some((seed, _)) = found.first() else {
        println!("all seeds held");
        return Ok(ExitCode::SUCCESS);
    };
    let numbers: Vec<String> = found.iter().map(|(seed, _)| seed.to_string()).collect();
    println!("{} seeds did not hold: {}", found.len(), numbers.join(" "));
    if !all {
        let events = Scenario::load(what.scenario(), &what.options(*seed, &[])?)?.events.len();
        println!("minimizing: removing those of the {events} faults that the failure does not need");
        println!("{}", headline(what, *seed, &hunt.shrink(*seed, events)?));
    }
    Ok(if options.graded { rates.exit_code() } else { rates.ungraded_exit_code() }.into())
}

fn search_sites(source: Source, hunt: Hunt, options: SeedSearch) -> Result<ExitCode> {
    let arguments = options.what.canary.iter().map(|bug| format!("--canary={bug}").into()).collect();
    let search =
        Search { source, hunt: Hunt { arguments, ..hunt }, expected: options.expect.into_iter().collect() };

    let (rates, failure) = search.run(options.seeds, options.all)?;
    print!("{rates}");

    let Some((seed, verdict)) = failure else {
        println!("all seeds held{}", if search.expected.is_empty() { "" } else { ", except as expected" });
        return Ok(ExitCode::SUCCESS);
    };
    println!("{}", headline(&options.what, seed, &[]));

    if !options.all
        && let Some(file) = search.shrink(seed, &verdict)?
    {
        print!("\n{file}");
        if let Some(path) = options.output {
            std::fs::write(&path, file).with_context(|| format!("failed to write `{}`", path.display()))?;
        }
    }
    Ok(if options.graded { rates.exit_code() } else { rates.ungraded_exit_code() }.into())
}
