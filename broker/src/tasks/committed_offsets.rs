//! Tells this broker's group coordinators where the logs start in which unused groups have offsets.

use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::groups::Groups;
use highwater_protocol::messages::OffsetSpec;
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::service::cluster_client::ClusterClient;
use crate::shared::Shared;

/// Pause between two looks at the log starts.
const STARTS_EVERY: Duration = Duration::from_secs(60);

/// Tells the coordinators where the logs start in which unused groups have offsets. Runs until its runtime ends.
pub(crate) async fn follow_log_starts(shared: Arc<Shared>) {
    let client = ClusterClient::new(&shared, &Handle::current());
    loop {
        sleep(STARTS_EVERY).await;
        for shard in shared.coordinators.groups().all() {
            let partitions = shard.look(Groups::unused_partitions).unwrap_or_default();
            let wanted: Vec<_> = partitions
                .iter()
                .map(|at| ((at.topic_id, at.partition), OffsetSpec::Earliest))
                .collect();
            let found = partitions
                .into_iter()
                .zip(client.list_offsets(&wanted).await);
            let starts = found.filter_map(|(at, start)| Some((at, start?.offset?)));
            shard.take(|groups| groups.note_log_starts(starts.collect()));
        }
    }
}
