//! Files, memory maps, and the order of the disk's work. Nothing here knows what a log is.
//!
//! All access to the file system goes through [`disk::Disk`], so that tests can replace it by a disk that loses power.
//!
//! # Assumptions
//!
//! The system is Linux, with pages of 4, 16 or 64 KiB. The file system must make changes of its metadata durable in the order in
//! which they were made, as ext4, XFS and btrfs do. Once it has accepted a write, it must have the space for it.
//!
//! Only appends write through a map, and only on file systems that overwrite allocated blocks in place. Indexes, checkpoints,
//! compacted segments and repairs use `pwrite`, which reports a full disk as an error.
//!
//! # `SIGBUS`
//!
//! The process survives `SIGBUS` in one case: the file system refuses a store of an append (M5 in `map`). The append is then
//! repeated with `pwrite`. Two events outside the engine's control end the process: another process shortens a mapped file, or
//! the kernel drops a page between `cold_read::bring_in` and its use, and the sector under that page is bad.
//!
//! Miri cannot check `map`, because it supports neither `mmap` of files nor `madvise`. So the assertions at each access stay in
//! release builds. The address sanitizer can run all tests of the crate:
//!
//! ```text
//! RUSTFLAGS=-Zsanitizer=address cargo +nightly test -p highwater-storage --lib --tests --target x86_64-unknown-linux-gnu
//! ```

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
