//! The rules of Kafka's protocol, and its error codes.

use highwater_kafka::api::{ApiKey, Request, read_response};
use highwater_kafka::messages as k;
use highwater_protocol::messages::AclOperation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use highwater_protocol::messages::ResourceKind::{Cluster, Group, Topic, TransactionalId};
use uuid::Uuid;

use super::*;
use crate::kafka::test_client::{frame_in, send_frame};
use crate::telemetry::metrics::Scrape;

#[tokio::test]
async fn every_kafka_api_requires_exactly_the_expected_acls() {
    check_every_api::<Kafka>().await;
}

#[tokio::test]
async fn a_produce_without_the_right_to_its_transactional_id_is_counted_as_refused() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let [topic, _, transactional_id] = PRESENT.owned();
    let mut records = world.batch().to_vec();
    highwater_protocol::record_batch::set_transactional(&mut records);
    let mut request = produce(topic, records.into());
    request.transactional_id = Some(transactional_id);
    let response = ask_kafka(&world, user("ann"), &request).await;
    assert_eq!(
        response.responses[0].partition_responses[0].error_code,
        highwater_kafka::error::codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    );
    let metrics = world.shared().metrics.render(Scrape::default());
    let line = "highwater_produce_refused_total{code=\"NotAuthorized\"} 1\n";
    assert!(metrics.contains(line), "{metrics}");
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
    frame_in(version(R::KEY), request)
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

/// Like [`needs`], for a request that has the default in the fields that `fill` does not set.
fn case<R: Request + Default>(rule: &[Need], fill: impl FnOnce(&mut R)) -> (Rule, Bytes) {
    let mut request = R::default();
    fill(&mut request);
    needs(rule, &request)
}

/// Makes a list with one default entry, and returns that.
pub(super) fn only<T: Default>(list: &mut Vec<T>) -> &mut T {
    *list = one();
    &mut list[0]
}

macro_rules! for_types {
    ($( $name:ident $module:ident $request:ident $response:ident; )*) => {
        $( use k::$module::$request; )*

        fn shown(api: ApiKey, response: Bytes) -> String {
            match api { $( ApiKey::$name => format!("{:?}", read::<$request>(response)), )* }
        }

        /// The request with the default in every field.
        fn blank(api: ApiKey) -> Bytes {
            match api { $( ApiKey::$name => framed(&$request::default()), )* }
        }
    };
}
highwater_kafka::for_each_kafka_api!(for_types);

pub(super) fn metadata(name: &str, allow_auto_topic_creation: bool) -> MetadataRequest {
    let mut request = MetadataRequest {
        allow_auto_topic_creation,
        ..Default::default()
    };
    only(request.topics.insert(Vec::new())).name = Some(name.to_owned());
    request
}

