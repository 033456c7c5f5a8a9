//! The members, offsets and settings of share groups.

use k::alter_share_group_offsets as alter;
use k::describe_configs::DescribeConfigsRequest;
use k::describe_share_group_offsets as describe;
use k::incremental_alter_configs as change;
use k::share_group_heartbeat::ShareGroupHeartbeatRequest;

use super::*;

const GROUP: i8 = 32;

pub(super) fn beat(group: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: s(group),
        member_id: s("m"),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: (member_epoch == 0).then(|| list(&[TOPIC])),
    }
}

pub(super) fn start_at(
    group: &str,
    topic: &str,
    partition_index: i32,
    start_offset: i64,
) -> alter::AlterShareGroupOffsetsRequest {
    let partitions = vec![alter::RequestPartition {
        partition_index,
        start_offset,
    }];
    let (group_id, topic_name) = (s(group), s(topic));
    alter::AlterShareGroupOffsetsRequest {
        group_id,
        topics: vec![alter::RequestTopic {
            topic_name,
            partitions,
        }],
    }
}

pub(super) fn starts(
    group: &str,
    topic: Option<&str>,
) -> describe::DescribeShareGroupOffsetsRequest {
    let of = |topic| describe::RequestTopic {
        topic_name: s(topic),
        partitions: vec![0],
    };
    let (group_id, topics) = (s(group), topic.map(|topic| vec![of(topic)]));
    let groups = vec![describe::RequestGroup { group_id, topics }];
    describe::DescribeShareGroupOffsetsRequest { groups }
}

pub(super) fn set(group: &str, name: &str, value: &str) -> change::IncrementalAlterConfigsRequest {
    let (name, value) = (s(name), Some(s(value)));
    let resources = vec![change::AlterConfigsResource {
        resource_type: GROUP,
        resource_name: s(group),
        configs: vec![new!(change::AlterableConfig { name, value })],
    }];
    new!(change::IncrementalAlterConfigsRequest { resources })
}

pub(super) fn get(group: &str, name: &str) -> DescribeConfigsRequest {
    let request = describing(group, Some(list(&[name])));
    with(request, |r| r.resources[0].resource_type = GROUP)
}

pub(super) fn members_and_offsets(t: &mut Table) {
    use k::delete_share_group_offsets::*;

    let describe = |group| {
        new!(k::share_group_describe::ShareGroupDescribeRequest {
            group_ids: list(&[group])
        })
    };
    let forget = |group, topic| DeleteShareGroupOffsetsRequest {
        group_id: s(group),
        topics: vec![RequestTopic {
            topic_name: s(topic),
        }],
    };
    let consumer = |group| {
        with(first_heartbeat(group, "m", 300_000), |r| {
            r.subscribed_topic_names = Some(list(&[TOPIC]));
        })
    };
    let jobs = || list(&["jobs"]);
    rows! { t, v;
        .., beat("jobs", 0) => [], "member_epoch: 1,", "partitions: [0]", "heartbeat_interval_ms: 5000";
        .., beat("jobs", 1) => [], "member_epoch: 1,";
        .., beat("jobs", 2) => [FENCED_MEMBER_EPOCH];
        .., beat("jobs", -2) => [INVALID_REQUEST];
        .., beat("", 0) => [INVALID_REQUEST];
        .., with(beat("jobs", 1), |r| r.member_id = s("other")) => [UNKNOWN_MEMBER_ID];
        .., with(beat("jobs", 0), |r| r.member_id.clear()) => [INVALID_REQUEST];
        .., with(beat("jobs", 0), |r| r.subscribed_topic_names = None) => [INVALID_REQUEST];
        .., describe("jobs") => [], "\"Stable\"", "topic_name: \"orders\"", "client_host: \"/127.";
        .., describe("no jobs") => [GROUP_ID_NOT_FOUND];

        5.., new!(k::list_groups::ListGroupsRequest { types_filter: list(&["Share"]) }) => [],
            r#"[ListedGroup { group_id: "jobs", protocol_type: "share", group_state: "Stable", group_type: "share" }]"#;
        6.., new!(k::describe_groups::DescribeGroupsRequest { groups: jobs() }) => [GROUP_ID_NOT_FOUND];
        .., new!(k::consumer_group_describe::ConsumerGroupDescribeRequest { group_ids: jobs() }) => [GROUP_ID_NOT_FOUND];
        1.., consumer("readers") => [];
        .., describe("readers") => [GROUP_ID_NOT_FOUND];
        // These two differ from Kafka, which does not find a group of another type.
        .., consumer("jobs") => [INCONSISTENT_GROUP_PROTOCOL];
        .., beat("readers", 0) => [INCONSISTENT_GROUP_PROTOCOL];

        .., start_at("jobs", TOPIC, 0, 3) => [NON_EMPTY_GROUP];
        .., forget("jobs", TOPIC) => [NON_EMPTY_GROUP];
        .., k::delete_groups::DeleteGroupsRequest { groups_names: jobs() } => [NON_EMPTY_GROUP];
        .., beat("jobs", -1) => [], "member_epoch: -1,";
        .., start_at("jobs", TOPIC, 0, 3) => [];
        .., start_at("jobs", TOPIC, 0, -1) => [INVALID_REQUEST];
        .., start_at("jobs", TOPIC, -1, 0) => [UNKNOWN];
        .., start_at("no jobs", "absent", 0, 0) => [UNKNOWN];
        .., starts("jobs", None) => [], "start_offset: 3,";
        .., starts("jobs", Some("absent")) => [], "start_offset: -1,";
        .., starts("no jobs", Some(TOPIC)) => [], "start_offset: -1,";
        .., forget("no jobs", TOPIC) => [GROUP_ID_NOT_FOUND];
        .., forget("jobs", "absent") => [UNKNOWN];
        .., forget("jobs", TOPIC) => [], "\"orders\"";
        .., forget("jobs", TOPIC) => [UNKNOWN];
        .., starts("jobs", None) => [], "topics: []";
        2.., k::delete_groups::DeleteGroupsRequest { groups_names: jobs() } => [];
        .., describe("jobs") => [GROUP_ID_NOT_FOUND];
    }
}

