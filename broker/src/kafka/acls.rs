//! DescribeAcls, CreateAcls and DeleteAcls, and the authorized operations in other responses. Rules have no hosts here:
//! addresses are for firewalls.

use std::collections::BTreeMap;

use highwater_cluster::controller::acls::check_acl;
use highwater_config::SecurityMode;
use highwater_kafka::error::codes::{INVALID_REQUEST, NONE, SECURITY_DISABLED};
use highwater_kafka::messages::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use highwater_kafka::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse,
};
use highwater_kafka::messages::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};
use highwater_protocol::messages::{
    self as m, Acl, AclFilter, AclOperation, AclPattern, AclPermission, ResourceKind,
};

use super::{HandleKafka, KafkaCall};
use crate::access::{Permissions, Resource};
use crate::api::Response;
use crate::service::eventual::Eventual;

/// Kafka's name of the cluster in rules.
const CLUSTER_NAME: &str = "kafka-cluster";
const ANY_HOST: &str = "*";

/// In filters: every value, and every pattern that covers the name.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// An enum with Kafka's numbers.
trait Numbered: Copy + PartialEq + 'static {
    /// The number of the first value, and the values in the order of their numbers.
    const NUMBERED: (i8, &'static [Self]);

    fn of(number: i8) -> Option<Self> {
        let (first, values) = Self::NUMBERED;
        values
            .get(usize::try_from(number.checked_sub(first)?).ok()?)
            .copied()
    }

    fn number(self) -> i8 {
        let (first, values) = Self::NUMBERED;
        let found = values
            .iter()
            .zip(first..)
            .find(|(value, _)| **value == self);
        found.map_or(0, |(_, number)| number)
    }

    /// The field of a filter; `None` if no rule can have this number.
    fn wanted(number: i8) -> Option<Option<Self>> {
        match number {
            ANY => Some(None),
            number => Self::of(number).map(Some),
        }
    }
}

impl Numbered for ResourceKind {
    const NUMBERED: (i8, &'static [Self]) = (
        2,
        &[
            Self::Topic,
            Self::Group,
            Self::Cluster,
            Self::TransactionalId,
        ],
    );
}

impl Numbered for AclPattern {
    const NUMBERED: (i8, &'static [Self]) = (3, &[Self::Literal, Self::Prefixed]);
}

impl Numbered for AclPermission {
    const NUMBERED: (i8, &'static [Self]) = (2, &[Self::Deny, Self::Allow]);
}

impl Numbered for AclOperation {
    const NUMBERED: (i8, &'static [Self]) = (2, &Self::ALL);
}

/// The operations that Kafka reports for a kind of resource. Groups have no settings here, as in Kafka 3.
const fn operations_on(kind: ResourceKind) -> &'static [AclOperation] {
    use AclOperation::{
        Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
        IdempotentWrite, Read, Write,
    };
    match kind {
        ResourceKind::Topic => &[
            Read,
            Write,
            Create,
            Delete,
            Alter,
            Describe,
            DescribeConfigs,
            AlterConfigs,
        ],
        ResourceKind::Group => &[Read, Delete, Describe],
        ResourceKind::Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        ResourceKind::TransactionalId => &[Write, Describe],
    }
}

/// What the caller may do with a resource, as a bit at each operation's number; nothing if it may not describe the resource.
/// The caller attempts none of them, so a missing permission is neither counted nor logged.
pub(super) fn authorized_operations(permissions: &Permissions<'_>, resource: Resource<'_>) -> i32 {
    if !permissions.may(AclOperation::Describe, resource) {
        return 0;
    }
    let operations = operations_on(resource.0).iter().copied();
    let allowed = operations.filter(|operation| permissions.may(*operation, resource));
    allowed.fold(0, |bits, operation| bits | (1_i32 << operation.number()))
}

fn inbound_name(resource: Option<ResourceKind>, name: String) -> String {
    match resource {
        Some(ResourceKind::Cluster) if name == CLUSTER_NAME => Acl::ANY.to_owned(),
        _ => name,
    }
}

fn outbound_name(resource: ResourceKind, name: String) -> String {
    match resource {
        ResourceKind::Cluster => CLUSTER_NAME.to_owned(),
        _ => name,
    }
}

fn rule(wanted: AclCreation) -> Result<Acl, String> {
    if wanted.host != ANY_HOST {
        return Err("rules cannot name hosts: use the host *, and a firewall".to_owned());
    }
    let unknown = |what: &str, number: i8| format!("rules cannot have the {what} {number}");
    let resource = ResourceKind::of(wanted.resource_type)
        .ok_or_else(|| unknown("resource type", wanted.resource_type))?;
    let acl = Acl {
        principal: wanted.principal,
        permission: AclPermission::of(wanted.permission_type)
            .ok_or_else(|| unknown("permission type", wanted.permission_type))?,
        operation: AclOperation::of(wanted.operation)
            .ok_or_else(|| unknown("operation", wanted.operation))?,
        resource,
        pattern: AclPattern::of(wanted.resource_pattern_type)
            .ok_or_else(|| unknown("pattern type", wanted.resource_pattern_type))?,
        name: inbound_name(Some(resource), wanted.resource_name),
    };
    check_acl(&acl).map_err(|error| error.to_string())?;
    Ok(acl)
}

/// A filter for hosts, or for kinds that do not exist here, selects nothing.
fn filter(wanted: DeleteAclsFilter) -> AclFilter {
    let covering = wanted.pattern_type_filter == MATCH;
    let known = || {
        let resource = ResourceKind::wanted(wanted.resource_type_filter)?;
        wanted
            .host_filter
            .is_none_or(|host| host == ANY_HOST)
            .then_some(AclFilter {
                principal: wanted.principal_filter,
                permission: AclPermission::wanted(wanted.permission_type)?,
                operation: AclOperation::wanted(wanted.operation)?,
                resource,
                pattern: AclPattern::wanted(if covering {
                    ANY
                } else {
                    wanted.pattern_type_filter
                })?,
                name: wanted
                    .resource_name_filter
                    .map(|name| inbound_name(resource, name)),
                covering,
            })
    };
    // No rule has an empty principal.
    known().unwrap_or(AclFilter {
        principal: Some(String::new()),
        ..AclFilter::ALL
    })
}

/// The message for a broker that checks no rules. Tools must not report rules as in force there.
fn disabled(call: &KafkaCall<'_>) -> Option<String> {
    let message = "security.mode is off, so no rules are checked; `highwater acl` prepares rules for a cluster that is to be secured";
    (call.shared.security.mode == SecurityMode::Off).then(|| message.to_owned())
}

impl HandleKafka for DescribeAclsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        if let error_message @ Some(_) = disabled(&call) {
            return call.now::<Self>(&DescribeAclsResponse {
                error_code: SECURITY_DISABLED,
                error_message,
                ..DescribeAclsResponse::default()
            });
        }
        let to = call.to;
        let filter = filter(DeleteAclsFilter {
            resource_type_filter: self.resource_type_filter,
            resource_name_filter: self.resource_name_filter,
            pattern_type_filter: self.pattern_type_filter,
            principal_filter: self.principal_filter,
            host_filter: self.host_filter,
            operation: self.operation,
            permission_type: self.permission_type,
        });
        call.translated::<Self, _>(
            m::DescribeAclsRequest { filter },
            move |result| match result {
                Ok(listed) => DescribeAclsResponse {
                    resources: by_resource(listed.acls),
                    ..DescribeAclsResponse::default()
                },
                Err(error) => DescribeAclsResponse {
                    error_code: to.code::<Self>(error.code),
                    error_message: Some(error.message),
                    ..DescribeAclsResponse::default()
                },
            },
        )
    }
}

