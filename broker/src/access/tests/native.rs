//! The rules of Highwater's own protocol.

use highwater_protocol::api::Api;
use highwater_protocol::frame::decode_request_header;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{BrokerEpoch, GroupEpoch, LeaderEpoch, TopicName};
use highwater_protocol::messages::AclOperation::{
    Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use highwater_protocol::messages::ResourceKind::{Cluster, Group, Topic, TransactionalId};
use highwater_protocol::transaction_record::TransactionResult;

use super::*;

const OTHER: NodeId = NodeId::new(77);

#[tokio::test]
async fn every_native_api_requires_exactly_the_expected_acls() {
    check_every_api::<Native>().await;
}

pub(super) struct Native;

macro_rules! for_types {
    ($( $name:ident $request:ident $answered_by:ident; )*) => {
        fn shown(api: Api, response: Bytes) -> String {
            match api {
                $( Api::$name => format!("{:?}", decoded::<m::$request>(response)), )*
                _ => unreachable!(),
            }
        }

        /// The request of the API's test vector, and the broker that it names as its sender.
        fn example(api: Api) -> (Bytes, Option<NodeId>) {
            match api { $( Api::$name => {
                let request = vector::<m::$request>();
                (frame(&request), request.sender())
            } )* _ => unreachable!() }
        }
    };
}
highwater_protocol::for_each_api!(for_types);

pub(super) fn vector<R: Request>() -> R {
    let words = R::API
        .name()
        .chars()
        .flat_map(|c| c.is_uppercase().then_some('_').into_iter().chain([c]));
    let name = words.skip(1).collect::<String>().to_lowercase();
    let path = format!(
        "{}/../protocol/vectors/{name}_request_v{}.hex",
        env!("CARGO_MANIFEST_DIR"),
        R::API.versions().0.0
    );
    let text = std::fs::read_to_string(path).unwrap();
    let digits = text
        .lines()
        .flat_map(|line| line.split('#').next().unwrap().chars());
    let digits: Vec<_> = digits.filter_map(|digit| digit.to_digit(16)).collect();
    let bytes = digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8);
    let mut input = Decoder::new(bytes.skip(4).collect());
    let version = decode_request_header(&mut input).unwrap().version;
    decode_body(input, version).unwrap()
}

fn needs<R: Request>(needs: &[Need], request: &R) -> (Rule, Bytes) {
    (Rule::Needs(needs.to_vec()), frame(request))
}

impl Protocol for Native {
    type Api = Api;
    const APIS: &[Api] = Api::ALL;
    const TABLE: &str = "### The rules of Highwater's protocol";

    fn dispatch(world: &World, mut peer: Peer, frame: Bytes) -> Eventual<Response> {
        dispatch(world.shared(), &mut peer, frame, Instant::now())
    }

    fn shown(api: Api, response: Bytes) -> String {
        shown(api, response)
    }

    fn refuses(shown: &str, _: Option<ResourceKind>) -> bool {
        // Metrics count the denials of other requests by their codes.
        let has_metrics = ["Ok(DescribeLoadResponse", "Ok(DumpDiagnosticsResponse"];
        !has_metrics.iter().any(|start| shown.starts_with(start))
            && (shown.contains("NotAuthorized") || shown.contains("AuthenticationRequired"))
    }

