//! Replication between followers and leaders, with the steps of the tasks in `broker/src/replication/replica_fetcher/` and
//! `broker/src/service/fetch/long_poll.rs` around `highwater_replica::fetcher` and `highwater_replica::fetch`, in the same order.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::metadata::locality::Locality;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{FetchRequest, FetchResponse};
use highwater_replica::fetch::Fetch;
use highwater_replica::fetcher::{Applied, Fetcher, Next, Received, Sent, Situation};
use highwater_replica::following::{FetcherKind, Source};
use highwater_replica::key::Key;
use highwater_replica::partition::{Followed, Partition};
use highwater_storage::compaction::cleaned;

use crate::cluster::Cluster;
use crate::message::{Message, Name, Sender};
use crate::node::{TakenIn, node_id};
use crate::schedule::Timer;

/// A follower's traffic with one leader.
#[derive(Debug)]
pub(crate) struct Link {
    source: Arc<Source>,
    /// By [`FetcherKind`].
    tasks: [Task; 2],
    /// The report in flight.
    reporting: Option<Reporting>,
}

/// The fetches of one kind of fetcher.
#[derive(Debug)]
struct Task {
    fetcher: Fetcher,
    /// The fetch in flight.
    fetching: Option<(u64, Sent)>,
    /// The replicas whose records of the last response are on their way to the disk.
    writing_back: Vec<Arc<Partition>>,
    /// The step that waits for them.
    waiting: Option<Waiting>,
    /// Time of the next fetch.
    due: Option<u64>,
    /// Change counter of the fetcher's partitions at the last check.
    changes: Option<usize>,
    /// The partitions whose last fetch got an error response or failed, and which may therefore pause.
    failed: BTreeSet<Key>,
}

/// A step that waits for a write-back.
#[derive(Debug)]
enum Waiting {
    /// The next response has arrived.
    ToApply(Vec<Received>),
    /// A replica has caught up.
    ToFinish(Vec<Applied>),
}

/// A report in flight.
#[derive(Debug)]
struct Reporting {
    call: u64,
    keys: BTreeSet<Key>,
    request: FetchRequest,
}

/// A follower's fetch that waits at the leader for records.
#[derive(Debug)]
pub(crate) struct Poll {
    from: Sender,
    request: FetchRequest,
    fetch: Fetch,
    until: u64,
}

impl Link {
    pub(crate) fn new(source: Arc<Source>) -> Self {
        let tasks = FetcherKind::ALL.map(|fetcher_kind| Task {
            fetcher: Fetcher::new(Arc::clone(&source), fetcher_kind),
            fetching: None,
            writing_back: Vec::new(),
            waiting: None,
            due: None,
            changes: None,
            failed: BTreeSet::new(),
        });
        Self {
            source,
            tasks,
            reporting: None,
        }
    }

    /// Whether the set of partitions of a fetcher has changed since the last check. If so, gives up the fetcher's
    /// fetch, unless its response has been applied. With `may_wait`, the fetcher that has a session waits for the response
    /// instead.
    pub(crate) fn has_changed(&mut self, fetcher_kind: FetcherKind, may_wait: bool) -> bool {
        let changes = Some(self.source.changes(fetcher_kind));
        let task = &mut self.tasks[fetcher_kind as usize];
        let has_changed = task.changes != changes;
        task.changes = changes;
        if has_changed && !(may_wait && fetcher_kind == FetcherKind::InSync) {
            task.fetching = None;
            task.waiting
                .take_if(|step| matches!(step, Waiting::ToApply(_)));
        }
        has_changed
    }

    /// Takes the fetch in flight that has this number.
    fn take_fetch(&mut self, call: u64) -> Option<(FetcherKind, Sent)> {
        FetcherKind::ALL.into_iter().find_map(|fetcher_kind| {
            let fetching = &mut self.tasks[fetcher_kind as usize].fetching;
            let (_, sent) = fetching.take_if(|(one, _)| *one == call)?;
            Some((fetcher_kind, sent))
        })
    }

    /// Whether the leader has received all pending reports.
    fn has_reported(&self) -> bool {
        self.reporting.is_none() && self.source.reports().is_empty()
    }
}

impl Cluster {
    // ---- followers ----

    /// A process keeps the link to every leader that it has followed.
    fn link(&mut self, node: usize, leader: usize) -> &mut Link {
        let links = &mut self.nodes[node].running_mut().replication.links;
        links.get_mut(&leader).expect("the leader was followed")
    }

