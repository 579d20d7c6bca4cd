//! Generates the streams of a site over several days, from `site.txt` or from real logs. Every run gives the same lines.

use std::path::Path;

use anyhow::{Result, ensure};
use grapevine_storage::testdata::Random;

use super::template::{LineWriter, Template, Vocabulary};
use super::{DAY_S, Period, SECOND_NS};
use crate::bench::load::{HOSTS, read_corpus};

/// The client that has [`RARE_LINES`] lines in 28 days.
pub(super) const RARE_CLIENT: &str = "198.51.100.177";
const RARE_LINES: i64 = 20;
/// The streams are divided among this many senders, so that concurrent pushes have different streams.
const SENDERS: usize = 8;
/// The mean size of a push, unless that would leave less than one push an hour for each sender.
const PUSH_BYTES: u64 = 1 << 20;

struct Service {
    name: String,
    /// The share of all bytes.
    share: f64,
    hosts: std::ops::Range<usize>,
    /// A generated template is repeated according to its weight.
    templates: Vec<Template>,
}

impl Service {
    fn mean_line_bytes(&self) -> f64 {
        let mut writer = LineWriter::new(0, 0);
        let bytes: usize = self.templates.iter().map(|template| writer.line(template, 0).len() + 1).sum();

        bytes as f64 / self.templates.len() as f64
    }
}

struct Stream<'a> {
    service: &'a Service,
    host: usize,
    writer: LineWriter,
    lines_per_window: f64,
    /// The fraction of a line that earlier windows have left over.
    remainder: f64,
    /// The next line of a real log.
    position: usize,
}

/// The part of a push that belongs to one stream.
pub(super) struct StreamLines<'a> {
    pub(super) service: &'a str,
    pub(super) host: String,
    pub(super) lines: Vec<(i64, String)>,
}

/// The services of a site.
pub(in crate::bench) struct Site {
    services: Vec<Service>,
    /// Real lines keep their order.
    is_real: bool,
    rare_line: Template,
}

impl Site {
    /// With a corpus, each of its `*.log` files is a service.
    pub(in crate::bench) fn new(corpus: Option<&Path>) -> Result<Self> {
        let vocabulary = Vocabulary::new();
        let services = corpus.map_or_else(|| generated_services(&vocabulary), real_services)?;
        let request = r#" - - [{clf}] "GET {path} HTTP/1.1" 200 {200~90000} "-" "{browser}""#;

        Ok(Site {
            services,
            is_real: corpus.is_some(),
            rare_line: vocabulary.parse(&format!("{RARE_CLIENT}{request}")),
        })
    }

    /// Returns a function that writes the next line of a service on a host for a time. The services repeat.
    pub(in crate::bench) fn writer(
        &self,
        service: usize,
        host: usize,
        seed: u64,
    ) -> impl FnMut(i64) -> String {
        let templates: &[Template] = &self.services[service % self.services.len()].templates;
        let (mut writer, mut random) = (LineWriter::new(seed, host), Random(seed));

        move |time_ns| writer.line(&templates[random.below(templates.len() as u64) as usize], time_ns)
    }

    /// Passes about `bytes` of text to `push`, in order of time. Noon has three times as many lines as midnight.
    pub(super) fn generate(
        &self,
        period: Period,
        bytes: u64,
        mut push: impl FnMut(&[StreamLines<'_>]) -> Result<()>,
    ) -> Result<()> {
        let windows = i64::try_from(bytes / PUSH_BYTES / SENDERS as u64)?.max(period.days() * 24);
        let window_ns = period.seconds() * SECOND_NS / windows;
        let rare_lines = (RARE_LINES * period.days() / 28).max(2);
        let mut streams = self.streams(bytes as f64 / windows as f64);
        let mut random = Random(0);

        for window in 0..windows {
            let start_ns = period.start_s * SECOND_NS + window * window_ns;
            let time_of_day = (start_ns / SECOND_NS % DAY_S) as f64 / DAY_S as f64;
            let activity = 1.0 - (time_of_day * std::f64::consts::TAU).cos() / 2.0;

            for sender in 0..SENDERS {
                let own = streams.iter_mut().skip(sender).step_by(SENDERS);
                let mut parts: Vec<_> = own
                    .map(|stream| self.lines(stream, (start_ns, window_ns), activity, &mut random))
                    .collect();
                if sender == 0 && (window + 1) * rare_lines / windows > window * rare_lines / windows {
                    parts[0].lines.insert(0, (start_ns, streams[0].writer.line(&self.rare_line, start_ns)));
                }

                parts.retain(|part| !part.lines.is_empty());
                if !parts.is_empty() {
                    push(&parts)?;
                }
            }
        }
        Ok(())
    }

    fn streams(&self, window_bytes: f64) -> Vec<Stream<'_>> {
        let mut streams = Vec::new();
        for service in &self.services {
            let lines_per_window =
                window_bytes * service.share / service.mean_line_bytes() / service.hosts.len() as f64;

            for host in service.hosts.clone() {
                let writer = LineWriter::new(1000 + streams.len() as u64, host);
                let position = host * service.templates.len() / service.hosts.len();
                streams.push(Stream { service, host, writer, lines_per_window, remainder: 0.0, position });
            }
        }
        streams
    }

    fn lines<'a>(
        &self,
        stream: &mut Stream<'a>,
        (start_ns, window_ns): (i64, i64),
        activity: f64,
        random: &mut Random,
    ) -> StreamLines<'a> {
        let due = stream.remainder + stream.lines_per_window * activity;
        let count = due as i64;
        stream.remainder = due.fract();

