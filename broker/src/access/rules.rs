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
use highwater_replica::refusal::Refusal;
use serde_json::json;

use super::{CLUSTER, Guard, Guarded, Rights};

/// `Request, Request => |request, rights| check;`
macro_rules! whole {
    ($( $($name:ident),+ => |$request:pat_param, $rights:pat_param| $check:expr; )*) => {$($(
        impl Guarded for m::$name {
            fn guard(&mut self, rights: &Rights<'_>) -> Guard<Self::Response> {
                let ($request, $rights) = (&*self, rights);
                let checked: Result<(), Refusal> = $check;
                checked.map(|()| None)
            }
        }
    )+)*};
}

whole! {
    HelloRequest, AuthenticateRequest => |_, _| Ok(());
    // No rule is needed. Kafka demanded one on the cluster, and idempotent producers failed everywhere (KIP-679).
    InitProducerIdRequest => |_, rights| rights.check_logged_in();
    // Its routes check the subjects.
    CallRegistryRequest => |_, rights| rights.check_logged_in();

    RestoreBatchesRequest => |request, rights| {
        rights.check_topic(Write, request.topic_id).and_then(|()| rights.check_topic(Read, request.topic_id))
    };

    InitTransactionsRequest, EndTransactionRequest, AbortTransactionRequest
        => |request, rights| rights.check(Write, (TransactionalId, &request.transactional_id));

    DescribeUsersRequest, ListDeletedUsersRequest, DescribeTokensRequest, DescribeThrottlesRequest,
    DescribeQuorumRequest, DescribeAclsRequest, DescribeQuotasRequest => |_, rights| rights.check(Describe, CLUSTER);
    DescribeClusterRequest => |_, rights| match rights.is_link() {
        true => rights.check_node(None),
        false => rights.check(Describe, CLUSTER),
    };
    DescribeSettingsRequest => |_, rights| rights.check(DescribeConfigs, CLUSTER);
    SetLogLevelRequest => |request, rights| rights.check_change(&json!({ "log_level": request }));
    AlterThrottlesRequest => |request, rights| rights.check_settings_change(&Json(request));
    // Log lines name every topic, user and client, whatever the rules say. The audit log records who has read them.
    DumpDiagnosticsRequest => |request, rights| rights.check_change(&Json(request));
    BalanceRequest => |request, rights| match request.action {
        BalanceAction::Plan | BalanceAction::Status => rights.check(Describe, CLUSTER),
        BalanceAction::Run | BalanceAction::Cancel => rights.check_change(&Json(request)),
    };
    AlterVotersRequest, DrainNodeRequest, RemoveNodeRequest, MoveReplicasRequest, ElectLeadersRequest,
    RaiseMetadataVersionRequest, AbortHangingTransactionRequest, CreateAclsRequest, DeleteAclsRequest,
    AlterQuotasRequest, SetReplicasRequest, DropTierRequest, CheckTierRequest, RecoverTierRequest
        => |request, rights| rights.check_change(&Json(request));
    FlushTierRequest, SaveCatalogRequest => |request, rights| rights.check_change(&Json(request));
    RecoverTopicRequest => |request, rights| rights.check_change(&Json(&request.topic));
    DeleteUserRequest, EndCertificatesRequest, RevokeTokenRequest, ReloadCertificatesRequest
        => |request, rights| rights.check_change(&Json(request));
    CreateTokenRequest => |request, rights| {
        rights.check_change(&json!({ "name": request.name, "user": request.user, "expires": request.expires }))
    };

    JoinClusterRequest => |request, rights| rights.check_joining(request.node_id);
    DiscoverRequest, RegisterBrokerRequest, BrokerHeartbeatRequest, AlterPartitionRequest, AllocateProducerIdsRequest,
    RaftAppendRequest, RaftVoteRequest, RaftSnapshotRequest, RaftProbeRequest, ReplicaLogsRequest, WriteMarkersRequest,
    VerifyTransactionRequest, CreateInternalTopicRequest, ForwardRequest, MeasureStorageRequest, ReportDeathRequest,
    RaftResignRequest, WitnessRequest, CommitTierRequest, LoadQueueRequest, StoreQueueRequest, AppendDeadLettersRequest,
    AllocateSchemaIdsRequest, RemindQueueRequest, QueueHoldsRequest, ProbeLinkRequest
        => |_, rights| rights.check_node(None);
}

impl Guarded for m::DescribeLoadRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<Self::Response> {
        if rights.is_link() {
            return rights.check_node(None).map(|()| None);
        }
        rights.check(Describe, CLUSTER)?;
        Ok(Some(Box::new(|rights, response| {
            let topics = &mut response.topics;
            topics.retain(|topic| rights.may(Describe, (Topic, &topic.name)));
        })))
    }
}

impl Guarded for m::DescribeTierRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<Self::Response> {
        if rights.is_link() {
            return rights.check_node(None).map(|()| None);
        }
        rights.check(Describe, CLUSTER)?;
        Ok(Some(Box::new(|rights, response| {
            let replicas = &mut response.replicas;
            replicas.retain(|replica| rights.may_see(replica.topic_id));
        })))
    }
}

impl Guarded for m::AlterUserRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<Self::Response> {
        let set: Vec<_> = self.set.iter().map(|keys| keys.hash).collect();
        let detail = json!({ "name": self.name, "administrator": self.administrator, "set": set, "remove": self.remove });
        let sets_password = !self.set.is_empty()
            && self.administrator.is_none()
            && self.presence != UserPresence::Absent;
        if sets_password && rights.has_password_of(&self.name) {
            // Otherwise the request could bring back a user that is being deleted.
            self.presence = UserPresence::Present;
            return rights.check_own_password(&detail).map(|()| None);
        }
        rights.check_change(&detail).map(|()| None)
    }
}

/// A request without secrets, as the audit log shows it.
pub(crate) struct Json<'a, T>(pub(crate) &'a T);

impl<T: serde::Serialize> fmt::Display for Json<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self.0).unwrap_or_default())
    }
}
