//! Translates the module names of `log.level`, such as `grapevine::querier`, to the paths of the internal crates.

/// The modules that log: their name after `grapevine::`, and their path after `grapevine_`.
const MODULES: &[(&str, &str)] = &[
    ("access", "access"),
    ("api", "server::api"),
    ("api::listen", "server::api::transport::listen"),
    ("api::ops", "server::api::admin::ops"),
    ("api::rules", "server::api::alerting::rules"),
    ("api::tail", "server::api::read::tail"),
    ("api::tls", "server::api::transport::tls"),
    ("audit", "server::audit"),
    ("backup", "server::backup"),
    ("clock", "base::clock"),
    ("cluster", "cluster"),
    ("cluster::clone", "cluster::failures::clone"),
    ("cluster::forgotten", "cluster::failures::forgotten"),
    ("compactor", "server::compactor"),
    ("deletes", "ingest::deletes"),
    ("distributor", "server::distributor"),
    ("doctor", "cluster::doctor"),
    ("housekeeping", "server::compactor"),
    ("ingester", "ingest::ingester"),
    ("ingester::group_bloom", "ingest::ingester::packs::group_bloom"),
    ("ingester::upload", "ingest::ingester::packs::upload"),
    ("logging", "base::telemetry::logging"),
    ("node", "server::node"),
    ("querier", "querier"),
    ("replication", "server::replication"),
    ("ruler", "server::ruler"),
    ("ruler::alertmanager", "server::ruler::notifications::alertmanager"),
    ("ruler::deadman", "server::ruler::notifications::deadman"),
    ("ruler::delivery", "server::ruler::notifications::delivery"),
    ("rules", "server::metadata::rules"),
    ("sites", "server::sites"),
    ("state_file", "base::state_file"),
    ("syslog", "server::listeners::syslog"),
    ("workers", "base::workers"),
];

/// The same for the command line, whose paths stay below `grapevine::`.
const CLI_MODULES: &[(&str, &str)] = &[
    ("cli::collect", "cli::server::log_sources"),
    ("cli::demo", "cli::server::demo"),
    ("cli::departure", "cli::server::shutdown"),
    ("cli::notify", "cli::server::notify"),
    ("cli::reload", "cli::server::reload"),
    ("cli::serve", "cli::server::serve"),
];

/// Returns a filter directive with the path under which its module logs. Other directives are returned unchanged.
pub(super) fn translate(directive: &str) -> String {
    let internal = MODULES.iter().map(|(name, path)| (name, format!("grapevine_{path}")));
    let cli = CLI_MODULES.iter().map(|(name, path)| (name, format!("grapevine::{path}")));

    let matches = internal.chain(cli).filter_map(|(name, path)| {
        let rest = directive.strip_prefix("grapevine::")?.strip_prefix(name)?;
        (rest.is_empty() || rest.starts_with([':', '=', '['])).then_some((path, rest))
    });
    matches
        .min_by_key(|(_, rest)| rest.len())
        .map_or_else(|| directive.to_owned(), |(path, rest)| path + rest)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn a_module_of_the_command_line_keeps_its_released_name() {
        for name in ["grapevine::cli::serve=debug", "grapevine::cli::server::serve=debug"] {
            assert_eq!(super::translate(name), "grapevine::cli::server::serve=debug");
        }
    }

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