pub(super) fn settings(t: &mut Table) {
    const START: &str = "share.auto.offset.reset";
    const LEASE: &str = "share.record.lock.duration.ms";
    const DEAD: &str = "errors.deadletterqueue.topic.name";
    for (name, valid, invalid) in [
        (START, "by_duration:P2D", "by_duration:P2M"),
        (START, "by_duration:PT90M", "by_duration:PT-1H"),
        (START, "by_duration:PT1.5S", "by_duration:PT"),
        (START, "earliest", "none"),
        (LEASE, "15000", "0"),
        (DEAD, "Dead", "__offsets"),
        (DEAD, "", "none"),
        ("errors.deadletterqueue.copy.record.enable", "true", "1"),
        ("share.delivery.count.limit", "3", "-1"),
        ("share.partition.max.record.locks", "100", ""),
        ("share.isolation.level", "read_committed", "committed"),
        ("share.renew.acknowledge.enable", "false", "no"),
        ("share.session.timeout.ms", "60000", "1m"),
        ("share.heartbeat.interval.ms", "500", "-500"),
        ("backoff", "1s..1m", "1m..1s"),
        ("order", "key", "value"),
    ] {
        rows! { t, v;
            .., set("later", name, valid) => [];
            .., set("later", name, invalid) => [INVALID_CONFIG];
        }
        let parts = [&*format!("Some({valid:?})"), "config_source: 8,"];
        t.row(4.., name, &parts, |_| (get("later", name), Vec::new()));
    }
    let resources = vec![new!(k::alter_configs::AlterConfigsResource {
        resource_type: GROUP,
        resource_name: s("later")
    })];
    let reset = new!(k::alter_configs::AlterConfigsRequest { resources });
    rows! { t, v;
        .., set("later", "colour", "red") => [INVALID_CONFIG], "colour";
        .., set("", START, "latest") => [INVALID_REQUEST];
        .., with(set("later", START, "latest"), |r| r.resources[0].configs[0].config_operation = 2) => [INVALID_CONFIG];
        .., with(set("never", START, "earliest"), |r| r.validate_only = true) => [];
        .., get("never", START) => [], "\"latest\"";
        1.., k::list_config_resources::ListConfigResourcesRequest { resource_types: vec![GROUP] } => [], "\"later\"";
        .., beat("later", 0) => [], "heartbeat_interval_ms: 500,";
        .., with(set("later", LEASE, ""), |r| r.resources[0].configs[0].config_operation = 1) => [];
        .., get("later", LEASE) => [], "\"30000\"";
        .., reset.clone() => [];
        .., get("later", START) => [], "\"latest\"";
        .., get("later", "order") => [], "\"key\"";
    }
}
