//! Writes the default configuration of a joined host, unless the user has written or edited one.

use std::path::Path;

use anyhow::{Context, Result};
use grapevine_agent::defaults::generated::{is_generated, with_checksum};
use grapevine_agent::defaults::jobs::DefaultJobs;
use grapevine_pipeline::host_protocol::PUSH_PATH;
use serde_json::json;

use super::identity::Host;
use super::layout::{self, CREDENTIAL, Layout};
use super::request::{Invitation, proxy, urls};
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::terminal::eprint_row;

const HEADER: &str = "\
# `grapevine agent join` wrote this file. Until you edit it, the agent runs the default jobs of its own release in place of
# those below. To add jobs or exclude files without editing it, use drop-ins. See `grapevine help agent`.
";

pub(super) fn install(layout: &Layout, invitation: &Invitation, host: &Host) -> Result<()> {
    let existing = layout::read(&layout.config)?;
    if let Some(text) = existing.as_ref().filter(|text| !is_generated(text)) {
        return check_own(text, layout, invitation, host);
    }
    // Only a response shows which proxy is right.
    if existing.is_some() && host.url.is_none() {
        return Ok(());
    }

    let jobs = DefaultJobs::find(Path::new("/"));
    let text = with_checksum(&format!(
        "{HEADER}server: {{disable: true}}\npositions: {{filename: {}}}\n{}{}",
        json!(layout.positions()),
        clients(layout, invitation, host),
        jobs.text
    ));
    if existing.as_ref() == Some(&text) {
        return Ok(());
    }

    let drop_ins = layout.config.with_added_extension("d");
    std::fs::create_dir_all(&drop_ins)
        .with_context(|| format!("failed to create `{}`", drop_ins.display()))?;
    layout::write(&layout.config, &text)?;

    eprintln!("Wrote `{}`, which collects {}.", layout.config.display(), jobs.sources.join(", "));
    Ok(())
}

/// Removes a generated configuration, and keeps what the user has written. Returns whether no configuration is left.
pub(super) fn uninstall(layout: &Layout) -> Result<bool> {
    if layout::read(&layout.config)?.is_some_and(|text| !is_generated(&text)) {
        eprintln!("Kept your configuration `{}`.", layout.config.display());
        return Ok(false);
    }

    // The directory stays if it has drop-ins.
    let _ = std::fs::remove_dir(layout.config.with_added_extension("d"));
    layout::remove(&layout.config).map(|()| true)
}

/// The client has a fixed name, so that its positions and unsent lines do not depend on the URLs.
pub(super) fn clients(layout: &Layout, invitation: &Invitation, host: &Host) -> String {
    let Invitation { token, public_ca_names } = invitation;
    let mut text = format!(
        "clients:\n- name: grapevine\n  urls: {}\n  bearer_token_file: {}\n  external_labels: {{host: {}}}\n  \
         backoff_config: {{max_period: 30s}}\n",
        json!(urls(token, PUSH_PATH)),
        json!(layout.credential()),
        json!(host.name)
    );
    if !token.certificates.is_empty() {
        text += &format!("  tls_config: {{ca_file: {}}}\n", json!(layout.certificates()));
    }
    if !public_ca_names.is_empty() {
        text += &format!("  public_ca_names: {}\n", json!(public_ca_names));
    }
    // A service does not have the environment of this command.
    if let Some(proxy) = host.url.as_deref().and_then(proxy) {
        text += &format!("  proxy_url: {}\n", json!(proxy));
    }

    text
}

/// Checks that the user's own configuration sends to the server that the host has joined.
fn check_own(text: &str, layout: &Layout, invitation: &Invitation, host: &Host) -> Result<()> {
    let path = layout.config.display();
    let has =
        |part: &str| text.lines().any(|line| !line.trim_start().starts_with('#') && line.contains(part));
    if !has(CREDENTIAL) {
        print!("{}", clients(layout, invitation, host));
        let message = format!(
            "the host has joined, but `{path}` does not use its credential; add the client above to that file, or move the \
             file away to get the defaults, and repeat this command"
        );
        return Err(ExitError { exit: Exit::Incomplete, message }.into());
    }

    eprintln!("Kept your configuration `{path}`.");
    let urls = urls(&invitation.token, PUSH_PATH);
    if !urls.iter().any(|url| has(url)) {
        eprint_row(&format!(
            "warning: it has none of the token's URLs; if the server has moved, use {}",
            urls.join(" or ")
        ));
    }
    if invitation.token.certificates.is_empty() && has("agent-ca.pem") {
        eprint_row(
            "warning: it still trusts the CA of an earlier token; if the server no longer uses that, remove `ca_file`",
        );
    }
    if host.url.as_deref().and_then(proxy).is_some() && !has("proxy_url") {
        eprint_row(
            "warning: this command used the proxy in its environment; for the service, set `proxy_url` on the client",
        );
    }
    Ok(())
}
