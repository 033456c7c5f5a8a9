//! The topics that the pattern of a member may match. A partition that is assigned to a member which may not see it is read
//! by nobody.
//!
//! The log does not have the users of members, so a coordinator learns them from their heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_cluster::metadata::authorizer::Subject;
use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_protocol::group_record::{MemberValue, TopicPartition};
use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{AclOperation, ResourceKind};

/// The user that sends a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberUser {
    /// Its name.
    pub name: Arc<str>,
    /// The groups that its identity provider names.
    pub groups: Vec<Arc<str>>,
}

/// What a member may see.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sight<'a> {
    All,
    User(&'a MemberUser),
    /// This coordinator has not heard from the member yet, so it keeps its topics and gains none.
    Only(BTreeSet<TopicId>),
}

impl<'a> Sight<'a> {
    /// `heard`: the sender of the member's last heartbeat, if there was one. No rule restricts a sender that is no user.
    pub(super) fn of(
        member: &MemberValue,
        heard: Option<&'a Option<MemberUser>>,
        target: &[TopicPartition],
    ) -> Self {
        match heard {
            _ if member.pattern.is_none() => Self::All,
            Some(user) => user.as_ref().map_or(Self::All, Self::User),
            None => Self::Only(target.iter().map(|at| at.topic_id).collect()),
        }
    }

    pub(super) fn includes(&self, topic: &TopicImage, cluster: &ClusterImage) -> bool {
        match self {
            Self::All => true,
            Self::Only(topics) => topics.contains(&topic.id),
            Self::User(MemberUser { name, groups }) => {
                let (security, subject) = (cluster.security(), Subject { user: name, groups });
                let resource = (ResourceKind::Topic, topic.name.as_str());
                let ruling = security
                    .acls()
                    .decide(subject, AclOperation::Describe, resource);
                security.is_administrator(name) || ruling.is_some_and(|ruling| ruling.allows())
            }
        }
    }
}
