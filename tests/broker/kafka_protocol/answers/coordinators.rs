//! The rows about groups and transactions.

use super::*;

pub(super) fn classic_groups(t: &mut Table) {
    use k::describe_groups::DescribeGroupsRequest;
    use k::find_coordinator::FindCoordinatorRequest;
    use k::heartbeat::HeartbeatRequest;
    use k::join_group::*;
    use k::leave_group::*;
    use k::list_groups::ListGroupsRequest;
    use k::sync_group::*;

    let find = |key_type: i8, key: &str| {
        new!(FindCoordinatorRequest {
            key_type,
            key: s(key),
            coordinator_keys: list(&[key])
        })
    };
    let join = |group: &str, member: &str| {
        new!(JoinGroupRequest {
            group_id: s(group),
            member_id: s(member),
            session_timeout_ms: 300_000,
            rebalance_timeout_ms: 300_000,
            protocol_type: s("consumer"),
            protocols: vec![new!(JoinGroupRequestProtocol { name: s("range") })]
        })
    };
    // A group for each version of LeaveGroup. They form at the same time, because a new group waits for more members.
    let joining = ApiKey::LeaveGroup.versions().map(|version| {
        let mut client = KafkaConnection::open(t.address);
        client.send(&join(&format!("c{version}"), ""), 3);
        client
    });
    let mut joining: Vec<KafkaConnection> = joining.collect();
    let members = joining
        .iter_mut()
        .map(|client| client.receive::<JoinGroupRequest>(3).member_id);
    let members: Vec<String> = members.collect();
    let me = members[0].as_str();
    let sync = |group: &str, member: &str, generation_id: i32| {
        new!(SyncGroupRequest {
            group_id: s(group),
            member_id: s(member),
            generation_id,
            protocol_type: Some(s("consumer")),
            protocol_name: Some(s("range")),
            assignments: vec![SyncGroupRequestAssignment {
                member_id: s(member),
                assignment: Bytes::from_static(b"mine")
            }]
        })
    };
    let beat = |group: &str, member: &str, generation_id: i32| {
        new!(HeartbeatRequest {
            group_id: s(group),
            member_id: s(member),
            generation_id
        })
    };
    let leave = |group: &str, member: &str| {
        new!(LeaveGroupRequest {
            group_id: s(group),
            member_id: s(member),
            members: vec![new!(MemberIdentity {
                member_id: s(member)
            })]
        })
    };
    let describe = |group: &str| {
        new!(DescribeGroupsRequest {
            groups: list(&[group])
        })
    };
    let delete = |groups_names: Vec<String>| k::delete_groups::DeleteGroupsRequest { groups_names };
    let commit = |member: &str, generation: i32| {
        with(commit_of("c0", (TOPIC, Uuid::nil()), &[(0, 0)]), |r| {
            (r.member_id, r.generation_id_or_member_epoch) = (s(member), generation);
        })
    };
    rows! { t, v;
        .., find(0, "c0") => [], "error_code: 0,";
        .., find(0, "") => [], "error_code: 0,";
        1.., find(1, "copy") => [], "error_code: 0,";
        1.., find(9, "c0") => [INVALID_REQUEST], "node_id: -1,";
        4.., new!(FindCoordinatorRequest { coordinator_keys: many() }) => [], "\"g1000\"";

        .., join("c0", me) => [], "generation_id: 1,", "protocol_name: Some(\"range\")";
        4.., join("invited", "") => [MEMBER_ID_REQUIRED], "member_id: \"test-";
        ..1, with(join("unnamed", ""), |r| r.protocols[0].name.clear()) => [], "protocol_name: Some(\"\")";
        .., join("c0", "nobody") => [UNKNOWN_MEMBER_ID], "generation_id: -1,";
        .., join("", "") => [INVALID_GROUP_ID];
        .., with(join("c0", ""), |r| r.session_timeout_ms = 0) => [INVALID_SESSION_TIMEOUT];
        .., with(join("c0", ""), |r| r.protocols.clear()) => [INCONSISTENT_GROUP_PROTOCOL];
        .., with(join("c0", ""), |r| r.protocol_type.clear()) => [INCONSISTENT_GROUP_PROTOCOL];

        .., sync("c0", me, 1) => [], "assignment: b\"mine\"";
        .., sync("c0", me, 2) => [ILLEGAL_GENERATION];
        .., sync("c0", "nobody", -1) => [UNKNOWN_MEMBER_ID];
        .., sync("absent", me, 1) => [UNKNOWN_MEMBER_ID];
        .., sync("", me, 1) => [INVALID_GROUP_ID];
        5.., with(sync("c0", me, 1), |r| r.protocol_name = Some(s("other"))) => [INCONSISTENT_GROUP_PROTOCOL];

        .., beat("c0", me, 1) => [];
        .., beat("c0", me, -1) => [ILLEGAL_GENERATION];
        .., beat("c0", "nobody", -1) => [UNKNOWN_MEMBER_ID];
        .., beat("absent", me, 1) => [UNKNOWN_MEMBER_ID];
        .., beat("", me, 1) => [INVALID_GROUP_ID];

        ..10, commit(me, 1) => [], "partition_index: 0,";
        ..10, commit(me, 2) => [ILLEGAL_GENERATION];
        ..10, commit("", -1) => [UNKNOWN_MEMBER_ID];

        .., describe("c0") => [], "group_state: \"Stable\"", "member_assignment: b\"mine\"";
        ..6, describe("absent") => [], "group_state: \"Dead\"";
        6.., describe("absent") => [GROUP_ID_NOT_FOUND];
        .., ListGroupsRequest::default() => [], "group_id: \"c0\", protocol_type: \"consumer\"";
        4.., new!(ListGroupsRequest { states_filter: list(&["stable"]) }) => [], "\"c0\"";
        4.., new!(ListGroupsRequest { states_filter: list(&["Asleep"]) }) => [], "groups: []";
        .., delete(list(&["c0"])) => [NON_EMPTY_GROUP];

        .., leave("c0", "nobody") => [UNKNOWN_MEMBER_ID];
        .., leave("absent", me) => [UNKNOWN_MEMBER_ID];
        .., leave("", me) => [INVALID_GROUP_ID];
        .., leave(&format!("c{v}"), &members[usize::from(v.unsigned_abs())]) => [];
    }
}

