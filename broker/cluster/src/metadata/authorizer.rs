//! The rules of who may do what, and whether they allow an operation. The model is Kafka's: without a rule nothing is
//! allowed, and a rule that denies wins over all that allow.
//!
//! Every produce and fetch request asks, so a question allocates nothing, and its time grows only with the logarithm of the
//! number of rules: they are sorted by principal, then by the kind and the name of the resource. Only a user with
//! [`UNKNOWN_GROUPS`] costs a look-up for each group that has rules.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{Acl, AclOperation, AclPattern, AclPermission, ResourceKind};
use highwater_protocol::metadata_record::MetadataRecord;

const USER: &str = "User";
const GROUP: &str = "Group";

/// Stands for the groups of a user whose token does not list them. It gets the denials of all groups, and the permissions of none. No rule
/// can name this group.
pub const UNKNOWN_GROUPS: &str = Acl::ANY;

/// A set of operations.
type Operations = u16;

const fn bit(operation: AclOperation) -> Operations {
    1 << operation as u8
}

/// For each operation, the operations of the rules with this permission that speak about it.
const fn deciding(permission: AclPermission) -> [Operations; AclOperation::ALL.len()] {
    let all = AclOperation::ALL;
    let mut table = [0; AclOperation::ALL.len()];
    let mut pair = 0;
    while pair < all.len() * all.len() {
        let (requested, ruled) = (all[pair / all.len()], all[pair % all.len()]);
        if requested.is_decided_by(ruled, permission) {
            table[requested as usize] |= bit(ruled);
        }
        pair += 1;
    }
    table
}

const ALLOWING: &[Operations] = &deciding(AclPermission::Allow);
const DENYING: &[Operations] = &deciding(AclPermission::Deny);

/// The operations that the rules with one name allow and deny, by [`AclPermission`].
type Effects = [Operations; 2];

/// The rules of one principal, by [`ResourceKind`], [`AclPattern`] and name.
type Rules = [[BTreeMap<String, Effects>; 2]; 4];

/// The rules of users or of groups, by name. No entry is empty, so that equal sets of rules compare as equal.
type Holders = BTreeMap<String, Arc<Rules>>;

/// All rules. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acls {
    users: Arc<Holders>,
    groups: Arc<Holders>,
    count: usize,
}

/// Somebody who has logged in.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// The name of the user.
    pub user: &'a str,
    /// The groups that its identity provider names, or [`UNKNOWN_GROUPS`].
    pub groups: &'a [Arc<str>],
}

/// The rule that has decided a question.
#[derive(Debug, Clone, Copy)]
pub struct Ruling<'a> {
    principal: (&'static str, &'a str),
    permission: AclPermission,
    operations: Operations,
    resource: ResourceKind,
    pattern: AclPattern,
    name: &'a str,
}

impl Ruling<'_> {
    /// Whether it allows the operation.
    #[must_use]
    pub fn allows(&self) -> bool {
        self.permission == AclPermission::Allow
    }

    /// The rule.
    #[must_use]
    pub fn rule(&self) -> Acl {
        Acl {
            principal: format!("{}:{}", self.principal.0, self.principal.1),
            permission: self.permission,
            operation: AclOperation::ALL[self.operations.trailing_zeros() as usize],
            resource: self.resource,
            pattern: self.pattern,
            name: self.name.to_owned(),
        }
    }
}

