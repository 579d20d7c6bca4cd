//! Writes the frames of a live tail in Loki's formats.

use grapevine_ingest::ingester::subscribers::Missed;
use grapevine_logql::line_summary::LineSummary;
use grapevine_querier::response::result::LogLine;
use grapevine_querier::tail::filter::line_bytes;
use serde_json::{Value as Json, json};

use crate::api::codec::respond::{runs, write_runs};
use crate::api::read::legacy;

/// A frame has at most so many lines, and ends with the line that exceeds this size in memory. A socket keeps a buffer as
/// large as its largest frame.
const FRAME_LINES_MAX: usize = 1000;
const FRAME_BYTES_MAX: usize = 512 << 10;

/// The format of the frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// The format of Loki's API.
    V1,
    /// The same format, with labels grouped by category.
    Categorized,
    /// The format of `/api/prom/tail`.
    Legacy,
}

/// The number of lines that the next frame takes.
pub(super) fn frame_length(lines: &[LogLine]) -> usize {
    let mut bytes: usize = 0;
    let fits = |line: &&LogLine| {
        let has_room: bool = bytes < FRAME_BYTES_MAX;
        bytes += line_bytes(line);
        has_room
    };

    lines.iter().take(FRAME_LINES_MAX).take_while(fits).count()
}

pub(super) fn frame(shape: Shape, lines: &[LogLine], summaries: &[LineSummary], missed: &[Missed]) -> String {
    let dropped: Vec<Json> = missed.iter().map(|missed| dropped(shape, missed)).collect();
    if shape == Shape::Legacy {
        let dropped = if dropped.is_empty() { Json::Null } else { Json::Array(dropped) };
        let streams: Vec<Json> = runs(lines).flat_map(legacy::streams).collect();
        return json!({"streams": streams, "dropped_entries": dropped}).to_string();
    }
    let mut out = br#"{"streams":"#.to_vec();
    write_runs(&mut out, lines, summaries, shape == Shape::Categorized);
    if shape == Shape::Categorized {
        out.extend_from_slice(br#","encodingFlags":["categorize-labels"]"#);
    }
    if !dropped.is_empty() {
        out.extend_from_slice(br#","dropped_entries":"#);
        out.extend_from_slice(Json::Array(dropped).to_string().as_bytes());
    }
    out.push(b'}');
    String::from_utf8(out).expect("JSON is written from texts alone")
}

fn dropped(shape: Shape, missed: &Missed) -> Json {
    let pairs: Vec<(&str, &str)> = missed.labels.iter().collect();
    match shape {
        Shape::Legacy => json!({
            "labels": legacy::selector(&pairs), "timestamp": legacy::time(missed.timestamp),
        }),
        Shape::V1 | Shape::Categorized => {
            let labels: serde_json::Map<String, Json> =
                pairs.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
            json!({"labels": labels, "timestamp": missed.timestamp.to_string()})
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_querier::response::result::LineLabels;
    use grapevine_storage::stream::Labels;

    use super::{FRAME_BYTES_MAX, FRAME_LINES_MAX, Json, LogLine, Missed, Shape, frame, frame_length, json};

    #[test]
    fn a_frame_is_limited_in_lines_and_in_bytes() {
        let length = |count: usize, bytes: usize| {
            frame_length(&vec![
                LogLine { timestamp: 0, line: vec![b'x'; bytes], labels: Arc::default() };
                count
            ])
        };

        assert_eq!(
            [length(2000, 1), length(9, FRAME_BYTES_MAX / 4), length(2, FRAME_BYTES_MAX)],
            [FRAME_LINES_MAX, 4, 1]
        );
    }

    fn read(shape: Shape, lines: &[LogLine], missed: &[Missed]) -> Json {
        serde_json::from_str(&frame(shape, lines, &[], missed)).unwrap()
    }

    #[test]
    fn frames_have_lokis_formats() {
        let pairs = |name: &str| [(name, "1")].into_iter().collect();
        let labels = LineLabels::new([pairs("app"), pairs("id"), Default::default()]);
        let line = LogLine { timestamp: 7, line: b"x".to_vec(), labels: Arc::new(labels) };
        let lines = std::slice::from_ref(&line);
        let v1 = json!({"streams": [{"stream": {"app": "1", "id": "1"}, "values": [["7", "x"]]}]});
        assert_eq!(read(Shape::V1, lines, &[]), v1);
        let sm = json!({"structuredMetadata": {"id": "1"}});
        let apart = json!({"streams": [{"stream": {"app": "1"}, "values": [["7", "x", sm]]}],
            "encodingFlags": ["categorize-labels"]});
        assert_eq!(read(Shape::Categorized, lines, &[]), apart);
        let entry = json!({"ts": "1970-01-01T00:00:00.000000007Z", "line": "x"});
        let legacy = json!({"streams": [{"labels": r#"{app="1", id="1"}"#, "entries": [entry]}], "dropped_entries": null});
        assert_eq!(read(Shape::Legacy, lines, &[]), legacy);
    }

    #[test]
    fn lines_of_a_frame_stay_in_their_order() {
        let line = |app: &str, timestamp| {
            let stream = [("app", app)].into_iter().collect();
            let labels = Arc::new(LineLabels::new([stream, Default::default(), Default::default()]));
            LogLine { timestamp, line: b"x".to_vec(), labels }
        };
        let lines = [line("b", 1), line("b", 2), line("a", 3), line("b", 4)];
        for (shape, labels) in
            [(Shape::V1, "stream"), (Shape::Categorized, "stream"), (Shape::Legacy, "labels")]
        {
            let frame = read(shape, &lines, &[]);
            let shown = |stream: &Json| {
                let lines = stream.get("values").or(stream.get("entries")).unwrap().as_array().unwrap().len();
                (stream[labels].to_string().contains('b'), lines)
            };
            let streams: Vec<_> = frame["streams"].as_array().unwrap().iter().map(shown).collect();
            assert_eq!(streams, [(true, 2), (false, 1), (true, 1)], "{shape:?}");
        }
    }

    #[test]
    fn dropped_entries_are_listed() {
        let missed = Missed { labels: Labels::new([("app", "1")]), timestamp: 7 };
        let expected = json!([{"labels": {"app": "1"}, "timestamp": "7"}]);
        assert_eq!(read(Shape::V1, &[], &[missed])["dropped_entries"], expected);
    }
}
