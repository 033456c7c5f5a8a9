//! Keeps a data directory out of the cluster once it is known to be a copy of a running broker's.
//!
//! A supervisor starts a refused process again and again. Without a mark, one of these starts would fall into the next
//! restart of the original and take its place, with old records wherever the node has the only replica.

use std::path::Path;

use highwater_storage::Engine;

/// Only the existence of this file matters. It contains the reason, for people.
const FILE: &str = "stale-copy";

/// Marks the directory, and returns `reason` with the remedy. This blocks.
pub(crate) fn mark(engine: &Engine, reason: &str) -> String {
    let marked = std::fs::write(engine.dir().join(FILE), format!("{reason}\n"))
        .and_then(|()| engine.disk().sync_dir(engine.dir()));
    match marked {
        Ok(()) => format!("{reason}; {}", remedy(engine.dir())),
        Err(error) => format!("{reason}; do not start it again (cannot write {FILE}: {error})"),
    }
}

/// Refuses a marked directory.
pub(crate) fn check(dir: &Path) -> Result<(), String> {
    if dir.join(FILE).exists() {
        return Err(format!(
            "an earlier start found that this data directory is a copy of a running broker's; {}",
            remedy(dir)
        ));
    }
    Ok(())
}

fn remedy(dir: &Path) -> String {
    format!(
        "for another broker use an empty directory; to replace the original with this copy, stop the \
         original and delete {}",
        dir.join(FILE).display()
    )
}
