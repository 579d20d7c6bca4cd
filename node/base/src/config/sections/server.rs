//! The settings of a single node: addresses, storage, memory and disk limits, maintenance and logging.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use axum::extract::FromRef;
use serde::{Deserialize, Serialize};

use crate::config::keys::table;
use crate::config::units::{ByteSize, Period};

table! {
    /// General settings, which go at the top of the file.
    ServerWritten => Server {
        /// Directory for the WAL, the index, the spool and, unless `chunk_store` is set, the packs. Each node needs its own
        /// directory on a local disk: the index does not work on a network file system.
        data_dir: PathBuf = PathBuf::from("./data"),
        /// Address and port of the HTTP API and the web UI. The default accepts local connections only. Use `0.0.0.0:3100`
        /// to accept remote clients, which requires `http.users` or `http.without_auth`.
        http_listen: String = "127.0.0.1:3100".to_owned(),
        /// Where packs are stored: a directory (`/DIR` or `file:///DIR`) or an S3 bucket (`s3://BUCKET/PREFIX`). If empty,
        /// packs are stored in the directory `packs` in `data_dir`.
        chunk_store: String = String::new(),
        /// How the tenant of a request is determined. With `single` there is one tenant, `fake`, as in Loki without
        /// `auth_enabled`. With `header` the tenant is taken from `X-Scope-OrgID`, and a request without a tenant is
        /// rejected.
        tenancy: Tenancy = Tenancy::Single,
        /// Turns off the query extensions that Loki does not have. The parameters `cursor` and `explain` are rejected, and
        /// a query that cannot read all of its data fails instead of returning a partial result with a warning.
        strict: bool = false,
    }
}

table! {
    /// Access to S3 or an S3-compatible service. These settings apply to the chunk store, and are the default for other buckets.
    S3Written => S3 {
        /// URL of the service, such as `http://minio:9000`. If empty, `AWS_ENDPOINT_URL` is used, or else the Amazon S3
        /// endpoint of the region.
        endpoint: String = String::new(),
        /// Region of the bucket. If empty, `AWS_REGION` is used, or else `us-east-1`. Many services accept any region;
        /// Garage requires the value of its `s3_region` setting, which defaults to `garage`.
        region: String = String::new(),
        /// Access key ID. If empty, credentials come from the first available source: `AWS_ACCESS_KEY_ID`, a web identity
        /// (EKS), a profile in `~/.aws`, container credentials, or the instance role.
        access_key_id: String = String::new(),
        /// Secret access key. Prefer the environment variable to storing it in the file.
        secret_access_key: Secret = Secret::default(),
        /// Session token for temporary credentials.
        session_token: Secret = Secret::default(),
        /// Allows connections without TLS. An `endpoint` that starts with `http://` implies it.
        allow_http: bool = false,
        /// Uses virtual-hosted-style URLs (`BUCKET.host`) instead of path-style URLs (`host/BUCKET`). The endpoint may
        /// already contain the bucket name.
        virtual_hosted_style: bool = false,
        /// Sends a checksum with each uploaded object. Buckets with Object Lock require it, and some services reject it.
        checksums: bool = false,
        /// PEM file with the server's CA certificates or its own certificate, trusted in addition to the system's CAs.
        ca_cert: PathBuf = PathBuf::new(),
        /// The profile in the AWS credentials file for a bucket that packs are moving out of, if it needs another key.
        /// Unlike `previous_s3.profile`, it applies to any endpoint.
        previous_profile: String = String::new(),
        /// Server-side encryption of new objects: `SSE-S3` or `SSE-KMS`. If empty or `none`, the bucket's default applies.
        sse: String = String::new(),
        /// ID or ARN of the key for `SSE-KMS`. If empty, the provider's default key is used.
        sse_kms_key_id: String = String::new(),
        /// Storage class of new objects, such as `STANDARD_IA`. Archive classes are rejected, because they cannot be read.
        storage_class: String = String::new(),
    }
}

