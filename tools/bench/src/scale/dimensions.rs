//! The limits that are sizes, and what users do at each.

use highwater_client::{PartitionId, PartitionName};
use highwater_cluster::controller::acls::RULES_MAX;
use highwater_config::BrokerConfig;
use highwater_coordinator::groups::limits::{
    self as of_groups, COMMIT_PARTITIONS_MAX, GROUPS_MAX, MEMBERS_MAX, TOPIC_COUNTS_AS,
};
use highwater_coordinator::transactions::{IDS_MAX, PARTITIONS_OF_TRANSACTION_MAX};
use highwater_coordinator::{queues, schemas};
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::limits::{PARTITIONS_PER_TOPIC_MAX, REPLICAS_PER_BROKER_MAX};
use highwater_protocol::queue_settings::UNFINISHED_MAX;
use highwater_storage::producer::state::{OPEN_TRANSACTIONS_MAX, PRODUCERS_MAX};

use super::site::Site;
use super::{brokers, catalogs, groups, records, transactions};
use crate::cluster::BROKERS;

/// The name of a step, and its work.
pub(super) type Step = (&'static str, fn(&mut Site) -> anyhow::Result<()>);

/// What is left of the limits of replicas, connections and producers, for the bystander, the cluster itself and later steps.
const SPARE: usize = 100;
const REPLICAS_OF_BROKER: usize = REPLICAS_PER_BROKER_MAX as usize - SPARE;
const PARTITIONS_OF_QUEUE_TOPIC: u32 = (queues::PARTITIONS_MAX / queues::TOPICS_MAX) as u32;

/// The topics of a dimension have this name, with a number.
pub(super) const TOPIC_PREFIX: &str = "scale-";
pub(super) const FIRST_TOPIC: &str = "scale-0";

/// The topics and clients of one size.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) topics: u32,
    /// Of each topic.
    pub(super) partitions: u32,
    pub(super) replicas: u16,
    pub(super) configs: &'static [(&'static str, &'static str)],
    /// The records that a step writes to each partition.
    pub(super) records: u32,
    pub(super) record_bytes: usize,
    /// The members of the group, or the transactions that are open at once.
    pub(super) clients: u32,
}

/// One topic with one partition.
const ONE: Shape = Shape {
    topics: 1,
    partitions: 1,
    replicas: BROKERS,
    configs: &[],
    records: 1,
    record_bytes: 100,
    clients: 2,
};

/// For more partitions than a broker holds, which would need some twenty brokers with three replicas.
const WIDE: Shape = Shape { replicas: 1, ..ONE };

impl Shape {
    /// The number of brokers that it needs.
    pub(super) fn brokers(self) -> usize {
        let replicas = self.partition_count() as usize * usize::from(self.replicas);
        replicas.div_ceil(REPLICAS_OF_BROKER).max(BROKERS.into())
    }

    /// The partitions of all topics together.
    pub(super) fn partition_count(self) -> u32 {
        self.topics * self.partitions
    }

    pub(super) fn topic_names(self) -> Vec<String> {
        (0..self.topics).map(topic_name).collect()
    }

    pub(super) fn partition_names(self) -> Vec<PartitionName> {
        let name = |number: u32| {
            let partition = PartitionId::new(number % self.partitions);
            PartitionName::new(topic_name(number / self.partitions), partition)
        };
        (0..self.partition_count()).map(name).collect()
    }
}

pub(super) fn topic_name(number: u32) -> String {
    format!("{TOPIC_PREFIX}{number}")
}

/// A limit, and its steps.
pub(super) struct Dimension {
    pub(super) name: &'static str,
    pub(super) limit: fn() -> usize,
    pub(super) shape: fn(u32) -> Shape,
    /// Settings of the brokers.
    pub(super) settings: &'static [&'static str],
    /// The topic whose first leader fails. `None` stands for the controller.
    pub(super) holder: Option<&'static str>,
    /// The steps that reach the size.
    grow: &'static [Step],
    /// Checks that everything is there. It also makes a broker load what it has taken over.
    list: Step,
    /// The steps that use it again after the changes of the cluster, and remove it.
    finish: &'static [Step],
}

