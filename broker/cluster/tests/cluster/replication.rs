//! Leaders and followers of a partition: alone, and two logs against each other. A whole cluster of them
//! runs in `tests/simulation`.

mod divergence;
mod handover;
mod healthy_set;
mod in_sync;
mod joining;
mod leader;
mod model_log;
