//! What the machine gives a broker, and how it is shared out: time, threads, memory, disk space, and the quotas of callers.

pub(crate) mod admission;
pub(crate) mod allocator;
pub(crate) mod clock;
pub(crate) mod disk_probe;
pub(crate) mod disk_slices;
pub(crate) mod disk_space;
pub(crate) mod machine;
pub(crate) mod memory;
pub(crate) mod quotas;
pub(crate) mod seldom;
pub(crate) mod spawn;
pub(crate) mod token_bucket;
