//! Exports a stream, and pretends that each response breaks off after its first frames.

use serde::Deserialize;

use super::ask::Answer;
use super::{Clients, server};
use crate::random::Random;
use crate::wire::Client;
use crate::workload::{Entry, Workload};

/// One line of a response.
#[derive(Deserialize)]
struct Frame {
    #[serde(default)]
    warnings: Vec<String>,
    entries: Vec<(String, String, usize)>,
    next: Option<String>,
}

impl Clients {
    /// Checks all lines of a stream, which come from several nodes, against the ledger.
    pub(super) async fn check_export(&self, client: &Client, stream: u64, random: &mut Random) {
        let mut owed = self.state().ledger.owed(stream);
        let Some(Answer { result, warnings }) = self.export(client, stream, random).await else { return };
        if !warnings.is_empty() {
            owed.clear();
        }

        let mut state = self.state();
        state.counts.answers += 1;
        for violation in state.ledger.verify(stream, &owed, &result) {
            state.tell(&format!("{} {violation} (export)", violation.invariant()));
        }
    }

    /// Returns `None` if a request fails.
    async fn export(&self, client: &Client, stream: u64, random: &mut Random) -> Option<Answer<Vec<Entry>>> {
        let mut answer = Answer { result: Vec::new(), warnings: Vec::new() };
        let mut cursor = Some("start".to_owned());

        while let Some(position) = cursor.take() {
            let (node, target) = (self.any_member(random)?, Workload::export_target(stream, &position));
            let (200, body) = client.call(server(node), "GET", &target, &[], self.patience()).await? else {
                return None;
            };

            for frame in
                serde_json::Deserializer::from_slice(&body).into_iter().take(random.within(1..=8) as usize)
            {
                let Frame { warnings, entries, next } = frame.expect("a frame has the documented fields");
                for (timestamp, line, _) in entries {
                    answer
                        .result
                        .push(Entry { timestamp: timestamp.parse().expect("a timestamp is a number"), line });
                }
                answer.warnings.extend(warnings);
                cursor = next;
            }
        }
        Some(answer)
    }
}
