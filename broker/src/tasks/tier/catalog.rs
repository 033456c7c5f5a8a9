//! The controller's broker writes the catalog: soon after topics change, and at every interval. It does so even if nothing has
//! changed, because a fresh catalog tells a recovery that this cluster is alive.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::topic_settings;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId, Timestamp};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;
use highwater_tier::TierError;
use highwater_tier::catalog::{self, Catalog, Listed, Writer};
use highwater_tier::owner::Standing;
use highwater_tier::queues::{SavedLetters, SavedQueue};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::api::queues::ask_broker;
use crate::service::cluster_client::ClusterClient;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::coordinators::Coordinators;
use crate::shared::replicas::Replicas;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Few enough that their offsets fit into one response.
const GROUPS_AT_ONCE: usize = 32;

/// Most bytes of the unfinished records of queues in a catalog.
const PAGE_BYTES_MAX: usize = 8 << 20;

/// Most pages of handled dead letters in a catalog. Each has up to 1 KiB.
const HANDLED_PAGES_MAX: usize = 16_384;

/// Defaults that a recovery does not pass on: they apply only when a topic is created, or depend on the number of brokers.
const NOT_INHERITED: [&str; 3] = ["tiered", "cleanup.policy", "min.insync.replicas"];

/// Changes with the topics, their settings and the counter of schema ids, but not with leaders and pointers.
fn digest(image: &ClusterImage) -> u64 {
    let mut hasher = DefaultHasher::new();
    for topic in image.topics() {
        (topic.id, &topic.configs, topic.partitions.len()).hash(&mut hasher);
        image.grows(topic.id).hash(&mut hasher);
    }
    image.schema_id_next().hash(&mut hasher);
    hasher.finish()
}

/// Waits for a new catalog, unless the last one has the topics as they are.
pub(super) async fn save_changes(cluster: &Cluster, replicas: &Replicas) -> Result<(), String> {
    let saved = *replicas.tier.saved_topics.lock();
    if saved == Some(digest(&cluster.controller.image())) {
        return Ok(());
    }
    replicas.tier.catalog_demand.ask().await
}

/// Whether a catalog would get all groups and queues.
async fn coordinators_respond(coordinators: &Coordinators, client: &ClusterClient) -> bool {
    let (_, has_all_groups) = groups(client).await;
    let (_, _, has_all_queues) = queues(coordinators, client).await;
    has_all_groups && has_all_queues
}

/// Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    let (owner, interval) = (
        &shared.replicas.tier.owner,
        shared.config.tier.catalog_interval,
    );
    // A catalog that is written without them would drop what they are about.
    while owner.suspect_marks.lock().is_none() {
        sleep(CHECK_INTERVAL / 50).await;
    }
    let client = ClusterClient::new(&shared, &Handle::current());
    let saved = &shared.replicas.tier.saved_topics;
    let mut due = Instant::now();
    let mut writer = None;
    let demand = &shared.replicas.tier.catalog_demand;
    loop {
        demand.pause(CHECK_INTERVAL.min(interval / 10)).await;
        let requesters = demand.take();
        let (Ok(term), Some(Standing::Ours(claim))) =
            (shared.cluster.controller.term(), owner.standing())
        else {
            owner.on_catalog(Ok(None));
            *saved.lock() = None;
            continue;
        };
        writer.take_if(|(of, _)| *of != (term, claim));
        let (_, writer) = writer.get_or_insert_with(|| {
            (
                (term, claim),
                Writer::new(&*shared.replicas.tier.any_host, claim),
            )
        });
        let (topics, began) = (digest(&shared.cluster.metadata.image()), Instant::now());
        let is_due = began >= due || *saved.lock() != Some(topics);
        if !is_due && requesters.is_empty() {
            continue;
        }
        // A flush asks until it gets a complete catalog, and must not fill the store with others.
        if !is_due && !coordinators_respond(&shared.coordinators, &client).await {
            let message = "a coordinator of groups or queues is offline or loading";
            requesters.respond(&Err(message.to_owned()));
            continue;
        }
        let outcome = write(&shared, &client, writer)
            .await
            .map_err(|error| format!("cannot write the catalog: {error}"));
        match &outcome {
            Ok(_) => {
                *saved.lock() = Some(topics);
                due = began + interval;
            }
            Err(message) => warn!("{message}"),
        }
        owner.on_catalog(outcome.clone());
        requesters.respond(&outcome.map(drop));
        // Topics that keep changing must not fill the store.
        demand.pause(interval / 30).await;
    }
}

