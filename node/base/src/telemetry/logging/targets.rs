//! Translates the module names of `log.level`, such as `grapevine::querier`, to the paths of the internal crates.

/// The top-level modules that log: their name after `grapevine::`, and their path after `grapevine_`.
const MODULES: &[(&str, &str)] = &[
    ("access", "access"),
    ("api", "server::api"),
    ("audit", "server::audit"),
    ("backup", "server::backup"),
    ("clock", "base::clock"),
    ("cluster", "cluster"),
    ("compactor", "server::compactor"),
    ("deletes", "ingest::deletes"),
    ("distributor", "server::distributor"),
    ("doctor", "cluster::doctor"),
    ("housekeeping", "server::compactor"),
    ("ingester", "ingest::ingester"),
    ("logging", "base::telemetry::logging"),
    ("node", "server::node"),
    ("querier", "querier"),
    ("replication", "server::replication"),
    ("ruler", "server::ruler"),
    ("rules", "server::metadata::rules"),
    ("sites", "server::sites"),
    ("state_file", "base::state_file"),
    ("syslog", "server::listeners::syslog"),
    ("workers", "base::workers"),
];

/// Returns a filter directive with the path under which its module logs. Other directives are returned unchanged.
pub(super) fn translate(directive: &str) -> String {
    let translated = MODULES.iter().find_map(|(name, path)| {
        let rest = directive.strip_prefix("grapevine::")?.strip_prefix(name)?;
        (rest.is_empty() || rest.starts_with([':', '=', '['])).then(|| format!("grapevine_{path}{rest}"))
    });
    translated.unwrap_or_else(|| directive.to_owned())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn every_name_leads_to_a_module_that_exists() {
        for (name, path) in super::MODULES {
            let (package, module) = path.split_once("::").unwrap_or((path, ""));
            let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
                .join(format!("../{package}/src/{}", module.replace("::", "/")));
            assert!(folder.is_dir() || folder.with_extension("rs").is_file(), "{name}");
        }
    }
}
