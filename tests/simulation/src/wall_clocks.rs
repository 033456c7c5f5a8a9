//! The wall clocks of the machines, of which one is set wrong by days; the cluster's time, as in
//! `broker/src/resources/clock.rs` and `broker/src/controller/clocks.rs`; and retention by that time.
//!
//! - R32: nothing expires before its true age, which counts from its arrival if its timestamp is older.
//! - R33: a broker that has a lease does not stamp the past if it knows two clocks, nor the future if it knows three.
//!
//! In a plan without a wrong clock, each broker takes its monotonic clock for the time.

use highwater_cluster::cluster_time::{ClusterClock, Exchange, PAUSE_MS, TOLERANCE_MS};
use highwater_cluster::liveness::lease::lease_ms;
use highwater_cluster::moment::Moment;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, Timestamp};
use highwater_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse, ClockMedians};
use highwater_replica::key::Key;
use highwater_replica::partition::Appended;
use highwater_storage::Log;
use highwater_storage::compaction::cleaned;
use highwater_storage::log::retention;
use highwater_storage::log::retention::SegmentInfo;

use crate::cluster::Cluster;
use crate::message::Name;
use crate::node::node_id;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The true time at which a run begins.
const BEGIN_MS: i64 = 20_000 * DAY_MS;

/// The right clock of each machine is this much ahead of that of the one before, in ms.
const SPREAD_MS: i64 = 70;

/// The most by which the spread of the clocks and the drift of the monotonic ones make a record seem older, in ms.
const AGE_ERROR_MS: i64 = 400;

/// A heartbeat that is late makes its clock seem behind by as much. No message or pause lasts longer than this, in ms.
const DELAY_MAX_MS: i64 = 6000;

impl Cluster {
    /// The timestamp that a client with a right clock gives to a record.
    pub(crate) fn true_time(&self) -> Timestamp {
        match self.plan.has_wrong_clock() {
            true => Timestamp::from_millis(BEGIN_MS + self.now as i64),
            false => Timestamp::from_millis(1),
        }
    }

    /// The timestamp that a producer gives to a record.
    pub(crate) fn record_time(&self) -> Timestamp {
        let wrong = &self.plan.wrong;
        // A disk that loses the file with a segment's floor loses the arrival.
        let is_late = wrong.has_late_records && !wrong.has_wrong_disk;
        let late_ms = if is_late && self.plan.has_wrong_clock() {
            30 * DAY_MS
        } else {
            0
        };
        Timestamp::from_millis(self.true_time().millis() - late_ms)
    }

    /// A leader has taken a batch, at `stamp` by its own time.
    pub(crate) fn note_arrival(&mut self, key: Key, appended: &Appended, stamp: Timestamp) {
        let is_new = !appended.is_duplicate && self.plan.has_wrong_clock();
        if let Some(base) = appended.base_offset.filter(|_| is_new) {
            let time = stamp.min(self.true_time()).millis();
            self.oracle
                .arrivals
                .insert((key, base, appended.epoch), time);
        }
    }

    /// The latest arrival of a batch in a segment.
    fn arrival_in(&self, key: Key, log: &Log, segment: &SegmentInfo) -> Option<i64> {
        let [from, to] = [segment.base, segment.end].map(|at| (key, at, LeaderEpoch::default()));
        let mut arrivals = self.oracle.arrivals.range(from..to);
        let last = arrivals.rfind(|((_, base, epoch), _)| log.epoch_at(*base) == Some(*epoch));
        last.map(|(_, time)| *time)
    }

    /// What the wall clock of a machine shows.
    pub(crate) fn machine_time(&self, node: usize) -> Timestamp {
        if !self.plan.has_wrong_clock() {
            return Timestamp::from_millis(self.local_ms(node) as i64);
        }
        let error_ms = SPREAD_MS * node as i64 + self.nodes[node].skew_ms;
        Timestamp::from_millis(self.true_time().millis() + error_ms)
    }

    /// The time by which a broker stamps and deletes.
    pub(crate) fn expiry(&self, node: usize) -> ExpiryTime {
        let own = self.machine_time(node);
        match self.plan.has_wrong_clock() {
            true => self.nodes[node]
                .running()
                .time
                .expiry(self.moment(node), own),
            false => ExpiryTime::exact(own),
        }
    }

    /// The timestamp for new records.
    pub(crate) fn wall(&self, node: usize) -> Timestamp {
        self.expiry(node).stamp()
    }

    /// Sets the clock of the wrong broker ahead, behind, or right again.
    pub(crate) fn strike_clock(&mut self) {
        let node = self.plan.wrong.node;
        let days = [-400, -8, 0, 8, 400][self.dice.below(5) as usize];
        self.nodes[node].skew_ms = days * DAY_MS;
        self.note(format_args!("the clock of {node} is {days} days ahead"));
    }

    /// The controller has accepted a heartbeat: it notes its clock, and adds the cluster's time to the response.
    pub(crate) fn tell_time(
        &mut self,
        node: usize,
        (request, arrived): (&BrokerHeartbeatRequest, Moment),
        mut response: BrokerHeartbeatResponse,
    ) -> BrokerHeartbeatResponse {
        let (own, now) = (self.machine_time(node), self.moment(node));
        let process = self.nodes[node].running_mut();
        if let Some(term) = &process.controller {
            let image = self
                .quorum
                .image_at(term.ended_at.unwrap_or(self.quorum.index()));
            let clocks = &mut process.heard_clocks;
            if let Some(clock) = request.clock {
                clocks.hear(term.leadership.term, request.node_id, clock, arrived);
            }
            response.medians = Some(clocks.medians(image, node_id(node), own, now));
        }
        response
    }

