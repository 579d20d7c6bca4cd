//! Injected bugs, which prove that the simulator detects real ones.
//!
//! Some are in the simulated environment, which then behaves as if the node had omitted a step such as a
//! sync. The others are in the node itself, and are compiled in only for this crate.

use std::fmt;
use std::str::FromStr;

use grapevine_agent::planted as of_agent;
use grapevine_base::planted::{self, Bug};

/// A bug to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
    /// File syncs have no effect, as if the node acknowledged before syncing.
    SyncsLie,
    /// Directory syncs have no effect, as if the node omitted them.
    FolderSyncsLie,
    /// Puts to the chunk store have no effect, as if the node released a pack before it was stored.
    PutsLie,
    /// A bug in the node's code.
    InNodes(Bug),
    /// A bug in the agent's code.
    InAgent(of_agent::Bug),
}

impl Canary {
    /// All injectable bugs.
    pub fn all() -> impl Iterator<Item = Self> {
        let ground = [Canary::SyncsLie, Canary::FolderSyncsLie, Canary::PutsLie];
        ground.into_iter().chain(Bug::ALL.map(Canary::InNodes)).chain(of_agent::Bug::ALL.map(Canary::InAgent))
    }

    /// Enables the bug in this process, if it is in the node or the agent.
    pub fn plant(self) {
        match self {
            Canary::InNodes(bug) => planted::plant(bug),
            Canary::InAgent(bug) => of_agent::plant(bug),
            Canary::SyncsLie | Canary::FolderSyncsLie | Canary::PutsLie => {}
        }
    }
}

impl fmt::Display for Canary {
    /// Writes the variant name in kebab case: `AnswersUnsynced` becomes `answers-unsynced`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Canary::InNodes(bug) => format!("{bug:?}"),
            Canary::InAgent(bug) => format!("{bug:?}"),
            ground => format!("{ground:?}"),
        };
        for (at, letter) in name.char_indices() {
            if at > 0 && letter.is_ascii_uppercase() {
                f.write_str("-")?;
            }
            write!(f, "{}", letter.to_ascii_lowercase())?;
        }
        Ok(())
    }
}

impl FromStr for Canary {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Canary::all().find(|canary| canary.to_string() == text).ok_or_else(|| {
            let names: Vec<String> = Canary::all().map(|canary| canary.to_string()).collect();
            format!("unknown bug `{text}`; valid names: {}", names.join(", "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Canary;

    #[test]
    fn every_bug_is_found_again_by_its_name() {
        for canary in Canary::all() {
            assert_eq!(canary.to_string().parse(), Ok(canary));
        }
        assert_eq!(Canary::all().nth(3).unwrap().to_string(), "answers-unsynced");
        assert!("no-bug".parse::<Canary>().unwrap_err().contains("`no-bug`; valid names: syncs-lie, "));
    }
}
