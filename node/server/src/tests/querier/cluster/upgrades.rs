//! Tests queries while some nodes run the previous release.

use grapevine_querier::upgrade::upgrade_note;

use super::{TestCluster, everything, id, some_lines};
use crate::tests::querier::reference::query_context;

#[tokio::test]
async fn a_search_by_level_gets_a_note_instead_of_a_warning_until_the_upgrade_is_complete() {
    let mut cluster = TestCluster::of_three(1).await;
    cluster.push(some_lines(40), None).await;
    let query = |search: &str| everything(&format!(r#"{{app=~".+"}} | __search__="{search}""#), 100);
    let note = |search: &str| upgrade_note(cluster.querier(0), &query_context().tenants, &query(search).log);

    for (build, has_note) in [("0.7.0", true), (env!("CARGO_PKG_VERSION"), false)] {
        cluster.see(|peer| {
            if peer.id == id(1) {
                peer.profile.build = build.to_owned();
            }
        });
        let result = cluster.querier(0).lines(&query_context(), query("level:error")).await.unwrap();

        assert!(result.warnings.is_empty(), "{build}: {:?}", result.warnings);
        assert_eq!(note("level:error").is_some_and(|text| text.contains("node `n2`")), has_note, "{build}");
        assert_eq!(note("word"), None);
    }
}
