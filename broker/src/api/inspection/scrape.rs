//! Collects the broker's state for a scrape of the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_cluster::controller::{protection, replicas_on};
use highwater_cluster::metadata::partition_health::PartitionHealth;
use highwater_coordinator::groups::Groups;
use highwater_coordinator::schemas::Schemas;
use highwater_coordinator::shard::Machine;
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::transactions::Transactions;
use highwater_replica::partition::Partition;
use highwater_storage::SYNC_LATENCY_BOUNDS_US;
use highwater_storage::compaction::cleaned;
use highwater_storage::log::known_damage;

use crate::controller::first_brokers;
use crate::resources::clock::Clock;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::coordinators::Coordinators;
use crate::shared::membership::Membership;
use crate::shared::replicas::Replicas;
use crate::telemetry::metrics::{
    ClusterScrape, CompactionScrape, CoordinatorScrape, DurationBuckets, GroupScrape, HealthScrape,
    PartitionScrape, PeerScrape, Scrape, StorageScrape, TierScrape, TransactionScrape,
    UnstableScrape,
};

/// Only the part of the state that has counters.
pub(crate) fn counters(cluster: &Cluster, replicas: &Replicas) -> Scrape {
    Scrape {
        storage: Some(storage(cluster, replicas)),
        tier: TierScrape {
            counts: replicas.tier.any_host.store.counts(),
            ..TierScrape::default()
        },
        ..Scrape::default()
    }
}

pub(crate) fn scrape(shared: &Shared) -> Scrape {
    let online = shared.replicas.partitions.online();
    let agreed = shared.replicas.agreed();
    let compared = agreed.config.compared_values().into_keys().map(|key| {
        let differs = agreed.differing.contains(&key.as_str());
        (key, differs)
    });
    let protected = protection::count(
        &shared.cluster.metadata.image(),
        agreed.config.deletes_topics,
    );
    let partitions = online.iter().map(|partition| {
        let log = partition.log();
        PartitionScrape {
            topic: partition.topic().clone(),
            partition: partition.partition().get(),
            log_start: partition.log_start().get(),
            high_watermark: partition.high_watermark().get(),
            log_end: log.end().get(),
            durable_end: log.durable_end().get(),
            size_bytes: log.size_bytes(),
            segments: log.segment_count() as u64,
            unstable: unstable(&shared.clock, partition),
        }
    });
    Scrape {
        is_brief: false,
        tier: crate::api::tier::scrape(shared),
        topics: shared.cluster.metadata.image().topics().len() as u64,
        topics_protected: protected as u64,
        compared_settings: compared.collect(),
        partitions: partitions.collect(),
        partitions_offline: shared.replicas.partitions.failed_count() as u64,
        damaged_segments: online
            .iter()
            .map(|one| known_damage::damaged_segments(one.log()) as u64)
            .sum(),
        in_flight_bytes: shared.resources.budgets.clients.used_bytes(),
        in_flight_bytes_max: shared.resources.limits.in_flight_bytes_max,
        admission_waiting: shared.resources.budgets.waiting() as u64,
        disk_is_low: shared.replicas.is_disk_low(),
        disk_total_bytes: shared.replicas.disk.total_bytes(),
        disk_min_free_bytes: shared.config.storage.min_free_bytes,
        audit_is_failing: shared.security.audit.is_failing(),
        log_level_is_temporary: crate::telemetry::log_level::temporary().is_some(),
        clock_seconds: shared.clock.of_machine().millis() as f64 / 1000.0,
        expiry_is_suspended: shared.clock.expiry().is_suspended(),
        storage: Some(storage(&shared.cluster, &shared.replicas)),
        cluster: Some(cluster(&shared.cluster, &shared.membership, &online)),
        coordinators: vec![
            coordinators("group", shared.coordinators.groups()),
            coordinators("transaction", shared.coordinators.transactions()),
            coordinators("schema", shared.coordinators.schemas()),
        ],
        groups: groups(&shared.coordinators),
        compaction: compaction(&shared.clock, &online),
        transactions: transactions(&shared.clock, &shared.coordinators),
        schemas: schemas(&shared.coordinators).unwrap_or_default(),
    }
}

fn schemas(coordinators: &Coordinators) -> Option<[u64; 3]> {
    let shards = coordinators.schemas().all();
    let counts = shards.first()?.look(Schemas::counts)?;
    Some([counts.subjects, counts.schemas, counts.bytes].map(|count| count as u64))
}

fn groups(coordinators: &Coordinators) -> GroupScrape {
    let shards = coordinators.groups().all();
    let gauges = shards.iter().filter_map(|shard| shard.look(Groups::gauges));
    GroupScrape {
        groups: gauges.flat_map(|gauges| gauges.groups).collect(),
        lags: coordinators.lags.get().unwrap_or_default(),
    }
}

fn transactions(clock: &Clock, coordinators: &Coordinators) -> TransactionScrape {
    let mut scrape = TransactionScrape::default();
    let now = clock.stamp().millis();
    for shard in coordinators.transactions().all() {
        let Some(gauges) = shard.look(Transactions::gauges) else {
            continue;
        };
        scrape.states.extend(gauges.states);
        if let Some(begun) = gauges.oldest {
            let age_ms = now.saturating_sub(begun.millis()).max(0);
            scrape.oldest_seconds = scrape.oldest_seconds.max(age_ms as f64 / 1000.0);
        }
    }
    scrape
}

