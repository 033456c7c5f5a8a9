//! `highwater node describe`

use clap::Args;
use highwater_client::{BrokerDescription, PartitionName, TopicDescription};
use highwater_protocol::ids::NodeId;
use serde_json::{Value, json};

use crate::connect::Session;
use crate::exit::Outcome;
use crate::output::{self, Table};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater node describe 2
  highwater node describe 2 -o json | jq '.partitions[] | select(.leads)'")]
pub(super) struct DescribeArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE")]
    node: NodeId,
}

/// A replica on the broker.
struct Replica {
    name: PartitionName,
    leads: bool,
    in_sync: bool,
    moving: &'static str,
}

/// Does it.
pub(super) async fn run(args: &DescribeArgs, session: &Session) -> Outcome {
    let admin = session.admin();
    let (cluster, place) = super::find(&admin, args.node).await?;
    let broker = &cluster.brokers[place];
    let is_controller = cluster.controller_id == Some(args.node);
    let replicas = replicas_on(args.node, &admin.list_all_topics().await?);
    let text = to_text(broker, is_controller, &replicas);
    session.reply(&to_json(broker, is_controller, &replicas), &text)
}

fn replicas_on(node: NodeId, topics: &[TopicDescription]) -> Vec<Replica> {
    let mut found = Vec::new();
    for topic in topics {
        let partitions = topic.partitions.iter();
        for partition in partitions.filter(|p| p.replicas.contains(&node)) {
            let moving = if partition.removing.contains(&node) {
                "going"
            } else if partition.adding.contains(&node) {
                "coming"
            } else {
                "-"
            };
            found.push(Replica {
                name: PartitionName::new(&topic.name, partition.partition),
                leads: partition.leader == Some(node),
                in_sync: partition.isr.contains(&node),
                moving,
            });
        }
    }
    found
}

fn to_json(broker: &BrokerDescription, is_controller: bool, replicas: &[Replica]) -> Value {
    let mut object = json!(broker);
    object["controller"] = Value::from(is_controller);
    let partitions = replicas.iter().map(|replica| {
        json!({
            "topic": replica.name.topic,
            "partition": replica.name.partition.get(),
            "leads": replica.leads,
            "in_sync": replica.in_sync,
            "coming": replica.moving == "coming",
            "going": replica.moving == "going",
        })
    });
    object["partitions"] = partitions.collect();
    object
}

fn to_text(broker: &BrokerDescription, is_controller: bool, replicas: &[Replica]) -> String {
    let role = super::role(broker, is_controller);
    let disk = match (broker.disk_free_bytes, broker.disk_total_bytes) {
        (Some(free), Some(total)) => {
            format!("{} free of {}", output::bytes(free), output::bytes(total))
        }
        _ => "unknown".to_owned(),
    };
    let mut text = format!(
        "\
node       {}
address    {}:{}
state      {}
quorum     {role}
rack       {}
version    {}
epoch      {}
last seen  {}
replicas   {}
leaders    {}
data       {}
disk       {disk}
",
        broker.node_id,
        output::printable(&broker.host),
        broker.port,
        super::state(broker),
        output::printable(broker.rack.as_deref().unwrap_or("-")),
        output::printable(&broker.version),
        broker.broker_epoch,
        super::last_seen(broker),
        broker.replicas,
        broker.leaders,
        output::bytes(broker.log_bytes),
    );
    if !replicas.is_empty() {
        let role = |leads| if leads { "leader" } else { "follower" };
        let rows = Table::of(replicas)
            .text("PARTITION", |replica| replica.name.to_string())
            .text("ROLE", |replica| role(replica.leads).to_owned())
            .text("IN SYNC", |replica| output::yes_or_no(replica.in_sync))
            .text("MOVING", |replica| replica.moving.to_owned());
        text.push_str(&format!("\n{rows}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use highwater_client::TopicId;

    use super::super::sample;
    use super::*;
    use crate::replicas::sample as partition;

    #[test]
    fn the_node_describe_command_shows_the_role_and_state_of_each_replica() {
        let mut moving = partition(1, &[1, 2, 3], &[1]);
        moving.adding = vec![NodeId::new(2)];
        let topics = [TopicDescription {
            name: "orders".to_owned(),
            topic_id: TopicId::random(),
            partitions: vec![
                partition(0, &[2, 1], &[2, 1]),
                moving,
                partition(2, &[1], &[1]),
            ],
        }];
        let replicas = replicas_on(NodeId::new(2), &topics);
        let text = to_text(&sample(2), true, &replicas);
        assert!(text.contains("quorum     controller\n"), "{text}");
        let disk = "disk       50.0 GiB free of 100.0 GiB\n";
        assert!(text.contains(disk), "{text}");
        let table = "\
PARTITION  ROLE      IN SYNC  MOVING
orders/0   leader    yes      -
orders/1   follower  no       coming
";
        assert!(text.ends_with(table), "{text}");
        let json = to_json(&sample(2), true, &replicas);
        assert_eq!(json["controller"], true);
        assert_eq!(json["partitions"].as_array().unwrap().len(), 2);
        assert_eq!(json["partitions"][1]["coming"], true);

        let [mut cancelled] = topics;
        cancelled.partitions[1].removing = vec![NodeId::new(2)];
        assert_eq!(replicas_on(NodeId::new(2), &[cancelled])[1].moving, "going");
    }
}
