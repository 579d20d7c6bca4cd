//! Saves when sites were last seen, with few writes for any number of sites.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::fleet::Fleet;
use super::json::SiteState;
use super::presence::Presence;
use crate::metadata::saved::Name;
use crate::metadata::saved::sites::{LastSeen, Registration};

/// How often changes are saved, except for a site's first connection.
const INTERVAL: Duration = Duration::from_secs(60);
/// The pause between writes while many sites join.
const PAUSE: Duration = Duration::from_millis(200);
/// How many seconds the saved time of a connected site may be behind. It is that much too early after a crash.
const DRIFT_MAX: u64 = 10 * 60;

/// When a change must be saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// With another change, or at shutdown.
    Low,
    /// Within [`INTERVAL`].
    Normal,
    /// At once, because queries after a restart would not warn about a site that is not known to have joined.
    High,
}

/// Saves changes until the future is dropped.
pub(super) async fn keep_saving(fleet: &Fleet) {
    let (mut changes, mut checked) = (fleet.connections.subscribe(), Instant::now());
    loop {
        let is_due = checked.elapsed() >= INTERVAL;
        if is_due {
            checked = Instant::now();
        }
        if save(fleet, if is_due { Urgency::Normal } else { Urgency::High }).await {
            sleep(PAUSE).await;
            let _ = timeout(INTERVAL.saturating_sub(checked.elapsed()), changes.changed()).await;
        } else {
            sleep(INTERVAL).await;
        }
    }
}

/// Saves all changes if one of them has at least this urgency. Returns false if the write failed.
pub(super) async fn save(fleet: &Fleet, least: Urgency) -> bool {
    let (mut entries, mut is_needed): (Vec<(Name, Registration)>, bool) = (Vec::new(), false);
    for presence in fleet.all() {
        if let Some(seen) = presence.to_save()
            && let Some(urgency) = urgency(&presence, &seen)
        {
            is_needed |= urgency >= least;
            entries.push((
                Registration::key(&presence.name),
                Registration { seen: Some(seen), ..presence.entry },
            ));
        }
    }
    if is_needed && let Err(error) = fleet.registry.merge(entries).await {
        tracing::warn!(%error, "failed to save when sites were last seen; retrying");
        return false;
    }
    true
}

/// Returns `None` if nothing has changed.
fn urgency(presence: &Presence, current: &LastSeen) -> Option<Urgency> {
    let Some(saved) = &presence.entry.seen else { return Some(Urgency::High) };
    match saved.time.abs_diff(current.time) {
        _ if saved.version.is_empty() && !current.version.is_empty() => Some(Urgency::High),
        0 if saved.version == current.version => None,
        ..DRIFT_MAX if presence.state() == SiteState::Online => Some(Urgency::Low),
        _ => Some(Urgency::Normal),
    }
}
