//! The completeness of fetch sessions.
//!
//! - R25: a fetch session omits nothing that a full fetch would contain. A request has every partition whose log end or
//!   durable end has changed since the follower last reported it. A response has every partition with records that the
//!   follower lacks, unless it is full. Nor does a session keep a partition that has left its fetcher.
//!   Only the in-sync fetcher has a session, because a leader keeps one for each follower.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cluster::replication::follower::Ask;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::{FetchPartition, FetchRequest, FetchResponse};
use highwater_replica::fetch::FetchOutput;
use highwater_replica::key::Key;

use super::Oracle;
use crate::message::Name;

/// The state of a fetch session, derived from its messages.
#[derive(Debug, Default)]
pub(super) struct Session {
    id: u64,
    /// The round of the follower's last request.
    round: u32,
    reported: BTreeMap<Key, FetchPartition>,
}

impl Oracle {
    /// A follower sends a fetch of its catch-up fetcher.
    pub(crate) fn on_catch_up_fetch(&mut self, node: usize, leader: usize, request: &FetchRequest) {
        if session_of(request).is_some() {
            let what = format!("broker {node} has a session with {leader} in its catch-up lane");
            self.broken("R25", what);
        }
    }

    /// A follower sends a fetch of its in-sync fetcher. `followed`: the state of all partitions of that fetcher.
    /// `failed`: those that may be missing from the session. `has_reported`: no report about durable ends is pending.
    pub(crate) fn on_fetch(
        &mut self,
        node: usize,
        leader: usize,
        request: &FetchRequest,
        followed: &[(Key, Ask, Offset)],
        failed: &BTreeSet<Key>,
        has_reported: bool,
    ) {
        let Some((id, round)) = session_of(request) else {
            self.sessions.remove(&(node, leader));
            return;
        };
        let session = self.sessions.entry((node, leader)).or_default();
        if round == 0 {
            *session = Session {
                id,
                round,
                reported: BTreeMap::new(),
            };
        }
        session.round = round;
        for topic in &request.forgotten {
            for number in &topic.partitions {
                session.reported.remove(&(topic.topic_id, *number));
            }
        }
        session.reported.extend(partitions(request));
        let omitted = followed.iter().find(|(key, ask, durable_end)| {
            let Some(reported) = session.reported.get(key) else {
                return !failed.contains(key);
            };
            reported.leader_epoch != Some(ask.epoch)
                || reported.offset != ask.position.log_end
                || reported.last_epoch != ask.position.last_epoch
                || (has_reported
                    && reported.durable_end < Some((*durable_end).min(ask.position.log_end)))
        });
        if let Some((key, ask, durable_end)) = omitted {
            let what = format!(
                "broker {node} does not tell {leader} that {} is at {ask:?}, durable to {durable_end}: {:?}",
                Name(*key),
                session.reported.get(key)
            );
            self.broken("R25", what);
        }
    }

    /// After [`Self::on_fetch`]. `fetcher_keys` has all partitions of the in-sync fetcher, also those whose replicas are
    /// offline.
    pub(crate) fn on_fetcher_keys(
        &mut self,
        node: usize,
        leader: usize,
        fetcher_keys: &BTreeSet<Key>,
    ) {
        let session = self.sessions.get(&(node, leader));
        let mut keys = session.iter().flat_map(|session| session.reported.keys());
        if let Some(key) = keys.find(|key| !fetcher_keys.contains(key)).copied() {
            let what = format!(
                "broker {node} leaves {} in its session with {leader}, and does not follow it there",
                Name(key)
            );
            self.broken("R25", what);
        }
    }

    /// A leader accepted a report about durable ends.
    pub(crate) fn on_report_answered(
        &mut self,
        node: usize,
        leader: usize,
        report: &FetchRequest,
        response: &FetchResponse,
    ) {
        let Some(session) = self.sessions.get_mut(&(node, leader)) else {
            return;
        };
        for (key, partition) in partitions(report) {
            let results = response
                .topics
                .iter()
                .filter(|topic| topic.topic_id == key.0);
            let mut results = results.flat_map(|topic| &topic.partitions);
            let is_accepted =
                results.any(|one| one.partition == key.1 && one.error == ErrorCode::None);
            if let Some(reported) = session.reported.get_mut(&key).filter(|_| is_accepted) {
                reported.durable_end = reported.durable_end.max(partition.durable_end);
            }
        }
    }

    /// A leader answers a fetch. `leads` returns the leader epoch and the log end of a partition that it leads.
    pub(crate) fn on_fetch_answered(
        &mut self,
        node: usize,
        leader: usize,
        request: &FetchRequest,
        response: &FetchOutput,
        leads: impl Fn(Key) -> Option<(LeaderEpoch, Offset)>,
    ) {
        let session = self.sessions.get(&(node, leader));
        // A late copy of an earlier round knows nothing of the partitions that were added since, and nobody reads its response.
        let is_requested =
            |session: &&Session| Some((session.id, session.round)) == session_of(request);
        let Some(session) = session.filter(is_requested) else {
            return;
        };
        if response.bytes >= request.bytes_max as usize {
            return;
        }
        let omitted = session.reported.iter().find(|(key, reported)| {
            let lacks_records = leads(**key).is_some_and(|(epoch, end)| {
                Some(epoch) == reported.leader_epoch && end > reported.offset
            });
            let topics = response
                .topics
                .iter()
                .filter(|topic| topic.topic_id == key.0);
            let mut results = topics.flat_map(|topic| &topic.partitions);
            let has_news = results.any(|one| {
                one.partition == key.1
                    && (one.error != ErrorCode::None
                        || one.diverging.is_some()
                        || !one.records.is_empty())
            });
            lacks_records && !has_news
        });
        if let Some((key, reported)) = omitted {
            let what = format!(
                "broker {leader} has more of {} than {node}, which reported {reported:?}, and does not say so",
                Name(*key)
            );
            self.broken("R25", what);
        }
    }
}

/// Id and round of the session that a request belongs to.
fn session_of(request: &FetchRequest) -> Option<(u64, u32)> {
    let session = request.replica.as_ref()?.session.as_ref()?;
    Some((session.id, session.round))
}

pub(super) fn partitions(
    request: &FetchRequest,
) -> impl Iterator<Item = (Key, FetchPartition)> + '_ {
    let topics = request.topics.iter();
    topics.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|one| ((topic.topic_id, one.partition), one.clone()))
    })
}