        let service = stream.service;
        let mut lines = Vec::with_capacity(count as usize);
        for n in 0..count {
            let gap_ns = window_ns / count;
            let time_ns = start_ns + n * gap_ns + random.below(gap_ns as u64) as i64;
            let choice = if self.is_real { stream.position } else { random.draw() as usize };

            lines.push((
                time_ns,
                stream.writer.line(&service.templates[choice % service.templates.len()], time_ns),
            ));
            stream.position += 1;
        }
        StreamLines { service: &service.name, host: format!("host-{:02}", stream.host), lines }
    }
}

fn generated_services(vocabulary: &Vocabulary) -> Result<Vec<Service>> {
    let mut services: Vec<Service> = Vec::new();
    for line in include_str!("site.txt").lines().filter(|line| !line.starts_with('#')) {
        if let ["service", name, percent, first, count] = line.split(' ').collect::<Vec<_>>()[..] {
            let first: usize = first.parse()?;
            let hosts = first..first + count.parse::<usize>()?;
            services.push(Service {
                name: name.to_owned(),
                share: percent.parse::<f64>()? / 100.0,
                hosts,
                templates: Vec::new(),
            });
        } else if let Some((weight, text)) = line.split_once(' ') {
            let service = services.last_mut().expect("a template follows its service");
            service.templates.extend(std::iter::repeat_n(vocabulary.parse(text), weight.parse()?));
        }
    }
    Ok(services)
}

fn real_services(corpus: &Path) -> Result<Vec<Service>> {
    let mut logs = read_corpus(corpus)?;
    logs.retain(|log| !log.lines.is_empty());
    ensure!(!logs.is_empty(), "`{}` has no `*.log` file with lines", corpus.display());

    let share = 1.0 / logs.len() as f64;
    let services = logs.into_iter().map(|log| {
        let templates = log.lines.iter().map(|line| Template::of_real_line(&String::from_utf8_lossy(line)));
        Service { name: log.name, share, hosts: 0..HOSTS, templates: templates.collect() }
    });
    Ok(services.collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{DAY_S, Period, RARE_CLIENT, SECOND_NS, Site};

    #[test]
    fn a_month_has_its_size_its_streams_and_the_rare_client() {
        let period = Period { start_s: 20_000 * DAY_S, end_s: 20_028 * DAY_S };
        let mut streams: BTreeMap<_, Vec<(i64, String)>> = BTreeMap::new();
        let generated = Site::new(None).unwrap().generate(period, 2_000_000, |parts| {
            for part in parts {
                streams
                    .entry((part.service.to_owned(), part.host.clone()))
                    .or_default()
                    .extend_from_slice(&part.lines);
            }
            Ok(())
        });
        generated.unwrap();

        let lines = || streams.values().flatten();
        assert_eq!(streams.len(), 146);
        assert!(streams.values().all(|lines| lines.is_sorted()));
        assert!(lines().all(|(time_ns, _)| (period.start_s..period.end_s).contains(&(time_ns / SECOND_NS))));
        assert!(lines().map(|(_, line)| line.len() + 1).sum::<usize>().abs_diff(2_000_000) < 60_000);
        assert_eq!(lines().filter(|(_, line)| line.contains(RARE_CLIENT)).count(), 20);
    }
}
