//! Settings of other products that are recognised so that they can be refused with an explanation,
//! instead of being ignored or called unknown.

const CLEANER: &str = "compaction runs by itself, for the topics whose `cleanup.policy` asks for it; remove the setting";
const UNCLEAN: &str = "no election loses committed records by itself; when it must be, an operator asks for \
    one of the partitions that need it";
const FETCHERS: &str =
    "a broker has one fetcher for each broker that it follows; remove the setting";
const THROTTLED: &str = "every replica that catches up is held to `replication.catchup.rate`";
const FOLLOWER_READS: &str =
    "use `follower.reads = on`, which does what Kafka's RackAwareReplicaSelector does";
const REPLICA_TIMES: &str =
    "time limits between brokers follow from `cluster.session.timeout`; remove the setting";
const SECURITY: &str =
    "security has other settings here: see `security.mode`, and docs/operating/SECURITY.md";
const TIERED: &str =
    "tiered storage has other settings here: `tier.store` of the brokers, and `tiered` of a topic";
const CONSENSUS: &str =
    "every broker keeps the metadata; `cluster.seeds` and `cluster.voters` say who votes";
const ELECTIONS: &str =
    "time limits of the quorum follow from `cluster.election.timeout`; remove the setting";
const HANDOVER: &str =
    "a broker that stops hands its leaderships over by itself, within `shutdown.timeout`";
const GROUPS: &str = "the coordinators of consumer groups need no such setting; clients choose their session timeouts";
const GROUP_SHARDS: &str = "the topic of consumer groups has the settings that coordinators need, and three replicas as \
    soon as there are three brokers; only `groups.partitions` can be chosen";
const OFFSETS_UNIT: &str =
    "use `offsets.retention`, which takes units: `offsets.retention = \"7d\"`";
const TRANSACTIONS: &str = "the coordinators of transactions need no such setting; `transactions.partitions`, \
    `transaction.max.timeout` and `transactional.id.expiration` can be chosen";
const FLUSH: &str =
    "use `durability`, and with `durability = replicated` `flush.max.delay` and `flush.bytes`";
const RETENTION_UNIT: &str = "use `retention.ms`, which takes units: `retention.ms = \"7d\"`";
const ROLL_UNIT: &str = "use `segment.ms`, which takes units: `segment.ms = \"7d\"`";
const RECOMPRESSION: &str =
    "batches are stored as the producer compressed them; set the level there";
const JITTER: &str = "segments roll by size and by `segment.ms`; there is no jitter";
const INDEXES: &str = "indexes are sized by themselves; remove the setting";
const PREALLOCATION: &str = "segments are always allocated ahead; remove the setting";
const RECORD_FORMAT: &str = "there is one record format; remove the setting";
const SOCKET_BUFFERS: &str = "the operating system tunes socket buffers; remove the setting";
const KEY_SCHEMA: &str = "use the topic's `key.schema.validation`: `id` checks the schema id, and `full` also the content";
const VALUE_SCHEMA: &str = "use the topic's `value.schema.validation`: `id` checks the schema id, and `full` also the content";
const SUBJECTS: &str = "`key.schema.validation` and `value.schema.validation` always use the subjects TOPIC-key and \
    TOPIC-value; remove the setting";

