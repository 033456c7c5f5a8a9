//! Keeps fetches in flight.
//!
//! The fetches that are due are sent whenever a response arrives, or a batch that is taken out frees
//! capacity. So the next one is in flight before the application has processed the current one, without
//! a task per reader.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use highwater_protocol::error_code::{ErrorCode, Remedy};
use highwater_protocol::ids::{LeaderEpoch, Offset, TopicName};
use highwater_protocol::messages::{
    FetchPartition, FetchPartitionResult, FetchRequest, FetchTopic, Isolation,
};
use highwater_transport::{Connection, ResponseBody};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::fetch_order::{Due, Extent, FetchGroup};
use super::leaders::Leaders;
use super::options::{OutOfRange, ReaderOptions};
use super::outcome::Outcome;
use super::session::Session;
use super::session_policy::{PARTITIONS_MIN, Traffic};
use super::source::Server;
use super::state::{Assigned, Key, Next, State};
use crate::client::ClientCore;
use crate::error::{ConnectError, ReadError, RequestError};
use crate::retry::may_have_moved;
use crate::signal::Signal;

/// State that the reader and its request callbacks share.
#[derive(Debug)]
pub(crate) struct ReaderCore {
    pub(crate) client: Arc<ClientCore>,
    pub(crate) options: ReaderOptions,
    rack: Option<String>,
    pub(super) state: Mutex<State>,
    /// Given when a response has arrived or a failure is resolved.
    pub(crate) arrived: Signal,
}

/// A partition in a fetch.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartitionRequest {
    pub(super) key: Key,
    pub(super) era: u64,
    from: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) server: Server,
    /// Generation of the metadata that names the leader.
    pub(super) generation: u64,
    has_backlog: bool,
    /// The id of the connection.
    connection: u64,
    /// Whether the fetch begins one offset early, to [check the log](super::truncation).
    checks_log: bool,
}

/// A fetch in flight.
#[derive(Debug)]
struct Flight {
    fetch_group: FetchGroup,
    requested: Vec<PartitionRequest>,
    extent: Extent,
    session: Option<Box<Session>>,
}

impl Due for PartitionRequest {
    fn key(&self) -> Key {
        self.key
    }

    fn has_backlog(&self) -> bool {
        self.has_backlog
    }
}

impl ReaderCore {
    pub(crate) fn new(
        client: Arc<ClientCore>,
        options: ReaderOptions,
        rack: Option<String>,
    ) -> Arc<Self> {
        Arc::new(Self {
            client,
            options,
            rack,
            state: Mutex::new(State::new()),
            arrived: Signal::default(),
        })
    }

    /// Starts to read partitions.
    pub(crate) fn add(self: &Arc<Self>, partitions: impl IntoIterator<Item = Assigned>) {
        self.add_with_pauses(partitions, &[]);
    }

    /// Starts to read partitions. Nothing is fetched of those that are `paused`.
    pub(crate) fn add_with_pauses(
        self: &Arc<Self>,
        partitions: impl IntoIterator<Item = Assigned>,
        paused: &[Key],
    ) {
        let mut state = self.state.lock();
        partitions.into_iter().for_each(|one| state.add(one));
        for key in paused {
            state.set_paused(*key, true);
        }
        drop(state);
        self.pump();
    }

    /// Stops reading partitions.
    pub(super) fn remove(&self, partitions: &[Key]) {
        self.state.lock().remove(partitions);
    }

    /// The next batch, or the reason to wait.
    pub(super) fn next(self: &Arc<Self>, now: Instant) -> Result<Next, ReadError> {
        let mut state = self.state.lock();
        if state.added.as_ref().is_some_and(|added| added.due() <= now) {
            drop(state);
            self.look_for_partitions(now);
            state = self.state.lock();
        }
        let had_capacity = self.has_capacity(&state);
        let next = state.next(now, self.options.retry_timeout);
        let freed_capacity = !had_capacity && self.has_capacity(&state);
        let is_due = state.is_pump_due(now);
        drop(state);
        // Not for every batch, because a pump visits all partitions that are not parked. But after an error: the next
        // call must find progress.
        if freed_capacity || is_due || !matches!(next, Ok(Next::Frame(_))) {
            self.pump();
        }
        if let Ok(Next::Wait(_)) = next
            && self.client.is_stranded()
            && let Some(topic) = self.state.lock().any_topic()
        {
            return Err(ReadError::request(topic, ConnectError::NoRuntime.into()));
        }
        next
    }

