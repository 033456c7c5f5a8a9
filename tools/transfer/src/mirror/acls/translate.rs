//! Turns the source's ACLs into rules that never allow more. No I/O.
//!
//! A permission that cannot be expressed is left out. A denial that cannot be expressed is widened, or else takes with it every
//! permission that it limits.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::{Acl, AclOperation, AclPattern, AclPermission, ResourceKind};
use highwater_cluster::controller::acls::check_acl;
use highwater_kafka::messages::describe_acls::{AclDescription, DescribeAclsResource};
use highwater_protocol::internal_topics::InternalTopic;

use super::marks::is_mark;
use crate::mirror::selects;
use crate::pattern::Pattern;

/// Kafka's numbers of resources, patterns, permissions and operations.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
const FIRST_OPERATION: i8 = 2;

const CLUSTER_NAME: &str = "kafka-cluster";
const ANY_HOST: &str = "*";
const EVERYBODY: &str = "User:*";
const ANONYMOUS: &str = "User:ANONYMOUS";

/// Topics of Kafka, and those that have the same content here.
const RENAMED: [(&str, &str); 3] = [
    ("__consumer_offsets", InternalTopic::Offsets.name()),
    ("__transaction_state", InternalTopic::Transactions.name()),
    ("_schemas", InternalTopic::Schemas.name()),
];

/// Rules by their texts.
pub(super) type Rules = BTreeMap<String, Acl>;

/// What the meaning of a rule depends on.
pub(super) struct Scope<'a> {
    pub(super) patterns: &'a [Pattern],
    pub(super) is_highwater: bool,
    /// The topics of this cluster that the source does not show, or that are no mirrors.
    pub(super) local_topics: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Translated {
    /// Of the source.
    pub(super) cluster_id: String,
    pub(super) rules: Rules,
    /// Permissions that would reach beyond the copy, with the reasons. An administrator can create them as they are.
    pub(super) withheld: BTreeMap<String, String>,
    /// Permissions for single topics that are not selected.
    pub(super) unselected: BTreeSet<String>,
    /// Describes the other rules that are left out or widened.
    remarks: BTreeSet<String>,
}

impl Translated {
    /// Describes the rules that are not copied as they are, to a cluster that has the rules `own`.
    pub(super) fn inexact(&self, own: &Rules) -> Vec<String> {
        let missing = self
            .withheld
            .iter()
            .filter(|(text, _)| !own.contains_key(*text));
        let missing = missing.map(|(text, why)| format!("the ACL `{text}` is not copied: {why}"));
        missing.chain(self.remarks.iter().cloned()).collect()
    }

    fn leave(&mut self, acl: &Acl, why: &str) {
        self.remarks
            .insert(format!("the ACL `{acl}` is not copied: {why}"));
    }
}

pub(super) fn translate(resources: &[DescribeAclsResource], scope: &Scope<'_>) -> Translated {
    let mut result = Translated::default();
    let (mut permissions, mut lost_denials) = (Vec::new(), Vec::new());
    for resource in resources {
        for entry in &resource.acls {
            let Some(acl) = decode(resource, entry) else {
                result.remarks.insert(format!(
                    "the ACL of {} for operation {} on {:?} of resource type {} is not copied: \
                     this cluster has no such operation or resource",
                    entry.principal,
                    entry.operation,
                    resource.resource_name,
                    resource.resource_type
                ));
                continue;
            };
            // The source is a standby itself.
            if is_mark(&acl) {
                continue;
            }
            let is_denial = acl.permission == AclPermission::Deny;
            if let Some(why) = obstacle(&acl, resource, entry, scope) {
                result.leave(&acl, &why);
                // No rule gives anything to anonymous clients here.
                if is_denial && acl.principal != ANONYMOUS {
                    lost_denials.push(acl);
                }
            } else if is_denial {
                if entry.host != ANY_HOST {
                    let host = &entry.host;
                    result.remarks.insert(format!(
                        "the ACL `{acl}` is widened from host {host} to all hosts"
                    ));
                }
                let denials = with_renamed(acl, scope).into_iter();
                result
                    .rules
                    .extend(denials.map(|one| (one.to_string(), one)));
            } else {
                permissions.push(acl);
            }
        }
    }
    for acl in permissions {
        if topic_of(&acl).is_some_and(|topic| !selects(scope.patterns, topic)) {
            result.unselected.insert(acl.to_string());
        } else if let Some(denial) = lost_denials.iter().find(|denial| limits(denial, &acl)) {
            result.leave(&acl, &format!("it would allow too much without `{denial}`"));
        } else if let Some(why) = overreach(&acl, scope) {
            result.withheld.insert(acl.to_string(), why);
        } else {
            result.rules.insert(acl.to_string(), acl);
        }
    }
    result
}

