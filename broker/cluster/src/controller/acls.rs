//! Adding and removing rules of who may do what.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{TopicName, TopicNameError};
use highwater_protocol::messages::{
    Acl, AclFilter, AclPattern, AclPermission, CreateAclsResponse, DeleteAclsResponse, DeletedAcls,
    ResourceKind,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::principal::ANONYMOUS;

use super::{ControllerError, Decision};
use crate::metadata::authorizer::Acls;
use crate::metadata::image::ClusterImage;

/// Maximum number of rules in a cluster.
pub const RULES_MAX: usize = 100_000;

/// Maximum number of rules that a request adds or removes. They are one entry of the metadata log.
pub const CHANGED_MAX: usize = 5000;

/// Maximum number of filters in a request. Each is compared with the rules that have its principal and name.
const FILTERS_MAX: usize = 1000;

/// Longest name of a principal or a resource in a rule, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 255;

pub(super) fn invalid(problem: impl Into<String>) -> ControllerError {
    ControllerError::InvalidRule {
        problem: problem.into(),
    }
}

/// Refuses a rule that could never apply, or that does not mean what it seems to.
///
/// # Errors
/// [`ControllerError::InvalidRule`]
pub fn check_acl(acl: &Acl) -> Result<(), ControllerError> {
    let (kind, holder) = acl.principal.split_once(':').unwrap_or_default();
    if holder.len().max(acl.name.len()).max(kind.len()) > NAME_BYTES_MAX {
        return Err(invalid(format!(
            "the names in a rule have at most {NAME_BYTES_MAX} bytes"
        )));
    }
    let is_prefix = acl.pattern == AclPattern::Prefixed;
    let problem = if !matches!(kind, "User" | "Group") || holder.is_empty() {
        "write the principal as User:NAME or Group:NAME"
    } else if (kind, holder) == ("User", ANONYMOUS) {
        "clients that have not logged in cannot be given rights"
    } else if (kind, holder) == ("Group", Acl::ANY) {
        "write User:* for everybody"
    } else if acl.resource == ResourceKind::Cluster && (is_prefix || acl.name != Acl::ANY) {
        "the cluster has the literal name *"
    } else if acl.name.is_empty() || is_prefix && acl.name == Acl::ANY {
        "write the literal name * for all resources"
    } else if acl.resource == ResourceKind::Topic && acl.name != Acl::ANY && acl.name.contains('*')
    {
        "no topic has * in its name; use a prefix"
    } else if let Some(problem) = futile_denial(acl, holder) {
        problem
    } else {
        return Ok(());
    };
    Err(invalid(format!("the rule `{acl}` is not valid: {problem}")))
}

/// Why a denial would miss those that it is meant for. A permission with the same slip is noticed by its user.
fn futile_denial(acl: &Acl, holder: &str) -> Option<&'static str> {
    let is_blank = |c: char| c.is_whitespace() || c.is_control() || c == '\u{feff}';
    let names_topics = acl.resource == ResourceKind::Topic && acl.name != Acl::ANY;
    if acl.permission == AclPermission::Allow {
        None
    } else if holder.trim_matches(is_blank) != holder {
        Some("the name of the principal begins or ends with white space")
    } else if holder != Acl::ANY && holder.ends_with('*') {
        Some("principals have no prefixes; name each, or a group")
    } else if names_topics
        && matches!(
            TopicName::new(&acl.name),
            Err(TopicNameError::Character { .. })
        )
    {
        Some(
            "the names of topics have only letters, digits, `.`, `_` and `-`; write a rule for each name or prefix",
        )
    } else {
        None
    }
}

/// Adds the rules that do not exist yet.
///
/// # Errors
/// [`ControllerError::InvalidRule`].
pub fn create_acls(
    image: &ClusterImage,
    wanted: &[Acl],
) -> Result<Decision<CreateAclsResponse>, ControllerError> {
    if wanted.len() > CHANGED_MAX {
        return Err(invalid(format!(
            "more than {CHANGED_MAX} rules: send several requests"
        )));
    }
    let mut acls = image.security().acls().clone();
    let mut records = Vec::new();
    for acl in wanted {
        check_acl(acl)?;
        if !acls.contains(acl) {
            acls.insert(acl);
            records.push(MetadataRecord::AclAdded { acl: acl.clone() });
        }
    }
    if acls.count() > RULES_MAX {
        return Err(invalid(format!(
            "a cluster has at most {RULES_MAX} rules: use prefixes and groups"
        )));
    }
    // Cannot truncate: at most CHANGED_MAX.
    let reply = CreateAclsResponse {
        created: records.len() as u32,
    };
    Ok(Decision { records, reply })
}

