//! The consumer group of the client under test, as its coordinator sees it.
//!
//! It has one partition, that of `numbers`. The partition belongs to the client or to other members, which exist only in
//! the scripts.

use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{
    GroupHeartbeatRequest, GroupHeartbeatResponse, GroupIntent, GroupMember, PartitionsOfTopic,
};

use super::log::Refused;

/// The id of the group.
pub(super) const GROUP: &str = "readers";

/// The client, as a member.
#[derive(Debug, Default)]
struct Member {
    id: String,
    epoch: GroupEpoch,
    /// The epoch before, which the client still has if the last response was lost.
    previous_epoch: GroupEpoch,
    /// Numbers of its last heartbeat and its last commit.
    heartbeats: u32,
    commits: u32,
    session: Duration,
    /// When its last heartbeat arrived.
    heard: Duration,
    /// The epoch since which it owns the partition.
    owned: Option<GroupEpoch>,
    /// Whether it was told to give the partition up.
    is_revoked: bool,
    /// Whether it has missed the last response.
    has_missed: bool,
}

#[derive(Debug)]
pub(super) struct Group {
    epoch: GroupEpoch,
    /// Whether the client shall own the partition.
    is_for_client: bool,
    member: Option<Member>,
    /// The reason for refusing a client that is no member any more.
    ended: ErrorCode,
    pub(super) committed: Option<Offset>,
    /// Whether an open transaction is about to change the committed offset.
    pub(super) is_unstable: bool,
    /// Number of times that the client has joined.
    pub(super) joins: usize,
    /// Whether a commit of the client has moved the offset back.
    pub(super) went_back: bool,
}

impl Default for Group {
    fn default() -> Self {
        Self {
            epoch: GroupEpoch::ZERO,
            is_for_client: true,
            member: None,
            ended: ErrorCode::UnknownMember,
            committed: None,
            is_unstable: false,
            joins: 0,
            went_back: false,
        }
    }
}

fn next(epoch: GroupEpoch) -> GroupEpoch {
    GroupEpoch::new(epoch.get() + 1)
}

fn overtaken() -> Refused {
    Refused::new(ErrorCode::RequestTimedOut, "a later request has arrived")
}

impl Group {
    /// Decides whether the client shall own the partition.
    pub(super) fn assign(&mut self, to_client: bool) {
        if self.is_for_client != to_client {
            self.is_for_client = to_client;
            self.epoch = next(self.epoch);
        }
    }

    pub(super) fn has_member(&self) -> bool {
        self.member.is_some()
    }

    /// Whether the client owns the partition.
    pub(super) fn is_owned(&self) -> bool {
        let member = self.member.as_ref();
        member.is_some_and(|member| member.owned.is_some())
    }

    /// Takes the partition away from the client, which has not given it up.
    pub(super) fn take_away(&mut self) {
        if let Some(member) = &mut self.member {
            (member.owned, member.is_revoked) = (None, false);
        }
    }

    /// Ends the client's membership. Its next requests are refused with this error.
    pub(super) fn remove_member(&mut self, error: ErrorCode) {
        self.member = None;
        self.ended = error;
    }

    /// Ends the client's session if there was no heartbeat for too long.
    pub(super) fn expire(&mut self, now: Duration) {
        let is_over = |member: &Member| now - member.heard > member.session;
        if self.member.as_ref().is_some_and(is_over) {
            self.remove_member(ErrorCode::UnknownMember);
        }
    }

    fn member(&mut self, id: &str) -> Result<&mut Member, Refused> {
        let refused = Refused::new(self.ended, "the client is no member of the group");
        let member = self.member.as_mut().filter(|member| member.id == id);
        member.ok_or(refused)
    }

