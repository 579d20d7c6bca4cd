//! The keys of one node: where it listens, where it keeps things, how much it holds in memory and on disk.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::keys::table;
use super::units::{ByteSize, Period};

table! {
    /// The node itself: keys at the top of the file.
    "": ServerWritten => Server {
        /// Where the node keeps its log, its index, its spool and, unless told otherwise, its packs. One
        /// directory a node, on a local disk: the index cannot live on a network file system.
        data_dir: PathBuf = PathBuf::from("./data"),
        /// Address and port of Loki's HTTP API. The default reaches this machine only; write
        /// `0.0.0.0:3100` to serve others, who must then log in (see `[http]`).
        http_listen: String = "127.0.0.1:3100".to_owned(),
        /// Where packs go: a directory, as `/DIR` or `file:///DIR`, or `s3://BUCKET/PREFIX`. Empty is a directory `packs`
        /// in `data_dir`.
        chunk_store: String = String::new(),
        /// `single`: one tenant, `fake`, as Loki without `auth_enabled`; `header`: the tenant is in
        /// `X-Scope-OrgID`, and a request without one is refused.
        tenancy: Tenancy = Tenancy::Single,
        /// Answer as Loki does or not at all: refuse the parameters `cursor` and `explain`, and queries of which a
        /// part cannot be read, where otherwise the answer names what it lacks.
        strict: bool = false,
    }
}

table! {
    /// Access to an S3 bucket or what speaks its protocol; only used with `chunk_store = "s3://…"`.
    "s3": S3Written => S3 {
        /// The service's address, such as `http://minio:9000`. Empty takes `AWS_ENDPOINT_URL`, or Amazon's own for the region.
        endpoint: String = String::new(),
        /// The bucket's region. Many services take any; Garage wants its `s3_region`, which is `garage` unless set. Empty
        /// takes `AWS_REGION`, or `us-east-1`.
        region: String = String::new(),
        /// The access key. Empty takes `AWS_ACCESS_KEY_ID`, else asks whom the variables of EKS or ECS name, else the
        /// machine's role; a profile in `~/.aws` stands before the last two.
        access_key_id: String = String::new(),
        /// The secret that belongs to the access key. Better put into `GRAPEVINE_S3_SECRET_ACCESS_KEY` than
        /// into a file.
        secret_access_key: Secret = Secret::default(),
        /// A token for temporary keys.
        session_token: Secret = Secret::default(),
        /// Talk without TLS also where the endpoint does not begin with `http://`, which says so by itself.
        allow_http: bool = false,
        /// Address buckets as `BUCKET.host` instead of `host/BUCKET`; the endpoint may have the bucket in it already.
        virtual_hosted_style: bool = false,
        /// Send a checksum with each object. Buckets with Object Lock want it, some services refuse it.
        checksums: bool = false,
    }
}

table! {
    /// The write-ahead log: what makes an acknowledged entry survive a crash.
    "wal": WalWritten => Wal {
        /// When a segment is closed and the next begun. Smaller segments are deleted sooner; each costs a file.
        segment_size: ByteSize = ByteSize::mib(64),
        /// The log's length at which the heads that hold its oldest segments are flushed. Longer means larger
        /// packs and a longer replay after a crash: some seconds a GB.
        size_max: ByteSize = ByteSize::gib(1),
    }
}

table! {
    /// The heads: entries in memory that are not in a pack yet.
    "head": HeadWritten => Head {
        /// Text of open blocks in memory; above it the largest are compressed before they are full. More means
        /// fuller blocks when there are many streams. For each 256 bytes of it there may be a stream in memory, 262,144 by
        /// default; beyond that the older half is packed.
        open_size_max: ByteSize = ByteSize::mib(64),
        /// Compressed blocks in memory; reaching it writes a pack. More means fewer and larger packs.
        sealed_size_max: ByteSize = ByteSize::mib(48),
        /// The longest an entry stays out of a pack. Longer means fuller packs for quiet streams; the log
        /// keeps the entries safe all the while.
        age_max: Period = Period::hours(2),
        /// Bodies that may be held at a time, in bytes, and as much again of decoded pushes that wait for the log;
        /// beyond it pushes wait. A bound on memory, not a rate.
        inflight_size_max: ByteSize = ByteSize::mib(128),
    }
}

table! {
    /// The memory that the node may use.
    "memory": MemoryWritten => Memory {
        /// The budget that queries, pushes, heads, caches and compactions share. 0, the default, takes the lowest of the
        /// cgroup limit, `RLIMIT_DATA`, half of `RLIMIT_AS` and three quarters of the RAM. One query may use three eighths
        /// of it. Below 2GB it also lowers the sizes in `[head]` that are left at their defaults.
        budget: ByteSize = ByteSize(0),
    }
}

table! {
    /// What happens as the disk fills up, step by step; a full disk never stops a node from starting or
    /// answering.
    "disk": DiskWritten => Disk {
        /// Percent of the file system in use above which the oldest days are given up early, one after the other.
        /// 0, the default, gives up nothing: pushes are refused instead, and no line goes without being told to.
        retention_percent: u8 = 0,
        /// Percent above which pushes are refused with 429 and `Retry-After`.
        refuse_percent: u8 = 92,
        /// Percent above which the node only answers: nothing is merged any more, nor shipped into a directory.
        read_only_percent: u8 = 97,
        /// Bytes of packs to keep on this node's disk at most; 0 leaves it to the percentages.
        size_max: ByteSize = ByteSize(0),
        /// Bytes of packs that may wait on this node's disk for a chunk store that does not answer; beyond
        /// it pushes are refused.
        spool_size_max: ByteSize = ByteSize::gib(16),
        /// Percent of the disk for what makes searches fast: an index of the packs' words and numbers, and a copy of their
        /// filters. The newest packs come first. It takes a sixth of their size, and gives way when the disk fills up. 0 keeps none.
        sliced_filters_percent: u8 = 10,
    }
}

table! {
    /// What the node does with its packs when no one asks.
    "housekeeping": HousekeepingWritten => Housekeeping {
        /// Bytes of packs that merges may read in a second; 0, the default, is as fast as it goes. Less leaves more of
        /// the disk and the network to pushes and queries, and small packs lie around for longer.
        merge_rate_max: ByteSize = ByteSize(0),
        /// How long an object outlives its place in the index. Less frees the disk sooner; longer than any query may
        /// run, or one that found the object there fails to read it and says so.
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
    /// What the node says about itself on standard error.
    "log": LogWritten => Log {
        /// `text` for people, `json` for a collector.
        format: LogFormat = LogFormat::Text,
        /// `error`, `warn`, `info`, `debug` or `trace`, also by module: `info,grapevine::querier=debug`.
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
pub struct Secret(String);

impl Secret {
    /// The text itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    fn shown(&self) -> &'static str {
        if self.0.is_empty() { "" } else { "<secret>" }
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.shown())
    }
}

impl Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.shown())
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
#[error(
    "`chunk_store` = `{0}` is not a place for packs; write `/DIR`, `file:///DIR` or `s3://BUCKET/PREFIX`"
)]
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
    fn chunk_stores_are_told_apart() {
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
        let secret = Secret("hush".to_owned());
        assert_eq!((format!("{secret:?}"), secret.reveal()), ("\"<secret>\"".to_owned(), "hush"));
        assert_eq!(serde_json::to_string(&secret).unwrap(), "\"<secret>\"");
    }
}