fn by_resource(acls: Vec<Acl>) -> Vec<DescribeAclsResource> {
    let mut resources = BTreeMap::<_, Vec<_>>::new();
    for acl in acls {
        let resource = (
            acl.resource.number(),
            outbound_name(acl.resource, acl.name),
            acl.pattern.number(),
        );
        resources.entry(resource).or_default().push(AclDescription {
            principal: acl.principal,
            host: ANY_HOST.to_owned(),
            operation: acl.operation.number(),
            permission_type: acl.permission.number(),
        });
    }
    let resources = resources.into_iter().map(|(resource, acls)| {
        let (resource_type, resource_name, pattern_type) = resource;
        DescribeAclsResource {
            resource_type,
            resource_name,
            pattern_type,
            acls,
        }
    });
    resources.collect()
}

impl HandleKafka for CreateAclsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        if let error_message @ Some(_) = disabled(&call) {
            let refused = AclCreationResult {
                error_code: SECURITY_DISABLED,
                error_message,
            };
            return call.now::<Self>(&CreateAclsResponse {
                results: vec![refused; self.creations.len()],
                ..CreateAclsResponse::default()
            });
        }
        let to = call.to;
        let wanted: Vec<_> = self.creations.into_iter().map(rule).collect();
        let acls = wanted.iter().flatten().cloned().collect();
        call.translated::<Self, _>(m::CreateAclsRequest { acls }, move |result| {
            let results = wanted.into_iter().map(|wanted| {
                let (error_code, error_message) = match (&result, wanted) {
                    (Err(error), _) => (to.code::<Self>(error.code), Some(error.message.clone())),
                    (Ok(_), Err(message)) => (INVALID_REQUEST, Some(message)),
                    (Ok(_), Ok(_)) => (NONE, None),
                };
                AclCreationResult {
                    error_code,
                    error_message,
                }
            });
            CreateAclsResponse {
                results: results.collect(),
                ..CreateAclsResponse::default()
            }
        })
    }
}

fn removed(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: NONE,
        error_message: None,
        resource_type: acl.resource.number(),
        resource_name: outbound_name(acl.resource, acl.name),
        pattern_type: acl.pattern.number(),
        principal: acl.principal,
        host: ANY_HOST.to_owned(),
        operation: acl.operation.number(),
        permission_type: acl.permission.number(),
    }
}

impl HandleKafka for DeleteAclsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        if let error_message @ Some(_) = disabled(&call) {
            let refused = DeleteAclsFilterResult {
                error_code: SECURITY_DISABLED,
                error_message,
                matching_acls: Vec::new(),
            };
            return call.now::<Self>(&DeleteAclsResponse {
                filter_results: vec![refused; self.filters.len()],
                ..DeleteAclsResponse::default()
            });
        }
        let (to, count) = (call.to, self.filters.len());
        let filters = self.filters.into_iter().map(filter).collect();
        call.translated::<Self, _>(m::DeleteAclsRequest { filters }, move |result| {
            let filter_results = match result {
                Ok(deleted) => {
                    let filters = deleted.filters.into_iter();
                    let results = filters.map(|filter| DeleteAclsFilterResult {
                        matching_acls: filter.acls.into_iter().map(removed).collect(),
                        ..DeleteAclsFilterResult::default()
                    });
                    results.collect()
                }
                Err(error) => {
                    let failed = DeleteAclsFilterResult {
                        error_code: to.code::<Self>(error.code),
                        error_message: Some(error.message),
                        matching_acls: Vec::new(),
                    };
                    vec![failed; count]
                }
            };
            DeleteAclsResponse {
                filter_results,
                ..DeleteAclsResponse::default()
            }
        })
    }
}
