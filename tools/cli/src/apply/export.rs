//! Writes a state as a file that [`super::file`] reads.

use std::collections::BTreeMap;

use highwater_client::moment::format_timestamp;
use highwater_client::{Acl, AclOperation, AclPattern, AclPermission, Quota};
use toml::Value;

use super::file::RESOURCE_KEYS;
use super::state::{ENTITY_KEYS, State, quota_value};
use crate::acl;
use crate::output::{escaped, is_unprintable};
use crate::quota::LIMITS;

/// A kind without entries is left out, so that the file does not manage it.
pub(super) fn to_toml(state: &State) -> String {
    let mut lines = vec![
        "# For `highwater apply`. Passwords cannot be exported: add `password.file` to manage one.\n\
         # Left out: records, offsets, jobs, pauses, share groups and schemas, which `highwater backup` saves; tokens and \
         throttles."
            .to_owned(),
    ];
    for (name, topic) in state.topics.iter().flatten() {
        lines.push(format!("\n[[topic]]\nname = {}", quoted(name)));
        lines.extend(topic.partitions.map(|n| format!("partitions = {n}")));
        lines.extend(topic.replicas.map(|n| format!("replicas = {n}")));
        for (key, value) in &topic.settings {
            lines.push(format!("settings.{} = {}", quoted(key), quoted(value)));
        }
    }
    for (name, queue) in state.queues.iter().flatten() {
        lines.push(format!("\n[[queue]]\nname = {}", quoted(name)));
        let topics: Vec<_> = queue.topics.iter().map(ToString::to_string).collect();
        lines.push(format!("topics = {}", Value::from(topics)));
        for (key, value) in &queue.settings {
            lines.push(format!("settings.{} = {}", quoted(key), quoted(value)));
        }
    }
    for (name, user) in state.users.iter().flatten() {
        lines.push(format!("\n[[user]]\nname = {}", quoted(name)));
        if user.administrator {
            lines.push("administrator = true".to_owned());
        }
    }
    for (name, at) in state.deleted_users.iter().flatten() {
        lines.push(format!("\n[[deleted-user]]\nname = {}", quoted(name)));
        lines.push(format!("at = \"{}\"", format_timestamp(*at)));
    }
    // One entry for each principal, resource and permission.
    let mut acls: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for acl in state.acls.iter().flatten() {
        let permission = match acl.permission {
            AclPermission::Allow => "allow",
            AclPermission::Deny => "deny",
        };
        let entry = acls.entry((&acl.principal, resource(acl), permission));
        entry.or_default().push(operation(acl.operation));
    }
    for ((principal, resource, permission), operations) in acls {
        lines.push(format!("\n[[acl]]\nprincipal = {}", quoted(principal)));
        lines.push(format!("{permission} = {}", Value::from(operations)));
        lines.push(resource);
    }
    let mut quotas: BTreeMap<_, Vec<&Quota>> = BTreeMap::new();
    for quota in state.quotas.iter().flatten() {
        let entity = ENTITY_KEYS[quota.entity as usize];
        let name = quota.name.as_deref().unwrap_or("*");
        quotas.entry((entity, name)).or_default().push(quota);
    }
    for ((entity, name), quotas) in quotas {
        lines.push(format!("\n[[quota]]\n{entity} = {}", quoted(name)));
        for quota in quotas {
            lines.push(match LIMITS[quota.limit as usize] {
                (limit, true, _) => format!("{limit} = {}", quoted(&quota_value(quota))),
                (limit, false, _) => format!("{limit} = {}", quota_value(quota)),
            });
        }
    }
    // A file must declare something.
    if lines.len() == 1 {
        lines.push("topic = []".to_owned());
    }
    lines.join("\n") + "\n"
}

/// A string that keeps its value when it is printed. TOML has the escapes of JSON.
fn quoted(text: &str) -> String {
    match text.contains(is_unprintable) {
        true => escaped(&serde_json::Value::from(text).to_string()),
        false => Value::from(text).to_string(),
    }
}

fn resource(acl: &Acl) -> String {
    let Some((key, _)) = RESOURCE_KEYS.iter().find(|(_, kind)| *kind == acl.resource) else {
        return "cluster = true".to_owned();
    };
    match (acl.pattern, acl::pattern(&acl.name).0) {
        (AclPattern::Prefixed, _) => format!("{key} = [{}]", quoted(&format!("{}*", acl.name))),
        (_, AclPattern::Literal) => format!("{key} = [{}]", quoted(&acl.name)),
        // Kafka's tools can make a literal name that ends with `*`.
        _ => format!("{key} = [{}]\nliteral = true", quoted(&acl.name)),
    }
}

/// `DescribeConfigs` as `describe-configs`.
fn operation(operation: AclOperation) -> String {
    let mut name = String::new();
    for letter in format!("{operation:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::caller::Caller;
    use super::super::file::parse;
    use super::super::plan::Plan;
    use super::*;

    #[test]
    fn cluster_state_round_trips_through_an_exported_toml_file() {
        let text = r#"
            topic = [{ name = "a.b", partitions = 2, settings = { "retention.ms" = 1000 } }]
            user = [{ name = "it's \"me\"", administrator = true }]
            deleted-user = [{ name = "gone", at = "2026-01-31T12:00:00.123Z" }]
            acl = [
                { principal = "*", allow = ["read", "alter-configs"], groups = ["a*", "b**", "*"], cluster = true },
                { principal = "Group:x", deny = "all", groups = ["a*", "line\nbreak"], literal = true },
            ]
            quota = [
                { user = "*", produce-bytes = 1234567, requests = 5 },
                { address = "2001:db8::1", connections = 3 },
            ]"#;
        parse(Path::new("f"), &to_toml(&State::default())).unwrap();
        let state = parse(Path::new("f"), text).unwrap();
        let again = parse(Path::new("f"), &to_toml(&state)).unwrap();
        assert_eq!(again.acls.as_ref().unwrap().len(), 10);
        for (declared, present) in [(&state, &again), (&again, &state)] {
            let plan = Plan::new(declared, present, &Caller::Named(Vec::new()), true);
            assert!(
                plan.changes.is_empty() && plan.problems.is_empty(),
                "{plan}"
            );
        }
    }
}
