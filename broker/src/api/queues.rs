//! The requests about queues.
//!
//! - here: those that coordinators answer
//! - `work` Lease and Settle, which leaders answer
//! - `pending_rpcs` the task that loads and stores a queue for a leader, and appends its dead letters
//! - `peek` lists jobs without leasing them
//! - `reminders` tell leaders of a change before it is confirmed

use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::groups::{GroupReply, GroupRequest, Groups};
use highwater_coordinator::queues::{QueueReply, QueueRequest};
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::shard::host::{Outcome, not_coordinator};
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;

use super::Response;
use super::coordinated::{self, CoordinatorRequest, only};
use super::groups::list;
use super::{Call, Handle, Peer};
use crate::service::coordinators::{outcomes, unexpected};
use crate::service::decisions::{Now, ask};
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::coordinators::Coordinators;

mod peek;
mod pending_rpcs;
pub(crate) mod reminders;
#[cfg(test)]
mod tests;
pub(crate) mod work;

pub(crate) use pending_rpcs::ask_broker;

/// The reply of the expected kind, or the error.
macro_rules! reply {
    ($outcome:expr, $kind:ident) => {
        about_queues($outcome).and_then(|reply| match reply {
            QueueReply::$kind(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        })
    };
}

fn about_queues(outcome: Outcome<Groups>) -> Result<QueueReply, ApiError> {
    match outcome? {
        GroupReply::Queue(reply) => Ok(*reply),
        GroupReply::Refused(error) => Err(error.into()),
        other => Err(unexpected(&other)),
    }
}

fn part(request: QueueRequest) -> (String, GroupRequest) {
    (
        request.queue().unwrap_or_default().to_owned(),
        GroupRequest::Queue(Box::new(request)),
    )
}

/// Whether this broker coordinates a queue with this name.
pub(super) fn is_queue(cluster: &Cluster, coordinators: &Coordinators, name: &str) -> bool {
    let image = cluster.metadata.image();
    let shard = coordinators.groups().of_id(name, &image);
    shard.is_ok_and(|shard| shard.look(|groups| groups.queues().exists(name)) == Some(true))
}

/// `Request => Kind, what it needs of the peer;`
macro_rules! in_one_part {
    ($( $request:ident => $kind:ident $(, $of_peer:ident)*; )*) => {$(
        impl CoordinatorRequest for m::$request {
            type Machine = Groups;

            fn shards(coordinators: &Coordinators) -> &Shards<Groups> {
                coordinators.groups()
            }

            fn parts(self, _peer: &Peer) -> Vec<(String, GroupRequest)> {
                vec![part(QueueRequest::$kind(self $(, _peer.$of_peer())*))]
            }

            fn respond(_: &Shared, outcomes: Vec<(String, Outcome<Groups>)>) -> Result<Self::Response, ApiError> {
                reply!(only(outcomes), $kind)
            }
        }
    )*};
}

in_one_part! {
    DescribeQueueRequest => Describe;
    QueueHeartbeatRequest => Heartbeat, client_name, client_host;
    LoadQueueRequest => Load;
}

impl CoordinatorRequest for m::AlterQueueRequest {
    type Machine = Groups;

    fn shards(coordinators: &Coordinators) -> &Shards<Groups> {
        coordinators.groups()
    }

    fn parts(self, _: &Peer) -> Vec<(String, GroupRequest)> {
        vec![part(QueueRequest::Alter(self))]
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Groups>)>,
    ) -> Result<m::AlterQueueResponse, ApiError> {
        reply!(only(outcomes), Alter)
    }

    fn coordinate(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        let changed = reminders::are_needed_for(&self).then(|| self.queue.clone());
        let altering = coordinated::carry_out(&shared, call.peer, self);
        call.later(async move {
            let response = altering?.await?;
            // No leader can have loaded a name that only has settings.
            if response.definition.kind != m::QueueKind::Reserved {
                reminders::remind_all(&shared.cluster, &shared.coordinators, changed.as_slice())
                    .await;
            }
            Ok(response)
        })
    }
}

impl CoordinatorRequest for m::StoreQueueRequest {
    type Machine = Groups;

    fn shards(coordinators: &Coordinators) -> &Shards<Groups> {
        coordinators.groups()
    }

    fn parts(self, _: &Peer) -> Vec<(String, GroupRequest)> {
        let m::StoreQueueRequest {
            queue, partitions, ..
        } = self;
        partitions
            .into_iter()
            .map(|write| part(QueueRequest::Store(queue.clone(), write)))
            .collect()
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Groups>)>,
    ) -> Result<m::StoreQueueResponse, ApiError> {
        let mut response = m::StoreQueueResponse {
            definition: None,
            partitions: Vec::new(),
            reserved: Reserved,
        };
        for (_, outcome) in outcomes {
            let (error, message, room) = match reply!(outcome, Store) {
                Ok((definition, room)) => {
                    response.definition = Some(definition);
                    (ErrorCode::None, None, room)
                }
                Err(rejection) => (rejection.code, Some(rejection.message), 0),
            };
            response.partitions.push(m::QueueWriteResult {
                error,
                message,
                room,
            });
        }
        Ok(response)
    }
}

impl Handle for m::ListQueuesRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (_, request) = part(QueueRequest::List(self));
        let listing = list(call.shared, &request, |outcome| reply!(outcome, List));
        call.later(async move {
            let (mut queues, loading) = listing?.await?;
            queues.sort_unstable_by(|a, b| a.queue.cmp(&b.queue));
            Ok(m::ListQueuesResponse { queues, loading })
        })
    }
}

impl Handle for m::QueueHoldsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (_, request) = part(QueueRequest::Holds);
        let shard = call.shared.coordinators.groups().get(self.shard);
        let accepted =
            shard.and_then(|shard| ask(call.shared, &shard, request, &Now::of(call.shared)));
        let outcomes = outcomes(call.shared, vec![accepted], Duration::ZERO);
        call.later(async move {
            let outcome = outcomes
                .await
                .pop()
                .unwrap_or_else(|| Err(not_coordinator()));
            let holds = reply!(outcome, Holds)?;
            Ok(m::QueueHoldsResponse { holds })
        })
    }
}
