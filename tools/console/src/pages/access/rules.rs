//! The rules of who may do what.

use std::time::Duration;

use futures_util::FutureExt as _;
use highwater_client::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, ResourceKind};
use maud::{Html, html};

use super::{chosen, select, word};
use crate::action::{self, Action, Plan};
use crate::address;
use crate::look::{self, Listing, Tone};
use crate::visit::{PageResult, Problem, Visit};

/// Those with an effect, the usual ones first.
pub(super) const OPERATIONS: [AclOperation; 9] = [
    AclOperation::Read,
    AclOperation::Write,
    AclOperation::Describe,
    AclOperation::Create,
    AclOperation::Delete,
    AclOperation::Alter,
    AclOperation::DescribeConfigs,
    AclOperation::AlterConfigs,
    AclOperation::All,
];
pub(super) const RESOURCES: [ResourceKind; 4] = [
    ResourceKind::Topic,
    ResourceKind::Group,
    ResourceKind::TransactionalId,
    ResourceKind::Cluster,
];
const PERMISSIONS: [AclPermission; 2] = [AclPermission::Allow, AclPermission::Deny];

pub(crate) async fn page(visit: Visit) -> PageResult {
    let (admin, listing) = (visit.admin(), Listing::new(&visit));
    let fetch = admin.describe_acls(AclFilter::ALL);
    let fetch = fetch.map(|rules| (rules, Duration::from_secs(1)));
    let rules = visit.cached("rules", fetch.boxed()).await;
    let content = rules.as_ref().as_ref().map_err(Clone::clone).map(|rules| {
        let is_wanted = |rule: &&Acl| listing.matches(&rule.principal) || listing.matches(&rule.name);
        let wanted: Vec<_> = rules.iter().filter(is_wanted).collect();
        let (shown, pager) = listing.page(&wanted);
        html! {
            @if rules.is_empty() {
                section.empty { h2 { "No rules yet" } p { "In a secured cluster, users other than administrators may do only what a rule allows." } }
            } @else {
                (listing.toolbar("Filter by principal or name", html! {}))
                (table(&visit, shown))
                (pager)
            }
        }
    });
    let button = look::button(&visit, "/access/rules/add", "Add a rule");
    Ok(super::tab(&visit, "Rules", button, content).await)
}

pub(super) fn table(visit: &Visit, rules: &[&Acl]) -> Html {
    let rows = html! {
        @for rule in rules {
            @let words = [word(rule.permission), word(rule.operation), word(rule.resource), word(rule.pattern)];
            @let fields = [
                ("principal", &*rule.principal), ("permission", &words[0]), ("operation", &words[1]),
                ("resource", &words[2]), ("pattern", &words[3]), ("name", &rule.name),
            ];
            tr {
                td.name { (rule.principal) }
                td { (look::state(if rule.permission == AclPermission::Allow { Tone::Good } else { Tone::Bad }, &words[0])) }
                td { (words[1]) }
                td { (words[2]) }
                td.text.mono { @if rule.resource != ResourceKind::Cluster { (pattern(rule)) } }
                td.acts { (look::link(visit, &address::with("/access/rules/delete", &fields), "Delete")) }
            }
        }
    };
    html! { (look::table(&["Principal", "Permission", "Operation", "Resource", "Name", ""], rows)) }
}

/// The name as the command line writes it.
fn pattern(rule: &Acl) -> String {
    match rule.pattern {
        AclPattern::Literal => rule.name.clone(),
        AclPattern::Prefixed => format!("{}*", rule.name),
    }
}

pub(super) fn principal(text: &str) -> String {
    match text.split_once(':') {
        // As the name of a user, `group:temps` would make a denial that applies to nobody.
        Some((kind, name)) if kind.eq_ignore_ascii_case("group") => format!("Group:{name}"),
        Some((kind, name)) if kind.eq_ignore_ascii_case("user") => format!("User:{name}"),
        _ => format!("User:{text}"),
    }
}

