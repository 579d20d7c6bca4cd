//! Tests of the gRPC methods through the connection loop.

use std::io::Write;
use std::net::SocketAddr;

use axum::body::Bytes;
use axum::http::{HeaderMap, Request};
use flate2::write::GzEncoder;
use grapevine_base::disk::Watermark;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsServiceRequest, ExportLogsServiceResponse};
use proptest::prelude::proptest;
use prost::Message;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tonic::{Code, Status};

use super::{LOKI_PATH, OTLP_PATH, only_message};
use crate::api::middleware::starting::Door;
use crate::api::server::router;
use crate::testbed::{SECOND, Testbed};

const NOW: i64 = 1_700_000_000 * SECOND;

async fn serve(routes: axum::Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(crate::api::transport::listen::serve(
        routes,
        listener,
        Default::default(),
        std::future::pending(),
    ));
    address
}

fn framed(flag: u8, message: &[u8]) -> Bytes {
    [&[flag][..], &(message.len() as u32).to_be_bytes(), message].concat().into()
}

fn request(path: &str, body: Bytes) -> Request<Full<Bytes>> {
    let request = Request::post(format!("http://localhost{path}")).header("content-type", "application/grpc");
    request.header("te", "trailers").header("grpc-encoding", "gzip").body(Full::new(body)).unwrap()
}

async fn status_of(response: hyper::Response<hyper::body::Incoming>) -> (Status, Bytes) {
    let (head, body) = response.into_parts();
    assert_eq!(
        (head.status.as_u16(), head.headers["content-type"].to_str().unwrap()),
        (200, "application/grpc")
    );
    let body = body.collect().await.unwrap();
    let trailers: HeaderMap = body.trailers().cloned().unwrap_or(head.headers);
    (Status::from_header_map(&trailers).unwrap(), body.to_bytes())
}

async fn connect(address: SocketAddr) -> http2::SendRequest<Full<Bytes>> {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (client, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn call(address: SocketAddr, path: &str, body: Bytes) -> (Status, Bytes) {
    status_of(connect(address).await.send_request(request(path, body)).await.unwrap()).await
}

fn export(lines: &[(i64, &str)]) -> Vec<u8> {
    let record =
        |(time, line): &(i64, &str)| json!({"timeUnixNano": time.to_string(), "body": {"stringValue": line}});
    let records: Vec<_> = lines.iter().map(record).collect();
    let request = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]});
    serde_json::from_value::<ExportLogsServiceRequest>(request).unwrap().encode_to_vec()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

