//! The `[hub]` settings.

use crate::config::keys::table;
use crate::config::units::Period;

table! {
    /// Settings of a node that [sites](sites.md) connect to. They have no effect until a site is invited.
    HubWritten => Hub {
        /// How long a query waits for a site from which nothing arrives. The result then has a warning. A site that scans
        /// for a long time or transfers slowly is not silent.
        site_timeout: Period = Period(std::time::Duration::from_secs(10)),
        /// How long a site may be offline, and how far its forwarding may lag, before `grapevine doctor` and the bundled
        /// alerts report it.
        alert_after: Period = Period(std::time::Duration::from_secs(3600)),
        /// Base URLs at which sites and hosts reach this node, such as `https://hub1.example.com`. They learn the URLs of all
        /// nodes, and use another one if a node fails. If empty, a cluster node derives its URL from `http_listen` and
        /// `http.tls_cert`. Set it if the node is behind its own reverse proxy or NAT.
        urls: Vec<String> = Vec::new(),
        /// Names for which joined hosts accept certificates from public CAs, such as that of a reverse proxy in `hub.urls`.
        /// `grapevine setup` adds those that it finds. The names in this node's own public certificate need not be listed.
        public_ca_names: Vec<String> = Vec::new(),
    }
}

impl Hub {
    /// Checks the durations.
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.site_timeout.is_zero() || self.site_timeout > Period::days(1) {
            let timeout = self.site_timeout;
            return Err(format!(
                "invalid `hub.site_timeout` `{timeout}`; it must be more than 0 and at most `1d`"
            ));
        }
        if self.alert_after.is_zero() {
            return Err("invalid `hub.alert_after`; it must be more than 0".to_owned());
        }
        Ok(())
    }
}