impl Acls {
    /// Whether both are clones of the same rules, in constant time. Equal rules need not be the same.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.users, &other.users) && Arc::ptr_eq(&self.groups, &other.groups)
    }

    /// The rule that decides whether `subject` may do this with a resource; `None` if there is none, which means no. The name
    /// of the cluster is [`Acl::ANY`].
    #[must_use]
    pub fn decide<'a>(
        &'a self,
        subject: Subject<'_>,
        operation: AclOperation,
        (resource, name): (ResourceKind, &str),
    ) -> Option<Ruling<'a>> {
        let users = [subject.user, Acl::ANY].into_iter();
        let users = users.filter_map(|user| Some((USER, self.users.get_key_value(user)?)));
        let groups = subject.groups.iter();
        let groups = groups.filter_map(|group| Some((GROUP, self.groups.get_key_value(&**group)?)));
        let is_unknown = subject
            .groups
            .iter()
            .any(|group| **group == *UNKNOWN_GROUPS);
        let possible = is_unknown.then(|| self.groups.iter()).into_iter().flatten();
        let possible = possible.map(|holder| (false, (GROUP, holder)));
        let certain = users.chain(groups).map(|holder| (true, holder));
        // An internal topic has the state of all groups, transactions or subjects, whatever the rules for those say.
        let must_be_named =
            (operation, resource) == (AclOperation::Read, ResourceKind::Topic) && is_internal(name);
        let reaches = |pattern: AclPattern, ruled: &str| {
            !must_be_named || (pattern == AclPattern::Literal && ruled == name)
        };
        let mut allowed = None;
        for (is_certain, (kind, (holder, rules))) in certain.chain(possible) {
            let [literal, prefixed] = &rules[resource as usize];
            let literal = [name, Acl::ANY]
                .into_iter()
                .filter_map(|name| literal.get_key_value(name));
            let literal = literal.map(|found| (AclPattern::Literal, found));
            let prefixed = prefixes(prefixed, name).map(|found| (AclPattern::Prefixed, found));
            for (pattern, (name, [allows, denies])) in literal.chain(prefixed) {
                let ruling = |permission, operations| {
                    (operations != 0).then_some(Ruling {
                        principal: (kind, holder),
                        permission,
                        operations,
                        resource,
                        pattern,
                        name,
                    })
                };
                let denying = denies & DENYING[operation as usize];
                if let Some(denied) = ruling(AclPermission::Deny, denying) {
                    return Some(denied);
                }
                if is_certain && reaches(pattern, name) {
                    let allowing = allows & ALLOWING[operation as usize];
                    allowed = allowed.or(ruling(AclPermission::Allow, allowing));
                }
            }
        }
        allowed
    }

    /// A rule that may keep `subject` from describing some name with this prefix. Only the first character of the prefix narrows
    /// the search, so that nobody can spell out a denied name by asking.
    #[must_use]
    pub fn hiding<'a>(
        &'a self,
        subject: Subject<'_>,
        resource: ResourceKind,
        prefix: &str,
    ) -> Option<Ruling<'a>> {
        let users = [subject.user, Acl::ANY].into_iter();
        let users = users.filter_map(|user| self.users.get(user));
        let is_member = |name: &str| {
            let mut own = subject.groups.iter();
            own.any(|group| **group == *name || **group == *UNKNOWN_GROUPS)
        };
        let groups = self.groups.iter();
        let groups = groups.filter_map(|(name, rules)| is_member(name).then_some(rules));
        let first = &prefix[..prefix.chars().next().map_or(0, char::len_utf8)];
        let operation = AclOperation::Describe;
        let rules = users.chain(groups);
        let mut named = rules.flat_map(|rules| rules[resource as usize].iter().flatten());
        let (name, _) = named.find(|(name, [_, denies])| {
            *denies & DENYING[operation as usize] != 0 && name.starts_with(first)
        })?;
        self.decide(subject, operation, (resource, name.as_str()))
    }

    /// The number of rules.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether exactly this rule exists.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let rules = self.rules_of(&acl.principal);
        let names = rules.map(|rules| &rules[acl.resource as usize][acl.pattern as usize]);
        let effects = names.and_then(|names| names.get(&acl.name));
        effects.is_some_and(|effects| effects[acl.permission as usize] & bit(acl.operation) != 0)
    }

    /// All rules, by principal.
    pub fn iter(&self) -> impl Iterator<Item = Acl> {
        let users = self.users.iter().map(|holder| (USER, holder));
        let groups = self.groups.iter().map(|holder| (GROUP, holder));
        users
            .chain(groups)
            .flat_map(|(kind, (holder, rules))| listed(&format!("{kind}:{holder}"), rules, None))
    }

    /// The rules of a principal that have exactly this name, in the order of [`Self::iter`]. It visits no others.
    pub(crate) fn named(&self, principal: &str, name: &str) -> Vec<Acl> {
        let rules = self.rules_of(principal);
        rules.map_or_else(Vec::new, |rules| listed(principal, rules, Some(name)))
    }

    /// The rules that allow something to the user of this name.
    pub(crate) fn allowing(&self, user: &str) -> Vec<Acl> {
        let rules = self.users.get(user);
        let mut acls = rules.map_or_else(Vec::new, |rules| {
            listed(&format!("{USER}:{user}"), rules, None)
        });
        acls.retain(|acl| acl.permission == AclPermission::Allow);
        acls
    }

    fn rules_of(&self, principal: &str) -> Option<&Arc<Rules>> {
        match principal.split_once(':')? {
            (USER, name) => self.users.get(name),
            (GROUP, name) => self.groups.get(name),
            _ => None,
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.iter().map(|acl| MetadataRecord::AclAdded { acl })
    }

    pub(crate) fn insert(&mut self, acl: &Acl) {
        if !self.contains(acl) && self.toggle(acl) {
            self.count += 1;
        }
    }

    pub(crate) fn remove(&mut self, acl: &Acl) {
        if self.contains(acl) && self.toggle(acl) {
            self.count -= 1;
        }
    }

    /// Adds the rule if it is missing, and otherwise removes it. Returns false for a principal that no rule can have.
    fn toggle(&mut self, acl: &Acl) -> bool {
        let (holders, holder) = match acl.principal.split_once(':') {
            Some((USER, name)) => (Arc::make_mut(&mut self.users), name),
            Some((GROUP, name)) => (Arc::make_mut(&mut self.groups), name),
            _ => return false,
        };
        let rules = Arc::make_mut(holders.entry(holder.to_owned()).or_default());
        let names = &mut rules[acl.resource as usize][acl.pattern as usize];
        let effects = names.entry(acl.name.clone()).or_default();
        effects[acl.permission as usize] ^= bit(acl.operation);
        if *effects == Effects::default() {
            names.remove(&acl.name);
        }
        if rules.as_flattened().iter().all(BTreeMap::is_empty) {
            holders.remove(holder);
        }
        true
    }
}

