//! State that cannot be rebuilt from packs: a rule group, a saved search and a delete request.
//!
//! Each consists mostly of one long text, so that a flipped bit in its file probably leaves valid JSON with another meaning.

use serde_json::json;
use tokio::time::sleep;

use super::{AGAIN, Clients, server, told};
use crate::det::EPOCH_NANOS;
use crate::invariant::Invariant::SavedState;
use crate::wire::Client;

/// One saved object.
struct Saved {
    method: &'static str,
    target: String,
    body: String,
    /// The route that returns it.
    listed_at: &'static str,
}

fn text() -> String {
    "savedtext".repeat(60)
}

fn objects() -> [Saved; 3] {
    let (text, now) = (text(), EPOCH_NANOS / 1_000_000_000);
    let rule = json!({"alert": "Saved", "expr": "count_over_time({job=\"none\"}[1m]) > 0", "annotations": {"text": text}});
    let group = json!({"name": "saved", "interval": "1h", "rules": [rule]}).to_string();
    let search = json!({"search": format!("q={text}")}).to_string();
    let delete = format!("/loki/api/v1/delete?query=%7Bjob%3D%22{text}%22%7D&start={}&end={now}", now - 60);
    [
        Saved {
            method: "POST",
            target: "/loki/api/v1/rules/saved".into(),
            body: group,
            listed_at: "/loki/api/v1/rules",
        },
        Saved { method: "PUT", target: "/searches/saved".into(), body: search, listed_at: "/searches" },
        Saved { method: "POST", target: delete, body: String::new(), listed_at: "/loki/api/v1/delete" },
    ]
}

impl Clients {
    /// Saves the objects, and waits until every node has them.
    pub(super) async fn save_state(&self, client: &Client) {
        for Saved { method, target, body, listed_at } in
            objects().iter().filter(|_| self.scenario.expect.state)
        {
            loop {
                let node = server(self.members()[0]);
                let response = client.call(node, method, target, body.as_bytes(), self.patience()).await;
                if matches!(response, Some((202 | 204, _))) {
                    break;
                }
                self.state().waits_for = format!("a write to `{listed_at}`: {}", told(response.as_ref()));
                sleep(AGAIN).await;
            }
        }
        self.check_saved_state(client).await;
    }

    /// Waits until every node returns every object unchanged.
    pub(super) async fn check_saved_state(&self, client: &Client) {
        for Saved { listed_at, .. } in objects().iter().filter(|_| self.scenario.expect.state) {
            for node in self.members() {
                loop {
                    let response = client.call(server(node), "GET", listed_at, &[], self.patience()).await;
                    if matches!(&response, Some((200, body)) if String::from_utf8_lossy(body).contains(&text()))
                    {
                        break;
                    }
                    let response = told(response.as_ref());
                    self.state().waits_for =
                        format!("{SavedState} node {node} has lost or changed `{listed_at}`: {response}");
                    sleep(AGAIN).await;
                }
            }
        }
    }
}
