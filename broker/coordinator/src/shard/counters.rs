//! Counters: the smallest coordinator, for tests of the host. The simulation has the same one.
//!
//! Every change has an id of its own, so a client that hears "the count is 7, by change 12" can tell whether anybody else
//! was told another seventh change. Each counter has a twin that changes in the same decision.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::shard_record::{
    decode_key, decode_value, encode_key, encode_value, kind_of,
};

use crate::shard::{At, Decision, Machine, ShardRecord, Ticket, UnreadableRecord};

/// Whatever happens at this time panics.
pub const PANICS_AT: Moment = Moment::from_millis(u64::MAX);

const KIND: u16 = 1;
const VERSION: u16 = 1;

/// A request for a counter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CounterRequest {
    /// Count one more.
    Add {
        /// The counter.
        name: String,
        /// A number that no other change has.
        change: u64,
    },
    /// Read the counter.
    Read {
        /// The counter.
        name: String,
    },
    /// Read the counter as soon as it is above a number, or after a while.
    Await {
        /// The counter.
        name: String,
        /// The number.
        above: u64,
        /// The longest wait, in ms.
        wait_ms_max: u64,
    },
}

impl CounterRequest {
    /// The counter.
    pub fn name(&self) -> &str {
        match self {
            Self::Add { name, .. } | Self::Read { name } | Self::Await { name, .. } => name,
        }
    }
}

/// The state of a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Count {
    /// Number of changes.
    pub count: u64,
    /// The last of them.
    pub change: u64,
}

/// A response: the counter and its twin, which are always equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CounterReply {
    /// The counter.
    pub counter: Count,
    /// Its twin.
    pub twin: Count,
}

/// A change of a counter or of its twin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CounterRecord {
    /// The counter; its twin's name ends with an apostrophe.
    pub name: String,
    /// The new state.
    pub count: Count,
}

impl ShardRecord for CounterRecord {
    fn key(&self) -> Bytes {
        encode_key(KIND, &self.name)
    }

    fn value(&self) -> Option<Bytes> {
        let fields = vec![self.count.count, self.count.change];
        Some(encode_value(VERSION, &fields))
    }

    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        match kind_of(key)? {
            KIND => {}
            other => return Err(UnreadableRecord::Kind(other)),
        }
        let mut count = Count::default();
        if let Some(value) = value {
            let fields: Vec<u64> = decode_value(KIND, VERSION, value)?;
            if let [total, change] = fields[..] {
                count = Count {
                    count: total,
                    change,
                };
            }
        }
        let name = decode_key(key)?;
        Ok(Self { name, count })
    }
}

/// The counters of a shard.
#[derive(Debug, Default)]
pub struct Counters {
    counts: BTreeMap<String, Count>,
    awaited: BTreeMap<Ticket, Awaited>,
    /// How often sessions would have begun again.
    pub resumed: usize,
    /// Decisions that were refused.
    pub refused: usize,
}

#[derive(Debug)]
struct Awaited {
    name: String,
    above: u64,
    until: Moment,
}

impl Counters {
    fn get(&self, name: &str) -> Count {
        self.counts.get(name).copied().unwrap_or_default()
    }

    /// The state of a counter.
    pub fn count_of(&self, name: &str) -> CounterReply {
        CounterReply {
            counter: self.get(name),
            twin: self.get(&twin(name)),
        }
    }

    /// Number of requests that are held.
    pub fn held(&self) -> usize {
        self.awaited.len()
    }
}

fn twin(name: &str) -> String {
    format!("{name}'")
}

fn panic_if_wanted(at: &At<'_>) {
    assert_ne!(at.now, PANICS_AT, "the test wants a panic");
}

impl Machine for Counters {
    type Settings = ();
    type Request = CounterRequest;
    type Reply = CounterReply;
    type Record = CounterRecord;

    fn new((): &()) -> Self {
        Self::default()
    }

    fn decide(&mut self, ticket: Ticket, request: CounterRequest, at: &At<'_>) -> Decision<Self> {
        panic_if_wanted(at);
        let mut decision = Decision::default();
        match request {
            CounterRequest::Read { name } => decision.replies.push((ticket, self.count_of(&name))),
            CounterRequest::Await {
                name,
                above,
                wait_ms_max,
            } => {
                let reply = self.count_of(&name);
                if reply.counter.count > above {
                    decision.replies.push((ticket, reply));
                } else {
                    let until = Moment::from_millis(at.now.millis().saturating_add(wait_ms_max));
                    let awaited = Awaited { name, above, until };
                    self.awaited.insert(ticket, awaited);
                }
            }
            CounterRequest::Add { name, change } => {
                let before = self.count_of(&name);
                let next = |count: Count| Count {
                    count: count.count + 1,
                    change,
                };
                let reply = CounterReply {
                    counter: next(before.counter),
                    twin: next(before.twin),
                };
                decision.replies.push((ticket, reply));
                self.awaited.retain(|ticket, awaited| {
                    let is_due = awaited.name == name && reply.counter.count > awaited.above;
                    if is_due {
                        decision.replies.push((*ticket, reply));
                    }
                    !is_due
                });
                decision.records = vec![
                    CounterRecord {
                        name: twin(&name),
                        count: reply.twin,
                    },
                    CounterRecord {
                        name,
                        count: reply.counter,
                    },
                ];
            }
        }
        decision
    }

    fn apply(&mut self, record: CounterRecord) {
        self.counts.insert(record.name, record.count);
    }

    fn tick(&mut self, at: &At<'_>) -> Decision<Self> {
        panic_if_wanted(at);
        let due = self.awaited.extract_if(.., |_, held| held.until <= at.now);
        let due: Vec<_> = due.collect();
        let mut decision = Decision::default();
        for (ticket, Awaited { name, .. }) in due {
            decision.replies.push((ticket, self.count_of(&name)));
        }
        decision
    }

    fn loaded(&mut self, at: &At<'_>) {
        panic_if_wanted(at);
    }

    fn resumed(&mut self, _: &At<'_>) {
        assert!(self.awaited.is_empty(), "no request is held after a pause");
        self.resumed += 1;
    }

    fn forget(&mut self, ticket: Ticket) {
        self.awaited.remove(&ticket);
    }

    fn refused(&mut self, _: &[Ticket], _: &At<'_>) {
        self.refused += 1;
    }

    fn reply_bytes(reply: &CounterReply) -> usize {
        size_of_val(reply)
    }
}
