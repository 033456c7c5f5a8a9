//! What a client counts, for the application's metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// A number that only grows.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// What a client, its clones and all their handles have done so far: see
        /// [`Client::counters`](crate::Client::counters). No number ever shrinks.
        ///
        /// ```
        /// # fn f(client: highwater_client::Client) {
        /// for (name, value) in client.counters().iter() {
        ///     println!("highwater_client_{name}_total {value}");
        /// }
        /// # }
        /// ```
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Counters {
            $($(#[$doc])* pub $name: u64,)+
        }

        impl Counters {
            /// All counters, with the names of their fields.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
                [$((stringify!($name), self.$name)),+].into_iter()
            }
        }

        /// The counters while they count.
        #[derive(Debug, Default)]
        pub(crate) struct Tally {
            $(pub(crate) $name: Counter,)+
        }

        impl Tally {
            pub(crate) fn read(&self) -> Counters {
                Counters {
                    $($name: self.$name.0.load(Ordering::Relaxed),)+
                }
            }
        }
    };
}

counters! {
    /// Connections that were opened.
    connections_opened,
    /// Attempts to connect that have failed. It grows throughout an outage.
    connections_failed,
    /// Records that were acknowledged.
    records_delivered,
    /// Records that a producer took and then gave up, whether or not anybody awaited their acknowledgements.
    records_undelivered,
    /// Attempts to send a batch again.
    batches_retried,
    /// Records in the batches that readers and consumers have opened.
    records_read,
    /// Times that a reader or a consumer went on elsewhere, because its position was not in the log.
    positions_reset,
    /// Commits of offsets that were acknowledged.
    commits,
    /// Commits of offsets that have failed.
    commits_failed,
    /// Partitions that consumers have lost without handing them over. Their uncommitted records are handled again.
    partitions_lost,
    /// Jobs that workers of queues have handed out.
    jobs_received,
    /// Verdicts on jobs that did not count, whether or not anybody awaited them.
    verdicts_failed,
    /// Jobs that the application has dropped without a verdict.
    jobs_dropped,
    /// Leases of jobs, prefetched ones included, that ended before a verdict.
    leases_lost,
}
