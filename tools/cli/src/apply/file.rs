//! Reads the declared state from a file, and checks everything that can be checked without a cluster.

use std::collections::{BTreeMap, HashSet};
use std::io::ErrorKind;
use std::num::NonZero;
use std::path::Path;

use highwater_client::{
    Acl, AclPattern, AclPermission, Quota, QuotaEntity, QuotaLimit, ResourceKind, Secret,
    Timestamp, TopicName,
};
use highwater_cluster::controller::acls::check_acl;
use highwater_cluster::controller::quotas::checked_quota;
use highwater_config::{MIRROR_ID, RESTORE_ID, input, kafka, syntax_problem};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::principal::is_user_name;
use highwater_protocol::text::{self, TextError};
use highwater_protocol::time::When;
use toml::de::DeTable;

use super::fields::{Field, Fields, Source};
use super::state::{ENTITY_KEYS, State, Topic, User, quota_name};
use super::{queues, topic_settings};
use crate::exit::{Exit, Failure};
use crate::{acl, quota};

/// Size limit of a file: enough for the 100,000 ACLs that a cluster can have.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// The key that lists each kind of named resource of an ACL.
pub(super) const RESOURCE_KEYS: [(&str, ResourceKind); 3] = [
    ("topics", ResourceKind::Topic),
    ("groups", ResourceKind::Group),
    ("transactional-ids", ResourceKind::TransactionalId),
];

/// Reads a file and the password files that it names. Returns all faults at once.
pub(super) fn read(path: &Path) -> Result<State, Vec<Failure>> {
    let error = match input::read(path, FILE_BYTES_MAX).and_then(|bytes| text::decode(&bytes)) {
        Ok(text) => return parse(path, &text),
        Err(error) => error,
    };
    let exit = match &error {
        TextError::Io(error) if error.kind() == ErrorKind::NotFound => Exit::NotFound,
        _ => Exit::Error,
    };
    let message = format!("cannot read {}: {error}", path.display());
    Err(vec![Failure::new(exit, "InvalidFile", message)])
}

/// Like [`read`], for the text of the file.
pub(super) fn parse(path: &Path, text: &str) -> Result<State, Vec<Failure>> {
    let source = Source::new(path, text);
    let table = DeTable::parse(text).map_err(|error| {
        // Without the quotation of the line, which may have a secret by mistake.
        let (at, problem) = syntax_problem(text, &error);
        source.fault(at, problem);
        source.failures()
    })?;
    // Every cluster would match it, and most likely the program that writes it has failed.
    if table.get_ref().is_empty() {
        let problem = "the file declares nothing; `highwater apply --help` has an example";
        source.fault(0, problem);
    }
    let mut root = Fields::new(&source, 0, table.get_ref());
    let mut entries = |key| root.take(key).map(|field| field.tables());
    let dir = input::directory(source.path);
    let state = State {
        topics: entries("topic").map(|tables| by_name(tables, topic_name, topic)),
        queues: entries("queue")
            .map(|tables| by_name(tables, |name| Ok(name.to_owned()), queues::of_file)),
        users: entries("user").map(|tables| by_name(tables, user_name, |one| user(one, dir))),
        deleted_users: entries("deleted-user").map(|tables| by_name(tables, user_name, deletion)),
        acls: entries("acl").map(acls),
        quotas: entries("quota").map(quotas),
    };
    root.finish();
    let failures = source.failures();
    failures.is_empty().then_some(state).ok_or(failures)
}

