//! Responses for the consumer group and for the transactional id.

use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages as m;
use tokio::time::Instant;

use super::{Call, Reaction};
use crate::group::GROUP;
use crate::log::{NOW, Refused};
use crate::responses;
use crate::script::{Act, Script};
use crate::stage::Stage;
use crate::transactions::TRANSACTIONAL_ID;

impl Call<'_> {
    /// Names the coordinator, which is the same for all ids.
    pub(super) fn find_coordinator(
        &mut self,
        request: m::FindCoordinatorRequest,
    ) -> m::FindCoordinatorResponse {
        let (leader, epoch) = self.stage.coordinator.told_by(self.node);
        let broker = leader.map(|leader| self.stage.endpoint(leader));
        responses::coordinators(request, broker.as_ref(), epoch)
    }

    /// Answers a request to the coordinator.
    pub(super) fn coordinate(&mut self, api: Api, frame: Decoder) -> Result<Reaction, Refused> {
        let reply = self.reply;
        if self.stage.coordinator.leader != Some(self.node) {
            let message = "another broker is the coordinator";
            return Ok(self.refuse(&Refused::new(ErrorCode::NotCoordinator, message)));
        }
        Ok(match api {
            Api::GroupHeartbeat => self.heartbeat(reply.request(frame)?),
            Api::OffsetCommit => {
                let committed = commit(self.stage, self.script, reply.request(frame)?);
                Reaction::Now(reply.encode(self.stage, &committed))
            }
            Api::OffsetFetch => reply.ok(&fetch(self.stage, reply.request(frame)?)),
            Api::InitTransactions => {
                let started = start(self.stage, &reply.request(frame)?);
                Reaction::Now(reply.encode(self.stage, &started))
            }
            Api::EndTransaction => self.end(&reply.request(frame)?),
            _ => return Err(Refused::new(ErrorCode::UnknownApi, "not offered")),
        })
    }

    fn refuse(&mut self, refused: &Refused) -> Reaction {
        self.stage.journal.refused();
        Reaction::Now(self.reply.error(refused))
    }

    /// Holds the response until there is news, or the time limit is reached.
    fn heartbeat(&mut self, request: m::GroupHeartbeatRequest) -> Reaction {
        let (stage, reply) = (&mut *self.stage, self.reply);
        let now = stage.journal.elapsed();
        let heard =
            check_id(&request.group_id, GROUP).and_then(|()| stage.group.hear(&request, now));
        if let Err(refused) = heard {
            return self.refuse(&refused);
        }
        let wait = request.wait_ms_max.min(request.session_timeout_ms / 3);
        let deadline = Instant::now() + Duration::from_millis(wait.into());
        self.when(move |stage| {
            let numbers = stage.numbers.id;
            let is_due = Instant::now() >= deadline;
            let response = stage.group.respond(&request, numbers, is_due)?;
            Some(reply.encode(stage, &response))
        })
    }

    /// Ends the transaction, unless the script decides otherwise.
    fn end(&mut self, request: &m::EndTransactionRequest) -> Reaction {
        let stage = &mut *self.stage;
        let act = self.script.on_end(stage, request);
        let ended = match &act {
            Act::Refuse(refused) => Err(refused.clone()),
            Act::Ignore => return Reaction::Never,
            Act::Accept | Act::AcceptAndHangUp | Act::AcceptAndReport(_) => {
                check_id(&request.transactional_id, TRANSACTIONAL_ID)
                    .and_then(|()| stage.transactions.end(&request.identity, request.result))
            }
        };
        if !stage.transactions.are_markers_late {
            stage.write_marker();
        }
        let reported = match act {
            Act::AcceptAndHangUp => return Reaction::HangUp,
            Act::AcceptAndReport(refused) => ended.and(Err(refused)),
            _ => ended,
        };
        let response = reported.map(|identity| m::EndTransactionResponse { identity });
        Reaction::Now(self.reply.encode(stage, &response))
    }
}

/// The error code and the message for a part of a response.
fn outcome(refused: Option<Refused>) -> (ErrorCode, Option<String>) {
    let (code, message) = refused.map(|r| (r.code, r.message)).unzip();
    (code.unwrap_or(ErrorCode::None), message)
}

fn check_id(requested: &str, id: &str) -> Result<(), Refused> {
    if requested == id {
        return Ok(());
    }
    let message = format!("the task is about the id `{id}`, not about `{requested}`");
    Err(Refused::new(ErrorCode::InvalidRequest, message))
}

/// Stores the offset, unless the script or the group refuses it.
fn commit(
    stage: &mut Stage,
    script: &mut dyn Script,
    request: m::OffsetCommitRequest,
) -> Result<m::OffsetCommitResponse, Refused> {
    check_id(&request.group_id, GROUP)?;
    if request.transaction.is_some() {
        let message = "no scenario has offsets in transactions";
        return Err(Refused::new(ErrorCode::Unsupported, message));
    }
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let Some(offset) = partitions.map(|partition| partition.offset).next() else {
        return Err(Refused::new(ErrorCode::InvalidRequest, "no offsets"));
    };
    let checked = stage.group.check_commit(request.member.as_ref());
    let checked = checked.and_then(|()| script.on_commit(stage, offset).map_or(Ok(()), Err));
    let refused = match checked {
        Ok(()) => {
            stage.group.commit(offset);
            None
        }
        Err(refused) if refused.code == ErrorCode::StaleMemberEpoch => Some(refused),
        Err(refused) => return Err(refused),
    };
    let (error, message) = outcome(refused);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        let partitions = partitions.map(|partition| m::GroupPartitionResult {
            partition: partition.partition,
            error,
            message: message.clone(),
        });
        m::GroupTopicResult {
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    let topics = topics.collect();
    Ok(m::OffsetCommitResponse { topics })
}

fn fetch(stage: &Stage, request: m::OffsetFetchRequest) -> m::OffsetFetchResponse {
    let group = &stage.group;
    let is_refused = request.stable_only && group.is_unstable;
    let committed = group.committed.filter(|_| !is_refused);
    let partition = m::OffsetFetchPartition {
        partition: PartitionId::new(0),
        error: match is_refused {
            true => ErrorCode::UnstableOffset,
            false => ErrorCode::None,
        },
        committed: committed.map(|offset| m::CommittedOffset {
            offset,
            leader_epoch: None,
            metadata: None,
            committed_at: NOW,
        }),
    };
    let groups = request.groups.into_iter().map(|requested| {
        let (error, message) = outcome(check_id(&requested.group_id, GROUP).err());
        m::OffsetFetchGroupResult {
            group_id: requested.group_id,
            error,
            message,
            topics: vec![m::OffsetFetchTopic {
                topic_id: stage.numbers.id,
                partitions: vec![partition.clone()],
            }],
        }
    });
    let groups = groups.collect();
    m::OffsetFetchResponse { groups }
}

fn start(
    stage: &mut Stage,
    request: &m::InitTransactionsRequest,
) -> Result<m::InitTransactionsResponse, Refused> {
    check_id(&request.transactional_id, TRANSACTIONAL_ID)?;
    let fresh = stage.fresh_producer();
    let identity = stage.transactions.start(request.present.as_ref(), fresh)?;
    stage.write_marker();
    Ok(m::InitTransactionsResponse { identity })
}