pub(super) fn produce(name: String, records: Bytes) -> ProduceRequest {
    let mut request = ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        ..Default::default()
    };
    let topic = only(&mut request.topic_data);
    topic.name = name;
    only(&mut topic.partition_data).records = Some(records);
    request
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

    fn dispatch(world: &World, peer: Peer, frame: Bytes) -> Eventual<Response> {
        send_frame(world.shared(), peer, frame)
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
        // A topic is created even if its creator may not see its settings.
        let errors = shown.replace("topic_config_error_code", "");
        let ends = |code: i16| [',', ' '].map(|end| format!("error_code: {code}{end}"));
        let has = |code| ends(code).iter().any(|text| errors.contains(text.as_str()));
        let mut codes = codes
            .into_iter()
            .filter(|(of, _)| kind.is_none_or(|kind| kind == *of));
        codes.any(|(_, code)| has(code)) || kind.is_none() && shown == CLOSED
    }

    fn cases(api: ApiKey, world: &World, names: Names) -> Vec<(Rule, Bytes)> {
        let [name, group_id, transactional_id] = names.owned();
        let producer_id = i64::try_from(world.producer.producer_id.get()).unwrap();
        let member = [(Read, Group)];
        vec![match api {
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => {
                (Rule::Everybody, blank(api))
            }
            ApiKey::AlterUserScramCredentials => {
                case::<AlterUserScramCredentialsRequest>(&[(Alter, Cluster)], |request| {
                    let new = only(&mut request.upsertions);
                    (new.name, new.mechanism, new.iterations) = ("new".to_owned(), 1, 4096);
                    (new.salt, new.salted_password) = (vec![1; 16].into(), vec![2; 32].into());
                })
            }
            ApiKey::DescribeCluster | ApiKey::ListGroups | ApiKey::ListTransactions => {
                (Rule::LoggedIn, blank(api))
            }
            ApiKey::Metadata => {
                let all = (Rule::LoggedIn, blank(api));
                return vec![all, needs(&[(Describe, Topic)], &metadata(&name, true))];
            }
            ApiKey::DescribeTopicPartitions => {
                let named =
                    case::<DescribeTopicPartitionsRequest>(&[(Describe, Topic)], |request| {
                        only(&mut request.topics).name = name;
                    });
                return vec![(Rule::LoggedIn, blank(api)), named];
            }
            ApiKey::DescribeQuorum => {
                case::<DescribeQuorumRequest>(&[(Describe, Cluster)], |request| {
                    let topic = only(&mut request.topics);
                    (topic.topic_name, topic.partitions) = ("__cluster_metadata".to_owned(), one());
                })
            }
            ApiKey::ListConfigResources => {
                (Rule::Needs(vec![(DescribeConfigs, Cluster)]), blank(api))
            }
            ApiKey::Produce => {
                let mut request = produce(name, world.batch());
                let plain = needs(&[(Write, Topic)], &request);
                request.transactional_id = Some(transactional_id);
                let with_unused_id = needs(&[(Write, Topic)], &request);
                let mut records = world.batch().to_vec();
                highwater_protocol::record_batch::set_transactional(&mut records);
                request.topic_data[0].partition_data[0].records = Some(records.into());
                let both = [(Write, Topic), (Write, TransactionalId)];
                return vec![plain, with_unused_id, needs(&both, &request)];
            }
            ApiKey::Fetch => case::<FetchRequest>(&[(Read, Topic)], |request| {
                // Naming a replica gives no permissions.
                request.replica_id = 1;
                let topic = only(&mut request.topics);
                topic.topic = name;
                only(&mut topic.partitions).partition_max_bytes = 1000;
            }),
            ApiKey::ListOffsets => case::<ListOffsetsRequest>(&[(Describe, Topic)], |request| {
                let topic = only(&mut request.topics);
                (topic.name, topic.partitions) = (name, one());
            }),
            ApiKey::OffsetForLeaderEpoch => {
                case::<OffsetForLeaderEpochRequest>(&[(Describe, Topic)], |request| {
                    let topic = only(&mut request.topics);
                    (topic.topic, topic.partitions) = (name, one());
                })
            }
            ApiKey::DeleteRecords => case::<DeleteRecordsRequest>(&[(Delete, Topic)], |request| {
                let topic = only(&mut request.topics);
                topic.name = name;
                only(&mut topic.partitions).offset = -1;
            }),
            ApiKey::DescribeProducers => {
                case::<DescribeProducersRequest>(&[(Read, Topic)], |request| {
                    let topic = only(&mut request.topics);
                    (topic.name, topic.partition_indexes) = (name, vec![0, -1]);
                })
            }
            ApiKey::CreateTopics => case::<CreateTopicsRequest>(&[(Create, Topic)], |request| {
                let topic = only(&mut request.topics);
                topic.name = name;
                (topic.num_partitions, topic.replication_factor) = (1, 1);
            }),
            ApiKey::DeleteTopics => case::<DeleteTopicsRequest>(&[(Delete, Topic)], |request| {
                only(&mut request.topics).name = Some(name);
            }),
            ApiKey::CreatePartitions => {
                case::<CreatePartitionsRequest>(&[(Alter, Topic)], |request| {
                    let topic = only(&mut request.topics);
                    (topic.name, topic.count) = (name, 2);
                })
            }
            ApiKey::DescribeConfigs => {
                let of = |kind, resource_type, name| {
                    case::<DescribeConfigsRequest>(&[(DescribeConfigs, kind)], |request| {
                        let resource = only(&mut request.resources);
                        (resource.resource_type, resource.resource_name) = (resource_type, name);
                    })
                };
                let broker = world.shared().cluster.node_id.to_string();
                return vec![
                    of(Topic, 2, name),
                    of(Cluster, 4, broker),
                    of(Group, 32, group_id),
                ];
            }
            ApiKey::AlterConfigs => {
                let of = |kind, resource_type, name, key: &str| {
                    case::<AlterConfigsRequest>(&[(AlterConfigs, kind)], |request| {
                        let resource = only(&mut request.resources);
                        (resource.resource_type, resource.resource_name) = (resource_type, name);
                        let config = only(&mut resource.configs);
                        (config.name, config.value) = (key.to_owned(), Some("3600000".to_owned()));
                    })
                };
                let of_brokers = of(
                    Cluster,
                    4,
                    String::new(),
                    "leader.replication.throttled.rate",
                );
                let of_group = of(Group, 32, group_id, "share.record.lock.duration.ms");
                return vec![of(Topic, 2, name, "retention.ms"), of_brokers, of_group];
            }
            ApiKey::IncrementalAlterConfigs => {
                let of = |kind, resource_type, name, key: &str| {
                    case::<IncrementalAlterConfigsRequest>(&[(AlterConfigs, kind)], |request| {
                        let resource = only(&mut request.resources);
                        (resource.resource_type, resource.resource_name) = (resource_type, name);
                        let config = only(&mut resource.configs);
                        (config.name, config.value) = (key.to_owned(), Some("3600000".to_owned()));
                    })
                };
                let of_brokers = of(
                    Cluster,
                    4,
                    String::new(),
                    "leader.replication.throttled.rate",
                );
                let of_group = of(Group, 32, group_id, "share.record.lock.duration.ms");
                return vec![of(Topic, 2, name, "retention.ms"), of_brokers, of_group];
            }

            ApiKey::FindCoordinator => {
                let find = |kind, key_type, key| {
                    case::<FindCoordinatorRequest>(&[(Describe, kind)], |request| {
                        (request.key_type, request.coordinator_keys) = (key_type, vec![key]);
                    })
                };
                let of_group = find(Group, 0, group_id);
                return vec![of_group, find(TransactionalId, 1, transactional_id)];
            }
            ApiKey::JoinGroup => case::<JoinGroupRequest>(&member, |request| {
                request.group_id = group_id;
                request.session_timeout_ms = 45_000;
                request.protocol_type = "consumer".to_owned();
                only(&mut request.protocols).name = "range".to_owned();
            }),
            ApiKey::SyncGroup => case::<SyncGroupRequest>(&member, |request| {
                request.group_id = group_id;
            }),
            ApiKey::Heartbeat => case::<HeartbeatRequest>(&member, |request| {
                request.group_id = group_id;
            }),
            ApiKey::LeaveGroup => case::<LeaveGroupRequest>(&member, |request| {
                request.group_id = group_id;
            }),
            ApiKey::ConsumerGroupHeartbeat => case::<ConsumerGroupHeartbeatRequest>(
                &[(Read, Group), (Describe, Topic)],
                |request| {
                    request.group_id = group_id;
                    request.subscribed_topic_names = Some(vec![name]);
                },
            ),
            ApiKey::OffsetCommit => {
                case::<OffsetCommitRequest>(&[(Read, Group), (Read, Topic)], |request| {
                    request.group_id = group_id;
                    let topic = only(&mut request.topics);
                    (topic.name, topic.partitions) = (name, one());
                })
            }
            ApiKey::OffsetFetch => {
                case::<OffsetFetchRequest>(&[(Describe, Group), (Describe, Topic)], |request| {
                    request.group_id = group_id;
                    let topic = only(request.topics.insert(Vec::new()));
                    (topic.name, topic.partition_indexes) = (name, vec![0]);
                })
            }
            ApiKey::OffsetDelete => {
                case::<OffsetDeleteRequest>(&[(Delete, Group), (Read, Topic)], |request| {
                    request.group_id = group_id;
                    let topic = only(&mut request.topics);
                    (topic.name, topic.partitions) = (name, one());
                })
            }
            ApiKey::ShareGroupHeartbeat => {
                case::<ShareGroupHeartbeatRequest>(&[(Read, Group), (Describe, Topic)], |request| {
                    (request.group_id, request.member_id) = (group_id, "member".to_owned());
                    request.subscribed_topic_names = Some(vec![name]);
                })
            }
            ApiKey::ShareGroupDescribe => {
                case::<ShareGroupDescribeRequest>(&[(Describe, Group)], |request| {
                    request.group_ids = vec![group_id];
                })
            }
            ApiKey::ShareFetch => {
                case::<ShareFetchRequest>(&[(Read, Group), (Read, Topic)], |request| {
                    (request.group_id, request.max_records) = (Some(group_id), 1);
                    request.member_id = Some("member".to_owned());
                    let topic = only(&mut request.topics);
                    topic.topic_id = Uuid::from_bytes(world.topic_id.into_bytes());
                    topic.partitions = one();
                })
            }
            // It needs a session to get as far as Settle, which checks the topics.
            ApiKey::ShareAcknowledge => case::<ShareAcknowledgeRequest>(&member, |request| {
                request.group_id = Some(group_id);
            }),
            ApiKey::DescribeShareGroupOffsets => case::<DescribeShareGroupOffsetsRequest>(
                &[(Describe, Group), (Describe, Topic)],
                |request| {
                    let group = only(&mut request.groups);
                    group.group_id = group_id;
                    let topic = only(group.topics.insert(Vec::new()));
                    (topic.topic_name, topic.partitions) = (name, one());
                },
            ),
            ApiKey::AlterShareGroupOffsets => {
                case::<AlterShareGroupOffsetsRequest>(&[(Read, Group), (Read, Topic)], |request| {
                    request.group_id = group_id;
                    let topic = only(&mut request.topics);
                    (topic.topic_name, topic.partitions) = (name, one());
                })
            }
            ApiKey::DeleteShareGroupOffsets => case::<DeleteShareGroupOffsetsRequest>(
                &[(Delete, Group), (Read, Topic)],
                |request| {
                    request.group_id = group_id;
                    only(&mut request.topics).topic_name = name;
                },
            ),
            ApiKey::DescribeGroups => {
                case::<DescribeGroupsRequest>(&[(Describe, Group)], |request| {
                    request.groups = vec![group_id];
                })
            }
            ApiKey::ConsumerGroupDescribe => {
                case::<ConsumerGroupDescribeRequest>(&[(Describe, Group)], |request| {
                    request.group_ids = vec![group_id];
                })
            }
            ApiKey::DeleteGroups => case::<DeleteGroupsRequest>(&[(Delete, Group)], |request| {
                request.groups_names = vec![group_id];
            }),

            ApiKey::InitProducerId => {
                let plain = (Rule::LoggedIn, blank(api));
                let request = InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: 60_000,
                    ..Default::default()
                };
                return vec![plain, needs(&[(Write, TransactionalId)], &request)];
            }
            ApiKey::AddPartitionsToTxn => case::<AddPartitionsToTxnRequest>(
                &[(Write, TransactionalId), (Write, Topic)],
                |request| {
                    request.transactional_id = transactional_id;
                    request.producer_id = producer_id;
                    let topic = only(&mut request.topics);
                    (topic.name, topic.partitions) = (name, vec![0]);
                },
            ),
            ApiKey::AddOffsetsToTxn => case::<AddOffsetsToTxnRequest>(
                &[(Write, TransactionalId), (Read, Group)],
                |request| {
                    request.transactional_id = transactional_id;
                    request.producer_id = producer_id;
                    request.group_id = group_id;
                },
            ),
            ApiKey::EndTxn => case::<EndTxnRequest>(&[(Write, TransactionalId)], |request| {
                request.transactional_id = transactional_id;
                request.producer_id = producer_id;
            }),
            ApiKey::TxnOffsetCommit => case::<TxnOffsetCommitRequest>(
                &[(Write, TransactionalId), (Read, Group), (Read, Topic)],
                |request| {
                    request.transactional_id = transactional_id;
                    request.producer_id = producer_id;
                    request.group_id = group_id;
                    let topic = only(&mut request.topics);
                    (topic.name, topic.partitions) = (name, one());
                },
            ),
            ApiKey::DescribeTransactions => {
                case::<DescribeTransactionsRequest>(&[(Describe, TransactionalId)], |request| {
                    request.transactional_ids = vec![transactional_id];
                })
            }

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
            ApiKey::AlterReplicaLogDirs => {
                case::<AlterReplicaLogDirsRequest>(&[(Alter, Cluster)], |request| {
                    let dir = only(&mut request.dirs);
                    dir.path = world.shared().config.data_dir.display().to_string();
                    let topic = only(&mut dir.topics);
                    (topic.name, topic.partitions) = (name, one());
                })
            }
            ApiKey::CreateAcls => case::<CreateAclsRequest>(&[(Alter, Cluster)], |request| {
                request.creations = vec![creation("User:new", 2, "new")];
            }),
            ApiKey::DeleteAcls => case::<DeleteAclsRequest>(&[(Alter, Cluster)], |request| {
                request.filters = one();
            }),
        }]
    }
}

