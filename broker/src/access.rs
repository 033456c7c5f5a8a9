//! Authorization: checks each request against the permissions of its caller.
//!
//! ```text
//! request -> rules.rs: the rule of its API -> Permissions -> the rules in the metadata (the crate cluster)
//!   refused as a whole, or the parts that are not allowed are taken out (parts.rs)
//!  -> the handler, which knows nothing of permissions
//!  <- the denials are put into the response, and what the caller may not see is taken out
//! ```
//!
//! The dispatcher demands a rule of every API. Requests with Kafka's protocol have a table of their own
//! (`kafka/rules.rs`), and meet this one again when they are translated. The topics of Produce and Fetch are checked in
//! `service/topics.rs`, for every protocol.

mod parts;
mod rules;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod undescribed;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use highwater_cluster::metadata::authorizer::{Ruling, Subject, UNKNOWN_GROUPS};
use highwater_config::SecurityMode;
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, TopicId};
use highwater_protocol::messages::{Acl, AclOperation, ResourceKind};
use highwater_protocol::principal::Principal;
use highwater_quorum::Applied;
use highwater_replica::api_error::ApiError;

use crate::auth::audit::{Event, NOT_LOGGED_IN, NOT_THIS_NODE, Outcome};
use crate::auth::caller::Origin;
use crate::shared::Shared;

/// The kind of a resource, and its name.
pub(crate) type Resource<'a> = (ResourceKind, &'a str);

pub(crate) const CLUSTER: Resource<'static> = (ResourceKind::Cluster, Acl::ANY);

/// A name in a denial is cut to this length: it is repeated for each partition, and logged.
const NAME_BYTES_MAX: usize = 255;

/// Denials of one request that have a message. Otherwise a short name could cost a hundred times its size.
pub(crate) const MESSAGES_MAX: usize = 100;

/// Changes of one request that get a line each in the audit log. Further ones are counted.
const CHANGES_MAX: usize = 1000;

/// An API with its rule.
pub(crate) trait Guarded: Request {
    /// Refuses the request, or takes out of it what the caller may not do. Not called in the mode `off`.
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<Self::Response>;
}

/// The denial of a whole request, or what has to be changed in its response.
pub(crate) type Guard<T> = Result<Option<Amend<T>>, ApiError>;

/// Changes a response, with the permissions that the caller has when it is sent.
pub(crate) type Amend<T> = Box<dyn FnOnce(&Permissions<'_>, &mut T) + Send>;

/// The permissions of a caller at one moment, for one request.
pub(crate) struct Permissions<'a> {
    shared: &'a Shared,
    origin: &'a Origin,
    api: &'static str,
    /// `None` in the mode `off`. Not the metadata that requests see, which waits for logs to be created: a permission that was
    /// withdrawn must not wait for that.
    applied: Option<Arc<Applied>>,
    /// Number of changes that were recorded.
    changes: AtomicUsize,
    /// Bytes of the denials that wait for the rest of the response.
    held: AtomicUsize,
    /// The request was allowed before, and is in the audit log.
    is_recheck: bool,
}

/// Why an operation is allowed or not.
#[derive(Clone, Copy)]
enum Ground<'a> {
    Administrator,
    /// A broker that looks at its cluster.
    Broker,
    /// A broker that asks for more than that.
    OnlyBroker,
    ForeignProducer,
    OwnPassword,
    Rule(Ruling<'a>),
    NoRule,
    NotLoggedIn,
    /// The credential is that of a user who was deleted.
    Deleted,
    NoBroker,
}

impl Ground<'_> {
    fn allows(self) -> bool {
        match self {
            Self::Administrator | Self::Broker | Self::OwnPassword => true,
            Self::Rule(ruling) => ruling.allows(),
            Self::NoRule => false,
            Self::NotLoggedIn
            | Self::Deleted
            | Self::NoBroker
            | Self::OnlyBroker
            | Self::ForeignProducer => false,
        }
    }

    /// The advice for the client. Only the audit log names the denying rule: it may name a group or a prefix that is secret.
    fn advice(self) -> &'static str {
        match self {
            Self::Administrator | Self::Broker | Self::OwnPassword | Self::NoRule => {
                "no rule allows it (`highwater acl allow` adds one)"
            }
            Self::Rule(_) => "a rule denies it (`highwater acl list` shows the rules)",
            Self::NotLoggedIn => "the client has not logged in",
            Self::Deleted => "the user was deleted",
            Self::NoBroker => "that needs the certificate of the node",
            Self::OnlyBroker => "the certificate of a node is not that of a user",
            Self::ForeignProducer => {
                "the producer id belongs to another user or to a transactional id (a producer whose user has changed needs a restart)"
            }
        }
    }
}