impl Dimension {
    /// All steps, in their order.
    pub(super) fn steps(&self) -> Vec<Step> {
        let list = self.list;
        let of_cluster: [Step; 9] = [
            list,
            ("idle", brokers::idle),
            ("restart", brokers::restart),
            ("list after the restart", list.1),
            ("fail over", brokers::fail_over),
            ("list after the failover", list.1),
            ("rejoin", brokers::rejoin),
            ("add a broker", brokers::add),
            ("list after the growth", list.1),
        ];
        [self.grow, &of_cluster[..], self.finish].concat()
    }
}

const CREATE: Step = ("create topics", records::create_topics);
const WRITE: Step = ("write", records::write);
const WRITE_AGAIN: Step = ("write again", records::write);
const READ: Step = ("read", records::read);
const DELETE: Step = ("delete topics", records::delete_topics);
const COMMIT: Step = ("commit", groups::commit);
const REBALANCE: Step = ("rebalance", groups::rebalance);
const LEAVE: Step = ("leave", groups::leave);
const DELETE_GROUP: Step = ("delete the group", groups::delete);
const WORK: Step = ("work", catalogs::work_on_queue);
const CREATE_QUEUE: Step = ("create the queue", catalogs::create_queue);
const DELETE_QUEUE: Step = ("delete the queue", catalogs::delete_queue);

const TOPICS: Dimension = Dimension {
    name: "topics",
    limit: || REPLICAS_OF_BROKER,
    shape: |topics| Shape { topics, ..ONE },
    settings: &[],
    holder: None,
    grow: &[CREATE, WRITE, READ],
    list: ("list", records::list_topics),
    finish: &[WRITE_AGAIN, DELETE],
};

const MEMBERS: Dimension = Dimension {
    name: "members",
    limit: || MEMBERS_MAX,
    shape: |size| Shape {
        partitions: size,
        clients: size,
        ..ONE
    },
    // The limits are those of one coordinator.
    settings: &["groups.partitions=1"],
    holder: Some(InternalTopic::Offsets.name()),
    grow: &[CREATE, ("join", groups::join), COMMIT],
    list: ("list", groups::list_offsets),
    finish: &[
        ("commit again", groups::commit),
        REBALANCE,
        LEAVE,
        ("reset", groups::set_offsets),
        DELETE_GROUP,
    ],
};

const OPEN_TRANSACTIONS: Dimension = Dimension {
    name: "open-transactions",
    limit: || OPEN_TRANSACTIONS_MAX,
    shape: |clients| Shape { clients, ..ONE },
    settings: &["transactions.partitions=1"],
    holder: Some(FIRST_TOPIC),
    grow: &[CREATE, ("open", transactions::open)],
    list: ("list", transactions::list_open),
    finish: &[("commit", transactions::commit), READ, DELETE],
};

const QUEUE_PARTITIONS: Dimension = Dimension {
    name: "queue-partitions",
    limit: || queues::PARTITIONS_MAX,
    shape: |size| Shape {
        topics: size.div_ceil(PARTITIONS_OF_QUEUE_TOPIC),
        partitions: size.min(PARTITIONS_OF_QUEUE_TOPIC),
        ..ONE
    },
    grow: &[CREATE, CREATE_QUEUE, WORK],
    list: ("list", catalogs::list_queues),
    finish: &[("work again", catalogs::work_on_queue), DELETE_QUEUE],
    ..MEMBERS
};

