//! Sets up TLS for a bucket as Loki's configuration describes it.

use anyhow::Result;
use grapevine_base::tls;
use grapevine_storage::chunk_store::S3Client;

use crate::config::stores::Trust;
use crate::report::{Failure, Reporter};

pub(super) fn client(trust: &Trust) -> Result<S3Client> {
    tls::install_crypto();
    let config = match trust {
        Trust::System => return Ok(S3Client::default()),
        Trust::CaFile(path) => tls::trust::system_and_file(path).map_err(|error| {
            Failure::Usage(format!("cannot {error:#}; if it has another path on this host, use --path-map"))
        })?,
        Trust::Any => tls::trust::any_server(),
    };
    Ok(S3Client::default().with_tls(config))
}

pub(super) fn warn_if_unverified(trust: &Trust, url: &str, reporter: &Reporter) {
    if *trust == Trust::Any {
        reporter.warn(format!(
            "the TLS certificate for `{url}` is not verified, because Loki's `insecure_skip_verify` is set"
        ));
    }
}
