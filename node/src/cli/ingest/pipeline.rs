//! `grapevine pipeline`: shows what an ingest pipeline would do to sample lines.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use grapevine_base::config::limits::{Limits, TenantLimits};
use grapevine_base::config::sections::server::Tenancy;
use grapevine_ingest::pipeline::Pipeline;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::formats::lines::Line;
use grapevine_ingest::push::labeling::metadata::normal_name;
use grapevine_ingest::push::labeling::stream_cache::StreamCache;
use grapevine_ingest::push::request::Context;
use grapevine_ingest::tenant::SINGLE_TENANT;
use grapevine_pipeline::clock::{Clock, SystemClock};
use grapevine_pipeline::events::definitions;
use grapevine_pipeline::limits::LINE_BYTES_MAX;
use grapevine_server::dry_run;

use super::push::pair;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::terminal::Destination;
use crate::cli::output::{self, show_time};

/// Arguments of `grapevine pipeline`.
#[derive(Debug, Args)]
pub(crate) struct PipelineArgs {
    #[command(subcommand)]
    command: PipelineCommand,
}

/// The subcommands of `grapevine pipeline`.
#[derive(Debug, Subcommand)]
enum PipelineCommand {
    /// Print what a node would store for each sample line, or why it would drop the line.
    Test(TestArgs),
}

#[derive(Debug, Args)]
struct TestArgs {
    /// Pipeline file, as in `ingest.pipeline_file`.
    file: PathBuf,
    /// File with sample lines, or `-` for standard input.
    #[arg(default_value = "-")]
    lines: PathBuf,
    /// Protocol that the samples arrive in. Each line is one log line for loki, one document for jsonl and bulk, one
    /// envelope for hec, one request in JSON for otlp, and one message for gelf and syslog.
    #[arg(long, value_name = "NAME", default_value = "loki", value_parser = dry_run::PROTOCOLS)]
    protocol: String,
    /// Stream label of the sample lines; can be repeated.
    #[arg(long = "label", short, value_name = "NAME=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,
    /// Structured metadata of each sample line; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    metadata: Vec<(String, String)>,
    /// Tenant that sends the sample lines.
    #[arg(long, value_name = "NAME", default_value = SINGLE_TENANT)]
    tenant: String,
    /// Definition of one of the tenant's custom log formats, for `mask` and searches; can be repeated.
    #[arg(long = "format-file", value_name = "FILE")]
    format_files: Vec<PathBuf>,
}

/// Runs the command. It needs no node.
pub(crate) fn run(args: &PipelineArgs) -> Result<Exit> {
    let PipelineCommand::Test(args) = &args.command;
    let usage = |error: anyhow::Error| ExitError { exit: Exit::Usage, message: format!("{error:#}") };
    let has_own_labels = ["otlp", "gelf", "syslog"].contains(&args.protocol.as_str());
    if args.protocol != "loki" && !args.metadata.is_empty() || has_own_labels && !args.labels.is_empty() {
        return Err(usage(anyhow::anyhow!(
            "with --protocol {}, put labels and metadata into the samples",
            args.protocol
        ))
        .into());
    }
    let pipeline = Pipeline::load(&args.file, Tenancy::Header).map_err(usage)?;
    let formats = definitions::load(&args.format_files).map_err(anyhow::Error::msg).map_err(usage)?;
    pipeline.set_search_settings(Arc::new(vec![formats]), Arc::new(TenantLimits::new(Limits::default(), [])));

    for (line, finding) in pipeline.findings() {
        let severity = if finding.is_error { "error" } else { "warning" };
        eprintln!("{}:{line}: {severity}: {}", args.file.display(), finding.message);
    }
    if pipeline.findings().iter().any(|(_, finding)| finding.is_error) {
        return Ok(Exit::Usage);
    }

    let mut input = open(&args.lines).map_err(usage)?;
    let (limits, cache, mut out) = (Limits::default(), StreamCache::default(), output::out());
    let destination = Destination::stdout();
    loop {
        let mut text = Vec::new();
        let read = input.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut text)?;
        if read == 0 {
            return Ok(Exit::Done);
        }
        ensure!(read <= LINE_BYTES_MAX, "a sample line is longer than {LINE_BYTES_MAX} bytes");
        text.pop_if(|byte| *byte == b'\n');
        text.pop_if(|byte| *byte == b'\r');
        writeln!(out, "< {}", destination.row(&String::from_utf8_lossy(&text)))?;
        let context =
            Context { tenant: &args.tenant, limits: &limits, cache: &cache, now: SystemClock.now() };
        let line = Line { timestamp: context.now, text, metadata: args.metadata.clone() };
        for row in
            describe(&pipeline, &context, dry_run::decode(&args.protocol, line, &args.labels, &context)?)?
        {
            writeln!(out, "{}", destination.row(&row))?;
        }
    }
}

fn open(path: &Path) -> Result<Box<dyn BufRead>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin().lock()));
    }
    let file = File::open(path).with_context(|| format!("cannot read `{}`", path.display()))?;
    Ok(Box::new(BufReader::new(file)))
}

/// Runs the pipeline as a node does, and describes the result.
fn describe(pipeline: &Pipeline, context: &Context<'_>, batch: PushBatch) -> Result<Vec<String>> {
    let (batches, report) = dry_run::process(pipeline, batch, context)?;
    let mut rows = Vec::new();
    for (tenant, batch) in &batches {
        for stream in batch.streams() {
            batch.for_each_entry(stream, |entry| {
                rows.push(format!("> {}", String::from_utf8_lossy(entry.line)));
                rows.push(format!("  labels: {}", stream.labels()));
                rows.extend(
                    entry
                        .metadata
                        .iter()
                        .map(|(name, value)| format!("  metadata: {}={value}", normal_name(name))),
                );
                rows.extend(
                    (!(context.now..=SystemClock.now()).contains(&entry.timestamp))
                        .then(|| format!("  time: {}", show_time(entry.timestamp))),
                );
                rows.extend((tenant != context.tenant).then(|| format!("  tenant: {tenant}")));
            });
        }
    }
    for dropped in report.dropped.keys() {
        rows.push(format!("  dropped by the stage on line {}: {}", dropped.line, dropped.reason));
    }
    rows.extend(report.rejected.keys().map(|violation| format!("  rejected: {}", violation.message())));
    rows.extend(report.losses.keys().map(|loss| format!("  warning: {}", loss.message)));
    Ok(rows)
}
