//! The time for which a shard had a coordinator. Only that time counts towards the expiry of offsets and transactional ids,
//! because nobody can use them while the cluster is switched off.
//!
//! The shard's log has the latest spans, so the count goes on after a restart and on another broker. A span that was not
//! stored is lost, which only delays an expiry.

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::uptime_record::{UptimeRecord, UptimeSpan};

use crate::shard::{At, ShardRecord, UnreadableRecord};

/// This many spans are kept, and together they cover the retention. With the default of a week, each has an hour.
const SPANS: usize = 168;

/// The shortest span that is stored, in ms.
const SPAN_MS_MIN: u64 = 60_000;

/// The uptime of one shard.
#[derive(Debug, Default)]
pub(crate) struct Uptime {
    /// The oldest comes first.
    closed: Vec<UptimeSpan>,
    /// `None` before the first tick.
    open: Option<UptimeSpan>,
    /// `None` if there was no tick since the last pause.
    ticked: Option<Moment>,
}

impl Uptime {
    /// Takes over what earlier coordinators have stored.
    pub(crate) fn recall(&mut self, stored: UptimeRecord) {
        self.closed = stored.spans;
    }

    /// The time since the last tick does not count.
    pub(crate) fn skip_pause(&mut self) {
        self.ticked = None;
    }

    /// Counts the time since the last tick. Returns the record to store, if one is due.
    pub(crate) fn tick(&mut self, at: &At<'_>, retention_ms: u64) -> Option<UptimeRecord> {
        let begin = || UptimeSpan {
            from: at.wall,
            served_ms: 0,
        };
        let last = self.ticked.replace(at.now).unwrap_or(at.now);
        let open = self.open.get_or_insert_with(begin);
        open.served_ms += at.now.millis_since(last);
        if open.served_ms < retention_ms.div_ceil(SPANS as u64).max(SPAN_MS_MIN) {
            return None;
        }
        self.closed.push(std::mem::replace(open, begin()));
        let surplus = self.closed.len().saturating_sub(SPANS);
        self.closed.drain(..surplus);
        Some(UptimeRecord {
            spans: self.closed.clone(),
        })
    }

    /// The latest time since which the shard was served for the whole retention. What was used later must not expire.
    /// `None`, which compares as less than every time, if it was not served for so long.
    pub(crate) fn horizon(&self, retention_ms: u64) -> Option<Timestamp> {
        let mut missing_ms = retention_ms;
        for span in self.closed.iter().chain(&self.open).rev() {
            if let Some(spare_ms) = span.served_ms.checked_sub(missing_ms) {
                let millis = span.from.millis().saturating_add_unsigned(spare_ms);
                return Some(Timestamp::from_millis(millis));
            }
            missing_ms -= span.served_ms;
        }
        None
    }
}

impl ShardRecord for UptimeRecord {
    fn key(&self) -> Bytes {
        Bytes::from_static(Self::KEY)
    }

    fn value(&self) -> Option<Bytes> {
        Some(self.to_value())
    }

    fn decode(_: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        Self::from_value(value)
    }
}
