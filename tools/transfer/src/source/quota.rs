//! Keeps the requests on one connection within the quota of the user.

use std::time::Duration;

use bytes::Bytes;
use highwater_kafka::error::codes;
use highwater_kafka::messages::fetch::FetchResponse;
use tokio::time::{Instant, sleep_until};

use super::RETRY_AFTER;

/// Under a quota, the limit shrinks down to this: a broker never sends a response that exceeds the quota of a whole window.
const FETCH_BYTES_MIN: i32 = 16 << 10;

#[derive(Debug)]
pub(crate) struct Quota {
    /// The limit of the next fetch. A larger batch arrives all the same.
    bytes: i32,
    /// The broker reads nothing from the connection until then.
    throttled_until: Instant,
}

impl Quota {
    pub(crate) fn new() -> Self {
        Self {
            bytes: i32::MAX,
            throttled_until: Instant::now(),
        }
    }

    /// The limit of the next fetch, which is at most `bytes_max`.
    pub(crate) fn fetch_bytes(&mut self, bytes_max: i32) -> i32 {
        self.bytes = self.bytes.min(bytes_max).max(FETCH_BYTES_MIN);
        self.bytes
    }

    /// Waits until the broker reads requests again.
    pub(crate) async fn wait(&self) {
        if self.throttled_until > Instant::now() {
            sleep_until(self.throttled_until).await;
        }
    }

    /// Delays the next request by the time that a response asks for.
    pub(crate) fn throttle(&mut self, millis: i32) {
        let pause = Duration::from_millis(u64::try_from(millis).unwrap_or(0));
        self.throttled_until = Instant::now() + pause;
    }

    /// Adapts to a response. Returns whether the broker has withheld its records because of the quota.
    pub(crate) fn on_fetched(&mut self, response: &FetchResponse) -> bool {
        self.throttle(response.throttle_time_ms);
        let mut partitions = response.responses.iter().flat_map(|one| &one.partitions);
        let is_withheld = response.throttle_time_ms > 0
            && partitions.all(|one| {
                one.error_code == codes::NONE && one.records.as_ref().is_none_or(Bytes::is_empty)
            });
        if is_withheld {
            self.bytes /= 2;
            self.throttled_until = self.throttled_until.max(Instant::now() + RETRY_AFTER);
        } else {
            self.bytes = self.bytes.saturating_mul(2);
        }
        is_withheld
    }
}
