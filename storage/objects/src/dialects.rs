//! Finds the form of requests that a server accepts.
//!
//! A bucket with Object Lock demands a checksum that some servers refuse, and the region of the environment need not be that of the
//! bucket. Every dialect reaches the same bucket.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Error;
use crate::providers::Client;

/// A client for each dialect; at least one.
pub(crate) struct Dialects {
    clients: Vec<Box<dyn Client>>,
    /// The one that was understood last.
    preferred: AtomicUsize,
}

impl Dialects {
    pub(crate) fn new(clients: Vec<Box<dyn Client>>) -> Self {
        Self {
            clients,
            preferred: AtomicUsize::new(0),
        }
    }

    pub(crate) fn attempt(&self) -> Attempt<'_> {
        let first = self.preferred.load(Ordering::Relaxed);
        Attempt {
            dialects: self,
            first,
            current: first,
            first_error: None,
        }
    }
}

/// One request, which is sent at most once in each dialect.
pub(crate) struct Attempt<'a> {
    dialects: &'a Dialects,
    first: usize,
    current: usize,
    first_error: Option<Error>,
}

impl Attempt<'_> {
    pub(crate) fn client(&self) -> &dyn Client {
        &*self.dialects.clients[self.current]
    }

    /// The result of the request, or `None` if it is to be sent again with the next client.
    pub(crate) fn conclude<T>(
        &mut self,
        outcome: object_store::Result<T>,
    ) -> Option<Result<T, Error>> {
        match outcome.map_err(|error| Error::of_library(&error)) {
            Err(error) if may_concern_dialect(&error) => {
                let rejection = self.first_error.get_or_insert(error).clone();
                self.current = (self.current + 1) % self.dialects.clients.len();
                (self.current == self.first).then_some(Err(rejection))
            }
            outcome => {
                if self.current != self.first && matches!(outcome, Ok(_) | Err(Error::NotFound)) {
                    self.dialects
                        .preferred
                        .store(self.current, Ordering::Relaxed);
                }
                Some(outcome)
            }
        }
    }
}

fn may_concern_dialect(error: &Error) -> bool {
    let Error::Refused { status, code } = error else {
        return false;
    };
    match code.as_str() {
        "SignatureDoesNotMatch" => true,
        "RequestTimeout" => false,
        _ => matches!(status, 301 | 307 | 400 | 501),
    }
}