    fn has_capacity(&self, state: &State) -> bool {
        state.buffered_bytes < self.options.prefetch_bytes
    }

    /// Sends the fetches that are due.
    pub(super) fn pump(self: &Arc<Self>) {
        let now = Instant::now();
        let mut leaders = Leaders::new(&self.client.metadata);
        let mut fetches: HashMap<FetchGroup, Vec<PartitionRequest>> = HashMap::new();
        let mut ask: Vec<TopicName> = Vec::new();
        {
            let mut state = self.state.lock();
            if state.closed {
                return;
            }
            state.pumped_at = now;
            let capacity = self.has_capacity(&state);
            let busy = state.turns.iter().filter(|(_, turns)| !turns.may_fetch());
            let busy: Vec<FetchGroup> = busy.map(|(fetch_group, _)| *fetch_group).collect();
            for (fetch_group, sessions) in &state.sessions {
                if capacity && sessions.resting.is_some() && !busy.contains(fetch_group) {
                    fetches.insert(*fetch_group, Vec::new());
                }
            }
            for (&key, partition) in state.iter_mut() {
                let mut wants_metadata = || {
                    if ask.last() != Some(&partition.topic) {
                        ask.push(partition.topic.clone());
                    }
                };
                // A partition that is due again has no failure, unless its metadata is still too
                // old.
                if let Some(trouble) = &partition.trouble
                    && trouble.error.is_retriable()
                    && trouble.retry_at <= now
                {
                    let known = leaders.generation(&partition.topic);
                    if known.is_none_or(|known| trouble.needs_newer.is_some_and(|n| known <= n)) {
                        wants_metadata();
                        continue;
                    }
                    partition.trouble = None;
                }
                if !capacity || !partition.may_fetch() {
                    continue;
                }
                let Some(route) = leaders.route(&partition.topic, key.1) else {
                    wants_metadata();
                    continue;
                };
                let server = partition.source.choose(route.node, route.epoch, now);
                let fetch_group = FetchGroup {
                    node: server.node,
                    hides_rack: partition.source.hides_rack(),
                };
                if !busy.contains(&fetch_group) {
                    fetches
                        .entry(fetch_group)
                        .or_default()
                        .push(PartitionRequest {
                            key,
                            era: partition.era,
                            from: partition.fetch_from,
                            epoch: route.epoch,
                            server,
                            generation: route.generation,
                            has_backlog: partition.has_backlog,
                            connection: 0,
                            checks_log: false,
                        });
                }
            }
            state.pump_took = now.elapsed();
        }
        for topic in ask {
            self.ask(topic);
        }
        for (fetch_group, requested) in fetches {
            self.fetch(fetch_group, requested);
        }
    }

    /// Sends one fetch to a broker, if there is a connection and fewer fetches than the limit are
    /// in flight.
    fn fetch(self: &Arc<Self>, fetch_group: FetchGroup, mut requested: Vec<PartitionRequest>) {
        let connection = self.client.brokers.live(fetch_group.node);
        let mut state = self.state.lock();
        // Another thread may have sent some in the meantime.
        requested.retain(|requested| {
            state.get_mut(requested.key).is_some_and(|partition| {
                partition.may_fetch()
                    && (partition.era, partition.fetch_from) == (requested.era, requested.from)
            })
        });
        let is_unsuitable =
            |one: &mut Box<Session>| !one.suits(connection.as_ref(), requested.len());
        let sessions = state.sessions.get_mut(&fetch_group);
        if let Some(session) = sessions.and_then(|all| all.resting.take_if(is_unsuitable)) {
            session.end(&mut state);
            drop(state);
            return self.pump();
        }
        let Some(connection) = connection else {
            drop(state);
            return self.connect(fetch_group.node);
        };
        let flight = self.begin(&mut state, &connection, fetch_group, requested);
        drop(state);
        if let Some(flight) = flight {
            self.submit(&connection, flight);
        }
    }

