//! The rules of Kafka's protocol, and its error codes.

use highwater_kafka::api::{ApiKey, Request, encode_request, read_response};
use highwater_kafka::messages as k;
use highwater_protocol::messages::AclOperation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use highwater_protocol::messages::ResourceKind::{Cluster, Group, Topic, TransactionalId};
use uuid::Uuid;

use super::*;

#[tokio::test]
async fn every_api_needs_exactly_its_rule() {
    check_every_api::<Kafka>().await;
}

struct Kafka;

const CLOSED: &str = "the connection is closed";

/// The last version in which topics have names, and a request has one group.
fn version(api: ApiKey) -> i16 {
    match api {
        ApiKey::Produce | ApiKey::Fetch => 12,
        ApiKey::OffsetCommit => 9,
        ApiKey::OffsetFetch => 7,
        api => *api.versions().end(),
    }
}

fn framed<R: Request>(request: &R) -> Bytes {
    Bytes::from(encode_request(request, version(R::KEY), 0, "test").concat()).slice(4..)
}

fn read<R: Request>(response: Bytes) -> R::Response {
    read_response::<R>(response, version(R::KEY), 100_000)
        .unwrap()
        .1
}

pub(crate) async fn ask_kafka<R: Request>(
    world: &World,
    caller: Caller,
    request: &R,
) -> R::Response {
    read::<R>(awaited(Kafka::dispatch(world, peer(caller, None), framed(request))).await)
}

fn needs<R: Request>(needs: &[Need], request: &R) -> (Rule, Bytes) {
    (Rule::Needs(needs.to_vec()), framed(request))
}

macro_rules! for_types {
    ($( $name:ident $module:ident $request:ident $response:ident; )*) => {
        fn shown(api: ApiKey, response: Bytes) -> String {
            match api { $( ApiKey::$name => format!("{:?}", read::<k::$module::$request>(response)), )* }
        }

        /// The request with the default in every field.
        fn blank(api: ApiKey) -> Bytes {
            match api { $( ApiKey::$name => framed(&k::$module::$request::default()), )* }
        }
    };
}
highwater_kafka::for_each_kafka_api!(for_types);

fn metadata(name: &str, allow_auto_topic_creation: bool) -> k::metadata::MetadataRequest {
    let topics = Some(vec![k::metadata::MetadataRequestTopic {
        name: Some(name.to_owned()),
        ..Default::default()
    }]);
    k::metadata::MetadataRequest {
        topics,
        allow_auto_topic_creation,
        ..Default::default()
    }
}

pub(super) fn produce(name: String, records: Bytes) -> k::produce::ProduceRequest {
    let partition_data = vec![k::produce::PartitionProduceData {
        index: 0,
        records: Some(records),
    }];
    let topic_data = vec![k::produce::TopicProduceData {
        name,
        partition_data,
        ..Default::default()
    }];
    k::produce::ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data,
        ..Default::default()
    }
}

fn creation(principal: &str, resource_type: i8, name: &str) -> k::create_acls::AclCreation {
    k::create_acls::AclCreation {
        resource_type,
        resource_name: name.to_owned(),
        resource_pattern_type: 3,
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: 8,
        permission_type: 3,
    }
}

impl Protocol for Kafka {
    type Api = ApiKey;
    const APIS: &[ApiKey] = ApiKey::ALL;
    const TABLE: &str = "### The rules of Kafka's protocol";

    fn dispatch(world: &World, mut peer: Peer, frame: Bytes) -> Answer {
        peer.kafka_listener = Some("kafka".into());
        crate::kafka::dispatch(world.shared(), &mut peer, frame, Instant::now())
    }

    fn shown(api: ApiKey, response: Bytes) -> String {
        match response.is_empty() {
            true => CLOSED.to_owned(),
            false => shown(api, response),
        }
    }

    fn refuses(shown: &str, kind: Option<ResourceKind>) -> bool {
        let codes = [
            (Topic, 29),
            (Group, 30),
            (Cluster, 31),
            (TransactionalId, 53),
        ];
        let has = |code: i16| {
            [',', ' ']
                .iter()
                .any(|end| shown.contains(&format!("error_code: {code}{end}")))
        };
        let mut codes = codes
            .into_iter()
            .filter(|(of, _)| kind.is_none_or(|kind| kind == *of));
        codes.any(|(_, code)| has(code)) || kind.is_none() && shown == CLOSED
    }