/// Returns the time of the catalog; `None` during a recovery, whose half-restored state must not become the newest catalog.
async fn write(
    shared: &Shared,
    client: &ClusterClient,
    writer: &mut Writer,
) -> Result<Option<Timestamp>, TierError> {
    let host = &*shared.replicas.tier.any_host;
    let earlier = catalog::list(host).await?;
    let owner = &shared.replicas.tier.owner;
    let follows = may_follow(&shared.cluster, &shared.replicas, &earlier).await?;
    let before = catalog::newest(host, &earlier).await?;
    let mut inherited = BTreeSet::new();
    // A lost cluster without topics has left nothing to recover but its deletions.
    if let Some(before) = before
        .as_ref()
        .filter(|before| follows || before.topics.is_empty())
    {
        inherited = before
            .unfinished_purges(host, &shared.cluster.controller.image())
            .await?;
    }
    owner.inherited_purges.lock().clone_from(&inherited);
    if !follows {
        return Ok(None);
    }
    let (groups, has_all_groups) = groups(client).await;
    let (queues, handled, has_all_queues) = queues(&shared.coordinators, client).await;
    let (config, now, image) = (
        &shared.replicas.agreed().config,
        shared.clock.stamp(),
        shared.cluster.controller.image(),
    );
    let keys = topic_settings()
        .map(|setting| setting.key)
        .filter(|key| !NOT_INHERITED.contains(key));
    let defaults = keys.filter_map(|key| {
        Some(m::ConfigEntry {
            key: key.to_owned(),
            value: config.topic_defaults.value(key)?,
        })
    });
    let mut catalog = Catalog {
        interval_ms: config.tier.catalog_interval.as_millis() as u64,
        defaults: defaults.collect(),
        groups,
        queues,
        handled,
        is_complete: has_all_groups && has_all_queues,
        ..Catalog::of(&image, now)
    };
    add_ends(client, &image, &mut catalog).await;
    catalog.purges.extend(inherited);
    let mut differences = Vec::new();
    if let Some(before) = &before {
        let suspect_marks = owner.compare(Some(before), &image, &config.topic_defaults);
        differences = catalog
            .carry(host, before, &image, &suspect_marks.unwrap_or_default())
            .await?;
    }
    owner.on_differences(differences);
    // After the listing, so that a former owner never follows the catalog of its successor.
    owner.look(host).await?;
    owner.confirm(host).await?;
    writer.write(host, &earlier, catalog).await?;
    if let Err(error) = catalog::prune(host, &earlier).await {
        warn!(%error, "cannot delete old catalogs; trying again later");
    }
    Ok(Some(now))
}

/// What a consumer wrote before it committed its offset lies before these ends.
async fn add_ends(client: &ClusterClient, image: &ClusterImage, catalog: &mut Catalog) {
    let (mut wanted, mut ends) = (Vec::new(), Vec::new());
    for topic in &mut catalog.topics {
        if image
            .topic_by_id(topic.id)
            .is_some_and(|topic| topic.is_tiered())
        {
            for (index, partition) in (0..).zip(&mut topic.partitions) {
                wanted.push(((topic.id, PartitionId::new(index)), m::OffsetSpec::Latest));
                ends.push(&mut partition.end);
            }
        }
    }
    let found = client.list_offsets(&wanted).await;
    for (end, found) in ends.into_iter().zip(found) {
        *end = found.and_then(|found| found.offset);
    }
}

