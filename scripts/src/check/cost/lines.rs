//! Generates pushes like those of an agent from `lines.txt`. Any change of the lines changes the recorded counts.

use std::collections::BTreeMap;

use crate::proto;

const HOUR_S: i64 = 3600;
/// Each push has the lines of this part of the hour.
const PUSHES: i64 = 6;

/// A kind of log line.
pub(super) struct Kind {
    pub(super) name: &'static str,
    hosts: u64,
}

pub(super) const KINDS: [Kind; 3] =
    [Kind { name: "plain", hosts: 2 }, Kind { name: "json", hosts: 2 }, Kind { name: "journal", hosts: 2 }];
/// Many streams with a few lines each.
pub(super) const LOW_VOLUME: Kind = Kind { name: "journal", hosts: 60 };

#[derive(Clone, Copy)]
pub(super) struct Hour {
    pub(super) start_s: i64,
}

impl Hour {
    pub(super) fn end_s(self) -> i64 {
        self.start_s + HOUR_S
    }
}

/// A line of `lines.txt`.
#[derive(Clone, Copy)]
struct Template {
    service: &'static str,
    /// The priority of a journal entry, which the agent sends as structured metadata.
    level: Option<&'static str>,
    text: &'static str,
}

impl Kind {
    /// Returns the bodies of pushes with about this much text, and the number of their lines.
    pub(super) fn pushes(&self, hour: Hour, text_bytes: usize, seed: u64) -> (Vec<Vec<u8>>, u64) {
        let templates = self.templates();
        let mut random = Random(seed);
        let sample_bytes: usize = templates.iter().map(|template| random.fill(template.text).len()).sum();
        let lines_per_push = (text_bytes * templates.len() / sample_bytes) as i64 / PUSHES;
        let gap_ns = HOUR_S * 1_000_000_000 / (PUSHES * lines_per_push);

        let mut pushes = Vec::new();
        for push in 0..PUSHES {
            let mut streams: BTreeMap<String, Vec<u8>> = BTreeMap::new();
            for line in push * lines_per_push..(push + 1) * lines_per_push {
                let Template { service, level, text } =
                    templates[random.below(templates.len() as u64) as usize];
                let host = random.below(self.hosts);
                let labels =
                    format!(r#"{{host="host-{host}", job="{}", service_name="{service}"}}"#, self.name);
                let time_ns =
                    hour.start_s * 1_000_000_000 + line * gap_ns + random.below(gap_ns as u64) as i64;

                proto::bytes(
                    streams.entry(labels).or_default(),
                    2,
                    &entry(time_ns, &random.fill(text), level),
                );
            }
            pushes.push(request(streams));
        }
        (pushes, (PUSHES * lines_per_push) as u64)
    }

    /// Each template occurs as often as its weight says.
    fn templates(&self) -> Vec<Template> {
        let mut templates = Vec::new();
        for line in include_str!("lines.txt").lines().filter(|line| line.split(' ').next() == Some(self.name))
        {
            let [_, service, level, weight, text] = line.splitn(5, ' ').collect::<Vec<_>>()[..] else {
                panic!("`{line}` has too few columns");
            };
            let template = Template { service, level: Some(level).filter(|level| *level != "-"), text };
            templates.extend(std::iter::repeat_n(template, weight.parse().expect("a weight is a number")));
        }
        templates
    }
}

/// Encodes an entry of a stream: its timestamp (1), its line (2) and its structured metadata (3).
fn entry(time_ns: i64, line: &str, level: Option<&str>) -> Vec<u8> {
    let (mut entry, mut time, mut pair) = (Vec::new(), Vec::new(), Vec::new());
    proto::number(&mut time, 1, (time_ns / 1_000_000_000) as u64);
    proto::number(&mut time, 2, (time_ns % 1_000_000_000) as u64);
    proto::bytes(&mut entry, 1, &time);
    proto::bytes(&mut entry, 2, line.as_bytes());

    if let Some(level) = level {
        proto::bytes(&mut pair, 1, b"level");
        proto::bytes(&mut pair, 2, level.as_bytes());
        proto::bytes(&mut entry, 3, &pair);
    }
    entry
}

/// Encodes a request from the labels and the encoded entries of its streams.
fn request(streams: BTreeMap<String, Vec<u8>>) -> Vec<u8> {
    let mut request = Vec::new();
    for (labels, entries) in streams {
        let mut stream = Vec::new();
        proto::bytes(&mut stream, 1, labels.as_bytes());
        proto::bytes(&mut request, 1, &[stream, entries].concat());
    }

    // This is Snappy without compression: the length, and then one literal whose length has four bytes.
    let mut body = Vec::new();
    proto::varint(&mut body, request.len() as u64);
    body.push(63 << 2);
    body.extend((request.len() as u32 - 1).to_le_bytes());
    body.extend(request);
    body
}

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 24) % end
    }

    /// Replaces the placeholders of a template.
    fn fill(&mut self, template: &str) -> String {
        let parts = template.split(['«', '»']).enumerate();

        parts.map(|(n, part)| if n % 2 == 0 { part.to_owned() } else { self.choose(part) }).collect()
    }

    fn choose(&mut self, placeholder: &str) -> String {
        if placeholder == "hex" {
            return format!("{:08x}", self.below(1 << 32));
        }

        let bounds =
            placeholder.split_once('-').and_then(|(low, high)| low.parse().ok().zip(high.parse().ok()));
        if let Some::<(u64, u64)>((low, high)) = bounds {
            return (low + self.below(high - low + 1)).to_string();
        }

        let choices: Vec<_> = placeholder.split('|').collect();
        choices[self.below(choices.len() as u64) as usize].to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::{Hour, KINDS, Random};

    #[test]
    fn placeholders_are_filled() {
        let line = Random(1).fill(r#"{"a":«7-7»,"b":"«x-y|x-y»"} «hex»"#);

        assert_eq!(
            line.split_once(' ').map(|(json, id)| (json, id.len())),
            Some((r#"{"a":7,"b":"x-y"}"#, 8))
        );
    }

    #[test]
    fn the_pushes_of_any_day_have_the_same_size() {
        for kind in &KINDS {
            let size = |start_s| {
                let (pushes, lines) = kind.pushes(Hour { start_s }, 100_000, 1);
                (pushes.concat().len(), lines)
            };

            assert_eq!(size(1_800_000_000), size(1_900_000_000));
            assert!((100_000..200_000).contains(&size(1_800_000_000).0), "{}", kind.name);
        }
    }
}
