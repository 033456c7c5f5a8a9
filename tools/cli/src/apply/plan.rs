//! Compares the declared state with the present one: a pure function.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;

use highwater_client::{Acl, AclPermission, DeletedUser, Quota, Timestamp};
use highwater_protocol::messages::{PROTECTED, PROTECTED_RECORDS};

use super::caller::Caller;
use super::change::{Change, ISR_MIN_KEY, Setting, UserEdit};
use super::state::{State, Topic, User, quota_name};
use super::topic_settings::is_same;
use crate::exit::{Exit, Failure};
use crate::output::{self, printable};

/// Pruning leaves these settings alone. A reset of the first three stores a value again, and would never converge. A reset of
/// the others can delete records, or allow the deletion of the topic.
const NEVER_RESET: [&str; 8] = [
    "tiered",
    "durability",
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "protected",
    "remote.storage.enable",
    "remote.log.copy.disable",
];

/// A topic with `protected=records` always has values of these too.
const STORED_BY_PROTECTION: [&str; 2] = ["delete.retention.ms", "min.compaction.lag.ms"];

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// In the order in which they are made.
    pub(super) changes: Vec<Change>,
    /// Differences that cannot or must not be removed. With any of them, no change is made.
    pub(super) problems: Vec<Failure>,
    /// Differences that no change removes, and that do not stop the command.
    pub(super) warnings: Vec<String>,
    /// Undeclared entries that are not pruned, because the caller's access may depend on them.
    pub(super) kept: Vec<String>,
    /// Number of entries and settings that pruning would remove, if it is off.
    pub(super) undeclared: u64,
    prunes: bool,
}

impl Plan {
    pub(super) fn new(declared: &State, present: &State, caller: &Caller, prunes: bool) -> Self {
        let mut plan = Self {
            prunes,
            ..Self::default()
        };
        let mut used = BTreeSet::new();
        if let (Some(declared), Some(present)) = (&declared.queues, &present.queues) {
            used = plan.queues(declared, present);
        }
        if let (Some(declared), Some(present)) = (&declared.topics, &present.topics) {
            plan.topics(declared, present, &used);
        }
        if let (Some(declared), Some(present)) = (&declared.users, &present.users) {
            plan.users(declared, present, caller);
        }
        if let (Some(declared), Some(present)) = (&declared.deleted_users, &present.deleted_users) {
            plan.deleted_users(declared, present);
        }
        plan.check_rules_outlast_users(declared.acls.as_deref().unwrap_or_default());
        let mut users = present.users.iter().flatten();
        // ACLs do not apply to administrators.
        let is_administrator = users.any(|(name, user)| user.administrator && caller.is(name));
        if let (Some(declared), Some(present)) = (&declared.acls, &present.acls) {
            plan.acls(declared, present, |acl| {
                !is_administrator && caller.depends_on(acl)
            });
        }
        if let (Some(declared), Some(present)) = (&declared.quotas, &present.quotas) {
            plan.quotas(declared, present);
        }
        plan.changes.sort_by_key(|change| rank(change, caller));
        plan
    }

    /// Counts something undeclared, and returns whether to remove it.
    pub(super) fn prunes_one(&mut self) -> bool {
        self.undeclared += u64::from(!self.prunes);
        self.prunes
    }

    fn problem(&mut self, code: &'static str, message: String, hint: &str) {
        self.problems
            .push(Failure::new(Exit::Error, code, message).hint(hint));
    }

    fn topics(
        &mut self,
        declared: &BTreeMap<String, Topic>,
        present: &BTreeMap<String, Topic>,
        used: &BTreeSet<String>,
    ) {
        for (name, wanted) in declared {
            match present.get(name) {
                Some(found) => self.topic(name, wanted, found),
                None => self
                    .changes
                    .push(Change::CreateTopic(name.clone(), wanted.clone())),
            }
        }
        for name in present.keys() {
            if !declared.contains_key(name) && !used.contains(name) && self.prunes_one() {
                self.changes.push(Change::DeleteTopic(name.clone()));
            }
        }
    }

