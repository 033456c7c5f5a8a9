//! Clients of counters, the smallest machine that a coordinator can have.

use highwater_coordinator::shard::counters::{CounterRequest, Counters};

use crate::client::Client;
use crate::cluster::Cluster;
use crate::coordinators::Hosted;
use crate::message::{CLIENTS, Envelope, Message};

/// A client gives up a request after this time, in ms. Nobody learns whether it was a change.
const TIME_LIMIT_MS: u64 = 300;
/// Number of counters.
const COUNTERS: u64 = 3;

/// A client of the counters.
#[derive(Debug, Default)]
pub(crate) struct CounterClient {
    call: Option<Call>,
}

/// A request of a client without a response.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    number: u64,
    since: u64,
    request: CounterRequest,
    /// What some client knew about the counter when the request was sent.
    known: u64,
}

impl Cluster {
    /// Sends a request, unless one is under way.
    pub(crate) fn count(&mut self, number: usize) {
        let Client::Counter(CounterClient { call }) = &self.clients[number] else {
            return;
        };
        let is_waiting = |call: &Call| self.now - call.since <= TIME_LIMIT_MS;
        if call.as_ref().is_some_and(is_waiting) {
            return;
        }
        let name = format!("c{}", self.dice.below(COUNTERS));
        let Some(key) = self.coordinator_of::<Counters>(&name) else {
            return;
        };
        let known = self.oracle.known_count(&name);
        let change = self.next_call();
        let request = match self.dice.below(5) {
            0 | 1 if !self.is_healing => CounterRequest::Add { name, change },
            2 if !self.is_healing => CounterRequest::Await {
                name,
                above: known,
                wait_ms_max: 100,
            },
            _ => CounterRequest::Read { name },
        };
        let Some(call) = self.ask_leader(number, key, Message::Count(request.clone())) else {
            return;
        };
        let call = Some(Call {
            number: call,
            since: self.now,
            request,
            known,
        });
        self.clients[number] = Client::Counter(CounterClient { call });
    }

    pub(crate) fn on_counted(&mut self, envelope: &Envelope) {
        let number = envelope.to - CLIENTS;
        let Message::Counted(response) = envelope.body else {
            return;
        };
        let Client::Counter(CounterClient { call }) = &mut self.clients[number] else {
            return;
        };
        let Some(call) = call.take_if(|call| call.number == envelope.call) else {
            return;
        };
        let key = self.coordinator_of::<Counters>(call.request.name());
        if let Ok(reply) = response
            && !key.is_some_and(|key| self.oracle.is_unclean(key))
        {
            self.oracle.on_counted(&call.request, call.known, reply);
        }
    }

    /// Compares the coordinators with what clients have seen.
    pub(crate) fn check_counters(&mut self) {
        for number in 0..COUNTERS {
            let name = format!("c{number}");
            let Some(key) = self.coordinator_of::<Counters>(&name) else {
                return;
            };
            let leader = Self::leader_in(self.quorum.image(), key);
            let process = leader.and_then(|leader| self.nodes[leader].process.as_mut());
            let shard = process.and_then(|process| {
                let image = std::sync::Arc::clone(&process.image);
                Counters::of(process).shards.of_id(&name, &image).ok()
            });
            let found = shard.and_then(|shard| shard.look(|counters| counters.count_of(&name)));
            if let Some(found) = found
                && !self.oracle.is_unclean(key)
            {
                let request = CounterRequest::Read { name: name.clone() };
                let known = self.oracle.known_count(&name);
                self.oracle.on_counted(&request, known, found);
            }
        }
    }
}
