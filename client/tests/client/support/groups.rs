//! The coordinator of groups in the fake cluster. It follows the real rules, and fails on demand.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_client::{ErrorCode, LeaderEpoch, NodeId};
use highwater_conformance::responses;
use highwater_coordinator::groups::{GroupReply, GroupRequest};
use highwater_coordinator::transactions::Identity;
use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::messages as m;

use super::answers::{Reply, body};
use super::server::Shared;
use super::transactions;

/// A request to a coordinator, as the script of a test sees it.
#[derive(Debug, Clone, Copy)]
pub struct GroupCall {
    /// Number of the call, counted from 0 over all of these requests.
    pub number: usize,
    pub api: Api,
}

/// The action of the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoordinatorAction {
    /// Carries the request out and responds.
    Respond,
    /// Responds with an error and does nothing.
    Refuse(ErrorCode),
    /// Neither carries the request out nor responds.
    Lose,
    /// Carries the request out and never responds.
    RespondToNobody,
    /// Carries the request out, and closes the connection without a response.
    HangUp,
}

pub(super) type GroupScript = Box<dyn FnMut(GroupCall) -> CoordinatorAction + Send>;

/// Time between two looks of a held request at its response.
const LOOK_EVERY: Duration = Duration::from_millis(3);

pub(super) fn find_coordinator(
    shared: &Shared,
    request: m::FindCoordinatorRequest,
) -> m::FindCoordinatorResponse {
    let node = shared.world.coordinator.load(Ordering::SeqCst);
    let epoch = shared.world.shard.lock().epoch();
    let broker = responses::endpoint(NodeId::new(node), shared.world.addresses.lock()[&node]);
    responses::coordinators(request, Some(&broker), LeaderEpoch::new(epoch))
}

/// Handles a request to the coordinator. `None` closes the connection.
pub(super) fn handle(shared: &Arc<Shared>, api: Api, frame: Decoder, reply: &Reply) -> Option<()> {
    let world = &shared.world;
    let refuse = |code: ErrorCode| {
        let message = format!("refused with {code} by the script");
        reply.refuse(code, &message);
        Some(())
    };
    if world.coordinator.load(Ordering::SeqCst) != shared.node {
        return refuse(ErrorCode::NotCoordinator);
    }
    let number = world.group_calls.fetch_add(1, Ordering::SeqCst);
    let verdict = match &mut *world.group_script.lock() {
        Some(script) => script(GroupCall { number, api }),
        None => CoordinatorAction::Respond,
    };
    match verdict {
        CoordinatorAction::Refuse(code) => return refuse(code),
        CoordinatorAction::Lose => return Some(()),
        CoordinatorAction::Respond
        | CoordinatorAction::RespondToNobody
        | CoordinatorAction::HangUp => {}
    }
    if matches!(api, Api::InitTransactions | Api::EndTransaction) {
        let is_answered = verdict == CoordinatorAction::Respond;
        transactions::handle(shared, api, frame, reply, is_answered);
        return (verdict != CoordinatorAction::HangUp).then_some(());
    }
    let request = match api {
        Api::GroupHeartbeat => GroupRequest::Heartbeat {
            request: body(frame, reply),
            client_name: "test".to_owned(),
            client_host: "localhost".to_owned(),
        },
        Api::OffsetCommit => {
            let commit: m::OffsetCommitRequest = body(frame, reply);
            if let Some(transaction) = &commit.transaction {
                let identity = Identity {
                    producer_id: transaction.producer_id,
                    epoch: transaction.producer_epoch,
                };
                let id = &transaction.transactional_id;
                if let Err(code) = transactions::add(world, id, identity, transactions::OFFSETS) {
                    return refuse(code);
                }
            }
            GroupRequest::Commit(commit)
        }
        Api::OffsetFetch => {
            let mut request: m::OffsetFetchRequest = body(frame, reply);
            GroupRequest::Fetch {
                group: request.groups.pop().unwrap(),
                stable_only: request.stable_only,
            }
        }
        Api::DescribeGroups => {
            let mut request: m::DescribeGroupsRequest = body(frame, reply);
            GroupRequest::Describe(request.groups.pop().unwrap())
        }
        other => panic!("the fake coordinator does not do {other:?}"),
    };
    let (epoch, ticket) = {
        let mut shard = world.shard.lock();
        // The sessions of members that nobody hears of end, too.
        shard.tick(world.now_ms());
        (shard.epoch(), shard.ask(request, world.now_ms()))
    };
    if verdict == CoordinatorAction::HangUp {
        return None;
    }
    let (shared, reply) = (Arc::clone(shared), reply.clone());
    tokio::spawn(async move {
        let world = &shared.world;
        let response = loop {
            {
                let mut shard = world.shard.lock();
                if shard.epoch() != epoch {
                    return reply.refuse(ErrorCode::NotCoordinator, "it has moved");
                }
                if let Some(response) = shard.respond(ticket) {
                    break response;
                }
                shard.tick(world.now_ms());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        };
        if verdict == CoordinatorAction::RespondToNobody {
            return;
        }
        match response {
            GroupReply::Heartbeat(response) => reply.send(&response),
            GroupReply::Commit(response) => reply.send(&response),
            GroupReply::Fetch(group) => {
                let groups = vec![group];
                reply.send(&m::OffsetFetchResponse { groups });
            }
            GroupReply::Describe(group) => {
                let groups = vec![group];
                reply.send(&m::DescribeGroupsResponse { groups });
            }
            GroupReply::Refused(error) => reply.refuse(error.code, &error.message),
            other => panic!("{other:?}"),
        }
    });
    Some(())
}
