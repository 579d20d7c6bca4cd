//! `grapevine formats`: manages and tests log formats.

mod report;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use clap::{Args, Subcommand};
use grapevine_logql::formats::Format;
use grapevine_pipeline::events::definitions;
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use self::report::Report;
use crate::cli::arguments::ClientArgs;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::ingest::line_reader::{self, Lines};
use crate::cli::output::print;
use crate::cli::output::table::TableArgs;
use crate::cli::output::terminal::Destination;

/// Arguments of `grapevine formats`.
#[derive(Debug, Args)]
pub(crate) struct FormatsArgs {
    #[command(subcommand)]
    command: FormatsCommand,
}

#[derive(Debug, Subcommand)]
enum FormatsCommand {
    /// List the custom and the built-in formats.
    List {
        #[command(flatten)]
        client: ClientArgs,
        #[command(flatten)]
        table: TableArgs,
    },
    /// Print the definition of a format.
    Show(NameArgs),
    /// Add a custom format, or replace the one with the same name. It also applies to stored logs.
    Add {
        /// TOML file with the definition, or `-` for standard input.
        file: PathBuf,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Delete a custom format.
    Delete(NameArgs),
    /// Show which lines of a file are recognized, or check a definition and its samples. It needs no node.
    Test(TestArgs),
}

#[derive(Debug, Args)]
struct NameArgs {
    /// Name of the format.
    #[arg(value_parser = format_name)]
    name: String,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Args)]
struct TestArgs {
    /// Log file, `-` for standard input, or a definition whose name ends in `.toml`.
    file: PathBuf,
    /// File with a custom format to apply in addition to the built-in ones; can be repeated.
    #[arg(long = "format", value_name = "DEFINITION")]
    formats: Vec<PathBuf>,
    /// Maximum number of unrecognized lines of each kind to print.
    #[arg(long, value_name = "LINES", default_value_t = 10)]
    limit: u16,
}

#[derive(Deserialize)]
struct Listing {
    formats: Vec<ListedFormat>,
}

#[derive(Deserialize)]
struct ListedFormat {
    name: String,
    description: String,
    built_in: bool,
    definition: String,
}

/// Accepts only names that need no escapes in a URL.
fn format_name(text: &str) -> Result<String, &'static str> {
    let is_valid =
        !text.is_empty() && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'));

    is_valid.then(|| text.to_owned()).ok_or("a name consists of lowercase letters, digits, `_` and `-`")
}

pub(crate) async fn run(args: FormatsArgs) -> Result<Exit> {
    match args.command {
        FormatsCommand::List { client, table } => list(&Client::new(&client)?, table).await?,
        FormatsCommand::Show(args) => show(&Client::new(&args.client)?, &args.name).await?,
        FormatsCommand::Add { file, client } => add(&Client::new(&client)?, &file).await?,
        FormatsCommand::Delete(args) => delete(&Client::new(&args.client)?, &args.name).await?,
        FormatsCommand::Test(args) => test(&args)?,
    }
    Ok(Exit::Done)
}

async fn list(client: &Client, table: TableArgs) -> Result<()> {
    let Listing { mut formats } = client.get("/formats", &[]).await?;
    formats.sort_by_key(|format| (format.built_in, format.name.clone()));

    let mut rows = vec![["NAME", "KIND", "DESCRIPTION"].map(str::to_owned)];
    for format in &formats {
        let kind = if format.built_in { "built-in" } else { "custom" };
        let cells: [&str; 3] = [&format.name, kind, &format.description];
        rows.push(cells.map(str::to_owned));
    }
    print(table.format(&rows))
}

async fn show(client: &Client, name: &str) -> Result<()> {
    let Listing { formats } = client.get("/formats", &[]).await?;
    let format = formats.iter().find(|format| format.name == name).with_context(|| {
        format!("log format `{name}` not found; list the formats with `grapevine formats list`")
    })?;

    format.definition.lines().try_for_each(|line| print(format!("{}\n", Destination::stdout().row(line))))
}

async fn add(client: &Client, file: &Path) -> Result<()> {
    let format = load(file)?;
    let request = client
        .request(Method::PUT, &format!("/formats/{}", format.name()))
        .header("content-type", "application/json")
        .body(json!({"definition": format.source()}).to_string());

    client.send(request, None).await?;
    print(format!("saved the format {}\n", format.name()))
}

async fn delete(client: &Client, name: &str) -> Result<()> {
    client.send(client.request(Method::DELETE, &format!("/formats/{name}")), None).await?;
    print(format!("deleted the format {name}\n"))
}

fn test(args: &TestArgs) -> Result<()> {
    let is_definition = args.file.extension().is_some_and(|extension| extension == "toml");
    let tested = is_definition.then(|| load(&args.file)).transpose()?;
    let others: Vec<Format> = args.formats.iter().map(|path| load(path)).collect::<Result<_>>()?;

    let formats =
        definitions::combine(others.iter().chain(&tested).collect()).map_err(|error| anyhow!(error))?;
    let mut report = Report::new(formats, args.limit.into());

    if let Some(format) = &tested {
        format.sample_lines().for_each(|line| report.add(line));
        print(format!(
            "The format {} is valid. Samples checked: {}\n",
            format.name(),
            format.sample_lines().count()
        ))?;
    } else {
        read_log(&args.file, &mut report)
            .with_context(|| format!("cannot read `{}`", args.file.display()))?;
    }

    // The report is for people even in a pipe, so it is always escaped.
    report.rows().iter().try_for_each(|row| print(format!("{}\n", Destination::Terminal.row(row))))
}

fn load(path: &Path) -> Result<Format> {
    definitions::read(path, line_reader::open(path))
        .map_err(|message| ExitError { exit: Exit::Usage, message }.into())
}

fn read_log(path: &Path, report: &mut Report) -> Result<()> {
    let mut lines = Lines::new(line_reader::open(path)?, &path.to_string_lossy(), None)?;

    while let Some(line) = lines.line()? {
        report.add(&line);
    }
    Ok(())
}