/// Whole names, and prefixes that end in a dot.
const REFUSED: &[(&str, &str)] = &[
    ("log.cleaner.enable", CLEANER),
    ("log.cleaner.threads", CLEANER),
    ("log.cleaner.backoff.ms", CLEANER),
    ("log.cleaner.dedupe.buffer.size", CLEANER),
    ("log.cleaner.io.", CLEANER),
    ("flush.messages", FLUSH),
    ("flush.ms", FLUSH),
    ("log.flush.interval.messages", FLUSH),
    ("log.flush.interval.ms", FLUSH),
    ("log.flush.scheduler.interval.ms", FLUSH),
    ("log.retention.hours", RETENTION_UNIT),
    ("log.retention.minutes", RETENTION_UNIT),
    ("log.roll.hours", ROLL_UNIT),
    ("segment.jitter.ms", JITTER),
    ("log.roll.jitter.", JITTER),
    ("segment.index.bytes", INDEXES),
    ("log.index.size.max.bytes", INDEXES),
    ("preallocate", PREALLOCATION),
    ("log.preallocate", PREALLOCATION),
    ("message.downconversion.enable", RECORD_FORMAT),
    ("message.format.version", RECORD_FORMAT),
    ("compression.gzip.level", RECOMPRESSION),
    ("compression.lz4.level", RECOMPRESSION),
    ("compression.zstd.level", RECOMPRESSION),
    ("unclean.leader.election.enable", UNCLEAN),
    ("num.replica.fetchers", FETCHERS),
    ("leader.replication.throttled.replicas", THROTTLED),
    ("leader.replication.throttled.rate", THROTTLED),
    ("follower.replication.throttled.replicas", THROTTLED),
    (
        "replica.alter.log.dirs.",
        "a broker has one data directory; remove the setting",
    ),
    (
        "replica.fetch.max.bytes",
        "use `replica.fetch.bytes.max`, which counts all partitions of a fetch together",
    ),
    (
        "replica.fetch.min.bytes",
        "a follower is answered as soon as there is anything; remove the setting",
    ),
    ("replica.fetch.backoff.ms", REPLICA_TIMES),
    ("replica.socket.timeout.ms", REPLICA_TIMES),
    ("replica.socket.receive.buffer.bytes", SOCKET_BUFFERS),
    (
        "replica.high.watermark.checkpoint.interval.ms",
        "use `storage.checkpoint.interval`",
    ),
    ("replica.selector.class", FOLLOWER_READS),
    ("controlled.shutdown.", HANDOVER),
    (
        "auto.leader.rebalance.enable",
        "use `leader.balance.interval`, which can be `off`",
    ),
    (
        "leader.imbalance.per.broker.percentage",
        "use `leader.balance.interval`; every leadership is given back",
    ),
    ("controller.quorum.voters", CONSENSUS),
    ("controller.quorum.bootstrap.servers", CONSENSUS),
    ("controller.quorum.auto.join.enable", CONSENSUS),
    ("controller.quorum.fetch.timeout.ms", ELECTIONS),
    ("controller.quorum.request.timeout.ms", ELECTIONS),
    ("controller.quorum.retry.backoff.ms", ELECTIONS),
    ("controller.quorum.election.backoff.max.ms", ELECTIONS),
    (
        "controller.listener.names",
        "brokers use `broker.listen`, or `listen` while security is off",
    ),
    ("process.roles", CONSENSUS),
    ("zookeeper.", CONSENSUS),
    ("metadata.log.", CONSENSUS),
    ("listener.security.protocol.map", SECURITY),
    ("inter.broker.listener.name", SECURITY),
    ("security.protocol", SECURITY),
    ("security.inter.broker.protocol", SECURITY),
    ("security.providers", SECURITY),
    ("sasl.", SECURITY),
    ("ssl.", SECURITY),
    ("authorizer.class.name", SECURITY),
    ("super.users", SECURITY),
    ("remote.storage.", TIERED),
    ("remote.log.", TIERED),
    ("confluent.tier.", TIERED),
    ("redpanda.remote.", TIERED),
    ("confluent.key.schema.validation", KEY_SCHEMA),
    ("confluent.value.schema.validation", VALUE_SCHEMA),
    ("redpanda.key.schema.id.validation", KEY_SCHEMA),
    ("redpanda.value.schema.id.validation", VALUE_SCHEMA),
    ("confluent.key.subject.name.strategy", SUBJECTS),
    ("confluent.value.subject.name.strategy", SUBJECTS),
    ("redpanda.key.subject.name.strategy", SUBJECTS),
    ("redpanda.value.subject.name.strategy", SUBJECTS),
    ("group.initial.rebalance.delay.ms", GROUPS),
    ("group.min.session.timeout.ms", GROUPS),
    ("group.max.session.timeout.ms", GROUPS),
    ("group.max.size", GROUPS),
    ("group.consumer.", GROUPS),
    ("group.coordinator.", GROUPS),
    ("offsets.commit.", GROUPS),
    ("offsets.load.", GROUPS),
    ("offsets.metadata.", GROUPS),
    ("offsets.topic.", GROUP_SHARDS),
    ("offsets.retention.", OFFSETS_UNIT),
    ("transaction.state.log.", TRANSACTIONS),
    ("transaction.abort.", TRANSACTIONS),
    ("transaction.remove.", TRANSACTIONS),
    ("transaction.partition.", TRANSACTIONS),
    ("transaction.two.", TRANSACTIONS),
    (
        "num.io.threads",
        "requests are handled by the threads of `network.threads`",
    ),
    (
        "background.threads",
        "background work sizes itself; remove the setting",
    ),
    (
        "queued.max.requests",
        "what is in flight is bounded in bytes: `network.in.flight.bytes.max`",
    ),
    ("socket.send.buffer.bytes", SOCKET_BUFFERS),
    ("socket.receive.buffer.bytes", SOCKET_BUFFERS),
    (
        "metric.reporters",
        "metrics are at `/metrics` of the admin endpoint; see `admin.listen`",
    ),
    ("quota.", "set quotas with `highwater quota set`"),
];

/// What to say about a name that is none of ours but is known.
pub(crate) fn reason(key: &str) -> Option<&'static str> {
    let matches = |name: &str| key == name || (name.ends_with('.') && key.starts_with(name));
    REFUSED
        .iter()
        .find(|(name, _)| matches(name))
        .map(|(_, reason)| *reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{SETTINGS, find};

    #[test]
    fn no_supported_setting_is_also_listed_as_unsupported() {
        for setting in SETTINGS {
            for name in setting.names() {
                assert_eq!(reason(name), None, "{name}");
            }
        }
        for (name, _) in REFUSED {
            assert!(find(name).is_none(), "{name}");
        }
    }

    #[test]
    fn unsupported_settings_are_recognized_by_whole_name_segments_not_by_substrings() {
        assert!(reason("ssl.keystore.location").is_some());
        assert!(reason("sslx").is_none());
        assert!(reason("flush.messages.more").is_none());
    }
}