pub(super) fn consumer_groups(t: &mut Table) {
    use k::consumer_group_describe::ConsumerGroupDescribeRequest;

    let beat = |group: &str, member: &str, epoch: i32| {
        with(first_heartbeat(group, member, 60_000), |r| {
            (r.member_epoch, r.subscribed_topic_names) = (epoch, Some(list(&[TOPIC])));
        })
    };
    let describe = |group: &str| {
        new!(ConsumerGroupDescribeRequest {
            group_ids: list(&[group])
        })
    };
    rows! { t, v;
        .., beat("modern", &format!("m{v}"), 0) => [], "member_id: Some(\"m";
        .., beat("modern", "m0", 99) => [FENCED_MEMBER_EPOCH];
        .., beat("modern", "nobody", 1) => [UNKNOWN_MEMBER_ID];
        .., beat("modern", "", -1) => [INVALID_REQUEST];
        .., beat("modern", "m0", -2) => [INVALID_REQUEST];
        .., beat("modern", "m0", -3) => [INVALID_REQUEST];
        .., beat("", "m0", 0) => [INVALID_REQUEST];
        .., first_heartbeat("modern", "new", 60_000) => [INVALID_REQUEST];
        .., with(beat("modern", "new", 0), |r| r.server_assignor = Some(s("fair"))) => [UNSUPPORTED_ASSIGNOR];

        .., describe("modern") => [], "subscribed_topic_names: [\"orders\"]";
        .., describe("absent") => [GROUP_ID_NOT_FOUND];
        .., describe("") => [INVALID_GROUP_ID];

        .., beat("modern", &format!("m{v}"), -1) => [], "member_epoch: -1,";
    }
    t.row(.., "many groups", &[], |_| {
        let request = new!(ConsumerGroupDescribeRequest { group_ids: many() });
        (request, vec![GROUP_ID_NOT_FOUND; many().len()])
    });
}

/// Commits the offset 5 without a member, for partitions with so many bytes of metadata.
fn commit_of(
    group: &str,
    (name, topic_id): (&str, Uuid),
    partitions: &[(i32, usize)],
) -> k::offset_commit::OffsetCommitRequest {
    use k::offset_commit::*;

    let partitions = partitions.iter().map(|&(partition_index, bytes)| {
        new!(OffsetCommitRequestPartition {
            partition_index,
            committed_offset: 5,
            committed_metadata: Some("x".repeat(bytes))
        })
    });
    let topic = OffsetCommitRequestTopic {
        name: s(name),
        topic_id,
        partitions: partitions.collect(),
    };
    new!(OffsetCommitRequest {
        group_id: s(group),
        topics: vec![topic]
    })
}