    /// Takes in a heartbeat. [`Self::respond`] has the response.
    pub(super) fn hear(
        &mut self,
        request: &GroupHeartbeatRequest,
        now: Duration,
    ) -> Result<(), Refused> {
        match request.intent {
            GroupIntent::Leave | GroupIntent::LeaveForNow => {
                if self.member(&request.member_id).is_ok() {
                    self.member = None;
                }
                return Ok(());
            }
            GroupIntent::Join => {
                self.joins += 1;
                self.epoch = next(self.epoch);
                self.member = Some(Member {
                    id: request.member_id.clone(),
                    heard: now,
                    ..Member::default()
                });
            }
            GroupIntent::Stay => {}
        }
        let is_for_client = self.is_for_client;
        let member = self.member(&request.member_id)?;
        if request.number != 0 && request.number <= member.heartbeats {
            return Err(overtaken());
        }
        let has_missed = request.member_epoch == member.previous_epoch;
        if request.intent == GroupIntent::Stay {
            let is_known = request.member_epoch == member.epoch || has_missed;
            if !is_known || request.member_epoch == GroupEpoch::ZERO {
                return Err(member.fenced());
            }
            member.has_missed |= has_missed && member.epoch != member.previous_epoch;
        }
        member.heartbeats = request.number;
        member.session = Duration::from_millis(request.session_timeout_ms.into());
        member.heard = now;
        if let Some(owned) = &request.owned {
            let reports_it = owned.iter().any(|topic| !topic.partitions.is_empty());
            if !reports_it && (member.is_revoked || !is_for_client) {
                member.owned = None;
                member.is_revoked = false;
            }
            member.has_missed |= reports_it != member.may_read();
        }
        Ok(())
    }

    /// The response to the heartbeat with this number; `None` while it is held. `is_due`: it cannot be held any longer.
    pub(super) fn respond(
        &mut self,
        request: &GroupHeartbeatRequest,
        numbers: TopicId,
        is_due: bool,
    ) -> Option<Result<GroupHeartbeatResponse, Refused>> {
        if let GroupIntent::Leave | GroupIntent::LeaveForNow = request.intent {
            return Some(Ok(GroupHeartbeatResponse {
                member_epoch: GroupEpoch::ZERO,
                heartbeat_interval_ms: 0,
                assignment: None,
            }));
        }
        let (epoch, is_for_client) = (self.epoch, self.is_for_client);
        let member = match self.member(&request.member_id) {
            Ok(member) if member.heartbeats == request.number => member,
            Ok(_) => return Some(Err(overtaken())),
            Err(refused) => return Some(Err(refused)),
        };
        // A member that has missed a response hears of that state before it gets another one.
        let tell = std::mem::take(&mut member.has_missed) || member.advance(epoch, is_for_client);
        let has_it = member.may_read();
        let assigned = PartitionsOfTopic {
            topic_id: numbers,
            partitions: vec![PartitionId::new(0)],
        };
        (tell || is_due).then(|| {
            Ok(GroupHeartbeatResponse {
                member_epoch: member.epoch,
                heartbeat_interval_ms: request.session_timeout_ms / 3,
                assignment: tell.then(|| has_it.then_some(assigned).into_iter().collect()),
            })
        })
    }

    /// Decides whether the sender of a commit may commit.
    pub(super) fn check_commit(&mut self, sender: Option<&GroupMember>) -> Result<(), Refused> {
        let Some(sender) = sender else {
            let message = "the group has members: only they may commit its offsets";
            return match self.member {
                Some(_) => Err(Refused::new(ErrorCode::GroupNotEmpty, message)),
                None => Ok(()),
            };
        };
        let member = self.member(&sender.member_id)?;
        if sender.member_epoch > member.epoch {
            return Err(member.fenced());
        }
        if sender.number != 0 && sender.number <= member.commits {
            return Err(overtaken());
        }
        member.commits = sender.number;
        if member.owned.is_none_or(|since| since > sender.member_epoch) {
            return Err(stale());
        }
        Ok(())
    }

    pub(super) fn commit(&mut self, offset: Offset) {
        self.went_back |= Some(offset) < self.committed;
        self.committed = Some(offset);
    }
}

/// The error for a commit to a partition that belongs to another member.
pub(super) fn stale() -> Refused {
    let message = "the partition does not belong to the member, or only since a later epoch";
    Refused::new(ErrorCode::StaleMemberEpoch, message)
}

impl Member {
    fn fenced(&self) -> Refused {
        let message = format!("the member is in epoch {}", self.epoch);
        Refused::new(ErrorCode::FencedMemberEpoch, message)
    }

    /// Whether the partition is in its assignment.
    const fn may_read(&self) -> bool {
        self.owned.is_some() && !self.is_revoked
    }

    /// Brings the member closer to its assignment. Returns whether it has to hear of a change.
    fn advance(&mut self, epoch: GroupEpoch, is_for_client: bool) -> bool {
        if self.is_revoked {
            return false;
        }
        if self.owned.is_some() && !is_for_client {
            self.is_revoked = true;
            return true;
        }
        if self.epoch == epoch {
            return false;
        }
        self.previous_epoch = self.epoch;
        self.epoch = epoch;
        if is_for_client {
            self.owned.get_or_insert(epoch);
        }
        true
    }
}
