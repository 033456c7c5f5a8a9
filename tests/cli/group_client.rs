//! A member of a consumer group that follows the rules, except for one that it breaks on purpose.

use std::time::{Duration, Instant};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, PartitionId, TopicId, TopicName};
use highwater_protocol::messages as m;
use highwater_tests::requests::commit_request;

use crate::wire::{
    Connection, Coordinator, Failed, RESPONSE_MAX, Report, fetch_request, values_from,
};

const GROUP: &str = "readers";
const SESSION: Duration = Duration::from_secs(6);
/// Time limit for everything.
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

/// The broken rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// Begins at the start, whatever the group has committed.
    IgnoresCommitted,
    /// Begins at an offset that a transaction is about to change.
    StartsAtUnstableOffset,
    /// Goes on reading a revoked partition.
    KeepsRevoked,
    /// Gives up a partition without committing.
    ForgetsCommit,
    /// Believes every broker that names a coordinator.
    BelievesAll,
    /// Joins again after every error.
    JoinsAfterErrors,
    /// Goes on reading when it is no member any more.
    KeepsLost,
    /// Repeats every refused commit, with its present epoch.
    RepeatsCommit,
}

struct Member {
    fault: Fault,
    coordinator: Coordinator,
    leader: Connection,
    topic_id: TopicId,
    id: String,
    epoch: GroupEpoch,
    heartbeats: u32,
    commits: u32,
    /// The next offset to read, if the partition is owned.
    position: Option<u64>,
    is_revoked: bool,
    /// The offset to commit, and the epoch in which its records were read.
    handled: Option<(GroupEpoch, u64)>,
    /// When the last heartbeat with a response was sent.
    answered: Instant,
}

/// Reads up to the value `end`.
pub(crate) fn read(addresses: &[String], fault: Fault) {
    let begun = Instant::now();
    let mut leader = Connection::open(&addresses[0], RESPONSE_MAX).unwrap();
    let mut report = Report::open(addresses).unwrap();
    let kind = m::CoordinatorKind::Group;
    let mut member = Member {
        fault,
        coordinator: Coordinator::new(kind, GROUP, addresses, fault == Fault::BelievesAll),
        topic_id: leader.topic_id("numbers").unwrap(),
        leader,
        id: format!("member-{}", std::process::id()),
        epoch: GroupEpoch::ZERO,
        heartbeats: 0,
        commits: 0,
        position: None,
        is_revoked: false,
        handled: None,
        answered: begun,
    };
    let mut is_at_end = false;
    while begun.elapsed() < WAIT_TIMEOUT && !(is_at_end && member.handled.is_none()) {
        member.stay();
        member.commit();
        if member.is_revoked && member.handled.is_none() {
            member.position = None;
            member.is_revoked = false;
        }
        let values = member.read();
        is_at_end |= values.last().is_some_and(|value| value == "end");
        if !values.is_empty() && !report.write(&values) {
            return;
        }
    }
    let _ = member.heartbeat(m::GroupIntent::Leave);
    report.write(&["done".to_owned()]);
}

