//! What clients see of coordinators.
//!
//! - G8: a client sees only committed state of a coordinator. So a response never has less than an earlier response to any
//!   client, and nobody hears of two different n-th changes of a counter.
//! - G9: all changes of a decision are made, or none: a counter equals its twin.

use std::collections::BTreeMap;

use highwater_coordinator::shard::counters::{Count, CounterReply, CounterRequest};

use super::Oracle;

/// What clients know about a counter.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// The highest number that a client has heard.
    count: u64,
    /// Which change was the n-th.
    changes: BTreeMap<u64, u64>,
}

impl Oracle {
    /// The highest number that a client has heard of this counter.
    pub(crate) fn known_count(&self, name: &str) -> u64 {
        self.counters.get(name).map_or(0, |known| known.count)
    }

    /// A client got a response. `known` is what was known about the counter when the request was sent.
    pub(crate) fn on_counted(&mut self, request: &CounterRequest, known: u64, reply: CounterReply) {
        self.reached.counted += 1;
        let CounterReply { counter, twin } = reply;
        if counter != twin {
            let what = format!("{request:?}: {counter:?}, and its twin has {twin:?}");
            return self.broken("G9", what);
        }
        let Count { count, change } = counter;
        let least = match request {
            CounterRequest::Add { .. } => known + 1,
            CounterRequest::Read { .. } | CounterRequest::Await { .. } => known,
        };
        if count < least {
            let what = format!("{request:?}: {counter:?}, and {known} was known before");
            return self.broken("G8", what);
        }
        if count == 0 {
            return;
        }
        let of_counter = self.counters.entry(request.name().to_owned()).or_default();
        of_counter.count = of_counter.count.max(count);
        let earlier = *of_counter.changes.entry(count).or_insert(change);
        if earlier != change {
            let what = format!("{request:?}: change {count} was {earlier}, and now it is {change}");
            self.broken("G8", what);
        }
    }
}
