//! `grapevine site join` and `grapevine site leave`.

use anyhow::Result;
use clap::Args;
use grapevine_base::runtime::env::Env;
use grapevine_server::sites::settings::Settings;
use grapevine_server::sites::token::Token;
use grapevine_server::sites::uplink::error::{ConnectError, MembershipError};
use grapevine_server::sites::uplink::json::{JoinRequest, UplinkReport, UplinkState};
use grapevine_server::sites::uplink::{join_stopped, leave_stopped};

use super::show::warn;
use super::target::{Target, TargetArgs};
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::terminal::eprint_row;
use crate::cli::secret_arguments::read_token;

/// Arguments of `grapevine site join`.
#[derive(Debug, Args)]
pub(super) struct JoinArgs {
    /// Token printed by `grapevine site invite`. Without it, or with `-`, the command prompts for the token or reads it
    /// from standard input, which keeps it out of the shell's history and sudo's log.
    token: Option<String>,
    /// Store the token without contacting the hub. The node connects as soon as it can.
    #[arg(long)]
    no_check: bool,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) async fn join(args: JoinArgs) -> Result<Exit> {
    let text = read_token(args.token, "grapevine site invite")?;
    let token =
        text.parse::<Token>().map_err(|error| ExitError { exit: Exit::Usage, message: error.to_string() })?;
    let target = args.target.find(true).await?;
    match &target {
        Target::Running(client, _) => join_running(client, &token, args.no_check).await,
        Target::Stopped { config, .. } => {
            let dir = &config.server.data_dir;
            let (env, settings) = (Env::system(dir.clone()), Settings::new(config)?);
            join_stopped(env, settings, &token, !args.no_check).await.map_err(failure)?;
            eprintln!(
                "The node in `{}` connects as the site `{}` when it starts.",
                dir.display(),
                token.name
            );
            Ok(Exit::Done)
        }
    }
}

async fn join_running(client: &Client, token: &Token, no_check: bool) -> Result<Exit> {
    let request = serde_json::to_string(&JoinRequest { token: token.expose(), no_check })?;
    let report: UplinkReport = client.ask("/site/join", request).await.map_err(without_status)?;
    warn(&report.warnings);
    match report.hub {
        Some(hub) => eprint_row(&format!("Connected to the hub at {hub} as the site `{}`.", token.name)),
        None if no_check => eprintln!(
            "Stored the token of the site `{}`. `grapevine site status` shows the link.",
            token.name
        ),
        None => {
            let reason = report.error.as_deref().unwrap_or("the hub has not responded yet");
            let message =
                format!("stored the token, but the link is not up: {reason}; the node keeps trying");
            return Err(ExitError { exit: Exit::Incomplete, message }.into());
        }
    }
    Ok(Exit::Done)
}

/// Shortens the node's error to its cause if that is the hub, because the node's own HTTP status would mislead.
fn without_status(mut error: anyhow::Error) -> anyhow::Error {
    let causes = [ConnectError::Rejected(String::new()), ConnectError::Unreachable(String::new())];
    if let Some(ExitError { message, .. }) = error.downcast_mut::<ExitError>()
        && let Some(start) = causes.iter().filter_map(|cause| message.find(&cause.to_string())).min()
    {
        message.replace_range(..start, "");
    }
    error
}

pub(super) async fn leave(args: TargetArgs) -> Result<Exit> {
    let target = args.find(false).await?;
    let had_joined = match &target {
        Target::Running(client, before) => {
            warn(&client.order::<UplinkReport>("/site/leave").await?.warnings);
            before.state != UplinkState::NotJoined
        }
        Target::Stopped { config, .. } => {
            leave_stopped(Env::system(config.server.data_dir.clone()), Settings::new(config)?)
                .await
                .map_err(failure)?
        }
    };
    match had_joined {
        true => eprintln!("Left the hub. It reports this site as offline unless the site is revoked there."),
        false => eprintln!("This node has not joined a hub."),
    }
    Ok(Exit::Done)
}

fn failure(error: MembershipError) -> ExitError {
    let exit = match error {
        MembershipError::Configured | MembershipError::TooLarge => Exit::Usage,
        MembershipError::Connect(ConnectError::Rejected(_)) => Exit::Refused,
        MembershipError::Connect(ConnectError::Unreachable(_)) => Exit::Unreachable,
        MembershipError::Storage(_) => Exit::Failed,
    };
    ExitError { exit, message: error.to_string() }
}