    /// Chooses the partitions and the session of a fetch, which then has to be sent.
    fn begin(
        &self,
        state: &mut State,
        connection: &Arc<Connection>,
        fetch_group: FetchGroup,
        mut requested: Vec<PartitionRequest>,
    ) -> Option<Flight> {
        let sessions = state.sessions.get_mut(&fetch_group);
        let has_session = sessions.as_ref().is_some_and(|all| all.resting.is_some());
        let is_wanted = has_session || !requested.is_empty();
        let turns = state.turns.entry(fetch_group).or_default();
        if state.closed || !is_wanted || !turns.may_fetch() {
            return None;
        }
        let extent = turns.begin(&mut requested);
        // The rack is hidden only for a short time, whose end a parked partition would miss.
        let may_begin = extent == Extent::Whole && !fetch_group.hides_rack;
        let session = match sessions {
            Some(sessions) if has_session => sessions.resting.take(),
            Some(sessions) if may_begin && sessions.policy.begins(requested.len()) => {
                Some(Session::begin(&self.client, connection))
            }
            _ => None,
        };
        for requested in &mut requested {
            if let Some(partition) = state.get_mut(requested.key) {
                partition.fetching = true;
                requested.connection = connection.id();
                let last = partition.last_batch;
                requested.checks_log =
                    last.is_some_and(|last| last.connection != requested.connection);
            }
        }
        Some(Flight {
            fetch_group,
            requested,
            extent,
            session,
        })
    }

    fn submit(self: &Arc<Self>, connection: &Connection, mut flight: Flight) {
        let options = &self.options;
        let mut request = FetchRequest {
            replica: None,
            wait_ms_max: crate::moment::millis(options.fetch_wait),
            bytes_min: match flight.extent {
                Extent::Whole => options.fetch_bytes_min,
                // The omitted partitions must not wait for more records in these.
                Extent::Partial { .. } => options.fetch_bytes_min.min(1),
            },
            bytes_max: options.fetch_bytes_max,
            isolation: options.isolation,
            topics: by_topic(&flight.requested, options.fetch_bytes_max),
            ..FetchRequest::default()
        };
        if let Some(session) = &mut flight.session {
            request.session = Some(session.next_request(&flight.requested));
        }
        if !flight.fetch_group.hides_rack {
            request.rack.clone_from(&self.rack);
        }
        let request_timeout = self.client.request_timeout;
        let timeout = request_timeout.saturating_add(options.fetch_wait);
        let core = Arc::clone(self);
        let completion = move |response| core.on_response(flight, response);
        if let Err(away) = connection.submit(&request, timeout, Box::new(completion)) {
            (away.completion)(Err(away.error));
        }
    }

    /// Processes a response. Runs in the connection's read task.
    fn on_response(
        self: &Arc<Self>,
        mut flight: Flight,
        reply: Result<ResponseBody, RequestError>,
    ) {
        let response = reply.and_then(ResponseBody::decode::<FetchRequest>);
        let mut outcome = Outcome::new(response, flight.session.is_some());
        let now = Instant::now();
        {
            let mut state = self.state.lock();
            // Also for a closed reader, which needs the session's id to end it.
            if let Some(session) = &mut flight.session {
                session.on_outcome(&mut state, &outcome, &mut flight.requested);
            }
            if state.closed {
                return;
            }
            let parked = flight.session.as_deref().map_or(0, Session::parked_count);
            let partitions = flight.requested.len() + parked;
            for requested in &flight.requested {
                let is_idle = outcome.session_id.is_some() && outcome.is_idle(requested.key);
                self.on_partition(&mut state, requested, &mut outcome, now);
                if let Some(session) = &mut flight.session {
                    session.settle(&mut state, requested, is_idle);
                }
            }
            let keys = flight.requested.iter().map(|requested| requested.key);
            let mut backlogs =
                keys.filter(|key| state.get_mut(*key).is_some_and(|one| one.has_backlog));
            let (first, second) = (backlogs.next(), backlogs.next());
            // The leading partition has had its turn.
            let leading = flight.requested.first().map(|requested| requested.key);
            let left_out = if first == leading { second } else { first };
            state
                .turns
                .entry(flight.fetch_group)
                .or_default()
                .end(flight.extent, left_out);
            if flight.session.is_some() || partitions >= PARTITIONS_MIN {
                let traffic = if outcome.failed.is_some() {
                    Traffic::Failure
                } else if flight.session.is_some() && outcome.session_id.is_none() {
                    Traffic::Declined
                } else if second.is_some() {
                    Traffic::Backlogs
                } else {
                    Traffic::of(partitions, outcome.with_records)
                };
                self.on_traffic(&mut state, flight.fetch_group, flight.session, traffic, now);
            }
        }
        // Notify first, so that another thread can return the batches while this one sends the next
        // fetch.
        self.arrived.give();
        self.pump();
    }