table! {
    /// The write-ahead log (WAL), which keeps acknowledged entries safe across a crash until they are flushed.
    WalWritten => Wal {
        /// Size at which a WAL segment is closed and a new one is started. Smaller segments are deleted sooner, but there
        /// are more files.
        segment_size: ByteSize = ByteSize::mib(64),
        /// WAL size at which the heads with entries in the oldest segments are flushed. A higher value gives larger packs
        /// and a longer replay after a crash, which takes a few seconds per GB.
        size_max: ByteSize = ByteSize::gib(1),
    }
}

table! {
    /// Heads hold the entries that are in memory and have not been flushed to a pack yet.
    HeadWritten => Head {
        /// Maximum size of the uncompressed blocks in memory. Above it, the largest blocks are compressed before they are
        /// full. A higher value gives fuller blocks when there are many streams. It also limits the streams in memory to
        /// one per 256 bytes (262,144 by default); above that, the older half of them is flushed.
        open_size_max: ByteSize = ByteSize::mib(64),
        /// Size of the compressed blocks in memory at which they are flushed. A higher value gives fewer and larger packs.
        sealed_size_max: ByteSize = ByteSize::mib(48),
        /// Maximum time that an entry stays in memory before it is flushed. A higher value gives fuller packs for
        /// low-volume streams. The WAL keeps the entries durable in the meantime.
        age_max: Period = Period::hours(2),
        /// Maximum total size of the push bodies in memory. The same limit applies separately to decoded pushes that are
        /// waiting for the WAL. Further pushes wait. This limits memory, not the ingest rate.
        inflight_size_max: ByteSize = ByteSize::mib(128),
    }
}

table! {
    /// The memory limit of the node.
    MemoryWritten => Memory {
        /// Memory budget that queries, pushes, heads, caches and compactions share. With 0 it is the lowest of the cgroup
        /// limit, `RLIMIT_DATA`, half of `RLIMIT_AS` and three quarters of the RAM. One query may use three eighths of it.
        /// A budget below 2GB also lowers the sizes in `[head]` that are left at their defaults.
        budget: ByteSize = ByteSize(0),
        /// Maximum size of the cache for partial results of metric queries, which lets a refreshed dashboard scan only new
        /// data. It is also limited to a 32nd of the budget. 0 turns it off.
        result_cache_size: ByteSize = ByteSize::mib(32),
    }
}

table! {
    /// Disk usage thresholds. A node with a full disk still starts and serves queries.
    DiskWritten => Disk {
        /// File system usage, in percent, above which the oldest days are evicted one by one, before their retention period
        /// ends. 0 turns eviction off, so a full disk leads to rejected pushes and never to deleted data.
        /// Eviction applies only to a chunk store that is a directory.
        retention_percent: u8 = 0,
        /// File system usage, in percent, above which pushes are rejected with 429 and `Retry-After`. With eviction, the
        /// logs stop growing there instead, and pushes are accepted while old days make room for them.
        refuse_percent: u8 = 92,
        /// File system usage, in percent, above which the node is read-only: pushes and compaction stop, and so do uploads
        /// to a chunk store that is a directory.
        read_only_percent: u8 = 97,
        /// Maximum total size of the packs in a chunk store that is a directory. Above it, the oldest days are evicted. With 0,
        /// only the percentages apply.
        size_max: ByteSize = ByteSize(0),
        /// Maximum total size of the packs that wait on the local disk while the chunk store is unavailable. Above it,
        /// pushes are rejected.
        spool_size_max: ByteSize = ByteSize::gib(16),
        /// Maximum share of the disk, in percent, for the search index: the sidecars with an inverted index of each pack's
        /// words, numbers and metadata values, and a copy of its Bloom filters. The newest packs are indexed
        /// first. The search index takes 4 to 13 % of the size of the packs, plus the copy of the Bloom
        /// filters, and shrinks when the disk fills up. 0 turns it off.
        search_index_percent: u8 = 10,
        /// Maximum share of the disk, in percent, for the column cache: the levels, fields and metadata that were
        /// extracted from packs. The columns of the oldest days are deleted first, and the cache shrinks when the disk fills
        /// up. 0 turns it off.
        columns_percent: u8 = 5,
        /// Maximum percentage of the disk for data that queries have read from a bucket or the cold store. 0 disables
        /// this cache. It is evicted before the disk reaches any other limit.
        read_cache_percent: u8 = 5,
        /// Whether the levels and fields of new lines are extracted into columns in the background. Without that, ingestion
        /// takes less CPU time and disk space, and the first query on each field reads the lines.
        background_columns: bool = true,
    }
}

