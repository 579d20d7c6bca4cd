//! The node's own log on standard error. Its level can be changed at run time.

mod targets;

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

use anyhow::Context as _;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

use crate::config::sections::server::{Log, LogFormat};
use crate::telemetry::metrics::{LevelLabel, Metrics};

/// Replaces the active filter, and returns whether that succeeded.
type FilterSetter = Box<dyn Fn(EnvFilter) -> bool + Send + Sync>;

/// A process has one logger and one log level.
static FILTER_SETTER: OnceLock<FilterSetter> = OnceLock::new();
static LEVEL: Mutex<Option<String>> = Mutex::new(None);

const POISON: &str = "no one panics with the level locked";

/// The number of log messages so far, by level.
static LINES: [(Level, &str, AtomicU64); 5] = [
    (Level::ERROR, "error", AtomicU64::new(0)),
    (Level::WARN, "warn", AtomicU64::new(0)),
    (Level::INFO, "info", AtomicU64::new(0)),
    (Level::DEBUG, "debug", AtomicU64::new(0)),
    (Level::TRACE, "trace", AtomicU64::new(0)),
];

/// Returns a message without its credentials, or `None` if it has none.
pub type Mask = fn(&str) -> Option<String>;

/// Writes to standard error. The logger passes each message in one call.
struct MaskedStderr(Mask);

impl Write for MaskedStderr {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        let masked = str::from_utf8(message).ok().and_then(|text| (self.0)(text.trim_end_matches('\n')));

        match masked {
            Some(masked) => io::stderr().write_all((masked + "\n").as_bytes())?,
            None => io::stderr().write_all(message)?,
        }
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// A layer that counts log messages.
struct Count;

impl<S: Subscriber> Layer<S> for Count {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let of_level = LINES.iter().find(|(level, ..)| level == event.metadata().level());
        if let Some((.., lines)) = of_level {
            lines.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Copies the message counts to the metrics.
pub fn show(metrics: &Metrics) {
    for (_, level, lines) in &LINES {
        let shown = metrics.log_messages.get_or_create(&LevelLabel { level });
        shown.inc_by(lines.load(Ordering::Relaxed).saturating_sub(shown.get()));
    }
}

/// Parses `log.level`: a level, levels by module, or both.
///
/// `EnvFilter` reads any unknown word as the only module to log, so it would accept `verbose` and log nothing.
fn filter(text: &str) -> Option<EnvFilter> {
    let (mut directives, mut has_default, mut has_module) = (Vec::new(), false, false);
    for directive in text.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
        let (module, level) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
        let level = if level.eq_ignore_ascii_case("warning") { "warn" } else { level };
        has_default |= module.is_empty() && level.parse::<LevelFilter>().is_ok();
        has_module |= !module.is_empty() || level.contains("::") || level.starts_with("grapevine");
        directives.push(targets::translate(&format!("{module}{level}")));
    }
    if !has_default {
        directives.insert(0, "warn".into());
    }
    // This library logs an error for every rejected handshake. Its callers report the cause once.
    directives.insert(0, "rustls_platform_verifier=off".into());
    EnvFilter::try_new(directives.join(",")).ok().filter(|_| has_default || has_module)
}

/// The error message for a text that [`is_level`] rejects.
pub fn invalid_level(text: &str) -> String {
    format!("invalid log level `{text}`; use `error`, `warn`, `info`, `debug` or `trace`")
}

/// Starts the log. An unknown level is reported, and `info` is used instead.
///
/// # Errors
/// The level of a module cannot be parsed.
pub fn start(log: &Log, mask: Mask) -> anyhow::Result<()> {
    let level = if is_level(&log.level) {
        log.level.as_str()
    } else {
        EnvFilter::try_new(&log.level).with_context(|| format!("invalid log.level `{}`", log.level))?;
        "info"
    };
    let filter = filter(level).with_context(|| invalid_level(level))?;
    // The report of a failed write would go to the same file, and panic if that is on a full disk.
    let builder = tracing_subscriber::fmt()
        .log_internal_errors(false)
        .with_env_filter(filter)
        .with_writer(move || MaskedStderr(mask));
    match log.format {
        LogFormat::Text => {
            let builder = builder.with_ansi(io::stderr().is_terminal()).with_filter_reloading();
            let handle = builder.reload_handle();
            builder.finish().with(Count).init();
            store_filter_setter(Box::new(move |filter| handle.reload(filter).is_ok()));
        }
        LogFormat::Json => {
            let builder = builder.json().with_filter_reloading();
            let handle = builder.reload_handle();
            builder.finish().with(Count).init();
            store_filter_setter(Box::new(move |filter| handle.reload(filter).is_ok()));
        }
    }
    *LEVEL.lock().expect(POISON) = Some(level.to_owned());
    if level != log.level {
        tracing::warn!("{}; logging at level `info`", invalid_level(&log.level));
    }
    Ok(())
}

fn store_filter_setter(change: FilterSetter) {
    // `init` rejects a second logger before this point.
    let _ = FILTER_SETTER.set(change);
}

/// The current log level, or `None` if logging was not started.
pub fn level() -> Option<String> {
    LEVEL.lock().expect(POISON).clone()
}

/// Whether the text is a valid value for `log.level`.
pub fn is_level(level: &str) -> bool {
    filter(level).is_some()
}

/// Changes the log level until the process exits. Returns whether that succeeded.
pub fn set_level(level: &str) -> bool {
    let Some(filter) = filter(level) else { return false };
    let changed = FILTER_SETTER.get().is_some_and(|change| change(filter));
    if changed {
        *LEVEL.lock().expect(POISON) = Some(level.to_owned());
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::filter;

    #[test]
    fn only_known_levels_are_accepted_and_warnings_are_logged_by_default() {
        for (text, expected) in [
            ("INFO", "info"),
            ("warning", "warn"),
            ("error, hyper=Warning", "hyper=warn,error"),
            ("grapevine::querier=debug", "grapevine_querier=debug,warn"),
            ("grapevine::ingester::packs=debug", "grapevine_ingest::ingester::packs=debug,warn"),
            ("grapevine::cli=debug", "grapevine::cli=debug,warn"),
            ("grapevine::housekeeping=debug", "grapevine_server::compactor=debug,warn"),
        ] {
            let directives = filter(text).unwrap().to_string();
            let (before, after) = directives.split_once("rustls_platform_verifier=off,").unwrap();
            assert_eq!([before, after].concat(), expected);
        }
        for text in ["", " ", ",", "verbose", "fatal", "info,hyper=loud"] {
            assert!(filter(text).is_none(), "{text}");
        }
    }
}
