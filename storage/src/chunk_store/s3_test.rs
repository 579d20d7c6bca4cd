//! Tests the S3 client against a mock server that follows the protocol's documentation. Every test uses only loopback
//! addresses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use object_store::ObjectStoreExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::versions::Versions;
use super::{BackoffPolicy, ChunkStore, ErrorKind, S3Options, StoreLocation, StoreOptions, s3};

/// Maps a request line to the status and body of the response.
type Answers = fn(&str) -> (u16, String);

/// A mock server that responds with a function, and records the head of each request.
struct StandIn {
    address: String,
    asked: Arc<Mutex<Vec<String>>>,
}

impl StandIn {
    async fn start(answers: Answers) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let asked = Arc::new(Mutex::new(Vec::new()));
        let heard = asked.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                serve(client, answers, &heard).await;
            }
        });
        StandIn { address, asked }
    }

    /// The options for a bucket on this server.
    fn bucket(&self, options: S3Options) -> S3Options {
        let endpoint = Some(self.address.clone());
        S3Options { bucket: "logs".into(), endpoint, path_style: true, ..options }
    }

    /// A store for that bucket, without retries.
    fn store(&self, options: S3Options) -> ChunkStore {
        let s3 = self.bucket(options);
        let backoff = BackoffPolicy { give_up_after: Duration::ZERO, ..BackoffPolicy::default() };
        let options = StoreOptions { backoff, ..StoreOptions::default() };
        ChunkStore::open(&StoreLocation::S3(s3), options).unwrap()
    }

    fn heads(&self) -> Vec<String> {
        std::mem::take(&mut self.asked.lock().unwrap())
    }

    /// The first lines of all requests.
    fn asked(&self) -> Vec<String> {
        self.heads().iter().map(|head| head.split(" HTTP/").next().unwrap().to_owned()).collect()
    }
}

/// Reads one request, responds and closes the connection.
async fn serve(mut client: TcpStream, answers: Answers, asked: &Mutex<Vec<String>>) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap();
    let length = |line: &str| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok();
    let mut body = vec![0; head.lines().find_map(length).unwrap_or(0)];
    client.read_exact(&mut body).await.unwrap();
    let line = head.split(" HTTP/").next().unwrap().to_owned();
    // A policy requires encryption in each request for these objects.
    let is_denied = line.contains("/encrypted/") && !head.contains("x-amz-server-side-encryption: ");
    asked.lock().unwrap().push(head);
    let (status, text) = if is_denied { (403, error("AccessDenied")) } else { answers(&line) };
    let text = if line.starts_with("HEAD") { String::new() } else { text };
    // The bucket keeps versions of these objects.
    let is_hidden = line.starts_with("DELETE") && line.contains("/versioned/");
    let marker = if is_hidden { "x-amz-delete-marker: true\r\n" } else { "" };
    let encryption = if line.contains("/aes/") { "x-amz-server-side-encryption: AES256\r\n" } else { "" };
    let head = format!(
        "HTTP/1.1 {status} As Said\r\nETag: \"e\"\r\n{marker}{encryption}Connection: close\r\nContent-Length: {}\r\n\r\n",
        text.len()
    );
    client.write_all((head + &text).as_bytes()).await.unwrap();
}

fn with_keys() -> S3Options {
    let (id, secret) = (Some("key".to_owned()), Some("secret".to_owned()));
    S3Options { access_key_id: id, secret_access_key: secret, ..S3Options::default() }
}

fn error(code: &str) -> String {
    format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>m</Message></Error>")
}

