//! The settings of all brokers, side by side.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use highwater_client::{ClusterDescription, ClusterSettings, ComparedSetting, SettingValue};
use highwater_diagnosis::Scope;
use maud::{Html, html};

use crate::action::checkbox;
use crate::look::{self, Listing, Page, Section, Tone};
use crate::visit::{PART_TIMEOUT, PageResult, Visit};

/// Settings change only with a restart.
const LIFETIME: Duration = Duration::from_secs(5);

pub(super) async fn of_all_brokers(
    visit: &Visit,
    cluster: &ClusterDescription,
) -> Arc<ClusterSettings> {
    let admin = visit.admin();
    let fetch = admin.cluster_settings(cluster, PART_TIMEOUT);
    let fetch = fetch.map(|all| (all, LIFETIME));
    visit.cached("settings", fetch.boxed()).await
}

pub(super) async fn page(visit: Visit) -> PageResult {
    let snapshot = visit.snapshot(Scope::BASIC).await;
    let listing = Listing::new(&visit);
    let content = match &snapshot.cluster {
        Err(gap) => look::missing("the settings", gap),
        Ok(cluster) => {
            let all = of_all_brokers(&visit, cluster).await;
            let is_wanted = |one: &&ComparedSetting| {
                (listing.matches(&one.key) || listing.matches(&one.doc))
                    && (!visit.fields.has("changed") || one.is_changed())
            };
            let mut rows: Vec<_> = all.settings.iter().filter(is_wanted).collect();
            rows.sort_by_key(|one| (!one.differs, !one.is_changed()));
            html! {
                div { @for (node, error) in &all.failed { (look::missing(&format!("the settings of broker {node}"), error)) } }
                @if !rows.is_empty() {
                    div.settings { (look::table(&["Setting", "Value", "Meaning"], html! { @for one in rows { (row(one)) } })) }
                } @else if !all.settings.is_empty() {
                    p.empty { "No setting matches." }
                }
            }
        }
    };
    let body = html! {
        (look::heading(Section::Settings, "Settings", html! {}))
        p.muted { "A broker reads its settings at its start, from its file, its environment and its flags. Topics can have values of their own." }
        (listing.toolbar("Filter by name or meaning", checkbox(&visit, "changed", "Only those that differ from the default")))
        div { (content) }
    };
    Ok(Page::new(Section::Settings, "Settings").render(&visit, body))
}

fn row(setting: &ComparedSetting) -> Html {
    let mut same: Vec<Vec<&SettingValue>> = Vec::new();
    for one in &setting.values {
        match same.iter_mut().find(|others| others[0].value == one.value) {
            Some(others) => others.push(one),
            None => same.push(vec![one]),
        }
    }
    let shown = |value: &str| match value {
        "" => "(empty)".to_owned(),
        _ => value.replace(',', ", "),
    };
    html! {
        tr data-key=(setting.key) {
            td.key { (setting.key) @if setting.differs { div { (look::state(Tone::Warning, "brokers differ")) } } }
            td.values {
                @for brokers in &same {
                    @let first = brokers[0];
                    div {
                        span.value.own[first.value != setting.default] { (shown(&first.value)) } " "
                        small {
                            @if same.len() > 1 { "broker " (look::joined(brokers.iter().map(|one| one.node_id), ", ")) " · " }
                            @if same.len() > 1 || first.source != "default" { (first.source) }
                        }
                    }
                }
                @if setting.is_changed() { small { "default: " (shown(&setting.default)) } }
            }
            td.doc { (meaning(&setting.doc)) }
        }
    }
}

/// The first sentence, behind which the others unfold.
pub(super) fn meaning(doc: &str) -> Html {
    html! {
        @match doc.split_once(". ") {
            Some((first, rest)) => details { summary { (look::prose(first)) "." } (look::prose(rest)) },
            None => (look::prose(doc)),
        }
    }
}
