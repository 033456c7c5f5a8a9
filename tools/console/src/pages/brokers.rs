//! The list of brokers.

use std::time::Duration;

use highwater_client::{BrokerDescription, NodeId};
use highwater_diagnosis::{ClusterSnapshot, Faults, PartCondition, Reading};
use maud::{Html, html};

use super::load;
use crate::address;
use crate::look::{self, Page, Section, Tone};
use crate::visit::{PageResult, Visit};

/// A fuller disk gets the colour of a warning.
const DISK_PERCENT_HIGH: u8 = 85;

pub(super) async fn page(visit: Visit) -> PageResult {
    let snapshot = visit.snapshot_loads().await;
    let buttons = html! {
        (look::button(&visit, "/changes/elect", "Elect preferred leaders"))
        (look::button(&visit, "/changes/balance", "Balance"))
    };
    let body = html! { (look::heading(Section::Brokers, "Brokers", buttons)) (table(&snapshot)) };
    Ok(Page::new(Section::Brokers, "Brokers").render(&visit, body))
}

pub(super) fn table(snapshot: &ClusterSnapshot) -> Html {
    let cluster = match &snapshot.cluster {
        Ok(cluster) => cluster,
        Err(gap) => return look::missing("the brokers", gap),
    };
    let faults = snapshot.faults();
    let has_racks = cluster.brokers.iter().any(|broker| broker.rack.is_some());
    let rows = html! {
        @for broker in &cluster.brokers {
            @let reading = snapshot.loads.get(&broker.node_id);
            @let now = reading.and_then(|reading| reading.as_ref().ok()).map(|reading| &reading.load.current);
            tr data-key=(broker.node_id) {
                td.name.nowrap {
                    a href=(address::broker(broker.node_id)) { "Broker " (broker.node_id) }
                    @if cluster.controller_id == Some(broker.node_id) { " " span.tag { "controller" } }
                }
                td { (state(broker, snapshot)) (troubles(broker.node_id, &faults)) }
                td.muted { (endpoint(&broker.host, broker.port)) }
                @if has_racks { td { (broker.rack.as_deref().unwrap_or(look::NONE)) } }
                td.n { (look::number(broker.leaders.into())) }
                td.n { (look::number(broker.replicas.into())) }
                (load::rate_cell(now.map(|now| now.per_second(now.produced_bytes))))
                (load::rate_cell(now.map(|now| now.per_second(now.fetched_bytes))))
                (look::cell(now.map(|now| look::bytes(now.log_bytes))))
                (look::cell(disk(broker)))
            }
        }
    };
    let mut columns = vec![
        "Broker",
        "State",
        "Address",
        "Rack",
        "#Leads",
        "#Replicas",
        "#Written",
        "#Read",
        "#Stored",
        "#Disk",
    ];
    columns.retain(|name| has_racks || *name != "Rack");
    look::table(&columns, rows)
}

pub(super) fn disk(broker: &BrokerDescription) -> Option<Html> {
    let (free, total) = broker.disk_free_bytes.zip(broker.disk_total_bytes)?;
    let used = total.saturating_sub(free);
    Some(look::share(used, total, DISK_PERCENT_HIGH))
}

pub(super) fn state(broker: &BrokerDescription, snapshot: &ClusterSnapshot) -> Html {
    let load = snapshot.loads.get(&broker.node_id);
    let has_responded = load.map(Result::is_ok);
    let runs = broker.fenced && snapshot.shows_life(broker.node_id);
    let is_cut_off = load.is_some_and(|load| load.as_ref().is_ok_and(Reading::is_cut_off));
    match broker.silent_ms.map(Duration::from_millis) {
        _ if runs => look::state(Tone::Warning, "fenced"),
        Some(silent) if broker.fenced => {
            look::state(Tone::Bad, format!("down for {}", look::span(silent)))
        }
        None if broker.fenced => look::state(Tone::Bad, "down"),
        _ if broker.shutting_down => look::state(Tone::Warning, "stopping"),
        _ if has_responded == Some(false) => look::state(Tone::Bad, "no response"),
        _ if is_cut_off => look::state(Tone::Bad, "no lease"),
        _ if broker.draining && broker.replicas == 0 && !broker.voter => {
            look::state(Tone::Quiet, "drained")
        }
        _ if broker.draining => look::state(Tone::Warning, "draining"),
        _ => look::state(Tone::Good, "serving"),
    }
}

/// The disk of a broker and the worst of its links, if they are slow or down.
fn troubles(node: NodeId, faults: &Faults) -> Html {
    let link = faults
        .links_of(node)
        .map(|(_, _, condition)| condition)
        .max();
    let parts = [
        ("disk", faults.disk(node)),
        ("link", link.unwrap_or(PartCondition::Sound)),
    ];
    html! {
        @for (part, condition) in parts {
            @if condition >= PartCondition::Slow {
                @let (tone, word) = part_state(condition);
                " " (look::state(tone, format!("{part} {word}")))
            }
        }
    }
}

/// The condition of a link or a disk, as a colour and in words.
pub(super) fn part_state(condition: PartCondition) -> (Tone, &'static str) {
    match condition {
        PartCondition::Sound => (Tone::Good, "works"),
        PartCondition::Held => (Tone::Quiet, "works again and is avoided for a moment"),
        PartCondition::Slow => (Tone::Warning, "slow"),
        PartCondition::Down => (Tone::Bad, "down"),
    }
}

pub(super) fn endpoint(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}