async fn lines(bed: &Testbed) -> Vec<String> {
    bed.lines(r#"{service_name=~".+"}"#, NOW - SECOND, NOW + SECOND).await
}

#[tokio::test]
async fn otlp_is_stored_and_a_bad_record_is_a_partial_success() {
    let bed = Testbed::new(NOW, &[("limits.creation_grace_period", "10m")]).await;
    let address = serve(router(bed.node.clone())).await;
    for body in [
        framed(0, &export(&[(NOW, "plain")])),
        framed(1, &gzip(&export(&[(NOW + 1, "gzip")]))),
        framed(0, b""),
    ] {
        let (status, response) = call(address, OTLP_PATH, body).await;
        assert_eq!((status.code(), response), (Code::Ok, framed(0, b"")), "{status}");
    }
    let (status, response) =
        call(address, OTLP_PATH, framed(0, &export(&[(2 * NOW, "late"), (NOW + 2, "good")]))).await;
    let partial = ExportLogsServiceResponse::decode(&response[5..]).unwrap().partial_success.unwrap();
    assert_eq!((status.code(), partial.rejected_log_records), (Code::Ok, 1));
    assert_eq!(lines(&bed).await, ["plain", "gzip", "good"]);
}

#[tokio::test]
async fn a_loki_push_is_stored_over_both_versions_of_http() {
    let bed = Testbed::new(NOW, &[]).await;
    let address = serve(router(bed.node.clone())).await;
    let field = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8][..], bytes].concat();
    let mut time = vec![0x08];
    prost::encoding::encode_varint((NOW / SECOND) as u64, &mut time);
    let push = |line: &str| {
        let entry = [field(1, &time), field(2, line.as_bytes())].concat();
        field(1, &[field(1, br#"{app="a"}"#), field(2, &entry)].concat())
    };
    assert_eq!(call(address, LOKI_PATH, framed(1, &gzip(&push("two")))).await.0.code(), Code::Ok);
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut client, connection) = http1::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let response = client.send_request(request(LOKI_PATH, framed(0, &push("one")))).await.unwrap();
    assert_eq!(status_of(response).await.0.code(), Code::Ok);
    let mut lines = lines(&bed).await;
    lines.sort();
    assert_eq!(lines, ["one", "two"]);
}

#[tokio::test]
async fn only_temporary_failures_have_the_code_that_clients_retry() {
    let (bed, door) = (Testbed::new(NOW, &[("limits.creation_grace_period", "10m")]).await, Door::default());
    let address = serve(door.clone().routes()).await;
    let check = async |path: &str, body: Bytes, code: Code, text: &str| {
        let (status, _) = call(address, path, body).await;
        assert!(status.code() == code && status.message().contains(text), "{status}");
    };
    let valid = framed(0, &export(&[(NOW, "a")]));
    check(OTLP_PATH, valid.clone(), Code::Unavailable, "not ready").await;
    door.open(router(bed.node.clone()));
    check(OTLP_PATH, valid.slice(..9), Code::InvalidArgument, "one gRPC message").await;
    check(OTLP_PATH, framed(1, b"not gzip"), Code::InvalidArgument, "gzip").await;
    check(OTLP_PATH, framed(0, &export(&[(2 * NOW, "a")])), Code::InvalidArgument, "too new").await;
    let traces = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
    check(traces, valid.clone(), Code::Unimplemented, "only logs").await;
    bed.node.disk.set(Watermark::Refuse, "the disk is 100 % full".to_owned());
    check(OTLP_PATH, valid, Code::Unavailable, "100 % full").await;
    assert_eq!(lines(&bed).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_wait_for_memory_do_not_block_others_on_their_connection() {
    let bed = Testbed::new(NOW, &[("head.inflight_size_max", "2MB")]).await;
    let client = connect(serve(router(bed.node.clone())).await).await;
    let distributor = &bed.node.distributor;
    let held =
        [distributor.try_admit_received(None, 1 << 20).unwrap(), distributor.admit_body(usize::MAX).await];
    let line = "x".repeat(200_000);
    let calls: Vec<_> = (0..30)
        .map(|n| {
            let (mut client, body) =
                (client.clone(), framed(0, &export(&[(NOW + 2 * n, &line), (NOW + 2 * n + 1, &line)])));
            tokio::spawn(async move {
                status_of(client.send_request(request(OTLP_PATH, body)).await.unwrap()).await
            })
        })
        .collect();
    // This body is only read after those of the calls above have filled their windows.
    let form = Request::post("http://localhost/loki/api/v1/format_query")
        .header("content-type", "application/x-www-form-urlencoded")
        .body(Full::new(format!("query={{a=\"b\"}}&padding={}", "x".repeat(900_000)).into()));
    assert_eq!(client.clone().send_request(form.unwrap()).await.unwrap().status(), 200);
    drop(held);
    for call in calls {
        assert_eq!(call.await.unwrap().0.code(), Code::Ok);
    }
}

proptest! {
    #[test]
    fn only_a_complete_single_message_is_accepted(message: Vec<u8>, flag in 0..3_u8, cut in 0..8_usize, extra: bool) {
        let whole = framed(flag, &message);
        let body = if extra { [&whole[..], &whole].concat().into() } else { whole.slice(..whole.len().saturating_sub(cut)) };
        let expected = (flag < 2 && cut == 0 && !extra).then(|| (flag == 1, Bytes::from(message)));
        assert_eq!(only_message(&body).ok(), expected);
    }
}
