//! The requests about consumer groups, for [`highwater_coordinator::groups`].

use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::groups::{GroupReply, GroupRequest, Groups, MemberUser};
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::shard::host::{Outcome, not_coordinator};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages as m;
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;

use super::Response;
use super::coordinated::{CoordinatorRequest, PARTS_MAX, carry_out, only, respond_in_parts};
use super::queues::{is_queue, reminders};
use super::transactions::{first_active, leaders, not_begun};
use super::{Call, Handle, Peer};
use crate::access::undescribed::undescribed_group;
use crate::auth::caller::Caller;
use crate::service::coordinators::{outcomes, unexpected};
use crate::service::decisions::{Now, ask};
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::coordinators::Coordinators;

/// The reply of the expected kind, or the error.
macro_rules! reply {
    ($outcome:expr, $kind:ident) => {
        match $outcome {
            Ok(GroupReply::$kind(reply)) => Ok(reply),
            Ok(GroupReply::Refused(error)) => Err(ApiError {
                code: error.code,
                message: error.message,
            }),
            Ok(other) => Err(unexpected(&other)),
            Err(error) => Err(error),
        }
    };
}

macro_rules! coordinated_by_groups {
    () => {
        type Machine = Groups;

        fn shards(coordinators: &Coordinators) -> &Shards<Groups> {
            coordinators.groups()
        }
    };
}

/// A heartbeat with its sender.
pub(crate) fn of_caller(heartbeat: GroupRequest, caller: &Caller) -> GroupRequest {
    match &caller.principal {
        Principal::User(name) if !caller.is_local_administrator => {
            let (name, groups) = (Arc::clone(name), caller.groups.clone());
            GroupRequest::OfUser(MemberUser { name, groups }, Box::new(heartbeat))
        }
        _ => heartbeat,
    }
}

impl CoordinatorRequest for m::GroupHeartbeatRequest {
    coordinated_by_groups!();

    fn held_max(&self) -> Duration {
        Duration::from_millis(self.wait_ms_max.into())
    }

    fn parts(self, peer: &Peer) -> Vec<(String, GroupRequest)> {
        let group = self.group_id.clone();
        let part = GroupRequest::Heartbeat {
            client_name: peer.client_name(),
            client_host: peer.client_host(),
            request: self,
        };
        vec![(group, of_caller(part, &peer.caller))]
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Groups>)>,
    ) -> Result<m::GroupHeartbeatResponse, ApiError> {
        reply!(only(outcomes), Heartbeat)
    }
}

impl CoordinatorRequest for m::OffsetCommitRequest {
    coordinated_by_groups!();

    fn transaction(&self) -> Option<&m::CommitInTransaction> {
        self.transaction.as_ref()
    }

    fn parts(self, _: &Peer) -> Vec<(String, GroupRequest)> {
        vec![(self.group_id.clone(), GroupRequest::Commit(self))]
    }

    fn respond(
        shared: &Shared,
        outcomes: Vec<(String, Outcome<Groups>)>,
    ) -> Result<m::OffsetCommitResponse, ApiError> {
        let response = reply!(only(outcomes), Commit)?;
        let results = response.topics.iter().flat_map(|topic| &topic.partitions);
        let committed = results.filter(|result| result.error == ErrorCode::None);
        shared
            .metrics
            .coordinators()
            .offsets_committed(committed.count());
        Ok(response)
    }
}

/// Answers OffsetFetch with [`GroupRequest::FetchClassic`].
pub(crate) fn fetch_offsets_classic(
    request: m::OffsetFetchRequest,
    call: Call<'_, m::OffsetFetchRequest>,
) -> Eventual<Response> {
    let stable_only = request.stable_only;
    let parts = request.groups.into_iter();
    let parts = parts.map(|group| {
        (
            group.group_id.clone(),
            GroupRequest::FetchClassic { group, stable_only },
        )
    });
    respond_in_parts(parts.collect(), Duration::ZERO, call)
}

impl CoordinatorRequest for m::OffsetFetchRequest {
    coordinated_by_groups!();

    fn parts(self, _: &Peer) -> Vec<(String, GroupRequest)> {
        let stable_only = self.stable_only;
        let parts = self.groups.into_iter();
        parts
            .map(|group| {
                (
                    group.group_id.clone(),
                    GroupRequest::Fetch { group, stable_only },
                )
            })
            .collect()
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Groups>)>,
    ) -> Result<m::OffsetFetchResponse, ApiError> {
        let groups = outcomes.into_iter().map(|(group_id, outcome)| {
            reply!(outcome, Fetch).unwrap_or_else(|error| m::OffsetFetchGroupResult {
                group_id,
                error: error.code,
                message: Some(error.message),
                topics: Vec::new(),
            })
        });
        Ok(m::OffsetFetchResponse {
            groups: groups.collect(),
        })
    }
}

impl CoordinatorRequest for m::DescribeGroupsRequest {
    coordinated_by_groups!();

    fn parts(self, _: &Peer) -> Vec<(String, GroupRequest)> {
        let parts = self.groups.into_iter();
        parts
            .map(|group| (group.clone(), GroupRequest::Describe(group)))
            .collect()
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Groups>)>,
    ) -> Result<m::DescribeGroupsResponse, ApiError> {
        let groups = outcomes.into_iter().map(|(group_id, outcome)| {
            reply!(outcome, Describe).unwrap_or_else(|error| undescribed_group(group_id, error))
        });
        Ok(m::DescribeGroupsResponse {
            groups: groups.collect(),
        })
    }
}

