//! Makes a host that joins again trust only what its new token and its configuration say.

use anyhow::{Context, Result};
use grapevine_agent::config::Config;
use grapevine_agent::send::push::commands::{learned_files, probe};

use super::installation::Installation;
use super::layout;

/// Discards the URLs and CAs that the agent has learned. It must not be running, or it would save them again.
pub(super) fn discard_learned(agent: &Installation, config: Option<&Config>) -> Result<()> {
    let files =
        learned_files(&agent.positions(config)).context("failed to find what the agent has learned")?;

    files.iter().try_for_each(|file| layout::remove(file))
}

/// Why the agent cannot reach its server with only its configuration, if it cannot.
pub(super) async fn connection_problem(agent: &Installation, config: &Config) -> Result<Option<String>> {
    // The client may get the credential in a way that this command does not know.
    let Ok(client) = agent.joined_client(config) else { return Ok(None) };
    let contacts = probe(client, config).await?;

    let has_response = contacts.iter().any(|contact| contact.status.is_some());
    let errors: Vec<String> = contacts.into_iter().filter_map(|contact| contact.outcome.err()).collect();
    Ok((!has_response).then(|| errors.join("; ")))
}
