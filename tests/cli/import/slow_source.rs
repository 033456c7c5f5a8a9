//! A scripted Kafka broker that holds records back, in the ways in which a real one does.

mod mirror;

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use highwater_kafka::api::{ApiKey, encode_response, read_body, read_client, read_start};
use highwater_kafka::error::codes;
use highwater_kafka::messages::api_versions::ApiVersionsResponse;
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
};
use highwater_kafka::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use highwater_kafka::messages::list_groups::ListGroupsResponse;
use highwater_kafka::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use highwater_kafka::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use highwater_kafka::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record_batch::stamp;
use highwater_tests::command_line::{Broker, Run};
use parking_lot::Mutex;
use serde_json::Value;

use crate::output::{Outcome as _, Text as _};
use crate::shell::{Cli as _, with_topic};

/// The high watermark of the only partition. The value of each record is its offset.
const END: i64 = 4;

/// The time of all records, so that a batch has the same bytes in each response.
static WRITTEN_AT: LazyLock<Timestamp> = LazyLock::new(highwater_client::moment::now);

#[derive(Default)]
struct Script {
    start: i64,
    /// A transaction is open at this offset.
    open_at: Option<i64>,
    /// The number of fetches that get no records at offset 2.
    empty_fetches: u32,
    is_compacted: bool,
    /// Whether it shows a setting that only Highwater has.
    is_highwater: bool,
    /// What precedes the offset in each value.
    prefix: &'static str,
    /// A fetch that asks for more is throttled.
    quota_bytes: Option<i32>,
    /// The next fetch is held back for this time.
    hold: Duration,
    /// The number of requests for metadata that find no topic.
    unknown_responses: u32,
    /// Connections on which something was fetched.
    fetchers: u32,
    /// Of the leader, and of all batches.
    epoch: u32,
    /// Where every epoch ends, if not at the high watermark.
    epoch_end: Option<i64>,
    /// The value of `delete.retention.ms`.
    tombstone_ms: Option<u32>,
    /// The leader of `__consumer_offsets`. Only broker 0 is alive.
    coordinator: i32,
    /// The error of `__consumer_offsets` in the metadata.
    offsets_error: i16,
    /// The error of ListGroups.
    groups_error: i16,
}

impl Script {
    fn stable(&self) -> i64 {
        self.open_at.unwrap_or(END)
    }