/// The topic of a rule that is about only one.
pub(super) fn topic_of(acl: &Acl) -> Option<&str> {
    let is_of_one_topic = acl.resource == ResourceKind::Topic
        && acl.pattern == AclPattern::Literal
        && acl.name != Acl::ANY;
    is_of_one_topic.then_some(acl.name.as_str())
}

/// `None` for a rule about something that nobody can do here. An unknown effect counts as a denial, and an unknown pattern as `*`.
fn decode(resource: &DescribeAclsResource, entry: &AclDescription) -> Option<Acl> {
    let kind = match resource.resource_type {
        TOPIC => ResourceKind::Topic,
        GROUP => ResourceKind::Group,
        CLUSTER => ResourceKind::Cluster,
        TRANSACTIONAL_ID => ResourceKind::TransactionalId,
        _ => return None,
    };
    let index = usize::try_from(entry.operation.checked_sub(FIRST_OPERATION)?).ok()?;
    let operation = AclOperation::ALL.get(index).copied()?;
    let named = |name: &str| Acl::allow(&entry.principal, operation, kind, name);
    let mut acl = match resource.pattern_type {
        LITERAL => named(&resource.resource_name),
        PREFIXED => named(&resource.resource_name).prefixed(),
        _ => named(Acl::ANY),
    };
    if kind == ResourceKind::Cluster {
        acl = acl.covers(CLUSTER_NAME).then(|| named(Acl::ANY))?;
    }
    Some(if entry.permission_type == ALLOW {
        acl
    } else {
        acl.denying()
    })
}

/// Why a rule cannot be expressed here.
fn obstacle(
    acl: &Acl,
    resource: &DescribeAclsResource,
    entry: &AclDescription,
    scope: &Scope<'_>,
) -> Option<String> {
    // Without its host, a denial for everybody would also lock out this cluster's own applications.
    let may_widen = acl.permission == AclPermission::Deny && acl.principal != EVERYBODY;
    if !matches!(resource.pattern_type, LITERAL | PREFIXED)
        || !matches!(entry.permission_type, ALLOW | DENY)
    {
        Some("its pattern or its effect is unknown".to_owned())
    } else if entry.host != ANY_HOST && !may_widen {
        Some(format!(
            "it is only for host {}, and rules here name no hosts",
            entry.host
        ))
    } else if !scope.is_highwater && !acl.principal.starts_with("User:") {
        Some("only principals of the form User:NAME mean the same here".to_owned())
    } else if !scope.is_highwater && common_name(&acl.principal).is_some() {
        Some("here the user of a certificate is its common name alone".to_owned())
    } else {
        check_acl(acl).err().map(|why| why.to_string())
    }
}

/// The common name, if the principal is the distinguished name of a certificate.
fn common_name(principal: &str) -> Option<&str> {
    let parts = principal.strip_prefix("User:")?.split(',');
    let mut attributes = parts.filter_map(|part| part.trim().split_once('='));
    attributes.find_map(|(key, value)| key.eq_ignore_ascii_case("CN").then_some(value))
}

/// A denial, and the same for our names of the internal topics that it covers.
fn with_renamed(denial: Acl, scope: &Scope<'_>) -> Vec<Acl> {
    let mut all = Vec::new();
    if denial.resource == ResourceKind::Topic && !scope.is_highwater {
        for (theirs, ours) in RENAMED {
            if denial.covers(theirs) && !denial.covers(ours) {
                all.push(
                    Acl::allow(&denial.principal, denial.operation, denial.resource, ours)
                        .denying(),
                );
            }
        }
    }
    all.push(denial);
    all
}

/// Whether both rules may decide one request.
fn limits(denial: &Acl, permission: &Acl) -> bool {
    let is_for_many = |acl: &Acl| acl.principal == EVERYBODY || !acl.principal.starts_with("User:");
    let shares_user = is_for_many(denial)
        || is_for_many(permission)
        || denial.principal == permission.principal
        || common_name(&denial.principal) == permission.principal.strip_prefix("User:");
    let shares_name = denial.covers(&permission.name) || permission.covers(&denial.name);
    let is_decided_by_both = |requested: AclOperation| {
        requested.is_decided_by(denial.operation, AclPermission::Deny)
            && requested.is_decided_by(permission.operation, AclPermission::Allow)
    };
    denial.resource == permission.resource
        && shares_user
        && shares_name
        && AclOperation::ALL.into_iter().any(is_decided_by_both)
}

