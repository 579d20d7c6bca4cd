//! Tests the HTML page of a run in a real browser.

use std::process::Command;

use crate::browser::look_at;

#[test]
fn the_html_timeline_is_self_contained_and_readable() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("run.html");
    let mut command = Command::new(env!("CARGO_BIN_EXE_grapevine-sim"));
    command.args([
        "explain",
        "two-flaky-shops-and-a-head-office",
        "--minutes",
        "0.3",
        "--seed",
        "7",
        "--html",
    ]);
    let output = command.arg(&path).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let url = format!("file://{}", path.display());
    for width in [1280, 700] {
        let Some(seen) = look_at(&url, width) else { return };
        assert_eq!(seen.title, "Grapevine, simulated");
        assert_eq!(seen.requests, [&*url], "it needs nothing but itself");
        for heading in ["Nodes", "Primary of each token range", "Events"] {
            assert!(seen.headings.iter().any(|shown| shown == heading), "{heading}: {:?}", seen.headings);
        }
        assert!(seen.text.contains("all invariants held"), "{}", seen.text);
        assert!(seen.rows > 10 && seen.shapes > 500 && seen.explained > 256, "{seen:?}");
        assert_eq!(seen.cut, [""; 0], "text is cut off or covered");
        assert!(!seen.overflows, "{width}");
    }
}
