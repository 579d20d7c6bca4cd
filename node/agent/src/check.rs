//! `grapevine agent check`: shows what each pipeline stage does to sample lines, and what would be sent.

use std::fmt::Write as _;
use std::io;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use grapevine_pipeline::clock::{Clock, Stamps};
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::{FILENAME, Labels, TENANT, to_selector, visible};
use grapevine_pipeline::stages::Now;
use grapevine_tls::encoding::{UTF_8, named};

use crate::config::{Config, Job, Limits, Source};
use crate::discovery::{host_name, to_targets};
use crate::files::disk::{OpenFile, Stat};
use crate::files::tail::{Position, Read, Tail};
use crate::files::{inflate, losses};
use crate::metrics::{INPUT_LOSSES, Metrics};
use crate::run::worker::shown;

/// Maximum size of the input, before and after decompression. The report is built in memory.
pub(crate) const INPUT_BYTES_MAX: u64 = 16 << 20;
/// The name of the source in warnings.
const SOURCE: &str = "standard input";

/// Runs lines through the stages of a job (by default the first) and describes each step.
///
/// # Errors
/// There is no such job.
pub fn explain(config: &Config, job: Option<&str>, lines: &str, clock: &dyn Clock) -> Result<String> {
    explain_file(config, job, lines.as_bytes().to_vec(), clock)
}

/// Like [`explain`], for the bytes of a file, which may be compressed or in another encoding.
pub(crate) fn explain_file(
    config: &Config,
    job: Option<&str>,
    content: Vec<u8>,
    clock: &dyn Clock,
) -> Result<String> {
    let found = config.jobs.iter().find(|known| job.is_none_or(|name| known.name == name));
    let Some(found) = found else {
        let names: Vec<_> = config.jobs.iter().map(|job| job.name.as_str()).collect();
        bail!("unknown job `{}`; the configured jobs are: {}", job.unwrap_or_default(), names.join(", "));
    };
    let labels = Arc::new(target_labels(found)?);
    let mut out = format!("job {}: {}\n", found.name, to_selector(&labels));
    let (mut pipeline, metrics) =
        (found.pipeline().context("failed to build the pipeline")?, Metrics::default());
    let limits = if matches!(found.source, Source::Files(_)) { config.limits } else { Limits::default() };
    let (time, stamps) = (clock.now(), Stamps::default());
    for line in read_lines(found, content, &metrics)? {
        // Writing to a String cannot fail, here and below.
        let _ = writeln!(out, "\n< {}", String::from_utf8_lossy(&line));
        let Some(line) = losses::limit_line(line, limits.line_bytes, limits.cuts, &metrics, SOURCE) else {
            out.push_str("  max_line_size: dropped\n");
            continue;
        };
        let mut entry =
            Entry { labels: labels.clone(), timestamp: stamps.take(time, 1), line, ..Entry::default() };
        // Sample lines are old, and are not judged as if they had just been written.
        entry.extracted.is_history = true;
        entry.extracted.take_labels(&entry.labels);
        let (mut before, now) = (describe(&entry), Now::new(time, &metrics));
        let sent = pipeline
            .explain(entry, &now, &mut |name, after| write_step(&mut out, name, &mut before, after, &now));
        write_sent(&mut out, config, sent);
    }
    let (mut steps, mut before, now) = (String::new(), Vec::new(), Now::new(time, &metrics));
    let sent =
        pipeline.explain_end(&now, &mut |name, after| write_step(&mut steps, name, &mut before, after, &now));
    if !steps.is_empty() {
        let _ = write!(out, "\nend of input\n{steps}");
        write_sent(&mut out, config, sent);
    }
    for (labels, count) in metrics.series(&INPUT_LOSSES) {
        let _ = writeln!(out, "warning: {count} of {labels}");
    }
    Ok(out)
}

