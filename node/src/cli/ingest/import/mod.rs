//! `grapevine import loki`: the command line and the HTTP transport for the `grapevine-loki` crate.

mod arguments;
mod display;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use grapevine_base::config::ConfigError;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_base::telemetry::logging;
use grapevine_ingest::push::labeling::metadata::normal_name;
use grapevine_loki::{
    Config, Failure, Import, ImportOptions, Reporter, Request, Response, RuleFile, Source, Target, Transport,
};
use grapevine_server::metadata::rules::group::Group;
use grapevine_server::metadata::rules::{print, read};
use reqwest::Method;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::arguments::ImportArgs;
use self::arguments::{ImportCommand, LokiArgs};
use self::display::Display;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output;

/// How much of a response is read. The largest one is a rule group.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Runs `grapevine import`.
///
/// # Errors
/// The configuration or the store cannot be read, or the node is unreachable or denies access.
pub(crate) async fn run(args: ImportArgs) -> Result<Exit> {
    let ImportCommand::Loki(args) = args.command;
    let display = Arc::new(Display::new());
    let reporter = display.clone().reporter();
    let result = import(&args, &display, &reporter).await;
    display.clear_progress();
    let (exit, message) = match result {
        Ok(()) if reporter.errors() == 0 => return Ok(Exit::Done),
        Ok(()) => {
            let verb = if args.dry_run { "would be" } else { "is" };
            (
                Exit::Incomplete,
                format!("the import {verb} incomplete; see the errors above ({} in all)", reporter.errors()),
            )
        }
        Err(error) => match error.downcast_ref() {
            Some(Failure::Usage(_)) => (Exit::Usage, format!("{error:#}")),
            Some(Failure::Unreachable(_)) => (Exit::Unreachable, format!("{error:#}")),
            Some(Failure::Rejected(_)) => (Exit::Refused, format!("{error:#}")),
            None => return Err(error),
        },
    };
    Err(ExitError { exit, message }.into())
}

async fn import(args: &LokiArgs, display: &Display, reporter: &Reporter) -> Result<()> {
    let now = SystemClock.now();
    let (client, selection) = (Client::new(&args.client)?, args.selection(now)?);
    let environment =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let config = Config::load(&args.config, args.config_options(), environment.collect(), reporter)?;
    let (settings, warnings) = grapevine_loki::translate(&config, &check_setting);
    if args.settings {
        for warning in warnings {
            reporter.warn(format!("not adopted: {warning}"));
        }
        // Settings that are valid one by one can still conflict.
        let loaded = grapevine_base::config::Config::load(&settings, [], []).map(drop);
        output::print(settings)?;
        return loaded.map_err(|error| {
            Failure::Usage(format!("correct the settings before you use them: {error}")).into()
        });
    }
    let source = Source::open(config, selection, reporter).await?;
    let reminders = display.reminders();
    let rules = parse_rules(source.rules(), reporter);
    display.print(&format!("{settings}\n"));
    display.print(&display::plan(&source, &rules, args.dry_run, reporter).await?);
    let (destination, journal) = (args.client.org_id.clone(), journal_path(&client));
    let options =
        ImportOptions { destination, unindexed: args.unindexed, journal, now, normalize: normal_name };
    let import = Import::prepare(&source, Arc::new(Http(client)), options, reporter).await;
    if args.dry_run {
        match import {
            Err(error) if matches!(error.downcast_ref(), Some(Failure::Unreachable(_))) => {
                reporter.warn(format!("the node's limits were not checked: {error:#}"));
            }
            import => drop(import?),
        }
        display.print(&reminders);
        display.print("\nThis was a dry run. Nothing was imported.");
        return Ok(());
    }
    let import = import?;
    let counts = import
        .run()
        .await
        .map_err(|error| error.context("the import stopped, and continues if you run it again"))?;
    // Rules come last, so that they do not evaluate half-imported data.
    let mut rows = Vec::new();
    for (tenant, target) in import.targets() {
        rows.push((tenant, counts[tenant], create_rules(&rules, tenant, target).await?));
    }
    display.print(&display::summary(&rows));
    display.print(&reminders);
    Ok(())
}

/// Says why a setting is not valid in a node's configuration.
fn check_setting(table: &str, key: &str, value: &toml::Value) -> Result<(), String> {
    match grapevine_base::config::Config::load(&format!("[{table}]\n{key} = {value}"), [], []) {
        Ok(config) if !logging::is_level(&config.log.level) => Err(logging::invalid_level(&config.log.level)),
        Ok(config) => Retention::new(&config.tenant_limits()).map(drop).map_err(|error| error.to_string()),
        Err(ConfigError::Elsewhere { reason, .. }) => {
            Err(reason.trim_end_matches("; remove the setting").to_owned())
        }
        Err(ConfigError::UnknownKey { .. }) => Err("Grapevine has no such setting".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

fn parse_rules<'a>(files: &'a [RuleFile], reporter: &Reporter) -> Vec<(&'a RuleFile, Group)> {
    let mut groups = Vec::new();
    for file in files
        .iter()
        .filter(|file| file.text.lines().any(|line| !line.trim().is_empty() && !line.trim().starts_with('#')))
    {
        match read::file(&file.text) {
            Ok(parsed) => groups.extend(parsed.into_iter().map(|group| (file, group))),
            Err(error) => reporter.error(format!("invalid rule file `{}`: {error}", file.path)),
        }
    }
    groups
}

/// Returns how many of the tenant's groups the node has afterwards.
async fn create_rules(rules: &[(&RuleFile, Group)], tenant: &str, target: &Target) -> Result<u64> {
    let mut created = 0;
    for (file, group) in rules.iter().filter(|(file, _)| file.tenant == tenant) {
        created +=
            u64::from(target.create_rule_group(&file.namespace, &group.name, print::group(group)).await?);
    }
    Ok(created)
}

/// The file that records the days that this node has received.
fn journal_path(client: &Client) -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    Some(state.join(format!("grapevine/import-{:016x}.jsonl", xxh3_64(client.base().as_bytes()))))
}

#[derive(Debug)]
struct Http(Client);

#[async_trait]
impl Transport for Http {
    async fn send(&self, Request { tenant, path, body }: Request) -> Result<Response, String> {
        let client = self.0.for_tenant(&tenant);
        let request = match body {
            Some((content_type, body)) => {
                client.request(Method::POST, &path).header("content-type", content_type).body(body)
            }
            None => client.request(Method::GET, &path),
        };
        let failed = |error: reqwest::Error| client.unreachable(&error).to_string();
        let (mut response, mut body) = (request.send().await.map_err(failed)?, Vec::new());
        while body.len() < RESPONSE_BYTES_MAX
            && let Some(piece) = response.chunk().await.map_err(failed)?
        {
            body.extend_from_slice(&piece);
        }
        Ok(Response { status: response.status().as_u16(), text: String::from_utf8_lossy(&body).into_owned() })
    }
}