impl CoordinatorRequest for m::DeleteGroupsRequest {
    coordinated_by_groups!();

    fn parts(self, _: &Peer) -> Vec<(String, GroupRequest)> {
        let parts = self.groups.into_iter();
        parts
            .map(|group| (group.clone(), GroupRequest::Delete(group)))
            .collect()
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Groups>)>,
    ) -> Result<m::DeleteGroupsResponse, ApiError> {
        let groups = outcomes.into_iter().map(|(group_id, outcome)| {
            reply!(outcome, Delete).unwrap_or_else(|error| m::DeletedGroup {
                group_id,
                error: error.code,
                message: Some(error.message),
            })
        });
        Ok(m::DeleteGroupsResponse {
            groups: groups.collect(),
        })
    }

    fn coordinate(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        let names = self.groups.iter().take(PARTS_MAX);
        let were_queues: Vec<_> = names
            .map(|name| is_queue(&shared.cluster, &shared.coordinators, name))
            .collect();
        let deleting = carry_out(&shared, call.peer, self);
        call.later(async move {
            let response = deleting?.await?;
            let mut queues = Vec::new();
            for (one, was_queue) in response.groups.iter().zip(were_queues) {
                if was_queue && one.error == ErrorCode::None {
                    queues.push(one.group_id.clone());
                }
            }
            reminders::remind_all(&shared.cluster, &shared.coordinators, &queues).await;
            Ok(response)
        })
    }
}

/// Answers OffsetDelete with [`GroupRequest::DeleteOffsetsClassic`].
pub(crate) fn delete_offsets_classic(
    request: m::OffsetDeleteRequest,
    call: Call<'_, m::OffsetDeleteRequest>,
) -> Eventual<Response> {
    let part = (
        request.group_id.clone(),
        GroupRequest::DeleteOffsetsClassic(request),
    );
    respond_in_parts(vec![part], Duration::ZERO, call)
}

impl CoordinatorRequest for m::OffsetDeleteRequest {
    coordinated_by_groups!();

    fn parts(self, _: &Peer) -> Vec<(String, GroupRequest)> {
        vec![(self.group_id.clone(), GroupRequest::DeleteOffsets(self))]
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Groups>)>,
    ) -> Result<m::OffsetDeleteResponse, ApiError> {
        reply!(only(outcomes), DeleteOffsets)
    }
}

/// Every broker lists the groups that it coordinates itself.
impl Handle for m::ListGroupsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let mut states = self.states;
        states.sort_unstable_by_key(|state| *state as u8);
        states.dedup();
        let listing = list(call.shared, &GroupRequest::List { states }, |outcome| {
            reply!(outcome, List)
        });
        call.later(async move {
            let (mut groups, loading) = listing?.await?;
            groups.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
            Ok(m::ListGroupsResponse { groups, loading })
        })
    }
}

/// The entries of a list, and the number of coordinators whose entries are missing.
type Listed<T> = Result<(Vec<T>, u32), ApiError>;

/// Asks every coordinator of groups on this broker for a list, at once.
pub(super) fn list<T: Send>(
    shared: &Arc<Shared>,
    request: &GroupRequest,
    take: fn(Outcome<Groups>) -> Result<Vec<T>, ApiError>,
) -> Result<impl Future<Output = Listed<T>> + Send + use<T>, ApiError> {
    let now = Now::of(shared);
    let shards = shared.coordinators.groups().all();
    let begun: Vec<_> = shards
        .iter()
        .map(|one| (one.index(), one.epoch()))
        .collect();
    let leaders = leaders(now.image(), m::CoordinatorKind::Group);
    let mut loading = not_begun(
        &leaders,
        shared.cluster.node_id,
        first_active(now.image()),
        &begun,
    );
    let (mut accepted, mut reply_bytes) = (Vec::new(), 0);
    let bytes_max = shared.resources.limits.memory.list_bytes_max();
    for shard in shards {
        match ask(shared, &shard, request.clone(), &now) {
            Err(error) if error.code == ErrorCode::CoordinatorLoading => loading += 1,
            submitted => {
                reply_bytes += submitted
                    .as_ref()
                    .map_or(0, |submitted| submitted.reply_bytes);
                accepted.push(submitted);
            }
        }
        if reply_bytes > bytes_max {
            let message = format!(
                "this broker's list of groups or queues would exceed {bytes_max} bytes: list the groups in some states only, \
                 or delete what is not used"
            );
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
    }
    let shared = Arc::clone(shared);
    let outcomes = outcomes(&shared, accepted, Duration::ZERO);
    Ok(async move {
        let outcomes = outcomes.await;
        if !shared.cluster.lease.is_valid() {
            return Err(not_coordinator());
        }
        let mut all = Vec::new();
        for outcome in outcomes {
            match take(outcome) {
                Ok(listed) => all.extend(listed),
                // Another broker is loading them, or they cannot be read now. The other groups are listed.
                Err(ApiError {
                    code: ErrorCode::NotCoordinator | ErrorCode::CoordinatorUnavailable,
                    ..
                }) => loading += 1,
                Err(error) => return Err(error),
            }
        }
        Ok((all, loading))
    })
}
