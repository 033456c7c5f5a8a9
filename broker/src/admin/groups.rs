//! Consumer groups over HTTP. The names are those of `highwater group … -o json`.

use std::sync::Arc;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, NodeId, Offset, PartitionId, TopicName};
use highwater_protocol::messages::ResourceKind::{Group, Topic};
use highwater_protocol::messages::{AclOperation, GroupEngine, GroupState};
use serde::{Deserialize, Serialize};

use super::routes::{App, JsonBody, shown};
use super::{AdminError, Visit};

/// The groups of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct GroupsView {
    /// The groups, by name.
    pub(crate) groups: Vec<GroupSummary>,
    /// Coordinators that read their log: their groups are missing.
    pub(crate) loading: u32,
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct GroupSummary {
    /// The name of the group.
    pub(crate) name: String,
    /// Its state.
    pub(crate) state: GroupState,
    /// Number of members.
    pub(crate) members: u32,
    /// The protocol of its members.
    pub(crate) protocol: GroupEngine,
}

/// A group with its members and offsets.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct GroupView {
    /// The name of the group.
    pub(crate) name: String,
    /// Its state.
    pub(crate) state: GroupState,
    /// The protocol of its members.
    pub(crate) protocol: GroupEngine,
    /// The broker that coordinates it.
    pub(crate) coordinator: Option<NodeId>,
    /// Grows with every change of members, subscriptions or partitions.
    pub(crate) epoch: GroupEpoch,
    /// The assignor, or the protocol that classic members have chosen.
    pub(crate) assignor: String,
    /// A note of the coordinator.
    pub(crate) note: Option<String>,
    /// Sum of the lag of all partitions.
    pub(crate) lag_records: u64,
    /// The longest time that a record has been waiting.
    pub(crate) lag_seconds: f64,
    /// The members.
    pub(crate) members: Vec<MemberView>,
    /// The partitions in which the group has committed an offset, or that its members own.
    pub(crate) partitions: Vec<GroupPartitionView>,
}

/// A member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct MemberView {
    /// Its id.
    pub(crate) id: String,
    /// Name of a static member.
    pub(crate) instance: Option<String>,
    /// Name of the client.
    pub(crate) client_name: String,
    /// Address of the client.
    pub(crate) client_host: String,
    /// Its rack.
    pub(crate) rack: Option<String>,
    /// The epoch of its assignment.
    pub(crate) epoch: GroupEpoch,
    /// The topics that it subscribes to.
    pub(crate) topics: Vec<TopicName>,
    /// The pattern of topics that it subscribes to.
    pub(crate) pattern: Option<String>,
    /// The partitions that it owns, as `topic/number`.
    pub(crate) partitions: Vec<String>,
    /// The partitions that it shall own.
    pub(crate) target: Vec<String>,
}

/// The position of a group in a partition.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct GroupPartitionView {
    /// The topic.
    pub(crate) topic: TopicName,
    /// The partition.
    pub(crate) partition: PartitionId,
    /// The first offset that the group has not handled.
    pub(crate) committed_offset: Option<Offset>,
    /// Time of the commit, in ms since 1970.
    pub(crate) committed_at: Option<i64>,
    /// The text that was committed with the offset.
    pub(crate) metadata: Option<String>,
    /// The first offset of the partition.
    pub(crate) start_offset: Option<Offset>,
    /// The end of the partition.
    pub(crate) end_offset: Option<Offset>,
    /// Offsets that the group has not handled.
    pub(crate) lag_records: Option<u64>,
    /// For how long the next record has been waiting.
    pub(crate) lag_seconds: Option<f64>,
    /// The member that owns the partition.
    pub(crate) member: Option<String>,
}

/// The body of `POST /v1/groups/{name}/reset`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GroupReset {
    /// The topics.
    pub(crate) topics: Vec<String>,
    /// Only these partitions of each topic; all if there is none.
    #[serde(default)]
    pub(crate) partitions: Vec<u32>,
    /// The next record that the group handles.
    pub(crate) to: ResetTo,
    /// Only returns what would happen.
    #[serde(default)]
    pub(crate) dry_run: bool,
}

/// A position in every partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ResetTo {
    /// The first record.
    Start,
    /// Only later records.
    End,
    /// This offset.
    Offset(u64),
    /// The first record at or after this time, in ms since 1970.
    Time(i64),
}

/// The result of a reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ResetView {
    /// All partitions, or with an error none of them.
    pub(crate) offsets: Vec<ResetOffset>,
}

/// The new offset of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ResetOffset {
    /// The topic.
    pub(crate) topic: TopicName,
    /// The partition.
    pub(crate) partition: PartitionId,
    /// The offset before.
    pub(crate) committed_offset_before: Option<Offset>,
    /// The new offset.
    pub(crate) committed_offset: Offset,
    /// Records that the group handles again.
    pub(crate) records_again: u64,
    /// Records that the group skips.
    pub(crate) records_skipped: u64,
    /// Whether the offset was set.
    pub(crate) set: bool,
}

impl GroupView {
    /// Every topic that it names, some of them several times.
    fn topics(&self) -> impl Iterator<Item = &str> {
        let of_members = self.members.iter().flat_map(|member| {
            let partitions = member.partitions.iter().chain(&member.target);
            let assigned = partitions.filter_map(|partition| partition.split('/').next());
            member.topics.iter().map(TopicName::as_str).chain(assigned)
        });
        let with_offsets = self.partitions.iter().map(|one| one.topic.as_str());
        with_offsets.chain(of_members)
    }
}

/// The group in the path. Its name may have any characters, escaped as in all paths.
type GroupPath = Result<Path<String>, PathRejection>;

fn name(path: GroupPath) -> Result<String, AdminError> {
    let invalid = |error: PathRejection| {
        AdminError::of_broker(ErrorCode::InvalidGroupId, shown(&error.body_text()))
    };
    path.map(|Path(name)| name).map_err(invalid)
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    Extension(visit): Extension<Visit>,
) -> Result<Response, AdminError> {
    app.check_serving()?;
    let mut list = app.backend.groups().await?;
    list.groups
        .retain(|group| visit.may_see((Group, &group.name)));
    Ok(Json(list).into_response())
}

pub(super) async fn one(
    State(app): State<Arc<App>>,
    Extension(visit): Extension<Visit>,
    path: GroupPath,
) -> Result<Response, AdminError> {
    app.check_serving()?;
    let group = app.backend.group(name(path)?).await?;
    if !group.topics().all(|topic| visit.may_see((Topic, topic))) {
        // Without the name, which is what the caller may not know.
        let message = "the group reads a topic that the caller may not describe";
        return Err(AdminError::of_broker(ErrorCode::NotAuthorized, message));
    }
    Ok(Json(group).into_response())
}

pub(super) async fn reset(
    State(app): State<Arc<App>>,
    Extension(visit): Extension<Visit>,
    path: GroupPath,
    reset: Result<JsonBody<GroupReset>, AdminError>,
) -> Result<Response, AdminError> {
    app.check_serving()?;
    let (name, JsonBody(reset)) = (name(path)?, reset?);
    for topic in &reset.topics {
        visit.check(AclOperation::Read, (Topic, topic))?;
    }
    Ok(Json(app.backend.reset_group(visit.origin(), name, reset).await?).into_response())
}

pub(super) async fn delete(
    State(app): State<Arc<App>>,
    Extension(visit): Extension<Visit>,
    path: GroupPath,
) -> Result<Response, AdminError> {
    app.check_serving()?;
    app.backend
        .delete_group(visit.origin(), name(path)?)
        .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
