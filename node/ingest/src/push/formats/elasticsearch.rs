//! Decodes Elasticsearch's bulk format: a line with an action, followed by a line with its document.
//!
//! A line that should be an action but is not one is stored as a document, so that a damaged line loses nothing else.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::json::reader::Reader;
use super::records::options::Options;
use super::records::{Collector, Order};
use crate::push::batch::origin::Identity;
use crate::push::batch::{PushBatch, Span};
use crate::push::error::{ErrorCode, PushError};
use crate::push::request::Context;

/// Maximum number of actions in a request, which limits the size of the response. Clients send a few thousand.
pub(crate) const ACTIONS_MAX: usize = 100_000;
/// Elasticsearch's limit on the name of an index. A longer name does not become a label.
const INDEX_BYTES_MAX: usize = 255;
/// A name that ends with this many digits ends with a date, as in `logs202601`.
const DATE_DIGITS_MIN: usize = 6;

/// One action of a request, which gets one item in the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    /// `index`, `create`, `update` or `delete`.
    pub verb: &'static str,
    /// The index, or an empty string.
    pub index: Arc<str>,
    /// The ID that the client gave the document.
    pub id: Option<Arc<str>>,
    /// Why the action has no entry in the batch.
    pub problem: Option<&'static str>,
}

/// The actions of a request. Those without a problem are the records of `order`.
#[derive(Debug)]
pub struct Actions {
    pub actions: Vec<Action>,
    pub order: Order,
}

/// Decodes a bulk request. `index` is the index in the URL, or an empty string.
///
/// # Errors
/// A limit on the size of a push is exceeded.
pub fn bulk(
    body: &Bytes,
    index: &str,
    options: &Options,
    context: &Context<'_>,
) -> Result<(PushBatch, Actions), PushError> {
    let mut decoder = Decoder::new(body, options, context)?;
    let implied = Action { verb: "index", index: index.into(), id: None, problem: None };
    let mut lines = lines(body);
    // Most senders repeat the same action line.
    let mut previous: (&[u8], Option<Action>) = (&[], None);
    while let Some(line) = lines.next() {
        let text = &body[line.clone()];
        if text != previous.0 {
            previous = (text, parse_action(text, &implied));
        }
        match previous.1.clone() {
            None => decoder.add(implied.clone(), Ok(line))?,
            Some(action) => {
                let document = if action.verb == "delete" { None } else { lines.next() };
                let document = match action.verb {
                    "update" | "delete" => Err("logs cannot be changed; use the action `index` or `create`"),
                    _ => document.ok_or("the action is not followed by a document"),
                };
                decoder.add(action, document)?;
            }
        }
    }
    decoder.finish()
}

/// Decodes a request whose whole body is one document.
///
/// # Errors
/// As [`bulk`].
pub fn single(
    body: &Bytes,
    index: &str,
    id: Option<&str>,
    options: &Options,
    context: &Context<'_>,
) -> Result<(PushBatch, Actions), PushError> {
    let mut decoder = Decoder::new(body, options, context)?;
    let action = Action { verb: "index", index: index.into(), id: id.map(Arc::from), problem: None };
    let document = Some(0..body.trim_ascii_end().len()).filter(|range| !range.is_empty());
    decoder.add(action, document.ok_or("the request has no document"))?;
    decoder.finish()
}

/// The lines that are not blank, without their line endings.
fn lines(body: &[u8]) -> impl Iterator<Item = Range<usize>> + '_ {
    let mut start = 0;
    memchr::memchr_iter(b'\n', body).chain([body.len()]).filter_map(move |end| {
        let line = start..start + body[start..end].trim_ascii_end().len();
        start = end + 1;
        (!line.is_empty()).then_some(line)
    })
}

/// Parses a line such as `{"create":{"_index":"logs"}}`. Parameters such as `pipeline` and `routing` have no meaning here.
fn parse_action(line: &[u8], implied: &Action) -> Option<Action> {
    let mut json = Reader::new(line);
    let mut outer = json.open(b'{', "an action").ok()?;
    json.item(&mut outer).ok().filter(|has_key| *has_key)?;
    let key = json.string().ok()?.text();
    let verb = ["index", "create", "update", "delete"].into_iter().find(|verb| verb.as_bytes() == &*key)?;
    json.expect(b':').ok()?;
    let mut action = Action { verb, ..implied.clone() };
    let mut parameters = json.open(b'{', "parameters").ok()?;
    while json.item(&mut parameters).ok()? {
        let key = json.string().ok()?.text();
        json.expect(b':').ok()?;
        let (first, start) = (json.peek().ok()?, json.at());
        let value = match first {
            Some(b'"') => json.string().ok()?.text(),
            _ => json.skip_value().ok().map(|()| json.since(start).into())?,
        };
        match &*key {
            _ if first == Some(b'n') => {}
            b"_index" if *value != *action.index.as_bytes() => {
                action.index = String::from_utf8_lossy(&value).into()
            }
            b"_id" => action.id = Some(String::from_utf8_lossy(&value).into()),
            _ => {}
        }
    }
    // Some clients add keys of their own. A document with a message is not such an action.
    while json.item(&mut outer).ok()? {
        let key = json.string().ok()?.text();
        json.expect(b':').and_then(|()| json.skip_value()).ok().filter(|()| *key != *b"message")?;
    }
    json.peek().ok()?.is_none().then_some(action)
}

