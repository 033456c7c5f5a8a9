//! A worker's requests to the leaders: leases, verdicts and renewals, none of which waits for the others.
//!
//! Every leader without records has a waiting poll, so together they may bring more than there is capacity for; the surplus is
//! given back. Leaders that have just had records are asked in turns and without waiting, so a backlog causes no surplus.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{NodeId, Offset};
use highwater_protocol::messages::{self as m, LostRange, SettlePartition, Verdict};
use highwater_transport::Connection;
use tokio::time::{Instant, sleep, timeout};

use super::state::{Decision, Grant, Held, Item, Outcome, Pending, State, Term, Worker};
use super::troubles::Trouble;
use super::unpack::{Found, Unpacked, unpack};
use crate::error::{QueueError, RequestError};
use crate::outages::LOG_AFTER;

/// Longest wait of a poll, in ms. A partition that moves to its broker joins the next one.
const WAIT_MS: u32 = 500;
const LEASE_BYTES_MAX: u32 = 4 << 20;

/// Most requests with verdicts in flight to a broker, and most ranges in each.
const SETTLES_MAX: usize = 4;
const RANGES_MAX: usize = 1000;

/// A job that hangs gives up its record after this time.
pub(super) const RENEWED_MAX: Duration = Duration::from_secs(12 * 3600);

/// Longest time between two looks at the clock.
const TICK: Duration = Duration::from_millis(100);

pub(super) struct Driver<'a> {
    worker: &'a Worker,
    nodes: BTreeMap<NodeId, Node>,
    calls: FuturesUnordered<BoxFuture<'a, (NodeId, Event)>>,
    grants: u64,
    settles: u64,
    /// A suspect was given back in this partition, because another job's crash would have cost it an attempt. Until this
    /// time, the worker finishes its jobs and then asks only there.
    awaited: Option<(NodeId, TopicPartition, Instant)>,
    tick: Duration,
    /// The verdict on the leases that are left in the end: `Return`, unless one of them may have been tried.
    leaving: Verdict,
}

#[derive(Default)]
struct Node {
    is_connecting: bool,
    /// With a poll in flight: the capacity that is kept for it.
    polling: Option<usize>,
    /// When its last poll ended, if that brought records.
    had_records: Option<Instant>,
    settling: usize,
    poll_at: Option<Instant>,
    settle_at: Option<Instant>,
    failing_since: Option<Instant>,
}

/// The records of one partition of a request whose verdict was ignored.
type Settled = Result<Vec<LostRange>, RequestError>;

enum Event {
    Connected(Option<RequestError>),
    Leased(Result<(m::LeaseResponse, Vec<Unpacked>, Term), RequestError>),
    /// With its number in [`State::in_flight`].
    Settled(u64, Vec<Settled>),
    Renewed(Vec<u64>, Vec<Settled>, Term),
}

impl<'a> Driver<'a> {
    pub(super) fn new(worker: &'a Worker) -> Self {
        Self {
            worker,
            nodes: BTreeMap::new(),
            calls: FuturesUnordered::new(),
            grants: 0,
            settles: 0,
            awaited: None,
            tick: TICK,
            leaving: Verdict::Return,
        }
    }

    /// Returns when the worker is closed, and all its jobs are settled.
    pub(super) async fn run(&mut self) {
        let worker = self.worker;
        let mut tick = std::pin::pin!(sleep(TICK));
        loop {
            let event = tokio::select! {
                Some(event) = self.calls.next() => Some(event),
                () = worker.wake.notified() => None,
                () = &mut tick => None,
            };
            let (state, now) = (&mut *worker.state.lock(), Instant::now());
            if let Some((node, event)) = event {
                self.on_event(state, node, event, now);
            }
            if !(now..=now + self.tick).contains(&tick.deadline()) || tick.is_elapsed() {
                tick.as_mut().reset(now + self.tick);
                worker.check_desertion(state, now);
                self.renew(state, now);
                worker.troubles.log_due();
            }
            self.settle(state, now);
            self.poll(state, now);
            if state.is_closing && state.outbox.is_empty() && state.in_flight.is_empty() {
                if state.handed_out == 0 {
                    return;
                }
                if worker.has_left.receiver_count() > 0 {
                    // `close` returns, and the process may end.
                    worker.troubles.log_all();
                }
                worker.has_left.send_replace(false);
            }
        }
    }

