//! Members that have left lately. Nothing else is known of them, and a heartbeat from before that arrives late would bring them
//! back: they would hold partitions until their sessions end.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::messages::GroupHeartbeatRequest;
use highwater_protocol::partitioner::murmur2;

use super::effects::MemberId;
use super::limits::ID_BYTES_MAX;

/// How long a departure is remembered, in ms: longer than clients wait for a response.
const REMEMBERED_MS: u64 = 30_000;
/// Most departures that are remembered. They are state of the shard, whatever the number of groups.
const DEPARTURES_MAX: usize = 1_000;

/// The latest departures, in their order.
#[derive(Debug, Default)]
pub(super) struct Departures(VecDeque<Departure>);

#[derive(Debug)]
struct Departure {
    /// Hash of the group id, which can be long.
    group: u32,
    member_id: MemberId,
    /// Number of the member's last heartbeat.
    heartbeat: u32,
    until: Moment,
}

impl Departures {
    /// Notes a heartbeat with which a member leaves.
    pub(super) fn note(&mut self, request: &GroupHeartbeatRequest, now: Moment) {
        if request.number == 0 || request.member_id.len() > ID_BYTES_MAX {
            return;
        }
        let is_over = |first: &Departure| first.until <= now;
        while self.0.len() >= DEPARTURES_MAX || self.0.front().is_some_and(is_over) {
            self.0.pop_front();
        }
        self.0.push_back(Departure {
            group: murmur2(request.group_id.as_bytes()),
            member_id: Arc::from(&*request.member_id),
            heartbeat: request.number,
            until: Moment::from_millis(now.millis().saturating_add(REMEMBERED_MS)),
        });
    }

    /// Whether a member has sent this before it left.
    pub(super) fn is_late(&self, request: &GroupHeartbeatRequest, now: Moment) -> bool {
        let is_later = |departure: &Departure| {
            request.number < departure.heartbeat
                && now < departure.until
                && *request.member_id == *departure.member_id
                && murmur2(request.group_id.as_bytes()) == departure.group
        };
        request.number != 0 && self.0.iter().any(is_later)
    }
}
