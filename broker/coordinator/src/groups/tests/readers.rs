//! Members as `docs/reference/PROTOCOL.md` wants them, on a network that loses and delays messages.

use std::collections::BTreeSet;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{GroupEpoch, Offset, ProducerEpoch, ProducerId, TopicName};
use highwater_protocol::messages::{
    CommitInTransaction, GroupHeartbeatRequest, GroupIntent, GroupMember, GroupSubscription,
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};

use super::host::Host;
use crate::groups::hand_over::{by_topic, flat};
use crate::groups::{GroupReply, GroupRequest};
use crate::shard::Ticket;

pub(super) const GROUP: &str = "billing";
pub(super) const SESSION_MS: u32 = 10_000;
pub(super) const REBALANCE_MS: u32 = 20_000;

/// A heartbeat without anything special.
pub(super) fn heartbeat(member_id: &str, intent: GroupIntent, epoch: u32) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member_id.to_owned(),
        number: 0,
        intent,
        member_epoch: GroupEpoch::new(epoch),
        instance_id: None,
        rack: None,
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: REBALANCE_MS,
        subscription: None,
        owned: None,
        wait_ms_max: 60_000,
    }
}

pub(super) fn subscription(topics: &[&str]) -> GroupSubscription {
    GroupSubscription {
        topics: topics
            .iter()
            .map(|name| TopicName::new(name).unwrap())
            .collect(),
        pattern: None,
        assignor: None,
    }
}

pub(super) fn request(request: GroupHeartbeatRequest) -> GroupRequest {
    GroupRequest::Heartbeat {
        request,
        client_name: "test".to_owned(),
        client_host: "localhost".to_owned(),
    }
}

/// The first heartbeat of a member that reads these topics.
pub(super) fn joining(member_id: &str, topics: &[&str]) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        subscription: Some(subscription(topics)),
        ..heartbeat(member_id, GroupIntent::Join, 0)
    }
}

/// The sender of the commit with this number.
pub(super) fn member(member_id: &str, epoch: u32, number: u32) -> GroupMember {
    GroupMember {
        member_id: member_id.to_owned(),
        member_epoch: GroupEpoch::new(epoch),
        number,
    }
}

/// A commit of one offset.
pub(super) fn commit(
    at: TopicPartition,
    offset: u64,
    member: Option<GroupMember>,
) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        member,
        transaction: None,
        topics: vec![OffsetCommitTopic {
            topic_id: at.topic_id,
            partitions: vec![OffsetCommitPartition {
                partition: at.partition,
                offset: Offset::new(offset),
                leader_epoch: None,
                metadata: None,
            }],
        }],
    }
}

/// The same commit in a transaction of producer 7.
pub(super) fn transactional(
    id: &str,
    epoch: u16,
    commit: OffsetCommitRequest,
) -> OffsetCommitRequest {
    OffsetCommitRequest {
        transaction: Some(CommitInTransaction {
            transactional_id: id.to_owned(),
            producer_id: ProducerId::new(7),
            producer_epoch: ProducerEpoch::new(epoch),
        }),
        ..commit
    }
}

/// A commit of a Kafka client that has no position in the `removed` partitions.
pub(super) fn without(request: OffsetCommitRequest, removed: &[TopicPartition]) -> GroupRequest {
    GroupRequest::CommitClassic {
        request,
        removed: removed.iter().copied().collect(),
        instance_id: None,
        verified_from: None,
    }
}

/// A member, as a client library implements it.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) id: String,
    pub(super) instance: Option<String>,
    pub(super) subscription: GroupSubscription,
    pub(super) epoch: u32,
    /// The partitions that it reads.
    pub(super) owned: BTreeSet<TopicPartition>,
    /// Partitions that it has to give up until this time.
    revoked: BTreeSet<TopicPartition>,
    revoked_until: u64,
    /// What the coordinator knows of `owned`; `None` after a heartbeat without a response.
    reported: Option<BTreeSet<TopicPartition>>,
    sends_subscription: bool,
    number: u32,
    /// The last heartbeat, and when it was sent.
    waiting: Option<(Ticket, u64)>,
    /// When the first heartbeat was sent that has no response.
    unanswered_since: Option<u64>,
    /// When the last heartbeat with a response was sent.
    heard_at: u64,
}

impl Reader {
    pub(super) fn new(id: &str, topics: &[&str]) -> Self {
        Self {
            id: id.to_owned(),
            instance: None,
            subscription: subscription(topics),
            epoch: 0,
            owned: BTreeSet::new(),
            revoked: BTreeSet::new(),
            revoked_until: 0,
            reported: None,
            sends_subscription: false,
            number: 0,
            waiting: None,
            unanswered_since: None,
            heard_at: 0,
        }
    }