impl fmt::Display for Ground<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Administrator => f.write_str("administrator"),
            Self::Broker | Self::OnlyBroker => f.write_str("node"),
            Self::ForeignProducer => f.write_str("foreign producer id"),
            Self::OwnPassword => f.write_str("own password"),
            Self::Rule(ruling) => ruling.rule().fmt(f),
            Self::NoRule => f.write_str("no rule"),
            Self::NotLoggedIn | Self::Deleted => f.write_str(NOT_LOGGED_IN),
            Self::NoBroker => f.write_str(NOT_THIS_NODE),
        }
    }
}

const fn is_change(operation: AclOperation) -> bool {
    use AclOperation::{Alter, AlterConfigs, Create, Delete};
    matches!(operation, Create | Delete | Alter | AlterConfigs)
}

fn named((kind, name): Resource<'_>) -> String {
    match kind {
        ResourceKind::Cluster => "Cluster".to_owned(),
        kind => format!(
            "{kind:?}:{}",
            &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
        ),
    }
}

impl<'a> Permissions<'a> {
    /// `api` is the name of the API or the route, for the audit log and metrics.
    pub(crate) fn of(shared: &'a Shared, origin: &'a Origin, api: &'static str) -> Self {
        let is_checked = shared.security.mode != SecurityMode::Off;
        let applied = is_checked.then(|| shared.cluster.quorum.applied());
        Self {
            shared,
            origin,
            api,
            applied,
            changes: AtomicUsize::new(0),
            held: AtomicUsize::new(0),
            is_recheck: false,
        }
    }

    /// Whether the caller may still make all of a request that was allowed earlier. Only a denial is recorded.
    pub(crate) fn still_allow<R: Guarded>(
        shared: &'a Shared,
        origin: &'a Origin,
        mut request: R,
    ) -> bool {
        let permissions = Self {
            is_recheck: true,
            ..Self::of(shared, origin, R::API.name())
        };
        matches!(request.guard(&permissions), Ok(None))
    }

    /// Memory of the refused parts of the request, in bytes.
    pub(crate) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    fn is_enforced(&self) -> bool {
        self.shared.security.mode == SecurityMode::On
    }

    /// The index in the metadata log of the rules. While it is the same, so are the permissions.
    pub(crate) fn index(&self) -> u64 {
        self.applied.as_ref().map_or(0, |applied| applied.index)
    }

