//! `grapevine doctor`: reports problems of the nodes and their hosts, each with a command that fixes it.

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::config::check::faults;
use grapevine_cluster::doctor::Finding;

use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, of};
use crate::cli::output::print;
use crate::cli::server::config_sources::{ConfigArgs, Sources};
use crate::cli::server::service;

/// Arguments of `grapevine doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Print the problems as JSON.
    #[arg(long)]
    json: bool,
}

/// Runs `grapevine doctor`. The node collects the problems of its cluster. If it is unreachable, the local
/// configuration is checked instead. Exits with code 1 if there is a problem.
///
/// # Errors
/// The node rejects the request.
pub async fn run(args: DoctorArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let found = match client.order::<Vec<Finding>>("/doctor").await {
        Err(error) if of(&error) == Exit::Unreachable => of_silence(&error),
        found => found?,
    };
    let text = match args.json {
        true => serde_json::to_string_pretty(&found).context("write JSON")? + "\n",
        false if found.is_empty() => "nothing is wrong\n".to_owned(),
        false => found.iter().map(shown).collect(),
    };
    print(text)?;
    Ok(if found.is_empty() { Exit::Done } else { Exit::Failed })
}

fn shown(finding: &Finding) -> String {
    format!("{}: {}\n    {}\n", finding.node, finding.problem, finding.mend)
}

/// The findings for a node that does not respond.
fn of_silence(error: &anyhow::Error) -> Vec<Finding> {
    let finding = |problem: String, mend: &str| Finding {
        node: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        problem,
        mend: mend.to_owned(),
    };
    let mut found =
        vec![finding(format!("{error:#}"), "sudo systemctl start grapevine; journalctl -n 20 -u grapevine")];
    match service::sources(&mut ConfigArgs::default(), Vec::new()) {
        Ok(Sources { file, variables, flags }) => {
            let faults = faults(&file, &variables, &flags);
            found.extend(faults.into_iter().map(|fault| finding(fault.text, "grapevine config check")));
        }
        Err(error) => found.push(finding(format!("{error:#}"), "grapevine config check")),
    }
    found
}
