//! Groups: finding the coordinator, the classic protocol (JoinGroup, SyncGroup), and administration.
//!
//! Highwater's own clients use consumer groups alone. The coordinator has an engine for each of the two protocols
//! (`broker/coordinator/src/groups.rs`), and the same offsets for both.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use highwater_coordinator::groups::classic::consumer_protocol::{
    PROTOCOL_TYPE, encode_assignment, encode_subscription, topic_names,
};
use highwater_coordinator::groups::classic::{
    ClassicJoin, ClassicJoined, ClassicLeave, ClassicSender, ClassicState, ClassicSync,
};
use highwater_coordinator::groups::limits::{TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use highwater_coordinator::groups::{GroupReply, GroupRequest};
use highwater_kafka::error::codes::{
    COORDINATOR_NOT_AVAILABLE, MEMBER_ID_REQUIRED, NONE, TOPIC_AUTHORIZATION_FAILED,
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
};
use highwater_kafka::messages::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use highwater_kafka::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use highwater_kafka::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use highwater_kafka::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use highwater_kafka::messages::join_group::{
    JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember,
};
use highwater_kafka::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse,
};
use highwater_kafka::messages::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use highwater_kafka::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::ClassicProtocol;
use highwater_protocol::ids::{GroupEpoch, NodeId};
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;
use uuid::Uuid;

use super::acls::authorized_operations;
use super::cluster::{endpoints, node_number};
use super::{Deferred, Handlers, epoch_number, known};
use crate::api::coordinated::PARTS_MAX;
use crate::service::coordinators::ask_one;
use crate::shared::coordinators::Coordinators;

/// Time for a response on its way, besides the time for which it is held.
const MARGIN: Duration = Duration::from_secs(5);

impl Handlers {
    /// Lets the coordinator of a group decide.
    pub(super) async fn ask_group(
        &self,
        group_id: &str,
        request: GroupRequest,
        held_max: Duration,
    ) -> Result<GroupReply, ApiError> {
        let groups = Coordinators::groups;
        match ask_one(&self.shared, groups, group_id, request, held_max).await? {
            GroupReply::Refused(error) => {
                let (code, message) = (error.code, error.message);
                let error = ApiError { code, message };
                self.shared.metrics.coordinator_refused("groups", &error);
                Err(error)
            }
            reply => Ok(reply),
        }
    }

    /// The client's address, as groups show it.
    pub(super) fn client_host(&self) -> String {
        let host = self.peer.remote.map(|address| address.ip().to_canonical());
        host.map_or_else(String::new, |host| format!("/{host}"))
    }

    pub(super) fn client_name(&self) -> String {
        let client = self.peer.client.as_ref();
        client.map_or_else(String::new, |client| client.name.clone())
    }
}

/// The error for a reply of the wrong kind, which would be a bug.
pub(super) const WRONG_REPLY: ErrorCode = ErrorCode::Internal;

impl Deferred for FindCoordinatorRequest {
    async fn respond(self, handlers: &Handlers) -> FindCoordinatorResponse {
        let is_single = handlers.to.version < 4;
        let keys = match is_single {
            true => vec![self.key],
            false => self.coordinator_keys,
        };
        let kind = match self.key_type {
            0 => Some(m::CoordinatorKind::Group),
            1 => Some(m::CoordinatorKind::Transaction),
            _ => None,
        };
        let found = match kind {
            Some(kind) => find_all(handlers, kind, &keys).await,
            None => Err(ApiError::new(
                ErrorCode::InvalidRequest,
                "only groups and transactional ids have coordinators",
            )),
        };
        let brokers = endpoints(&handlers.shared, &handlers.client_listener).into_iter();
        let brokers: HashMap<i32, _> = brokers.map(|broker| (broker.node_id, broker)).collect();
        let coordinator = |key: String, node: Result<NodeId, (i16, Option<String>)>| {
            let node = node.and_then(|node| {
                let unreachable = "the coordinator has no listener of this name".to_owned();
                brokers
                    .get(&node_number(node))
                    .ok_or((COORDINATOR_NOT_AVAILABLE, Some(unreachable)))
            });
            match node {
                Ok(broker) => Coordinator {
                    key,
                    node_id: broker.node_id,
                    host: broker.host.clone(),
                    port: broker.port,
                    error_code: NONE,
                    error_message: None,
                },
                Err((error_code, error_message)) => Coordinator {
                    key,
                    node_id: -1,
                    host: String::new(),
                    port: -1,
                    error_code,
                    error_message,
                },
            }
        };
        let code = |error| match (error, kind) {
            (ErrorCode::NotAuthorized, Some(m::CoordinatorKind::Transaction)) => {
                TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            }
            _ => handlers.to.code::<Self>(error),
        };
        let mut coordinators: Vec<_> = match found {
            Ok(found) => {
                let found = found.into_iter().map(|found| {
                    let error = (code(found.error), found.message);
                    let node = found.broker.map(|broker| broker.node_id);
                    coordinator(found.id, node.ok_or(error))
                });
                found.collect()
            }
            Err(error) => {
                // A message for each key would make the response fifty times as large as the request.
                let mut message = Some(error.message);
                let keys = keys.into_iter();
                keys.map(|key| coordinator(key, Err((code(error.code), message.take()))))
                    .collect()
            }
        };
        if !is_single {
            return FindCoordinatorResponse {
                coordinators,
                ..FindCoordinatorResponse::default()
            };
        }
        let only = coordinators.pop().unwrap_or_default();
        FindCoordinatorResponse {
            error_code: only.error_code,
            error_message: only.error_message,
            node_id: only.node_id,
            host: only.host,
            port: only.port,
            ..FindCoordinatorResponse::default()
        }
    }
}