    /// A broker takes the cluster's time from the response to its heartbeat.
    pub(crate) fn take_time(
        &mut self,
        node: usize,
        sent: Moment,
        response: &BrokerHeartbeatResponse,
    ) {
        let Some(medians) = &response.medians else {
            return;
        };
        let exchange = Exchange {
            sent,
            received: self.moment(node),
            own: self.machine_time(node),
            session_ms: response.session_timeout_ms.into(),
            medians: medians.clone(),
        };
        let process = self.nodes[node].running_mut();
        process.time.on_response(&exchange);
        // A response that is older than a lease tells no time.
        let is_timely = exchange.received.millis_since(sent) < lease_ms(exchange.session_ms);
        if !medians.is_complete || !is_timely {
            return;
        }
        process.known_clocks = medians.clocks;
        // A longer retention outlasts the pauses after a step and after a start, and so the run.
        let is_exposed = self.plan.has_wrong_clock() && self.plan.wrong.retention_ms.is_some();
        if medians.clocks == 1 && is_exposed && node == self.plan.wrong.node {
            self.note(format_args!("{node} has the only clock, after heal.after"));
            self.oracle.excuse();
        }
    }

    /// Whether a broker does without a lease until its clock has been compared with another one.
    pub(crate) fn awaits_second_clock(&self, node: usize) -> bool {
        let time = &self.nodes[node].running().time;
        self.plan.has_wrong_clock() && time.awaits_second_clock(self.moment(node))
    }

    /// Checks R33 and applies retention, as `broker/src/tasks/housekeeping.rs` does.
    pub(crate) fn apply_retention(&mut self, node: usize) {
        if !self.plan.has_wrong_clock() || !self.has_lease(node) {
            return;
        }
        self.check_stamp(node);
        let (time, true_ms) = (self.expiry(node), self.true_time().millis());
        let retention_ms = self.plan.wrong.retention_ms;
        let retention_ms = retention_ms.map_or(i64::MAX, |ms| ms as i64);
        for partition in self.nodes[node].running().replicas.partitions.online() {
            let (key, log) = (partition.key(), partition.log());
            let mut segments = retention::segments_from(log, log.log_start());
            for segment in &mut segments {
                let arrival = self.arrival_in(key, log, segment);
                segment.max_timestamp_ms = segment.max_timestamp_ms.max(arrival);
            }
            // A retention check also begins the time of settled tombstones.
            self.oracle
                .on_settled_end(node, key, cleaned::settled_end(log), time.stamp());
            if partition.apply_retention(time).is_err() {
                // The disk has failed half-way, so the next start may find that the expired segments are gone.
                let is_expired = |newest_ms: Option<i64>| {
                    newest_ms.is_some_and(|ms| {
                        (true_ms + AGE_ERROR_MS).saturating_sub(ms) >= retention_ms
                    })
                };
                let expired = segments
                    .iter()
                    .take_while(|one| is_expired(one.max_timestamp_ms));
                if let Some(last) = expired.last() {
                    self.oracle.on_trimmed(key, last.end.get());
                }
            }
            self.touched.push((node, key));
            let mut deleted = segments
                .iter()
                .filter(|one| one.end <= log.log_start() && one.bytes > 0);
            let Some(last) = deleted.next_back() else {
                continue;
            };
            partition.announce_log_start();
            self.note(format_args!(
                "at {node}, {} expires up to {}",
                Name(key),
                last.end
            ));
            self.oracle.on_trimmed(key, last.end.get());
            self.oracle.reached.expired += 1;
            let newest_ms = deleted
                .chain([last])
                .filter_map(|one| one.max_timestamp_ms)
                .max();
            let age_ms = true_ms - newest_ms.unwrap_or(true_ms);
            if age_ms + AGE_ERROR_MS < retention_ms {
                let what = format!(
                    "broker {node} deletes records of {} at the age of {age_ms} ms",
                    Name(key)
                );
                self.oracle.broken("R32", what);
            }
        }
    }

    /// Checks R32 for a start with a wrong clock that no other one outvotes. This leaves times of the future in the logs, so it ends
    /// a run.
    pub(crate) fn check_start_far_ahead(&mut self) {
        for node in 0..self.nodes.len() {
            let Some(process) = &self.nodes[node].process else {
                continue;
            };
            let own = Timestamp::from_millis(self.wall(node).millis() + 400 * DAY_MS);
            let (mut clock, now) = (ClusterClock::default(), self.moment(node));
            clock.on_response(&Exchange {
                sent: now,
                received: now,
                own,
                session_ms: self.plan.session_ms,
                medians: ClockMedians {
                    lower: own,
                    upper: own,
                    clocks: 1,
                    is_complete: true,
                },
            });
            for partition in process.replicas.partitions.online() {
                let (options, start) = (partition.log().options(), partition.log_start());
                let is_kept = options.retention_bytes.is_none()
                    && options.retention_ms > Some(PAUSE_MS as i64);
                if is_kept
                    && partition.apply_retention(clock.expiry(now, own)).is_ok()
                    && partition.log_start() > start
                {
                    let name = Name(partition.key());
                    let what = format!("broker {node} deletes records of {name} at its start");
                    self.oracle.broken("R32", what);
                }
            }
        }
    }

    fn check_stamp(&mut self, node: usize) {
        let ahead_ms = self.wall(node).millis() - self.true_time().millis();
        let tolerance_ms = TOLERANCE_MS as i64;
        let is_past = ahead_ms < -(tolerance_ms + DELAY_MAX_MS);
        let is_right = match self.nodes[node].running().known_clocks {
            0 | 1 => true,
            2 => !is_past,
            _ => !is_past && ahead_ms <= tolerance_ms,
        };
        if !is_right {
            let what = format!("the stamps of broker {node} are {ahead_ms} ms ahead");
            self.oracle.broken("R33", what);
        }
    }
}
