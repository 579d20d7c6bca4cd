//! `grapevine host`: invites, lists, configures, renames, revokes and retires the hosts that send logs.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{ArgGroup, Args, Subcommand};
use grapevine_base::config::units::{ByteSize, Period};
use grapevine_server::api::admin::ring::size;
use grapevine_server::hosts::json::{
    AcknowledgeRequest, HostList, HostSettings, HostStatus, InviteRequest, ProfileChange, RenameRequest,
};
use grapevine_server::sites::host_token::HostToken;
use grapevine_server::sites::hub::json::{InviteResponse, RevokeResponse};
use grapevine_server::sites::token::Token;

use super::site::invite::certificates;
use super::site::show::{ShowArgs, cell, duration, warn};
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::ingest::push::pair;
use crate::cli::output::print;
use crate::cli::output::table::aligned;
use crate::cli::output::terminal::eprint_row;
use crate::cli::public_cas;
use crate::cli::server::service::unused;

/// Arguments of `grapevine host`.
#[derive(Debug, Args)]
pub(crate) struct HostArgs {
    #[command(subcommand)]
    command: HostCommand,
}

#[derive(Debug, Subcommand)]
enum HostCommand {
    /// Print a token with which a host joins, by running `grapevine agent join`.
    Invite(InviteArgs),
    /// List all hosts with their state and their problems, the most urgent first.
    ///
    /// The command exits with code 5 if hosts may be missing, for example those of an offline site.
    List(ShowArgs),
    /// Set a host's labels, how long it may be silent, or how much it may send.
    Set(SetArgs),
    /// Give a joined host another name. It keeps its credential, labels and settings, and stored lines keep the old name.
    Rename(RenameArgs),
    /// Reject a host's credential on all nodes. The host stays listed, and its lines are kept.
    Revoke(RevokeArgs),
    /// Revoke hosts that no longer exist, and remove them from the list. Their lines are kept.
    Retire(RetireArgs),
    /// Stop reporting the lines that hosts have lost so far, and the files that no job reads.
    Acknowledge(AcknowledgeArgs),
}

#[derive(Debug, Args)]
struct InviteArgs {
    /// The only name that the token admits. Such a token also replaces the credential of a host that has joined.
    #[arg(conflicts_with = "reusable")]
    name: Option<String>,
    /// HTTPS URL at which hosts reach the server; can be repeated [default: --addr and the URLs of all nodes].
    #[arg(long, value_name = "URL")]
    url: Vec<String>,
    /// PEM file with the server's private CA or self-signed certificate, which the token carries [default: --ca-cert].
    #[arg(long, value_name = "FILE")]
    trust: Option<PathBuf>,
    /// Let the hosts accept certificates from public CAs at the token's URLs. It is needed only for a reverse proxy that this
    /// command cannot reach.
    #[arg(long)]
    public_ca: bool,
    /// Admit any number of hosts until the token expires.
    #[arg(long)]
    reusable: bool,
    /// How long the token is valid. The credentials that it issues do not expire.
    #[arg(long, value_name = "DURATION", default_value = "24h")]
    expires: Period,
    /// Allow the host to send lines under other names, as a syslog relay does.
    #[arg(long)]
    relay: bool,
    /// Label that the node adds to the lines and alerts of each host; can be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,
    /// How long each host may be silent or behind before it alerts, such as 14d.
    #[arg(long, value_name = "DURATION")]
    silent_after: Option<Period>,
    /// Retire each host this long after its last contact, such as 1h. It is listed again if it returns.
    #[arg(long, value_name = "DURATION")]
    retire_after: Option<Period>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
struct SetArgs {
    /// Name of the host.
    name: String,
    /// How long the host may be silent or behind before it alerts, such as 14d.
    #[arg(long, value_name = "DURATION", group = "change")]
    silent_after: Option<Period>,
    /// Bytes of lines per second, such as 200KB, above which lines are delayed. 0 means no limit.
    #[arg(long, value_name = "SIZE", group = "change")]
    budget: Option<ByteSize>,
    /// Label that the node adds to the host's new lines and its alerts; can be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = pair, group = "change")]
    labels: Vec<(String, String)>,
    /// Stop adding this label; can be repeated.
    #[arg(long, value_name = "NAME", group = "change")]
    remove_label: Vec<String>,
    /// Retire the host this long after its last contact, such as 1h. 0 means never.
    #[arg(long, value_name = "DURATION", group = "change")]
    retire_after: Option<Period>,
    /// Return to the defaults of the node's configuration. The labels are kept.
    #[arg(long, group = "change", conflicts_with_all = ["silent_after", "budget", "retire_after"])]
    reset: bool,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Args)]
struct RenameArgs {
    /// Current name of the host.
    name: String,
    /// Name that its new lines and its alerts get.
    new_name: String,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Args)]