    fn cases(api: ApiKey, world: &World, names: Names) -> Vec<(Rule, Bytes)> {
        let (name, group_id, transactional_id) = (
            names.topic.to_owned(),
            names.group.to_owned(),
            names.transaction.to_owned(),
        );
        let producer_id = i64::try_from(world.producer.producer_id.get()).unwrap();
        let member = [(Read, Group)];
        vec![match api {
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => {
                (Rule::Everybody, blank(api))
            }
            ApiKey::AlterUserScramCredentials => {
                let upsertions = vec![k::alter_user_scram_credentials::ScramCredentialUpsertion {
                    name: "new".to_owned(),
                    mechanism: 1,
                    iterations: 4096,
                    salt: vec![1; 16].into(),
                    salted_password: vec![2; 32].into(),
                }];
                let request = k::alter_user_scram_credentials::AlterUserScramCredentialsRequest {
                    upsertions,
                    ..Default::default()
                };
                needs(&[(Alter, Cluster)], &request)
            }
            ApiKey::DescribeCluster | ApiKey::ListGroups | ApiKey::ListTransactions => {
                (Rule::LoggedIn, blank(api))
            }
            ApiKey::Metadata => {
                let all = (Rule::LoggedIn, blank(api));
                return vec![all, needs(&[(Describe, Topic)], &metadata(&name, true))];
            }
            ApiKey::Produce => {
                let mut request = produce(name, world.batch());
                let plain = needs(&[(Write, Topic)], &request);
                request.transactional_id = Some(transactional_id);
                return vec![
                    plain,
                    needs(&[(Write, Topic), (Write, TransactionalId)], &request),
                ];
            }
            ApiKey::Fetch => {
                let partitions = vec![k::fetch::FetchPartition {
                    partition_max_bytes: 1000,
                    ..Default::default()
                }];
                // Naming a replica gives no rights.
                let request = k::fetch::FetchRequest {
                    replica_id: 1,
                    topics: vec![k::fetch::FetchTopic {
                        topic: name,
                        partitions,
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                needs(&[(Read, Topic)], &request)
            }
            ApiKey::ListOffsets => {
                let topics = vec![k::list_offsets::ListOffsetsTopic {
                    name,
                    partitions: one(),
                }];
                let request = k::list_offsets::ListOffsetsRequest {
                    topics,
                    ..Default::default()
                };
                needs(&[(Describe, Topic)], &request)
            }
            ApiKey::OffsetForLeaderEpoch => {
                let topics = vec![k::offset_for_leader_epoch::OffsetForLeaderTopic {
                    topic: name,
                    partitions: one(),
                }];
                let request = k::offset_for_leader_epoch::OffsetForLeaderEpochRequest {
                    topics,
                    ..Default::default()
                };
                needs(&[(Describe, Topic)], &request)
            }
            ApiKey::DeleteRecords => {
                let partitions = vec![k::delete_records::DeleteRecordsPartition {
                    offset: -1,
                    ..Default::default()
                }];
                let request = k::delete_records::DeleteRecordsRequest {
                    topics: vec![k::delete_records::DeleteRecordsTopic { name, partitions }],
                    ..Default::default()
                };
                needs(&[(Delete, Topic)], &request)
            }
            ApiKey::DescribeProducers => {
                let topics = vec![k::describe_producers::TopicRequest {
                    name,
                    partition_indexes: vec![0, -1],
                }];
                needs(
                    &[(Read, Topic)],
                    &k::describe_producers::DescribeProducersRequest { topics },
                )
            }
            ApiKey::CreateTopics => {
                let topics = vec![k::create_topics::CreatableTopic {
                    name,
                    num_partitions: 1,
                    replication_factor: 1,
                    ..Default::default()
                }];
                let request = k::create_topics::CreateTopicsRequest {
                    topics,
                    ..Default::default()
                };
                needs(&[(Create, Topic)], &request)
            }
            ApiKey::DeleteTopics => {
                let topics = vec![k::delete_topics::DeleteTopicState {
                    name: Some(name),
                    ..Default::default()
                }];
                let request = k::delete_topics::DeleteTopicsRequest {
                    topics,
                    ..Default::default()
                };
                needs(&[(Delete, Topic)], &request)
            }
            ApiKey::CreatePartitions => {
                let topics = vec![k::create_partitions::CreatePartitionsTopic {
                    name,
                    count: 2,
                    ..Default::default()
                }];
                let request = k::create_partitions::CreatePartitionsRequest {
                    topics,
                    ..Default::default()
                };
                needs(&[(Alter, Topic)], &request)
            }
            ApiKey::DescribeConfigs => {
                let of =
                    |resource_type, resource_name| k::describe_configs::DescribeConfigsRequest {
                        resources: vec![k::describe_configs::DescribeConfigsResource {
                            resource_type,
                            resource_name,
                            ..Default::default()
                        }],
                        ..Default::default()
                    };
                let broker = world.shared().node_id.to_string();
                return vec![
                    needs(&[(DescribeConfigs, Topic)], &of(2, name)),
                    needs(&[(DescribeConfigs, Cluster)], &of(4, broker)),
                ];
            }
            ApiKey::AlterConfigs => {
                let configs = vec![k::alter_configs::AlterableConfig {
                    name: "retention.ms".to_owned(),
                    value: Some("-1".to_owned()),
                }];
                let resources = vec![k::alter_configs::AlterConfigsResource {
                    resource_type: 2,
                    resource_name: name,
                    configs,
                }];
                let request = k::alter_configs::AlterConfigsRequest {
                    resources,
                    ..Default::default()
                };
                needs(&[(AlterConfigs, Topic)], &request)
            }
            ApiKey::IncrementalAlterConfigs => {
                let configs = vec![k::incremental_alter_configs::AlterableConfig {
                    name: "retention.ms".to_owned(),
                    value: Some("-1".to_owned()),
                    ..Default::default()
                }];
                let resources = vec![k::incremental_alter_configs::AlterConfigsResource {
                    resource_type: 2,
                    resource_name: name,
                    configs,
                }];
                let request = k::incremental_alter_configs::IncrementalAlterConfigsRequest {
                    resources,
                    ..Default::default()
                };
                needs(&[(AlterConfigs, Topic)], &request)
            }

            ApiKey::FindCoordinator => {
                let find = |key_type, key| k::find_coordinator::FindCoordinatorRequest {
                    key_type,
                    coordinator_keys: vec![key],
                    ..Default::default()
                };
                return vec![
                    needs(&[(Describe, Group)], &find(0, group_id)),
                    needs(&[(Describe, TransactionalId)], &find(1, transactional_id)),
                ];
            }
            ApiKey::JoinGroup => {
                let protocols = vec![k::join_group::JoinGroupRequestProtocol {
                    name: "range".to_owned(),
                    ..Default::default()
                }];
                let request = k::join_group::JoinGroupRequest {
                    group_id,
                    session_timeout_ms: 45_000,
                    protocol_type: "consumer".to_owned(),
                    protocols,
                    ..Default::default()
                };
                needs(&member, &request)
            }
            ApiKey::SyncGroup => needs(
                &member,
                &k::sync_group::SyncGroupRequest {
                    group_id,
                    ..Default::default()
                },
            ),
            ApiKey::Heartbeat => needs(
                &member,
                &k::heartbeat::HeartbeatRequest {
                    group_id,
                    ..Default::default()
                },
            ),
            ApiKey::LeaveGroup => needs(
                &member,
                &k::leave_group::LeaveGroupRequest {
                    group_id,
                    ..Default::default()
                },
            ),
            ApiKey::ConsumerGroupHeartbeat => needs(
                &[(Read, Group), (Describe, Topic)],
                &k::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
                    group_id,
                    subscribed_topic_names: Some(vec![name]),
                    ..Default::default()
                },
            ),
            ApiKey::OffsetCommit => {
                let topics = vec![k::offset_commit::OffsetCommitRequestTopic {
                    name,
                    partitions: one(),
                    ..Default::default()
                }];
                let request = k::offset_commit::OffsetCommitRequest {
                    group_id,
                    topics,
                    ..Default::default()
                };
                needs(&[(Read, Group), (Read, Topic)], &request)
            }
            ApiKey::OffsetFetch => {
                let topics = Some(vec![k::offset_fetch::OffsetFetchRequestTopic {
                    name,
                    partition_indexes: vec![0],
                }]);
                let request = k::offset_fetch::OffsetFetchRequest {
                    group_id,
                    topics,
                    ..Default::default()
                };
                needs(&[(Describe, Group), (Describe, Topic)], &request)
            }
            ApiKey::OffsetDelete => {
                let topics = vec![k::offset_delete::OffsetDeleteRequestTopic {
                    name,
                    partitions: one(),
                }];
                needs(
                    &[(Delete, Group), (Read, Topic)],
                    &k::offset_delete::OffsetDeleteRequest { group_id, topics },
                )
            }
            ApiKey::DescribeGroups => needs(
                &[(Describe, Group)],
                &k::describe_groups::DescribeGroupsRequest {
                    groups: vec![group_id],
                    ..Default::default()
                },
            ),
            ApiKey::ConsumerGroupDescribe => needs(
                &[(Describe, Group)],
                &k::consumer_group_describe::ConsumerGroupDescribeRequest {
                    group_ids: vec![group_id],
                    ..Default::default()
                },
            ),
            ApiKey::DeleteGroups => needs(
                &[(Delete, Group)],
                &k::delete_groups::DeleteGroupsRequest {
                    groups_names: vec![group_id],
                },
            ),

            ApiKey::InitProducerId => {
                let plain = (Rule::LoggedIn, blank(api));
                let request = k::init_producer_id::InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: 60_000,
                    ..Default::default()
                };
                return vec![plain, needs(&[(Write, TransactionalId)], &request)];
            }
            ApiKey::AddPartitionsToTxn => {
                let topics = vec![k::add_partitions_to_txn::AddPartitionsToTxnTopic {
                    name,
                    partitions: vec![0],
                }];
                let request = k::add_partitions_to_txn::AddPartitionsToTxnRequest {
                    transactional_id,
                    producer_id,
                    topics,
                    ..Default::default()
                };
                needs(&[(Write, TransactionalId), (Write, Topic)], &request)
            }
            ApiKey::AddOffsetsToTxn => needs(
                &[(Write, TransactionalId), (Read, Group)],
                &k::add_offsets_to_txn::AddOffsetsToTxnRequest {
                    transactional_id,
                    producer_id,
                    group_id,
                    ..Default::default()
                },
            ),
            ApiKey::EndTxn => needs(
                &[(Write, TransactionalId)],
                &k::end_txn::EndTxnRequest {
                    transactional_id,
                    producer_id,
                    ..Default::default()
                },
            ),
            ApiKey::TxnOffsetCommit => {
                let topics = vec![k::txn_offset_commit::TxnOffsetCommitRequestTopic {
                    name,
                    partitions: one(),
                }];
                let request = k::txn_offset_commit::TxnOffsetCommitRequest {
                    transactional_id,
                    group_id,
                    producer_id,
                    topics,
                    ..Default::default()
                };
                needs(
                    &[(Write, TransactionalId), (Read, Group), (Read, Topic)],
                    &request,
                )
            }
            ApiKey::DescribeTransactions => needs(
                &[(Describe, TransactionalId)],
                &k::describe_transactions::DescribeTransactionsRequest {
                    transactional_ids: vec![transactional_id],
                },
            ),

            ApiKey::DescribeLogDirs
            | ApiKey::ListPartitionReassignments
            | ApiKey::DescribeUserScramCredentials
            | ApiKey::DescribeAcls
            | ApiKey::DescribeClientQuotas => (Rule::Needs(vec![(Describe, Cluster)]), blank(api)),
            ApiKey::AlterClientQuotas => {
                needs(&[(Alter, Cluster)], &quotas(&[("producer_byte_rate", 1.0)]))
            }
            ApiKey::ElectLeaders | ApiKey::AlterPartitionReassignments => {
                (Rule::Needs(vec![(Alter, Cluster)]), blank(api))
            }
            ApiKey::CreateAcls => needs(
                &[(Alter, Cluster)],
                &k::create_acls::CreateAclsRequest {
                    creations: vec![creation("User:new", 2, "new")],
                },
            ),
            ApiKey::DeleteAcls => needs(
                &[(Alter, Cluster)],
                &k::delete_acls::DeleteAclsRequest { filters: one() },
            ),
        }]
    }
}

/// Sets quotas of a user, each in an entry of its own.
pub(super) fn quotas(values: &[(&str, f64)]) -> k::alter_client_quotas::AlterClientQuotasRequest {
    let entries = values
        .iter()
        .map(|(key, value)| k::alter_client_quotas::EntryData {
            entity: vec![k::alter_client_quotas::EntityData {
                entity_type: "user".to_owned(),
                entity_name: Some("alice".to_owned()),
            }],
            ops: vec![k::alter_client_quotas::OpData {
                key: (*key).to_owned(),
                value: *value,
                remove: false,
            }],
        });
    k::alter_client_quotas::AlterClientQuotasRequest {
        entries: entries.collect(),
        validate_only: false,
    }
}

/// Partition 0.
fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

#[tokio::test]
async fn topics_are_created_by_use_only_with_create_and_ids_tell_no_names() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let allow = |user, operation| Acl::allow(user, operation, Topic, "new").prefixed();
    world
        .add(vec![
            allow("User:writer", Write),
            allow("User:owner", Write),
            allow("User:owner", Create),
        ])
        .await;
    let refused = ask_kafka(&world, user("writer"), &metadata("new-1", true)).await;
    assert_eq!(refused.topics[0].error_code, 29);
    assert!(world.shared().metadata.image().topic("new-1").is_none());
    eventually("the topic is created", async || {
        let found = ask_kafka(&world, user("owner"), &metadata("new-1", true)).await;
        found.topics[0].error_code == 0
    })
    .await;