/// Every dimension.
pub(super) const DIMENSIONS: &[Dimension] = &[
    TOPICS,
    Dimension {
        name: "partitions",
        limit: || PARTITIONS_PER_TOPIC_MAX as usize,
        shape: |partitions| Shape { partitions, ..WIDE },
        ..TOPICS
    },
    Dimension {
        name: "segments",
        limit: || BrokerConfig::default().storage.mapped_segments_max,
        // No two records fit into a segment.
        shape: |size| Shape {
            configs: &[("segment.bytes", "64KiB"), ("max.message.bytes", "64KiB")],
            records: size,
            record_bytes: 33 << 10,
            ..ONE
        },
        holder: Some(FIRST_TOPIC),
        finish: &[
            ("read again", records::read),
            ("trim", records::trim),
            DELETE,
        ],
        ..TOPICS
    },
    Dimension {
        name: "producers",
        limit: || PRODUCERS_MAX - SPARE,
        shape: |_| ONE,
        holder: Some(FIRST_TOPIC),
        grow: &[CREATE, ("write", records::write_with_many_producers)],
        finish: &[WRITE_AGAIN, READ, DELETE],
        ..TOPICS
    },
    Dimension {
        name: "groups",
        limit: || GROUPS_MAX,
        shape: |_| ONE,
        grow: &[CREATE, WRITE, ("join and commit", groups::create_many)],
        list: ("list", groups::list_many),
        finish: &[
            ("reset", groups::reset_many),
            ("delete the groups", groups::delete_many),
        ],
        ..MEMBERS
    },
    MEMBERS,
    Dimension {
        name: "group-partitions",
        limit: || of_groups::PARTITIONS_MAX - 2 * TOPIC_COUNTS_AS,
        shape: |size| Shape {
            topics: 2,
            partitions: size / 2,
            ..WIDE
        },
        ..MEMBERS
    },
    Dimension {
        name: "commit-partitions",
        limit: || COMMIT_PARTITIONS_MAX,
        shape: |partitions| Shape { partitions, ..ONE },
        grow: &[CREATE, ("commit", groups::set_offsets)],
        finish: &[("commit again", groups::set_offsets), DELETE_GROUP],
        ..MEMBERS
    },
    Dimension {
        name: "transactional-ids",
        limit: || IDS_MAX,
        // So that no partition reaches its own limit of producers.
        shape: |size| Shape {
            partitions: size.min(32),
            ..ONE
        },
        holder: Some(InternalTopic::Transactions.name()),
        grow: &[CREATE, ("commit", transactions::commit_with_many_ids)],
        list: ("list", transactions::list_ids),
        finish: &[("commit again", transactions::commit_with_many_ids), READ],
        ..OPEN_TRANSACTIONS
    },
    Dimension {
        name: "transaction-partitions",
        limit: || PARTITIONS_OF_TRANSACTION_MAX,
        shape: |partitions| Shape {
            partitions,
            clients: 1,
            ..WIDE
        },
        holder: Some(InternalTopic::Transactions.name()),
        ..OPEN_TRANSACTIONS
    },
    OPEN_TRANSACTIONS,
    Dimension {
        name: "connections",
        limit: || BrokerConfig::default().network.connections_per_ip_max - SPARE,
        shape: |_| ONE,
        grow: &[("connect", brokers::ask_on_each_connection)],
        list: ("list", brokers::ask_on_each_connection),
        finish: &[("close", brokers::close_connections)],
        ..TOPICS
    },
    Dimension {
        name: "acls",
        limit: || RULES_MAX,
        shape: |_| ONE,
        grow: &[("create", catalogs::create_acls)],
        list: ("list", catalogs::list_acls),
        finish: &[
            ("replace one", catalogs::replace_acl),
            ("delete", catalogs::delete_acls),
        ],
        ..TOPICS
    },
    Dimension {
        name: "subjects",
        // A subject with its own schema counts as two entries.
        limit: || schemas::BYTES_MAX / (2 * schemas::ENTRY_BYTES + catalogs::SCHEMA_BYTES_MAX),
        shape: |_| ONE,
        holder: Some(InternalTopic::Schemas.name()),
        grow: &[("register", catalogs::register_subjects)],
        list: ("list", catalogs::list_subjects),
        finish: &[
            ("look up", catalogs::look_up_subjects),
            ("delete", catalogs::delete_subjects),
        ],
        ..TOPICS
    },
    QUEUE_PARTITIONS,
    Dimension {
        name: "queue-jobs",
        limit: || UNFINISHED_MAX as usize,
        shape: |size| Shape {
            records: size,
            ..ONE
        },
        holder: Some(FIRST_TOPIC),
        grow: &[CREATE, CREATE_QUEUE, ("put off", catalogs::put_off_jobs)],
        finish: &[DELETE_QUEUE],
        ..QUEUE_PARTITIONS
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_its_limit_each_dimension_stays_within_the_limits_of_topics_and_brokers() {
        for dimension in DIMENSIONS {
            let shape = (dimension.shape)(u32::try_from((dimension.limit)()).unwrap());
            let name = dimension.name;
            assert!(shape.partitions <= PARTITIONS_PER_TOPIC_MAX, "{name}");
            assert!((3..=7).contains(&shape.brokers()), "{name}");
        }
        assert_eq!(topic_name(0), FIRST_TOPIC);
    }
}