#[tokio::test]
async fn an_object_is_gone_only_if_the_store_says_so_of_the_object() {
    let gone = StandIn::start(|_| (404, error("NoSuchKey"))).await;
    let store = gone.store(with_keys());
    assert_eq!(store.head("t/a.gz").await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(gone.asked(), ["HEAD /logs/t/a.gz", "GET /logs/t/a.gz"], "a HEAD does not say what is gone");
    assert_eq!(store.get_range("t/a.gz", 0..1).await.unwrap_err().kind, ErrorKind::NotFound);
    store.delete("t/a.gz").await.unwrap();

    let elsewhere: [Answers; 3] =
        [|_| (404, error("NoSuchBucket")), |_| (404, "<h1>nginx</h1>".into()), |_| (404, String::new())];
    for answers in elsewhere {
        let server = StandIn::start(answers).await;
        let store = server.store(with_keys());
        assert_eq!(store.head("t/a.gz").await.unwrap_err().kind, ErrorKind::Unavailable);
        assert_eq!(store.get_range("t/a.gz", 0..1).await.unwrap_err().kind, ErrorKind::Unavailable);
        assert_eq!(store.delete("t/a.gz").await.unwrap_err().kind, ErrorKind::Unavailable);
    }
}

#[tokio::test]
async fn a_listing_skips_keys_that_the_client_cannot_address() {
    let server = StandIn::start(|request| {
        let entry = |key: &str| {
            format!(
                "<Contents>\n<Size>1</Size><Key>{key}</Key><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            )
        };
        let folder = |name: &str| format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>");
        let page = if request.contains("continuation-token") {
            ["b&amp;#1;", "b//c", "c&#39;"].map(entry).concat() + &["d//", "e/"].map(folder).concat()
        } else {
            ["/z", "a//b", "a/../b", "./a", "a\tb", "a&#xA;b", "a&#13;b"].map(entry).concat()
                + "<NextContinuationToken>x//y</NextContinuationToken>"
        };
        (200, format!("<ListBucketResult>{page}</ListBucketResult>"))
    })
    .await;
    let (store, mut keys) = (server.store(with_keys()), Vec::new());
    store.visit_all(|object| keys.push(object.key)).await.unwrap();
    assert_eq!(keys, ["b&#1;", "c'"]);
    assert_eq!(store.folders("").await.unwrap(), ["e"]);
}

#[tokio::test]
async fn one_object_is_deleted_by_the_request_that_every_store_knows() {
    let server = StandIn::start(|_| (204, String::new())).await;
    server.store(with_keys()).delete("t/a.gz").await.unwrap();
    assert_eq!(server.asked(), ["DELETE /logs/t/a.gz"]);
}

#[tokio::test]
async fn a_bucket_that_hides_what_is_deleted_is_noticed() {
    let server = StandIn::start(|_| (204, String::new())).await;
    let versions = Versions::default();
    let options = server.bucket(with_keys());
    let bucket = s3::open_with(&options, &super::S3Client::default(), versions.clone()).unwrap();
    bucket.delete(&"plain/a.gz".into()).await.unwrap();
    assert!(!versions.are_kept());
    bucket.delete(&"versioned/a.gz".into()).await.unwrap();
    assert!(versions.are_kept());
}

#[tokio::test]
async fn checksums_are_sent_where_they_are_asked_for() {
    let server = StandIn::start(|_| (200, String::new())).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for checksums in [false, true] {
        let store = server.store(S3Options { checksums, ..with_keys() });
        store.put_file("t/a.gz", file.path()).await.unwrap();
        let [head] = &server.heads()[..] else { panic!("one request") };
        assert_eq!(head.to_ascii_lowercase().contains("x-amz-checksum-sha256: "), checksums, "{head}");
    }
}

/// As on EKS and ECS, an endpoint returns credentials to a client that presents the token.
#[tokio::test]
async fn keys_come_from_whom_the_surroundings_name() {
    const KEYS: &str =
        r#"{"AccessKeyId":"ROLE","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#;
    let server = StandIn::start(|line| match line {
        "GET /keys" => (200, KEYS.to_owned()),
        _ => (204, String::new()),
    })
    .await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "proof").unwrap();
    let variable = |name: &str| match name {
        "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(format!("{}/keys", server.address)),
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => Some(token.path().display().to_string()),
        // These should not be used. They point to the mock, so that no request can leave the test.
        "AWS_EC2_METADATA_SERVICE_ENDPOINT" | "AWS_ENDPOINT_URL_STS" => Some(server.address.clone()),
        _ => None,
    };
    let store = server.store(S3Options::default().or_from_env(variable));
    store.delete("t/a.gz").await.unwrap();
    let heads = server.heads();
    assert!(heads[0].starts_with("GET /keys ") && heads[0].contains("proof"), "{heads:?}");
    assert!(heads[1].contains("Credential=ROLE/"), "{heads:?}");
}

#[tokio::test]
async fn an_assigned_key_replaces_the_one_from_the_source() {
    let server = StandIn::start(|_| (204, String::new())).await;
    let client = super::S3Client::default().with_key_source(|| Some(with_keys()));
    let location = StoreLocation::S3(server.bucket(with_keys()));
    let store = ChunkStore::open_with(&location, StoreOptions::default(), &client).unwrap();
    store.delete("t/a.gz").await.unwrap();
    assert!(server.heads()[0].contains("Credential=key/"));
    store.set_access_key(S3Options { access_key_id: Some("rotated".to_owned()), ..with_keys() });
    let rotation = async {
        while !server.heads().concat().contains("Credential=rotated/") {
            tokio::time::sleep(Duration::from_millis(100)).await;
            store.delete("t/a.gz").await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(60), rotation).await.unwrap();
}

#[tokio::test]
async fn encryption_and_the_storage_class_are_requested_once_unless_a_part_is_denied() {
    let server = StandIn::start(|_| (200, "<R><UploadId>u</UploadId><ETag>e</ETag></R>".to_owned())).await;
    let [encryption, kms_key_id, storage_class] =
        ["aws:kms", "k", "GLACIER_IR"].map(|text| Some(text.to_owned()));
    let client = super::S3Client::default()
        .sibling("", super::UploadOptions { encryption, kms_key_id, storage_class });
    let location = StoreLocation::S3(server.bucket(with_keys()));
    let store = ChunkStore::open_with(&location, StoreOptions::default(), &client).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();

    for (bytes, requests) in [(1, 1), (super::upload::PART_BYTES + 1, 4)] {
        file.as_file().set_len(bytes).unwrap();
        store.put_file("t/a.gz", file.path()).await.unwrap();

        let heads = server.heads();
        assert_eq!(heads.len(), requests);
        for header in ["-encryption: aws:kms\r", "-kms-key-id: k\r", "-storage-class: GLACIER_IR\r"] {
            assert!(heads[0].contains(header) && !heads[1..].concat().contains(header), "{heads:?}");
        }
    }

    for requests in [5, 4] {
        store.put_file("encrypted/a.gz", file.path()).await.unwrap();
        assert_eq!(server.heads().len(), requests);
    }
}

#[tokio::test]
async fn only_a_denied_upload_mentions_the_encryption_policy() {
    let server = StandIn::start(|_| (403, error("AccessDenied"))).await;
    let store = server.store(with_keys());
    let file = tempfile::NamedTempFile::new().unwrap();

    for bytes in [1, super::upload::PART_BYTES + 1] {
        file.as_file().set_len(bytes).unwrap();
        let error = store.put_file("t/a.gz", file.path()).await.unwrap_err().to_string();
        assert!(error.contains("policy requires server-side encryption"), "{error}");
    }
    assert!(!store.get_range("t/a.gz", 0..1).await.unwrap_err().to_string().contains("encryption"));
}

#[tokio::test]
async fn a_truncated_listing_without_a_token_is_an_error() {
    let server = StandIn::start(|request| {
        let token =
            if request.contains("blank") { "<NextContinuationToken></NextContinuationToken>" } else { "" };

        (200, format!("<ListBucketResult><IsTruncated>true</IsTruncated>{token}</ListBucketResult>"))
    })
    .await;
    let store = server.store(with_keys());

    for error in [
        store.list("t").await.unwrap_err(),
        store.list("blank").await.unwrap_err(),
        store.folders("t").await.unwrap_err(),
        store.readable_folders("t").await.unwrap_err(),
        store.visit_all(drop).await.unwrap_err(),
    ] {
        assert_eq!(error.kind, ErrorKind::Unavailable);
        assert!(error.reason().contains("truncated listing"), "{error:?}");
    }
}

#[tokio::test]
async fn an_object_without_the_requested_encryption_is_noticed() {
    let server = StandIn::start(|_| (200, String::new())).await;
    let uploads = super::UploadOptions { encryption: Some("AES256".to_owned()), ..Default::default() };
    let client = super::S3Client::default().sibling("", uploads);
    let location = StoreLocation::S3(server.bucket(with_keys()));
    let store = ChunkStore::open_with(&location, StoreOptions::default(), &client).unwrap();

    assert_eq!(store.encryption_problem("aes/a.gz").await.unwrap(), None);
    assert!(store.encryption_problem("t/a.gz").await.unwrap().unwrap().contains("encrypted"));
    assert_eq!(server.store(with_keys()).encryption_problem("t/a.gz").await.unwrap(), None);
}