    let topic_id = Uuid::from_bytes(world.topic_id.into_bytes());
    let by_id = k::metadata::MetadataRequest {
        topics: Some(vec![k::metadata::MetadataRequestTopic {
            topic_id,
            name: None,
        }]),
        ..Default::default()
    };
    let described = ask_kafka(&world, user("writer"), &by_id).await;
    let by_id = k::delete_topics::DeleteTopicsRequest {
        topics: vec![k::delete_topics::DeleteTopicState {
            topic_id,
            name: None,
        }],
        ..Default::default()
    };
    let deleted = ask_kafka(&world, user("writer"), &by_id).await;
    let fetched = ask(world.shared(), user("writer"), &world.fetch(0, 0)).await;
    assert_eq!(described.topics[0].error_code, 29);
    assert_eq!(deleted.responses[0].error_code, 29);
    let shown = format!("{described:?} {deleted:?} {fetched:?}");
    assert!(!shown.contains(PRESENT.topic), "{shown}");
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn rules_are_managed_with_the_admin_apis_of_kafka() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let mut creations = vec![
        creation("User:alice", 4, "kafka-cluster"),
        creation("User:alice", 2, "or"),
        creation("User:alice", 2, "a"),
        creation("User:alice", 6, "token"),
    ];
    (
        creations[1].resource_pattern_type,
        creations[1].operation,
        creations[1].permission_type,
    ) = (4, 4, 2);
    creations[2].host = "10.0.0.1".to_owned();
    let request = k::create_acls::CreateAclsRequest { creations };
    let created = ask_kafka(&world, administrator(), &request).await;
    let codes: Vec<_> = created
        .results
        .iter()
        .map(|result| result.error_code)
        .collect();
    assert_eq!(codes, [0, 0, 42, 42]);
    let stored = || {
        let image = world.shared().metadata.image();
        image.security().acls().iter().collect::<Vec<_>>()
    };
    let cluster = Acl::allow("User:alice", Describe, Cluster, "*");
    let prefix = Acl::allow("User:alice", Write, Topic, "or").prefixed();
    assert_eq!(stored(), [cluster.clone(), prefix.denying()]);

    let all = k::describe_acls::DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let listed = ask_kafka(&world, user("alice"), &all).await.resources;
    let listed: Vec<_> = listed
        .iter()
        .map(|one| {
            (
                one.resource_type,
                &*one.resource_name,
                one.pattern_type,
                one.acls[0].operation,
            )
        })
        .collect();
    assert_eq!(listed, [(2, "or", 4, 4), (4, "kafka-cluster", 3, 8)]);

    let matching = k::delete_acls::DeleteAclsFilter {
        resource_type_filter: 2,
        resource_name_filter: Some("orders".to_owned()),
        pattern_type_filter: 2,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let of_host = k::delete_acls::DeleteAclsFilter {
        host_filter: Some("10.0.0.1".to_owned()),
        ..matching.clone()
    };
    let filters = vec![of_host, matching];
    let request = k::delete_acls::DeleteAclsRequest { filters };
    let deleted = ask_kafka(&world, administrator(), &request).await;
    let counts: Vec<_> = deleted
        .filter_results
        .iter()
        .map(|result| result.matching_acls.len())
        .collect();
    assert_eq!((counts, stored()), (vec![0, 1], vec![cluster]));
    world.broker.shutdown().await.unwrap();
}
