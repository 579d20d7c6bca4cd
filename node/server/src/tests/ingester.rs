//! Tests of the ingester on a whole node.

use crate::testbed::{SECOND, Testbed};

#[tokio::test]
async fn duplicate_lines_are_counted() {
    let now = 1_700_000_000 * SECOND;
    let bed = Testbed::new(now, &[]).await;
    let line = |text: &str| (&[("app", "a")][..], now, text.to_owned(), Vec::new());
    bed.push(&[line("x"), line("y")]).await;
    bed.push(&[line("x")]).await;
    bed.flush().await;
    assert_eq!(bed.node.metrics.duplicates.get(), 1);
}
