//! Tests that saved searches converge on all nodes, and that a returning node does not bring a deleted one
//! back.

use serde_json::json;

use super::Trio;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saving_or_deleting_a_search_reaches_all_nodes() {
    let mut trio = Trio::new(true).await;
    let names = |trio: &Trio, n: usize| -> Vec<String> {
        let known = trio.bed(n).node.searches.known();
        known.iter().filter(|(_, kept)| kept.search.is_some()).map(|(name, _)| name.name.clone()).collect()
    };
    for (n, name) in [(0, "a"), (1, "b")] {
        let path = format!("/searches/{name}");
        let saved = trio.bed(n).call("PUT", &path, Some(json!({"search": "q=x"}))).await;
        assert_eq!(saved.0.as_u16(), 204, "{}", saved.1);
    }
    for n in 0..3 {
        assert_eq!(names(&trio, n), ["a", "b"], "as soon as the request is answered");
    }
    let left = trio.stop(2).await;
    assert_eq!(trio.bed(1).call("DELETE", "/searches/a", None).await.0.as_u16(), 204);
    trio.start(2, left).await;
    trio.until("who was away hears of it", |node| {
        node.searches.known().iter().all(|(name, kept)| (name.name == "a") == kept.search.is_none())
    })
    .await;
}
