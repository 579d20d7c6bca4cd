//! Tests that no notification has the credentials of a line.

use serde_json::json;

use super::{NOW, SECOND, Site};
use crate::ruler::notifications::receivers::Receivers;

const SECRET: &str = "Tr0ub4dorXyz";

#[tokio::test(start_paused = true)]
async fn labels_titles_lines_and_links_are_masked_and_the_stored_line_is_not() {
    let site =
        Site::over(tempfile::tempdir().unwrap(), &[("limits.reject_old_samples", "false")], None).await;
    let receivers = "[receivers.hook]\nwebhook = 'http://nowhere.invalid/'\ngroup_by = ['...']\n";
    site.bed.node.ruler.tell_these(Receivers::parse(receivers, "".as_ref()).unwrap());
    let rule = "- alert: Login\n  expr: 'sum by (dsn, password) (count_over_time({app=\"a\"} | logfmt [1h])) > 0'\n  \
                annotations: {summary: 'cannot use {{ $labels.dsn }} with {{ $labels.password }}'}\n";
    site.rules(rule).await;

    site.line(NOW - SECOND, &format!("dsn=mysql://root:{SECRET}@db2/ password={SECRET}")).await;
    site.error("shop", -9 * 24 * 60, "the usual one").await;
    site.error("shop", 0, &format!("cannot connect to postgres://shop:{SECRET}@db1/shop")).await;
    site.go_to(NOW).await;
    site.go_to(NOW + 50 * SECOND).await;
    let of_rule = std::mem::take(&mut *site.posts.bodies.lock().unwrap());
    let titles = site.check_errors([1, 2], true).await;

    let bodies: String = json!((of_rule, titles)).to_string();
    for text in [
        "cannot use mysql://root:[masked]@db2/",
        "cannot connect to postgres://shop:[masked]@db1/shop",
        "logfmt",
    ] {
        assert!(bodies.contains(text), "{text}: {bodies}");
    }
    assert!(!bodies.contains("Tr0") && !bodies.contains("dorXyz"), "{bodies}");
    assert!(site.bed.lines(r#"{app="a"}"#, NOW - 2 * SECOND, NOW).await[0].contains(SECRET));
}
