//! `highwater cluster info`

use crate::connect::Session;
use crate::exit::Outcome;
use crate::output::{self, Table, or_dash};

/// Does it.
pub(super) async fn run(session: &Session) -> Outcome {
    let cluster = session.admin().describe_cluster().await?;
    let rows = Table::of(&cluster.brokers)
        .number("BROKER", |broker| {
            let is_controller = cluster.controller_id == Some(broker.node_id);
            format!("{}{}", broker.node_id, if is_controller { "*" } else { "" })
        })
        .text("ADDRESS", |one| format!("{}:{}", one.host, one.port))
        .text("STATE", |broker| crate::node::state(broker).to_owned())
        .text("RACK", |broker| or_dash(broker.rack.as_ref()))
        .text("VERSION", |broker| broker.version.clone())
        .number("REPLICAS", |broker| broker.replicas.to_string())
        .number("LEADERS", |broker| broker.leaders.to_string())
        .number("DATA", |broker| output::bytes(broker.log_bytes));
    let now = cluster.metadata_version;
    let possible = cluster.metadata_version_possible();
    let hint = if possible > now {
        format!(" ({possible} is possible: highwater cluster upgrade)")
    } else {
        String::new()
    };
    let text = format!(
        "cluster     {}\nmetadata    version {now}{hint}\ntopics      {}\npartitions  {}\n\n{rows}\n* controller\n",
        cluster.cluster_id, cluster.topics, cluster.partitions,
    );
    session.reply(&cluster, &text)
}