/// The coordinators of any number of ids: admin clients ask for those of all groups at once.
async fn find_all(
    handlers: &Handlers,
    kind: m::CoordinatorKind,
    ids: &[String],
) -> Result<Vec<m::Coordinator>, ApiError> {
    let mut all = Vec::with_capacity(ids.len());
    for ids in ids.chunks(PARTS_MAX) {
        let ids = ids.to_vec();
        let mut found = handlers
            .ask(m::FindCoordinatorRequest { kind, ids })
            .await?;
        // Messages in every part would make the response much larger than the request.
        if !all.is_empty() {
            for coordinator in &mut found.coordinators {
                coordinator.message = None;
            }
        }
        all.append(&mut found.coordinators);
    }
    Ok(all)
}

/// Each id once, in the order of the request.
pub(super) fn distinct(mut ids: Vec<String>) -> Vec<String> {
    let mut named = HashSet::new();
    ids.retain(|id| named.insert(id.clone()));
    ids
}

/// Kafka has no limit for the time of a rebalance, and applications set very long ones.
pub(super) fn rebalance_timeout(timeout_ms: u32) -> u32 {
    timeout_ms.clamp(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX)
}

/// The part of a member's instance id, or else of its client's name, with which its member id begins, in bytes.
const NAME_IN_ID_BYTES_MAX: usize = 200;

impl Deferred for JoinGroupRequest {
    async fn respond(self, handlers: &Handlers) -> JoinGroupResponse {
        let member_id = self.member_id.clone();
        let joined = join(handlers, self).await;
        joined.unwrap_or_else(|error| JoinGroupResponse {
            error_code: handlers.to.code::<Self>(error.code),
            member_id,
            ..JoinGroupResponse::default()
        })
    }
}

/// A topic in a consumer's subscription that the client may not describe.
fn hidden_topic(handlers: &Handlers, join: &ClassicJoin) -> Option<String> {
    let permissions = handlers.permissions();
    let protocols = join.protocols.iter();
    let protocols = protocols.filter(|_| join.protocol_type == PROTOCOL_TYPE);
    let mut names = protocols.flat_map(|protocol| topic_names(&protocol.metadata));
    let may_describe =
        |name: &str| permissions.may(m::AclOperation::Describe, (m::ResourceKind::Topic, name));
    names.find(|name| !may_describe(name)).map(str::to_owned)
}