    /// Ends the polls, and gives back what they have leased. A poll may begin after the request that is to end it, so the
    /// last round is one without polls.
    pub(super) async fn leave(&mut self) {
        let worker = self.worker;
        loop {
            let mut calls = Vec::new();
            for node in self.nodes.keys() {
                if let Some(connection) = worker.core.brokers.live(*node) {
                    calls.push(worker.send(connection, Vec::new(), Some(self.leaving)));
                }
            }
            join_all(calls).await;
            if !self.is_polling() {
                return;
            }
            while self.is_polling()
                && let Ok(Some((node, event))) = timeout(TICK, self.calls.next()).await
            {
                if let Event::Leased(_) = event {
                    self.node(node).polling = None;
                }
            }
        }
    }

    fn is_polling(&self) -> bool {
        self.nodes.values().any(|node| node.polling.is_some())
    }

    fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.entry(node).or_default()
    }

    /// The open connection to a broker. Nothing waits for a new one, because the leader may change meanwhile.
    fn connection(&mut self, node: NodeId) -> Option<Arc<Connection>> {
        let brokers = &self.worker.core.brokers;
        let live = brokers.live(node);
        if live.is_none() && !std::mem::replace(&mut self.node(node).is_connecting, true) {
            self.calls.push(Box::pin(async move {
                let error = brokers.connection(node).await.err();
                (node, Event::Connected(error.map(RequestError::from)))
            }));
        }
        live
    }

    fn leader(&mut self, grant: &Grant) -> Option<Arc<Connection>> {
        self.connection(self.worker.leader(&grant.topic, grant.at)?)
    }

    fn on_event(&mut self, state: &mut State, node: NodeId, event: Event, now: Instant) {
        match event {
            Event::Connected(error) => {
                self.node(node).is_connecting = false;
                if let Some(error) = error {
                    self.on_failure(state, node, error, now);
                }
            }
            Event::Leased(result) => {
                self.awaited.take_if(|(leader, ..)| *leader == node);
                let known = self.node(node);
                (known.polling, known.had_records) = (None, None);
                match result {
                    Ok(leased) => self.on_leased(state, node, leased, now),
                    Err(error) => {
                        state.stale.extend(state.topics.keys());
                        self.on_failure(state, node, error, now);
                    }
                }
            }
            Event::Settled(number, results) => {
                self.node(node).settling -= 1;
                let parts = state.in_flight.remove(&number).unwrap_or_default();
                for (part, result) in parts.into_iter().zip(results) {
                    if result.as_ref().is_err_and(RequestError::is_retriable) {
                        self.node(node).settle_at = Some(now + TICK / 2);
                    }
                    for pending in part {
                        self.on_settled(state, pending, &result, now);
                    }
                }
            }
            Event::Renewed(grants, results, term) => {
                for (number, result) in grants.into_iter().zip(results) {
                    on_renewed(self.worker, state, number, result, term, now);
                }
                self.worker.forget_lost(state, now);
                state.sweep(now);
                self.worker.lost.notify_waiters();
            }
        }
    }

    /// Pauses the polls of a broker that has brought nothing, and tells the application if waiting does not help.
    fn on_failure(&mut self, state: &mut State, node: NodeId, error: RequestError, now: Instant) {
        let (worker, node) = (self.worker, self.node(node));
        if node.had_records.is_none() {
            node.poll_at = node.poll_at.max(Some(now + TICK / 2));
        }
        let since = *node.failing_since.get_or_insert(now);
        if !error.is_retriable() || now - since >= worker.retry_timeout {
            node.failing_since = None;
            worker.report(state, error);
        } else if now - since >= LOG_AFTER {
            worker.troubles.note(Trouble::Outage, 1, &error);
        }
    }

    fn poll(&mut self, state: &mut State, now: Instant) {
        let (worker, wanted) = (self.worker, self.worker.wanted(state));
        self.awaited
            .take_if(|(id, _, until)| *until <= now || worker.core.brokers.live(*id).is_none());
        if wanted == 0 || self.awaited.is_some() && state.jobs() > 0 {
            return;
        }
        let kept = self.nodes.values().filter_map(|node| node.polling).sum();
        let mut free = wanted.saturating_sub(kept);
        let only = self
            .awaited
            .map(|(id, at, _)| BTreeMap::from([(id, vec![at])]));
        let mut routes: Vec<_> = only.as_ref().unwrap_or(&state.routes).iter().collect();
        routes.sort_by_key(|(id, _)| self.nodes.get(id).and_then(|node| node.had_records));
        for &(&id, partitions) in &routes {
            let node = self.node(id);
            let takes_turns = only.is_some() || node.had_records.is_some() && routes.len() > 1;
            if node.polling.is_some() || node.poll_at > Some(now) || takes_turns && free == 0 {
                continue;
            }
            let Some(connection) = self.connection(id) else {
                state.stale.extend(partitions.iter().map(|at| at.topic_id));
                continue;
            };
            let (records, wait_ms) = match takes_turns {
                true => (std::mem::take(&mut free), 0),
                false => (wanted.div_ceil(routes.len()), WAIT_MS),
            };
            self.node(id).polling = Some(if takes_turns { records } else { 0 });
            let leasing = worker.lease(connection, partitions.clone(), records, wait_ms);
            self.calls
                .push(Box::pin(async move { (id, Event::Leased(leasing.await)) }));
        }
    }

    fn on_leased(
        &mut self,
        state: &mut State,
        id: NodeId,
        (response, unpacked, term): (m::LeaseResponse, Vec<Unpacked>, Term),
        now: Instant,
    ) {
        let pause = Duration::from_millis(response.throttle_ms.into());
        self.node(id).poll_at = Some(now + pause);
        let mut failure = None;
        for (leased, (leases, found)) in response.partitions.into_iter().zip(unpacked) {
            if let Err(error) = check(leased.error, leased.message) {
                state.stale.insert(leased.at.topic_id);
                failure = failure
                    .filter(|first| !RequestError::is_retriable(first))
                    .or(Some(error));
            } else if let Some(topic) = state.topics.get(&leased.at.topic_id).cloned() {
                self.node(id).had_records = Some(now);
                self.tick = self
                    .tick
                    .min(Duration::from_millis(response.lease_ms.max(100).into()) / 20);
                self.grants += 1;
                let grant = Grant {
                    number: self.grants,
                    topic,
                    at: leased.at,
                    token: leased.token,
                    is_alone: response.is_alone,
                    since: now,
                    leases,
                };
                let capacity = if response.is_alone && state.jobs() > 0 {
                    self.awaited = Some((id, leased.at, term.until));
                    0
                } else {
                    self.worker.capacity(state)
                };
                admit(self.worker, state, Arc::new(grant), found, capacity, term);
                self.worker.arrived.notify_waiters();
            }
        }
        match failure {
            Some(error) => self.on_failure(state, id, error, now),
            None => self.node(id).failing_since = None,
        }
    }

    fn settle(&mut self, state: &mut State, now: Instant) {
        let worker = self.worker;
        let mut wait_timeout = worker.core.request_timeout;
        // An outage must not keep a closing worker for ever.
        if !state.is_closing {
            wait_timeout = wait_timeout.max(worker.retry_timeout);
        }
        let mut due = BTreeMap::new();
        for mut pending in std::mem::take(&mut state.outbox) {
            let topic_id = pending.grant.at.topic_id;
            if now - pending.outcome.since >= wait_timeout {
                let unsent = || RequestError::Refused {
                    code: ErrorCode::RequestTimedOut,
                    message: "the partition's leader cannot be reached".to_owned(),
                };
                let failure = pending.failure.take().unwrap_or_else(unsent);
                self.give_up(pending, failure);
            } else if !state.topics.contains_key(&topic_id) {
                lose(worker, pending);
            } else if let Some(connection) = self.leader(&pending.grant) {
                let node = self.node(connection.node_id());
                let (_, taken) = due
                    .entry(connection.node_id())
                    .or_insert((connection, Vec::new()));
                if node.settling < SETTLES_MAX
                    && node.settle_at <= Some(now)
                    && taken.len() < RANGES_MAX
                {
                    taken.push(pending);
                } else {
                    state.outbox.push(pending);
                }
            } else {
                state.stale.insert(topic_id);
                state.outbox.push(pending);
            }
        }
        for (id, (connection, taken)) in due {
            if !taken.is_empty() {
                self.node(id).settling += 1;
                let (partitions, parts) = coalesce(taken);
                let sending = worker.send(connection, partitions, None);
                self.settles += 1;
                let number = self.settles;
                state.in_flight.insert(number, parts);
                self.calls.push(Box::pin(async move {
                    (id, Event::Settled(number, sending.await.0))
                }));
            }
        }
    }

    fn on_settled(
        &mut self,
        state: &mut State,
        mut pending: Pending,
        result: &Settled,
        now: Instant,
    ) {
        let (worker, verdict) = (self.worker, pending.outcome.decision.verdict);
        match (result, pending.failure.take()) {
            (Ok(lost), earlier) => match (first_lost(lost, &pending.lease), earlier) {
                (None, _) => pending.succeed(),
                // A retry that counted has ended the lease itself.
                (Some(_), Some(failure)) if verdict == Verdict::Retry => {
                    self.give_up(pending, failure);
                }
                (Some(offset), _) => {
                    let records = count_lost(lost, &pending.lease);
                    let error = lease_lost(&pending.grant, offset);
                    pending.fail_in_part(worker, records, error);
                }
            },
            (Err(error), _) if error.broker_code() == Some(ErrorCode::LeaseLost) => {
                // The queue was reset, which has also ended the other leases with this token.
                let ended = (pending.grant.at, pending.grant.token);
                for held in state.held.values_mut() {
                    if (held.grant.at, held.grant.token) == ended {
                        held.term.until = now;
                    }
                }
                worker.forget_lost(state, now);
                lose(worker, pending);
            }
            // A repeated `Return` could hit the next lease of the record, which has the same attempt.
            (Err(error), _) if error.is_retriable() && verdict != Verdict::Return => {
                state.stale.insert(pending.grant.at.topic_id);
                pending.failure = Some(error.clone());
                state.outbox.push(pending);
            }
            (Err(error), None) if !error.is_retriable() && !error.may_have_committed() => {
                self.leaving = Verdict::Retry;
                pending.fail(worker, worker.error(error.clone()));
            }
            (Err(error), _) => self.give_up(pending, error.clone()),
        }
    }

    fn give_up(&mut self, pending: Pending, source: RequestError) {
        if pending.outcome.decision.verdict != Verdict::Return {
            self.leaving = Verdict::Retry;
        }
        let (partition, offset) = (name_of(&pending.grant), pending.lease.first);
        let error = QueueError::OutcomeUnknown {
            partition,
            offset,
            source,
        };
        pending.fail(self.worker, error);
    }

    /// Forgets what is over, and renews the leases that are due or whose connection has closed. Renewals have requests of
    /// their own, because verdicts wait for the coordinator.
    fn renew(&mut self, state: &mut State, now: Instant) {
        for (id, node) in &mut self.nodes {
            node.failing_since
                .take_if(|_| !state.routes.contains_key(id));
        }
        self.worker.forget_lost(state, now);
        state.held.retain(|_, held| held.is_open.contains(&true));
        if state.is_deserted {
            return;
        }
        let mut due = BTreeMap::new();
        for held in state.held.values_mut().filter(|held| !held.is_renewing) {
            let grant = &held.grant;
            let Some(connection) = self.leader(grant) else {
                state.stale.insert(grant.at.topic_id);
                continue;
            };
            if now < held.term.renew_at && connection.id() == held.term.connection {
                continue;
            }
            held.is_renewing = true;
            held.may_renew &= now - grant.since < RENEWED_MAX;
            let mut partition = partition_of(grant);
            for (lease, is_open) in grant.leases.iter().zip(&held.is_open) {
                if *is_open && held.may_renew {
                    Decision::new(Verdict::Renew).add_to(&mut partition.settlements, lease);
                }
            }
            let (_, all) = due
                .entry(connection.node_id())
                .or_insert((connection, Vec::new()));
            all.push((grant.number, partition));
        }
        for (id, (connection, all)) in due {
            let (grants, partitions) = all.into_iter().unzip();
            let sending = self.worker.send(connection, partitions, None);
            self.calls.push(Box::pin(async move {
                let (results, term) = sending.await;
                (id, Event::Renewed(grants, results, term))
            }));
        }
    }
}