/// The rules of a principal, or `only` those with one name.
fn listed(principal: &str, rules: &Rules, only: Option<&str>) -> Vec<Acl> {
    let bound = only.map_or(Bound::Unbounded, Bound::Included);
    let mut acls = Vec::new();
    for (resource, patterns) in ResourceKind::ALL.into_iter().zip(rules) {
        for (pattern, names) in [AclPattern::Literal, AclPattern::Prefixed]
            .into_iter()
            .zip(patterns)
        {
            for (name, [allows, denies]) in names.range::<str, _>((bound, bound)) {
                for operation in AclOperation::ALL {
                    let acl = || Acl {
                        pattern,
                        ..Acl::allow(principal, operation, resource, name)
                    };
                    acls.extend((allows & bit(operation) != 0).then(acl));
                    acls.extend((denies & bit(operation) != 0).then(|| acl().denying()));
                }
            }
        }
    }
    acls
}

/// The entries whose keys are prefixes of `name`, the longest first. It jumps over other keys: a prefix of `name` that sorts
/// before such a key is also a prefix of what that key and `name` have in common.
pub fn prefixes<'a, 'n, T>(
    sorted: &'a BTreeMap<String, T>,
    name: &'n str,
) -> impl Iterator<Item = (&'a String, &'a T)> + use<'a, 'n, T> {
    let mut longest = Some(name);
    std::iter::from_fn(move || {
        loop {
            let bounds = (Bound::Unbounded, Bound::Included(longest?));
            let (key, value) = sorted.range::<str, _>(bounds).next_back()?;
            let shortened = |length| &name[..name.floor_char_boundary(length)];
            if name.starts_with(key.as_str()) {
                longest = key.len().checked_sub(1).map(shortened);
                return Some((key, value));
            }
            let common = key.bytes().zip(name.bytes()).take_while(|(a, b)| a == b);
            longest = Some(shortened(common.count()));
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::controller::test_cluster::replay;
    use crate::metadata::image::ClusterImage;

    /// Two of the letters have the same first byte.
    const NAME: &str = "[aäö]{1,3}";

    #[test]
    fn a_user_with_unknown_groups_gets_the_denials_of_all_groups_and_the_rights_of_none() {
        let (read, topic) = (AclOperation::Read, ResourceKind::Topic);
        let mut acls = Acls::default();
        for name in ["orders", "payroll"] {
            acls.insert(&Acl::allow("User:*", read, topic, name));
        }
        acls.insert(&Acl::allow("Group:temps", read, topic, "payroll").denying());
        acls.insert(&Acl::allow("Group:board", read, topic, "plans"));
        let may_read = |groups: &[Arc<str>]| {
            ["orders", "payroll", "plans"].map(|name| {
                let ruling = acls.decide(Subject { user: "a", groups }, read, (topic, name));
                ruling.is_some_and(|ruling| ruling.allows())
            })
        };
        assert_eq!(may_read(&[]), [true, true, false]);
        assert_eq!(may_read(&[UNKNOWN_GROUPS.into()]), [true, false, false]);
    }

    #[test]
    fn only_a_rule_that_names_an_internal_topic_lets_a_user_read_it() {
        let (read, topic) = (AclOperation::Read, ResourceKind::Topic);
        let mut acls = Acls::default();
        acls.insert(&Acl::allow("User:*", AclOperation::All, topic, "*"));
        acls.insert(&Acl::allow("User:a", read, topic, "__").prefixed());
        acls.insert(&Acl::allow("User:a", read, topic, "__offsets"));
        let may = |operation: AclOperation| {
            [
                "__own",
                "__offsets",
                "__transactions",
                "__highwater_schemas",
            ]
            .map(|name| {
                let ruling = acls.decide(
                    Subject {
                        user: "a",
                        groups: &[],
                    },
                    operation,
                    (topic, name),
                );
                ruling.is_some_and(|ruling| ruling.allows())
            })
        };
        assert_eq!(may(read), [true, true, false, false]);
        assert_eq!(may(AclOperation::Describe), [true; 4]);
    }

    fn operation() -> impl Strategy<Value = AclOperation> {
        select(AclOperation::ALL.to_vec())
    }

    fn kind() -> impl Strategy<Value = ResourceKind> {
        select(vec![ResourceKind::Topic, ResourceKind::Group])
    }

    fn rule() -> impl Strategy<Value = Acl> {
        let principal = select(vec!["User:a", "User:b", "User:*", "Group:a", "Group:b"]);
        let name = prop_oneof![5 => NAME, 1 => Just("*".to_owned())];
        (principal, operation(), kind(), name, any::<bool>(), 0..4).prop_map(
            |(principal, operation, kind, name, is_prefix, effect)| {
                let acl = Acl::allow(principal, operation, kind, &name);
                let acl = if is_prefix { acl.prefixed() } else { acl };
                if effect == 0 { acl.denying() } else { acl }
            },
        )
    }

    /// The rules that speak about a question, as the documentation describes them.
    fn relevant<'a>(
        rules: &'a [Acl],
        principals: &[String],
        operation: AclOperation,
        (kind, name): (ResourceKind, &str),
    ) -> Vec<&'a Acl> {
        use AclOperation::*;
        let includes = |rule: &Acl| {
            matches!(
                (rule.permission, rule.operation, operation),
                (_, All, _)
                    | (
                        AclPermission::Allow,
                        Read | Write | Delete | Alter,
                        Describe
                    )
                    | (AclPermission::Allow, AlterConfigs, DescribeConfigs)
            )
        };
        let rules = rules
            .iter()
            .filter(|rule| principals.contains(&rule.principal));
        let rules = rules.filter(|rule| rule.resource == kind && rule.covers(name));
        rules
            .filter(|rule| rule.operation == operation || includes(rule))
            .collect()
    }

    proptest! {
        #[test]
        fn the_authorizer_agrees_with_a_naive_model(
            added in prop::collection::vec(rule(), 0..120),
            removed in prop::collection::vec(any::<prop::sample::Index>(), 0..40),
            questions in prop::collection::vec(("[abc]", prop::collection::vec("[abc]", 0..3), operation(), kind(), NAME), 40),
        ) {
            let mut image = ClusterImage::default();
            let mut model: Vec<Acl> = Vec::new();
            for acl in &added {
                image.apply(&MetadataRecord::AclAdded { acl: acl.clone() }).unwrap();
                model.retain(|other| other != acl);
                model.push(acl.clone());
            }
            for index in removed.iter().filter(|_| !added.is_empty()) {
                let acl = index.get(&added).clone();
                model.retain(|other| *other != acl);
                image.apply(&MetadataRecord::AclRemoved { acl }).unwrap();
            }
            let acls = image.security().acls();
            prop_assert_eq!((acls.count(), acls.iter().count()), (model.len(), model.len()));
            prop_assert!(acls.iter().all(|acl| model.contains(&acl)));
            prop_assert_eq!(&replay(&image.snapshot()), &image);

            for (user, groups, operation, kind, name) in questions {
                let mut principals = vec![format!("User:{user}"), "User:*".to_owned()];
                principals.extend(groups.iter().map(|group| format!("Group:{group}")));
                let relevant = relevant(&model, &principals, operation, (kind, &name));
                let all_allow = relevant.iter().all(|rule| rule.permission == AclPermission::Allow);
                let groups: Vec<Arc<str>> = groups.into_iter().map(Arc::from).collect();
                let ruling = acls.decide(Subject { user: &user, groups: &groups }, operation, (kind, &name));
                prop_assert_eq!(ruling.map(|ruling| ruling.allows()), (!relevant.is_empty()).then_some(all_allow));
                prop_assert!(ruling.is_none_or(|ruling| relevant.contains(&&ruling.rule())));
            }
        }
    }
}
