//! Recent responses of the cluster to one client, so that many viewers cost the brokers no more than one.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Beyond this number, values are not kept.
const ENTRIES_MAX: usize = 16;

type Value = Arc<dyn Any + Send + Sync>;
/// A value and its end. It is locked while the value is fetched, so that other pages wait for the same response.
type Entry = Arc<tokio::sync::Mutex<Option<(Instant, Value)>>>;

#[derive(Default)]
pub(crate) struct Cache(Mutex<HashMap<String, Entry>>);

impl Cache {
    /// The value of `key`, or that of `fetch`, which also says how long it may be used.
    pub(crate) async fn get<T: Send + Sync + 'static>(
        &self,
        key: String,
        fetch: BoxFuture<'_, (T, Duration)>,
    ) -> Arc<T> {
        let entry = self.entry(key);
        let mut entry = entry.lock().await;
        if let Some((until, value)) = &*entry
            && Instant::now() < *until
            && let Ok(value) = Arc::clone(value).downcast()
        {
            return value;
        }
        let (value, lifetime) = fetch.await;
        let value = Arc::new(value);
        *entry = Some((Instant::now() + lifetime, Arc::clone(&value) as Value));
        value
    }

    fn entry(&self, key: String) -> Entry {
        self.expire();
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(&key) {
            return Entry::default();
        }
        Arc::clone(entries.entry(key).or_default())
    }

    /// Frees the values that are too old.
    pub(crate) fn expire(&self) {
        let now = Instant::now();
        self.0.lock().retain(|_, entry| match entry.try_lock() {
            Ok(value) => value.as_ref().is_some_and(|(until, _)| now < *until),
            Err(_) => true,
        });
    }

    /// Forgets all values, also those that are being fetched.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
