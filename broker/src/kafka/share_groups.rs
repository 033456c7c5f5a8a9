//! The members of share groups (KIP-932). A share group is a queue.

use highwater_kafka::messages::share_group_describe::{
    DescribedGroup, Member, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use highwater_kafka::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;

use super::acls::authorized_operations;
use super::consumer_groups::{JOIN, LEAVE, assignment, described_assignment, valid_names};
use super::groups::{RESPONSE_BYTES_MAX, distinct, state_of_queue};
use super::{Deferred, Handlers, epoch_number, known};
use crate::shared::cluster::Cluster;

impl Handlers {
    /// A queue that this broker coordinates. `bytes` estimates the response so far, which must not grow without bounds.
    pub(super) async fn describe_queue(
        &self,
        name: &str,
        bytes: &mut usize,
    ) -> Result<m::DescribeQueueResponse, ApiError> {
        *bytes += 500;
        if *bytes > RESPONSE_BYTES_MAX {
            return Err(ApiError::new(ErrorCode::InvalidRequest, "too many groups"));
        }
        let (queue, pages_of) = (name.to_owned(), Vec::new());
        let queue = self
            .ask(m::DescribeQueueRequest {
                queue,
                pages_of,
                with_handled: false,
            })
            .await?;
        *bytes += 100 * queue.partitions.len() + 300 * queue.topics.len();
        // The coordinator may have had to count these, so a repeated name must reach the limit soon.
        for one in &queue.partitions {
            *bytes += (one.report.ready + one.report.waiting + one.report.dead) as usize / 4;
        }
        for member in &queue.members {
            let assigned = member.assigned.iter().map(|topic| topic.partitions.len());
            *bytes += 500 * (1 + member.topics.len()) + 4 * assigned.sum::<usize>();
        }
        match queue.definition.kind {
            m::QueueKind::Reserved => Err(ApiError::new(
                ErrorCode::GroupNotFound,
                "it has only settings",
            )),
            _ => Ok(queue),
        }
    }
}

impl Deferred for ShareGroupHeartbeatRequest {
    async fn respond(self, handlers: &Handlers) -> ShareGroupHeartbeatResponse {
        let is_leaving = self.member_epoch == LEAVE;
        let request = m::QueueHeartbeatRequest {
            queue: self.group_id,
            member_id: self.member_id.clone(),
            epoch: GroupEpoch::new(known(self.member_epoch).unwrap_or(0)),
            is_leaving,
            topics: self.subscribed_topic_names.as_deref().map(valid_names),
            rack: self.rack_id.filter(|rack| !rack.is_empty()),
        };
        let invalid = |message| Err(ApiError::new(ErrorCode::InvalidRequest, message));
        let result = match self.member_epoch {
            _ if request.queue.is_empty() => invalid("the group id must not be empty"),
            epoch if epoch < LEAVE => invalid("the member epoch must be -1 or more"),
            JOIN if request.topics.is_none() => invalid("a member joins with a subscription"),
            _ => handlers.ask(request).await,
        };
        let mut response = ShareGroupHeartbeatResponse::default();
        match result {
            Ok(_) if is_leaving => response.member_epoch = LEAVE,
            Ok(member) => {
                response.member_epoch = epoch_number(member.epoch);
                response.heartbeat_interval_ms = member.interval_ms.cast_signed();
                // Always sent: it also changes with the member's permissions, without a new epoch.
                response.assignment = Some(assignment(&member.assigned));
            }
            Err(error) => {
                response.error_code = handlers.to.code::<Self>(error.code);
                response.error_message = Some(error.message);
            }
        }
        response.member_id = Some(self.member_id);
        response
    }
}

impl Deferred for ShareGroupDescribeRequest {
    async fn respond(self, handlers: &Handlers) -> ShareGroupDescribeResponse {
        let (mut response, mut bytes) = (ShareGroupDescribeResponse::default(), 0);
        for group_id in distinct(self.group_ids) {
            let mut group = match handlers.describe_queue(&group_id, &mut bytes).await {
                Ok(queue) => described(&handlers.shared.cluster, queue.members),
                Err(error) => DescribedGroup {
                    error_code: handlers.to.code::<Self>(error.code),
                    error_message: Some(error.message),
                    ..DescribedGroup::default()
                },
            };
            if self.include_authorized_operations && group.error_message.is_none() {
                let resource = (m::ResourceKind::Group, group_id.as_str());
                group.authorized_operations =
                    authorized_operations(&handlers.permissions(), resource);
            }
            response.groups.push(DescribedGroup { group_id, ..group });
        }
        response
    }
}

fn described(cluster: &Cluster, members: Vec<m::QueueMember>) -> DescribedGroup {
    // Only members have epochs.
    let epoch = members.iter().map(|member| member.epoch).max();
    let group_state = state_of_queue(members.is_empty());
    let members = members.into_iter().map(|member| Member {
        member_id: member.member_id,
        rack_id: member.rack,
        member_epoch: epoch_number(member.epoch),
        client_id: member.client_name,
        client_host: format!("/{}", member.client_host),
        subscribed_topic_names: member.topics.iter().map(ToString::to_string).collect(),
        assignment: described_assignment(cluster, &member.assigned),
    });
    DescribedGroup {
        group_state,
        group_epoch: epoch.map_or(0, epoch_number),
        assignment_epoch: epoch.map_or(0, epoch_number),
        assignor_name: "simple".to_owned(),
        members: members.collect(),
        ..DescribedGroup::default()
    }
}