/// Sets quotas of a user, each in an entry of its own.
pub(super) fn quotas(values: &[(&str, f64)]) -> AlterClientQuotasRequest {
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
    AlterClientQuotasRequest {
        entries: entries.collect(),
        validate_only: false,
    }
}

/// Partition 0.
fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

#[tokio::test]
async fn an_unauthorized_user_can_neither_auto_create_a_topic_nor_look_up_a_topic_name_by_id() {
    let allow = |user, operation| Acl::allow(user, operation, Topic, "new").prefixed();
    let world = World::with_rules(vec![
        allow("User:writer", Write),
        allow("User:owner", Write),
        allow("User:owner", Create),
    ])
    .await;
    let refused = ask_kafka(&world, user("writer"), &metadata("new-1", true)).await;
    assert_eq!(refused.topics[0].error_code, 29);
    assert!(
        world
            .shared()
            .cluster
            .metadata
            .image()
            .topic("new-1")
            .is_none()
    );
    eventually("the topic is created", async || {
        let found = ask_kafka(&world, user("owner"), &metadata("new-1", true)).await;
        found.topics[0].error_code == 0
    })
    .await;

    let topic_id = Uuid::from_bytes(world.topic_id.into_bytes());
    let mut by_id = MetadataRequest::default();
    let topic = only(by_id.topics.insert(Vec::new()));
    (topic.topic_id, topic.name) = (topic_id, None);
    let described = ask_kafka(&world, user("writer"), &by_id).await;
    let mut by_id = DeleteTopicsRequest::default();
    let topic = only(&mut by_id.topics);
    (topic.topic_id, topic.name) = (topic_id, None);
    let deleted = ask_kafka(&world, user("writer"), &by_id).await;
    let fetched = ask(world.shared(), user("writer"), &world.fetch(0, 0)).await;
    assert_eq!(described.topics[0].error_code, 29);
    assert_eq!(deleted.responses[0].error_code, 29);
    let shown = format!("{described:?} {deleted:?} {fetched:?}");
    assert!(!shown.contains(PRESENT.topic), "{shown}");
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn describe_topic_partitions_omits_unauthorized_topics_from_pages_and_cursors() {
    let world = World::with_rules(vec![Acl::allow("User:alice", Read, Topic, "own")]).await;
    world.insist(&new_topics(&["hidden", "own"])).await;
    // The page is full before the last topic, which a cursor must not name either.
    let all = DescribeTopicPartitionsRequest {
        response_partition_limit: 1,
        ..Default::default()
    };
    let page = ask_kafka(&world, user("alice"), &all).await;
    let topics = each(&page.topics, |topic| {
        (topic.name.as_deref(), topic.topic_authorized_operations)
    });
    // Read and Describe.
    assert_eq!(topics, [(Some("own"), (1 << 3) | (1 << 8))]);
    assert_eq!(page.next_cursor, None);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn acls_can_be_created_described_and_deleted_with_the_kafka_admin_apis() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let mut creations = vec![
        creation("User:alice", 4, "kafka-cluster"),
        creation("User:alice", 2, "or"),
        creation("User:alice", 2, "a"),
        creation("User:alice", 6, "token"),
    ];
    creations[1].resource_pattern_type = 4;
    (creations[1].operation, creations[1].permission_type) = (4, 2);
    creations[2].host = "10.0.0.1".to_owned();
    let request = CreateAclsRequest { creations };
    let created = ask_kafka(&world, administrator(), &request).await;
    let codes = each(&created.results, |result| result.error_code);
    assert_eq!(codes, [0, 0, 42, 42]);
    let stored = || {
        let image = world.shared().cluster.metadata.image();
        image.security().acls().iter().collect::<Vec<_>>()
    };
    let cluster = Acl::allow("User:alice", Describe, Cluster, "*");
    let prefix = Acl::allow("User:alice", Write, Topic, "or").prefixed();
    assert_eq!(stored(), [cluster.clone(), prefix.denying()]);

    let all = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let listed = ask_kafka(&world, user("alice"), &all).await.resources;
    let listed = each(&listed, |one| {
        let (name, operation) = (&*one.resource_name, one.acls[0].operation);
        (one.resource_type, name, one.pattern_type, operation)
    });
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
    let request = DeleteAclsRequest { filters };
    let deleted = ask_kafka(&world, administrator(), &request).await;
    let counts = each(&deleted.filter_results, |result| result.matching_acls.len());
    assert_eq!((counts, stored()), (vec![0, 1], vec![cluster]));
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_open_fetch_session_is_denied_after_its_read_acl_is_deleted() {
    let rule = Acl::allow("User:reader", Read, Topic, PRESENT.topic);
    let world = World::with_rules(vec![rule.clone()]).await;
    let mut first = FetchRequest {
        session_epoch: 0,
        ..Default::default()
    };
    let topic = only(&mut first.topics);
    topic.topic = PRESENT.topic.to_owned();
    only(&mut topic.partitions).fetch_offset = 1;
    let session_id = ask_kafka(&world, user("reader"), &first).await.session_id;
    let next = |session_epoch| FetchRequest {
        session_id,
        session_epoch,
        ..Default::default()
    };
    let idle = ask_kafka(&world, user("reader"), &next(1)).await;
    assert_eq!((idle.error_code, idle.responses.len()), (0, 0));
    let filters = vec![rule.into()];
    world.insist(&m::DeleteAclsRequest { filters }).await;
    // Before and after there is a record to read.
    for epoch in [2, 3] {
        let refused = ask_kafka(&world, user("reader"), &next(epoch)).await;
        let result = &refused.responses[0].partitions[0];
        let code = highwater_kafka::error::codes::TOPIC_AUTHORIZATION_FAILED;
        assert_eq!(result.error_code, code);
        assert_eq!(result.records, Some(Bytes::new()));
        world.insist(&world.produce(None)).await;
    }
    world.broker.shutdown().await.unwrap();
}
