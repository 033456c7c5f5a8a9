//! May a user do this with that, and by which rule?

use std::collections::HashSet;

use highwater_client::{Acl, AclFilter, AclOperation, AclPermission, ResourceKind};
use maud::{Html, html};

use super::rules::{self, OPERATIONS, RESOURCES};
use super::{chosen, select, word};
use crate::action;
use crate::look::{self, Tone};
use crate::visit::{PageResult, Problem, Visit};

/// The operations that a request can need.
const CHECKABLE_OPERATIONS: &[AclOperation] = OPERATIONS.split_at(OPERATIONS.len() - 1).0;

pub(crate) async fn page(visit: Visit) -> PageResult {
    let response = check_access(&visit).await;
    let response = response.unwrap_or_else(|problem| problem.preview());
    let content = html! {
        form.toolbar.labelled action="/access/check" autocomplete="off" data-filter {
            (action::input(&visit, "user", "May the user", "", ""))
            (select(&visit, "operation", "do", CHECKABLE_OPERATIONS))
            (select(&visit, "resource", "on the", &RESOURCES))
            (action::input(&visit, "name", "with the name", "", ""))
            (action::input(&visit, "groups", "Its groups at the identity provider", "", ""))
            button { "Check" }
        }
        div #response aria-live="polite" { (response) }
    };
    Ok(super::tab(&visit, "Check", html! {}, Ok(content)).await)
}

async fn check_access(visit: &Visit) -> Result<Html, Problem> {
    let request = "Enter a user to see whether it may, and by which rule.";
    let user = visit.fields.needed("user", request)?;
    let user = user.strip_prefix("User:").unwrap_or(user);
    let operation = chosen(visit, "operation", CHECKABLE_OPERATIONS)?;
    let resource = chosen(visit, "resource", &RESOURCES)?;
    let request = format!("Enter the name of the {}.", word(resource));
    let name = match resource {
        ResourceKind::Cluster => Acl::ANY,
        _ => visit.fields.needed("name", &request)?,
    };
    let admin = visit.admin();
    let mut users = admin.list_users().await?.into_iter();
    if users.any(|one| one.name == user && one.administrator) {
        let text = html! { b { "Yes." } " " (user) " is an administrator, and needs no rule." };
        return Ok(look::notice(Tone::Good, text));
    }
    let groups = visit.fields.text("groups").split(',');
    let groups = groups.map(|group| format!("Group:{}", group.trim()));
    let users = [format!("User:{user}"), "User:*".to_owned()];
    let principals: HashSet<_> = groups.chain(users).collect();
    let covering = async |resource, name: &str| {
        let filter = AclFilter {
            resource: Some(resource),
            name: Some(name.to_owned()),
            covering: true,
            ..AclFilter::ALL
        };
        let mut rules = admin.describe_acls(filter).await?;
        rules.retain(|rule| {
            principals.contains(&rule.principal)
                && operation.is_decided_by(rule.operation, rule.permission)
        });
        Ok::<_, Problem>(rules)
    };
    let mut found = covering(resource, name).await?;
    if found.is_empty() && (resource, operation) == (ResourceKind::Topic, AclOperation::Create) {
        found = covering(ResourceKind::Cluster, Acl::ANY).await?;
    }
    let denies = |rule: &&Acl| rule.permission == AclPermission::Deny;
    let (denying, allowing): (Vec<_>, Vec<_>) = found.iter().partition(denies);
    let denied = "A rule denies it, and that wins over all rules that allow.";
    let allowed = "A rule allows it, and none denies it.";
    let (tone, word, reason, deciding) = match (denying.is_empty(), allowing.is_empty()) {
        (false, _) => (Tone::Bad, "No.", denied, denying),
        (true, false) => (Tone::Good, "Yes.", allowed, allowing),
        (true, true) => (Tone::Bad, "No.", "No rule allows it.", allowing),
    };
    Ok(html! {
        (look::notice(tone, html! { b { (word) } " " (reason) }))
        @if !deciding.is_empty() { (rules::table(visit, &deciding)) }
    })
}