/// The labels that the job's lines have before the stages, as far as they are known without discovery.
fn target_labels(job: &Job) -> Result<Labels> {
    Ok(match &job.source {
        Source::Files(files) => match to_targets(&files.targets, &job.rules, &host_name()).into_iter().next()
        {
            Some(mut target) => {
                target.labels.insert(FILENAME.into(), target.path);
                target.labels
            }
            None if files.targets.is_empty() => Labels::new(),
            None => {
                bail!(
                    "no target of job `{}` has a `__path__` after relabeling, so the job reads no files",
                    job.name
                )
            }
        },
        Source::Journal(journal) => visible(journal.labels.clone()),
        Source::Syslog(syslog) => visible(syslog.labels.clone()),
        Source::Docker(_) | Source::None => Labels::new(),
    })
}

/// A file whose content is in memory.
#[derive(Debug)]
struct MemoryFile(Vec<u8>);

impl OpenFile for MemoryFile {
    fn stat(&self) -> io::Result<Stat> {
        Ok(Stat { size: self.0.len() as u64, is_file: true, ..Stat::default() })
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut rest = usize::try_from(offset).ok().and_then(|at| self.0.get(at..)).unwrap_or_default();
        io::Read::read(&mut rest, buffer)
    }
}

/// Splits the content into lines with the same code that reads the job's files.
fn read_lines(job: &Job, content: Vec<u8>, metrics: &Metrics) -> Result<Vec<Bytes>> {
    let encoding = match &job.source {
        Source::Files(files) => files.encoding.as_ref(),
        _ => None,
    };
    let encoding = encoding.map_or(Ok(UTF_8), |name| named(name)).map_err(anyhow::Error::msg)?;
    let size = content.len() as u64;
    let (file, is_compressed) = inflate::open(Box::new(MemoryFile(content)))?;
    let mut tail = Tail::new(file, is_compressed, Position::default(), encoding, Arc::default())?;
    let mut lines = Vec::new();
    while let Read::Lines(read) = tail.read(true)? {
        if size.max(tail.position().offset) > INPUT_BYTES_MAX {
            bail!("the input is larger than {} MiB; check a smaller sample", INPUT_BYTES_MAX >> 20);
        }
        lines.extend(read.texts);
    }
    tail.report(metrics, SOURCE);
    if let Some(damage) = tail.damage() {
        metrics.report(&losses::DAMAGED, SOURCE, 1, &damage);
    }
    Ok(lines)
}

/// Writes what a stage did; `before` describes its input and is updated to describe its output.
fn write_step(
    out: &mut String,
    name: &str,
    before: &mut Vec<(String, String)>,
    after: &[Entry],
    now: &Now<'_>,
) {
    let _ = match after {
        [] if now.drops() > 0 => writeln!(out, "  {name}: dropped"),
        [] => writeln!(out, "  {name}: buffered"),
        [entry] => {
            let changes = changes(&std::mem::replace(before, describe(entry)), &describe(entry));
            writeln!(
                out,
                "  {name}: {}",
                if changes.is_empty() { "no change".into() } else { changes.join(", ") }
            )
        }
        several => writeln!(out, "  {name}: {} lines", several.len()),
    };
}

/// Writes lines as the first client would send them.
fn write_sent(out: &mut String, config: &Config, sent: Vec<Entry>) {
    let client = config.clients.first();
    for mut entry in sent {
        for (name, value) in client.into_iter().flat_map(|client| &client.external_labels) {
            Arc::make_mut(&mut entry.labels).entry(name.clone()).or_insert_with(|| value.clone());
        }
        if let Some(tenant) = entry.labels.get(TENANT).or(client.and_then(|client| client.tenant.as_ref())) {
            let _ = writeln!(out, "  sent to tenant {tenant}");
        }
        let _ = writeln!(out, "> {}", shown(&entry));
    }
}

/// The parts of an entry that a stage can change, by name.
fn describe(entry: &Entry) -> Vec<(String, String)> {
    let mut parts = vec![
        ("line".to_owned(), String::from_utf8_lossy(&entry.line).into_owned()),
        ("time".to_owned(), entry.timestamp.to_string()),
    ];
    parts.extend(
        entry.extracted.texts().into_iter().map(|(name, value)| (format!("value {name}"), value.to_owned())),
    );
    parts.extend(entry.labels.iter().map(|(name, value)| (format!("label {name}"), value.clone())));
    parts.extend(entry.metadata.iter().map(|(name, value)| (format!("metadata {name}"), value.clone())));
    parts
}