fn by_name<T>(
    tables: Vec<Fields<'_>>,
    check_name: fn(&str) -> Result<String, String>,
    read: impl Fn(&mut Fields<'_>) -> T,
) -> BTreeMap<String, T> {
    let mut entries = BTreeMap::new();
    for mut fields in tables {
        let name = fields.require("name");
        let name = name.and_then(|name| name.parse(check_name));
        let entry = read(&mut fields);
        if let Some(name) = name
            && entries.insert(name.clone(), entry).is_some()
        {
            fields.fault(format_args!("{name} is declared twice"));
        }
        fields.finish();
    }
    entries
}

fn topic_name(name: &str) -> Result<String, String> {
    match TopicName::new(name) {
        Ok(_) if is_internal(name) => Err("the cluster manages this topic itself".to_owned()),
        Ok(_) => Ok(name.to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

fn user_name(name: &str) -> Result<String, String> {
    match is_user_name(name) {
        true => Ok(name.to_owned()),
        false => Err("a user cannot have this name".to_owned()),
    }
}

fn positive<T: std::str::FromStr>(field: &Field<'_>) -> Option<T> {
    field.parse(|text| text.parse().map_err(|_| "write a number of at least 1"))
}

fn topic(fields: &mut Fields<'_>) -> Topic {
    let partitions = fields.take("partitions").as_ref().and_then(positive);
    let replicas = fields.take("replicas").as_ref().and_then(positive);
    let mut settings = BTreeMap::new();
    for field in fields.take_table("settings") {
        let Some(value) = field.text() else { continue };
        match topic_settings::declared(&field.key, &value) {
            _ if field.key == RESTORE_ID => field.report("only a restore sets `restore.id`"),
            _ if kafka::of_text_key(&field.key).is_some() => {
                field.report("only Kafka's clients set this");
            }
            _ if field.key == MIRROR_ID => field.report("only a mirror sets `mirror.id`"),
            Ok(Some((key, value))) => {
                if settings.insert(key.clone(), value).is_some() {
                    field.report(format_args!("`{key}` is set twice"));
                }
            }
            Ok(None) => {}
            Err(error) => field.report(error),
        }
    }
    Topic {
        partitions: partitions.map(NonZero::<u32>::get),
        replicas: replicas.map(NonZero::<u16>::get),
        settings,
    }
}

fn user(fields: &mut Fields<'_>, dir: &Path) -> User {
    let administrator = fields.take("administrator").and_then(|field| field.flag());
    let password = fields.take("password.file");
    let password = password.and_then(|field| field.parse(|file| Secret::read(&dir.join(file))));
    if let Some(field) = fields.take_unlisted("password") {
        field.report("a password does not belong in this file; name its file with `password.file`");
    }
    User::new(administrator.unwrap_or(false), password)
}

/// A relative time would end further certificates with every run.
fn deletion(fields: &mut Fields<'_>) -> Timestamp {
    let at = fields.require("at").and_then(|field| {
        field.parse(|text| match When::parse(text) {
            Some(When::Absolute(at)) => Ok(at),
            _ => Err("write a time such as \"2026-01-31T12:00Z\""),
        })
    });
    at.unwrap_or_default()
}

fn acls(tables: Vec<Fields<'_>>) -> Vec<Acl> {
    let mut seen = HashSet::new();
    let all = tables.into_iter().flat_map(acls_of_entry);
    all.filter(|acl| seen.insert(acl.to_string())).collect()
}

/// An entry stands for each of its operations on each of its resources. Repetitions are dropped before they multiply.
fn acls_of_entry(mut fields: Fields<'_>) -> Vec<Acl> {
    let principal = fields.require("principal");
    let principal = principal.and_then(|field| field.parse(acl::principal));
    let mut operations = Vec::new();
    for (key, permission) in [
        ("allow", AclPermission::Allow),
        ("deny", AclPermission::Deny),
    ] {
        let Some(field) = fields.take(key) else {
            continue;
        };
        for text in field.texts() {
            let operation = acl::operation(text)
                .map_or_else(|known| field.fault(format!("not {text:?}: {known}")), Some);
            if !operations.contains(&(permission, operation)) {
                operations.push((permission, operation));
            }
        }
    }
    let mut flag = |key| fields.take(key).and_then(|field| field.flag()) == Some(true);
    let (is_literal, has_cluster) = (flag("literal"), flag("cluster"));
    let mut resources = Vec::new();
    if has_cluster {
        resources.push((ResourceKind::Cluster, (AclPattern::Literal, Acl::ANY)));
    }
    for (key, kind) in RESOURCE_KEYS {
        let mut names = fields.take(key).map_or_else(Vec::new, |one| one.texts());
        let mut seen = HashSet::new();
        names.retain(|name| seen.insert(*name));
        resources.extend(names.into_iter().map(|name| match is_literal {
            true => (kind, (AclPattern::Literal, name)),
            false => (kind, acl::pattern(name)),
        }));
    }
    if operations.is_empty() {
        fields.fault("the ACL has no operation; add `allow` or `deny`");
    }
    if resources.is_empty() {
        fields.fault("the ACL has no resource; add `topics`, `groups`, `transactional-ids` or `cluster = true`");
    }
    let mut acls = Vec::new();
    for (resource, (pattern, name)) in resources {
        for (permission, operation) in operations.iter().copied() {
            let (Some(principal), Some(operation)) = (&principal, operation) else {
                continue;
            };
            let acl = Acl {
                permission,
                pattern,
                ..Acl::allow(principal, operation, resource, name)
            };
            match check_acl(&acl) {
                Ok(()) => acls.push(acl),
                Err(error) => fields.fault(error),
            }
        }
    }
    fields.finish();
    acls
}

fn quotas(tables: Vec<Fields<'_>>) -> Vec<Quota> {
    let (mut quotas, mut seen) = (Vec::new(), HashSet::new());
    for mut fields in tables {
        let entities = QuotaEntity::ALL.into_iter().zip(ENTITY_KEYS);
        let entities =
            entities.filter_map(|(entity, key)| Some((entity, fields.take(key)?.text()?)));
        let entities: Vec<_> = entities.collect();
        let limits = QuotaLimit::ALL.into_iter().zip(quota::LIMITS);
        let limits = limits.filter_map(|(limit, (key, ..))| Some((limit, fields.take(key)?)));
        let limits: Vec<_> = limits.collect();
        if limits.is_empty() {
            fields.fault("the quota has no limit, such as `produce-bytes`");
        }
        let [(entity, name)] = &entities[..] else {
            fields
                .fault("a quota has exactly one of `user`, `client`, `address` and `topic-prefix`");
            fields.finish();
            continue;
        };
        for (limit, field) in limits {
            let quota = Quota {
                entity: *entity,
                name: (name != "*").then(|| name.clone()),
                limit,
                value: field.parse(|text| quota::parse_value(limit, text)),
            };
            match checked_quota(&quota) {
                Ok(quota) if seen.insert(quota_name(&quota)) => quotas.push(quota),
                Ok(quota) => field.report(format_args!("{} is set twice", quota_name(&quota))),
                Err(error) => field.report(error),
            }
        }
        fields.finish();
    }
    quotas
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(text: &str) -> Vec<String> {
        let failures = parse(Path::new("f"), text).unwrap_err();
        failures.into_iter().map(|one| one.message).collect()
    }

    #[test]
    fn every_error_in_the_file_is_reported_with_its_line_number() {
        let text = "\
[[topic]]
name = 'a'
partitons = 3
replicas = 0
retention.ms = '1d'
settings.retention.sm = '1d'
settings.segment.bytes = 'much'
[[topic]]
name = 'a'
[[user]]
name = 'alice'
password = 'hunter2'
[[acl]]
principal = 'alice'
allow = ['raed']
topic = ['a']
[[quota]]
user = 'alice'
storage-bytes = '1GiB'
[[topics]]
name = 'b'
";
        let expected = [
            "f:3: unknown key `partitons`; did you mean `partitions`?",
            "f:4: `replicas`: write a number of at least 1",
            "f:5: unknown key `retention.ms`; did you mean `settings.retention.ms`?",
            "f:6: topic configuration: unknown setting `retention.sm`; did you mean `retention.ms`?",
            "f:7: topic configuration: `segment.bytes`",
            "f:8: a is declared twice",
            "f:12: a password does not belong in this file",
            "f:13: the ACL has no resource",
            "f:15: `allow`: not \"raed\": the operations are",
            "f:16: unknown key `topic`; did you mean `topics`?",
            "f:19: ",
            "f:20: unknown key `topics`; did you mean `[[topic]]`?",
        ];
        let found = faults(text);
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.starts_with(expected), "{found}");
            assert!(!found.contains("hunter2"), "{found}");
        }
    }

    #[test]
    fn duplicate_operations_and_topics_in_an_acl_entry_yield_one_acl() {
        let (allow, topics) = ("'read',".repeat(5_000), "'a',".repeat(5_000));
        let text = format!("[[acl]]\nprincipal = 'alice'\nallow = [{allow}]\ntopics = [{topics}]");
        let began = std::time::Instant::now();
        assert_eq!(parse(Path::new("f"), &text).unwrap().acls.unwrap().len(), 1);
        assert!(began.elapsed().as_secs() < 10);
    }

    #[test]
    fn the_apply_command_explains_why_a_malformed_toml_file_is_refused() {
        for (text, expected) in [
            ("", "f:1: the file declares nothing"),
            ("\n# [[topic]]\n", "f:1: the file declares nothing"),
            ("\n[[topic]\n", "f:2: "),
            ("[topic]\nname = 'a'", "did you mean `[[topic]]`?"),
            ("[topics.a]", "did you mean `[[topic]]`?"),
            ("topic = 3", "begin each entry with [[topic]]"),
            ("[[topic]]\nname = '__offsets'", "manages this topic"),
            ("[[user]]", "`name` is missing"),
            ("[[topic]]\nname = “a”", "smart"),
            ("[[topic]]\n\u{a0}name = 'a'", "non-breaking space"),
            ("[[user]]\npassword.file = \"C:\\pw\"", "backslash"),
            (
                "[[topic]]\nname = 'a'\nname = 'b'",
                "f:3: duplicate key `name`",
            ),
            ("topics:\n  - name: a", "f:1: this is YAML"),
            ("{\"topic\": []}", "f:1: this is JSON"),
        ] {
            let found = faults(text);
            assert!(found[0].contains(expected), "{text}: {found:?}");
        }
    }
}
