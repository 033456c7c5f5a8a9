//! What exists only for the programs and brokers of earlier releases. The items are exported under their released paths.

pub mod api_key;
pub mod legacy_cluster;
#[doc(hidden)]
pub mod old_forms;
pub(crate) mod unfenced_markers;