/// Removes the rules that the filters select.
///
/// # Errors
/// [`ControllerError::InvalidRule`] if there are too many of either.
pub fn delete_acls(
    image: &ClusterImage,
    filters: &[AclFilter],
) -> Result<Decision<DeleteAclsResponse>, ControllerError> {
    if filters.len() > FILTERS_MAX {
        return Err(invalid(format!(
            "more than {FILTERS_MAX} filters: send several requests"
        )));
    }
    let mut deleted = vec![DeletedAcls { acls: Vec::new() }; filters.len()];
    let mut records = Vec::new();
    let index = index_of(filters);
    for acl in candidates(image.security().acls(), filters) {
        let selecting = related(&index, &acl).filter(|at| filters[*at].selects(&acl));
        let Some(first) = selecting.min() else {
            continue;
        };
        if records.len() == CHANGED_MAX {
            return Err(invalid(format!(
                "more than {CHANGED_MAX} rules are selected: remove them in parts"
            )));
        }
        deleted[first].acls.push(acl.clone());
        records.push(MetadataRecord::AclRemoved { acl });
    }
    let reply = DeleteAclsResponse { filters: deleted };
    Ok(Decision { records, reply })
}

/// The principal of a filter, and its name together with whether it is `covering`.
type FilterKey<'a> = (Option<&'a str>, Option<(bool, &'a str)>);

/// The positions of filters.
type FilterIndex<'a> = BTreeMap<FilterKey<'a>, Vec<usize>>;

fn index_of(filters: &[AclFilter]) -> FilterIndex<'_> {
    let mut index = FilterIndex::new();
    for (position, filter) in filters.iter().enumerate() {
        let name = filter.name.as_deref().map(|name| (filter.covering, name));
        let key = (filter.principal.as_deref(), name);
        index.entry(key).or_default().push(position);
    }
    index
}

/// The positions of the filters whose principal and name agree with the rule.
fn related<'a>(index: &'a FilterIndex<'a>, acl: &'a Acl) -> impl Iterator<Item = usize> {
    let name = acl.name.as_str();
    // The names that a rule covers are neighbours, and this is the lowest.
    let is_for_all = acl.pattern == AclPattern::Literal && name == Acl::ANY;
    let lowest = if is_for_all { "" } else { name };
    let principals = [None, Some(acl.principal.as_str())].into_iter();
    principals.flat_map(move |principal| {
        let names = [None, Some((false, name))].into_iter();
        let exact = names.filter_map(move |name| index.get(&(principal, name)));
        let start: FilterKey<'a> = (principal, Some((true, lowest)));
        let covered = index.range(start..).map_while(move |(key, positions)| {
            (key.0 == principal && acl.covers(key.1?.1)).then_some(positions)
        });
        exact.chain(covered).flatten().copied()
    })
}