pub(super) fn offsets(t: &mut Table) {
    use k::delete_groups::DeleteGroupsRequest;
    use k::offset_delete::*;
    use k::offset_fetch::*;

    let [orders, absent] = t.topics();
    // Without a topic, it asks for all offsets.
    let read = |group: &str, topic: Option<(&str, Uuid)>| {
        new!(OffsetFetchRequest {
            group_id: s(group),
            topics: topic.map(|(name, _)| vec![OffsetFetchRequestTopic {
                name: s(name),
                partition_indexes: vec![0]
            }]),
            groups: vec![new!(OffsetFetchRequestGroup {
                group_id: s(group),
                topics: topic.map(|(name, topic_id)| vec![OffsetFetchRequestTopics {
                    name: s(name),
                    topic_id,
                    partition_indexes: vec![0]
                }])
            })]
        })
    };
    let of_many = || {
        new!(OffsetFetchRequest {
            groups: many()
                .into_iter()
                .map(|group_id| new!(OffsetFetchRequestGroup { group_id }))
                .collect()
        })
    };
    let forget = |group: &str, topic: &str, partition_index: i32| {
        new!(OffsetDeleteRequest {
            group_id: s(group),
            topics: vec![OffsetDeleteRequestTopic {
                name: s(topic),
                partitions: vec![OffsetDeleteRequestPartition { partition_index }]
            }]
        })
    };
    rows! { t, v;
        .., commit_of("simple", orders, &[(0, 4096)]) => [], "partition_index: 0,";
        .., commit_of("simple", absent, &[(0, 0)]) => [unknown(v, 10)];
        .., commit_of("simple", orders, &[(0, 4097)]) => [OFFSET_METADATA_TOO_LARGE];
        // The valid offsets are stored.
        .., commit_of(&format!("o{v}"), orders, &[(0, 0), (1, 0), (-1, 0)]) => [UNKNOWN, UNKNOWN];
        .., commit_of(&format!("p{v}"), orders, &[(0, 0), (0, 4097)]) => [OFFSET_METADATA_TOO_LARGE];

        .., read(&format!("o{v}"), Some(orders)) => [], "committed_offset: 5,", "metadata: Some(\"\")";
        2.., read(&format!("p{v}"), None) => [], "committed_offset: 5,";
        .., read("absent", Some(orders)) => [], "committed_offset: -1,";
        ..10, read("simple", Some(absent)) => [], "committed_offset: -1,";
        10.., read("simple", Some(absent)) => [UNKNOWN_TOPIC_ID];
        8.., of_many() => [], "\"g1000\"";

        .., forget("simple", TOPIC, 1) => [UNKNOWN];
        .., forget("simple", "absent", 0) => [UNKNOWN];
        .., forget("", TOPIC, 0) => [INVALID_GROUP_ID];
        .., with(forget("absent", TOPIC, 0), |r| r.topics.clear()) => [GROUP_ID_NOT_FOUND];
        .., forget("simple", TOPIC, 0) => [], "partition_index: 0,";

        .., DeleteGroupsRequest { groups_names: vec![format!("o{}", v + 1); 2] } => [], "group_id: \"o";
        .., DeleteGroupsRequest { groups_names: list(&["absent", ""]) } => [GROUP_ID_NOT_FOUND, GROUP_ID_NOT_FOUND];

        .., commit_of("", orders, &[(0, 0)]) => [], "partition_index: 0,";
        .., read("", Some(orders)) => [], "committed_offset: 5,";
    }
    t.row(.., "many groups", &[], |_| {
        let request = DeleteGroupsRequest {
            groups_names: many(),
        };
        (request, vec![GROUP_ID_NOT_FOUND; many().len()])
    });
}

/// The error for a producer that was replaced, in an API that has `PRODUCER_FENCED` from some version on.
const fn fenced(version: i16, from: i16) -> i16 {
    if version < from {
        INVALID_PRODUCER_EPOCH
    } else {
        PRODUCER_FENCED
    }
}