async fn join(
    handlers: &Handlers,
    request: JoinGroupRequest,
) -> Result<JoinGroupResponse, ApiError> {
    let version = handlers.to.version;
    let session_timeout_ms = known(request.session_timeout_ms).unwrap_or(0);
    // Version 0 has no time for rebalances.
    let rebalance_timeout_ms = known(request.rebalance_timeout_ms).unwrap_or(session_timeout_ms);
    let rebalance_timeout_ms = rebalance_timeout(rebalance_timeout_ms);
    let client_name = handlers.client_name();
    let name = request.group_instance_id.as_ref().unwrap_or(&client_name);
    let short_name = &name[..name.floor_char_boundary(NAME_IN_ID_BYTES_MAX)];
    let fresh_member_id = format!("{short_name}-{}", Uuid::new_v4());
    let protocols = request.protocols.into_iter();
    let protocols = protocols.map(|protocol| ClassicProtocol {
        name: protocol.name,
        // The group keeps it, and must not keep the whole frame with it.
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    let join = ClassicJoin {
        group_id: request.group_id.clone(),
        member_id: request.member_id,
        fresh_member_id,
        instance_id: request.group_instance_id,
        session_timeout_ms,
        rebalance_timeout_ms,
        protocol_type: request.protocol_type,
        protocols: protocols.collect(),
        client_name,
        client_host: handlers.client_host(),
        joins_twice: version >= 4,
        may_skip_assignment: version >= 9,
    };
    let held_max = Duration::from_millis(rebalance_timeout_ms.into()) + MARGIN;
    let (hidden, member_id) = (hidden_topic(handlers, &join), join.member_id.clone());
    let join = match hidden {
        Some(_) => GroupRequest::JoinClassicOnly(join),
        None => GroupRequest::JoinClassic(join),
    };
    let reply = handlers.ask_group(&request.group_id, join, held_max).await;
    if let (Err(error), Some(name)) = (&reply, &hidden)
        && error.code == ErrorCode::NotAuthorized
    {
        // Counts and logs the denial.
        let topic = (m::ResourceKind::Topic, name.as_str());
        let _ = handlers
            .permissions()
            .check(m::AclOperation::Describe, topic);
        return Ok(JoinGroupResponse {
            error_code: TOPIC_AUTHORIZATION_FAILED,
            member_id,
            ..JoinGroupResponse::default()
        });
    }
    match reply? {
        GroupReply::JoinClassic(joined) => Ok(joined_response(joined)),
        GroupReply::MemberIdRequired(member_id) => Ok(JoinGroupResponse {
            error_code: MEMBER_ID_REQUIRED,
            member_id,
            ..JoinGroupResponse::default()
        }),
        _ => Err(wrong_reply()),
    }
}

fn joined_response(joined: ClassicJoined) -> JoinGroupResponse {
    let members = joined.members.into_iter();
    let members = members.map(|member| JoinGroupResponseMember {
        member_id: member.member_id,
        group_instance_id: member.instance_id,
        metadata: member.metadata,
    });
    JoinGroupResponse {
        error_code: NONE,
        generation_id: epoch_number(joined.generation),
        protocol_type: Some(joined.protocol_type),
        protocol_name: Some(joined.protocol),
        leader: joined.leader,
        skip_assignment: joined.skip_assignment,
        member_id: joined.member_id,
        members: members.collect(),
        ..JoinGroupResponse::default()
    }
}

pub(super) fn wrong_reply() -> ApiError {
    ApiError::new(WRONG_REPLY, "unexpected response from the coordinator")
}

/// A member in a generation. A negative one becomes one that no group has.
fn sender(
    group_id: &str,
    generation: i32,
    member_id: String,
    instance_id: Option<String>,
) -> Result<ClassicSender, ApiError> {
    if group_id.is_empty() {
        let message = "the group id must not be empty";
        return Err(ApiError::new(ErrorCode::InvalidGroupId, message));
    }
    let generation = known(generation).unwrap_or(u32::MAX);
    Ok(ClassicSender {
        group_id: group_id.to_owned(),
        generation: GroupEpoch::new(generation),
        member_id,
        instance_id,
    })
}

impl Deferred for SyncGroupRequest {
    async fn respond(self, handlers: &Handlers) -> SyncGroupResponse {
        let synced = sync(handlers, self).await;
        synced.unwrap_or_else(|error| SyncGroupResponse {
            error_code: handlers.to.code::<Self>(error.code),
            ..SyncGroupResponse::default()
        })
    }
}

/// The longest time for which a member waits for the assignment of its group's leader.
const SYNC_MAX: Duration = Duration::from_secs(5 * 60);

async fn sync(
    handlers: &Handlers,
    request: SyncGroupRequest,
) -> Result<SyncGroupResponse, ApiError> {
    if handlers.to.version >= 5
        && (request.protocol_type.is_none() || request.protocol_name.is_none())
    {
        let message = "the member must name its protocol";
        return Err(ApiError::new(ErrorCode::InconsistentGroupProtocol, message));
    }
    let group_id = request.group_id;
    let assignments = request.assignments.into_iter();
    let sync = ClassicSync {
        sender: sender(
            &group_id,
            request.generation_id,
            request.member_id,
            request.group_instance_id,
        )?,
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        assignments: assignments
            .map(|assigned| {
                let assignment = Bytes::copy_from_slice(&assigned.assignment);
                (assigned.member_id, assignment)
            })
            .collect(),
    };
    let sync = GroupRequest::SyncClassic(sync);
    match handlers.ask_group(&group_id, sync, SYNC_MAX).await? {
        GroupReply::SyncClassic(synced) => Ok(SyncGroupResponse {
            error_code: NONE,
            protocol_type: Some(synced.protocol_type),
            protocol_name: Some(synced.protocol),
            assignment: synced.assignment,
            ..SyncGroupResponse::default()
        }),
        _ => Err(wrong_reply()),
    }
}

impl Deferred for HeartbeatRequest {
    async fn respond(self, handlers: &Handlers) -> HeartbeatResponse {
        let sender = sender(
            &self.group_id,
            self.generation_id,
            self.member_id,
            self.group_instance_id,
        );
        let done = match sender {
            Ok(sender) => {
                let heartbeat = GroupRequest::HeartbeatClassic(sender);
                handlers
                    .ask_group(&self.group_id, heartbeat, Duration::ZERO)
                    .await
            }
            Err(error) => Err(error),
        };
        let error = done.map_or_else(|error| error.code, |_| ErrorCode::None);
        HeartbeatResponse {
            error_code: handlers.to.code::<Self>(error),
            ..HeartbeatResponse::default()
        }
    }
}

impl Deferred for LeaveGroupRequest {
    async fn respond(self, handlers: &Handlers) -> LeaveGroupResponse {
        let code = |error| handlers.to.code::<Self>(error);
        let without_members = |error| LeaveGroupResponse {
            error_code: code(error),
            ..LeaveGroupResponse::default()
        };
        if self.group_id.is_empty() {
            return without_members(ErrorCode::InvalidGroupId);
        }
        let is_single = handlers.to.version < 3;
        let members = match is_single {
            true => vec![MemberIdentity {
                member_id: self.member_id,
                ..MemberIdentity::default()
            }],
            false => self.members,
        };
        let leaving = members.iter();
        let leaving = ClassicLeave {
            group_id: self.group_id.clone(),
            members: leaving
                .map(|member| (member.member_id.clone(), member.group_instance_id.clone()))
                .collect(),
        };
        let leaving = GroupRequest::LeaveClassic(leaving);
        let left = handlers.ask_group(&self.group_id, leaving, Duration::ZERO);
        let results = match left.await {
            // The group does not exist. Kafka reports that for each member.
            Err(error) if error.code == ErrorCode::UnknownMember => {
                Ok(vec![error.code; members.len()])
            }
            Ok(GroupReply::LeaveClassic(results)) => Ok(results),
            Ok(_) => Ok(vec![WRONG_REPLY; members.len()]),
            Err(error) => Err(error),
        };
        let results = match results {
            Ok(results) => results,
            Err(error) => return without_members(error.code),
        };
        if is_single {
            return without_members(results.first().copied().unwrap_or(ErrorCode::None));
        }
        let members = members.into_iter().zip(results);
        let members = members.map(|(member, error)| MemberResponse {
            member_id: member.member_id,
            group_instance_id: member.group_instance_id,
            error_code: code(error),
        });
        LeaveGroupResponse {
            error_code: NONE,
            members: members.collect(),
            ..LeaveGroupResponse::default()
        }
    }
}

/// Maximum number of groups in a request, and of bytes in a response before the last group.
pub(super) const GROUPS_MAX: usize = 100_000;
pub(super) const RESPONSE_BYTES_MAX: usize = 16 << 20;

impl Deferred for DescribeGroupsRequest {
    async fn respond(self, handlers: &Handlers) -> DescribeGroupsResponse {
        let mut groups = Vec::new();
        let mut named = HashSet::new();
        let mut bytes = 0;
        for group_id in self.groups {
            if !named.insert(group_id.clone()) {
                continue;
            }
            let mut group = match bytes > RESPONSE_BYTES_MAX || named.len() > GROUPS_MAX {
                true => DescribedGroup {
                    error_code: handlers.to.code::<Self>(ErrorCode::InvalidRequest),
                    error_message: Some("too many groups: send several requests".to_owned()),
                    group_id,
                    ..DescribedGroup::default()
                },
                false => describe(handlers, group_id).await,
            };
            if self.include_authorized_operations && group.error_code == NONE {
                let resource = (m::ResourceKind::Group, group.group_id.as_str());
                group.authorized_operations =
                    authorized_operations(&handlers.permissions(), resource);
            }
            let members = group.members.iter();
            bytes += members
                .map(|member| 500 + member.member_metadata.len() + member.member_assignment.len())
                .sum::<usize>();
            groups.push(group);
        }
        DescribeGroupsResponse {
            groups,
            ..DescribeGroupsResponse::default()
        }
    }
}

const fn state_name(state: ClassicState) -> &'static str {
    match state {
        ClassicState::Empty => "Empty",
        ClassicState::Preparing => "PreparingRebalance",
        ClassicState::Completing => "CompletingRebalance",
        ClassicState::Stable => "Stable",
    }
}

async fn describe(handlers: &Handlers, group_id: String) -> DescribedGroup {
    let request = GroupRequest::DescribeClassic(group_id.clone());
    let resource = (m::ResourceKind::Group, group_id.as_str());
    let allowed = handlers
        .permissions()
        .check(m::AclOperation::Describe, resource);
    let described = match allowed {
        Ok(()) => handlers.ask_group(&group_id, request, Duration::ZERO).await,
        Err(error) => Err(error),
    };
    let error = match described {
        Ok(GroupReply::DescribeClassic(group)) => {
            let protocol = &group.value.assignor;
            let is_stable = group.state == ClassicState::Stable;
            let members = group.members.into_iter().map(|(member_id, member)| {
                let mut offered = member.protocols.into_iter();
                let chosen = offered.find(|offered| is_stable && offered.name == *protocol);
                DescribedGroupMember {
                    member_id,
                    group_instance_id: member.instance_id,
                    client_id: member.client_name,
                    client_host: member.client_host,
                    member_metadata: chosen.map_or_else(Bytes::new, |one| one.metadata),
                    member_assignment: member.assignment,
                }
            });
            let members = members.collect();
            return DescribedGroup {
                group_id,
                group_state: state_name(group.state).to_owned(),
                protocol_type: group.value.protocol_type,
                protocol_data: if is_stable {
                    group.value.assignor
                } else {
                    String::new()
                },
                members,
                ..DescribedGroup::default()
            };
        }
        Ok(_) => wrong_reply(),
        Err(error) if error.code == ErrorCode::GroupNotFound => {
            match describe_consumers(handlers, &group_id).await {
                Ok(group) => return group,
                Err(error) => error,
            }
        }
        Err(error) => error,
    };
    // A group that does not exist is a dead one, which is no error before version 6.
    let is_dead = error.code == ErrorCode::GroupNotFound;
    DescribedGroup {
        error_code: if is_dead && handlers.to.version < 6 {
            NONE
        } else {
            handlers.to.code::<DescribeGroupsRequest>(error.code)
        },
        error_message: Some(error.message),
        group_id,
        group_state: if is_dead { "Dead" } else { "" }.to_owned(),
        ..DescribedGroup::default()
    }
}

/// Describes a group of KIP-848 as if it were a classic one, for tools that know no other request. Highwater's own request
/// leaves out the topics that the caller may not see.
async fn describe_consumers(
    handlers: &Handlers,
    group_id: &str,
) -> Result<DescribedGroup, ApiError> {
    let groups = vec![group_id.to_owned()];
    let mut described = handlers.ask(m::DescribeGroupsRequest { groups }).await?;
    let group = described.groups.pop().ok_or_else(wrong_reply)?;
    if group.error != ErrorCode::None {
        return Err(ApiError {
            code: group.error,
            message: group.message.unwrap_or_default(),
        });
    }
    let image = handlers.shared.cluster.metadata.image();
    let members = group
        .members
        .into_iter()
        .map(|member| DescribedGroupMember {
            member_id: member.member_id,
            group_instance_id: member.instance_id,
            client_id: member.client_name,
            client_host: member.client_host,
            member_metadata: encode_subscription(&member.subscription.topics),
            member_assignment: encode_assignment(&member.assigned, &image),
        });
    Ok(DescribedGroup {
        group_id: group.group_id,
        group_state: group_state(m::GroupEngine::Classic, group.state).to_owned(),
        protocol_type: PROTOCOL_TYPE.to_owned(),
        protocol_data: group.assignor,
        members: members.collect(),
        ..DescribedGroup::default()
    })
}

/// The names that Kafka gives to the states of groups.
const fn group_state(engine: m::GroupEngine, state: m::GroupState) -> &'static str {
    match (engine, state) {
        (_, m::GroupState::Empty) => "Empty",
        (_, m::GroupState::Stable) => "Stable",
        (m::GroupEngine::Classic, m::GroupState::Assigning) => "PreparingRebalance",
        (m::GroupEngine::Classic, m::GroupState::Reconciling) => "CompletingRebalance",
        (m::GroupEngine::Consumer, m::GroupState::Assigning) => "Assigning",
        (m::GroupEngine::Consumer, m::GroupState::Reconciling) => "Reconciling",
    }
}

