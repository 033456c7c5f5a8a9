//! The data directory as a whole: its identity and layout, the logs that have existed in it, and how its last run ended.
//!
//! A start trusts only what these files prove. Where the proof is missing, it assumes that records may have been lost.

pub mod ballast;
pub(crate) mod checkpoints;
pub(crate) mod clean_marker;
pub(crate) mod identity;
pub(crate) mod inodes;
pub(crate) mod known_logs;
pub(crate) mod last_close;
pub mod layout;
pub mod links;
pub mod lost_identity;
pub mod modes;
pub(crate) mod mount;
pub mod pinned;
pub(crate) mod session;
pub mod set_aside;
