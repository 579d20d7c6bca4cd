//! `grapevine agent status`: shows the connection, the sources, the backlog and the losses of this host's agent.

use std::path::PathBuf;

use anyhow::{Result, anyhow};
use clap::{Args, ValueEnum};
use grapevine_agent::config::Config;
use grapevine_agent::send::push::commands::{new_name, probe, trusted_cas};
use grapevine_agent::status::{Status, socket};
use grapevine_server::api::admin::ring::size;
use serde::Serialize;

use super::installation::{Installation, usage};
use super::{identity, service};
use crate::cli::exit::Exit;
use crate::cli::membership::site::show::{cell, duration};
use crate::cli::output::table::aligned;
use crate::cli::output::terminal::Destination;
use crate::cli::output::{counted, print};

/// Show the connection, the sources that are read or skipped, the backlog and the losses of this host's agent.
///
/// The command exits with code 1 if the agent is stopped or has a problem, or if its service keeps crashing.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Directory with which the host has joined, instead of the systemd service.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Format {
    /// Aligned text.
    #[default]
    Table,
    /// All details as JSON.
    Json,
}

#[derive(Debug, Default, Serialize)]
struct Overview {
    /// The name that the server has given to the host.
    host: Option<String>,
    is_running: bool,
    /// Whether the service has failed, or is restarted again and again.
    is_crashing: bool,
    connections: Vec<Connection>,
    /// The CAs that can vouch for a server, as sentences.
    trusted: Vec<String>,
    #[serde(flatten)]
    status: Status,
}

/// The result of a test of one URL.
#[derive(Debug, Serialize)]
struct Connection {
    url: String,
    error: Option<String>,
}

pub(super) async fn run(args: StatusArgs) -> Result<Exit> {
    let agent = Installation::find(args.data_dir.as_deref()).map_err(usage)?;
    if !agent.layout.config.try_exists()? {
        return Err(usage(anyhow!("this host has not joined a server; run `grapevine agent join`")).into());
    }

    let config = agent.load();
    let mut overview = ask(&agent, config.as_ref().ok()).await;
    match &config {
        Ok(config) => overview.test_connections(config).await,
        Err(error) => overview.status.problems.push(format!("{error:#}")),
    }

    print(match args.output {
        Format::Table => overview.to_text(),
        Format::Json => {
            Destination::stdout().json(&(serde_json::to_string_pretty(&overview)? + "\n")).into_owned()
        }
    })?;
    Ok(if overview.status.problems.is_empty() && overview.status.warnings.is_empty() {
        Exit::Done
    } else {
        Exit::Failed
    })
}

/// Asks the running agent, or else reads its files.
async fn ask(agent: &Installation, config: Option<&Config>) -> Overview {
    let renamed = config.and_then(|config| new_name(agent.joined_client(config).ok()?, config));
    let host = renamed.or_else(|| identity::name(&agent.layout));
    let crash = agent.is_service.then(service::crash).flatten();
    let is_crashing = crash.is_some();

    let (is_running, problem) = match socket::ask(&agent.positions(config)).await {
        Ok(Some((_, mut status))) => {
            // A change that needs a restart is no problem of the host, so only this command shows it.
            let unapplied = status.reload_error.clone().filter(|error| !status.problems.contains(error));
            status.warnings.extend(unapplied);
            status.problems.splice(0..0, crash);
            return Overview { host, is_running: true, is_crashing, status, ..Overview::default() };
        }
        _ if is_crashing => (false, crash.unwrap_or_default()),
        Ok(None) if agent.is_service && service::is_active() || agent.layout.is_locked() => {
            let causes =
                "the agent is starting, is of an older release, or has not applied a change of `positions`";
            (true, format!("{causes}; if this lasts, restart it"))
        }
        Ok(None) => (false, format!("the agent is not running; {}", agent.start_advice())),
        Err(error) => (true, format!("{error:#}")),
    };

    let mut problems = vec![problem];
    let saved = config.map(Status::of_stopped).transpose();
    let mut status =
        saved.map_err(|error| problems.push(format!("{error:#}"))).ok().flatten().unwrap_or_default();
    status.problems.splice(0..0, problems);
    Overview { host, is_running, is_crashing, status, ..Overview::default() }
}

impl Overview {
    /// One URL of each client must work, because the agent uses them in turn.
    async fn test_connections(&mut self, config: &Config) {
        for client in &config.clients {
            let contacts =
                probe(client, config).await.map_err(|error| self.status.problems.push(format!("{error:#}")));
            let Ok(contacts) = contacts else { continue };
            self.trusted.extend(trusted_cas(client, config).unwrap_or_default());

            if contacts.iter().all(|contact| contact.outcome.is_err()) {
                self.status.problems.push(format!("no server of the client `{}` accepts lines", client.name));
            }
            self.connections.extend(
                contacts
                    .into_iter()
                    .map(|contact| Connection { url: contact.url, error: contact.outcome.err() }),
            );
        }
    }

    fn to_text(&self) -> String {
        let Status { sources, backlog_bytes, backlog_age_seconds, losses, problems, warnings, .. } =
            &self.status;
        let backlog = match (*backlog_bytes, *backlog_age_seconds) {
            (0, 0) => "none".to_owned(),
            (0, age) => format!("the last {}", duration(age)),
            (bytes, 0) => size(bytes),
            (bytes, age) => format!("{}, from the last {}", size(bytes), duration(age)),
        };
        let losses: Vec<String> = losses.iter().map(|(reason, count)| format!("{count} {reason}")).collect();

        let mut facts: Vec<(&str, String)> = Vec::from_iter(self.host.clone().map(|name| ("Host:", name)));
        let state = match (self.is_crashing, self.is_running) {
            (true, _) => "failing",
            (false, true) => "running",
            (false, false) => "stopped",
        };
        facts.push(("Agent:", state.to_owned()));
        facts.extend(self.connections.iter().map(|Connection { url, error }| {
            ("Server:", format!("{url}: {}", error.as_deref().unwrap_or("connected")))
        }));
        facts.extend(self.trusted.iter().map(|anchor| ("Trusts:", anchor.clone())));
        facts.push(("Backlog:", backlog));
        facts.push(("Losses:", if losses.is_empty() { "none".to_owned() } else { losses.join(", ") }));
        if self.status.lines_before_retention > 0 {
            let lines = counted(self.status.lines_before_retention, "line");
            facts.push(("Skipped:", format!("{lines} from before the server's retention period")));
        }

        let mut rows = vec![["JOB", "SOURCE", "UNREAD", "STATE"].map(str::to_owned)];
        rows.extend(sources.iter().map(|source| {
            let unread = if source.unread_bytes > 0 { size(source.unread_bytes) } else { String::new() };
            let state =
                source.skipped.as_ref().map_or("read".to_owned(), |reason| format!("skipped: {reason}"));

            [&source.job, &source.name, &unread, &state].map(|text| cell(text))
        }));

        let facts: Vec<[String; 2]> =
            facts.iter().map(|(name, value)| [(*name).to_owned(), cell(value)]).collect();
        let mut text = format!("{}\n{}", aligned(&facts), aligned(&rows));
        text.extend(problems.iter().chain(warnings).map(|problem| format!("\nproblem: {}\n", cell(problem))));
        text
    }
}