table! {
    /// Background maintenance: compaction, retention and scrubbing.
    HousekeepingWritten => Housekeeping {
        /// Maximum number of bytes that compaction reads per second. 0 means no limit. A lower value leaves more disk and
        /// network bandwidth to pushes and queries, and small packs stay uncompacted for longer.
        merge_rate_max: ByteSize = ByteSize(0),
        /// Grace period between removing a pack from the index and deleting its object. A lower value frees space sooner.
        /// Keep it longer than the longest query, or a running query can miss the pack and return a partial result.
        delete_after: Period = Period::seconds(15 * 60),
        /// The age at which `doctor` reports the last complete backup as stale. It only applies to a node that has been
        /// backed up before. 0 turns off the reports of stale and failed backups.
        backup_age_max: Period = Period::days(2),
        /// Maximum uptime that retention waits before it accepts a jump of the clock, or the time that the node was
        /// switched off. It waits for a tenth of the jump, or for this long if that is shorter. A lower value frees the
        /// disk sooner after a long downtime, and leaves less time to notice a wrong clock before data is deleted.
        clock_jump_delay: Period = Period::seconds(72 * 3600),
        /// Uptime between the starts of two scrub passes. A pass verifies the index, the sidecars and the packs, and
        /// repairs damage. 0 turns scheduled passes off.
        scrub_interval: Period = Period::seconds(7 * 24 * 3600),
        /// Maximum number of bytes that the scrub reads per second. 0 means no limit.
        scrub_rate_max: ByteSize = ByteSize(16 << 20),
        /// Number of scrub passes over which the packs in an S3 bucket are spread, to limit the transfer cost. With 1,
        /// every pass downloads all packs. With 0, scheduled passes download none.
        scrub_bucket_passes: u32 = 12,
    }
}

table! {
    /// The node's own log, which is written to standard error.
    LogWritten => Log {
        /// Log format: `text` or `json`.
        format: LogFormat = LogFormat::Text,
        /// Log level: `error`, `warn`, `info`, `debug` or `trace`. It can be set per module, as in
        /// `info,grapevine::querier=debug`.
        level: String = "info".to_owned(),
    }
}

/// How requests say whose they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Tenancy {
    /// There is one tenant.
    Single,
    /// By the header `X-Scope-OrgID`.
    Header,
}

/// The state of a router from which handlers can extract the [`Tenancy`]. The orphan rule keeps the crate that defines
/// the node from implementing [`FromRef`] itself.
pub trait HasTenancy {
    /// The tenancy mode.
    fn tenancy(&self) -> Tenancy;
}

impl<T: HasTenancy> FromRef<Arc<T>> for Tenancy {
    fn from_ref(state: &Arc<T>) -> Self {
        state.tenancy()
    }
}

/// The form of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One readable line an event.
    Text,
    /// One JSON object an event.
    Json,
}

/// A text that is never printed.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret {
    text: String,
}

impl Secret {
    /// The text itself.
    pub fn reveal(&self) -> &str {
        &self.text
    }

    fn redacted(&self) -> &'static str {
        if self.text.is_empty() { "" } else { "<secret>" }
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.redacted())
    }
}

impl Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.redacted())
    }
}

/// Where packs go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChunkStore {
    /// A directory: local, or shared by all nodes.
    Directory(PathBuf),
    /// A bucket, and what its keys begin with: no slash at either end.
    S3 {
        /// The bucket.
        bucket: String,
        /// The beginning of each key; may be empty.
        prefix: String,
    },
}