    /// The ground for all operations, or the user and the metadata in which to look for it.
    fn standing(&self) -> Result<(&Applied, &str), Ground<'_>> {
        let caller = &self.origin.caller;
        let Some(applied) = self
            .applied
            .as_deref()
            .filter(|_| !caller.is_local_administrator)
        else {
            return Err(Ground::Administrator);
        };
        match &caller.principal {
            // A client's request that a broker in the mode `off` has forwarded: its caller is unknown.
            Principal::Node(_) if self.origin.link.is_some() => Err(Ground::NotLoggedIn),
            Principal::Node(node) if applied.image.was_removed(*node) => Err(Ground::NotLoggedIn),
            Principal::Node(_) => Err(Ground::Broker),
            Principal::Anonymous => Err(Ground::NotLoggedIn),
            // Its connection is only closed at the next tick.
            Principal::User(_) if caller.is_deleted(&applied.image) => Err(Ground::Deleted),
            Principal::User(name) if applied.image.security().is_administrator(name) => {
                Err(Ground::Administrator)
            }
            Principal::User(name) => Ok((applied, name)),
        }
    }

    fn ground(&self, operation: AclOperation, resource: Resource<'_>) -> Ground<'_> {
        let (applied, user) = match self.standing() {
            Ok(user) => user,
            // A broker describes things for its metrics and its admin endpoint. It forwards changes with their caller.
            Err(Ground::Broker)
                if !matches!(
                    operation,
                    AclOperation::Describe | AclOperation::DescribeConfigs
                ) =>
            {
                return Ground::OnlyBroker;
            }
            Err(ground) => return ground,
        };
        let groups = &self.origin.caller.groups;
        let acls = applied.image.security().acls();
        if operation == AclOperation::Describe
            && let Some(prefix) = resource.1.strip_suffix(Acl::ANY_ENDING)
            && let Some(denial) = acls.hiding(Subject { user, groups }, resource.0, prefix)
        {
            return Ground::Rule(denial);
        }
        let ruling = acls.decide(Subject { user, groups }, operation, resource);
        ruling.map_or(Ground::NoRule, Ground::Rule)
    }

    /// Whether the caller may do this, for filtering lists: a denial is neither counted nor logged.
    pub(crate) fn may(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        !self.is_enforced() || self.ground(operation, resource).allows()
    }

    /// Whether a rule hides a name from the caller, even in a list to which a permission on the cluster entitles it.
    pub(crate) fn is_hidden(&self, resource: Resource<'_>) -> bool {
        let ground = self.ground(AclOperation::Describe, resource);
        self.is_enforced() && matches!(ground, Ground::Rule(ruling) if !ruling.allows())
    }

    /// Whether a list of groups or queues may have this name.
    fn may_list_group(&self, name: &str) -> bool {
        let group = (ResourceKind::Group, name);
        self.may(AclOperation::Describe, group)
            || self.may(AclOperation::Describe, CLUSTER) && !self.is_hidden(group)
    }

    /// Whether a topic may be shown to the caller.
    pub(crate) fn may_see(&self, id: TopicId) -> bool {
        let name = self.topic_name(id);
        !self.is_enforced()
            || name
                .is_some_and(|name| self.may(AclOperation::Describe, (ResourceKind::Topic, name)))
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        let topic = self.applied.as_ref()?.image.topic_by_id(id)?;
        Some(topic.name.as_str())
    }

    /// Refuses an operation that the caller may not do. The result does not depend on whether the resource exists.
    pub(crate) fn check(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Result<(), ApiError> {
        self.settle(
            self.ground(operation, resource),
            Some((operation, resource)),
            None,
        )
    }

    /// The same for a change of the cluster. `detail` goes to the audit log, and must have no secret.
    pub(crate) fn check_change(&self, detail: &dyn fmt::Display) -> Result<(), ApiError> {
        let ground = self.ground(AclOperation::Alter, CLUSTER);
        self.settle(ground, Some((AclOperation::Alter, CLUSTER)), Some(detail))
    }

    /// The same for a change of the brokers' settings.
    fn check_settings_change(&self, detail: &dyn fmt::Display) -> Result<(), ApiError> {
        let operation = AclOperation::AlterConfigs;
        let ground = self.ground(operation, CLUSTER);
        self.settle(ground, Some((operation, CLUSTER)), Some(detail))
    }

    /// Whether the caller has logged in with the password of this user. A login by certificate or token must not set
    /// a password, which would outlast them.
    fn has_password_of(&self, name: &str) -> bool {
        self.standing().is_ok_and(|(applied, own)| {
            let user = applied.image.security().identities().user(name);
            let mut passwords = user.into_iter().flat_map(|user| &user.passwords);
            own == name
                && passwords.any(|keys| self.origin.caller.proof.as_ref() == Some(&keys.stored_key))
        })
    }

    /// Records the change of one's own password, which needs no rule.
    fn check_own_password(&self, detail: &dyn fmt::Display) -> Result<(), ApiError> {
        self.settle(
            Ground::OwnPassword,
            Some((AclOperation::Alter, CLUSTER)),
            Some(detail),
        )
    }

    /// Create on the cluster is enough for every topic that no rule names.
    pub(crate) fn check_creation(&self, name: &str) -> Result<(), ApiError> {
        let (operation, topic) = (AclOperation::Create, (ResourceKind::Topic, name));
        let ground = match self.ground(operation, topic) {
            Ground::NoRule => self.ground(operation, CLUSTER),
            ground => ground,
        };
        self.settle(ground, Some((operation, topic)), None)
    }

    /// [`Self::check`] for a topic that the request names by its id. An unknown id is refused here: the handler might know
    /// it a moment later.
    pub(crate) fn check_topic(&self, operation: AclOperation, id: TopicId) -> Result<(), ApiError> {
        let Some(name) = self.topic_name(id) else {
            return match self.is_enforced() {
                false => Ok(()),
                true => Err(ApiError {
                    code: ErrorCode::UnknownTopicId,
                    message: format!("no topic has the id {id}"),
                }),
            };
        };
        let checked = self.check(operation, (ResourceKind::Topic, name));
        checked.map_err(|error| match error.code {
            ErrorCode::NotAuthorized if !self.may_see(id) => {
                let ground = self.ground(operation, (ResourceKind::Topic, name));
                self.denial(&format!("{operation:?} the topic with the id {id}"), ground)
            }
            _ => error,
        })
    }

    /// Refuses a client that has not logged in.
    pub(crate) fn check_logged_in(&self) -> Result<(), ApiError> {
        match self.standing() {
            Err(ground @ (Ground::NotLoggedIn | Ground::Deleted)) => {
                self.settle(ground, None, None)
            }
            _ => Ok(()),
        }
    }

    /// Refuses a batch whose producer id has another owner.
    pub(crate) fn refuse_foreign_producer(&self) -> Result<(), ApiError> {
        self.settle(Ground::ForeignProducer, None, None)
    }

    /// Whether the caller is a member of the cluster that asks for itself.
    fn is_broker(&self) -> bool {
        matches!(self.standing(), Err(Ground::Broker))
    }

    /// Whether Hello has named a node. [`Self::check_node`] tells whether that is true.
    fn is_link(&self) -> bool {
        self.origin.link.is_some()
    }

    /// Refuses all callers but brokers, and a broker whose Hello has named another node. Without a node in Hello, it must be
    /// the `named` one.
    fn check_node(&self, named: Option<NodeId>) -> Result<(), ApiError> {
        let claimed = self.origin.link.or(named);
        let is_claimed = |node: NodeId| claimed.is_none_or(|claimed| claimed == node);
        match self.origin.caller.principal {
            Principal::Node(node) if is_claimed(node) => Ok(()),
            _ => self.settle(Ground::NoBroker, None, None),
        }
    }

    /// Refuses a node that joins without its own certificate. A broker relays the request of another node with Forward, so the
    /// certificate of its link covers only itself.
    fn check_joining(&self, node: Option<NodeId>) -> Result<(), ApiError> {
        match self.origin.link {
            Some(link) if node != Some(link) => self.settle(Ground::NoBroker, None, None),
            _ => self.check_node(node),
        }
    }

    /// Records a decision, and refuses if the mode is `on`.
    fn settle(
        &self,
        ground: Ground<'_>,
        requested: Option<(AclOperation, Resource<'_>)>,
        detail: Option<&dyn fmt::Display>,
    ) -> Result<(), ApiError> {
        let (audit, is_allowed) = (&self.shared.security.audit, ground.allows());
        let changes = requested.is_some_and(|(operation, _)| is_change(operation));
        let is_routine = self.is_recheck || !changes && !audit.records_all();
        if self.applied.is_none() || is_allowed && is_routine {
            return Ok(());
        }
        let outcome = match (is_allowed, self.is_enforced()) {
            (true, _) => Outcome::Allowed,
            (false, true) => Outcome::Refused,
            (false, false) => Outcome::WouldRefuse,
        };
        let caller = &self.origin.caller;
        let event = Event {
            operation: requested.map(|(operation, _)| format!("{operation:?}")),
            resource: requested.map(|(_, resource)| named(resource)),
            reason: Some(ground.to_string()),
            // A refused caller must not be able to write long lines.
            detail: detail
                .filter(|_| outcome != Outcome::Refused)
                .map(ToString::to_string),
            ..Event::new(caller, self.origin.address, self.api, outcome)
        };
        let metrics = self.shared.metrics.access();
        match outcome {
            Outcome::Refused => {
                metrics.refused(self.api);
                audit.count(event);
                let what = requested.map_or_else(
                    || format!("use {}", self.api),
                    |(operation, resource)| format!("{operation:?} {}", named(resource)),
                );
                return Err(self.denial(&what, ground));
            }
            Outcome::WouldRefuse => metrics.would_refuse(&caller.principal, self.api),
            Outcome::Allowed => {}
        }
        if changes {
            audit.check_writable()?;
            // The queue of changes is reserved for authorized callers, and no request fills it alone.
            let is_by_right = outcome == Outcome::Allowed && !matches!(ground, Ground::OwnPassword);
            if is_by_right && self.changes.fetch_add(1, Ordering::Relaxed) < CHANGES_MAX {
                audit.change(&event);
                return Ok(());
            }
        }
        audit.count(event);
        Ok(())
    }

    fn denial(&self, what: &str, ground: Ground<'_>) -> ApiError {
        let principal = match ground {
            Ground::NotLoggedIn => &Principal::Anonymous,
            _ => &self.origin.caller.principal,
        };
        let mut groups = self.origin.caller.groups.iter();
        let is_unknown =
            matches!(ground, Ground::Rule(_)) && groups.any(|one| **one == *UNKNOWN_GROUPS);
        let cause = if is_unknown {
            "; its token lacks the claim oidc.groups.claim, so the denials of all groups apply"
        } else {
            ""
        };
        ApiError {
            code: ErrorCode::NotAuthorized,
            message: format!("{principal} may not {what}: {}{cause}", ground.advice()),
        }
    }
}
