//! The values of the executable's option `--canary`. The released enum [`Canary`] cannot grow to hold a [`Mutation`].

use std::fmt;
use std::str::FromStr;

use grapevine_base::planted::Mutation;
use grapevine_simulations::canary::Canary;

/// A bug to inject.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Injection {
    Canary(Canary),
    Mutation(Mutation),
}

impl Injection {
    fn all() -> impl Iterator<Item = Self> {
        Canary::all().map(Self::Canary).chain(Mutation::ALL.iter().copied().map(Self::Mutation))
    }

    pub(crate) fn canary(self) -> Option<Canary> {
        match self {
            Self::Canary(canary) => Some(canary),
            Self::Mutation(_) => None,
        }
    }
}

impl fmt::Display for Injection {
    /// Writes the variant name in kebab case.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Canary(canary) => write!(f, "{canary}"),
            Self::Mutation(mutation) => {
                format!("{mutation:?}").char_indices().try_for_each(|(at, letter)| {
                    let dash = if at > 0 && letter.is_ascii_uppercase() { "-" } else { "" };
                    write!(f, "{dash}{}", letter.to_ascii_lowercase())
                })
            }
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