/// The name of an index without its version, date and sequence number, which would create new streams every day.
fn index_label(index: &str) -> String {
    const SEPARATORS: [char; 3] = ['-', '.', '_'];
    let mut label = String::new();
    for part in index.split_inclusive(SEPARATORS).filter(|_| index.len() <= INDEX_BYTES_MAX) {
        let word = part.trim_end_matches(SEPARATORS);
        let stem = word.trim_end_matches(|c: char| c.is_ascii_digit());
        match word.len() - stem.len() {
            1.. if stem.is_empty() => {}
            DATE_DIGITS_MIN.. => label.extend([stem, &part[word.len()..]]),
            _ => label.push_str(part),
        }
    }
    label.trim_end_matches(SEPARATORS).to_owned()
}

struct Decoder<'a> {
    body: &'a [u8],
    collector: Collector<'a>,
    actions: Vec<Action>,
    /// The names of the metadata `_index` and `_id`.
    names: [usize; 2],
    /// The previous index, its label, and its name if that differs from the label.
    index: (Arc<str>, Span, Span),
}

impl<'a> Decoder<'a> {
    fn new(body: &'a Bytes, options: &'a Options, context: &'a Context<'a>) -> Result<Self, PushError> {
        let mut collector = Collector::new(body, options, context)?;
        let names = [collector.add_name("_index")?, collector.add_name("_id")?];
        let index = ("".into(), Span::default(), Span::default());
        Ok(Decoder { body, collector, actions: Vec::new(), names, index })
    }

    fn add(&mut self, action: Action, document: Result<Range<usize>, &'static str>) -> Result<(), PushError> {
        if self.actions.len() == ACTIONS_MAX {
            let text = format!("request contains more than {ACTIONS_MAX} actions; send smaller batches");
            return Err(PushError::new(ErrorCode::TooLarge, text));
        }
        let problem = document.as_ref().err().copied();
        if let Ok(document) = document {
            if action.index != self.index.0 {
                let label = index_label(&action.index);
                let name = if label == *action.index { "" } else { &action.index };
                let label = self.collector.add_text(label.as_bytes())?;
                self.index = (action.index.clone(), label, self.collector.add_text(name.as_bytes())?);
            }
            let id = self.collector.add_text(action.id.as_deref().unwrap_or_default().as_bytes())?;
            self.collector.set_origin(self.index.1, &[(self.names[0], self.index.2), (self.names[1], id)]);
            self.collector.add_record(self.body, document)?;
        }
        self.actions.push(Action { problem, ..action });
        Ok(())
    }

    fn finish(mut self) -> Result<(PushBatch, Actions), PushError> {
        self.collector.origin.retries_entries = true;
        // A document's ID tells it from its equals, also in another batch.
        if self.actions.iter().all(|action| action.id.as_ref().is_some_and(|id| !id.is_empty())) {
            self.collector.origin.identity = Identity::Entries;
        }
        let (batch, order) = self.collector.finish()?;
        Ok((batch, Actions { actions: self.actions, order }))
    }
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::limits::Limits;
    use proptest::prelude::*;
    use serde_json::json;

    use super::{ACTIONS_MAX, Actions, bulk, index_label, single};
    use crate::push::error::{ErrorCode, PushError};
    use crate::push::formats::records::options::Protocol;
    use crate::push::formats::records::tests::{Stored, damaged, document, run};

    fn decode(body: &[u8]) -> Result<(Vec<Stored>, Actions), PushError> {
        run(Protocol::Elasticsearch, "", &Limits::default(), body, |body, options, context| {
            bulk(body, "url-1", options, context)
        })
    }

