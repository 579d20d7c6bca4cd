//! The web UI's dashboards. They are stored and replicated like saved searches, but an edit never silently replaces another.
//!
//! On one node, a write names the version that it replaces, and fails if that version is outdated. Two nodes can still each
//! accept a write, for example during a partition. The merge then keeps the earlier write as a conflict copy.

pub(crate) mod definition;
mod revision;

pub(crate) use self::revision::{DashboardError, Revision};

use crate::metadata::saved::{Entry, Name, Store};

/// This node's copy of all dashboards.
pub(crate) type Dashboards = Store<Revision>;

/// What a write expects to replace.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Precondition<'a> {
    /// There is no dashboard with the name.
    Absent,
    /// The dashboard has this version.
    Version(&'a str),
    /// The write is unconditional.
    Any,
}

impl Dashboards {
    /// Saves a dashboard, or deletes it if `definition` is `None`. The change is durable when this returns.
    pub(crate) async fn write(
        &self,
        name: Name,
        definition: Option<String>,
        precondition: Precondition<'_>,
    ) -> Result<Revision, DashboardError> {
        self.update(name, |current, at| match (current.filter(|one| one.content().is_some()), precondition) {
            (None, _) if definition.is_none() => Err(DashboardError::NotFound),
            // This makes it safe to repeat a request whose response was lost.
            (Some(live), _) if live.content() == definition.as_deref() => Ok(live.clone()),
            (Some(_), Precondition::Absent) => Err(DashboardError::Exists),
            (live, Precondition::Version(version)) if live.is_none_or(|live| live.version() != version) => {
                Err(DashboardError::Changed)
            }
            _ => Ok(Revision::after(current, at, definition)),
        })
        .await
    }
}