    fn metadata(&mut self, request: &MetadataRequest, port: u16) -> MetadataResponse {
        let offsets_topic = Some("__consumer_offsets".to_owned());
        let mut requested = request.topics.iter().flatten();
        let mut topic = MetadataResponseTopic {
            name: Some("t".to_owned()),
            ..MetadataResponseTopic::default()
        };
        if requested.any(|one| one.name == offsets_topic) {
            (topic.name, topic.error_code) = (offsets_topic, self.offsets_error);
            topic.is_internal = self.offsets_error == codes::NONE;
            topic.partitions.push(MetadataResponsePartition {
                leader_id: self.coordinator,
                ..MetadataResponsePartition::default()
            });
        } else if self.unknown_responses > 0 {
            self.unknown_responses -= 1;
            topic.error_code = codes::UNKNOWN_TOPIC_OR_PARTITION;
        } else {
            topic.partitions.push(MetadataResponsePartition {
                leader_epoch: self.epoch.cast_signed(),
                ..MetadataResponsePartition::default()
            });
        }
        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                host: "127.0.0.1".to_owned(),
                port: port.into(),
                ..MetadataResponseBroker::default()
            }],
            topics: vec![topic],
            ..MetadataResponse::default()
        }
    }

    fn offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let offset = match request.topics[0].partitions[0].timestamp {
            -2 => self.start,
            _ if request.isolation_level == 1 => self.stable(),
            _ => END,
        };
        ListOffsetsResponse {
            topics: vec![ListOffsetsTopicResponse {
                name: "t".to_owned(),
                partitions: vec![ListOffsetsPartitionResponse {
                    offset,
                    ..ListOffsetsPartitionResponse::default()
                }],
            }],
            ..ListOffsetsResponse::default()
        }
    }

    fn fetch(&mut self, request: &FetchRequest) -> FetchResponse {
        let is_exceeded = |most| request.max_bytes > most;
        if self.quota_bytes.is_some_and(is_exceeded) {
            return FetchResponse {
                throttle_time_ms: 300,
                ..FetchResponse::default()
            };
        }
        let offset = request.topics[0].partitions[0].fetch_offset;
        let mut records = Vec::new();
        if offset == 2 && self.empty_fetches > 0 {
            self.empty_fetches -= 1;
        } else if offset < self.stable() {
            let mut builder = BatchBuilder::new(Compression::None, None);
            let value = format!("{}{offset}", self.prefix);
            builder.push(*WRITTEN_AT, None, Some(value.as_bytes()), &[]);
            records = builder.build().to_vec();
            let base = Offset::new(offset.unsigned_abs());
            stamp(&mut records, base, LeaderEpoch::new(self.epoch));
        }
        FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: "t".to_owned(),
                partitions: vec![PartitionData {
                    high_watermark: END,
                    last_stable_offset: self.stable(),
                    records: Some(records.into()),
                    ..PartitionData::default()
                }],
                ..FetchableTopicResponse::default()
            }],
            ..FetchResponse::default()
        }
    }

    fn end_of_epoch(&self) -> OffsetForLeaderEpochResponse {
        OffsetForLeaderEpochResponse {
            topics: vec![OffsetForLeaderTopicResult {
                topic: "t".to_owned(),
                partitions: vec![EpochEndOffset {
                    end_offset: self.epoch_end.unwrap_or(END),
                    ..EpochEndOffset::default()
                }],
            }],
            ..OffsetForLeaderEpochResponse::default()
        }
    }

    fn groups(&self) -> ListGroupsResponse {
        ListGroupsResponse {
            error_code: self.groups_error,
            ..ListGroupsResponse::default()
        }
    }

    fn settings(&self) -> DescribeConfigsResponse {
        let policy = if self.is_compacted {
            "compact"
        } else {
            "delete"
        };
        let setting = |name: &str, value: String| DescribeConfigsResourceResult {
            name: name.to_owned(),
            value: Some(value),
            ..DescribeConfigsResourceResult::default()
        };
        let mut configs = vec![setting("cleanup.policy", policy.to_owned())];
        if self.is_highwater {
            configs.push(setting("durability", "synced".to_owned()));
        }
        configs.extend(
            self.tombstone_ms
                .map(|ms| setting("delete.retention.ms", ms.to_string())),
        );
        DescribeConfigsResponse {
            results: vec![DescribeConfigsResult {
                resource_name: "t".to_owned(),
                configs,
                ..DescribeConfigsResult::default()
            }],
            ..DescribeConfigsResponse::default()
        }
    }
}

fn serve(mut stream: TcpStream, script: &Mutex<Script>) -> io::Result<()> {
    let (port, mut has_fetched) = (stream.local_addr()?.port(), false);
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame)?;
        let (start, rest) = read_start(Bytes::from(frame)).unwrap();
        let (api, version) = (ApiKey::from_number(start.api).unwrap(), start.version);
        let (_, body) = read_client(api, version, rest, 16).unwrap();
        if matches!(api, ApiKey::Fetch) {
            let hold = std::mem::take(&mut script.lock().hold);
            std::thread::sleep(hold);
        }
        let (id, mut script) = (start.correlation_id, script.lock());
        let response = match api {
            ApiKey::Metadata => {
                let response = script.metadata(&read_body(body).unwrap(), port);
                encode_response(api, version, id, &response)
            }
            ApiKey::OffsetForLeaderEpoch => {
                encode_response(api, version, id, &script.end_of_epoch())
            }
            ApiKey::ListGroups => encode_response(api, version, id, &script.groups()),
            ApiKey::ListOffsets => {
                encode_response(api, version, id, &script.offsets(&read_body(body).unwrap()))
            }
            ApiKey::Fetch => {
                script.fetchers += u32::from(!has_fetched);
                has_fetched = true;
                encode_response(api, version, id, &script.fetch(&read_body(body).unwrap()))
            }
            ApiKey::DescribeConfigs => encode_response(api, version, id, &script.settings()),
            _ => encode_response(api, version, id, &ApiVersionsResponse::default()),
        };
        stream.write_all(&response.concat())?;
    }
}

