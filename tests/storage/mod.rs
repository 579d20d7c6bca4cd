//! Durability, retention, chunk stores and backups.

/// Backups and restores, with buckets, clusters and systemd.
mod backup;
/// Buckets at different providers.
mod buckets;
/// Retention under wrong clocks.
mod clocks;
/// Compaction, retention, deletion and index rebuilds, against a real S3 server.
mod compactor;
/// `kill -9` under load, and a torn WAL.
mod crash;
/// Damaged packs, sidecars and WAL segments: repair, partial results and warnings.
mod damage;
/// Full disks and read-only ones.
mod disk;
/// Seeded workloads on small file systems, compared with a ledger and with the kernel's accounting.
mod disk_ledger;
/// Rewrites, floods, imports and a cold tier at the limit of a disk.
mod disk_limit;
/// Years of eviction on small file systems.
mod disk_years;
/// Disks that hang without an error.
mod hung_disk;
/// Rebuilding a missing or damaged index from packs.
mod index_damage;
/// Sources of S3 credentials.
mod s3_credentials;
/// Outages of a real S3 server.
mod s3_outage;
/// Moves to and from a real S3 server.
mod store_moves;
