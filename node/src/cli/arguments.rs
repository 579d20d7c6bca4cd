//! Arguments that several commands share.

use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};

/// The URL of a node with the default settings on this host.
pub(crate) const DEFAULT_ADDR: &str = "http://127.0.0.1:3100";

/// The connection options of client commands.
#[derive(Clone, Default, Args)]
pub(crate) struct ClientArgs {
    /// URL of the node.
    #[arg(long, env = "GRAPEVINE_ADDR", value_name = "URL", default_value = DEFAULT_ADDR)]
    pub addr: String,
    /// Tenant ID, sent in the X-Scope-OrgID header.
    #[arg(long, env = "GRAPEVINE_ORG_ID", value_name = "TENANT")]
    pub org_id: Option<String>,
    /// User name for basic authentication.
    #[arg(long, env = "GRAPEVINE_USERNAME", value_name = "NAME")]
    pub username: Option<String>,
    /// Password for basic authentication. Prefer the environment variable, because flags are visible in the
    /// process list.
    #[arg(long, env = "GRAPEVINE_PASSWORD", value_name = "PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// Bearer token. Prefer the environment variable, because flags are visible in the process list.
    #[arg(
        long,
        env = "GRAPEVINE_BEARER_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true,
        conflicts_with = "username"
    )]
    pub bearer_token: Option<String>,
    /// File that contains the bearer token.
    #[arg(long, env = "GRAPEVINE_BEARER_TOKEN_FILE", value_name = "FILE", conflicts_with_all = ["bearer_token", "username"])]
    pub bearer_token_file: Option<PathBuf>,
    /// PEM file with the node's certificate or its CA certificates, trusted instead of the public CAs.
    #[arg(long, env = "GRAPEVINE_CA_CERT", value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,
}

/// Omits the credentials.
impl std::fmt::Debug for ClientArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientArgs")
            .field("addr", &self.addr)
            .field("org_id", &self.org_id)
            .finish_non_exhaustive()
    }
}

/// How lines are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Timestamp, labels and log line, as in logcli.
    Default,
    /// Only the log line.
    Raw,
    /// One JSON object per line.
    Jsonl,
    /// CSV for spreadsheets.
    Csv,
    /// Time, source, level and message, and then the other fields, as in the web UI.
    Summary,
}

impl OutputFormat {
    /// Parses the formats of a command that has no CSV.
    pub(crate) fn parser_without_csv() -> impl TypedValueParser<Value = Self> {
        let formats = Self::value_variants().iter().filter(|format| **format != Self::Csv);
        PossibleValuesParser::new(formats.filter_map(Self::to_possible_value))
            .try_map(|name| Self::from_str(&name, false))
    }
}

/// A file, or `-` for standard input.
pub(crate) type Source = PathBuf;