    fn task(&mut self, node: usize, leader: usize, fetcher_kind: FetcherKind) -> &mut Task {
        &mut self.link(node, leader).tasks[fetcher_kind as usize]
    }

    /// Schedules the next fetch of a fetcher, instead of one that was scheduled before.
    pub(crate) fn plan_fetch(
        &mut self,
        node: usize,
        leader: usize,
        fetcher_kind: FetcherKind,
        after: u64,
    ) {
        self.task(node, leader, fetcher_kind).due = Some(self.now + after);
        self.plan_timer(node, after, Timer::Fetch(leader, fetcher_kind));
    }

    fn situation(&mut self, node: usize) -> Option<Situation> {
        let broker_epoch = self.nodes[node].broker_epoch()?;
        // Sometimes a disk is full.
        let has_capacity = !self.is_faulty || !self.dice.one_in(100);
        Some(Situation {
            node: node_id(node),
            broker_epoch,
            now: self.moment(node),
            random: self.dice.below(u64::MAX),
            wait_ms_max: self.plan.pace().long_poll_ms,
            bytes_max: has_capacity.then(|| 200 + self.dice.below(4000) as u32),
            catchup_bytes: u64::MAX,
            catchup_wait_ms: 0,
            move_bytes: u64::MAX,
            move_wait_ms: 0,
        })
    }

    /// Sends the next fetch of a fetcher, if it is due.
    pub(crate) fn fetch(&mut self, node: usize, leader: usize, fetcher_kind: FetcherKind) {
        let Some(situation) = self.situation(node) else {
            return;
        };
        let now = self.now;
        let task = self.task(node, leader, fetcher_kind);
        let is_busy = task.fetching.is_some() || task.waiting.is_some();
        if is_busy || task.due.is_none_or(|due| due > now) {
            return;
        }
        task.due = None;
        let (request, sent) = match task.fetcher.next(&situation) {
            Next::Fetch(request, sent) => (*request, sent),
            Next::Pause(millis) => {
                return self.plan_fetch(node, leader, fetcher_kind, millis.max(1));
            }
        };
        self.oracle.on_progress(node, &request);
        match fetcher_kind {
            FetcherKind::InSync => {
                let link = self.link(node, leader);
                let followed = link.source.partitions_in(fetcher_kind);
                let in_fetcher = followed.iter().map(|(key, _)| *key).collect();
                let followed = followed.into_iter().filter_map(|(key, one)| {
                    let (ask, durable_end) = one.partition.ask()?;
                    Some((key, ask, durable_end))
                });
                let followed: Vec<_> = followed.collect();
                let has_reported = link.has_reported();
                let failed = link.tasks[fetcher_kind as usize].failed.clone();
                self.oracle
                    .on_fetch(node, leader, &request, &followed, &failed, has_reported);
                self.oracle.on_fetcher_keys(node, leader, &in_fetcher);
            }
            FetcherKind::CatchUp => self.oracle.on_catch_up_fetch(node, leader, &request),
        }
        let within = self.plan.pace().fetch_ms;
        let call = self.ask(node, leader, Message::Fetch(request), within);
        self.task(node, leader, fetcher_kind).fetching = Some((call, sent));
    }

    /// Reports durable ends to a leader, in parallel to the fetch that waits for records.
    pub(crate) fn report(&mut self, node: usize, leader: usize) {
        let Some(situation) = self.situation(node) else {
            return;
        };
        let link = self.link(node, leader);
        if link.has_reported() || link.reporting.is_some() {
            return;
        }
        let keys = link.source.reports().take();
        let Some(request) = link.source.report(&keys, &situation) else {
            return;
        };
        self.oracle.on_progress(node, &request);
        let within = self.plan.pace().fetch_ms;
        let call = self.ask(node, leader, Message::Fetch(request.clone()), within);
        self.link(node, leader).reporting = Some(Reporting {
            call,
            keys,
            request,
        });
    }

    pub(crate) fn on_fetched(
        &mut self,
        node: usize,
        leader: usize,
        call: u64,
        response: Option<FetchResponse>,
    ) {
        let link = self.link(node, leader);
        if link.reporting.as_ref().is_some_and(|one| one.call == call) {
            self.on_reported(node, leader, response.as_ref());
        } else if let Some((fetcher_kind, sent)) = link.take_fetch(call) {
            let fetcher = &mut link.tasks[fetcher_kind as usize].fetcher;
            match response.and_then(|response| fetcher.on_response(sent, response)) {
                Some(received) => self.take_in(node, leader, fetcher_kind, received),
                None => self.on_fetch_failure(node, leader, fetcher_kind),
            }
        }
    }