    fn topic(&mut self, name: &str, wanted: &Topic, found: &Topic) {
        let mut added = None;
        match found.partitions.zip(wanted.partitions) {
            Some((from, to)) if from < to => {
                let topic = name.to_owned();
                added = Some(Change::AddPartitions { topic, from, to });
            }
            Some((from, to)) if from > to => self.problem(
                "InvalidPartitions",
                format!("topic {name} has {from} partitions, and the file declares {to}"),
                "partitions cannot be removed; correct the file, or declare a new topic",
            ),
            _ => {}
        }
        let counts = found.replicas.zip(wanted.replicas);
        let counts = counts.filter(|(from, to)| from != to);
        let isr_min = wanted.settings.get(ISR_MIN_KEY);
        if let Some((_, to)) = counts
            && let Some(isr_min) = isr_min.and_then(|value| value.parse::<u16>().ok())
            && isr_min > to
        {
            self.problem(
                "InvalidReplicationFactor",
                format!("the file declares replicas = {to} and {ISR_MIN_KEY} = {isr_min} for topic {name}"),
                "nothing could be committed with fewer replicas than the minimum; correct the file",
            );
        }
        let mut never_reset = NEVER_RESET.to_vec();
        if found
            .settings
            .get(PROTECTED)
            .is_some_and(|value| value == PROTECTED_RECORDS)
        {
            never_reset.extend(STORED_BY_PROTECTION);
        }
        let mut settings = self.settings(&wanted.settings, &found.settings, &never_reset);
        settings.retain(|one| match (&one.from, &one.to) {
            (Some(from), Some(to)) => !is_same(&one.key, from, to),
            _ => true,
        });
        let configured =
            (!settings.is_empty()).then(|| Change::Configure(name.to_owned(), settings));
        let replicated = counts.map(|(from, to)| Change::SetReplicas {
            topic: name.to_owned(),
            from,
            to,
        });
        // The minimum falls before the replicas do, and rises after them.
        let changes = if counts.is_some_and(|(from, to)| to < from) {
            [configured, replicated, added]
        } else {
            [replicated, added, configured]
        };
        self.changes.extend(changes.into_iter().flatten());
    }

    pub(super) fn settings(
        &mut self,
        wanted: &BTreeMap<String, String>,
        found: &BTreeMap<String, String>,
        never_reset: &[&str],
    ) -> Vec<Setting> {
        let mut settings = Vec::new();
        for (key, to) in wanted {
            let from = found.get(key);
            if from != Some(to) {
                let (key, from, to) = (key.clone(), from.cloned(), Some(to.clone()));
                settings.push(Setting { key, from, to });
            }
        }
        for (key, from) in found {
            let stays = wanted.contains_key(key) || never_reset.contains(&key.as_str());
            if !stays && self.prunes_one() {
                let (key, from, to) = (key.clone(), Some(from.clone()), None);
                settings.push(Setting { key, from, to });
            }
        }
        settings
    }

    fn users(
        &mut self,
        declared: &BTreeMap<String, User>,
        present: &BTreeMap<String, User>,
        caller: &Caller,
    ) {
        let nobody = User::default();
        for (name, wanted) in declared {
            let found = present.get(name);
            let before = found.unwrap_or(&nobody);
            let password = wanted.password.clone();
            let edit = UserEdit {
                administrator: Some(wanted.administrator).filter(|is| *is != before.administrator),
                password: password.filter(|_| before.password.is_none()),
            };
            if found.is_none() {
                self.changes.push(Change::CreateUser(name.clone(), edit));
            } else if edit.administrator == Some(false) && caller.is(name) {
                self.problem(
                    "OwnAccess",
                    format!("the file demotes {name}, the user that runs this command"),
                    "add `administrator = true`, or run the command as another administrator",
                );
            } else if edit.administrator.is_some() || edit.password.is_some() {
                self.changes.push(Change::AlterUser(name.clone(), edit));
            }
        }
        let mut has_administrator = declared.values().any(|user| user.administrator);
        for (name, user) in present {
            if declared.contains_key(name) {
                continue;
            }
            if caller.is(name) {
                self.kept
                    .extend(self.prunes.then(|| format!("user {name}")));
            } else if self.prunes_one() {
                self.changes.push(Change::DeleteUser(name.clone()));
                continue;
            }
            has_administrator |= user.administrator;
        }
        if !has_administrator && present.values().any(|user| user.administrator) {
            self.problem(
                "PreconditionFailed",
                "the cluster would have no administrator left".to_owned(),
                "declare a user with `administrator = true`",
            );
        }
    }