/// Buffers as many records of a grant as there is capacity for, and settles the others.
fn admit(
    worker: &Worker,
    state: &mut State,
    grant: Arc<Grant>,
    found: Vec<Found>,
    capacity: usize,
    term: Term,
) {
    let untried = Outcome::new(Decision::new(Verdict::Return), 0);
    let (mut is_open, full) = (vec![false; found.len()], state.buffer.len() + capacity);
    for (index, found) in found.into_iter().enumerate() {
        match found {
            Ok(record) if state.buffer.len() < full => {
                is_open[index] = true;
                state.has_suspect |= grant.is_alone;
                let grant = Arc::clone(&grant);
                state.buffer.push_back(Item {
                    record,
                    grant,
                    index,
                });
            }
            Ok(_) => state.post(&grant, &grant.leases[index], &untried),
            Err(decision) => {
                let lease = &grant.leases[index];
                if let Some(reason) = &decision.reason {
                    let job = format!("{} at {}: {reason}", name_of(&grant), lease.first);
                    worker.troubles.note(Trouble::Unreadable, 1, &job);
                }
                state.post(&grant, lease, &Outcome::new(decision, 0));
            }
        }
    }
    let held = Held {
        grant,
        is_open,
        term,
        is_renewing: false,
        may_renew: true,
    };
    state.held.insert(held.grant.number, held);
}