impl Member {
    fn heartbeat(&mut self, intent: m::GroupIntent) -> Result<m::GroupHeartbeatResponse, Failed> {
        self.heartbeats += 1;
        let owned = self.position.map(|_| m::PartitionsOfTopic {
            topic_id: self.topic_id,
            partitions: vec![PartitionId::new(0)],
        });
        let subscription = m::GroupSubscription {
            topics: vec![TopicName::new("numbers").unwrap()],
            pattern: None,
            assignor: None,
        };
        self.coordinator.ask(&m::GroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            number: self.heartbeats,
            intent,
            member_epoch: self.epoch,
            instance_id: None,
            rack: None,
            session_timeout_ms: SESSION.as_millis() as u32,
            rebalance_timeout_ms: SESSION.as_millis() as u32,
            subscription: (intent == m::GroupIntent::Join).then_some(subscription),
            owned: Some(owned.into_iter().collect()),
            wait_ms_max: 0,
        })
    }

    /// Joins the group, or remains a member.
    fn stay(&mut self) {
        let intent = match self.epoch {
            GroupEpoch::ZERO => m::GroupIntent::Join,
            _ => m::GroupIntent::Stay,
        };
        let sent = Instant::now();
        match self.heartbeat(intent) {
            Ok(response) => {
                self.answered = sent;
                self.epoch = response.member_epoch;
                match response.assignment.map(|assigned| assigned.is_empty()) {
                    Some(true) => self.revoke(),
                    Some(false) if self.position.is_none() => self.position = self.start(),
                    _ => {}
                }
            }
            Err(error) => self.react(error),
        }
        if self.answered.elapsed() > SESSION {
            self.lose();
        }
    }

    const fn revoke(&mut self) {
        match self.fault {
            Fault::KeepsRevoked | Fault::KeepsLost => {}
            Fault::ForgetsCommit => {
                self.handled = None;
                self.position = None;
            }
            _ => self.is_revoked = self.position.is_some(),
        }
    }

    fn react(&mut self, error: Failed) {
        let ends = [ErrorCode::UnknownMember, ErrorCode::FencedMemberEpoch];
        let is_over = error.0.is_some_and(|code| ends.contains(&code));
        if is_over || self.fault == Fault::JoinsAfterErrors {
            self.lose();
        }
    }

    /// The membership is over.
    fn lose(&mut self) {
        self.epoch = GroupEpoch::ZERO;
        self.answered = Instant::now();
        self.is_revoked = false;
        if self.fault != Fault::KeepsLost {
            self.position = None;
        }
        if !matches!(self.fault, Fault::RepeatsCommit | Fault::JoinsAfterErrors) {
            self.handled = None;
        }
    }

    /// The first position; `None` if it is not known yet.
    fn start(&mut self) -> Option<u64> {
        let request = m::OffsetFetchRequest {
            groups: vec![m::OffsetFetchGroup {
                group_id: GROUP.to_owned(),
                topics: None,
            }],
            stable_only: self.fault != Fault::StartsAtUnstableOffset,
        };
        let response = self.coordinator.ask(&request).ok()?;
        let partition = &response.groups[0].topics[0].partitions[0];
        let committed = partition.committed.as_ref();
        let committed = committed.map_or(0, |committed| committed.offset.get());
        match self.fault {
            Fault::IgnoresCommitted => Some(0),
            _ => (partition.error == ErrorCode::None).then_some(committed),
        }
    }

    fn commit(&mut self) {
        let Some((epoch, offset)) = self.handled else {
            return;
        };
        if self.fault == Fault::JoinsAfterErrors && self.epoch == GroupEpoch::ZERO {
            // It commits when it has joined again, which is its fault.
            return;
        }
        self.commits += 1;
        let is_repeated = self.fault == Fault::RepeatsCommit;
        let request = m::OffsetCommitRequest {
            member: Some(m::GroupMember {
                member_id: self.id.clone(),
                member_epoch: if is_repeated { self.epoch } else { epoch },
                number: self.commits,
            }),
            ..commit_request(GROUP, self.topic_id, offset)
        };
        match self.coordinator.ask(&request) {
            Ok(response) => {
                let is_lost = response.topics[0].partitions[0].error != ErrorCode::None;
                if is_lost {
                    self.position = None;
                }
                if !(is_lost && is_repeated) {
                    self.handled = None;
                }
            }
            Err(error) => self.react(error),
        }
    }

    fn read(&mut self) -> Vec<String> {
        let Some(position) = self.position.filter(|_| !self.is_revoked) else {
            std::thread::sleep(Duration::from_millis(50));
            return Vec::new();
        };
        let response = self.leader.call(&fetch_request(self.topic_id, position));
        let Ok(response) = response else {
            return Vec::new();
        };
        let values = values_from(position, &response.topics[0].partitions[0].records);
        if !values.is_empty() {
            let next = position + values.len() as u64;
            self.position = Some(next);
            self.handled = Some((self.epoch, next));
        }
        values
    }
}
