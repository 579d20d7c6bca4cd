//! Prints the node's notes about terms of a search that probably do not mean what was typed.

use std::time::Duration;

use grapevine_base::shell::quote;
use grapevine_logql::parse::parse_log;
use grapevine_logql::search::notes::{Note, may_have_notes};
use grapevine_querier::upgrade::depends_on_release;
use serde::Deserialize;
use tokio::time::timeout;

use crate::cli::client::Client;
use crate::cli::output::terminal::eprint_row;

/// The node stops its checks earlier.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Response {
    data: Vec<Note>,
}

/// The result of the query is already printed, so a failed request is not an error. Loki and older nodes have no notes.
pub(super) async fn report(client: &Client, query: &str, (start, end): (i64, i64)) {
    if !parse_log(query).is_ok_and(|log| may_have_notes(&log) || depends_on_release(&log)) {
        return;
    }

    let parameters = [("query", query.to_owned()), ("start", start.to_string()), ("end", end.to_string())];
    let response = timeout(TIMEOUT, client.get("/loki/api/v1/search_notes", &parameters)).await;
    let Ok(Ok(Response { data })) = response else { return };

    for note in &data {
        eprint_row(&format!("note: {}", note.message));
        if let Some(correction) = &note.correction {
            eprint_row(&format!("  try: {}", quote(correction)));
        }
    }
}