pub(super) fn transactions(t: &mut Table) {
    use k::add_offsets_to_txn::AddOffsetsToTxnRequest;
    use k::add_partitions_to_txn::*;
    use k::describe_transactions::DescribeTransactionsRequest;
    use k::end_txn::EndTxnRequest;
    use k::init_producer_id::InitProducerIdRequest;
    use k::list_transactions::ListTransactionsRequest;
    use k::txn_offset_commit::*;

    let init = |id: Option<&str>, transaction_timeout_ms: i32| {
        new!(InitProducerIdRequest {
            transactional_id: id.map(s),
            transaction_timeout_ms
        })
    };
    let add = |(producer_id, producer_epoch): (i64, i16), topics: &[(&str, i32)]| {
        new!(AddPartitionsToTxnRequest {
            transactional_id: s("copy"),
            producer_id,
            producer_epoch,
            topics: topics
                .iter()
                .map(|&(name, index)| AddPartitionsToTxnTopic {
                    name: s(name),
                    partitions: vec![index]
                })
                .collect()
        })
    };
    let add_group = |(producer_id, producer_epoch): (i64, i16)| {
        new!(AddOffsetsToTxnRequest {
            transactional_id: s("copy"),
            producer_id,
            producer_epoch,
            group_id: s("billing")
        })
    };
    let commit = |(producer_id, producer_epoch): (i64, i16), name: &str, indexes: &[i32]| {
        new!(TxnOffsetCommitRequest {
            transactional_id: s("copy"),
            producer_id,
            producer_epoch,
            group_id: s("billing"),
            topics: vec![TxnOffsetCommitRequestTopic {
                name: s(name),
                partitions: indexes
                    .iter()
                    .map(|&partition_index| new!(TxnOffsetCommitRequestPartition {
                        partition_index
                    }))
                    .collect(),
            }]
        })
    };
    let end = |(producer_id, producer_epoch): (i64, i16), committed: bool| {
        new!(EndTxnRequest {
            transactional_id: s("copy"),
            producer_id,
            producer_epoch,
            committed
        })
    };
    let describe = |id: &str| {
        new!(DescribeTransactionsRequest {
            transactional_ids: list(&[id])
        })
    };
    let old = init_transactions(&mut t.client, "copy");
    rows! { t, v;
        .., init(None, -1) => [], "producer_epoch: 0 ";
        .., init(Some("copy"), 60_000) => [];
        .., init(Some(""), 60_000) => [INVALID_REQUEST], "producer_id: -1, producer_epoch: -1";
        3.., with(init(Some("copy"), 60_000), |r| r.producer_epoch = 3) => [INVALID_REQUEST];
        3.., with(init(None, -1), |r| r.producer_id = 3) => [INVALID_REQUEST];
        .., init(Some("copy"), 0) => [INVALID_TRANSACTION_TIMEOUT];
        .., init(Some("copy"), i32::MAX) => [INVALID_TRANSACTION_TIMEOUT];
        3.., with(init(Some("copy"), 60_000), |r| (r.producer_id, r.producer_epoch) = old) => [fenced(v, 4)];
    }
    // A transaction keeps to one version of the protocol; the second one begins with version 5 of these APIs.
    for these in [0..=4_i16, 5..=i16::MAX] {
        let me = init_transactions(&mut t.client, "copy");
        let these = || these.clone();
        rows! { t, v;
            these(), add(me, &[(TOPIC, 0), ("absent", 0)]) => [OPERATION_NOT_ATTEMPTED, UNKNOWN];
            these(), add(me, &[(TOPIC, 0), (TOPIC, 1)]) => [OPERATION_NOT_ATTEMPTED, UNKNOWN];
            these(), add(old, &[(TOPIC, 0)]) => [fenced(v, 2)];
            these(), add((-1, -1), &[(TOPIC, 0)]) => [INVALID_PRODUCER_ID_MAPPING];
            these(), with(add(me, &[(TOPIC, 0)]), |r| r.transactional_id.clear()) => [INVALID_REQUEST];
            these(), end(me, true) => [INVALID_TXN_STATE];
            these(), add(me, &[(TOPIC, 0)]) => [], "partition_index: 0,";

            these(), add_group(me) => [];
            these(), add_group(old) => [fenced(v, 2)];
            these(), with(add_group(me), |r| r.transactional_id = s("absent")) => [INVALID_PRODUCER_ID_MAPPING];

            these(), commit(me, TOPIC, &[0]) => [], "partition_index: 0,";
            these(), commit(me, TOPIC, &[0, 1]) => [UNKNOWN];
            these(), commit(me, "absent", &[0]) => [UNKNOWN];
            these(), commit(old, TOPIC, &[0]) => [INVALID_PRODUCER_EPOCH];

            .., describe("copy") => [], "transaction_state: \"Ongoing\"", "transaction_timeout_ms: 60000,";
            .., new!(ListTransactionsRequest { state_filters: list(&["Ongoing", "Dead", "Open"]) })
                => [], "unknown_state_filters: [\"Open\"]", "\"copy\"";

            these(), end(old, true) => [fenced(v, 2)];
            these(), end((-1, -1), true) => [INVALID_PRODUCER_ID_MAPPING];
            these(), with(end(me, true), |r| r.transactional_id.clear()) => [INVALID_REQUEST];
            these(), end(me, true) => [];
            these(), end(me, false) => [INVALID_TXN_STATE];
        }
    }
    rows! { t, v;
        .., describe("absent") => [TRANSACTIONAL_ID_NOT_FOUND], "transaction_state: \"\"";
        .., describe("") => [INVALID_REQUEST];
        .., new!(ListTransactionsRequest { producer_id_filters: vec![-1] }) => [], "transaction_states: []";
    }
    t.row(.., "many transactions", &[], |_| {
        let request = DescribeTransactionsRequest {
            transactional_ids: many(),
        };
        (request, vec![TRANSACTIONAL_ID_NOT_FOUND; many().len()])
    });
}
