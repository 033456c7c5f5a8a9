//! Files, memory maps, and the order of the disk's work. Nothing here knows what a log is.
//!
//! All access to the file system goes through [`disk::Disk`], so that tests can replace it by a disk that loses power.

pub mod disk;
pub mod durable_file;
pub mod map;
pub(crate) mod pages;
pub(crate) mod scheduler;
pub(crate) mod shortage;
pub(crate) mod shrink;
#[cfg(feature = "testing")]
pub mod sim_disk;
pub(crate) mod small_file;
