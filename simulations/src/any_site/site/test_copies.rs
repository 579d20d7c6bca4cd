//! A copy of a site for a test, which has the stores of the original in its configuration at first.

use std::time::Duration;

use anyhow::Result;

use super::hosts::{RESTART, SPARE, name};
use super::{Site, note};
use crate::any_site::process::Command;

/// How long the copy runs with each configuration.
const TRIAL: Duration = Duration::from_secs(30);

impl Site {
    /// Starts a disk image of a single node, or a new cluster with the same key. The operator then removes the stores there.
    pub(super) fn run_test_copy(&mut self) -> Result<()> {
        self.settle()?;
        self.kill(SPARE, None);
        let original = self.members()[0];
        let mut settings = self.hosts[original].settings.clone();
        settings.retain(|key, _| {
            key == "cluster.key" || !(key.starts_with("cluster.") || key.starts_with("disk."))
        });

        if self.is_cluster() {
            settings.insert("cluster.name".into(), name(SPARE));
            self.cluster.disk(SPARE).wipe()?;
        } else {
            self.stop(&[original], Some(RESTART))?;
            self.cluster.disk(SPARE).copy_from(self.cluster.disk(original))?;
            self.pass(TRIAL)?;
        }
        self.hosts[SPARE].settings = settings;
        self.clients.are_active = true;

        for _ in 0..2 {
            self.start(SPARE, Command::Serve)?;
            self.pass(TRIAL)?;
            self.request(SPARE, "POST /workers/move/run").map(drop)?;
            self.stop(&[SPARE], None)?;

            note(Some(SPARE), "the operator removes the stores from the configuration");
            self.hosts[SPARE].settings.retain(|key, _| key != "chunk_store" && key != "cold.store");
        }
        Ok(())
    }
}
