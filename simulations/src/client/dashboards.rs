//! Edits one dashboard through random nodes during the faults, and checks that no acknowledged edit is lost.

use serde_json::{Value, json};
use tokio::time::sleep;

use super::{AGAIN, Clients, Phase, server};
use crate::invariant::Invariant::{Coverage, DashboardEdits};
use crate::random::Random;
use crate::wire::Client;

/// Each edit adds a panel, so this must not exceed the limit on panels.
const EDITS: u32 = 40;
const NAME: &str = "shared";

impl Clients {
    /// Adds panels with unique titles until the faults end.
    pub(super) async fn edit_dashboards(&self, client: &Client) {
        if !self.scenario.expect.dashboards {
            return;
        }
        let mut random = Random::of_part(self.lines.seed, "dashboards");
        for edit in (0..EDITS).take_while(|_| self.phase() == Phase::Faults) {
            let title = format!("<{edit}>");
            if let Some(node) = self.any_member(&mut random)
                && self.add_panel(client, node, &title).await == Some(200)
            {
                self.state().panels.push(title);
            }
            sleep(2 * AGAIN).await;
        }
    }

    /// Reads the dashboard, and writes it back with one more panel. Returns the status of the write.
    async fn add_panel(&self, client: &Client, node: usize, title: &str) -> Option<u16> {
        let listing = self.list_dashboards(client, node).await?;
        let (mut target, mut panels) = (format!("/dashboards/{NAME}"), vec![json!({"title": title})]);
        if let Some(current) = listing["dashboards"].as_array()?.iter().find(|one| one["name"] == NAME) {
            target = format!("{target}?version={}", current["version"].as_str()?);
            panels.extend_from_slice(current["definition"]["panels"].as_array()?);
        }
        let body = json!({"panels": panels}).to_string();
        Some(client.call(server(node), "PUT", &target, body.as_bytes(), self.patience()).await?.0)
    }

    async fn list_dashboards(&self, client: &Client, node: usize) -> Option<Value> {
        let (_, body) = client.call(server(node), "GET", "/dashboards", &[], self.patience()).await?;
        serde_json::from_slice(&body).ok()
    }

    /// Waits until all nodes return the same dashboards. Each acknowledged panel must then be in the dashboard or in one of
    /// its conflict copies.
    pub(super) async fn check_dashboards(&self, client: &Client) {
        if !self.scenario.expect.dashboards {
            return;
        }
        let listing = loop {
            let mut listings = Vec::new();
            for node in self.members() {
                listings.push(self.list_dashboards(client, node).await);
            }
            listings.dedup();
            if let [Some(listing)] = &listings[..] {
                break listing.to_string();
            }
            self.state().waits_for = "all nodes to return the same dashboards".into();
            sleep(AGAIN).await;
        };
        let mut state = self.state();
        if let Some(lost) = state.panels.iter().find(|title| !listing.contains(*title)).cloned() {
            state.tell(&format!("{DashboardEdits} the acknowledged panel {lost} is in no dashboard"));
        } else if state.panels.is_empty() {
            state.tell(&format!("{Coverage} no dashboard was checked, because no edit was acknowledged"));
        }
    }
}