    fn deleted_users(
        &mut self,
        declared: &BTreeMap<String, Timestamp>,
        present: &BTreeMap<String, Timestamp>,
    ) {
        for (name, at) in declared {
            if present.get(name).is_none_or(|known| known < at) {
                let user = DeletedUser::new(name.clone(), *at);
                self.changes.push(Change::EndCertificates(user));
            }
        }
    }

    /// The deletion of a user would remove declared rules that allow it something.
    fn check_rules_outlast_users(&mut self, declared: &[Acl]) {
        let allowing = declared
            .iter()
            .filter(|acl| acl.permission == AclPermission::Allow);
        let users: HashSet<_> = allowing
            .filter_map(|acl| acl.principal.strip_prefix("User:"))
            .collect();
        let deleted = self.changes.iter().find_map(|change| match change {
            Change::DeleteUser(name) if users.contains(name.as_str()) => Some(name.clone()),
            _ => None,
        });
        if let Some(name) = deleted {
            self.problem(
                "PreconditionFailed",
                format!("the file gives permissions to the user {name}, whom --prune would delete with all its permissions"),
                "declare the user, or remove its ACLs from the file",
            );
        }
    }

    fn acls(&mut self, declared: &[Acl], present: &[Acl], is_vital: impl Fn(&Acl) -> bool) {
        let names = |acls: &[Acl]| acls.iter().map(Acl::to_string).collect::<HashSet<_>>();
        let (wanted, found) = (names(declared), names(present));
        for acl in declared {
            if found.contains(&acl.to_string()) {
                continue;
            }
            if acl.permission == AclPermission::Deny && is_vital(acl) {
                self.problem(
                    "OwnAccess",
                    format!("`{acl}` may lock out the user that runs this command"),
                    "run the command as an administrator",
                );
            } else {
                self.changes.push(Change::CreateAcl(acl.clone()));
            }
        }
        for acl in present {
            if wanted.contains(&acl.to_string()) {
                continue;
            }
            if acl.permission == AclPermission::Allow && is_vital(acl) {
                self.kept.extend(self.prunes.then(|| format!("acl {acl}")));
            } else if self.prunes_one() {
                self.changes.push(Change::DeleteAcl(acl.clone()));
            }
        }
    }

    fn quotas(&mut self, declared: &[Quota], present: &[Quota]) {
        let mut found: HashMap<_, _> = present.iter().map(|one| (quota_name(one), one)).collect();
        for to in declared {
            let from = found.remove(&quota_name(to));
            if from != Some(to) {
                let (from, to) = (from.cloned(), to.clone());
                self.changes.push(Change::SetQuota { from, to });
            }
        }
        for quota in present {
            if found.contains_key(&quota_name(quota)) && self.prunes_one() {
                self.changes.push(Change::DeleteQuota(quota.clone()));
            }
        }
    }
}