    #[test]
    fn the_label_of_an_index_has_no_date_or_version() {
        for (index, label) in [
            ("filebeat-8.1.0-2026.01.02", "filebeat"),
            ("winlogbeat-7.17.0-2026.01.02-000001", "winlogbeat"),
            ("logstash-2026.01.02", "logstash"),
            ("logs-nginx.access-default", "logs-nginx.access-default"),
            ("k8s1_2026-01-02_prod", "k8s1_prod"),
            ("logs20260102", "logs"),
            ("2026.01.02", ""),
            (&"x".repeat(256), ""),
        ] {
            assert_eq!(index_label(index), label);
        }
    }

    #[test]
    fn each_action_is_listed_and_a_damaged_line_loses_nothing() {
        let body = r#"{"delete":{"_id":"1"}}
            {"update":{"_id":2}}
            {"doc":{"message":"changed"}}
            {"create":{"_index":"a-2026.01.02","_id":"3","pipeline":"p"}}
            {"message":"first"}

            {"index":{"_index":null}}
            {"message":"cut
            {"index":
            {"message":"no action"}
            {"index":{}}"#;
        let body: Vec<&str> = body.lines().map(str::trim).collect();
        let (stored, Actions { actions, .. }) = decode(body.join("\r\n").as_bytes()).unwrap();
        let listed: Vec<_> = actions.iter().map(|action| (action.verb, action.problem.is_none())).collect();
        let valid = ("index", true);
        assert_eq!(
            listed,
            [("delete", false), ("update", false), ("create", true), valid, valid, valid, ("index", false)]
        );
        assert_eq!(actions[1].id.as_deref(), Some("2"));
        let lines: Vec<&str> = stored.iter().map(|entry| entry.line.as_str()).collect();
        assert_eq!(lines, ["first", r#"{"message":"cut"#, r#"{"index":"#, "no action"]);
        assert_eq!(stored[0].labels, r#"{index="a", job="elasticsearch", service_name="a"}"#);
        assert_eq!(stored[0].metadata, json!({"_id": "3", "_index": "a-2026.01.02"}));
        assert_eq!(stored[3].metadata, json!({"_index": "url-1"}));
    }

    #[test]
    fn lines_of_text_go_to_the_index_of_their_own_action() {
        let body = ["a", "b"].map(|index| format!("{}\ntext\n", json!({"index": {"_index": index}})));
        let (stored, _) = decode(body.concat().as_bytes()).unwrap();
        assert!(stored[0].labels.contains(r#"index="a""#) && stored[1].labels.contains(r#"index="b""#));
    }

    #[test]
    fn a_single_document_may_span_lines() {
        let body = b"{\n  \"message\": \"one\"\n}\n";
        let (stored, _) =
            run(Protocol::Elasticsearch, "", &Limits::default(), body, |body, options, context| {
                single(body, "app", Some("7"), options, context)
            })
            .unwrap();
        assert_eq!((stored.len(), &*stored[0].line, &stored[0].metadata), (1, "one", &json!({"_id": "7"})));
    }

    #[test]
    fn too_many_actions_are_rejected_as_too_large() {
        let body = "{\"delete\":{}}\n".repeat(ACTIONS_MAX + 1);
        assert_eq!(decode(body.as_bytes()).unwrap_err().code, ErrorCode::TooLarge);
    }

    proptest! {
        #[test]
        fn each_document_is_stored_with_its_id(documents in prop::collection::vec(("[ab]", ".+"), 0..6)) {
            let action = |(id, (index, message)): (usize, &(String, String))| {
                let action = json!({"create": {"_index": index, "_id": id.to_string()}});
                format!("{action}\n{}\n", json!({"message": message}))
            };
            let body: String = documents.iter().enumerate().map(action).collect();
            let (stored, decoded) = decode(body.as_bytes()).unwrap();
            prop_assert_eq!((stored.len(), decoded.actions.len()), (documents.len(), documents.len()));
            for (id, (entry, (index, message))) in stored.iter().zip(&documents).enumerate() {
                prop_assert_eq!((&entry.line, &entry.metadata), (message, &json!({"_id": id.to_string()})));
                let label = format!("index=\"{index}\"");
                prop_assert!(entry.labels.contains(&label));
            }
        }

        #[test]
        fn a_damaged_request_has_one_entry_for_each_valid_action(
            body in damaged(document().prop_map(|document| {
                format!("{}\n{document}\n", json!({"index": {"_index": "a-1", "_id": "b"}})).repeat(3)
            }))
        ) {
            if let Ok((stored, decoded)) = decode(&body) {
                prop_assert_eq!(stored.len(), decoded.actions.iter().filter(|action| action.problem.is_none()).count());
            }
        }
    }
}