    fn cases(api: Api, world: &World, names: Names) -> Vec<(Rule, Bytes)> {
        let (example, sender) = example(api);
        let (topic_id, partition) = (world.topic_id, PartitionId::ZERO);
        let [name, group_id, transactional_id] = names.owned();
        let identity = world.producer.clone();
        let partitions = vec![m::PartitionsOfTopic {
            topic_id,
            partitions: vec![partition],
        }];
        let at = TopicPartition {
            topic_id,
            partition,
        };
        let of_cluster = |operation| Rule::Needs(vec![(operation, Cluster)]);
        vec![match api {
            Api::Hello | Api::Authenticate => (Rule::Everybody, example),
            Api::InitProducerId
            | Api::ListGroups
            | Api::ListQueues
            | Api::CallRegistry
            | Api::ListTransactions => (Rule::LoggedIn, example),
            Api::Metadata => {
                let all = (Rule::LoggedIn, frame(&m::MetadataRequest { topics: None }));
                let topics = Some(vec![name]);
                let one = needs(&[(Describe, Topic)], &m::MetadataRequest { topics });
                return vec![all, one];
            }
            Api::Produce => {
                let in_transaction = world.produce(Some(names.transaction));
                return vec![
                    needs(&[(Write, Topic)], &world.produce(None)),
                    needs(&[(Write, Topic), (Write, TransactionalId)], &in_transaction),
                ];
            }
            Api::Fetch => {
                let replica = Some(m::FetchReplica {
                    node_id: OTHER,
                    broker_epoch: BrokerEpoch::new(1),
                    session: None,
                });
                let of_follower = m::FetchRequest {
                    replica,
                    ..world.fetch(0, 0)
                };
                return vec![
                    needs(&[(Read, Topic)], &world.fetch(0, 0)),
                    (Rule::Node(OTHER), frame(&of_follower)),
                ];
            }
            Api::ListOffsets => {
                let request = requests::list_offsets(topic_id, m::OffsetSpec::Latest);
                needs(&[(Describe, Topic)], &request)
            }
            Api::EndOfEpoch => {
                let partitions = vec![m::EndOfEpochPartition {
                    partition,
                    leader_epoch: None,
                    epoch: LeaderEpoch::ZERO,
                }];
                let request = m::EndOfEpochRequest {
                    topics: vec![m::EndOfEpochTopic {
                        topic_id,
                        partitions,
                    }],
                };
                needs(&[(Describe, Topic)], &request)
            }
            Api::DeleteRecords => {
                let request = requests::delete_records(topic_id, None);
                needs(&[(Delete, Topic)], &request)
            }
            Api::RestoreBatches => needs(
                &[(Write, Topic), (Read, Topic)],
                &m::RestoreBatchesRequest {
                    topic_id,
                    partition,
                    ..vector()
                },
            ),
            Api::OpenTransactions => needs(
                &[(Read, Topic)],
                &m::OpenTransactionsRequest { topics: partitions },
            ),
            Api::CreateTopics => {
                return vec![
                    needs(&[(Create, Topic)], &new_topics(&[&name])),
                    needs(&[(Create, Cluster)], &new_topics(&["new"])),
                ];
            }
            Api::DeleteTopics => {
                let (topics, ids) = (vec![name], Vec::new());
                needs(&[(Delete, Topic)], &m::DeleteTopicsRequest { topics, ids })
            }
            Api::CreatePartitions => {
                let topics = vec![m::MorePartitions {
                    name,
                    total: 2,
                    assigned: Vec::new(),
                }];
                let request = m::CreatePartitionsRequest {
                    topics,
                    validate_only: false,
                };
                needs(&[(Alter, Topic)], &request)
            }
            Api::DescribeConfigs => {
                let (topics, keys) = (vec![name], None);
                let request = m::DescribeConfigsRequest { topics, keys };
                needs(&[(DescribeConfigs, Topic)], &request)
            }
            Api::AlterConfigs => {
                let request = requests::alter_config(&name, "retention.ms", Some("9d"));
                needs(&[(AlterConfigs, Topic)], &request)
            }

            Api::FindCoordinator => {
                let find = |resource, kind, id| {
                    let request = m::FindCoordinatorRequest {
                        kind,
                        ids: vec![id],
                    };
                    needs(&[(Describe, resource)], &request)
                };
                return vec![
                    find(Group, m::CoordinatorKind::Group, group_id),
                    find(
                        TransactionalId,
                        m::CoordinatorKind::Transaction,
                        transactional_id,
                    ),
                ];
            }
            Api::GroupHeartbeat => {
                needs(&[(Read, Group), (Describe, Topic)], &joining(names, None))
            }
            Api::OffsetCommit => {
                return vec![
                    needs(&[(Read, Group), (Read, Topic)], &world.commit(names, false)),
                    needs(
                        &[(Read, Group), (Read, Topic), (Write, TransactionalId)],
                        &world.commit(names, true),
                    ),
                ];
            }
            Api::OffsetFetch => {
                let groups = vec![m::OffsetFetchGroup {
                    group_id,
                    topics: Some(partitions),
                }];
                let request = m::OffsetFetchRequest {
                    groups,
                    stable_only: false,
                };
                needs(&[(Describe, Group), (Describe, Topic)], &request)
            }
            Api::DescribeGroups => {
                let groups = vec![group_id];
                needs(&[(Describe, Group)], &m::DescribeGroupsRequest { groups })
            }
            Api::DeleteGroups => {
                let groups = vec![group_id];
                needs(&[(Delete, Group)], &m::DeleteGroupsRequest { groups })
            }
            Api::OffsetDelete => needs(
                &[(Delete, Group), (Read, Topic)],
                &m::OffsetDeleteRequest {
                    group_id,
                    topics: partitions,
                },
            ),

            Api::AlterQueue => return queue_changes(names, at),
            Api::DescribeQueue => {
                let request = m::DescribeQueueRequest {
                    queue: group_id,
                    pages_of: vec![at],
                    with_handled: false,
                };
                needs(&[(Describe, Group), (Read, Topic)], &request)
            }
            Api::QueueHeartbeat => needs(
                &[(Read, Group), (Describe, Topic)],
                &m::QueueHeartbeatRequest {
                    queue: group_id,
                    topics: Some(vec![TopicName::new(&name).unwrap()]),
                    ..vector()
                },
            ),
            Api::Lease => needs(&[(Read, Group), (Read, Topic)], &lease(names, at)),
            Api::PeekQueue => needs(&[(Read, Group), (Read, Topic)], &peek(names, at)),
            Api::Settle => {
                let partitions = vec![m::SettlePartition {
                    at,
                    token: None,
                    settlements: Vec::new(),
                }];
                needs(
                    &[(Read, Group), (Read, Topic)],
                    &m::SettleRequest {
                        queue: group_id,
                        partitions,
                        ..vector()
                    },
                )
            }

            Api::InitTransactions => needs(&[(Write, TransactionalId)], &initialize(names)),
            Api::EndTransaction => {
                let result = TransactionResult::Abort;
                let request = m::EndTransactionRequest {
                    transactional_id,
                    identity,
                    result,
                };
                needs(&[(Write, TransactionalId)], &request)
            }
            Api::AbortTransaction => needs(
                &[(Write, TransactionalId)],
                &m::AbortTransactionRequest {
                    transactional_id,
                    identity,
                },
            ),
            Api::DescribeTransactions => {
                let transactional_ids = vec![transactional_id];
                needs(
                    &[(Describe, TransactionalId)],
                    &m::DescribeTransactionsRequest { transactional_ids },
                )
            }

            Api::DescribeCluster
            | Api::DescribeQuorum
            | Api::DescribeUsers
            | Api::ListDeletedUsers
            | Api::DescribeTokens
            | Api::DescribeAcls
            | Api::DescribeThrottles
            | Api::DescribeQuotas => (of_cluster(Describe), example),
            Api::DescribeLoad | Api::DescribeTier => {
                let of_client = (of_cluster(Describe), example.clone());
                return vec![of_client, (Rule::Node(OTHER), example)];
            }
            Api::DescribeSettings => needs(
                &[(DescribeConfigs, Cluster)],
                &vector::<m::DescribeSettingsRequest>(),
            ),
            Api::DropTier | Api::CheckTier | Api::RecoverTier | Api::RecoverTopic => {
                (of_cluster(Alter), example)
            }
            Api::AlterThrottles => (of_cluster(AlterConfigs), example),
            Api::Balance => {
                use m::BalanceAction::{Cancel, Plan, Run, Status};
                let of = |operation, action| {
                    needs(&[(operation, Cluster)], &m::BalanceRequest { action })
                };
                let looks = [Plan, Status].map(|action| of(Describe, action));
                return [looks, [Run, Cancel].map(|action| of(Alter, action))].concat();
            }
            Api::DrainNode => {
                let (node_id, drain) = (world.shared().cluster.node_id, true);
                needs(&[(Alter, Cluster)], &m::DrainNodeRequest { node_id, drain })
            }
            Api::AlterVoters => {
                let (add, remove) = (Vec::new(), Vec::new());
                needs(&[(Alter, Cluster)], &m::AlterVotersRequest { add, remove })
            }
            Api::AbortHangingTransaction
            | Api::RemoveNode
            | Api::MoveReplicas
            | Api::SetReplicas
            | Api::ElectLeaders
            | Api::RaiseMetadataVersion
            | Api::AlterUser
            | Api::DeleteUser
            | Api::EndCertificates
            | Api::CreateToken
            | Api::RevokeToken
            | Api::ReloadCertificates
            | Api::DumpDiagnostics
            | Api::SetLogLevel
            | Api::FlushTier
            | Api::SaveCatalog
            | Api::AlterQuotas
            | Api::CreateAcls
            | Api::DeleteAcls => (of_cluster(Alter), example),

            Api::JoinCluster => {
                let own = m::JoinClusterRequest {
                    node_id: Some(OTHER),
                    ..vector()
                };
                (Rule::Node(OTHER), frame(&own))
            }
            Api::Discover
            | Api::RegisterBroker
            | Api::BrokerHeartbeat
            | Api::AlterPartition
            | Api::AllocateProducerIds
            | Api::RaftAppend
            | Api::RaftVote
            | Api::RaftSnapshot
            | Api::RaftProbe
            | Api::RaftResign
            | Api::ReportDeath
            | Api::ReplicaLogs
            | Api::WriteMarkers
            | Api::VerifyTransaction
            | Api::CreateInternalTopic
            | Api::MeasureStorage
            | Api::CommitTier
            | Api::Witness
            | Api::LoadQueue
            | Api::StoreQueue
            | Api::AppendDeadLetters
            | Api::AllocateSchemaIds
            | Api::RemindQueue
            | Api::QueueHolds
            | Api::ProbeLink
            | Api::Forward => (Rule::Node(sender.unwrap_or(OTHER)), example),
            _ => panic!("{api} has no case"),
        }]
    }
}

