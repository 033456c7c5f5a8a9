//! The passwords of PLAIN. Here the broker derives the keys, which takes milliseconds, and strangers can ask for it. So it is
//! done on blocking threads, for two logins at a time, and a right password is remembered.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_protocol::masked::Masked;
use highwater_protocol::messages::PasswordKeys;
use highwater_security::scram::{fingerprint, is_password};
use highwater_security::{Secret, random};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::resources::spawn;

/// Derivations at the same time. A connection has at most one that waits.
const DERIVATIONS_MAX: usize = 2;

/// How long a right password is remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(5 * 60);

/// Checks passwords.
#[derive(Debug)]
pub(crate) struct PlainPasswords {
    permits: Arc<Semaphore>,
    /// The key of the fingerprints.
    secret: Masked,
    /// Only users of the cluster get an entry.
    right: Mutex<HashMap<String, Right>>,
}

/// A password that was found to fit.
#[derive(Debug)]
struct Right {
    stored_key: Masked,
    fingerprint: Secret,
    since: Instant,
}

/// A permit to derive keys.
pub(crate) struct DerivationPermit(
    #[expect(dead_code, reason = "it is held")] Option<OwnedSemaphorePermit>,
);

impl PlainPasswords {
    pub(crate) fn new() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(DERIVATIONS_MAX)),
            secret: Masked::new(random::bytes::<32>()),
            right: Mutex::default(),
        }
    }

    /// Whether the password fits these keys, if the right one has recently been seen.
    pub(crate) fn recall(
        &self,
        user: &str,
        keys: &PasswordKeys,
        password: &Secret,
    ) -> Option<bool> {
        let shown = fingerprint(self.secret.expose(), keys, password);
        let right = self.right.lock();
        let known = right.get(user)?;
        let is_current =
            known.stored_key == keys.stored_key && known.since.elapsed() < REMEMBERED_FOR;
        is_current.then(|| known.fingerprint == shown)
    }

    /// Waits until keys may be derived.
    pub(crate) async fn turn(&self) -> DerivationPermit {
        // The semaphore is never closed.
        DerivationPermit(Arc::clone(&self.permits).acquire_owned().await.ok())
    }

    /// Whether the password fits the keys.
    pub(crate) async fn derive(
        &self,
        turn: DerivationPermit,
        user: &str,
        keys: &PasswordKeys,
        password: Secret,
    ) -> bool {
        let shown = fingerprint(self.secret.expose(), keys, &password);
        let (stored_key, keys) = (keys.stored_key.clone(), keys.clone());
        // The thread holds the permit, because it goes on when the client hangs up.
        let derived = spawn::blocking(move || (is_password(&keys, &password), turn));
        let Ok((true, _)) = derived.await else {
            return false;
        };
        let mut right = self.right.lock();
        right.retain(|_, known| known.since.elapsed() < REMEMBERED_FOR);
        let known = Right {
            stored_key,
            fingerprint: shown,
            since: Instant::now(),
        };
        right.insert(user.to_owned(), known);
        true
    }
}
