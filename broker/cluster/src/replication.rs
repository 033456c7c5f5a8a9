//! The rules of one partition's replicas: the high watermark, the in-sync replicas, truncation and elections.
//!
//! Every replica that may be elected has all records below the high watermark, unless the election is unclean.

pub mod backlog;
pub mod follower;
pub mod leader;
pub mod log_comparison;
pub mod partition_change;
