//! The rule of every API of Highwater's own protocol. `docs/reference/PERMISSIONS.md` has them as a table.
//!
//! Here are the requests that are allowed or refused as a whole. Those with a result for each part are in `topics`,
//! `coordinators` and `queues`.

mod coordinators;
mod queues;
mod topics;

use std::fmt;

use highwater_protocol::messages::AclOperation::{Describe, DescribeConfigs, Read, Write};
use highwater_protocol::messages::ResourceKind::{Topic, TransactionalId};
use highwater_protocol::messages::{self as m, BalanceAction, UserPresence};
use highwater_replica::api_error::ApiError;
use serde_json::json;

use super::{CLUSTER, Guard, Guarded, Permissions};

/// `Request, Request => |request, permissions| check;`
macro_rules! whole {
    ($( $($name:ident),+ => |$request:pat_param, $permissions:pat_param| $check:expr; )*) => {$($(
        impl Guarded for m::$name {
            fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<Self::Response> {
                let ($request, $permissions) = (&*self, permissions);
                let checked: Result<(), ApiError> = $check;
                checked.map(|()| None)
            }
        }
    )+)*};
}

whole! {
    HelloRequest, AuthenticateRequest => |_, _| Ok(());
    // No rule is needed. Kafka demanded one on the cluster, and idempotent producers failed everywhere (KIP-679).
    InitProducerIdRequest => |_, permissions| permissions.check_logged_in();
    // Its routes check the subjects.
    CallRegistryRequest => |_, permissions| permissions.check_logged_in();

    RestoreBatchesRequest => |request, permissions| {
        permissions.check_topic(Write, request.topic_id).and_then(|()| permissions.check_topic(Read, request.topic_id))
    };

    InitTransactionsRequest, EndTransactionRequest, AbortTransactionRequest
        => |request, permissions| permissions.check(Write, (TransactionalId, &request.transactional_id));

    DescribeUsersRequest, ListDeletedUsersRequest, DescribeTokensRequest, DescribeThrottlesRequest,
    DescribeQuorumRequest, DescribeAclsRequest, DescribeQuotasRequest => |_, permissions| permissions.check(Describe, CLUSTER);
    DescribeClusterRequest => |_, permissions| match permissions.is_link() {
        true => permissions.check_node(None),
        false => permissions.check(Describe, CLUSTER),
    };
    DescribeSettingsRequest => |_, permissions| permissions.check(DescribeConfigs, CLUSTER);
    SetLogLevelRequest => |request, permissions| permissions.check_change(&json!({ "log_level": request }));
    AlterThrottlesRequest => |request, permissions| permissions.check_settings_change(&Json(request));
    // Log lines name every topic, user and client, whatever the rules say. The audit log records who has read them.
    DumpDiagnosticsRequest => |request, permissions| permissions.check_change(&Json(request));
    BalanceRequest => |request, permissions| match request.action {
        BalanceAction::Plan | BalanceAction::Status => permissions.check(Describe, CLUSTER),
        BalanceAction::Run | BalanceAction::Cancel => permissions.check_change(&Json(request)),
    };
    AlterVotersRequest, DrainNodeRequest, RemoveNodeRequest, MoveReplicasRequest, ElectLeadersRequest,
    RaiseMetadataVersionRequest, AbortHangingTransactionRequest, CreateAclsRequest, DeleteAclsRequest,
    AlterQuotasRequest, SetReplicasRequest, DropTierRequest, CheckTierRequest, RecoverTierRequest
        => |request, permissions| permissions.check_change(&Json(request));
    FlushTierRequest, SaveCatalogRequest => |request, permissions| permissions.check_change(&Json(request));
    RecoverTopicRequest => |request, permissions| permissions.check_change(&Json(&request.topic));
    DeleteUserRequest, EndCertificatesRequest, RevokeTokenRequest, ReloadCertificatesRequest
        => |request, permissions| permissions.check_change(&Json(request));
    CreateTokenRequest => |request, permissions| {
        permissions.check_change(&json!({ "name": request.name, "user": request.user, "expires": request.expires }))
    };

    JoinClusterRequest => |request, permissions| permissions.check_joining(request.node_id);
    DiscoverRequest, RegisterBrokerRequest, BrokerHeartbeatRequest, AlterPartitionRequest, AllocateProducerIdsRequest,
    RaftAppendRequest, RaftVoteRequest, RaftSnapshotRequest, RaftProbeRequest, ReplicaLogsRequest, WriteMarkersRequest,
    VerifyTransactionRequest, CreateInternalTopicRequest, ForwardRequest, MeasureStorageRequest, ReportDeathRequest,
    RaftResignRequest, WitnessRequest, CommitTierRequest, LoadQueueRequest, StoreQueueRequest, AppendDeadLettersRequest,
    AllocateSchemaIdsRequest, RemindQueueRequest, QueueHoldsRequest, ProbeLinkRequest
        => |_, permissions| permissions.check_node(None);
}

impl Guarded for m::DescribeLoadRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<Self::Response> {
        if permissions.is_link() {
            return permissions.check_node(None).map(|()| None);
        }
        permissions.check(Describe, CLUSTER)?;
        Ok(Some(Box::new(|permissions, response| {
            let topics = &mut response.topics;
            topics.retain(|topic| permissions.may(Describe, (Topic, &topic.name)));
        })))
    }
}

impl Guarded for m::DescribeTierRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<Self::Response> {
        if permissions.is_link() {
            return permissions.check_node(None).map(|()| None);
        }
        permissions.check(Describe, CLUSTER)?;
        Ok(Some(Box::new(|permissions, response| {
            let replicas = &mut response.replicas;
            replicas.retain(|replica| permissions.may_see(replica.topic_id));
        })))
    }
}

impl Guarded for m::AlterUserRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<Self::Response> {
        let set: Vec<_> = self.set.iter().map(|keys| keys.hash).collect();
        let detail = json!({ "name": self.name, "administrator": self.administrator, "set": set, "remove": self.remove });
        let sets_password = !self.set.is_empty()
            && self.administrator.is_none()
            && self.presence != UserPresence::Absent;
        if sets_password && permissions.has_password_of(&self.name) {
            // Otherwise the request could bring back a user that is being deleted.
            self.presence = UserPresence::Present;
            return permissions.check_own_password(&detail).map(|()| None);
        }
        permissions.check_change(&detail).map(|()| None)
    }
}

/// A request without secrets, as the audit log shows it.
pub(crate) struct Json<'a, T>(pub(crate) &'a T);

impl<T: serde::Serialize> fmt::Display for Json<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self.0).unwrap_or_default())
    }
}