struct RevokeArgs {
    /// Name of the host.
    #[arg(required_unless_present = "token")]
    name: Option<String>,
    /// Revoke this token, or the token with this ID, instead. Hosts that have joined with it are not affected.
    #[arg(long, value_name = "TOKEN", conflicts_with = "name")]
    token: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Args)]
struct RetireArgs {
    /// Names of the hosts.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Args)]
struct AcknowledgeArgs {
    /// Names of the hosts [default: all].
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: HostArgs) -> Result<Exit> {
    match args.command {
        HostCommand::Invite(args) => invite(args).await,
        HostCommand::List(args) => list(args).await,
        HostCommand::Set(args) => set(args).await,
        HostCommand::Rename(args) => rename(args).await,
        HostCommand::Revoke(args) => revoke(args).await,
        HostCommand::Retire(args) => retire(args).await,
        HostCommand::Acknowledge(args) => acknowledge(args).await,
    }
}

/// Prints only the token on standard output, after everything on standard error.
async fn invite(args: InviteArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let certificates = certificates(args.trust.as_deref(), &client)?;
    let request = InviteRequest {
        name: args.name,
        urls: args.url.clone(),
        caller_url: Some(client.base().to_owned()),
        expires_in_seconds: Some(args.expires.0.as_secs()),
        is_reusable: args.reusable,
        is_relay: args.relay,
        labels: args.labels.into_iter().collect(),
        silent_after_seconds: args.silent_after.map(seconds),
        retire_after_seconds: args.retire_after.map(seconds),
    };

    let response: InviteResponse = client.ask("/host/invitations", serde_json::to_string(&request)?).await?;
    let mut invitation = HostToken::parse(&response.token).context("the node returned an unusable token")?;
    invitation.token.certificates.extend(certificates);
    let node_port = client.base().parse::<url::Url>().ok().and_then(|url| url.port_or_known_default());
    public_cas::add_to_token(&mut invitation, args.public_ca, node_port.filter(|_| args.url.is_empty()))
        .await;
    let token = &invitation.token;

    warn(&response.warnings);
    if token.hub_urls().all(|url| url.is_loopback()) {
        eprintln!(
            "The token works only on the node's own host. For others, run `grapevine setup`, or add --url."
        );
    }
    eprintln!(
        "This secret token (ID {}) admits {} to {} for {}.\n\
         On the host, run `sudo grapevine agent join`, and paste the token at the prompt.\n",
        token.name,
        if args.reusable { "any number of hosts" } else { "one host" },
        token.urls.join(", "),
        args.expires
    );
    print(invitation.expose() + "\n")?;
    Ok(Exit::Done)
}

async fn list(args: ShowArgs) -> Result<Exit> {
    let list: HostList = Client::new(&args.client)?.get("/hosts", &[]).await?;

    args.print(&list.hosts, |hosts| table(hosts), |hosts, csv| csv.table(&rows(hosts)))?;
    if list.hosts.is_empty() {
        eprintln!("No hosts are listed. `grapevine host invite` adds one.");
        if unused::is_joined_host() {
            eprintln!(
                "This host has joined a server. `sudo grapevine agent status` shows the state of its agent."
            );
        }
    }
    Ok(finish(&list.warnings))
}

async fn set(args: SetArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let removed = args.remove_label.into_iter().map(|name| (name, String::new()));
    let change = ProfileChange {
        labels: removed.chain(args.labels).collect(),
        retire_after_seconds: args.retire_after.map(seconds),
    };
    let settings = HostSettings {
        silent_after_seconds: args.silent_after.map(|period| period.0.as_secs()),
        budget: args.budget.map(|bytes| bytes.0),
    };

    let mut warnings: Vec<String> = Vec::new();
    for (route, body, is_given) in [
        ("profile", serde_json::to_string(&change)?, change != ProfileChange::default()),
        ("settings", serde_json::to_string(&settings)?, args.reset || settings != HostSettings::default()),
    ] {
        if is_given {
            let response: RevokeResponse =
                client.ask(&format!("/hosts/{}/{route}", segment(&args.name)), body).await?;
            warnings.extend(response.warnings);
        }
    }

    eprint_row(&format!("Changed the settings of the host `{}`.", args.name));
    Ok(finish(&warnings))
}

/// Rounds up, because 0 has its own meaning.
fn seconds(period: Period) -> u64 {
    period.0.as_secs().saturating_add(u64::from(period.0.subsec_nanos() > 0))
}

async fn rename(args: RenameArgs) -> Result<Exit> {
    let request = serde_json::to_string(&RenameRequest { name: args.new_name.clone() })?;
    let path = format!("/hosts/{}/rename", segment(&args.name));
    let response: RevokeResponse = Client::new(&args.client)?.ask(&path, request).await?;

    eprint_row(&format!(
        "Renamed the host `{}` to `{}`. Its stored lines keep the old name.",
        args.name, args.new_name
    ));
    Ok(finish(&response.warnings))
}

async fn acknowledge(args: AcknowledgeArgs) -> Result<Exit> {
    let request = serde_json::to_string(&AcknowledgeRequest { names: args.names })?;
    let response: RevokeResponse = Client::new(&args.client)?.ask("/host/acknowledgements", request).await?;

    eprintln!("Acknowledged the lost lines and the uncollected files. Later ones are reported again.");
    Ok(finish(&response.warnings))
}

async fn revoke(args: RevokeArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;

    if let Some(text) = args.token {
        let id = if text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            text
        } else {
            Token::parse_host(&text)?.name
        };
        let response: RevokeResponse = client.delete(&format!("/host/invitations/{id}")).await?;

        eprintln!("Revoked the token. Hosts that have joined with it are not affected.");
        return Ok(finish(&response.warnings));
    }