    /// Keeps the session of a response for the next fetch of its fetch group, or ends it.
    fn on_traffic(
        &self,
        state: &mut State,
        fetch_group: FetchGroup,
        session: Option<Box<Session>>,
        traffic: Traffic,
        now: Instant,
    ) {
        let sessions = state.sessions.entry(fetch_group).or_default();
        // If another session is resting, the partitions of this one will join it.
        let goes_on = sessions.policy.on_response(traffic) && sessions.resting.is_none();
        match session {
            Some(mut session) if goes_on => {
                session.review(state, &self.client.metadata, now);
                state.sessions.entry(fetch_group).or_default().resting = Some(session);
            }
            Some(session) => session.end(state),
            None => {}
        }
    }

    /// Processes what a fetch has returned for one partition.
    fn on_partition(
        &self,
        state: &mut State,
        requested: &PartitionRequest,
        outcome: &mut Outcome,
        now: Instant,
    ) {
        let partition = state.get_mut(requested.key);
        let Some(partition) = partition.filter(|p| p.era == requested.era) else {
            return;
        };
        partition.fetching = false;
        if outcome.is_session_lost {
            return;
        }
        let result = outcome.results.remove(&requested.key);
        let is_served = result
            .as_ref()
            .is_some_and(|one| one.error == ErrorCode::None);
        let redirect = outcome.redirects.get(&requested.key);
        match (requested.server.is_follower, is_served, redirect) {
            // Only the leader's word may move the position, fail the reader, or send it elsewhere.
            (true, false, _) | (true, true, Some(_)) => return partition.source.return_to_leader(),
            (false, true, Some(node)) => partition.source.on_redirect(*node, requested.epoch, now),
            (_, true, None) => partition.source.on_response(requested.server, now),
            (false, false, _) => {}
        }
        let error = match (&outcome.failed, result) {
            (None, Some(result)) => return self.on_result(state, requested, result),
            (Some(error), _) => ReadError::request(&partition.topic, error.clone()),
            (None, None) => {
                let message = "the broker's response does not contain this partition";
                let (topic, code) = (&partition.topic, ErrorCode::Internal);
                refused(topic, requested.key, code, Some(message.to_owned()))
            }
        };
        let has_moved = outcome.failed.as_ref().is_some_and(may_have_moved);
        let newer = has_moved.then_some(requested.generation);
        partition.on_failure(error, newer, &self.client.backoff, now);
    }

    fn on_result(
        &self,
        state: &mut State,
        requested: &PartitionRequest,
        result: FetchPartitionResult,
    ) {
        let (now, backoff) = (Instant::now(), &self.client.backoff);
        let Some(partition) = state.get_mut(requested.key) else {
            return;
        };
        let topic = partition.topic.clone();
        let readable_end = match self.options.isolation {
            Isolation::ReadUncommitted => result.high_watermark,
            Isolation::ReadCommitted => result.last_stable,
        };
        let checked = partition.last_batch.filter(|_| requested.checks_log);
        let is_rewritten = checked.is_some_and(|last| last.is_replaced_in(&result.records));
        match result.error {
            ErrorCode::None if is_rewritten && requested.server.is_follower => {
                partition.source.return_to_leader();
            }
            ErrorCode::None if is_rewritten => {
                let error = ReadError::LogRewritten {
                    topic,
                    partition: requested.key.1,
                    position: requested.from,
                };
                self.on_lost_position(state, requested.key, error, result.log_start..readable_end);
            }
            ErrorCode::None => {
                let source = (requested.server, requested.connection);
                let taken = state.on_records(requested.key, result, readable_end, source);
                if let Err((offset, source)) = taken
                    && let Some(partition) = state.get_mut(requested.key)
                {
                    if requested.server.is_follower {
                        return partition.source.return_to_leader();
                    }
                    let error = ReadError::CorruptBatch {
                        topic,
                        partition: requested.key.1,
                        offset,
                        source,
                    };
                    partition.on_failure(error, None, backoff, now);
                }
            }
            // A broker says so only outside of its log, and not merely beyond a high watermark that lags.
            ErrorCode::OffsetOutOfRange
                if !requested.checks_log || requested.from > result.log_start =>
            {
                let error = ReadError::OffsetOutOfRange {
                    topic,
                    partition: requested.key.1,
                    requested: requested.from,
                    start: result.log_start,
                    end: result.high_watermark,
                };
                self.on_lost_position(state, requested.key, error, result.log_start..readable_end);
            }
            // The error may concern only the batch that was read already.
            ErrorCode::OffsetOutOfRange | ErrorCode::TierUnavailable if requested.checks_log => {
                partition.last_batch = None;
            }
            code => {
                let fresh = code.remedy() == Remedy::RefreshMetadata;
                let error = refused(&topic, requested.key, code, result.message);
                let newer = fresh.then_some(requested.generation);
                partition.on_failure(error, newer, backoff, now);
            }
        }
    }