fn lease(names: Names, at: TopicPartition) -> m::LeaseRequest {
    m::LeaseRequest {
        queue: names.group.to_owned(),
        wait_ms_max: 0,
        partitions: vec![at],
        ..vector()
    }
}

fn peek(names: Names, at: TopicPartition) -> m::PeekQueueRequest {
    let jobs = m::QueuePeek {
        at,
        from: Offset::ZERO,
        states: Vec::new(),
        jobs_max: 1,
    };
    m::PeekQueueRequest::new(names.group.to_owned(), jobs)
}

fn queue_changes(names: Names, at: TopicPartition) -> Vec<(Rule, Bytes)> {
    use m::QueueAction as Action;
    let plain = |action| m::AlterQueueRequest::new(names.group, action);
    let topics = || vec![TopicName::new(names.topic).unwrap()];
    let (next, pages) = (Offset::ZERO, Vec::new());
    let positions = vec![m::QueuePosition { at, next, pages }];
    let redriven = vec![m::RedrivePosition { at, next }];
    let [configure, read, delete] =
        [AlterConfigs, Read, Delete].map(|operation| [(operation, Group), (Read, Topic)]);
    let mut marks = plain(Action::Change);
    marks.handled = m::HandledLetters::of(at, [next]);
    vec![
        needs(&read, &marks),
        needs(
            &configure,
            &m::AlterQueueRequest {
                add_topics: topics(),
                ..plain(Action::Create)
            },
        ),
        needs(
            &configure,
            &m::AlterQueueRequest {
                add_topics: topics(),
                ..plain(Action::Change)
            },
        ),
        needs(
            &configure[..1],
            &m::AlterQueueRequest {
                is_paused: Some(true),
                ..plain(Action::Change)
            },
        ),
        needs(
            &configure[..1],
            &queue_setting(names.group, "attempts", "3"),
        ),
        needs(
            &read,
            &m::AlterQueueRequest {
                add_topics: topics(),
                ..plain(Action::Share)
            },
        ),
        needs(
            &read,
            &m::AlterQueueRequest {
                positions,
                ..plain(Action::Change)
            },
        ),
        needs(
            &read,
            &m::AlterQueueRequest {
                redriven,
                ..plain(Action::Change)
            },
        ),
        needs(
            &delete,
            &m::AlterQueueRequest {
                remove_topics: topics(),
                ..plain(Action::Change)
            },
        ),
        // After the cases that add a topic: with dead letters, those would also need Write.
        needs(
            &[(AlterConfigs, Group), (Write, Topic)],
            &queue_setting(names.group, "dead.letters", names.topic),
        ),
        needs(&delete[..1], &plain(Action::Delete)),
    ]
}

pub(super) fn queue_setting(queue: &str, key: &str, value: &str) -> m::AlterQueueRequest {
    let (key, value) = (key.to_owned(), Some(value.to_owned()));
    m::AlterQueueRequest {
        settings: vec![m::ConfigChange { key, value }],
        ..m::AlterQueueRequest::new(queue, m::QueueAction::Reserve)
    }
}

/// The first heartbeat of a member that reads the topic, or all with a pattern.
pub(super) fn joining(names: Names, pattern: Option<&str>) -> m::GroupHeartbeatRequest {
    let topics = pattern
        .is_none()
        .then(|| TopicName::new(names.topic).unwrap());
    m::GroupHeartbeatRequest {
        group_id: names.group.to_owned(),
        member_id: "member".to_owned(),
        number: 1,
        intent: m::GroupIntent::Join,
        member_epoch: GroupEpoch::ZERO,
        instance_id: None,
        rack: None,
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 45_000,
        subscription: Some(m::GroupSubscription {
            topics: topics.into_iter().collect(),
            pattern: pattern.map(str::to_owned),
            assignor: None,
        }),
        owned: Some(Vec::new()),
        wait_ms_max: 0,
    }
}
