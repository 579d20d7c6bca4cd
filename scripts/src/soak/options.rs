//! The command line of the soak test.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::faults::Fault;
use crate::run::target_dir;

/// The first lines expire after 90 s; a shorter run would not exercise retention.
const DURATION_MIN: Duration = Duration::from_secs(120);
/// The expiring lines of a run must fit into one UTC day.
const DURATION_MAX: Duration = Duration::from_secs(23 * 3600);
const RATES: std::ops::RangeInclusive<u64> = 10..=100_000;

/// The options of a run.
#[derive(Debug)]
pub(super) struct Options {
    pub(super) duration: Duration,
    /// Lines per second, of all writers together.
    pub(super) rate: u64,
    /// Determines the lines and the sequence of faults, but not how the processes interleave.
    pub(super) seed: u64,
    pub(super) faults: Vec<Fault>,
    pub(super) binary: String,
    /// Whether `binary` is the workspace's own, which has to be built first.
    pub(super) builds_binary: bool,
    /// The binary of the last node, if it runs another release.
    pub(super) old: Option<String>,
    /// More options for `grapevine serve`.
    pub(super) extra: Vec<String>,
}

impl Options {
    pub(super) fn parse(arguments: &[&str]) -> Result<Self> {
        let mut options = Options {
            duration: Duration::from_secs(3600),
            rate: 1000,
            seed: 1,
            faults: Fault::defaults(),
            binary: target_dir().join("release/grapevine").to_string_lossy().into_owned(),
            builds_binary: true,
            old: None,
            extra: Vec::new(),
        };
        let mut words = arguments.iter().copied();
        while let Some(word) = words.next() {
            let mut value = || words.next().with_context(|| format!("{word} needs a value"));
            match word {
                "--duration" => options.duration = duration(value()?)?,
                "--rate" => options.rate = value()?.parse().context("invalid --rate")?,
                "--seed" => options.seed = value()?.parse().context("invalid --seed")?,
                "--faults" => {
                    let names = value()?.split(',').filter(|name| *name != "none");
                    options.faults = names.map(Fault::parse).collect::<Result<_>>()?;
                }
                "--binary" => (options.binary, options.builds_binary) = (value()?.to_owned(), false),
                "--old" => options.old = Some(value()?.to_owned()),
                "--" => options.extra = words.by_ref().map(str::to_owned).collect(),
                _ => bail!("unknown option {word:?}; see `cargo xtask help`"),
            }
        }
        ensure!(
            (DURATION_MIN..=DURATION_MAX).contains(&options.duration),
            "--duration must be from 2m to 23h"
        );
        ensure!(RATES.contains(&options.rate), "--rate must be from {} to {}", RATES.start(), RATES.end());
        Ok(options)
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} s, {} lines per second, seed {}", self.duration.as_secs(), self.rate, self.seed)
    }
}

fn duration(text: &str) -> Result<Duration> {
    let in_unit =
        |(unit, seconds): (char, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds);
    let seconds = [('s', 1), ('m', 60), ('h', 3600)].into_iter().find_map(in_unit);
    seconds
        .map(Duration::from_secs)
        .with_context(|| format!("invalid duration {text:?}; write 150s, 10m or 1h"))
}

#[cfg(test)]
mod tests {
    use super::{Fault, Options};

    #[test]
    fn options_are_parsed_and_invalid_values_are_named() {
        let options =
            Options::parse(&["--duration", "2h", "--faults", "kill,pause", "--", "--zone=a"]).unwrap();
        assert_eq!(options.duration.as_secs(), 7200);
        assert_eq!(
            (options.faults, options.extra),
            (vec![Fault::Kill, Fault::Pause], vec!["--zone=a".into()])
        );
        for (arguments, expected) in [
            (["--duration", "soon"], "invalid duration \"soon\""),
            (["--duration", "24h"], "from 2m to 23h"),
            (["--rate", "0"], "--rate must be"),
            (["--faults", "flood"], "unknown fault \"flood\""),
        ] {
            let error = Options::parse(&arguments).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
