//! Keeps a data directory out of the cluster once it is known to be a copy of a running broker's, or to have formed a second cluster.
//!
//! A supervisor starts a refused process again and again. Without a mark, one of these starts would fall into the next
//! restart of the original and take its place, with old records wherever the node has the only replica.

use std::path::Path;

use highwater_storage::Engine;
use highwater_storage::data_dir::pinned::reach;

/// Only the existence of this file matters. It contains the reason, for people.
pub(super) const FILE: &str = "stale-copy";

const COPY: &str = "this data directory is a copy of a running broker's";

/// The remedy for a copy that is meant to be one.
pub(super) const CLONING: &str = "to run a copy beside its original, make it a cluster of its own with \
    `highwater quorum recover --clone`";

/// Marks the directory, and returns `reason` with the remedy. This blocks.
pub(crate) fn mark(engine: &Engine, reason: &str) -> String {
    let marked = std::fs::write(reach(engine.dir().join(FILE)), format!("{reason}\n"))
        .and_then(|()| engine.disk().sync_dir(engine.dir()));
    match marked {
        Ok(()) => format!("{reason}; {}", remedy(engine.dir())),
        Err(error) => format!("{reason}; do not start it again (cannot write {FILE}: {error})"),
    }
}

/// Like [`mark`], for a copy that no controller has refused. Its replicas stop counting as complete, in case it replaces the
/// original later.
pub(crate) fn mark_as_restored(engine: &Engine, reason: &str) -> String {
    let message = mark(engine, reason);
    match engine.take_start_after(engine.start_number()) {
        Ok(_) => message,
        Err(error) => format!("{message} and the file `broker-epoch` ({error})"),
    }
}

/// Refuses a marked directory.
pub(crate) fn check(dir: &Path) -> Result<(), String> {
    if reach(dir.join(FILE)).exists() {
        return Err(format!(
            "an earlier start found that {}; {}",
            super::second_cluster::reason_in(&dir.join(FILE)).unwrap_or_else(|| COPY.to_owned()),
            remedy(dir)
        ));
    }
    Ok(())
}

fn remedy(dir: &Path) -> String {
    if super::second_cluster::reason_in(&dir.join(FILE)).is_some() {
        return format!(
            "to keep this cluster instead, stop the brokers of the other one, and delete {}",
            dir.join(FILE).display()
        );
    }
    format!(
        "{CLONING}; for another broker use an empty directory; to replace the original with this copy, \
         stop the original and delete {}",
        dir.join(FILE).display()
    )
}
