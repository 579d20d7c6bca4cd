//! `grapevine site invite` and `grapevine site revoke`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use grapevine_base::tls::trust;
use grapevine_server::sites::hub::json::{InviteRequest, InviteResponse, RevokeResponse};
use grapevine_server::sites::link::HubUrl;
use grapevine_server::sites::token::{Token, check_name};

use super::show::warn;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::print;

/// Maximum size of the certificates in a token. It is enough for a chain, but not for a bundle of public CAs.
const CERTIFICATES_BYTES_MAX: usize = 16 << 10;

/// Arguments of `grapevine site invite`.
#[derive(Debug, Args)]
pub(super) struct InviteArgs {
    /// Name of the site, which becomes the value of the `site` label.
    #[arg(value_parser = site_name)]
    name: String,
    /// HTTPS URL at which the site reaches the hub; can be repeated [default: --addr].
    #[arg(long, value_name = "URL")]
    url: Vec<String>,
    /// Tenant of the hub in which the site appears; can be repeated [default: --org-id, or else all tenants].
    #[arg(long, alias = "tenants", value_name = "TENANT", value_delimiter = ',')]
    tenant: Vec<String>,
    /// PEM file with the hub's private CA or self-signed certificate, which the token carries to the site [default:
    /// --ca-cert].
    #[arg(long, value_name = "FILE")]
    trust: Option<PathBuf>,
    /// Replace the token of a site that has already joined. The site is offline until it joins with the new one.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Arguments of `grapevine site revoke`.
#[derive(Debug, Args)]
pub(super) struct RevokeArgs {
    /// Name of the site, as shown by `grapevine site list`.
    #[arg(value_parser = site_name)]
    name: String,
    #[command(flatten)]
    client: ClientArgs,
}

fn site_name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned())
}

/// Prints only the token on standard output, after everything on standard error.
pub(super) async fn invite(args: InviteArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    // An invitation can invalidate an earlier token, so everything that can fail comes before it.
    let (urls, certificates) = (urls(&args)?, certificates(args.trust.as_deref(), &client)?);
    let tenants = if args.tenant.is_empty() { Vec::from_iter(args.client.org_id) } else { args.tenant };
    let request = serde_json::to_string(&InviteRequest { urls, tenants, replace: args.replace })?;
    let response: InviteResponse = client.ask(&format!("/sites/{}/invite", args.name), request).await?;
    let mut token: Token = response.token.parse().context("the hub returned an unusable token")?;
    token.certificates.extend(certificates);

    warn(&response.warnings);
    if token.hub_urls().all(|url| url.is_loopback()) {
        eprintln!("The token works only on the hub's own host. For other hosts, add --url https://HUB.");
    }
    eprintln!(
        "Invited the site `{}`. At the site, run `grapevine site join`, and paste this secret token at the prompt:\n",
        args.name
    );
    print(token.expose() + "\n")?;
    Ok(Exit::Done)
}

fn urls(args: &InviteArgs) -> Result<Vec<String>, ExitError> {
    let given = if args.url.is_empty() { std::slice::from_ref(&args.client.addr) } else { &args.url };
    let parsed: Result<Vec<String>> =
        given.iter().map(|url| Ok(url.parse::<HubUrl>()?.to_string())).collect();
    parsed.map_err(|error| ExitError {
        exit: Exit::Usage,
        message: format!(
            "{error:#}; pass the hub's HTTPS address with --url. To get one, set `http.tls_cert` and `http.tls_key` on \
             the hub, or put it behind a reverse proxy"
        ),
    })
}

/// The certificates for a token: those of `--trust`, or else the ones that the client trusts.
pub(crate) fn certificates(given: Option<&Path>, client: &Client) -> Result<Vec<Vec<u8>>> {
    let Some(path) = given.or(client.authorities()) else { return Ok(Vec::new()) };
    let certificates: Vec<Vec<u8>> = trust::read(path)?.iter().map(|der| der.to_vec()).collect();
    if certificates.iter().map(Vec::len).sum::<usize>() <= CERTIFICATES_BYTES_MAX {
        return Ok(certificates);
    }
    let message = format!(
        "the {} certificates in `{}` do not fit in a token; if the server has a private CA, pass only that with --trust",
        certificates.len(),
        path.display()
    );
    if given.is_some() {
        return Err(ExitError { exit: Exit::Usage, message }.into());
    }
    warn(&[message]);
    Ok(Vec::new())
}

pub(super) async fn revoke(args: RevokeArgs) -> Result<Exit> {
    let response: RevokeResponse =
        Client::new(&args.client)?.delete(&format!("/sites/{}", args.name)).await?;
    eprintln!("Revoked the site `{}`. Its forwarded lines are kept.", args.name);
    warn(&response.warnings);
    Ok(Exit::Done)
}