fn on_renewed(
    worker: &Worker,
    state: &mut State,
    number: u64,
    result: Settled,
    term: Term,
    now: Instant,
) {
    // A job that was reported as lost stays lost.
    let Some(held) = state
        .held
        .get_mut(&number)
        .filter(|held| held.term.until > now)
    else {
        return;
    };
    held.is_renewing = false;
    match result {
        Ok(lost) if held.may_renew => {
            held.term = term;
            held.lose(worker, |lease| first_lost(&lost, lease).is_some());
        }
        Ok(_) if term.connection == held.term.connection => held.term.renew_at = term.renew_at,
        Err(error) if error.is_retriable() => _ = state.stale.insert(held.grant.at.topic_id),
        // `renew=off` and a reset get the same error. Only a reset also fails the next request, which renews nothing.
        Err(_) if held.may_renew => held.may_renew = false,
        _ => held.term.until = now,
    }
}

/// The partitions of a request, and the verdicts in each. Two leases of one record need one each.
fn coalesce(mut all: Vec<Pending>) -> (Vec<SettlePartition>, Vec<Vec<Pending>>) {
    let key = |one: &Pending| (one.grant.at, one.grant.token);
    all.sort_by_key(|one| (key(one), one.lease.first));
    let runs = all.chunk_by(|a, b| key(a) == key(b) && a.lease.last < b.lease.first);
    let lengths: Vec<_> = runs.map(<[_]>::len).collect();
    let mut all = all.into_iter();
    let parts = lengths.into_iter().map(|length| {
        let part: Vec<_> = all.by_ref().take(length).collect();
        let mut partition = partition_of(&part[0].grant);
        for Pending { outcome, lease, .. } in &part {
            outcome.decision.add_to(&mut partition.settlements, lease);
        }
        (partition, part)
    });
    parts.unzip()
}