pub(super) const fn state_of_consumers(state: m::GroupState) -> &'static str {
    group_state(m::GroupEngine::Consumer, state)
}

pub(super) fn state_of_queue(is_empty: bool) -> String {
    if is_empty { "Empty" } else { "Stable" }.to_owned()
}

const fn type_name(engine: m::GroupEngine) -> &'static str {
    match engine {
        m::GroupEngine::Classic => "classic",
        m::GroupEngine::Consumer => "consumer",
    }
}

/// The names in a filter, in lower case: case does not matter. Without names, it has no effect.
fn filter(names: &[String]) -> HashSet<String> {
    names.iter().map(|name| name.to_ascii_lowercase()).collect()
}

fn passes(filter: &HashSet<String>, name: &str) -> bool {
    filter.is_empty() || filter.contains(&name.to_ascii_lowercase())
}

/// The states that pass the filter in groups of either kind. If there are none, all groups are listed, and none passes.
fn states_with_names(filter: &HashSet<String>) -> Vec<m::GroupState> {
    let mut states = vec![
        m::GroupState::Empty,
        m::GroupState::Assigning,
        m::GroupState::Reconciling,
        m::GroupState::Stable,
    ];
    let engines = [m::GroupEngine::Classic, m::GroupEngine::Consumer];
    states.retain(|state| {
        let mut names = engines.iter().map(|engine| group_state(*engine, *state));
        names.any(|name| passes(filter, name))
    });
    states
}