/// The rules that the filters may select, each once. If all filters name a principal and a resource, as those for single rules
/// do, these are looked up.
fn candidates<'a>(acls: &'a Acls, filters: &'a [AclFilter]) -> Box<dyn Iterator<Item = Acl> + 'a> {
    let mut names = BTreeSet::new();
    for filter in filters {
        let (Some(principal), Some(name), false) =
            (&filter.principal, &filter.name, filter.covering)
        else {
            return Box::new(acls.iter());
        };
        names.insert((principal, name));
    }
    let named = names
        .into_iter()
        .flat_map(move |(principal, name)| acls.named(principal, name));
    Box::new(named)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::messages::AclOperation::Read;
    use highwater_protocol::messages::ResourceKind::{Cluster, Topic};

    use super::super::test_cluster::TestCluster;
    use super::*;

    #[test]
    fn the_deletion_of_single_rules_visits_only_those_with_their_principal_and_name() {
        let rule = |user: u32, topic: u32| {
            Acl::allow(&format!("User:{user}"), Read, Topic, &topic.to_string())
        };
        let mut acls = Acls::default();
        for number in 0..400 {
            acls.insert(&rule(number / 20, number % 20));
        }
        acls.insert(&rule(3, 1).prefixed());
        let mut filters = [rule(3, 1), rule(3, 1), rule(77, 1)].map(AclFilter::from);
        let visited: Vec<_> = candidates(&acls, &filters).collect();
        assert_eq!(visited, [rule(3, 1), rule(3, 1).prefixed()]);
        filters[0].covering = true;
        assert_eq!(candidates(&acls, &filters).count(), acls.count());
    }

    #[test]
    fn a_rule_is_compared_with_exactly_the_filters_that_agree_with_its_principal_and_name() {
        let names = ["", "*", "a", "ab", "abc", "ac", "b"];
        let mut filters = Vec::new();
        for principal in [None, Some("User:a"), Some("User:b"), Some("User:c")] {
            for name in names.into_iter().map(Some).chain([None]) {
                filters.extend([false, true, true].map(|covering| AclFilter {
                    principal: principal.map(str::to_owned),
                    name: name.map(str::to_owned),
                    covering,
                    ..AclFilter::ALL
                }));
            }
        }
        let index = index_of(&filters);
        for name in names {
            let literal = Acl::allow("User:b", Read, Topic, name);
            for acl in [literal.clone().prefixed(), literal] {
                let mut compared: Vec<usize> = related(&index, &acl).collect();
                compared.sort_unstable();
                let selecting = (0..filters.len()).filter(|at| filters[*at].selects(&acl));
                assert_eq!(compared, selecting.collect::<Vec<_>>(), "{acl}");
            }
        }
    }

    #[test]
    fn create_acls_skips_duplicates_and_delete_acls_removes_by_filter() {
        let mut cluster = TestCluster::of(1);
        let rule = |name| Acl::allow("User:alice", Read, Topic, name);
        let rules = [
            rule("a"),
            rule("a"),
            rule("a").prefixed(),
            rule("*"),
            rule("b"),
        ];
        for created in [4, 0] {
            let reply = cluster.apply(create_acls(&cluster.image, &rules));
            assert_eq!(reply.created, created);
        }
        let covering = AclFilter {
            name: Some("ab".to_owned()),
            covering: true,
            ..AclFilter::ALL
        };
        let filters = [rule("*").into(), covering];
        let deleted = cluster.apply(delete_acls(&cluster.image, &filters)).filters;
        assert_eq!(deleted[0].acls, [rule("*")]);
        assert_eq!(deleted[1].acls, [rule("a").prefixed()]);
        let left: Vec<_> = cluster.image.security().acls().iter().collect();
        assert_eq!(left, [rule("a"), rule("b")]);
    }

    #[test]
    fn acls_with_an_invalid_principal_or_resource_name_are_refused() {
        let image = TestCluster::of(1).image;
        for acl in [
            Acl::allow("alice", Read, Topic, "a"),
            Acl::allow("User:", Read, Topic, "a"),
            Acl::allow("Node:1", Read, Topic, "a"),
            Acl::allow("User:ANONYMOUS", Read, Topic, "a"),
            Acl::allow("Group:*", Read, Topic, "a"),
            Acl::allow("User:a", Read, Topic, "").prefixed(),
            Acl::allow("User:a", Read, Topic, "*").prefixed(),
            Acl::allow("User:a", Read, Topic, "secret*").denying(),
            Acl::allow("User:a", Read, Topic, "hr,payroll").denying(),
            Acl::allow("User:a", Read, Topic, "hr. ")
                .prefixed()
                .denying(),
            Acl::allow("Group: temps", Read, Topic, "hr").denying(),
            Acl::allow("User:temp-*", Read, Topic, "hr").denying(),
            Acl::allow("User:a", Read, Topic, &"a".repeat(256)),
            Acl::allow("User:a", Read, Cluster, "a"),
        ] {
            let both = [Acl::allow("User:a", Read, Cluster, "*"), acl];
            let refused = create_acls(&image, &both).unwrap_err();
            assert_eq!(refused.code(), ErrorCode::InvalidRequest, "{}", both[1]);
        }
    }

    #[test]
    fn create_acls_refuses_new_acls_above_the_count_limit() {
        let mut image = TestCluster::of(1).image;
        let rule = |number: usize| Acl::allow("User:a", Read, Topic, &number.to_string());
        for acl in (0..RULES_MAX).map(rule) {
            image.apply(&MetadataRecord::AclAdded { acl }).unwrap();
        }
        assert!(create_acls(&image, &[rule(0)]).is_ok());
        assert!(create_acls(&image, &[rule(RULES_MAX)]).is_err());
        assert!(delete_acls(&image, &[AclFilter::ALL]).is_err());
    }
}