    /// The position of a partition is not in its log, which has these offsets.
    fn on_lost_position(&self, state: &mut State, key: Key, error: ReadError, log: Range<Offset>) {
        let Some(partition) = state.get_mut(key) else {
            return;
        };
        partition.forget_end();
        let go_on = match self.options.out_of_range {
            OutOfRange::Beginning => log.start,
            OutOfRange::End => log.end,
            OutOfRange::Fail => {
                return partition.on_failure(error, None, &self.client.backoff, Instant::now());
            }
        };
        warn!(%error, offset = %go_on, "reading goes on at another offset");
        self.client.tally().positions_reset.add(1);
        state.reset(key, go_on);
    }

    /// Starts a partition over, in front of something damaged.
    pub(crate) fn rewind(&self, key: Key, at: Offset) {
        self.state.lock().restart(key, at);
    }

    /// Starts a partition over at its leader, in front of something damaged that a follower has sent.
    pub(super) fn reread_at_leader(&self, key: Key, at: Offset) {
        let mut state = self.state.lock();
        state.restart(key, at);
        if let Some(partition) = state.get_mut(key) {
            partition.source.return_to_leader();
        }
    }

    /// Starts a partition over at an offset. `false` if it is not read.
    pub(crate) fn seek(self: &Arc<Self>, key: Key, at: Offset) -> bool {
        let found = self.state.lock().restart(key, at);
        self.pump_soon();
        found
    }

    pub(crate) fn set_paused(
        self: &Arc<Self>,
        partitions: impl IntoIterator<Item = Key>,
        paused: bool,
    ) {
        let mut state = self.state.lock();
        let mut has_changed = false;
        for key in partitions {
            has_changed |= state.set_paused(key, paused);
        }
        drop(state);
        // A stream that pauses at each poll would otherwise wake itself for ever.
        if has_changed {
            self.pump_soon();
        }
    }

    /// For calls that an application may make once for each partition. The next look for records sends what is left, so a task
    /// that waits for them is woken.
    fn pump_soon(self: &Arc<Self>) {
        let is_due = self.state.lock().is_pump_due(Instant::now());
        if is_due {
            self.pump();
        }
        self.arrived.give();
    }

    pub(crate) fn positions(&self) -> BTreeMap<Key, Offset> {
        self.state.lock().positions()
    }
}

/// The partitions of a fetch, grouped by topic. They come in the order of their topics, except that
/// the last ones may belong to the first topic again.
fn by_topic(requested: &[PartitionRequest], bytes_max: u32) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for requested in requested {
        let partition = FetchPartition {
            partition: requested.key.1,
            leader_epoch: Some(requested.epoch),
            offset: Offset::new(requested.from.get() - u64::from(requested.checks_log)),
            last_epoch: None,
            durable_end: None,
            log_start: None,
            bytes_max,
            clean_end: None,
        };
        let is_of = |topic: &FetchTopic| topic.topic_id == requested.key.0;
        let last = topics.len().saturating_sub(1);
        let is_at = |at: &usize| topics.get(*at).is_some_and(is_of);
        match [last, 0].into_iter().find(is_at) {
            Some(place) => topics[place].partitions.push(partition),
            None => topics.push(FetchTopic {
                topic_id: requested.key.0,
                partitions: vec![partition],
            }),
        }
    }
    topics
}

/// The error for a partition that a broker refuses to read.
pub(super) fn refused(
    topic: &TopicName,
    key: Key,
    code: ErrorCode,
    message: Option<String>,
) -> ReadError {
    ReadError::Refused {
        topic: topic.clone(),
        partition: key.1,
        code,
        message: message.unwrap_or_else(|| code.name().to_owned()),
    }
}
