//! Finds the name under which an agent without a host credential reports.

use std::collections::BTreeSet;

use grapevine_pipeline::labels::Labels;

use crate::config::{Client, Job, Source};
use crate::discovery::{host_name, to_targets};

/// The name that the agent puts on its own lines, or else that of the machine. A pod has no lasting name of its own.
pub(crate) fn reported_name(client: &Client, jobs: &[Job]) -> Option<String> {
    let is_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();

    from_labels(client, jobs).or_else(|| (!is_pod).then(host_name))
}

/// Jobs that disagree read the logs of other hosts, as do syslog jobs.
fn from_labels(client: &Client, jobs: &[Job]) -> Option<String> {
    let mut targets: Vec<Labels> = Vec::new();
    for job in jobs {
        match &job.source {
            Source::Files(files) => {
                targets.extend(
                    to_targets(&files.targets, &job.rules, &host_name())
                        .into_iter()
                        .map(|target| target.labels),
                );
            }
            Source::Journal(journal) => targets.push(journal.labels.clone()),
            _ => {}
        }
    }

    ["host", "hostname"].into_iter().find_map(|label| {
        let external = client.external_labels.get(label);
        let names: BTreeSet<&String> =
            targets.iter().filter_map(|labels| labels.get(label).or(external)).collect();
        let common = names.first().copied().filter(|_| names.len() == 1);

        common.or(external).filter(|name| !name.is_empty()).cloned()
    })
}

#[cfg(test)]
mod tests {
    use super::from_labels;
    use crate::config::Config;
    use crate::flags::Flags;

    #[test]
    fn the_name_is_the_label_of_the_agents_own_lines() {
        for (external, file, journal, expected) in [
            ("", "", "", None),
            ("hostname: a", "", "", Some("a")),
            ("", "host: a", "", Some("a")),
            ("host: a", "host: b", "", Some("a")),
            ("host: a", "host: b", "host: b", Some("b")),
            ("", "host: a", "host: b", None),
        ] {
            let text = format!(
                "clients: [{{url: 'http://server', external_labels: {{{external}}}}}]\n\
                 scrape_configs: [{{static_configs: [{{labels: {{__path__: /a, {file}}}}}]}}, \
                 {{journal: {{labels: {{{journal}}}}}}}]"
            );
            let (config, _) = Config::parse(&text, &Flags::default()).unwrap();

            assert_eq!(from_labels(&config.clients[0], &config.jobs).as_deref(), expected, "{text}");
        }
    }
}