/// Whether this cluster's catalog may become the newest. It must not hide the topics of a cluster that it has not recovered.
async fn may_follow(
    cluster: &Cluster,
    replicas: &Replicas,
    earlier: &[Listed],
) -> Result<bool, TierError> {
    let image = cluster.metadata.image();
    let is_own = |one: &Listed| one.cluster == cluster.cluster_id;
    if earlier.last().is_none_or(is_own) {
        return Ok(true);
    }
    let is_empty = image.topics().all(|topic| is_internal(topic.name.as_str()));
    if is_empty || image.topics().any(|topic| topic.is_being_recovered()) {
        return Ok(false);
    }
    for listed in earlier.iter().rev() {
        let topics = match catalog::load(&*replicas.tier.any_host, listed).await {
            Err(error) if error.is_damage() => continue,
            loaded => loaded?.topics,
        };
        if topics.is_empty()
            || topics
                .iter()
                .any(|topic| image.topic_by_id(topic.id).is_some())
        {
            break;
        }
        return Err(TierError::Store(format!(
            "the store has the topics of another cluster: run `highwater tier recover` in a cluster without topics and set another \
             `tier.store` here, or give them up by moving the objects in the folder `catalog` whose names end with {} to another place",
            listed.cluster
        )));
    }
    Ok(true)
}

/// The leader of each partition of the groups' topic.
fn coordinator_nodes(image: &ClusterImage) -> Vec<Option<NodeId>> {
    let topic = image.topic(m::CoordinatorKind::Group.topic());
    topic.map_or_else(Vec::new, |topic| {
        topic.partitions.iter().map(|one| one.leader).collect()
    })
}

/// The groups with offsets, and whether these are all.
async fn groups(client: &ClusterClient) -> (Vec<m::OffsetFetchGroupResult>, bool) {
    let leaders = coordinator_nodes(&client.image());
    let mut asking = BTreeMap::new();
    for &node in leaders.iter().flatten() {
        asking.insert(node, groups_of(client, node));
    }
    let responses = join_all(asking.into_values()).await;
    // A group that has moved may be in two responses, or in none.
    let is_stable = !leaders.contains(&None) && leaders == coordinator_nodes(&client.image());
    let is_complete = is_stable && responses.iter().all(|(_, is_complete)| *is_complete);
    let groups = responses.into_iter().flat_map(|(groups, _)| groups);
    let groups: BTreeMap<_, _> = groups
        .map(|group| (group.group_id.clone(), group))
        .collect();
    (groups.into_values().collect(), is_complete)
}

async fn groups_of(client: &ClusterClient, node: NodeId) -> (Vec<m::OffsetFetchGroupResult>, bool) {
    let mut found = Vec::new();
    let Ok(listed) = client
        .ask(node, &m::ListGroupsRequest { states: Vec::new() })
        .await
    else {
        return (found, false);
    };
    let mut is_complete = listed.loading == 0;
    for some in listed.groups.chunks(GROUPS_AT_ONCE) {
        let groups = some
            .iter()
            .map(|group| m::OffsetFetchGroup {
                group_id: group.group_id.clone(),
                topics: None,
            })
            .collect();
        let Ok(response) = client
            .ask(
                node,
                &m::OffsetFetchRequest {
                    groups,
                    stable_only: false,
                },
            )
            .await
        else {
            return (found, false);
        };
        is_complete &= response
            .groups
            .iter()
            .all(|group| group.error == ErrorCode::None);
        found.extend(
            response
                .groups
                .into_iter()
                .filter(|group| !group.topics.is_empty()),
        );
    }
    (found, is_complete)
}

