//! Gives the service access to a configuration that was copied from another machine.
//!
//! The group and the drop-in of `setup` are not in the copy, and the copied files belong to root or to the old machine's group.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Result;
use grapevine_base::config::Config;

use super::systemd;
use crate::cli::client::saved::{self, SERVICE_DIR};
use crate::cli::server::service::{self, systemctl};

/// Repeats what `setup` does outside the configuration directory, if that directory was set up.
pub(crate) fn repair_access() -> Result<()> {
    let dir = Path::new(SERVICE_DIR);
    if !dir.join(saved::FILE_NAME).exists() || !Path::new("/run/systemd/system").exists() {
        return Ok(());
    }
    let (Some(config_file), sources) = service::own_sources()? else { return Ok(()) };
    // Files that the unit passes as credentials need no access. The caller reports an invalid configuration.
    let Ok(config) = Config::load(&sources.file, Vec::new(), sources.flags) else { return Ok(()) };

    let readers = systemd::prepare(&config_file)?;
    for path in [&config.http.tls_cert, &config.http.tls_key, &config.http.users, &config.rules.receivers] {
        if path.starts_with(dir)
            && path.symlink_metadata().is_ok_and(|found| found.is_file())
            && !is_readable(path)?
        {
            readers.apply(path)?;
            eprintln!("Allowed the service to read `{}`.", path.display());
        }
    }
    Ok(())
}

/// Whether a file's permissions admit the service's user or one of its groups.
fn is_readable(path: &Path) -> Result<bool> {
    let file = path.metadata()?;
    let has = |database: &str, property: &str, id: u32| -> Result<bool> {
        let names = systemctl(&["show", "--value", "--property", property, "grapevine"])?;
        let id = id.to_string();
        let entry = systemd::output_of("getent", &[database, &id]).unwrap_or_default();

        Ok(names.split_whitespace().any(|name| name == id || entry.split(':').next() == Some(name)))
    };

    Ok(file.mode() & 0o004 != 0
        || file.mode() & 0o040 != 0 && has("group", "Group,SupplementaryGroups", file.gid())?
        || has("passwd", "User", file.uid())?)
}
