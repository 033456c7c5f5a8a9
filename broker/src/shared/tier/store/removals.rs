//! The failures that hold up the removal of objects. Removals are rare, so the outcome of the latest request would hide them.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_tier::StoreError;
use tokio::time::Instant;

/// Bounds the memory. A failure that is left out is noted at a later attempt.
const FAILURES_MAX: usize = 64;

#[derive(Debug)]
struct Failure {
    message: String,
    /// A request that is still needed is repeated before this time.
    expires: Instant,
}

/// By the name of the object or folder. Only news of that name ends a failure early.
#[derive(Debug, Default)]
pub(super) struct Removals(BTreeMap<String, Failure>);

impl Removals {
    /// Notes the outcome of a request, which `verb` names.
    pub(super) fn note(
        &mut self,
        operation: &str,
        name: &str,
        error: Option<&StoreError>,
        kept: Duration,
    ) {
        let now = Instant::now();
        self.0
            .retain(|other, failure| other != name && now < failure.expires);
        if let Some(error) = error.filter(|_| self.0.len() < FAILURES_MAX) {
            let failure = Failure {
                message: format!("cannot {operation} {name}: {error}"),
                expires: now + kept,
            };
            self.0.insert(name.to_owned(), failure);
        }
    }

    /// Nobody deletes an object again that is gone. `listed` is sorted.
    pub(super) fn on_listing(&mut self, prefix: &str, listed: &[(String, u64)]) {
        self.0.retain(|name, _| {
            !name.starts_with(prefix)
                || listed
                    .binary_search_by(|(other, _)| other.cmp(name))
                    .is_ok()
        });
    }

    pub(super) fn problem(&self) -> Option<String> {
        let now = Instant::now();
        let failure = self.0.values().find(|failure| now < failure.expires)?;
        Some(failure.message.clone())
    }
}
