//! The user manual, embedded in the binary so that `grapevine help` and the web UI show the same text.

/// The name and Markdown source of each page. `tests/docs/examples.rs` checks their code blocks.
pub const PAGES: &[(&str, &str)] = &[
    ("contents", include_str!("../manual/contents.md")),
    ("quickstart", include_str!("../manual/quickstart.md")),
    ("server", include_str!("../manual/server.md")),
    ("incident", include_str!("../manual/incident.md")),
    ("concepts", include_str!("../manual/concepts.md")),
    ("loki", include_str!("../manual/loki.md")),
    ("collecting", include_str!("../manual/collecting.md")),
    ("hosts", include_str!("../manual/hosts.md")),
    ("agent", include_str!("../manual/agent.md")),
    ("recipes", include_str!("../manual/recipes.md")),
    ("syslog", include_str!("../manual/syslog.md")),
    ("senders", include_str!("../manual/senders.md")),
    ("pipeline", include_str!("../manual/pipeline.md")),
    ("page", include_str!("../manual/page.md")),
    ("search", include_str!("../manual/search.md")),
    ("formats", include_str!("../manual/formats.md")),
    ("querying", include_str!("../manual/querying.md")),
    ("logql-examples", include_str!("../manual/logql-examples.md")),
    ("traces", include_str!("../manual/traces.md")),
    ("errors", include_str!("../manual/errors.md")),
    ("changes", include_str!("../manual/changes.md")),
    ("dashboards", include_str!("../manual/dashboards.md")),
    ("alerts", include_str!("../manual/alerts.md")),
    ("install", include_str!("../manual/install.md")),
    ("compose", include_str!("../manual/compose.md")),
    ("kubernetes", include_str!("../manual/kubernetes.md")),
    ("configuration", include_str!("../manual/configuration.md")),
    ("sizing", include_str!("../manual/sizing.md")),
    ("storage", include_str!("../manual/storage.md")),
    ("backup", include_str!("../manual/backup.md")),
    ("cluster", include_str!("../manual/cluster.md")),
    ("sites", include_str!("../manual/sites.md")),
    ("upgrade", include_str!("../manual/upgrade.md")),
    ("troubleshooting", include_str!("../manual/troubleshooting.md")),
    ("security", include_str!("../manual/security.md")),
    ("ldap", include_str!("../manual/ldap.md")),
    ("oidc", include_str!("../manual/oidc.md")),
    ("label-access", include_str!("../manual/label-access.md")),
    ("audit", include_str!("../manual/audit.md")),
    ("key-rotation", include_str!("../manual/key-rotation.md")),
    ("cli", include_str!("../manual/cli.md")),
    ("settings", include_str!("../manual/settings.md")),
    ("api", include_str!("../manual/api.md")),
    ("metrics", include_str!("../manual/metrics.md")),
    ("findings", include_str!("../manual/findings.md")),
    ("warnings", include_str!("../manual/warnings.md")),
    ("sources", include_str!("../manual/sources.md")),
    ("shippers", include_str!("../manual/shippers.md")),
    ("stages", include_str!("../manual/stages.md")),
    ("alert-delivery", include_str!("../manual/alert-delivery.md")),
    ("durability", include_str!("../manual/durability.md")),
    ("logql", include_str!("../manual/logql.md")),
    ("support", include_str!("../manual/support.md")),
    ("benchmarks", include_str!("../manual/benchmarks.md")),
];

/// The changelog is no part of the table of contents, but the page on upgrades links to its steps.
const CHANGELOG: (&str, &str) = ("changelog", include_str!("../../CHANGELOG.md"));

/// Returns a page without the HTML comments that mark its code blocks for the tests, and without its pictures, which
/// are not embedded. `ui` is an alias of `page`.
pub fn text(topic: &str) -> Option<String> {
    let topic = if topic == "ui" { "page" } else { topic };
    let (_, page) = PAGES.iter().chain([&CHANGELOG]).find(|(name, _)| *name == topic)?;
    let paragraphs = page.split_inclusive("\n\n").filter(|paragraph| !paragraph.starts_with("!["));
    let lines = paragraphs.flat_map(str::lines).filter(|line| !line.starts_with("<!--"));
    Some(lines.flat_map(|line| [line, "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::{PAGES, text};

    #[test]
    fn pages_are_shown_without_test_markers() {
        for (name, _) in PAGES {
            let text = text(name).unwrap();
            assert!(text.starts_with("# ") && !text.contains("<!--"), "{name}");
        }
        assert_eq!(text("nothing"), None);
    }

    #[test]
    fn the_upgrade_steps_of_earlier_releases_are_embedded() {
        assert!(text("changelog").unwrap().contains("### Upgrading from 0.6.0\n"));
    }
}
