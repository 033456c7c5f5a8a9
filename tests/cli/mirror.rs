//! `highwater mirror`, from a broker with Kafka's protocol.

mod closed_source;
mod differences;
mod lost_records;
mod standby;

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Client, Compression, LeaderEpoch, Offset, PartitionId, ProducerRecord, moment,
};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compacted_batch::filler;
use highwater_protocol::record_batch::{BatchHeader, stamp};
use highwater_tests::command_line::{Broker, Run, command_at, read_all, wait};
use highwater_tests::waiting::until;
use serde_json::{Value, json};

use crate::backup::{queues, schemas};
use crate::output::{Outcome as _, Text as _, json_lines};
use crate::shell::{At, Cli as _};

/// A source, and a broker to copy to.
struct Stage {
    kafka: EmbeddedBroker,
    source: At,
    to: Broker,
    /// The option that names the source.
    from: String,
}

impl Stage {
    async fn new(topic: &str) -> Self {
        let kafka = EmbeddedBroker::start().await.unwrap();
        let source = At(kafka.address().to_string());
        source.ok(&format!("topic create {topic}"));
        Self {
            from: format!("--from {}", kafka.kafka_address()),
            kafka,
            source,
            to: Broker::start(),
        }
    }

    fn mirror(&self, line: &str) -> Run {
        self.to.run(&format!("mirror {line} {}", self.from))
    }

    /// Returns the number of records that were copied.
    #[track_caller]
    fn copy(&self, arguments: &str) -> Value {
        let result = self
            .mirror(&format!("run {arguments} --once -o json"))
            .json();
        assert_eq!(result["is_complete"], true, "{result}");
        result["records"].clone()
    }

    fn follow(&self, arguments: &str) -> Child {
        let line = format!("mirror run {arguments} --interval 100ms {}", self.from);
        self.to
            .command(&line)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }

    /// Whether both have the same records at the same offsets.
    fn is_equal(&self, topic: &str) -> bool {
        let read = format!("consume {topic} -e --output json");
        let records = |run: Run| {
            let mut records = json_lines(&run.stdout);
            records.sort_by_key(|record| record["partition"].as_u64());
            (run.status, records)
        };
        let original = records(self.source.run(&read));
        assert_eq!(original.0, 0, "the source of {topic} cannot be read");
        records(self.to.run(&read)) == original
    }
}