    /// Subscribes to other topics.
    pub(super) fn subscribe(&mut self, topics: &[&str]) {
        self.subscription = subscription(topics);
        self.sends_subscription = true;
        self.waiting = None;
    }

    fn next(&mut self, intent: GroupIntent) -> GroupHeartbeatRequest {
        self.number += 1;
        let is_join = intent == GroupIntent::Join;
        let has_changed = self.reported.as_ref() != Some(&self.owned);
        let owned = has_changed.then(|| by_topic(self.owned.iter().copied()));
        GroupHeartbeatRequest {
            number: self.number,
            instance_id: self.instance.clone(),
            subscription: (is_join || self.sends_subscription).then(|| self.subscription.clone()),
            owned: owned.filter(|_| !is_join),
            ..heartbeat(&self.id, intent, self.epoch)
        }
    }

    /// Whether the next heartbeat has something to say, so that it does not wait for the response to the last one.
    fn has_news(&self) -> bool {
        self.reported
            .as_ref()
            .is_some_and(|reported| *reported != self.owned)
    }

    /// The next heartbeat, if one is due. It has to be delivered, or is lost.
    pub(super) fn beat(&mut self, now: u64) -> Option<GroupHeartbeatRequest> {
        if self.waiting.is_some() && !self.has_news() {
            return None;
        }
        let intent = match self.epoch {
            0 => GroupIntent::Join,
            _ => GroupIntent::Stay,
        };
        let request = self.next(intent);
        self.unanswered_since.get_or_insert(now);
        self.reported = None;
        self.waiting = None;
        Some(request)
    }

    pub(super) fn sent(&mut self, ticket: Ticket, now: u64) {
        self.waiting = Some((ticket, now));
    }

    /// The time limit of the last heartbeat has passed.
    pub(super) fn give_up_waiting(&mut self) {
        self.waiting = None;
        self.reported = None;
    }

    /// Takes the response, if there is one.
    pub(super) fn listen(&mut self, host: &mut Host) {
        let Some((ticket, sent)) = self.waiting else {
            return;
        };
        let Some(reply) = host.take_reply(ticket) else {
            return;
        };
        self.waiting = None;
        match reply {
            GroupReply::Heartbeat(response) => {
                self.epoch = response.member_epoch.get();
                self.sends_subscription = false;
                // The coordinator may have revoked partitions in response to any heartbeat that is unanswered.
                let since = self.unanswered_since.take().unwrap_or(sent);
                self.heard_at = sent;
                self.reported = Some(self.owned.clone());
                if let Some(assignment) = response.assignment {
                    let assigned: BTreeSet<_> = flat(&assignment).into_iter().collect();
                    if self.revoked.is_empty() {
                        self.revoked_until = since + u64::from(REBALANCE_MS);
                    }
                    self.revoked = self.owned.difference(&assigned).copied().collect();
                    self.owned.extend(assigned);
                }
            }
            GroupReply::Refused(error) => match error.code {
                ErrorCode::UnknownMember
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::FencedInstance => self.drop_all(),
                ErrorCode::CoordinatorUnavailable
                | ErrorCode::InstanceInUse
                | ErrorCode::RequestTimedOut => self.reported = None,
                _ => panic!("{error:?}"),
            },
            other => panic!("{other:?}"),
        }
    }

    /// Stops reading the revoked partitions.
    pub(super) fn give_up_revoked(&mut self) {
        for at in std::mem::take(&mut self.revoked) {
            self.owned.remove(&at);
        }
    }

    /// Stops in time what others may do from now on.
    pub(super) fn keep_deadlines(&mut self, now: u64) {
        if now >= self.revoked_until {
            self.give_up_revoked();
        }
        if self.epoch != 0 && now >= self.heard_at + u64::from(SESSION_MS) {
            self.drop_all();
        }
    }

    fn drop_all(&mut self) {
        self.epoch = 0;
        self.owned.clear();
        self.revoked.clear();
        self.reported = None;
        self.waiting = None;
    }

    /// Leaves the group. The request may be lost.
    pub(super) fn leave(&mut self, for_now: bool) -> GroupHeartbeatRequest {
        let request = self.next(match for_now {
            true => GroupIntent::LeaveForNow,
            false => GroupIntent::Leave,
        });
        self.drop_all();
        request
    }

    /// A commit for a partition that it owns.
    pub(super) fn commit(&self, at: TopicPartition, offset: u64, number: u32) -> GroupRequest {
        let member = member(&self.id, self.epoch, number);
        GroupRequest::Commit(commit(at, offset, Some(member)))
    }
}