/// The rule that the fields describe. Without the field `pattern`, a `*` at the end of the name makes it a prefix.
fn described(visit: &Visit) -> Result<Acl, Problem> {
    let resource = chosen(visit, "resource", &RESOURCES)?;
    let principal = principal(visit.fields.needed("principal", "Enter a user.")?);
    let missing = || Problem::incomplete("Enter a name.");
    let name = match resource {
        ResourceKind::Cluster => Acl::ANY,
        _ => visit.fields.get("name").ok_or_else(missing)?,
    };
    let patterns = [AclPattern::Literal, AclPattern::Prefixed];
    let (pattern, name) = match name.strip_suffix('*') {
        _ if visit.fields.has("pattern") => (chosen(visit, "pattern", &patterns)?, name),
        None | Some("") => (AclPattern::Literal, name),
        Some(prefix) => (AclPattern::Prefixed, prefix),
    };
    let operations = [&OPERATIONS[..], &AclOperation::ALL].concat();
    let permission = chosen(visit, "permission", &PERMISSIONS)?;
    let operation = chosen(visit, "operation", &operations)?;
    Ok(Acl {
        permission,
        pattern,
        ..Acl::allow(&principal, operation, resource, name)
    })
}

fn command(visit: &Visit, first: &[&str], rule: &Acl) -> String {
    let (flag, name) = (format!("--{}", word(rule.resource)), pattern(rule));
    let resource = [&*flag, &name];
    let resource = &resource[..2 - usize::from(rule.resource == ResourceKind::Cluster)];
    visit.command(&[first, resource].concat())
}

pub(crate) async fn add(visit: Visit) -> PageResult {
    let plan = described(&visit).map(|rule| {
        let alters_cluster = rule.resource == ResourceKind::Cluster && matches!(rule.operation, AclOperation::Alter | AclOperation::All);
        let effect = html! {
            p { b { (rule) } }
            @if rule.permission == AclPermission::Deny {
                p { "It wins over all rules that allow, but does not bind administrators." }
            } @else if alters_cluster {
                (look::notice(Tone::Warning, "With this right a user can give itself every other right."))
            }
        };
        let command = command(&visit, &["acl", &word(rule.permission), &rule.principal, &word(rule.operation)], &rule);
        let visit = &visit;
        Plan::new(effect, command, async move {
            visit.admin().create_acls([rule]).await?;
            Ok(visit.done("/access/rules", "The rule is added."))
        })
    });
    let inputs = html! {
        (action::input(&visit, "principal", "Principal", "", "A user, * for all users, or Group:NAME."))
        div.pair {
            (select(&visit, "permission", "Permission", &PERMISSIONS))
            (select(&visit, "operation", "Operation", &OPERATIONS))
            (select(&visit, "resource", "Resource", &RESOURCES))
        }
        (action::input(&visit, "name", "Name", "", "A name, a prefix such as orders.*, or * for all. The cluster needs none."))
    };
    let action = Action::new("Add a rule", "Add rule", "/access/rules");
    action.inputs(inputs).run(&visit, plan).await
}

pub(crate) async fn delete(visit: Visit) -> PageResult {
    let plan = described(&visit).map(|rule| {
        let effect = html! { p { b { (rule) } } p { "The change holds at once, also for open connections." } };
        let (operation, permission) = (word(rule.operation), format!("--{}", word(rule.permission)));
        let command = command(&visit, &["acl", "delete", &rule.principal, "--operation", &operation, &permission], &rule);
        let filter = AclFilter {
            principal: Some(rule.principal),
            permission: Some(rule.permission),
            operation: Some(rule.operation),
            resource: Some(rule.resource),
            pattern: Some(rule.pattern),
            name: Some(rule.name),
            covering: false,
        };
        let visit = &visit;
        Plan::new(effect, command, async move {
            match visit.admin().delete_acls([filter]).await?.len() {
                0 => Err(Problem::not_found("There is no such rule.")),
                _ => Ok(visit.done("/access/rules", "The rule is deleted.")),
            }
        })
    });
    let inputs = html! {
        @for name in ["principal", "permission", "operation", "resource", "pattern", "name"] { (action::hidden(&visit, name)) }
    };
    let action = Action::new("Delete a rule?", "Delete rule", "/access/rules");
    action.inputs(inputs).dangerous().run(&visit, plan).await
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_user_or_group_prefix_of_a_principal_is_case_insensitive() {
        let read = ["group:temps", "USER:a", "a", "spiffe://a"].map(super::principal);
        assert_eq!(read, ["Group:temps", "User:a", "User:a", "User:spiffe://a"]);
    }
}
