//! Passes the messages of the metadata quorum to it.

use std::sync::Arc;

use highwater_protocol::messages::{
    RaftAppendRequest, RaftProbeRequest, RaftResignRequest, RaftSnapshotRequest, RaftVoteRequest,
};

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;

impl Handle for RaftAppendRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let quorum = Arc::clone(&call.shared.cluster.quorum);
        let connection = Some(call.peer.connection);
        call.later(async move { quorum.on_append_over(connection, self).await })
    }
}

impl Handle for RaftVoteRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let quorum = Arc::clone(&call.shared.cluster.quorum);
        call.later(async move { quorum.on_vote(self).await })
    }
}

impl Handle for RaftSnapshotRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let quorum = Arc::clone(&call.shared.cluster.quorum);
        let connection = Some(call.peer.connection);
        call.later(async move { quorum.on_snapshot_over(connection, self).await })
    }
}

impl Handle for RaftProbeRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let quorum = Arc::clone(&call.shared.cluster.quorum);
        call.later(async move { quorum.on_probe(&self) })
    }
}

impl Handle for RaftResignRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let quorum = Arc::clone(&call.shared.cluster.quorum);
        call.later(async move { quorum.on_resign(&self) })
    }
}
