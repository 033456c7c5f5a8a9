//! One broker: its load, its requests and its partitions.

pub(super) mod actions;
mod disk;
pub(super) mod log_level;
mod racks;

use std::cmp::Reverse;
use std::time::Duration;

use highwater_client::{BrokerDescription, BrokerLoad, ClusterDescription, LoadPeriod, NodeId};
use highwater_diagnosis::{ClusterSnapshot, Faults, PartCondition, Reading};
use maud::{Html, html};

use super::{brokers, load, topic};
use crate::address;
use crate::look::{self, Listing, Page, Section};
use crate::visit::{PageResult, Problem, Visit};

fn find<'a>(
    visit: &Visit,
    cluster: &'a ClusterDescription,
) -> Result<&'a BrokerDescription, Problem> {
    let node: NodeId = visit.parsed_part("node")?;
    let found = cluster.brokers.iter().find(|broker| broker.node_id == node);
    found.ok_or_else(|| Problem::not_found(format!("The cluster has no broker {node}.")))
}

pub(super) async fn page(visit: Visit) -> PageResult {
    let snapshot = visit.snapshot_loads().await;
    let cluster = match &snapshot.cluster {
        Ok(cluster) => cluster.clone(),
        Err(_) => visit.admin().describe_cluster().await?,
    };
    let broker = find(&visit, &cluster)?;
    let (node, title) = (broker.node_id, format!("Broker {}", broker.node_id));
    let at = |page: &str| format!("{}/{page}", address::broker(node));
    let buttons = html! {
        @if broker.draining { (look::button(&visit, &at("undrain"), "Undrain")) } @else { (look::button(&visit, &at("drain"), "Drain")) }
        (look::button(&visit, &at("log-level"), "Log level"))
        (look::button(&visit, &at("remove"), "Remove"))
    };
    let reading = snapshot.loads.get(&node);
    let known = reading.and_then(|reading| reading.as_ref().ok());
    let body = html! {
        (look::heading(Section::Brokers, &title, buttons))
        div.figures {
            (look::figure("State", brokers::state(broker, &snapshot)))
            (look::figure("Leads", look::number(broker.leaders.into())))
            (look::figure("Replicas", look::number(broker.replicas.into())))
            @if let Some(disk) = brokers::disk(broker) { (look::figure("Disk", disk)) }
            @if let Some(known) = known { (look::figure("Up for", look::span(Duration::from_millis(known.load.uptime_ms)))) }
        }
        div { (troubles(node, &snapshot.faults())) }
        div {
            @if let Some(Err(gap)) = reading { (look::missing("the load", gap)) }
            @if let Some(known) = known { (charts(known)) }
        }
        div.columns {
            section { h2 { "About" } (about(broker, &cluster, known.map(|known| &known.load))) }
            @if let Some(known) = known { section { h2 { "Requests of the last 10 minutes" } (requests(&known.load)) } }
        }
        div { @if let Some(known) = known { (disk::work(&known.load)) } }
        div { @if let Some(known) = known { (racks::readers(&known.load)) } }
        (partitions(&visit, &snapshot, node))
    };
    Ok(Page::new(Section::Brokers, title).render(&visit, body))
}

/// The disk and the links of a broker that are not sound.
fn troubles(node: NodeId, faults: &Faults) -> Html {
    let mut parts = vec![("Its disk".to_owned(), faults.disk(node))];
    for (from, to, condition) in faults.links_of(node) {
        parts.push((format!("Calls of broker {from} to broker {to}"), condition));
    }
    parts.retain(|(_, condition)| *condition != PartCondition::Sound);
    let rows = html! {
        @for (part, condition) in &parts {
            @let (tone, words) = brokers::part_state(*condition);
            tr data-key=(part) { td { (part) } td { (look::state(tone, words)) } }
        }
    };
    html! {
        @if !parts.is_empty() { section { h2 { "Links and disk" } (look::table(&["Part", "State"], rows)) } }
    }
}