/// Appends a record to partition 0 of the mirror `t`, after a gap like those that compaction leaves.
async fn plant(address: &str, gap: u64, value: &str) {
    let admin = Client::connect(address.to_owned()).await.unwrap().admin();
    let topic = admin.describe_topic("t").await.unwrap();
    let id = admin.describe_configs("t", Some(&["mirror.id"])).await;
    let id: u64 = id.unwrap()[0].value.parse().unwrap();
    let append = |batches: Vec<u8>| {
        admin.restore_batches(&topic, PartitionId::ZERO, id, batches.into(), None)
    };
    let end = append(Vec::new()).await.unwrap().end;
    let base = Offset::new(end.get() + gap);
    if gap > 0 {
        append(filler(end, base, LeaderEpoch::ZERO).to_vec())
            .await
            .unwrap();
    }
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.push(
        moment::now(),
        Some(value.as_bytes()),
        Some(value.as_bytes()),
        &[],
    );
    let mut batch = builder.build().to_vec();
    stamp(&mut batch, base, LeaderEpoch::ZERO);
    assert_eq!(append(batch).await.unwrap().end.get(), base.get() + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_mirror_stores_a_checkpoint_for_every_partition_before_its_records() {
    let stage = Stage::new("t -p 70").await;
    stage.source.ok("topic create u -p 2");
    let input: String = (0..500).map(|key| format!("{key}:v\n")).collect();
    stage.source.feed("produce t -K :", &input);
    stage.source.feed("produce u -K :", &input);
    // With this interval, no later checkpoint is stored during the test.
    let line = format!("mirror run t u --interval 1h {}", stage.from);
    let mut copy = stage
        .to
        .command(&line)
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    until("the records are copied", || {
        stage.is_equal("t") && stage.is_equal("u")
    });
    copy.kill().unwrap();
    copy.wait().unwrap();
    let admin = Client::connect(stage.to.address.clone())
        .await
        .unwrap()
        .admin();
    let stored = admin.group_offsets("highwater.mirror").await.unwrap();
    assert_eq!(stored.len(), 72);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_preserves_the_offsets_and_compression_of_committed_records() {
    let stage = Stage::new("t -p 2").await;
    let (source, to) = (&stage.source, &stage.to);
    source.feed("produce t -p 0 -z zstd", "x".repeat(3 << 20) + "\n");
    // The last line has no separator, so the transaction is aborted.
    source
        .run_with("produce t -K : --transaction a", "1:d\n2:e\nf\n")
        .fails(1);
    source.feed("produce t -p 1 -H a=b --transaction a", "g\nh\n");
    assert_eq!(stage.copy("t"), 3);
    assert!(stage.is_equal("t"));
    assert_eq!(stage.copy("t"), 0);
    source.feed("produce t -p 1", "i\n");
    let status = stage.mirror("status -o json").json();
    assert_eq!(status[0]["lag"], 1, "{status}");

    let admin = Client::connect(to.address.clone()).await.unwrap().admin();
    let topic = admin.describe_topic("t").await.unwrap();
    let stored = admin
        .read_batches(&topic, PartitionId::ZERO, Offset::ZERO)
        .await;
    let header = BatchHeader::parse(&stored.unwrap().records).unwrap();
    assert_eq!(header.compression, Compression::Zstd);

    for options in ["", "--transaction b"] {
        to.run_with(&format!("produce t {options}"), "j\n")
            .fails_with(1, "is a mirror");
    }
    to.ok("topic add-partitions t --to 3");
    stage.mirror("status").exits_with(2, "more partitions");
    stage.mirror("promote t").fails_with(1, "has 3 partitions");
    source.ok("topic add-partitions t --to 3");
    // A promotion takes what has changed in the source, except what the last run has replaced.
    stage.copy("t -c segment.ms=2h");
    source.ok("topic config t set segment.ms=3h");
    source.ok("topic config t set retention.ms=365d");
    stage.mirror("promote t --quiet 1ms").ok_with("complete");
    for (key, value) in [("segment.ms", "2h"), ("retention.ms", "365d")] {
        let found = admin.describe_configs("t", Some(&[key])).await.unwrap();
        assert_eq!(found[0].value, value);
    }
    for side in [&At(to.address.clone()), source] {
        side.feed("produce t -p 1", "k\n");
    }
    let offsets = "consume t -p 1 -e -f %o=%v,";
    assert_eq!(to.ok(offsets), source.ok(offsets));
    stage
        .mirror("run t --once")
        .fails_with(1, "is not a mirror");
    stage.mirror("promote t").fails_with(1, "is a mirror");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirroring_a_compacted_topic_fails_if_a_tombstone_may_have_expired_before_it_was_copied() {
    let stage = Stage::new("t -p 1 -c mirror.id=7 -c cleanup.policy=compact").await;
    for (gap, value) in [(5, "a"), (1000, "b")] {
        plant(&stage.source.0, gap, value).await;
        assert_eq!(stage.copy("t"), 1);
    }
    assert_eq!(stage.to.ok("consume t -e -f %o,"), "5,1006,");

    stage
        .source
        .ok("topic config t set delete.retention.ms=1ms");
    plant(&stage.source.0, 0, "c").await;
    assert_eq!(stage.copy("t"), 1);
    plant(&stage.source.0, 1, "d").await;
    stage
        .mirror("run t --once")
        .fails_with(1, "delete.retention.ms");
    stage.source.ok("topic config t set delete.retention.ms=1d");
    stage.mirror("status").exits_with(2, "tombstones");
    stage
        .mirror("promote t")
        .fails_with(1, "keys that were deleted");

    stage.to.ok("topic delete t -y");
    stage.copy("t");
    stage
        .mirror("promote t --quiet 1ms")
        .fails_with(2, "is a mirror itself");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_mirror_copies_new_topics_partitions_and_config_changes_from_the_source() {
    let stage = Stage::new("a1 other -p 1 -c segment.ms=2h -c min.insync.replicas=1").await;
    let (source, to) = (&stage.source, &stage.to);
    let admin = Client::connect(to.address.clone()).await.unwrap().admin();
    let mut following = stage.follow("a* -c retention.ms=30d");
    let notes = read_all(following.stderr.take().unwrap());
    source.feed("produce a1", "x\n");
    until("the first topic is copied", || stage.is_equal("a1"));
    let setting = async |key: &str| {
        let mut found = admin.describe_configs("a1", Some(&[key])).await.unwrap();
        found.remove(0).value
    };
    assert_eq!(setting("segment.ms").await, "2h");
    assert_eq!(setting("retention.ms").await, "30d");
    assert_eq!(setting("min.insync.replicas").await, "auto");

    source.ok("topic config a1 set durability=replicated");
    source.ok("topic config a1 set segment.ms=3h");
    source.ok("topic add-partitions a1 --to 2");
    source.ok("topic create a2 -p 1");
    source.feed("produce a1 -p 1", "y\n");
    source.feed("produce a2", "z\n");
    until("both topics are copied", || {
        stage.is_equal("a1") && stage.is_equal("a2")
    });
    assert_eq!(setting("segment.ms").await, "3h");
    assert_eq!(setting("durability").await, "replicated");

    // Neither a backup nor a file of `apply` makes another topic a mirror.
    assert!(!to.ok("apply --export").contains("mirror.id"));
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    to.ok(&format!("backup create {} --topic a2", backup.display()));
    to.ok(&format!(
        "backup restore {} --as restored --no-groups",
        backup.display()
    ));
    to.feed("produce restored", "w\n");

    let promoted = stage.mirror("promote a* --quiet 1ms -o json").json();
    assert_eq!(promoted["promoted"], json!(["a1", "a2"]));
    assert!(wait(&mut following).success());
    notes.join().unwrap().assert_has("topic a1 was promoted");
    to.fails("topic describe other", 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_never_moves_consumer_group_offsets_backwards() {
    let stage = Stage::new("t -p 1").await;
    stage.source.feed("produce t", "a\nb\nc\nd\n");
    let admin = Client::connect(stage.to.address.clone())
        .await
        .unwrap()
        .admin();
    for (at_source, options, expected) in [
        (2, "--no-groups", None),
        (2, "--groups=other*", None),
        (2, "", Some(2)),
        (1, "", Some(2)),
        (3, "--groups", Some(3)),
    ] {
        stage.source.ok(&format!(
            "group reset billing --topic t --to {at_source} -y"
        ));
        stage.copy(&format!("t {options}"));
        let offsets = admin.group_offsets("billing").await.unwrap();
        let offset = offsets.values().next().map(|one| one.offset.get());
        assert_eq!(offset, expected, "{at_source} {options}");
    }

    stage.to.ok("topic create other -p 1");
    let mut member = stage.to.command("consume other --group billing");
    let mut member = member
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    until("the group has a member", || {
        let group = stage.to.run("group describe billing -o json").json();
        !group["members"][0].is_null()
    });
    let promote = |offset: u64| {
        stage
            .source
            .ok(&format!("group reset billing --topic t --to {offset} -y"));
        stage.mirror("promote t --quiet 1ms -o json")
    };
    let (behind, ahead) = (promote(4), promote(1));
    member.kill().unwrap();
    member.wait().unwrap();
    behind.fails_with(1, "lacks the source's offset");
    assert_eq!(
        ahead.json_with_status(2)["groups_ahead"],
        json!(["billing"])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_promote_fails_while_an_open_source_transaction_blocks_later_records() {
    let stage = Stage::new("t -p 1").await;
    stage.copy("t");
    let client = Client::connect(stage.source.0.clone()).await.unwrap();
    let mut producer = client.transactional("open").build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction
        .send(ProducerRecord::new("t", "a"))
        .await
        .unwrap();
    stage.source.feed("produce t", "b\n");

    let held = stage.mirror("run t --once --transaction-wait 100ms -o json");
    assert_eq!(held.json_with_status(3)["is_complete"], false);
    let refused = stage.mirror("promote t --quiet 1ms --wait 100ms").fails(3);
    refused.assert_has_all(&["open at offset 0", "nothing was promoted"]);
    stage.to.prints("topic config t", "mirror.id");

    transaction.commit().await.unwrap();
    stage.mirror("promote t --quiet 1ms").ok();
    assert_eq!(stage.to.ok("consume t -e"), "a\nb\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_is_truncated_recreated_or_gone_stops_the_mirror() {
    let mut stage = Stage::new("t -p 1").await;
    stage.source.feed("produce t", "a\n");
    stage.copy("t");
    // As if the source had lost this record after it was copied.
    plant(&stage.to.address, 0, "lost").await;
    stage.mirror("status").exits_with(2, "truncated");
    stage.mirror("run t --once").fails_with(1, "truncated");
    for _ in 0..2 {
        stage.source.feed("produce t", "b\n");
        stage
            .mirror("run t --once")
            .fails_with(1, "has other records");
    }
    stage
        .mirror("promote t")
        .fails_with(1, "nothing was promoted");

    stage.source.ok("topic delete t -y");
    stage.mirror("status").exits_with(2, "gone");
    stage.mirror("promote *").fails_with(5, "has no topic t");
    stage.source.ok("topic create t -p 1");
    stage.mirror("run t").fails_with(1, "created again");

    stage.kafka.stop().await.unwrap();
    let no_target = command_at(&stage.source.0, &format!("mirror run t {}", stage.from))
        .stderr(Stdio::piped())
        .spawn();
    for mut waiting in [stage.follow("t"), no_target.unwrap()] {
        let mut notes = BufReader::new(waiting.stderr.take().unwrap()).lines();
        let note = std::thread::spawn(move || notes.next());
        until("the mirror says that it waits", || note.is_finished());
        let note = note.join().unwrap().unwrap().unwrap();
        waiting.kill().unwrap();
        waiting.wait().unwrap();
        assert!(note.starts_with("waiting: "), "{note}");
    }
    stage
        .mirror("promote t --timeout 1s")
        .fails_with(3, "--force");
    stage.to.ok("mirror promote t --force");
    stage.to.feed("produce t", "c\n");
    assert_eq!(stage.to.ok("consume t -e"), "a\nlost\nc\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_applies_source_record_deletions_only_with_the_follow_deletions_flag() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    source.feed("produce t", "a\nb\nc\n");
    source.ok("topic trim t --before 1 -y");
    assert_eq!(stage.copy("t"), 2);
    source.ok("topic trim t --before 2 -y");
    stage.copy("t");
    assert_eq!(to.ok("consume t -e"), "b\nc\n");

    source.feed("produce t", "d\ne\n");
    source.ok("topic trim t --before 4 -y");
    stage
        .mirror("run t --once")
        .fails_with(1, "offsets from 3 to 4");
    assert_eq!(stage.copy("t --follow-deletions"), 1);
    assert!(stage.is_equal("t"));

    to.ok("topic trim t --before 5 -y");
    let promote = |retention: &str| {
        stage.mirror(&format!(
            "promote t --quiet 1ms -c retention.ms={retention}"
        ))
    };
    promote("1h").fails_with(1, "from 4 to 5, which the source still has");
    promote("1ms").ok_with("complete");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_copies_schema_registry_changes_and_preserves_schema_ids() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    let arguments = format!("t --from-registry {}", stage.kafka.schemas_url());
    let is_same = || schemas::listed(to) == schemas::listed(source);
    schemas::add(source, "first");
    stage.copy(&arguments);
    assert!(is_same());

    let mut following = stage.follow(&arguments);
    schemas::add(source, "second");
    until("the new schema is copied", is_same);
    source.ok("schema delete first -y");
    until("the deletion is copied", || {
        to.run("schema show first").status == 5
    });
    following.kill().unwrap();
    following.wait().unwrap();

    let promote = format!("promote {arguments} --quiet 1ms");
    schemas::assert_skips_ids(to);
    schemas::add(source, "afterwards");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("user.avsc");
    std::fs::write(&file, r#"["afterwards"]"#).unwrap();
    source.ok(&format!(
        "schema add user {} --reference afterwards=afterwards",
        file.display()
    ));
    schemas::add(source, "unrelated");
    stage
        .mirror(&format!("run {arguments} --once"))
        .fails_with(1, "version 1 of afterwards");
    to.ok("schema show unrelated");
    to.fails("schema show user", 5);
    stage.mirror(&promote).fails_with(1, "nothing was promoted");
    to.ok("schema delete afterwards --permanent -y");
    stage.mirror(&promote).ok();
    assert!(is_same());
}

/// The first unfinished offset of a queue in each of its partitions.
fn queue_starts(broker: &Broker, queue: &str) -> Value {
    let queue = broker.json(&format!("queue describe {queue} -o json"));
    let partitions = queue["partitions"].as_array().unwrap().iter();
    partitions
        .map(|one| one["first_unfinished_offset"].clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_brings_queues_along_with_their_settings_and_positions() {
    let stage = Stage::new("t u -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    source.ok("queue create mail --topic t --topic u --order key --attempts 8 -c lease=50s");
    source.ok("queue create other --topic u -c start=2h -c delay=1h -c renew=off");
    source.feed("produce t", "a\nb\nc\n");
    source.ok("queue work mail -n 1 -- /bin/cat");
    stage.copy("t u");

    let promoted = stage.mirror("promote t --quiet 1ms -o json");
    promoted
        .stderr
        .assert_has_all(&["also reads the mirror u", "needs topic mail.dead"]);
    let result = promoted.json_with_status(2);
    assert_eq!(result["queues"], json!(["mail"]));
    assert_eq!(result["queues_left_behind"], json!([]));
    assert_eq!(queue_starts(to, "mail"), json!([1, 0]));
    to.ok("queue work mail -n 2 -- /bin/cat");

    // A later promotion leaves the progress in the first one alone.
    stage
        .mirror("promote u --quiet 1ms")
        .exits_with(2, "mail, other");
    assert_eq!(queue_starts(to, "mail"), json!([3, 0]));
    for queue in ["mail", "other"] {
        let line = format!("queue describe {queue} -o json");
        let (original, copy) = (source.json(&line), to.json(&line));
        for field in ["kind", "topics", "settings"] {
            assert_eq!(copy[field], original[field], "{queue}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_skips_no_job_of_a_queue_that_exists_in_both_clusters() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    source.feed("produce t", "a\nb\nc\n");
    stage.copy("t");
    let queues = [
        ("declared", "earliest", 1),
        ("moved", "earliest", 2),
        ("late", "latest", 1),
    ];
    for (queue, start, _) in queues {
        source.ok(&format!("queue create {queue} --topic t"));
        source.ok(&format!("queue reset {queue} --to 1"));
        to.ok(&format!("queue create {queue} --topic t -c start={start}"));
    }
    to.ok("queue reset moved --to 2");
    let promoted = stage.mirror("promote t --quiet 1ms");
    promoted
        .stderr
        .assert_has_all(&["\"moved\" keeps a later position", "\"late\" goes back"]);
    promoted.exits_with(2, "complete and writable");
    for (queue, _, expected) in queues {
        assert_eq!(queue_starts(to, queue), json!([expected]), "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_leaves_a_queue_behind_only_at_the_users_word() {
    let stage = Stage::new("t u v -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    source.ok("queue create mail --topic t --topic u --topic v");
    stage.copy("t u v --no-groups");
    to.ok("group reset mail --topic t --to 0 -y");
    for line in ["run t --once", "promote t --quiet 1ms"] {
        let refused = stage.mirror(line);
        refused.fails_with(1, "a consumer group has this name");
    }
    to.prints("topic config t", "mirror.id");
    for (topic, options, reason) in [
        ("u", "--no-groups", "leaves it out"),
        ("v", "--groups=other", "leaves it out"),
    ] {
        let promoted = stage.mirror(&format!("promote {topic} --quiet 1ms -o json {options}"));
        let place = format!("offset 0 of {topic}/0");
        promoted.stderr.assert_has_all(&[reason, place.as_str()]);
        assert_eq!(promoted.json()["queues_left_behind"], json!(["mail"]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_from_highwater_keeps_pauses_attempts_waits_and_handled_letters() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    queues::fill(|line, input| source.feed(line, input));
    queues::discard_one_of_three(|line, input| source.feed(line, input));
    stage.copy("t u mail.dead bills.dead");
    source.ok("queue pause mail");
    source.ok("queue pause bills");
    let line = format!("promote t --quiet 1ms --from-highwater {}", to.address);
    let refused = stage.mirror(&line);
    refused.fails_with(64, "name different clusters");

    let promoted = stage.mirror("promote t u mail.dead --quiet 1ms");
    promoted.exits_with(2, "queues copied: bills, mail");
    for queue in ["mail", "bills"] {
        promoted.stderr.assert_has(&format!("{queue:?} is paused"));
        let copy = to.json(&format!("queue describe {queue} -o json"));
        assert_eq!(copy["is_paused"], true, "{queue}");
        to.ok(&format!("queue resume {queue}"));
    }
    queues::assert_continues(to);

    // A dead-letter topic that comes later brings its discarded letters, and does not pause the queue again.
    let promoted = stage.mirror("promote bills.dead --quiet 1ms");
    promoted.ok_with("queues copied: bills\n");
    queues::assert_redrives(to, "ac");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_warns_that_an_ordinary_dead_letter_topic_gets_no_letters_of_the_source() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    queues::discard_one_of_three(|line, input| source.feed(line, input));
    source.ok("queue create spotless --topic u");
    to.ok("topic create bills.dead spotless.dead -p 1");
    stage.copy("u");
    let line = format!(
        "promote u --quiet 1ms -o json --from-highwater {}",
        source.0
    );
    let result = stage.mirror(&line).json_with_status(2);
    assert_eq!(result["queues"], json!(["bills", "spotless"]));
    let warnings = result["warnings"].to_string();
    warnings.assert_has("only in the source, because topic bills.dead is not a mirror");
    assert!(!warnings.contains("spotless"), "{warnings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_existing_queue_begins_at_the_log_start_of_a_new_mirror_and_counts_later_gaps() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    queues::outlive_topic(to);
    source.feed("produce t", "a\nb\nc\n");
    source.ok("topic trim t --before 2 -y");
    stage.copy("t");
    queues::assert_next_job(to, "c", 0);

    source.feed("produce t", "d\ne\n");
    source.ok("topic trim t --before 4 -y");
    stage.copy("t --follow-deletions");
    queues::assert_next_job(to, "e", 1);
}