/// The scripted source, and a broker with the topic to copy to.
struct Stage {
    script: Arc<Mutex<Script>>,
    from: String,
    to: Broker,
}

impl Stage {
    fn new(script: Script) -> Self {
        Self::with_target(script, with_topic("t -p 1"))
    }

    fn with_target(script: Script, to: Broker) -> Self {
        let script = Arc::new(Mutex::new(script));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let from = listener.local_addr().unwrap().to_string();
        let shared = Arc::clone(&script);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let script = Arc::clone(&shared);
                std::thread::spawn(move || serve(stream, &script));
            }
        });
        Self { script, from, to }
    }

    fn import(&self, more: &str) -> Run {
        let from = &self.from;
        self.to
            .run(&format!("import t --from {from} -o json {more}"))
    }

    fn copied(&self) -> String {
        self.to.ok("consume t -e -f %v")
    }
}

#[test]
fn import_keeps_fetching_after_an_empty_fetch_response() {
    let stage = Stage::new(Script {
        empty_fetches: 2,
        ..Script::default()
    });
    assert_eq!(stage.import("").json()["is_complete"], true);
    assert_eq!(stage.copied(), "0123");
}

#[test]
fn import_fails_on_endless_empty_fetches_unless_the_source_topic_is_compacted() {
    let stage = Stage::new(Script {
        empty_fetches: u32::MAX,
        ..Script::default()
    });
    let error = stage.import("--timeout 3s").fails(3);
    error.assert_has("no records from offset 2");
    stage.script.lock().is_compacted = true;
    stage.script.lock().is_highwater = true;
    stage.import("--timeout 3s").fails(3);
    stage.script.lock().is_highwater = false;
    assert_eq!(stage.import("--timeout 3s").json()["is_complete"], true);
    assert_eq!(stage.copied(), "01");
}

#[test]
fn import_does_not_continue_in_a_source_that_was_truncated_and_written_again() {
    let stage = Stage::new(Script {
        open_at: Some(2),
        ..Script::default()
    });
    stage.import("--transaction-wait 1ms").fails(3);
    let import = |prefix, epoch_end| {
        *stage.script.lock() = Script {
            prefix,
            epoch_end,
            ..Script::default()
        };
        stage.import("")
    };
    import("new", None).fails_with(1, "SourceTruncated");
    import("", Some(1)).fails_with(1, "SourceTruncated");
    assert_eq!(stage.copied(), "01");
    import("", Some(2)).ok();
    assert_eq!(stage.copied(), "0123");
}

#[test]
fn import_reports_incomplete_while_the_source_has_an_open_transaction() {
    let stage = Stage::new(Script {
        open_at: Some(1),
        ..Script::default()
    });
    let held = stage.import("--transaction-wait 1500ms");
    let result: Value = held.stdout.parse().unwrap();
    assert_eq!(result["is_complete"], false);
    let error = held.fails(3);
    error.assert_has("waiting for a transaction that is open at offset 1");
    error.assert_has("OpenTransaction");
    stage.script.lock().open_at = None;
    assert_eq!(stage.import("").json()["is_complete"], true);
    assert_eq!(stage.copied(), "0123");
}

#[test]
fn records_that_the_source_deleted_before_they_were_copied_are_reported_once() {
    let stage = Stage::new(Script {
        open_at: Some(1),
        ..Script::default()
    });
    stage.import("--transaction-wait 1ms").fails(3);
    *stage.script.lock() = Script {
        start: END,
        ..Script::default()
    };
    let late = stage.import("");
    let result: Value = late.stdout.parse().unwrap();
    assert_eq!(result["is_complete"], false);
    assert_eq!(result["missed_offsets"], 3);
    late.fails_with(2, "from offset 1 to 4");
    stage.import("").ok();
}

#[test]
fn import_completes_despite_throttling_and_stale_metadata_at_the_source() {
    let stage = Stage::new(Script {
        quota_bytes: Some(1 << 20),
        unknown_responses: 2,
        ..Script::default()
    });
    let run = stage.import("");
    assert!(run.stderr.contains("a quota"), "{run:?}");
    assert_eq!(run.json()["is_complete"], true);
    assert_eq!(stage.copied(), "0123");
    assert_eq!(stage.script.lock().fetchers, 1);
}
