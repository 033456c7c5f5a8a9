//! Replicas of partitions in text and in JSON.

use highwater_client::PartitionDescription;
pub(crate) use highwater_diagnosis::is_offline;
use highwater_protocol::ids::NodeId;
use serde_json::{Value, json};

use crate::output::or_dash;

/// `1,2,3`.
pub(crate) fn join(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    nodes.join(",")
}

/// As [`join`]; `-` for none.
pub(crate) fn join_or_dash(nodes: &[NodeId]) -> String {
    or_dash((!nodes.is_empty()).then(|| join(nodes)))
}

/// The leader, or `none`.
pub(crate) fn leader(partition: &PartitionDescription) -> String {
    let leader = partition.leader;
    leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string())
}

/// The replicas that the current move adds and removes: `+4 -1`, or `-`.
pub(crate) fn moving(partition: &PartitionDescription) -> String {
    // What a cancelled or replaced move had added is in both lists until it is removed.
    let added = partition.adding.iter();
    let added = added.filter(|node| !partition.removing.contains(node));
    let added = added.map(|node| format!("+{node}"));
    let removed = partition.removing.iter().map(|node| format!("-{node}"));
    let changes: Vec<String> = added.chain(removed).collect();
    or_dash((!changes.is_empty()).then(|| changes.join(" ")))
}

/// The fields that all commands print of a partition.
pub(crate) fn to_json(partition: &PartitionDescription) -> Value {
    json!({
        "partition": partition.partition.get(),
        "leader": partition.leader,
        "leader_epoch": partition.leader_epoch.get(),
        "replicas": partition.replicas,
        "isr": partition.isr,
        "elr": partition.elr,
        "adding": partition.adding,
        "removing": partition.removing,
    })
}

/// Partitions for tests: leader 1, replicas and in-sync replicas as given.
#[cfg(test)]
pub(crate) fn sample(number: u32, replicas: &[u32], isr: &[u32]) -> PartitionDescription {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::ids::{LeaderEpoch, PartitionId};

    let nodes = |ids: &[u32]| ids.iter().copied().map(NodeId::new).collect();
    PartitionDescription {
        partition: PartitionId::new(number),
        error: ErrorCode::None,
        leader: isr.first().copied().map(NodeId::new),
        leader_epoch: LeaderEpoch::new(4),
        replicas: nodes(replicas),
        isr: nodes(isr),
        elr: Vec::new(),
        adding: Vec::new(),
        removing: Vec::new(),
        replication_factor: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reassignment_is_displayed_as_added_and_removed_broker_ids() {
        let mut partition = sample(0, &[1, 2, 3, 4], &[1, 2, 3]);
        assert_eq!(moving(&partition), "-");
        partition.adding = vec![NodeId::new(4)];
        partition.removing = vec![NodeId::new(1)];
        assert_eq!(moving(&partition), "+4 -1");
        partition.removing = vec![NodeId::new(4)];
        assert_eq!(moving(&partition), "-4");
    }
}
