//! Clusters with kills, pauses, network partitions and bad disks. These tests need root, and mostly wait, so several
//! run at once: `cargo test --test faults`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bench;
mod bit_rot;
mod detours;
mod disk_full;
mod exactly_once;
mod filling_disks;
mod full_disk_of_one;
mod group_churn;
mod hostile_peers;
mod invented_leaders;
mod kills;
mod membership;
mod mirror;
mod one_way;
mod partitions;
mod pauses;
mod peer_leases;
mod procedures;
mod quorum_recovery;
mod racks;
mod remedies;
mod seed_name;
mod self_healing;
mod slow_link;
mod swarm;
mod tier;
mod version_one;
mod wiped_disk;
