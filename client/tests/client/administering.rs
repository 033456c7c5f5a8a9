//! Administrative calls, whatever the age of the client, its runtime and the size of their arguments.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_client::range::Place;
use highwater_client::{
    Admin, AdminError, Backoff, Client, ClientBuilder, Election, ErrorCode, LetterSelection,
    LoadQuery, NewQueue, NewTopic, Offset, OffsetSpec, PartitionId, PartitionName, Peek,
    ProducerRecord, UserChange,
};
use highwater_protocol::api::Api;
use tokio::task::spawn_blocking;

use crate::runtimes::without_runtime;
use crate::support::{FakeBroker, QUICK_BACKOFF, fails, on_thread, quick, send, soon, succeeds};

#[derive(Debug, Clone, Copy)]
enum Call {
    DescribeTopic,
    ValidatePartitions,
    ListOffsets,
    OffsetsOf(&'static [u32]),
    GroupOffsets,
    GroupPositions,
    GroupLag,
    StableGroupOffset,
    SetGroupOffsets,
    OpenTransactions,
    DescribeQueue,
    PlanQueueReset,
    PeekQueue,
    DeadLetters,
    DeleteRecords,
}

/// Repeating one of them changes nothing.
const CALLS: [Call; 18] = [
    Call::DescribeTopic,
    Call::ValidatePartitions,
    Call::ListOffsets,
    Call::OffsetsOf(&[]),
    Call::OffsetsOf(&[0]),
    Call::OffsetsOf(&[0, 1]),
    Call::OffsetsOf(&[0, 2]),
    Call::GroupOffsets,
    Call::GroupPositions,
    Call::GroupLag,
    Call::StableGroupOffset,
    Call::SetGroupOffsets,
    Call::OpenTransactions,
    Call::DescribeQueue,
    Call::PlanQueueReset,
    Call::PeekQueue,
    Call::DeadLetters,
    Call::DeleteRecords,
];

#[derive(Debug, Clone, Copy)]
enum Change {
    Grown,
    Deleted,
    CreatedAgain(u32),
    LeaderMoved,
}

fn shown<T: std::fmt::Debug>(items: impl IntoIterator<Item = T>) -> String {
    format!("{:?}", Vec::from_iter(items))
}

fn first_of(topic: &str) -> PartitionName {
    PartitionName::new(topic, PartitionId::ZERO)
}

impl Call {
    /// The part of the result that does not depend on the time.
    async fn make(self, admin: &Admin, topic: &str) -> Result<String, AdminError> {
        let (group, queue) = (format!("{topic}-group"), format!("{topic}-reading"));
        Ok(match self {
            Self::DescribeTopic => {
                let found = admin.describe_topic(topic).await?;
                shown([(found.topic_id, found.partitions.len())])
            }
            Self::ValidatePartitions => {
                admin.validate_partitions(topic, 2).await?;
                String::new()
            }
            Self::ListOffsets => {
                let found = admin.list_offsets(topic, OffsetSpec::Latest).await?;
                shown(found.iter().map(|one| one.offset))
            }
            Self::OffsetsOf(partitions) => {
                let wanted = partitions.iter().copied().map(PartitionId::new);
                let wanted: Vec<_> = wanted.map(|one| (one, OffsetSpec::Latest)).collect();
                let found = admin.list_partition_offsets(topic, &wanted).await?;
                shown(found.iter().map(|one| one.offset))
            }
            Self::GroupOffsets => shown(admin.group_offsets(&group).await?.keys()),
            Self::GroupPositions => {
                let found = admin.group_positions(&group).await?;
                shown(found.iter().map(|one| (one.committed, one.end)))
            }
            Self::GroupLag => {
                let found = admin.group_lag(&group).await?;
                shown(found.iter().map(|one| (one.committed, one.end)))
            }
            Self::StableGroupOffset => {
                shown(admin.stable_group_offset(&group, &first_of(topic)).await?)
            }
            Self::SetGroupOffsets => {
                let other = format!("{topic}-other");
                let offsets = BTreeMap::from([(first_of(topic), Offset::new(1))]);
                admin.set_group_offsets(&other, &offsets).await?;
                shown(admin.group_offsets(&other).await?.keys())
            }
            Self::OpenTransactions => {
                shown(admin.open_transactions(Some(topic)).await?.transactions)
            }
            Self::DescribeQueue => {
                let found = admin.describe_queue(&queue).await?;
                shown(found.partitions.iter().map(|one| one.end_offset))
            }
            Self::PlanQueueReset => {
                let plan = admin.plan_queue_reset(&queue, &[], Place::End).await?;
                shown(plan.iter().map(|one| one.to))
            }
            Self::PeekQueue => {
                let found = admin.peek_queue(&queue, Peek::default()).await?;
                shown(found.jobs.iter().map(|job| (job.partition, job.offset)))
            }
            Self::DeadLetters => {
                let (queue, all) = (format!("{topic}-burying"), LetterSelection::default());
                shown([admin.dead_letters(&queue, all, 0).await?.total])
            }
            Self::DeleteRecords => {
                let before = [(PartitionId::ZERO, None)];
                shown(admin.delete_records(topic, &before).await?)
            }
        })
    }
}

async fn connect(builder: &ClientBuilder) -> Client {
    succeeds(builder.clone().connect()).await
}

/// Creates a topic with records that also pass for dead letters.
async fn create(builder: &ClientBuilder, topic: &str, partitions: u32, records: u32) {
    let client = connect(builder).await;
    let brokers = succeeds(client.admin().active_brokers()).await.len();
    let new = NewTopic::new(topic).partitions(partitions);
    let new = new.replicas(u16::try_from(brokers).unwrap());
    succeeds(client.admin().create_topic(new)).await;
    let producer = client.producer().build();
    for number in 0..partitions * records {
        let record = ProducerRecord::new(topic, "a");
        let record = record.header("__dlq.errors.group", format!("{topic}-burying"));
        let partition = PartitionId::new(number % partitions);
        send(&producer, record.partition(partition)).await;
    }
}

async fn move_leader(admin: &Admin, topic: &str) {
    let before = succeeds(admin.describe_topic(topic)).await;
    let first = &before.partitions[0];
    let mut replicas = first.replicas.iter().copied();
    let other = replicas.find(|node| Some(*node) != first.leader).unwrap();
    let partitions = [first_of(topic)];
    while succeeds(admin.describe_topic(topic)).await.partitions[0].leader != Some(other) {
        succeeds(admin.elect_leaders(Election::Node(other), Some(&partitions))).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Each call is made by a client that has last seen the topic before the change, and by a new one.
async fn compare_calls(builder: &ClientBuilder, topic: &str, change: Change) {
    create(builder, topic, 2, 3).await;
    let admin = connect(builder).await.admin();
    let offsets = BTreeMap::from([(first_of(topic), Offset::new(1))]);
    succeeds(admin.set_group_offsets(&format!("{topic}-group"), &offsets)).await;
    let source = NewTopic::new("source").partitions(1).if_not_exists();
    succeeds(admin.create_topic(source)).await;
    let reading = NewQueue::new(format!("{topic}-reading")).topic(topic);
    succeeds(admin.create_queue(reading.config("dead.letters", "none"))).await;
    let burying = NewQueue::new(format!("{topic}-burying")).topic("source");
    succeeds(admin.create_queue(burying.config("dead.letters", topic))).await;
    let mut old = Vec::new();
    for call in CALLS {
        let admin = connect(builder).await.admin();
        succeeds(admin.describe_topic(topic)).await;
        old.push((call, admin));
    }
    match change {
        Change::Grown => succeeds(admin.add_partitions(topic, 3)).await,
        Change::Deleted => succeeds(admin.delete_topic(topic)).await,
        Change::CreatedAgain(partitions) => {
            succeeds(admin.delete_topic(topic)).await;
            create(builder, topic, partitions, 1).await;
        }
        Change::LeaderMoved => soon(move_leader(&admin, topic)).await,
    }
    for (call, old) in old {
        let seen = soon(call.make(&old, topic)).await;
        let new = connect(builder).await.admin();
        let expected = soon(call.make(&new, topic)).await;
        assert_eq!(
            seen.as_ref().map_err(AdminError::code),
            expected.as_ref().map_err(AdminError::code),
            "{call:?} after {change:?}: {seen:?}"
        );
    }
}

async fn start() -> (EmbeddedBroker, ClientBuilder) {
    let broker = EmbeddedBroker::builder().set("groups.partitions", "1");
    let broker = succeeds(broker.start()).await;
    let builder = Client::builder().seed(broker.address().to_string());
    (broker, builder.backoff(QUICK_BACKOFF))
}

#[tokio::test]
async fn an_old_client_sees_a_changed_topic_as_a_new_client_does() {
    let (_broker, builder) = start().await;
    for (topic, change) in [
        ("grown", Change::Grown),
        ("deleted", Change::Deleted),
        ("larger", Change::CreatedAgain(4)),
        ("smaller", Change::CreatedAgain(1)),
    ] {
        compare_calls(&builder, topic, change).await;
    }
}

#[tokio::test]
async fn an_old_client_sees_a_topic_whose_leader_has_moved_as_a_new_client_does() {
    let cluster = EmbeddedCluster::start_with(2, |_, config| {
        config.coordinators.group_partitions = 1;
        config.healing.disk_percent_max = 100;
    });
    let cluster = succeeds(cluster).await;
    let builder = Client::builder().seeds(cluster.addresses());
    let builder = builder.backoff(QUICK_BACKOFF);
    compare_calls(&builder, "moved", Change::LeaderMoved).await;
}

#[tokio::test]
async fn a_call_with_the_description_of_a_replaced_topic_fails_without_waiting_for_its_timeout() {
    let (_broker, builder) = start().await;
    create(&builder, "t", 1, 1).await;
    let patient = builder.clone().request_timeout(Duration::MAX);
    let admin = connect(&patient).await.admin();
    let before = succeeds(admin.describe_topic("t")).await;
    succeeds(admin.delete_topic("t")).await;
    create(&builder, "t", 1, 1).await;
    let error = fails(admin.read_batches(&before, PartitionId::ZERO, Offset::ZERO)).await;
    assert_eq!(error.broker_code(), Some(ErrorCode::UnknownTopicId));
    assert!(error.to_string().contains("created again"), "{error}");
}

#[tokio::test]
async fn the_longest_backoff_neither_panics_nor_leaves_a_call_with_old_metadata() {
    let (_broker, builder) = start().await;
    create(&builder, "t", 1, 1).await;
    let other = connect(&builder).await.admin();
    succeeds(other.create_queue(NewQueue::new("q").topic("t"))).await;
    let backoff = Backoff {
        first: Duration::MAX,
        max: Duration::MAX,
    };
    let admin = connect(&builder.clone().backoff(backoff)).await.admin();
    let error = fails(admin.delete_queue("missing")).await;
    assert_eq!(error.broker_code(), Some(ErrorCode::GroupNotFound));

    succeeds(admin.describe_topic("t")).await;
    succeeds(other.add_partitions("t", 2)).await;
    let added = [(PartitionId::new(1), OffsetSpec::Latest)];
    succeeds(other.list_partition_offsets("t", &added)).await;
    succeeds(admin.list_partition_offsets("t", &added)).await;
}

#[tokio::test]
async fn a_client_that_knows_no_broker_yet_takes_the_smallest_and_the_largest_arguments() {
    let (_broker, builder) = start().await;
    create(&builder, "t", 1, 2).await;
    let lazy = || builder.clone().connect_lazily().unwrap().admin();
    succeeds(lazy().create_queue(NewQueue::new("q").topic("t"))).await;
    succeeds(lazy().list_groups(&[])).await;
    let cluster = succeeds(lazy().describe_cluster()).await;
    let node = cluster.brokers[0].node_id;
    let times = [Duration::ZERO, Duration::from_nanos(1), Duration::MAX];
    for (number, time) in [0, 1, usize::MAX].into_iter().zip(times) {
        let peeked = succeeds(lazy().peek_queue("q", Peek::default().limit(number))).await;
        assert_eq!(peeked.jobs.len(), number.min(2));
        succeeds(lazy().dead_letters("q", LetterSelection::default(), number)).await;
        succeeds(lazy().list_transactions(Some(time))).await;
        let query = LoadQuery::new().history(time).recent(time);
        succeeds(lazy().describe_load(node, &query)).await;
        let loads = soon(lazy().describe_loads(&cluster, &query, time)).await;
        assert!(loads[0].1.is_ok() || time < Duration::MAX);
        soon(lazy().cluster_settings(&cluster, time)).await;
        soon(lazy().log_level(&cluster, None, time)).await;
        fails(lazy().flush_tier(&["t"], time)).await;
    }
}

#[tokio::test]
async fn a_kept_admin_works_while_the_runtime_of_its_client_is_not_driven() {
    let (_broker, builder) = start().await;
    let connecting = spawn_blocking(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        let admin = runtime.block_on(async { connect(&builder).await.admin() });
        (runtime, admin)
    });
    let (idle, admin) = succeeds(connecting).await;
    let listed = soon(admin.list_topics()).await;
    idle.shutdown_background();
    assert!(listed.unwrap().is_empty());
}

#[tokio::test]
async fn asking_each_broker_and_setting_a_password_outside_of_a_runtime_fail_with_that_cause() {
    let (_broker, builder) = start().await;
    let admin = succeeds(builder.connect()).await.admin();
    let cluster = succeeds(admin.describe_cluster()).await;
    let calls = async move {
        let (query, time) = (LoadQuery::new(), Duration::from_secs(60));
        let loads = admin.describe_loads(&cluster, &query, time).await;
        let user = || UserChange::new("ann").password("a long password");
        [
            loads[0].1.as_ref().unwrap_err().code(),
            admin.create_user(user()).await.unwrap_err().code(),
            admin.alter_user(user()).await.unwrap_err().code(),
        ]
    };
    assert_eq!(on_thread(|| without_runtime(calls)).await, ["NoRuntime"; 3]);
}

#[tokio::test]
async fn the_lag_of_a_group_in_many_topics_takes_no_look_up_for_each_topic() {
    let broker = FakeBroker::start().await;
    let topics: Vec<_> = (0..70).map(|number| format!("t{number}")).collect();
    for topic in &topics {
        broker.topic(topic, 2);
    }
    let admin = connect(&quick(&broker)).await.admin();
    let offsets = topics.iter().map(|topic| (first_of(topic), Offset::ZERO));
    let offsets: BTreeMap<_, _> = offsets.collect();
    succeeds(admin.set_group_offsets("g", &offsets)).await;
    broker.add_partition("t0");

    let before = broker.requests(Api::Metadata);
    let positions = succeeds(admin.group_lag("g")).await;
    assert_eq!(positions.len(), 2 * topics.len() + 1);
    assert!(positions.iter().all(|one| one.end == Some(Offset::ZERO)));
    assert!(broker.requests(Api::Metadata) - before < 5);
}

#[tokio::test]
async fn a_queue_of_several_topics_is_described_with_the_ends_of_those_that_exist() {
    let (_broker, builder) = start().await;
    for (topic, partitions, records) in [("a", 2, 1), ("b", 1, 2), ("c", 1, 3)] {
        create(&builder, topic, partitions, records).await;
    }
    let admin = connect(&builder).await.admin();
    succeeds(admin.create_queue(NewQueue::new("q").topics(["a", "b", "c"]))).await;
    succeeds(admin.delete_topic("b")).await;
    let queue = succeeds(admin.describe_queue("q")).await;
    let ends: Vec<_> = queue.partitions.iter().map(|one| one.end_offset).collect();
    assert_eq!(ends, [1, 1, 3].map(|end| Some(Offset::new(end))));
}