fn unstable(clock: &Clock, partition: &Partition) -> Option<UnstableScrape> {
    let began = partition.log().oldest_transaction()?;
    let age_ms = clock.stamp().millis().saturating_sub(began.millis());
    let last_stable = partition.last_stable();
    Some(UnstableScrape {
        records: partition.high_watermark().records_since(last_stable),
        oldest_seconds: age_ms.max(0) as f64 / 1000.0,
    })
}

fn compaction(clock: &Clock, online: &[Arc<Partition>]) -> Vec<CompactionScrape> {
    // Measuring a log dates those of its segments whose time is not known.
    if !clock.is_checked() {
        return Vec::new();
    }
    let now = clock.expiry();
    let mut topics: BTreeMap<_, CompactionScrape> = BTreeMap::new();
    for partition in online {
        let Some(dirt) = partition.dirt(now) else {
            continue;
        };
        let topic = topics
            .entry(partition.topic_id())
            .or_insert_with(|| CompactionScrape {
                topic: partition.topic().clone(),
                dirty_bytes: 0,
                unsettled_records: 0,
                seconds_since_pass: None,
            });
        let log = partition.log();
        topic.dirty_bytes += dirt.dirty_bytes;
        topic.unsettled_records += cleaned::clean_end(log).records_since(cleaned::settled_end(log));
        let since_pass = cleaned::last_compacted(log).map(|at| {
            let millis = now.stamp().millis().saturating_sub(at.millis());
            u64::try_from(millis).unwrap_or(0) / 1000
        });
        topic.seconds_since_pass = topic.seconds_since_pass.max(since_pass);
    }
    topics.into_values().collect()
}

fn coordinators<M: Machine>(kind: &'static str, shards: &Shards<M>) -> CoordinatorScrape {
    let mut scrape = CoordinatorScrape {
        kind,
        ..CoordinatorScrape::default()
    };
    for shard in shards.all() {
        let gauges = shard.gauges();
        scrape.parked += gauges.parked as u64;
        if gauges.is_loading {
            scrape.loading += 1;
        } else if gauges.is_unreadable {
            scrape.unavailable += 1;
        } else {
            scrape.loaded += 1;
        }
    }
    scrape
}

fn cluster(cluster: &Cluster, membership: &Membership, online: &[Arc<Partition>]) -> ClusterScrape {
    let me = cluster.node_id;
    let image = cluster.metadata.image();
    let (voters, _) = cluster.quorum.members();
    let mut lags: BTreeMap<_, u64> = BTreeMap::new();
    for (node, lag) in online
        .iter()
        .flat_map(|partition| partition.follower_lags())
    {
        let most = lags.entry(node).or_default();
        *most = lag.max(*most);
    }
    ClusterScrape {
        controller: cluster.controller.scrape(),
        metadata_applied: cluster.quorum.applied().index,
        metadata_published: cluster.metadata.index(),
        metadata_version: cluster.quorum.applied().image.metadata_version().get(),
        quorum_term: cluster.quorum.term(),
        quorum_has_leader: cluster.quorum.leader().is_some(),
        is_voter: voters.contains(&me),
        is_forming: first_brokers::lacks_founders(&cluster.controller, &image)
            || cluster.controller.lacks_voters(),
        is_fenced: image.broker(me).is_none_or(|own| own.fenced),
        lease: cluster.lease.left(),
        heartbeat_age: membership.heartbeats.age(),
        replicas: replicas_on(&image, me).into(),
        led: PartitionHealth::of_leader(&image, me),
        leaderless: PartitionHealth::of_cluster(&image).leaderless,
        follower_lags: lags.into_iter().collect(),
        health: health(cluster),
    }
}

/// Takes the monitor's view, not that of the last round: a broker that has just started again is cleared by its first probe.
fn health(cluster: &Cluster) -> HealthScrape {
    // The published image falls behind while the disk hangs.
    let image = Arc::clone(&cluster.quorum.applied().image);
    let (view, peers) = {
        let monitor = cluster.health.monitor();
        let others = image
            .brokers()
            .filter(|(node, broker)| *node != cluster.node_id && broker.registration.is_some());
        let peers = others.map(|(node, broker)| PeerScrape {
            node,
            is_out: broker.fenced || broker.shutting_down,
            is_heard: monitor.hears(node),
        });
        let peers: Vec<PeerScrape> = peers.collect();
        (monitor.view(), peers)
    };
    HealthScrape::new(cluster.node_id, &view, peers)
}

fn storage(cluster: &Cluster, replicas: &Replicas) -> StorageScrape {
    let stats = replicas.engine.stats();
    let busy_ms = cluster.health.monitor().disk_busy_ms();
    let bounds = SYNC_LATENCY_BOUNDS_US
        .iter()
        .map(|us| *us as f64 / 1e6)
        .chain(std::iter::once(f64::INFINITY));
    StorageScrape {
        sync_durations: DurationBuckets {
            buckets: bounds.zip(stats.sync_latency_buckets).collect(),
            sum_seconds: stats.sync_latency_sum_us as f64 / 1e6,
        },
        sync_failures: stats.sync_failures,
        segments_prepared: stats.segments_prepared,
        segments_late: stats.segments_created_inline + stats.inline_growths,
        disk_full: stats.disk_full_refusals,
        producer_refusals: replicas.engine.producer_refusals(),
        producers_forgotten_early: replicas.engine.producers_forgotten_early(),
        journal_commits: stats.journal_commits,
        journal_bytes: stats.journal_bytes,
        journal_overflows: stats.journal_overflows,
        journal_is_running: stats.journal_is_running,
        disk: replicas.engine.disk_stats(),
        disk_busy_seconds: busy_ms as f64 / 1000.0,
    }
}