    let name = args.name.expect("the parser requires a name or a token");
    let response: RevokeResponse = client.order(&format!("/hosts/{}/revoke", segment(&name))).await?;

    eprint_row(&format!("Revoked the host `{name}`. Its lines are kept."));
    Ok(finish(&response.warnings))
}

async fn retire(args: RetireArgs) -> Result<Exit> {
    let client = Client::new(&args.client)?;
    let mut warnings: Vec<String> = Vec::new();

    for name in &args.names {
        let response: RevokeResponse = client.delete(&format!("/hosts/{}", segment(name))).await?;
        eprint_row(&format!("Retired the host `{name}`. Its lines are kept."));
        warnings.extend(response.warnings);
    }

    warnings.dedup();
    Ok(finish(&warnings))
}

/// Every warning says that some node or site did not take part.
fn finish(warnings: &[String]) -> Exit {
    warn(warnings);
    if warnings.is_empty() { Exit::Done } else { Exit::Incomplete }
}

/// Escapes a name for a path.
fn segment(name: &str) -> String {
    url::form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20")
}

/// A header and one row for each host. Sites and tenants get a column only if there are several, and labels and lifetimes only
/// if they are used.
fn rows(hosts: &[HostStatus]) -> Vec<Vec<String>> {
    let has_sites = hosts.iter().any(|host| host.site.is_some());
    let has_tenants = hosts.iter().any(|host| host.tenant != hosts[0].tenant);
    let has_lifetimes = hosts.iter().any(|host| host.retire_after_seconds.is_some());
    let has_labels = hosts.iter().any(|host| !host.labels.is_empty());
    let select =
        |[name, site, tenant, rest @ .., stopped, retire_after, labels]: [String; 12]| -> Vec<String> {
            let first = [Some(name), has_sites.then_some(site), has_tenants.then_some(tenant)];
            let last = [
                has_lifetimes.then_some(stopped),
                has_lifetimes.then_some(retire_after),
                has_labels.then_some(labels),
            ];

            first.into_iter().chain(rest.map(Some)).chain(last).flatten().collect()
        };

    let row = |host: &HostStatus| {
        [
            host.name.clone(),
            host.site.clone().unwrap_or_default(),
            host.tenant.clone(),
            host.state.name().to_owned(),
            host.last_seen.clone().unwrap_or_default(),
            host.version.clone(),
            if host.unread_bytes > 0 { size(host.unread_bytes) } else { String::new() },
            if host.lag_seconds > 0 { duration(host.lag_seconds) } else { String::new() },
            host.problems.iter().map(|problem| problem.kind.as_str()).collect::<Vec<&str>>().join(","),
            if host.is_stopped { "clean" } else { "" }.to_owned(),
            host.retire_after_seconds.map(duration).unwrap_or_default(),
            host.labels
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect::<Vec<String>>()
                .join(","),
        ]
    };
    let header = [
        "NAME",
        "SITE",
        "TENANT",
        "STATE",
        "LAST SEEN",
        "AGENT",
        "UNREAD",
        "LAG",
        "PROBLEMS",
        "SHUTDOWN",
        "RETIRE AFTER",
        "LABELS",
    ];
    [header.map(str::to_owned)].into_iter().chain(hosts.iter().map(row)).map(select).collect()
}

/// The rows, followed by the problems.
fn table(hosts: &[HostStatus]) -> String {
    let escaped =
        rows(hosts).into_iter().map(|row| row.iter().map(|text| cell(text)).collect::<Vec<String>>());
    let mut text = aligned(&escaped.collect::<Vec<Vec<String>>>());

    for host in hosts {
        let site = host.site.as_ref().map(|site| format!("at site `{}`: ", cell(site))).unwrap_or_default();
        for problem in &host.problems {
            text += &format!("\n{site}{}\n  {}\n", cell(&problem.description), cell(&problem.fix));
        }
    }
    text
}
