//! `highwater node list`

use highwater_client::ClusterDescription;

use crate::connect::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{self, Table, bytes, or_dash, text_or};

/// Does it.
pub(super) async fn run(session: &Session) -> Outcome {
    let cluster = session.admin().describe_cluster().await?;
    if session.json {
        output::print_json(&cluster.brokers)?;
    } else {
        output::print(to_text(&cluster))?;
        if cluster.controller_id.is_none() {
            output::note("there is no controller, so these states may be outdated");
        }
    }
    Ok(Exit::Ok)
}

fn to_text(cluster: &ClusterDescription) -> String {
    Table::of(&cluster.brokers)
        .number("NODE", |broker| broker.node_id.to_string())
        .text("ADDRESS", |one| format!("{}:{}", one.host, one.port))
        .text("STATE", |broker| super::state(broker).to_owned())
        .text("QUORUM", |broker| {
            super::role(broker, cluster.controller_id == Some(broker.node_id)).to_owned()
        })
        .text("RACK", |broker| or_dash(broker.rack.as_ref()))
        .number("REPLICAS", |broker| broker.replicas.to_string())
        .number("LEADERS", |broker| broker.leaders.to_string())
        // A broker reports both sizes with its heartbeats.
        .number("DATA", |broker| {
            or_dash(broker.disk_free_bytes.map(|_| bytes(broker.log_bytes)))
        })
        .number("FREE", |one| text_or(one.disk_free_bytes.map(bytes), "?"))
        .text("LAST SEEN", super::last_seen)
        .to_string()
}

#[cfg(test)]
mod tests {
    use highwater_client::{ClusterId, NodeId};
    use highwater_protocol::messages::DescribeClusterResponse;

    use super::super::sample_message as sample;
    use super::*;

    #[test]
    fn node_list_prints_one_row_per_broker_with_its_state_and_quorum_role() {
        let mut gone = sample(3);
        gone.fenced = true;
        gone.silent_ms = None;
        gone.disk_free_bytes = None;
        let cluster = DescribeClusterResponse {
            cluster_id: ClusterId::random(),
            metadata_version: highwater_protocol::ids::MetadataVersion::FIRST,
            controller_id: Some(NodeId::new(2)),
            brokers: vec![sample(1), sample(2), gone],
            topics: 1,
            partitions: 12,
        };
        let text = to_text(&cluster.into());
        let lines = text.lines().map(|line| line.split_whitespace().collect());
        let lines: Vec<Vec<&str>> = lines.collect();
        assert_eq!(lines.len(), 4, "{text}");
        assert_eq!(lines[1][..4], ["1", "b1:7171", "online", "voter"]);
        assert_eq!(lines[2][..4], ["2", "b2:7171", "online", "controller"]);
        assert_eq!(lines[3][..4], ["3", "b3:7171", "fenced", "learner"]);
        assert_eq!(lines[3][7..], ["-", "?", "?"]);
        assert!(text.contains("120ms ago"), "{text}");
        assert!(text.contains("50.0 GiB"), "{text}");
    }
}
