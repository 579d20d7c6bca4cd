//! Keeps Grapevine's own tokens and keys out of everything that the distributor stores.

use anyhow::{Context, Result};
use grapevine_base::config::sections::cluster::Cluster;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::Tenant;
use grapevine_ingest::push::batch::PushBatch;
use grapevine_ingest::push::batch::origin::Origin;
use grapevine_ingest::push::error::PushError;
use grapevine_ingest::push::secrets::Redactor;
use grapevine_storage::durable;

use super::Distributor;

/// A node does not accept a longer key.
const KEY_BYTES_MAX: u64 = 64 << 10;

/// Creates a redactor that also knows the shared key of these settings.
pub(crate) async fn redactor(env: &Env, cluster: &Cluster) -> Result<Redactor> {
    if cluster.key_file.as_os_str().is_empty() {
        return Ok(Redactor::with_shared_key(cluster.key.reveal().trim_ascii()));
    }

    let path = cluster.key_file.clone();
    let read = env.exec.run(Lane::Disk, move || durable::read(&path, KEY_BYTES_MAX)).await;
    let key = read.context("failed to read `cluster.key_file`")?.unwrap_or_default();

    // A binary key cannot be part of a command line or a setting.
    Ok(Redactor::with_shared_key(grapevine_base::tls::text::decode(&key).unwrap_or_default().trim_ascii()))
}

impl Distributor {
    /// Sets the redactor.
    pub(crate) fn with_redactor(self, redactor: Redactor) -> Self {
        Distributor { redactor, ..self }
    }

    /// Replaces and counts the secrets in a batch.
    pub(super) fn redact(
        &self,
        tenant: &str,
        batch: &mut PushBatch,
        origin: &mut Origin,
    ) -> Result<(), PushError> {
        let count = self.redactor.redact(batch, origin, tenant)?;

        if count > 0 {
            self.metrics.redacted_secrets.get_or_create(&Tenant { tenant: tenant.to_owned() }).inc_by(count);
        }
        Ok(())
    }
}
