//! What a topic has in tiered storage.

use futures_util::FutureExt as _;
use highwater_client::{PartitionDescription, TierReplica, TopicDescription};
use highwater_diagnosis::{ClusterSnapshot, TierPartition, Tiers};
use maud::{Html, html};

use crate::look::{self, Tone};
use crate::pages::groups::ago;
use crate::visit::{PART_TIMEOUT, Visit, lifetime};

/// Empty if the topic has nothing stored or pending, or the viewer may not describe the cluster.
pub(super) async fn section(
    visit: &Visit,
    snapshot: &ClusterSnapshot,
    topic: &TopicDescription,
    shown: &[PartitionDescription],
) -> Html {
    let brokers = snapshot.cluster.iter().flat_map(|cluster| &cluster.brokers);
    let nodes: Vec<_> = brokers
        .filter(|one| !one.fenced)
        .map(|one| one.node_id)
        .collect();
    let fetch = async {
        let tiers = Tiers::ask(&visit.admin(), &nodes, Some(topic.topic_id), PART_TIMEOUT).await;
        (tiers.unwrap_or_default(), lifetime(topic.partitions.len()))
    };
    let tiers = visit
        .cached(&format!("tier {}", topic.topic_id), fetch.boxed())
        .await;
    let all = tiers.partitions();
    let total = |of: fn(&TierReplica) -> u64| {
        let leaders = all.values().filter_map(TierPartition::leader);
        leaders.map(of).fold(0, u64::saturating_add)
    };
    let (stored, pending) = (
        total(|one| one.stored_bytes),
        total(|one| one.pending_bytes),
    );
    let troubled = all.values().find_map(TierPartition::troubled);
    if stored == 0 && pending == 0 && troubled.is_none() {
        return html! {};
    }
    let rows = html! {
        @for partition in shown {
            @let found = all.get(&(topic.topic_id, partition.partition)).cloned().unwrap_or_default();
            @let leader = found.leader();
            @let tone = if found.state() == "ok" { Tone::Good } else { Tone::Warning };
            tr data-key=(partition.partition) {
                td.n.narrow { (partition.partition) }
                (look::cell(leader.map(|one| look::number(one.local_start.get()))))
                (look::cell(leader.map(|one| look::number(one.stored_end.get()))))
                (look::cell(leader.map(|one| look::bytes(one.stored_bytes))))
                (look::cell(leader.map(|one| look::bytes(one.pending_bytes))))
                (look::cell(leader.and_then(|one| one.pending_since).map(|at| ago(at, snapshot.at))))
                td { (look::state(tone, found.state())) }
            }
        }
    };
    let problem = tiers.store_problems().next().or_else(|| {
        let (node, one) = troubled?;
        Some(format!(
            "partition {} on broker {node}: {}",
            one.partition,
            one.message.as_ref()?
        ))
    });
    html! {
        h2 { "Tiered storage" }
        @if let Some(problem) = problem { (look::notice(Tone::Warning, look::prose(&look::sentence(&problem)))) }
        div.figures {
            (look::figure("In the store", look::bytes(stored)))
            (look::figure("On the leaders", look::bytes(total(|one| one.local_bytes))))
            (look::figure("Pending", look::bytes(pending)))
        }
        (look::table(&["#Partition", "#Local from", "#Stored to", "#Stored", "#Pending", "#Oldest pending", "State"], rows))
    }
}