/// An address of a chunk store that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid `chunk_store` `{0}`; use `/DIR`, `file:///DIR` or `s3://BUCKET/PREFIX`")]
pub struct ChunkStoreError(String);

/// An address to listen on, as people write it: `127.0.0.1:3100`, `localhost:3100`, `:3100` for everybody, or a port of
/// this machine's own.
pub fn listen_address(text: &str) -> Option<SocketAddr> {
    let port = |text: &str| text.parse::<u16>().ok();
    if let Some(port) = port(text) {
        return Some((Ipv4Addr::LOCALHOST, port).into());
    }
    match text.split_once(':') {
        Some(("", rest)) => Some((Ipv4Addr::UNSPECIFIED, port(rest)?).into()),
        Some(("localhost", rest)) => Some((Ipv4Addr::LOCALHOST, port(rest)?).into()),
        _ => text.parse().ok(),
    }
}

impl Server {
    /// The chunk store that is meant.
    ///
    /// # Errors
    /// The address is of neither kind.
    pub fn chunk_store(&self) -> Result<ChunkStore, ChunkStoreError> {
        let error = || ChunkStoreError(self.chunk_store.clone());
        if self.chunk_store.is_empty() {
            return Ok(ChunkStore::Directory(self.data_dir.join("packs")));
        }
        let path = self.chunk_store.strip_prefix("file://").unwrap_or(&self.chunk_store);
        if path.starts_with('/') {
            return Ok(ChunkStore::Directory(path.into()));
        }
        let rest = self.chunk_store.strip_prefix("s3://").ok_or_else(error)?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err(error());
        }
        Ok(ChunkStore::S3 { bucket: bucket.to_owned(), prefix: prefix.trim_matches('/').to_owned() })
    }
}

/// Checks an optional address. `port` is the usual one.
pub(crate) fn check_address(key: &str, address: &str, port: u16) -> Result<(), String> {
    match address.is_empty() || listen_address(address).is_some() {
        true => Ok(()),
        false => Err(format!("`{key}` = `{address}` is not an address and port such as `0.0.0.0:{port}`")),
    }
}

#[cfg(test)]
mod tests {
    use super::{ChunkStore, Secret, Server, listen_address};

    #[test]
    fn an_address_may_be_a_port_alone() {
        for (text, address) in [
            ("4701", Some("127.0.0.1:4701")),
            ("localhost:3100", Some("127.0.0.1:3100")),
            (":3100", Some("0.0.0.0:3100")),
            ("[::1]:1", Some("[::1]:1")),
            ("10.0.0.1:80", Some("10.0.0.1:80")),
            ("localhost", None),
            ("70000", None),
            ("", None),
            (":", None),
        ] {
            assert_eq!(listen_address(text).map(|address| address.to_string()).as_deref(), address, "{text}");
        }
    }

    fn check(address: &str, expected: Option<ChunkStore>) {
        let server = Server { chunk_store: address.to_owned(), data_dir: "/d".into(), ..Server::default() };
        assert_eq!(server.chunk_store().ok(), expected, "{address}");
    }

    #[test]
    fn the_kind_of_chunk_store_is_detected() {
        let s3 = |bucket: &str, prefix: &str| {
            Some(ChunkStore::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
        };
        check("", Some(ChunkStore::Directory("/d/packs".into())));
        check("file:///srv/packs", Some(ChunkStore::Directory("/srv/packs".into())));
        check("s3://logs", s3("logs", ""));
        check("s3://logs/a/b/", s3("logs", "a/b"));
        check("/srv/packs", Some(ChunkStore::Directory("/srv/packs".into())));
        for address in ["file://srv", "s3://", "s3:///a", "srv/packs", "gs://logs"] {
            check(address, None);
        }
    }

    #[test]
    fn a_secret_is_never_printed() {
        let secret = Secret { text: "hush".to_owned() };
        assert_eq!((format!("{secret:?}"), secret.reveal()), ("\"<secret>\"".to_owned(), "hush"));
        assert_eq!(serde_json::to_string(&secret).unwrap(), "\"<secret>\"");
    }
}
