//! The values of the executable's option `--canary`. The released enum [`Canary`] cannot grow, so later bugs are names.

use std::fmt;
use std::str::FromStr;

use grapevine_simulations::canary::Canary;

/// One row for each name that the nodes pass to `planted::is`, followed by what the bug does.
const NAMED: &str = include_str!("injected_bugs.txt");

/// A bug to inject.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Injection {
    Canary(Canary),
    Named(&'static str),
}

impl Injection {
    fn all() -> impl Iterator<Item = Self> {
        let names = NAMED.lines().filter_map(|row| row.split_whitespace().next());

        Canary::all().map(Self::Canary).chain(names.map(Self::Named))
    }

    pub(crate) fn canary(self) -> Option<Canary> {
        match self {
            Self::Canary(canary) => Some(canary),
            Self::Named(_) => None,
        }
    }
}

impl fmt::Display for Injection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Canary(canary) => write!(f, "{canary}"),
            Self::Named(name) => f.write_str(name),
        }
    }
}

impl FromStr for Injection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::all().find(|bug| bug.to_string() == text).ok_or_else(|| {
            let names: Vec<String> = Self::all().map(|bug| bug.to_string()).collect();
            format!("unknown bug `{text}`; valid names: {}", names.join(", "))
        })
    }
}
