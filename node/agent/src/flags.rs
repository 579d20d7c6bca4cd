//! Parses Go-style flags: `-name=value` or `-name value`, with one dash or two.

use std::path::PathBuf;
use std::time::Duration;

use grapevine_logql::{quantity, value};
use grapevine_pipeline::labels::Labels;

pub(crate) const RUNTIME_RELOAD: &str = "server.enable-runtime-reload";
pub(crate) const IGNORE_INVALID_YAML: &str = "positions.ignore-invalid-yaml";
/// Promtail's boolean flags that have no field. They must not take the next argument as their value.
const SWITCHES: [&str; 11] = [
    RUNTIME_RELOAD,
    IGNORE_INVALID_YAML,
    "client.drop-rate-limited-batches",
    "limit.readline-rate-drop",
    "limit.readline-rate-enabled",
    "log-config-reverse-order",
    "print-config-stderr",
    "server.log-source-ips-enabled",
    "server.profiling_enabled",
    "server.register-instrumentation",
    "tracing.enabled",
];

/// The parsed command-line flags.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Flags {
    /// `-config.file`
    pub config_file: Option<PathBuf>,
    /// `-config.expand-env`
    pub expand_env: bool,
    /// `-check-syntax`: validate the configuration and exit.
    pub check_syntax: bool,
    /// `-dry-run`: print lines instead of sending them.
    pub dry_run: bool,
    /// `-inspect`: print what stages do.
    pub inspect: bool,
    /// `-stdin`: read standard input instead of the sources.
    pub stdin: bool,
    /// `-version`
    pub version: bool,
    /// `-help`
    pub help: bool,
    /// `-client.url`
    pub client_url: Option<String>,
    /// `-client.external-labels`
    pub external_labels: Labels,
    /// `-client.tenant-id`
    pub tenant: Option<String>,
    /// `-client.batch-wait`
    pub batch_wait: Option<Duration>,
    /// `-client.batch-size-bytes`
    pub batch_bytes: Option<usize>,
    /// `-client.timeout`
    pub timeout: Option<Duration>,
    /// `-client.min-backoff`
    pub min_backoff: Option<Duration>,
    /// `-client.max-backoff`
    pub max_backoff: Option<Duration>,
    /// `-positions.file`
    pub positions_file: Option<PathBuf>,
    /// `-positions.sync-period`
    pub positions_period: Option<Duration>,
    /// `-target.sync-period`
    pub scan_period: Option<Duration>,
    /// `-server.disable`
    pub server_disable: Option<bool>,
    /// `-server.http-listen-address`
    pub http_address: Option<String>,
    /// `-server.http-listen-port`
    pub http_port: Option<u16>,
    /// `-log.level`
    pub log_level: Option<String>,
    /// The names of the Promtail flags that were given and have no field. The agent ignores most of them.
    pub unused: Vec<String>,
    /// The positional arguments after the flags.
    pub rest: Vec<String>,
}

/// An invalid command line.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FlagError {
    /// No such flag.
    #[error("unknown flag `-{0}`; see `grapevine agent -help`")]
    Unknown(String),
    /// A flag is missing its value.
    #[error("flag `-{0}` requires a value: `-{0}=VALUE`")]
    Missing(String),
    /// A flag has an invalid value.
    #[error("invalid value `{value}` for `-{name}`; expected {wanted}")]
    Value {
        /// The flag.
        name: String,
        /// The value that was given.
        value: String,
        /// A description of the valid values.
        wanted: &'static str,
    },
}

/// What `-help` prints.
pub const HELP: &str = "\
Collect logs and send them to a Loki-compatible server. Uses Promtail's configuration and positions files.