fn partition_of(grant: &Grant) -> SettlePartition {
    SettlePartition {
        at: grant.at,
        token: Some(grant.token),
        settlements: Vec::new(),
    }
}

fn name_of(grant: &Grant) -> m::TopicPartition {
    m::TopicPartition::new(grant.topic.as_str(), grant.at.partition)
}

fn first_lost(lost: &[LostRange], lease: &m::LeasedRange) -> Option<Offset> {
    let range = lost.get(lost.partition_point(|range| range.last < lease.first))?;
    (range.first <= lease.last).then_some(range.first.max(lease.first))
}

fn count_lost(lost: &[LostRange], lease: &m::LeasedRange) -> u64 {
    let shared = lost
        .iter()
        .map(|range| (range.first.max(lease.first), range.last.min(lease.last)));
    let shared = shared.filter(|(first, last)| first <= last);
    shared
        .map(|(first, last)| last.records_since(first) + 1)
        .sum()
}

fn lease_lost(grant: &Grant, offset: Offset) -> QueueError {
    let partition = name_of(grant);
    QueueError::LeaseLost { partition, offset }
}

fn lose(worker: &Worker, pending: Pending) {
    let error = lease_lost(&pending.grant, pending.lease.first);
    pending.fail(worker, error);
}

fn check(code: ErrorCode, message: Option<String>) -> Result<(), RequestError> {
    if code == ErrorCode::None {
        return Ok(());
    }
    let message = message.unwrap_or_else(|| code.name().to_owned());
    Err(RequestError::Refused { code, message })
}

