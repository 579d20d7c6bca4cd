//! Reads all lines that a deletion would remove.

use anyhow::Result;

use super::lines::{Batch, Lines, Request, incomplete};
use crate::cli::client::Client;
use crate::cli::output::Line;

/// Visits the lines from the newest on, with the labels of their streams. A partial result is an error.
pub(crate) async fn visit(
    client: &Client,
    query: &str,
    range: (i64, i64),
    visit: &mut (dyn FnMut(Line) + Send),
) -> Result<()> {
    let mut all =
        Lines::open(client, Request { query, range, is_for_deletion: true, ..Request::default() }).await?;

    while let Some(Batch { lines, warnings, .. }) = all.next().await? {
        if !warnings.is_empty() {
            return Err(incomplete(format!("the result is incomplete: {}", warnings.join("; "))).into());
        }
        lines.into_iter().for_each(|entry| visit(entry.line));
    }
    Ok(())
}
