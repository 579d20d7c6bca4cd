//! Tells the joined hosts about a new address or certificate before the node switches, and names those that may be cut off.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use grapevine_base::tls::{host, trust};
use grapevine_server::hosts::joined;
use grapevine_server::sites::hub::json::{PlannedChange, UninformedHosts};
use rustls::pki_types::CertificateDer;
use tokio::time::{Instant, sleep, timeout};

use super::certificates::TlsFiles;
use super::plan::{Plan, hosts_at};
use crate::cli::client::Client;
use crate::cli::client::saved::SavedConnection;
use crate::cli::output::terminal::eprint_row;
use crate::cli::public_cas::{self, Route};

/// A host learns a change with one report, and confirms it with the next.
const WAIT_MAX: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Adds the reverse proxies that have a certificate from a public CA to the plan's settings.
pub(super) async fn find_public_proxies(plan: &mut Plan) -> Result<()> {
    let mut names = plan.after.hub.public_ca_names.clone();
    let unknown = public_cas::unknown_urls(&plan.after.hub.urls, &names, Some(plan.listen.port()));
    let private: Vec<Vec<u8>> = authorities(&plan.connection).iter().map(|der| der.to_vec()).collect();

    let found = public_cas::names_in_use(&unknown, &private, Route::Direct).await;
    if !found.is_empty() {
        eprintln!("Hosts will accept certificates from public CAs for {}.", found.join(", "));
        names.extend(found);
        plan.settings.set("hub.public_ca_names", names.iter().collect::<toml_edit::Value>())?;
        plan.after = plan.settings.load()?;
    }
    Ok(())
}

/// Announces a change that hosts must know, or with `is_forced` any plan. Returns whether all hosts are prepared.
pub(super) async fn prepare(plan: &Plan, dir: &Path, is_forced: bool) -> Result<bool> {
    let all = joined::names(&plan.before.server.data_dir).unwrap_or_else(|error| {
        eprint_row(&format!("warning: failed to check which hosts have joined: {error:#}"));
        Vec::new()
    });
    let saved = SavedConnection::read(dir).ok().flatten();
    let changes_trust = || saved.as_ref().is_some_and(|saved| !keeps_trust(plan, saved));
    if all.is_empty() || !(is_forced || moves(plan) || changes_trust()) {
        return Ok(true);
    }

    if plan.names.is_some() && !TlsFiles::below(dir).ca.exists() {
        TlsFiles::below(dir).open_ca()?;
    }
    let (names, advice) = match announce(plan, saved.as_ref()).await {
        Ok(names) => {
            (names, "They are offline, or do not follow the server, as agents before 0.6.0".to_owned())
        }
        Err(error) => (all, format!("They have not been told: {error:#}")),
    };

    if names.is_empty() {
        eprintln!("All hosts that depend on this node know its URLs and certificates.");
    } else {
        eprint_row(&format!(
            "warning: the change may cut off these hosts that have joined: {}",
            names.join(", ")
        ));
        eprint_row(&format!("{advice}."));
        eprintln!(
            "A host that is cut off keeps its lines until the change is undone, or it joins again with a new token."
        );
    }
    Ok(names.is_empty())
}

/// Asks the user of a terminal. A script continues after the warning.
pub(super) fn confirm() -> Result<()> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }

    eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "the configuration was not changed");
    Ok(())
}

/// Whether the node stops listening where it does now.
fn moves(plan: &Plan) -> bool {
    let (old, new) = (plan.previous_listen, plan.listen);

    !plan.before.http.has_tls()
        || old.port() != new.port()
        || old.ip() != new.ip() && !new.ip().is_unspecified()
}

/// Whether the certificate is valid for a host that has only what its token contained. Behind a proxy, it does not matter.
fn keeps_trust(plan: &Plan, saved: &SavedConnection) -> bool {
    let names = hosts_at(&plan.before.hub.urls, plan.previous_listen.port());
    let is_same_ca = plan.names.is_none() || saved.ca_cert == plan.connection.ca_cert;

    names.is_empty() || is_same_ca && accepts_any(plan, saved, saved.ca_cert.is_none(), &names)
}

fn accepts_any(plan: &Plan, connection: &SavedConnection, trusts_public_cas: bool, names: &[String]) -> bool {
    let chain = trust::read(&plan.after.http.tls_cert).unwrap_or_default();

    names.iter().any(|name| trust::accepts(authorities(connection), trusts_public_cas, &chain, name))
}

fn authorities(connection: &SavedConnection) -> Vec<CertificateDer<'static>> {
    connection.ca_cert.as_deref().and_then(|path| trust::read(path).ok()).unwrap_or_default()
}

/// Fails if the plan leaves no URL that works even for a host that has learned it.
fn check_reachable(plan: &Plan) -> Result<()> {
    let urls = &plan.after.hub.urls;
    let names = hosts_at(urls, plan.listen.port());
    if names.len() < urls.len() {
        return Ok(());
    }

    ensure!(
        !plan.listen.ip().is_loopback() || plan.previous_listen.ip().is_loopback(),
        "the node will listen only on loopback; add the URL of its reverse proxy to `hub.urls`"
    );
    ensure!(
        plan.names.is_some() || accepts_any(plan, &plan.connection, true, &names),
        "the certificate cannot be verified for {}; pass its name with --name, or its private CA with --ca-cert",
        names.join(" or ")
    );
    Ok(())
}

/// Returns the hosts that have not confirmed the plan in time.
async fn announce(plan: &Plan, saved: Option<&SavedConnection>) -> Result<Vec<String>> {
    check_reachable(plan)?;

    let mut change = PlannedChange::default();
    change.urls.clone_from(&plan.after.hub.urls);
    let private = authorities(&plan.connection);
    change.certificates = private.iter().map(|der| der.to_vec()).collect();
    change.public_ca_names =
        host::public_names(&private, &trust::read(&plan.after.http.tls_cert).unwrap_or_default());
    change.public_ca_names.extend_from_slice(&plan.after.hub.public_ca_names);
    let body = serde_json::to_string(&change)?;

    let client = Client::new(&saved.context("the node has not been set up before")?.to_args())?;
    let ask = async || -> Result<UninformedHosts> {
        let response = timeout(REQUEST_TIMEOUT, client.ask("/host/announcement", body.clone())).await;
        let hosts: Result<UninformedHosts> = response.unwrap_or_else(|elapsed| Err(elapsed.into()));

        hosts.context("the node must be running with its previous address and certificate")
    };

    let deadline = Instant::now() + WAIT_MAX;
    let mut hosts = ask().await?;
    if hosts.are_learning {
        eprintln!("Waiting about a minute until the hosts have learned the URLs and certificates.");
    }
    while hosts.are_learning && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        hosts = ask().await?;
    }
    Ok(hosts.names)
}
