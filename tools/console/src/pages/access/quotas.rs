//! How much users, clients, addresses and topics may use.

use highwater_client::{Quota, QuotaEntity, QuotaLimit, QuotaList};
use highwater_protocol::units::{format_size, parse_size};
use maud::{Html, html};

use super::{chosen, select, word};
use crate::action::{self, Action, Plan};
use crate::look::{self, Listing, Tone};
use crate::visit::{PageResult, Problem, Visit};
use crate::{address, fields};

/// Whether a limit is a size, and what it applies to.
const fn unit(limit: QuotaLimit) -> (bool, &'static str) {
    match limit {
        QuotaLimit::ProduceBytes | QuotaLimit::FetchBytes => (true, "a second on each broker"),
        QuotaLimit::Requests | QuotaLimit::NewConnections => (false, "a second on each broker"),
        QuotaLimit::NewPartitions => (false, "a minute on each broker"),
        QuotaLimit::Connections => (false, "on each broker"),
        QuotaLimit::Memory => (true, "on each broker"),
        QuotaLimit::StorageBytes => (true, "in the whole cluster"),
    }
}

fn amount(limit: QuotaLimit, value: u64) -> Html {
    let (is_size, scope) = unit(limit);
    html! { b { @if is_size { (look::bytes(value)) } @else { (look::number(value)) } } " " span.muted { (scope) } }
}

pub(crate) async fn page(visit: Visit) -> PageResult {
    let quotas = visit.admin().describe_quotas().await;
    let content = quotas.map(|quotas| list(&visit, &quotas));
    let button = look::button(&visit, "/access/quotas/set", "Set a quota");
    Ok(super::tab(&visit, "Quotas", button, content).await)
}

fn list(visit: &Visit, all: &QuotaList) -> Html {
    if all.quotas.is_empty() {
        return html! { section.empty { h2 { "No quotas" } p { "Quotas keep one client from taking more than its share. They hold in open clusters, too." } } };
    }
    let (shown, pager) = Listing::new(visit).page(&all.quotas);
    let rows = html! {
        @for quota in shown {
            @let (name, value) = (quota.name.as_deref().unwrap_or("*"), quota.value.unwrap_or_default());
            @let (entity, limit) = (word(quota.entity), word(quota.limit));
            @let exact = if unit(quota.limit).0 { format_size(value) } else { value.to_string() };
            @let fields = [("entity", &*entity), ("name", name), ("limit", &limit), ("value", &exact)];
            tr {
                td { (entity) }
                td.name { (name) @if quota.name.is_none() { small { " each without a quota of its own" } } }
                td { (limit) }
                td {
                    (amount(quota.limit, value))
                    @if quota.entity == QuotaEntity::TopicPrefix && all.full.iter().any(|full| full == name) { " " (look::state(Tone::Bad, "used up")) }
                }
                td.acts { (look::link(visit, &address::with("/access/quotas/set", &fields), "Change")) }
            }
        }
    };
    html! { (look::table(&["For", "Name", "Limit", "Value", ""], rows)) (pager) }
}

pub(crate) async fn set(visit: Visit) -> PageResult {
    let inputs = html! {
        div.pair {
            (select(&visit, "entity", "For", &QuotaEntity::ALL))
            (action::input(&visit, "name", "Name", "", "* for each that has no quota of its own."))
        }
        div.pair {
            (select(&visit, "limit", "Limit", &QuotaLimit::ALL))
            (action::input(&visit, "value", "Value", "", "Such as 10MiB or 100. Empty removes the quota."))
        }
    };
    let action = Action::new("Set a quota", "Set quota", "/access/quotas");
    action.inputs(inputs).run(&visit, setting(&visit)).await
}

fn setting(visit: &Visit) -> Result<Plan<'_>, Problem> {
    let entity = chosen(visit, "entity", &QuotaEntity::ALL)?;
    let limit = chosen(visit, "limit", &QuotaLimit::ALL)?;
    let name = visit.fields.needed("name", "Enter a name.")?;
    let text = visit.fields.text("value").trim();
    let value = match unit(limit) {
        _ if text.is_empty() => None,
        (true, _) => {
            Some(parse_size(text).map_err(|error| Problem::bad(format!("The value {error}.")))?)
        }
        (false, _) => Some(fields::parse("value", text)?),
    };
    let flag = match entity {
        QuotaEntity::TopicPrefix => "--topic-prefix".to_owned(),
        other => format!("--for-{}", word(other)),
    };
    let setting = format!("{}={text}", word(limit));
    let command = match value {
        Some(_) => visit.command(&["quota", "set", &flag, name, &setting]),
        None => visit.command(&["quota", "delete", &flag, name, &word(limit)]),
    };
    let effect = html! {
        p {
            "For the " (word(entity)) " " b { (name) } ", " (word(limit))
            @match value { Some(value) => { " is limited to " (amount(limit, value)) }, None => " loses its own limit" } "."
        }
    };
    let name = (name != "*").then(|| name.to_owned());
    Ok(Plan::new(effect, command, async move {
        let done = if value.is_some() { "set" } else { "removed" };
        let quota = Quota {
            entity,
            name,
            limit,
            value,
        };
        visit.admin().alter_quotas([quota]).await?;
        Ok(visit.done("/access/quotas", format!("The quota is {done}.")))
    }))
}
