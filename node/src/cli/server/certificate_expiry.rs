//! Checks the certificate that a node serves, and the CA that its hosts pin, for their expiry.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::exec::Lane;
use grapevine_base::tls::pem;
use grapevine_server::api::transport::tls::Certificate;
use grapevine_server::node::Node;
use rustls::pki_types::CertificateDer;
use tokio::time::sleep;

use crate::cli::client::saved::{SERVICE_DIR, SavedConnection};

/// The time between two checks, and so the time for which a renewed certificate can still be reported.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the future is dropped.
pub(super) async fn watch(node: Arc<Node>, certificate: Arc<Certificate>) {
    loop {
        // `grapevine setup` saves the connection beside the users file, unless that was configured before. A CA of another
        // setup does no harm, because only the issuers of the certificate are checked.
        let beside_users = node.config.http.users.with_file_name("");
        let directories: [PathBuf; 3] = [beside_users, node.env.data_dir.join("config"), SERVICE_DIR.into()];
        let read = move || Vec::from_iter(directories.iter().filter_map(|dir| pinned(dir)).flatten());
        let pinned = node.env.exec.run(Lane::Disk, read).await;

        node.ruler.check_certificates(&certificate.chain(), &pinned);
        sleep(INTERVAL).await;
    }
}

/// The certificates that invitations carry, if `grapevine setup` has configured this directory.
fn pinned(dir: &Path) -> Option<Vec<CertificateDer<'static>>> {
    pem::certificates(&SavedConnection::read(dir).ok()??.ca_cert?).ok()
}
