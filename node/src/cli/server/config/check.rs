//! `grapevine config check`: reports the configuration errors that would keep a node from starting, and
//! selectors that cannot match.

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use clap::Args;
use grapevine_access::Access;
use grapevine_access::oidc::Oidc;
use grapevine_base::config::check::{Fault, faults, line_of, size_limit_fault};
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::config::sections::server::listen_address;
use grapevine_base::config::{Config, paths};
use grapevine_base::telemetry::logging;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::tls::trust;
use grapevine_ingest::pipeline::{PipelineFile, lint};
use grapevine_server::api::transport::tls::Certificate;
use grapevine_server::ruler::directory;
use grapevine_server::ruler::notifications::receivers::Receivers;
use grapevine_server::sites::hub::urls::parse_urls;
use grapevine_server::sites::settings::Settings;

use crate::cli::exit::Exit;
use crate::cli::output::print;
use crate::cli::server::config_sources::{ConfigArgs, Sources};
use crate::cli::server::{cluster_key, service};

/// Arguments of `grapevine config check`.
#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Configuration file [default: the file of --config, or else the file of the systemd service].
    file: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigArgs,
}

/// Reports each error with its line on standard error. `outer` are the flags that precede `check`.
///
/// # Errors
/// The file cannot be read.
pub(super) fn run(args: &CheckArgs, outer: &ConfigArgs) -> Result<Exit> {
    let mut config = args.config.clone().or(outer);
    config.config = args.file.clone().or(config.config);
    let Sources { file, variables, flags } = if config.config.is_some() {
        config.sources(Vec::new())?
    } else {
        service::unit_sources(&mut config)?
    };
    let mut faults = faults(&file, &variables, &flags);
    if faults.is_empty() {
        faults = unusable(&Config::load(&file, variables, flags)?, &file);
    }
    let name = config.config.as_deref().unwrap_or(Path::new("the configuration")).display();
    for Fault { line, text } in &faults {
        match line {
            Some(line) => eprintln!("{name}:{line}: {text}"),
            None => eprintln!("{name}: {text}"),
        }
    }
    if !faults.is_empty() {
        return Ok(Exit::Usage);
    }
    print(format!("{name}: no errors found\n"))?;
    Ok(Exit::Done)
}

/// The errors that a node would find at startup, mostly in the files that the configuration names.
fn unusable(config: &Config, file: &str) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut check = |key: &str, result: Result<()>| {
        let fault =
            |error: anyhow::Error| Fault { line: line_of(file, key), text: format!("`{key}`: {error:#}") };
        faults.extend(result.err().map(fault));
    };
    check("disk.size_max", size_limit_fault(config).map(anyhow::Error::msg).map_or(Ok(()), Err));
    let http = &config.http;
    for (key, listen) in
        [("http_listen", &config.server.http_listen), ("grpc.listen_address", &config.grpc.listen_address)]
    {
        let exposed = listen_address(listen).map(|address| http.check_exposure_of(key, address));
        check(key, exposed.unwrap_or(Ok(())).map_err(anyhow::Error::msg));
    }
    if http.has_tls() {
        check("http.tls_cert", Certificate::open(&http.tls_cert, &http.tls_key).map(drop));
    }
    if let Err(error) = Access::configured(config, &Metrics::new()) {
        // The error names the setting that is wrong, unless it is about the users file.
        let text = error.to_string();
        let key = text.split('`').nth(1).filter(|key| paths().iter().any(|path| path == key));
        check(key.unwrap_or("http.users"), Err(error));
    }
    let has_secret = !config.oidc.client_secret.reveal().is_empty();
    check(if has_secret { "oidc.ca_cert" } else { "oidc.issuer" }, Oidc::check(&config.oidc));
    let key = if config.cluster.key.reveal().is_empty() { "cluster.key_file" } else { "cluster.key" };
    check(key, config.cluster.shared_key().map(drop));
    cluster_key::warning(config).iter().for_each(|warning| eprintln!("warning: {warning}"));
    check("hub.urls", parse_urls(&config.hub.urls).map(drop));
    match PipelineFile::configured(config) {
        Ok(pipeline) => {
            for (key, finding) in lint::check(&config.tenant_limits(), pipeline.as_ref()) {
                match finding.is_error {
                    true => check(&key, Err(anyhow!(finding.message))),
                    false => eprintln!("warning: `{key}`: {}", finding.message),
                }
            }
        }
        Err(error) => check("ingest.pipeline_file", Err(error)),
    }
    check("rules.ca_cert", trust::read_if_set(&config.rules.ca_cert).map(drop));
    check("s3.ca_cert", trust::read_if_set(&config.s3.ca_cert).map(drop));
    for (section, bucket) in config.buckets() {
        check(&format!("{section}.ca_cert"), trust::read_if_set(&bucket.ca_cert).map(drop));
    }
    check("rules.receivers", Receivers::read(&config.rules.receivers).map(drop));
    let rule_files = directory::check(config);
    rule_files.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    for error in rule_files.errors {
        check("rules.directory", Err(anyhow!(error)));
    }
    for (key, error) in Settings::errors(config) {
        check(key, Err(error));
    }
    if !logging::is_level(&config.log.level) {
        check("log.level", Err(anyhow!(logging::invalid_level(&config.log.level))));
    }
    let retention = Retention::new(&config.tenant_limits()).map(drop);
    check("limits.retention_stream", retention.map_err(Into::into));
    faults
}