/// The place of a change in the order. If a run stops half-way, no principal has a permission that it has neither before nor after
/// the whole plan, and an administrator is left.
fn rank(change: &Change, caller: &Caller) -> u8 {
    let denies = |acl: &Acl| acl.permission == AclPermission::Deny;
    match change {
        // Topics come before ACLs, which may take the caller's permissions to them away.
        Change::CreateTopic(..)
        | Change::AddPartitions { .. }
        | Change::SetReplicas { .. }
        | Change::Configure(..) => 0,
        Change::SetQueue(..) | Change::DeleteQueue(_) | Change::DeleteTopic(_) => 1,
        // The caller's own certificate may be among them.
        Change::EndCertificates(user) if caller.is(&user.name) => 12,
        Change::EndCertificates(_) => 2,
        Change::CreateAcl(acl) if denies(acl) => 2,
        Change::CreateAcl(_) => 3,
        Change::DeleteAcl(acl) if !denies(acl) => 4,
        Change::DeleteAcl(_) => 10,
        Change::CreateUser(..) => 6,
        // A new password ends the caller's login.
        Change::AlterUser(name, edit) if caller.is(name) && edit.password.is_some() => 11,
        Change::AlterUser(_, edit) if edit.administrator != Some(false) => 7,
        Change::AlterUser(..) => 8,
        Change::DeleteUser(_) => 9,
        Change::SetQuota { .. } | Change::DeleteQuota(_) => 5,
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for change in &self.changes {
            let change = change.describe();
            let sign = match change.action {
                "create" => '+',
                "delete" => '-',
                _ => '~',
            };
            writeln!(f, "{sign} {} {}", change.kind, printable(&change.name))?;
            for detail in &change.details {
                writeln!(f, "    {}", printable(detail))?;
            }
        }
        for kept in &self.kept {
            let kept = printable(kept);
            writeln!(f, "= {kept} stays: your own access depends on it")?;
        }
        if self.undeclared > 0 {
            let items = output::count(self.undeclared, "undeclared item");
            writeln!(f, "{items} left alone; --prune --dry-run lists them")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::file::parse;
    use super::*;

    fn plan(declared: &str, present: &str, caller: &Caller) -> Plan {
        let [declared, present] =
            [declared, present].map(|text| parse(Path::new("f"), text).unwrap());
        Plan::new(&declared, &present, caller, true)
    }

    #[test]
    fn the_apply_command_does_not_lock_out_the_user_who_runs_it() {
        let ops = Caller::Named(vec!["ops".to_owned()]);
        let present = "
            user = [{ name = 'root', administrator = true }, { name = 'ops' }]
            acl = [
                { principal = 'ops', allow = 'alter', cluster = true },
                { principal = 'Group:sre', allow = 'alter', cluster = true },
            ]";
        let only_root = "user = [{ name = 'root', administrator = true }]\nacl = []";
        let by_ops = plan(only_root, present, &ops);
        let counts = |plan: &Plan| (plan.kept.len(), plan.changes.len());
        assert_eq!(counts(&by_ops), (2, 1), "{by_ops}");
        // The groups of a token are not known, so the ACL of the group stays too.
        let by_token = plan("acl = []", present, &Caller::Bearer);
        assert_eq!(counts(&by_token), (2, 0));

        let root = Caller::Named(vec!["root".to_owned()]);
        let denial = "acl = [{ principal = '*', deny = 'all', cluster = true }]";
        assert!(plan(denial, present, &root).problems.is_empty());
        let rights_of_deleted = "user = [{ name = 'root', administrator = true }]
            acl = [{ principal = 'ops', allow = 'alter', cluster = true }]";
        for (declared, caller, code) in [
            (denial, &ops, "OwnAccess"),
            ("user = [{ name = 'root' }]", &root, "OwnAccess"),
            ("user = []", &ops, "PreconditionFailed"),
            (rights_of_deleted, &root, "PreconditionFailed"),
        ] {
            assert_eq!(plan(declared, present, caller).problems[0].code, code);
        }
    }

    #[test]
    fn deny_acls_are_added_before_and_removed_after_allow_acls() {
        let rules = |name: &str| {
            format!("[[acl]]\nprincipal = '{name}'\nallow = 'read'\ndeny = 'write'\ntopics = 'a'")
        };
        let expected = "\
+ acl Deny User:new Write on Topic \"a\"
+ acl Allow User:new Read on Topic \"a\"
- acl Allow User:old Read on Topic \"a\"
- acl Deny User:old Write on Topic \"a\"
";
        let plan = plan(&rules("new"), &rules("old"), &Caller::Named(Vec::new()));
        assert_eq!(plan.to_string(), expected);
    }
}
