//! Clusters with more nodes than replicas, whose packs are on the nodes' own disks.

mod backup;
mod operators;
