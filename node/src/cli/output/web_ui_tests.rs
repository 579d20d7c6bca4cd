//! Tests that the web UI shows the same host and the same message for a line as the command line and the node do.

use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::message::{CAUSE_FIELDS, FIELDS};

fn list(name: &str) -> Vec<&'static str> {
    let (_, rest) = include_str!("../../../page/src/line.ts").split_once(&format!(" {name} = [")).unwrap();

    rest.split(']').next().unwrap().split('"').skip(1).step_by(2).collect()
}

#[test]
fn the_web_ui_has_the_same_host_labels_and_message_fields() {
    assert_eq!(list("HOSTS"), HOST_LABELS);
    assert_eq!(list("MESSAGE_FIELDS"), FIELDS);
    assert_eq!(list("CAUSE_FIELDS"), CAUSE_FIELDS);
}
