//! The tab that shows where and how a topic takes records over HTTP.

use std::iter::once;

use highwater_client::{ClusterDescription, ClusterSettings, Listener, SettingValue};
use highwater_diagnosis::Scope;
use maud::{Html, html};

use super::{Tab, find, head};
use crate::address;
use crate::look::{self, Page, Section};
use crate::pages::{brokers, settings, topics};
use crate::visit::{PageResult, Visit};

pub(crate) async fn page(visit: Visit) -> PageResult {
    let snapshot = visit.snapshot(Scope::BASIC).await;
    let topic = find(&visit, &snapshot).await?;
    let content = match &snapshot.cluster {
        _ if topics::is_internal(&topic.name) => {
            html! { p.empty { "Only the brokers write to an internal topic." } }
        }
        Err(gap) => look::missing("the listeners", gap),
        Ok(cluster) => {
            let all = settings::of_all_brokers(&visit, cluster).await;
            let record = example_record(&visit, &topic.name).await;
            listeners(&visit, cluster, &all, &topic.name, record)
        }
    };
    let body = html! { (head(&visit, &topic.name, Tab::Http)) div { (content) } };
    Ok(Page::new(Section::Topics, &topic.name).render(&visit, body))
}

/// A record that the topic takes; `None` if that needs a schema. Settings that the viewer may not read count as the defaults.
async fn example_record(visit: &Visit, topic: &str) -> Option<&'static str> {
    let settings = visit
        .admin()
        .describe_configs(topic, None)
        .await
        .unwrap_or_default();
    let value = |key: &str| {
        settings
            .iter()
            .find(|one| one.key == key)
            .map(|one| one.value.as_str())
    };
    let demands = |key: &str| value(key).is_some_and(|level| level != "none");
    let needs_key = value("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
    if demands("value.schema.validation") || (needs_key && demands("key.schema.validation")) {
        None
    } else if needs_key {
        Some(r#"{"key":"greeting","value":"hello"}"#)
    } else {
        Some(r#"{"value":"hello"}"#)
    }
}

fn listeners(
    visit: &Visit,
    cluster: &ClusterDescription,
    all: &ClusterSettings,
    topic: &str,
    record: Option<&str>,
) -> Html {
    let is_closed = visit.cluster().is_some_and(|one| one.client.tls.is_some());
    let (scheme, login) = if is_closed {
        ("https", " --cacert nodes-ca.pem -u USER")
    } else {
        ("http", "")
    };
    let setting = all.settings.iter().filter(|one| one.key == "http.listen");
    let urls: Vec<_> = setting
        .flat_map(|one| &one.values)
        .filter_map(|listen| {
            let endpoint = reachable(visit, cluster, listen)?;
            Some((
                listen.node_id,
                format!("{scheme}://{endpoint}/topics/{topic}"),
            ))
        })
        .collect();
    let example = urls.first().zip(record).map(|((_, url), record)| {
        format!(
            "curl{login} '{url}' \\\n  -H 'Content-Type: application/vnd.kafka.json.v2+json' \\\n  \
             -d '{{\"records\":[{record}]}}'"
        )
    });
    let rows = html! {
        @for (node, url) in &urls {
            tr data-key=(node) { td { a href=(address::broker(*node)) { "Broker " (node) } } td.mono { (url) } }
        }
    };
    html! {
        @for (node, error) in &all.failed { (look::missing(&format!("the listener of broker {node}"), error)) }
        @if !urls.is_empty() {
            p.muted { "Each of these brokers takes records for all partitions, with the routes of Confluent's REST Proxy." }
            (look::table(&["Broker", "URL"], rows))
            @if let Some(example) = &example {
                section { h2 { "Example" } (look::command(example)) }
            } @else {
                section {
                    h2 { "The topic demands its schema" }
                    p { (look::prose("The broker does not encode records. Send what a serializer has encoded, with the schema id in front, in base64 and as `application/vnd.kafka.binary.v2+json`.")) }
                    p { (look::link(visit, &format!("{}/send", address::topic(topic)), "Send a record from here")) }
                }
            }
        } @else if !all.settings.is_empty() {
            p.empty { (look::prose("Producing over HTTP is off. To turn it on, set `http.listen` on a broker, and restart it.")) }
        }
    }
}

/// The host and port of a listener, unless it is off. A wildcard is reached under the host that clients use.
fn reachable(visit: &Visit, cluster: &ClusterDescription, listen: &SettingValue) -> Option<String> {
    let (host, port) = listen.value.rsplit_once(':')?;
    let for_clients = cluster
        .brokers
        .iter()
        .filter(|broker| broker.node_id == listen.node_id)
        .flat_map(|broker| &broker.listeners)
        .filter(|listener| listener.name == Listener::CLIENTS)
        .map(|listener| listener.host.as_str());
    let of_console = visit.cluster().map_or("", |cluster| &cluster.shown_address);
    let host = once(host)
        .chain(for_clients)
        .chain(of_console.rsplit_once(':').map(|(host, _)| host))
        .map(|host| host.trim_matches(['[', ']']))
        .find(|host| !matches!(*host, "" | "0.0.0.0" | "::"));
    Some(brokers::endpoint(
        host.unwrap_or("localhost"),
        port.parse().ok()?,
    ))
}
