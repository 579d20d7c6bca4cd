//! Applies a reloaded configuration to the running node, for the settings that can change without a restart.

use std::sync::{Arc, PoisonError};

use grapevine_base::config::Config;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::config::reload::Change;
use grapevine_base::workers::Workers;
use grapevine_ingest::pipeline::lint;

use super::Node;
use crate::ruler::notifications::receivers::Receivers;
use crate::sites::settings::Settings;
use crate::stores::buckets::rotate_keys;

impl Node {
    /// The current configuration.
    pub fn in_effect(&self) -> Arc<Config> {
        self.in_effect.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Rereads the pipeline file, if there is one.
    ///
    /// # Errors
    /// The file is invalid. The current pipeline then stays in effect.
    pub fn reload_pipeline(&self) -> anyhow::Result<()> {
        self.distributor.pipeline().map_or(Ok(()), |pipeline| pipeline.reload(&self.metrics))?;
        self.report_selectors();
        Ok(())
    }

    pub(super) fn report_selectors(&self) {
        lint::report(&self.limits, self.distributor.pipeline(), &self.metrics);
    }

    /// Applies a new configuration. Returns which settings were applied, and which require a restart.
    ///
    /// # Errors
    /// The configuration is invalid. The current one then stays in effect.
    pub fn reload(&self, new: &Config) -> anyhow::Result<Change> {
        // The file is read before the lock is taken, because requests wait for that lock.
        let path = &new.rules.receivers;
        let is_new_path = *path != self.in_effect().rules.receivers;
        let receivers = is_new_path.then(|| Receivers::read(path)).transpose()?;

        let mut in_effect = self.in_effect.write().unwrap_or_else(PoisonError::into_inner);
        let change = in_effect.changed_to(new);
        if change.taken.is_empty() {
            return Ok(change);
        }
        let limits = change.config.tenant_limits();
        let retention = Retention::new(&limits)?;
        let site = Settings::new(&change.config)?;
        self.limits.replace(&limits)?;
        self.compactor.reload(&in_effect, &change.config, &retention)?;
        self.replication.iter().for_each(|replication| replication.set_disk_limits(&change.config.disk));
        self.ruler.take_over(change.config.rules.clone())?;
        if let Some(receivers) = receivers {
            self.ruler.tell_these(receivers);
        }
        self.distributor.pin_labels_of_site(&change.config.site);
        self.uplink.reload(site);
        self.hosts.reload(&change.config);
        rotate_keys(&self.store, &in_effect, &change.config);
        // A rate that was set with `grapevine workers` stays until the setting itself changes.
        if change.taken.iter().any(|name| name == "cluster.rebalance_rate_max") {
            set_rebalance_rate(&self.workers, &change.config);
        }
        self.metrics.show_limits(&limits);
        self.report_selectors();
        *in_effect = Arc::new(change.config.clone());
        Ok(change)
    }
}

/// Applies `cluster.rebalance_rate_max`, if the node has workers that move packs.
pub(super) fn set_rebalance_rate(workers: &Workers, config: &Config) {
    for worker in ["rebalance", "move"].into_iter().filter_map(|name| workers.get(name)) {
        worker.set_rate(Some(config.cluster.rebalance_rate_max.0));
    }
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::Config;
    use serde_json::json;

    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;
    const DAY: i64 = 86_400 * SECOND;

    #[tokio::test]
    async fn a_reload_applies_limits_retention_and_disk_settings_unless_it_is_invalid() {
        let bed = Testbed::new(NOW, &[]).await;
        let old = (*bed.node.in_effect()).clone();
        let mut new = old.clone();
        new.limits = Config::load(
            "[limits]\nmax_line_size = '4B'\nretention_period = '2d'\nretention_stream = [{selector = \
             '{a=\"b\"}', period = '9d'}]",
            [],
            [],
        )
        .unwrap()
        .limits;
        new.disk.refuse_percent = 50;
        new.server.http_listen = "127.0.0.1:1".to_owned();
        let push = async |line: &str, age: i64| {
            let values = json!([[(NOW - age).to_string(), line]]);
            let body = json!({"streams": [{"stream": {"app": "a"}, "values": values}]});
            bed.call("POST", "/loki/api/v1/push", Some(body)).await.0.as_u16()
        };
        assert_eq!([push("longer", 1).await, push("old", 5 * DAY).await], [204, 204]);
        let change = bed.node.reload(&new).unwrap();
        assert_eq!(change.restart, ["http_listen"]);
        assert!(change.taken.contains(&"disk.refuse_percent".to_owned()), "{:?}", change.taken);
        assert_eq!([push("longer", 1).await, push("old", 5 * DAY).await], [400, 400]);
        let (_, shown) = bed.call("GET", "/config", None).await;
        assert!(shown.contains("refuse_percent = 50") && !shown.contains("127.0.0.1:1\""), "{shown}");

        let mut broken = new.clone();
        broken.limits.max_line_size = old.limits.max_line_size;
        broken.limits.retention_stream[0].selector = "{".to_owned();
        bed.node.reload(&broken).unwrap_err();
        assert_eq!(push("longer", 1).await, 400);
    }
}