/// How a permission would give power over something that does not come from the source.
fn overreach(acl: &Acl, scope: &Scope<'_>) -> Option<String> {
    match (acl.resource, acl.operation) {
        (
            ResourceKind::Cluster,
            AclOperation::All | AclOperation::Alter | AclOperation::AlterConfigs,
        ) => Some("it would let its holder administer this cluster".to_owned()),
        (ResourceKind::Topic, _) => {
            let internal = RENAMED
                .into_iter()
                .filter(|(theirs, _)| !scope.is_highwater && !acl.covers(theirs));
            let mut local: Vec<&str> = scope.local_topics.iter().map(String::as_str).collect();
            for (_, ours) in internal {
                local.push(ours);
            }
            let topic = local.into_iter().find(|name| acl.covers(name))?;
            Some(format!(
                "it would open topic {topic} of this cluster, which is not known to be a mirror of the source"
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: i8 = 2;
    const READ: i8 = 3;
    const WRITE: i8 = 4;
    const DESCRIBE: i8 = 8;
    const CREATE_TOKENS: i8 = 13;

    /// A rule for `PRINCIPAL` or `PRINCIPAL@HOST`, on the cluster, a topic, or a prefix that ends in a dot.
    fn rule(permission_type: i8, who: &str, operation: i8, name: &str) -> DescribeAclsResource {
        let (principal, host) = who.split_once('@').unwrap_or((who, ANY_HOST));
        DescribeAclsResource {
            resource_type: if name == CLUSTER_NAME { CLUSTER } else { TOPIC },
            resource_name: name.to_owned(),
            pattern_type: if name.ends_with('.') {
                PREFIXED
            } else {
                LITERAL
            },
            acls: vec![AclDescription {
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation,
                permission_type,
            }],
        }
    }

    fn from_kafka(rules: &[DescribeAclsResource]) -> Translated {
        let patterns: Vec<Pattern> = "*".parse::<Pattern>().into_iter().collect();
        let scope = Scope {
            patterns: &patterns,
            is_highwater: false,
            local_topics: vec!["local.pay".to_owned()],
        };
        translate(rules, &scope)
    }

    #[test]
    fn a_permission_that_would_allow_more_here_is_named_and_not_copied() {
        for (who, operation, name, why) in [
            ("User:a@192.0.2.1", READ, "t", "only for host"),
            ("Group:staff", READ, "t", "User:NAME"),
            ("User:CN=a,O=b", READ, "t", "common name"),
            (ANONYMOUS, READ, "t", "not logged in"),
            ("User:a", CREATE_TOKENS, "t", "no such operation"),
            ("User:a", i8::MIN, "t", "no such operation"),
            ("User:a", ALL, CLUSTER_NAME, "administer"),
            ("User:a", READ, "local.", "local.pay"),
            ("User:a", READ, "*", "local.pay"),
        ] {
            let result = from_kafka(&[rule(ALLOW, who, operation, name)]);
            assert!(result.rules.is_empty(), "{result:?}");
            assert!(result.inexact(&Rules::new())[0].contains(why), "{result:?}");
        }
    }

    #[test]
    fn a_denial_that_is_not_copied_takes_along_exactly_the_permissions_that_it_limits() {
        for (denied, operation, name, allowed, is_copied) in [
            ("User:*@192.0.2.1", READ, "a.b.c", "User:a", false),
            ("User:*@192.0.2.1", DESCRIBE, "a.", "User:a", false),
            ("User:*@192.0.2.1", WRITE, "*", "User:a", true),
            ("User:*@192.0.2.1", ALL, "b.", "User:a", true),
            ("User:CN=a,O=b", ALL, "*", EVERYBODY, false),
            ("User:CN=a,O=b", ALL, "*", "User:a", false),
            ("User:CN=a,O=b", ALL, "*", "User:c", true),
            ("Role:guest", READ, "*", "User:a", false),
            (ANONYMOUS, ALL, "*", EVERYBODY, true),
        ] {
            let result = from_kafka(&[
                rule(ALLOW, allowed, READ, "a.b."),
                rule(DENY, denied, operation, name),
            ]);
            assert_eq!(result.rules.len(), usize::from(is_copied), "{result:?}");
        }
    }

    #[test]
    fn a_denial_is_widened_to_all_hosts_and_to_our_name_of_an_internal_topic() {
        let result = from_kafka(&[rule(DENY, "User:a@192.0.2.1", READ, "__consumer_offsets")]);
        assert!(result.inexact(&Rules::new())[0].contains("all hosts"));
        for topic in ["__consumer_offsets", "__offsets"] {
            assert!(
                result
                    .rules
                    .contains_key(&format!("Deny User:a Read on Topic {topic:?}"))
            );
        }
    }
}
