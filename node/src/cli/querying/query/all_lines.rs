//! Reads all lines that a deletion would remove.

use anyhow::Result;

use super::{Answer, page_parameters, query_range, reduce_requests, stream_lines_of};
use crate::cli::arguments::OutputFormat;
use crate::cli::client::Client;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::Line;
use crate::cli::querying::pages::Pages;

/// Visits the lines from the newest on, with the labels of their streams. A partial result is an error.
pub(crate) async fn visit(
    client: &Client,
    query: &str,
    (start, end): (i64, i64),
    visit: &mut (dyn FnMut(Line) + Send),
) -> Result<()> {
    let incomplete = |message: String| ExitError { exit: Exit::Incomplete, message };
    let mut pages = Pages::growing(start, end, false, 0);

    while let Some(page) = pages.poll_next() {
        let mut parameters = page_parameters(query, page, false, OutputFormat::Raw);
        // The audit trail then omits the filters, which may contain a secret.
        parameters.push(("purpose", "delete".to_owned()));
        let answer: Answer = match query_range(client, query, &parameters).await {
            Ok(answer) => answer,
            Err(error) => {
                reduce_requests(&mut pages, query, error)?;
                continue;
            }
        };
        if !answer.warnings.is_empty() {
            return Err(
                incomplete(format!("the result is incomplete: {}", answer.warnings.join("; "))).into()
            );
        }

        pages.handle_access(answer.access).map_err(incomplete)?;
        let entries = pages.handle_entries(page, stream_lines_of(answer.data.result, false, false)?);
        entries.map_err(incomplete)?.into_iter().for_each(|entry| visit(entry.line));
    }
    Ok(())
}