    /// Handles the response to a report, or its timeout.
    fn on_reported(&mut self, node: usize, leader: usize, response: Option<&FetchResponse>) {
        let link = self.link(node, leader);
        let Some(reporting) = link.reporting.take() else {
            return;
        };
        link.source.on_reported(&reporting.keys, response);
        if let Some(response) = response {
            self.oracle
                .on_report_answered(node, leader, &reporting.request, response);
        }
        self.report(node, leader);
    }

    fn on_fetch_failure(&mut self, node: usize, leader: usize, fetcher_kind: FetcherKind) {
        let random = self.dice.below(u64::MAX);
        let wait = self
            .task(node, leader, fetcher_kind)
            .fetcher
            .on_failure(random);
        self.plan_fetch(node, leader, fetcher_kind, wait);
    }

    /// The response to a fetch has timed out.
    pub(crate) fn on_fetch_overdue(&mut self, node: usize, call: u64) {
        let process = self.nodes[node].running_mut();
        for (leader, link) in &mut process.replication.links {
            let leader = *leader;
            if link.reporting.as_ref().is_some_and(|one| one.call == call) {
                return self.on_reported(node, leader, None);
            }
            if let Some((fetcher_kind, _)) = link.take_fetch(call) {
                return self.on_fetch_failure(node, leader, fetcher_kind);
            }
        }
    }

    fn take_in(
        &mut self,
        node: usize,
        leader: usize,
        fetcher_kind: FetcherKind,
        received: Vec<Received>,
    ) {
        let task = self.task(node, leader, fetcher_kind);
        if !task.writing_back.is_empty() {
            task.waiting = Some(Waiting::ToApply(received));
            return;
        }
        task.writing_back = received
            .iter()
            .filter_map(Received::to_write_back)
            .collect();
        let is_disk_quick = self.dice.one_in(2) && self.ailments.sync_ms(node) == 0;
        let applied = self.apply_responses(node, received, is_disk_quick);
        if is_disk_quick {
            self.write_back(node, leader, fetcher_kind);
        }
        self.use_disk(node);
        self.finish_round(node, leader, fetcher_kind, applied);
    }

    /// Completes the write-back of a fetcher. What has waited for it goes on in a step of its own, after the oracle has
    /// seen the durable ends.
    pub(crate) fn write_back(&mut self, node: usize, leader: usize, fetcher_kind: FetcherKind) {
        let task = self.task(node, leader, fetcher_kind);
        for replica in std::mem::take(&mut task.writing_back) {
            replica.log().write_back_now();
        }
        if task.waiting.is_some() {
            self.plan_timer(node, 0, Timer::WrittenBack(leader, fetcher_kind));
        }
    }

    pub(crate) fn on_written_back(
        &mut self,
        node: usize,
        leader: usize,
        fetcher_kind: FetcherKind,
    ) {
        let waiting = self.task(node, leader, fetcher_kind).waiting.take();
        match waiting {
            Some(Waiting::ToApply(received)) => self.take_in(node, leader, fetcher_kind, received),
            Some(Waiting::ToFinish(applied)) => {
                self.finish_round(node, leader, fetcher_kind, applied);
            }
            None => {}
        }
    }

    fn finish_round(
        &mut self,
        node: usize,
        leader: usize,
        fetcher_kind: FetcherKind,
        applied: Vec<Applied>,
    ) {
        let (now, random) = (self.moment(node), self.dice.below(u64::MAX));
        let task = self.task(node, leader, fetcher_kind);
        if !task.writing_back.is_empty() && applied.iter().any(|one| one.is_caught_up) {
            task.waiting = Some(Waiting::ToFinish(applied));
            return;
        }
        for one in &applied {
            if matches!(one.outcome, Followed::Refused(_) | Followed::Failed(_)) {
                task.failed.insert(one.key);
            } else {
                task.failed.remove(&one.key);
            }
        }
        let has_changed = task.fetcher.on_applied(&applied, now, random);
        let again = if has_changed {
            1
        } else {
            3 + self.dice.below(10)
        };
        self.plan_fetch(node, leader, fetcher_kind, again);
        // A replica may have moved to the other fetcher.
        self.note_sources(node);
    }