impl Deferred for ListGroupsRequest {
    async fn respond(self, handlers: &Handlers) -> ListGroupsResponse {
        let (states, types) = (filter(&self.states_filter), filter(&self.types_filter));
        let mut response = ListGroupsResponse::default();
        match list(handlers, states_with_names(&states)).await {
            Ok(groups) => response.groups = groups,
            Err(error) => response.error_code = handlers.to.code::<Self>(error.code),
        }
        response.groups.retain(|group| {
            passes(&states, &group.group_state) && passes(&types, &group.group_type)
        });
        response
    }
}

/// The groups in these states, and all queues.
async fn list(
    handlers: &Handlers,
    states: Vec<m::GroupState>,
) -> Result<Vec<ListedGroup>, ApiError> {
    let groups = handlers.ask(m::ListGroupsRequest { states }).await?;
    let with_reserved = false;
    let queues = handlers.ask(m::ListQueuesRequest { with_reserved }).await?;
    if groups.loading + queues.loading > 0 {
        return Err(ApiError::new(
            ErrorCode::CoordinatorLoading,
            "groups are missing",
        ));
    }
    let groups = groups.groups.into_iter().map(|group| {
        // Kafka counts groups that never had members among the classic ones.
        let engine = match group.protocol_type.is_empty() {
            true => m::GroupEngine::Classic,
            false => group.engine,
        };
        ListedGroup {
            group_id: group.group_id,
            protocol_type: group.protocol_type,
            group_state: group_state(engine, group.state).to_owned(),
            group_type: type_name(engine).to_owned(),
        }
    });
    let queues = queues.queues.into_iter().map(|queue| ListedGroup {
        group_id: queue.queue,
        protocol_type: "share".to_owned(),
        group_state: state_of_queue(queue.members == 0),
        group_type: "share".to_owned(),
    });
    Ok(groups.chain(queues).collect())
}

impl Deferred for DeleteGroupsRequest {
    async fn respond(self, handlers: &Handlers) -> DeleteGroupsResponse {
        let of = |group_id, error| DeletableGroupResult {
            group_id,
            error_code: handlers.to.code::<Self>(error),
        };
        let (all, mut results) = (distinct(self.groups_names), Vec::new());
        for ids in all.chunks(PARTS_MAX) {
            let groups = ids.to_vec();
            match handlers.ask(m::DeleteGroupsRequest { groups }).await {
                Ok(deleted) => {
                    let groups = deleted.groups.into_iter();
                    results.extend(groups.map(|one| of(one.group_id, one.error)));
                }
                Err(error) => results.extend(ids.iter().map(|id| of(id.clone(), error.code))),
            }
        }
        DeleteGroupsResponse {
            results,
            ..DeleteGroupsResponse::default()
        }
    }
}