fn charts(reading: &Reading) -> Html {
    let load = &reading.load;
    let chart = |name, value: fn(&LoadPeriod) -> f64, format, detail: String| {
        let periods = load.history.iter().chain([&load.current]);
        let points: Vec<_> = periods.map(|at| (at.end.millis(), value(at))).collect();
        look::chart(name, &points, format, &detail)
    };
    let forecast = match reading.disk_full_in() {
        Some(time) => format!("full in {}", look::span(time)),
        None => format!("of {}", look::bytes(load.disk_total_bytes)),
    };
    let whole = |count| look::number(count as u64);
    html! {
        div.charts {
            (load::charts(&[load]))
            (chart("Sync latency, p99", |at| at.sync.p99_us as f64, look::micros, "of the disk".to_owned()))
            (chart("Replication", |at| at.per_second(at.replication_received_bytes), look::rate, "received from leaders".to_owned()))
            (chart("CPU", |at| at.per_second(at.cpu_ms) / 10.0, |percent| format!("{percent:.0} %"), "of one core".to_owned()))
            (chart("Connections", |at| at.connections.into(), whole, format!("of {}", look::number(load.connections_max.into()))))
            (chart("Free disk", |at| at.disk_free_bytes as f64, |bytes| look::bytes(bytes as u64), forecast))
        }
    }
}

fn about(
    broker: &BrokerDescription,
    cluster: &ClusterDescription,
    load: Option<&BrokerLoad>,
) -> Html {
    let role = match broker.voter {
        _ if cluster.controller_id == Some(broker.node_id) => "controller",
        true => "voter",
        false => "learner",
    };
    html! {
        dl.facts {
            dt { "Version" } dd { (broker.version) }
            dt { "In the quorum" } dd { (role) }
            @if let Some(rack) = &broker.rack { dt { "Rack" } dd { (rack) } }
            @for listener in &broker.listeners {
                dt { "Listener " (listener.name) } dd.mono { (brokers::endpoint(&listener.host, listener.port)) }
            }
            @if let Some(load) = load {
                dt { "Security" } dd { (load.security_mode) }
                @for one in &load.certificates { dt { "Certificate " (one.certificate) } dd { "until " (look::time(one.expires.millis())) } }
                @for usage in highwater_diagnosis::usage::Usage::all(load) {
                    @if usage.resource != "descriptors" { dt { "Use of " (usage.resource) } dd { (usage.to_string()) } }
                }
                @if let Some((open, max)) = load.open_files.zip(load.open_files_max) {
                    dt { "Open files" } dd { (look::number(open)) " of " (look::number(max)) }
                }
            }
        }
    }
}

fn requests(load: &BrokerLoad) -> Html {
    let mut apis: Vec<_> = load.apis.iter().collect();
    apis.sort_by_key(|api| (Reverse(api.latency.count), &api.api));
    let rows = html! {
        @for api in &apis {
            tr {
                td { (api.api) @if api.is_kafka { " " span.tag { "Kafka" } } }
                td.n { (look::number(api.latency.count)) }
                td.n { (look::micros(api.latency.p50_us as f64)) }
                td.n { (look::micros(api.latency.p99_us as f64)) }
            }
        }
    };
    html! {
        (look::table(&["API", "#Requests", "#Median", "#p99"], rows))
        small { "The times include requested waits, such as those of a fetch at the end of a log." }
    }
}

/// Those with problems come first, and the internal ones last.
fn partitions(visit: &Visit, snapshot: &ClusterSnapshot, node: NodeId) -> Html {
    let all = snapshot.topics.iter().flatten();
    let all = all.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|one| (topic.name.as_str(), one))
    });
    let own = all.filter(|(_, one)| one.replicas.contains(&node));
    let rows = own.map(|(name, one)| (snapshot.condition(name, one), name, one));
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|(condition, name, _)| (*condition, super::topics::is_internal(name)));
    let (shown, pager) = Listing::new(visit).page(&rows);
    let rows = html! {
        @for (condition, name, one) in shown {
            tr data-key={ (name) "/" (one.partition) } {
                td.name { a href={ (address::topic(name)) "/partitions" } { (name) "/" (one.partition) } }
                td { @if one.leader == Some(node) { "leader" } @else { span.muted { "follower" } } }
                td { (topic::partitions::chips(snapshot, one, None)) }
                td { (topic::condition(*condition)) }
            }
        }
    };
    html! {
        @if !shown.is_empty() { section { h2 { "Partitions" } (look::table(&["Partition", "Role", "Replicas", "State"], rows)) (pager) } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_page_shows_only_disk_and_network_faults_involving_that_broker() {
        let [one, two, three] = [1, 2, 3].map(NodeId::new);
        let mut faults = Faults::default();
        faults.links.insert((two, one), PartCondition::Down);
        faults.disks.insert(one, PartCondition::Held);
        let text = troubles(one, &faults).into_string();
        for words in ["Calls of broker 2 to broker 1", "down", "works again"] {
            assert!(text.contains(words), "{text}");
        }
        assert!(!troubles(two, &faults).into_string().contains("Its disk"));
        assert_eq!(troubles(three, &faults).into_string(), "");
    }
}