impl Worker {
    async fn lease(
        &self,
        connection: Arc<Connection>,
        partitions: Vec<TopicPartition>,
        records: usize,
        wait_ms_max: u32,
    ) -> Result<(m::LeaseResponse, Vec<Unpacked>, Term), RequestError> {
        let request = m::LeaseRequest {
            queue: self.queue.id().to_string(),
            member_id: self.member_id.clone(),
            wait_ms_max,
            records_max: records as u32,
            bytes_max: LEASE_BYTES_MAX,
            partitions,
            reserved: Reserved,
        };
        let wait_timeout = self.core.request_timeout + Duration::from_millis(WAIT_MS.into());
        let sent = Instant::now();
        let response = connection.call(&request, wait_timeout).await?;
        let began = sent + Duration::from_millis(response.waited_ms.into());
        let term = Term::new(began, response.lease_ms, connection.id());
        let mut unpacked = Vec::new();
        for leased in &response.partitions {
            unpacked.push(unpack(leased, records).await);
        }
        Ok((response, unpacked, term))
    }

    /// Sends verdicts once. Returns a result for each partition, and the term of renewed leases.
    async fn send(
        &self,
        connection: Arc<Connection>,
        partitions: Vec<SettlePartition>,
        leaving: Option<Verdict>,
    ) -> (Vec<Settled>, Term) {
        let request = m::SettleRequest {
            queue: self.queue.id().to_string(),
            member_id: self.member_id.clone(),
            partitions,
            leaving,
        };
        let sent = Instant::now();
        let (responses, lease_ms, missing) =
            match connection.call(&request, self.core.request_timeout).await {
                Ok(response) => (
                    response.partitions,
                    response.lease_ms,
                    check(ErrorCode::Internal, None),
                ),
                Err(error) => (Vec::new(), 0, Err(error)),
            };
        let results = responses
            .into_iter()
            .map(|one| check(one.error, one.message).map(|()| one.lost));
        let mut results: Vec<_> = results.collect();
        results.resize(request.partitions.len(), missing.map(|()| Vec::new()));
        (results, Term::new(sent, lease_ms, connection.id()))
    }
}
