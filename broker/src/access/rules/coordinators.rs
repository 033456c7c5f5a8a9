//! The rules of the APIs about groups and transactional ids.

use std::collections::HashSet;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, TopicId};
use highwater_protocol::messages::AclOperation::{Delete, Describe, Read, Write};
use highwater_protocol::messages::ResourceKind::{Group, Topic, TransactionalId};
use highwater_protocol::messages::{self as m, CoordinatorKind};
use highwater_replica::api_error::ApiError;

use crate::access::parts::sift;
use crate::access::undescribed::{undescribed_group, undescribed_transaction};
use crate::access::{Guard, Guarded, Permissions};

impl Guarded for m::FindCoordinatorRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::FindCoordinatorResponse> {
        permissions.check_logged_in()?;
        let kind = match self.kind {
            CoordinatorKind::Group => Group,
            CoordinatorKind::Transaction => TransactionalId,
        };
        let refused = sift(
            permissions,
            &mut self.ids,
            |id| permissions.check(Describe, (kind, id)),
            |id, error| m::Coordinator {
                id: id.clone(),
                error: error.code,
                message: Some(error.message),
                broker: None,
                epoch: LeaderEpoch::ZERO,
            },
        );
        refused.into(|response| &mut response.coordinators)
    }
}

impl Guarded for m::GroupHeartbeatRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::GroupHeartbeatResponse> {
        permissions.check(Read, (Group, &self.group_id))?;
        for name in self
            .subscription
            .iter()
            .flat_map(|subscription| &subscription.topics)
        {
            permissions.check(Describe, (Topic, name.as_str()))?;
        }
        Ok(None)
    }
}

/// Offsets are changed all or none, so one topic that the caller may not read refuses the request. The coordinator answers
/// for topics that do not exist.
fn check_read(
    permissions: &Permissions<'_>,
    mut topics: impl Iterator<Item = TopicId>,
) -> Result<(), ApiError> {
    topics.try_for_each(|id| match permissions.check_topic(Read, id) {
        Err(error) if error.code == ErrorCode::UnknownTopicId => Ok(()),
        checked => checked,
    })
}

impl Guarded for m::OffsetCommitRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::OffsetCommitResponse> {
        if let Some(transaction) = &self.transaction {
            permissions.check(Write, (TransactionalId, &transaction.transactional_id))?;
        }
        permissions.check(Read, (Group, &self.group_id))?;
        check_read(permissions, self.topics.iter().map(|topic| topic.topic_id))?;
        Ok(None)
    }
}

impl Guarded for m::OffsetDeleteRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::OffsetDeleteResponse> {
        check_read(permissions, self.topics.iter().map(|topic| topic.topic_id))?;
        permissions.check(Delete, (Group, &self.group_id))?;
        Ok(None)
    }
}

impl Guarded for m::OffsetFetchRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::OffsetFetchResponse> {
        let refused = sift(
            permissions,
            &mut self.groups,
            |group| permissions.check(Describe, (Group, &group.group_id)),
            |group, error| m::OffsetFetchGroupResult {
                group_id: group.group_id.clone(),
                error: error.code,
                message: Some(error.message),
                topics: Vec::new(),
            },
        );
        let named = self
            .groups
            .iter()
            .flat_map(|group| group.topics.iter().flatten());
        let named: HashSet<TopicId> = named.map(|topic| topic.topic_id).collect();
        Ok(Some(Box::new(move |permissions, response| {
            for group in &mut response.groups {
                group.topics.retain(|topic| {
                    named.contains(&topic.topic_id) || permissions.may_see(topic.topic_id)
                });
                let requested = group
                    .topics
                    .iter_mut()
                    .filter(|topic| named.contains(&topic.topic_id));
                for topic in requested {
                    let Err(error) = permissions.check_topic(Describe, topic.topic_id) else {
                        continue;
                    };
                    for partition in &mut topic.partitions {
                        partition.committed = None;
                        if error.code == ErrorCode::NotAuthorized {
                            partition.error = error.code;
                        }
                    }
                }
            }
            refused.merge(&mut response.groups);
        })))
    }
}

impl Guarded for m::DescribeGroupsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::DescribeGroupsResponse> {
        let refused = sift(
            permissions,
            &mut self.groups,
            |group| permissions.check(Describe, (Group, group)),
            |group, error| undescribed_group(group.clone(), error),
        );
        Ok(Some(Box::new(move |permissions, response| {
            // A member of one's own with the pattern `.*` would otherwise list all topics.
            for member in response
                .groups
                .iter_mut()
                .flat_map(|group| &mut group.members)
            {
                member
                    .assigned
                    .retain(|topic| permissions.may_see(topic.topic_id));
                member
                    .target
                    .retain(|topic| permissions.may_see(topic.topic_id));
                let names = &mut member.subscription.topics;
                names.retain(|name| permissions.may(Describe, (Topic, name.as_str())));
            }
            refused.merge(&mut response.groups);
        })))
    }
}

impl Guarded for m::ListGroupsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::ListGroupsResponse> {
        permissions.check_logged_in()?;
        Ok(Some(Box::new(|permissions, response| {
            response
                .groups
                .retain(|group| permissions.may_list_group(&group.group_id));
        })))
    }
}

impl Guarded for m::DeleteGroupsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::DeleteGroupsResponse> {
        let refused = sift(
            permissions,
            &mut self.groups,
            |group| permissions.check(Delete, (Group, group)),
            |group, error| m::DeletedGroup {
                group_id: group.clone(),
                error: error.code,
                message: Some(error.message),
            },
        );
        refused.into(|response| &mut response.groups)
    }
}

impl Guarded for m::DescribeTransactionsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::DescribeTransactionsResponse> {
        if permissions.is_link() {
            return permissions.check_node(None).map(|()| None);
        }
        let refused = sift(
            permissions,
            &mut self.transactional_ids,
            |id| permissions.check(Describe, (TransactionalId, id)),
            |id, error| undescribed_transaction(id.clone(), error),
        );
        Ok(Some(Box::new(move |permissions, response| {
            for transaction in &mut response.transactions {
                transaction
                    .topics
                    .retain(|topic| permissions.may_see(topic.topic_id));
            }
            refused.merge(&mut response.transactions);
        })))
    }
}

/// The handler leaves out the ids that the caller may not describe, because it has to go on to the next page if none is left.
impl Guarded for m::ListTransactionsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::ListTransactionsResponse> {
        match permissions.is_link() {
            true => permissions.check_node(None)?,
            false => permissions.check_logged_in()?,
        }
        Ok(None)
    }
}
