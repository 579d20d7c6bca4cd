//! Tests exports on a whole node.

use axum::http::StatusCode;
use serde_json::{Value, json};

use crate::testbed::{SECOND, Testbed, with_params};

const PATH: &str = "/loki/api/v1/export";
const NOW: i64 = 1_700_000_000 * SECOND;
const START: i64 = NOW - 3 * 86_400 * SECOND;
const ALL: (&str, &str) = ("query", r#"{app=~".+"}"#);

/// A node with lines of three days in packs and heads. Three lines share each timestamp. Returns their numbers.
async fn filled(settings: &[(&str, &str)]) -> (Testbed, Vec<usize>) {
    let bed = Testbed::new(NOW, settings).await;
    let labels = [[("app", "a")], [("app", "b")]];
    let entry = |n: usize| {
        let line = format!("n={n} User-Name=u{n} text={}", "x".repeat(300));
        (&labels[n % 2][..], START + (n / 3) as i64 * 100 * SECOND, line, Vec::new())
    };

    bed.push(&Vec::from_iter((0..4000).map(entry))).await;
    bed.flush().await;
    bed.push(&Vec::from_iter((3990..6000).map(entry))).await;
    (bed, (0..6000).collect())
}

async fn call(bed: &Testbed, params: &[(&str, &str)]) -> (StatusCode, String) {
    let (start, end) = (START.to_string(), NOW.to_string());

    bed.call("GET", &with_params(PATH, &[&[("start", &*start), ("end", &end)], params].concat()), None).await
}

async fn frames(bed: &Testbed, params: &[(&str, &str)]) -> Vec<Value> {
    let (status, text) = call(bed, params).await;

    assert_eq!(status, StatusCode::OK, "{text}");
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The number and the labels of each line.
fn lines(frames: &[Value]) -> Vec<(usize, Value)> {
    let (mut labels, mut lines) = (Vec::new(), Vec::new());
    for frame in frames {
        labels.truncate(frame["labelsFrom"].as_u64().unwrap() as usize);
        labels.extend(frame["labels"].as_array().unwrap());

        for entry in frame["entries"].as_array().unwrap() {
            let number = entry[1].as_str().unwrap()[2..].split(' ').next().unwrap().parse().unwrap();
            lines.push((number, labels[entry[2].as_u64().unwrap() as usize].clone()));
        }
    }
    lines
}

fn sorted_numbers(frames: &[Value]) -> Vec<usize> {
    let mut numbers = Vec::from_iter(lines(frames).into_iter().map(|(number, _)| number));
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
async fn an_export_has_every_line_once_in_order_and_resumes_after_any_frame() {
    let limits = [("limits.max_entries_limit_per_query", "100"), ("limits.max_query_length", "1d")];
    let (bed, all) = filled(&limits).await;

    for direction in ["forward", "backward"] {
        let params = [ALL, ("direction", direction)];
        let whole = frames(&bed, &params).await;
        assert!(whole.len() > 8 && whole.last().unwrap().get("next").is_none());
        assert_eq!(sorted_numbers(&whole), all);

        let lines = lines(&whole);
        assert!(lines.is_sorted_by(|(a, _), (b, _)| a / 3 == b / 3 || (a < b) == (direction == "forward")));
        assert!(lines.iter().all(|(number, labels)| labels["stream"]["app"] == ["a", "b"][number % 2]));

        for taken in 1..whole.len() {
            let cursor = ("cursor", whole[taken - 1]["next"].as_str().unwrap());
            let rest = frames(&bed, &[&params[..], &[cursor]].concat()).await;
            assert_eq!(sorted_numbers(&[&whole[..taken], &rest].concat()), all, "{direction} after {taken}");
        }
    }
}

#[tokio::test]
async fn only_the_named_fields_are_sent_and_long_lists_of_labels_start_again() {
    let (bed, _) = filled(&[]).await;
    let frames = frames(&bed, &[("query", r#"{app="a"} | logfmt"#), ("fields", "user-name,absent")]).await;

    assert!(frames.iter().all(|frame| frame["labelsFrom"].as_u64() < Some(100)));
    assert_eq!(lines(&frames).len(), 3000);
    for (number, labels) in lines(&frames) {
        assert_eq!(labels["parsed"], json!({"User_Name": format!("u{number}")}));
    }
}

#[tokio::test]
async fn a_limit_ends_the_response_with_a_cursor() {
    let (bed, all) = filled(&[]).await;
    let frames = frames(&bed, &[ALL, ("direction", "forward"), ("limit", "1500")]).await;
    let numbers = sorted_numbers(&frames);

    assert!((1500..1550).contains(&numbers.len()) && all.starts_with(&numbers), "{}", numbers.len());
    assert!(frames.last().unwrap()["next"].is_string());
}

#[tokio::test]
async fn deleted_lines_are_left_out_and_lost_ones_are_a_warning() {
    let (bed, mut all) = filled(&[]).await;
    let start = (START / SECOND - 1).to_string();
    let deletion = with_params("/loki/api/v1/delete", &[("query", r#"{app="b"}"#), ("start", &start)]);
    assert!(bed.call("POST", &deletion, None).await.0.is_success());
    all.retain(|number| number % 2 == 0);

    let whole = frames(&bed, &[ALL]).await;
    assert_eq!(sorted_numbers(&whole), all);
    assert!(whole.iter().all(|frame| frame.get("warnings").is_none()));

    let bed = bed.restart().await;
    bed.lose_packs();
    assert!(frames(&bed, &[ALL]).await.iter().any(|frame| frame["warnings"][0].is_string()));
}

#[tokio::test]
async fn an_empty_result_has_a_last_frame_and_other_requests_are_rejected() {
    let bed = Testbed::new(NOW, &[]).await;
    assert_eq!(frames(&bed, &[ALL]).await, [json!({"labelsFrom": 0, "labels": [], "entries": []})]);

    let metric = ("query", r#"rate({app="a"}[1m])"#);
    for params in [&[metric][..], &[ALL, ("interval", "1m")], &[ALL, ("cursor", "1.2.3")], &[("query", "{")]]
    {
        assert_eq!(call(&bed, params).await.0, StatusCode::BAD_REQUEST, "{params:?}");
    }
}