Usage: grapevine agent -config.file=FILE [FLAGS]
       grapevine agent join [OPTIONS] [TOKEN]                            join a server and send logs; -h lists the options
       grapevine agent status [OPTIONS]                                  show the connection, sources, backlog and losses
       grapevine agent leave [OPTIONS]                                   send the backlog, and retire this host
       grapevine agent check [-config.expand-env] FILE [JOB] < LINES     show what each pipeline stage does to LINES

  -config.file=FILE                 path of the configuration file; FILE.d/*.yml add jobs, and SIGHUP reloads them all
  -config.expand-env                expand ${NAME} and ${NAME:-default} from environment variables
  -check-syntax                     validate the configuration and exit
  -dry-run                          print lines instead of sending them, and do not update positions
  -inspect                          with -dry-run or -stdin: print what each stage does
  -stdin                            read standard input, with the labels and stages of the first job
  -client.url=URL                   push URL, such as http://HOST:3100/loki/api/v1/push
  -client.external-labels=A=B,C=D   labels to add to every line
  -client.tenant-id=TENANT          tenant ID to send in X-Scope-OrgID
  -client.batch-wait=1s             maximum time to wait before sending a batch
  -client.batch-size-bytes=1048576  maximum size of the lines in a batch
  -client.timeout=10s               timeout of a push request, besides the time to transfer it
  -client.min-backoff=500ms         initial delay between retries
  -client.max-backoff=5m            maximum delay between retries
  -positions.file=FILE              file that records the read offsets
  -positions.sync-period=10s        interval between writes of the positions file
  -target.sync-period=10s           maximum interval between scans for new files
  -server.disable                   disable the HTTP server
  -server.http-listen-address=IP    address of the HTTP server (/metrics, /ready, /targets)
  -server.http-listen-port=PORT     port of the HTTP server
  -server.enable-runtime-reload     reload the configuration on POST /reload
  -log.level=info                   level of the agent's own log
  -version                          print the version
";

/// Reads a command line.
///
/// # Errors
/// [`FlagError`]
pub fn read(words: impl IntoIterator<Item = String>) -> Result<Flags, FlagError> {
    let mut flags = Flags::default();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let name = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            flags.rest.push(word);
            flags.rest.extend(words);
            break;
        };
        let (name, value) = match name.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (name.to_owned(), None),
        };
        flags.take(name, value, &mut words)?;
    }
    Ok(flags)
}

impl Flags {
    pub(crate) fn has_switch(&self, name: &str) -> bool {
        self.unused.iter().any(|given| given == name)
    }

    /// The names of the flags that have no effect.
    pub(crate) fn ignored(&self) -> impl Iterator<Item = &str> {
        self.unused
            .iter()
            .map(String::as_str)
            .filter(|name| ![RUNTIME_RELOAD, IGNORE_INVALID_YAML].contains(name))
    }

    fn take(
        &mut self,
        name: String,
        value: Option<String>,
        words: &mut dyn Iterator<Item = String>,
    ) -> Result<(), FlagError> {
        if let Some(truth) = self.truth(&name) {
            *truth = read_truth(&name, value)?;
            return Ok(());
        }
        match name.as_str() {
            "server.disable" => {
                self.server_disable = Some(read_truth(&name, value)?);
                return Ok(());
            }
            switch if SWITCHES.contains(&switch) => {
                if read_truth(&name, value)? {
                    self.unused.push(name);
                }
                return Ok(());
            }
            _ => {}
        }
        let value = match value.or_else(|| words.next()) {
            Some(value) => value,
            None => return Err(FlagError::Missing(name)),
        };
        let duration = || {
            let nanos = quantity::parse_duration(&value).and_then(|nanos| u64::try_from(nanos).ok());
            let wanted = "a duration such as 1s or 5m";
            nanos.map(Duration::from_nanos).ok_or_else(|| wrong(&name, &value, wanted)).map(Some)
        };
        match name.as_str() {
            "config.file" => self.config_file = Some(value.into()),
            "client.url" => self.client_url = Some(value),
            "client.external-labels" => self.external_labels.extend(read_labels(&name, &value)?),
            "client.tenant-id" => self.tenant = Some(value),
            "client.batch-wait" => self.batch_wait = duration()?,
            "client.timeout" => self.timeout = duration()?,
            "client.min-backoff" => self.min_backoff = duration()?,
            "client.max-backoff" => self.max_backoff = duration()?,
            "client.batch-size-bytes" => {
                let bytes = value::parse_bytes(&value).ok().and_then(|bytes| usize::try_from(bytes).ok());
                self.batch_bytes = Some(bytes.ok_or_else(|| wrong(&name, &value, "a number of bytes"))?);
            }
            "positions.file" => self.positions_file = Some(value.into()),
            "positions.sync-period" => self.positions_period = duration()?,
            "target.sync-period" => self.scan_period = duration()?,
            "server.http-listen-address" => self.http_address = Some(value),
            "server.http-listen-port" => {
                self.http_port = Some(value.parse().map_err(|_| wrong(&name, &value, "a port"))?);
            }
            "log.level" => self.log_level = Some(value),
            _ if ["server.", "client.", "log.", "limit.", "tracing."]
                .iter()
                .any(|part| name.starts_with(part)) =>
            {
                self.unused.push(name);
            }
            _ => return Err(FlagError::Unknown(name)),
        }
        Ok(())
    }

    fn truth(&mut self, name: &str) -> Option<&mut bool> {
        Some(match name {
            "config.expand-env" => &mut self.expand_env,
            "check-syntax" => &mut self.check_syntax,
            "dry-run" => &mut self.dry_run,
            "inspect" => &mut self.inspect,
            "stdin" => &mut self.stdin,
            "version" => &mut self.version,
            "help" | "h" => &mut self.help,
            _ => return None,
        })
    }
}

fn wrong(name: &str, value: &str, wanted: &'static str) -> FlagError {
    FlagError::Value { name: name.to_owned(), value: value.to_owned(), wanted }
}

fn read_truth(name: &str, value: Option<String>) -> Result<bool, FlagError> {
    match value.as_deref() {
        None | Some("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(true),
        Some("0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(false),
        Some(value) => Err(wrong(name, value, "true or false")),
    }
}

fn read_labels(name: &str, text: &str) -> Result<Labels, FlagError> {
    let pairs = text.split(',').filter(|pair| !pair.is_empty()).map(|pair| {
        let (label, value) =
            pair.split_once('=').ok_or_else(|| wrong(name, text, "labels such as a=b,c=d"))?;
        Ok((label.trim().to_owned(), value.to_owned()))
    });
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{FlagError, Flags, read};

    fn flags(line: &str) -> Result<Flags, FlagError> {
        read(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn flags_have_one_dash_or_two_and_their_value_beside_them() {
        let flags = flags(
            "-config.file=a.yml --client.url http://x/ -config.expand-env -dry-run=false -client.timeout=5s",
        );
        let flags = flags.unwrap();
        assert_eq!(flags.config_file, Some("a.yml".into()));
        assert_eq!(flags.client_url.as_deref(), Some("http://x/"));
        assert!(flags.expand_env && !flags.dry_run);
        assert_eq!(flags.timeout, Some(Duration::from_secs(5)));
    }

    #[test]
    fn flags_of_others_are_passed_over_and_unknown_ones_refused() {
        assert_eq!(flags("-server.grpc-listen-port=0").unwrap().unused, ["server.grpc-listen-port"]);
        assert_eq!(flags("-colour=red"), Err(FlagError::Unknown("colour".into())));
        assert_eq!(flags("-config.file"), Err(FlagError::Missing("config.file".into())));
        assert!(flags("-client.timeout=soon").is_err() && flags("-dry-run=maybe").is_err());
    }
}