fn changes(before: &[(String, String)], after: &[(String, String)]) -> Vec<String> {
    let new =
        after.iter().filter(|part| !before.contains(part)).map(|(name, value)| format!("{name} = {value:?}"));
    let is_there = |name: &String| after.iter().any(|(known, _)| known == name);
    let gone = before.iter().filter(|(name, _)| !is_there(name)).map(|(name, _)| format!("removed {name}"));
    // Values copied from the initial labels are already in `before`, so they are not reported.
    new.chain(gone).collect()
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::clock::Clock;

    use super::{explain, explain_file};
    use crate::config::Config;
    use crate::flags::Flags;

    #[derive(Debug)]
    struct Stopped;

    impl Clock for Stopped {
        fn now(&self) -> i64 {
            1_700_000_000_000_000_000
        }
    }

    #[test]
    fn each_stage_says_what_it_did() {
        let text = "client: {url: 'http://127.0.0.1/push'}\nscrape_configs:\n- job_name: a\n  static_configs:\n  - labels: \
                    {__path__: /a.log}\n  pipeline_stages:\n  - regex: {expression: 'level=(?P<level>\\w+)'}\n  \
                    - labels: {level: }\n  - drop: {source: level, value: debug}\n";
        let (config, _) = Config::parse(text, &Flags::default()).unwrap();
        let told = explain(&config, None, "level=info x\nlevel=debug y\n", &Stopped).unwrap();
        for expected in [
            "job a: {filename=\"/a.log\"}",
            "regex: value level = \"info\"",
            "labels: label level = \"info\"",
            "drop: no change",
            "> 2023-11-14T22:13:20Z\t{filename=\"/a.log\", level=\"info\"}\tlevel=info x",
            "drop: dropped",
        ] {
            assert!(told.contains(expected), "{expected} in\n{told}");
        }
        assert!(explain(&config, Some("b"), "", &Stopped).unwrap_err().to_string().contains("jobs are: a"));
    }

    /// The labels and the text of each line that would be sent, and the whole report.
    fn sent(top: &str, stages: &str, input: &[u8]) -> (Vec<String>, String) {
        let text = format!(
            "{top}\nscrape_configs:\n- job_name: a\n  static_configs: [{{labels: {{__path__: /a}}}}]\n  \
             pipeline_stages: [{stages}, labeldrop: [filename]]\n"
        );
        let (config, _) = Config::parse(&text, &Flags::default()).unwrap();
        let report = explain_file(&config, None, input.to_vec(), &Stopped).unwrap();
        let entries = report.split("\n> ").skip(1).map(|rest| rest.split("\n\n").next().unwrap().trim_end());
        (entries.map(|entry| entry.split_once('\t').unwrap().1.to_owned()).collect(), report)
    }

    const CLIENT: &str = "client: {url: 'http://127.0.0.1/push'}";

    #[test]
    fn lines_are_joined_as_in_the_agent() {
        let (lines, report) = sent(CLIENT, "multiline: {firstline: ^E}", b"E 1\n a\n b\nE 2\n c\n");
        assert_eq!(lines, ["{}\tE 1\n a\n b", "{}\tE 2\n c"]);
        assert!(report.contains("multiline: buffered"), "{report}");
        let pieces = b"2024-01-01T00:00:00Z stdout P a\n2024-01-01T00:00:00Z stdout F b";
        assert_eq!(sent(CLIENT, "cri: {}", pieces).0, ["{stream=\"stdout\"}\tab"]);
    }

    #[test]
    fn encoding_limits_and_external_labels_apply() {
        let top = "client: {url: 'http://127.0.0.1/push', external_labels: {site: x}}\nlimits_config: {max_line_size: 3}";
        let input: Vec<u8> = "\u{feff}long\r\nok\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let (lines, _) = sent(top, "decolorize: {}", &input);
        assert_eq!(lines, ["{site=\"x\"}\tok\nwarning: 1 of effect=\"dropped\",reason=\"line_too_long\""]);
    }
}