/// The queues, their handled dead letters, and whether these are all queues.
async fn queues(
    coordinators: &Coordinators,
    client: &ClusterClient,
) -> (Vec<SavedQueue>, Vec<SavedLetters>, bool) {
    let leaders = coordinator_nodes(&client.image());
    let nodes: BTreeSet<_> = leaders.iter().flatten().copied().collect();
    let (mut found, mut bytes_left) = (BTreeMap::new(), PAGE_BYTES_MAX);
    let mut pages_left = HANDLED_PAGES_MAX;
    let mut is_complete = !leaders.contains(&None);
    for node in nodes {
        let listed = client
            .ask(
                node,
                &m::ListQueuesRequest {
                    with_reserved: true,
                },
            )
            .await;
        is_complete &= listed.as_ref().is_ok_and(|listed| listed.loading == 0);
        for one in listed.map(|listed| listed.queues).unwrap_or_default() {
            let Ok(letters) = handled_letters(coordinators, node, &one.queue, pages_left).await
            else {
                is_complete = false;
                break;
            };
            pages_left -= letters.pages.len();
            let describe = |request: m::DescribeQueueRequest| async move {
                ask_broker(coordinators, node, &request).await
            };
            let read = SavedQueue::read(
                one.queue,
                |_| true,
                &mut bytes_left,
                describe,
                |error| Some(error.code),
            );
            let Ok(saved) = read.await else {
                is_complete = false;
                break;
            };
            found.extend(saved.map(|saved| (saved.name.clone(), (saved, letters))));
        }
    }
    is_complete &= leaders == coordinator_nodes(&client.image());
    let (queues, mut handled): (Vec<SavedQueue>, Vec<SavedLetters>) = found.into_values().unzip();
    handled.retain(|letters| !letters.pages.is_empty());
    (queues, handled, is_complete)
}

/// The handled dead letters of a queue, in at most so many pages.
async fn handled_letters(
    coordinators: &Coordinators,
    node: NodeId,
    queue: &str,
    pages_max: usize,
) -> Result<SavedLetters, ApiError> {
    let request = m::DescribeQueueRequest {
        queue: queue.to_owned(),
        pages_of: Vec::new(),
        with_handled: true,
    };
    let mut pages = match ask_broker(coordinators, node, &request).await {
        Err(error) if error.code == ErrorCode::GroupNotFound => Vec::new(),
        described => described?.handled.unwrap_or_default(),
    };
    if pages.len() > pages_max {
        warn!(
            queue,
            "the catalog has no space for all handled dead letters, so a recovery would bring some back: \
             redrive or discard the oldest letters"
        );
        pages.truncate(pages_max);
    }
    let queue = queue.to_owned();
    Ok(SavedLetters { queue, pages })
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{ClusterId, QuorumGeneration};
    use highwater_tier::owner::Claim;

    use super::*;
    use crate::EmbeddedBroker;
    use crate::api::test_requests::create_topic;

    #[tokio::test]
    async fn a_cluster_may_not_upload_metadata_to_an_object_store_that_another_cluster_took_over() {
        const DEADLINE: Duration = Duration::from_secs(60);
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let (host, mut listed) = (&*shared.replicas.tier.any_host, Vec::<Listed>::new());
        for (number, cluster) in [
            (1, shared.cluster.cluster_id),
            (2, ClusterId::from_bytes([7; 16])),
        ] {
            assert!(
                may_follow(&shared.cluster, &shared.replicas, &listed)
                    .await
                    .unwrap()
            );
            let claim = Claim {
                number,
                cluster,
                generation: QuorumGeneration::ZERO,
            };
            let empty = Catalog::of(&ClusterImage::default(), shared.clock.stamp());
            let mut writer = Writer::new(host, claim);
            writer.write(host, &listed, empty).await.unwrap();
            listed = catalog::list(host).await.unwrap();
        }
        assert!(
            !may_follow(&shared.cluster, &shared.replicas, &listed)
                .await
                .unwrap()
        );

        let lock = m::RECOVERY_ID.to_string();
        let request = create_topic("t", 1, &[(m::RESTORE_ID, lock.as_str())]);
        let created = shared.cluster.controller_client.call(request, DEADLINE);
        created.await.unwrap();
        let exists = |image: &ClusterImage| image.topic("t").is_some();
        assert!(shared.cluster.metadata.wait_for(exists, DEADLINE).await);
        assert!(
            !may_follow(&shared.cluster, &shared.replicas, &listed)
                .await
                .unwrap()
        );
        broker.shutdown().await.unwrap();
    }
}