    fn apply_responses(
        &mut self,
        node: usize,
        received: Vec<Received>,
        is_disk_quick: bool,
    ) -> Vec<Applied> {
        let wall = self.wall(node);
        let process = self.nodes[node].running_mut();
        let engine = Arc::clone(&process.engine);
        let gathering = engine.gather();
        let mut all_applied = Vec::with_capacity(received.len());
        for one in received {
            let replica = Arc::clone(one.partition());
            let key = replica.key();
            let before = replica.log().log_start();
            // A compacted log that cannot be continued is filled anew. So is one without a marker that the leader has removed,
            // when it reaches the high watermark.
            let settled = cleaned::settled_end(replica.log());
            let is_behind = replica.log().end() < one.result.high_watermark;
            let may_begin_anew =
                (one.result.settled_end).is_some_and(|end| end > settled || is_behind);
            let applied = one.apply(wall);
            self.trace.note(
                self.now,
                format_args!(
                    "{node} {} settled {:?} {:?} {:?} end {}",
                    Name(key),
                    one.result.settled_end,
                    one.result.error,
                    applied.outcome,
                    replica.log().end()
                ),
            );
            let (start, end) = (replica.log().log_start(), replica.log().end());
            let took = matches!(applied.outcome, Followed::Took | Followed::Failed(_));
            self.oracle.tier_use.resumes +=
                usize::from(one.result.error == ErrorCode::OffsetTiered && start > before);
            let took = took && one.result.error != ErrorCode::OffsetTiered;
            if took && one.result.error == ErrorCode::None && one.result.diverging.is_none() {
                process
                    .replicas
                    .agreed
                    .insert(key, replica.leader_epoch().get());
            }
            let taken_in = TakenIn {
                restarted: start < before || (start == end && (start != before || may_begin_anew)),
                records: if took {
                    one.result.records
                } else {
                    Bytes::new()
                },
            };
            process.replication.taken_in.insert(key, taken_in);
            self.touched.push((node, key));
            all_applied.push(applied);
        }
        // A broker does this only while its disk is quick.
        if is_disk_quick {
            gathering.commit();
            self.touch_all(node);
        }
        all_applied
    }

    // ---- leaders ----

    pub(crate) fn on_fetch(&mut self, node: usize, from: Sender, request: FetchRequest) {
        let now = self.moment(node);
        let process = self.nodes[node].running();
        let fetches = process.replicas.fetches(&self.plan, node);
        match fetches.begin_from(request.clone(), Locality::Unknown, now) {
            Ok(fetch) => {
                let poll = Poll {
                    from,
                    until: self.now + u64::from(request.wait_ms_max),
                    request,
                    fetch,
                };
                // A fetch of a session applies to all partitions of the session, whether it names them or not.
                self.touch_all(node);
                self.finish_or_wait(node, poll);
            }
            Err(error) => self.respond(node, from, Message::Fetched(Err(error.code))),
        }
    }

    /// Checks again whether a waiting fetch has enough records.
    pub(crate) fn on_poll(&mut self, node: usize, number: u64) {
        // When the connection fails, the waiting fetch is lost, and so is its session.
        let is_cut_off = self.is_faulty && self.dice.one_in(200);
        let process = self.nodes[node].running_mut();
        let poll = process.replication.polls.remove(&number);
        if let Some(mut poll) = poll.filter(|_| !is_cut_off) {
            let fetches = process.replicas.fetches(&self.plan, node);
            poll.fetch.look_again(&fetches);
            self.finish_or_wait(node, poll);
        }
    }

    fn finish_or_wait(&mut self, node: usize, mut poll: Poll) {
        let number = self.next_call();
        let wait = 1 + self.dice.below(self.plan.pace().poll_ms);
        let process = self.nodes[node].running_mut();
        if !poll.fetch.is_enough() && self.now < poll.until {
            process.replication.polls.insert(number, poll);
            self.plan_timer(node, wait, Timer::Poll(number));
            return;
        }
        poll.fetch.bring_in();
        let mut reply = poll.fetch.finish(&process.replicas.sessions);
        for topic in &mut reply.topics {
            for result in &mut topic.partitions {
                // Copied, because data in transit does not change any more.
                result.records = Bytes::copy_from_slice(&result.records);
            }
        }
        let leads = |key| {
            let partition = process.replicas.partitions.online_one(key)?;
            Some((partition.leads_in()?, partition.log().end()))
        };
        self.oracle
            .on_fetch_answered(poll.from.0, node, &poll.request, &reply, leads);
        let response = FetchResponse {
            throttle_ms: 0,
            topics: reply.topics,
            redirects: Vec::new(),
            session_id: None,
        };
        self.respond(node, poll.from, Message::Fetched(Ok(response)));
    }
}
