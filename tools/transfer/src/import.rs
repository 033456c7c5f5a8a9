//! `highwater import`: copies a topic from a Kafka cluster, with keys, headers, timestamps and partitions.

mod landmark;
mod losses;
mod partition;
mod reader;

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{Client, OffsetSpec, PartitionId, PartitionName};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, TopicName};
use highwater_protocol::limits::TRANSACTIONAL_ID_BYTES_MAX;
use highwater_protocol::partitioner::murmur2;
use highwater_registry::Registry;
use highwater_schemas::transfer::Dump;
use serde_json::json;

use self::partition::{Copied, PartitionCopy};
use self::reader::Source;
use crate::client_failure::if_allowed;
use crate::connect::connect;
use crate::exit::{Exit, Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::options::{self, ConnectArgs, OutputArgs};
use crate::progress::Progress;
use crate::schemas::{SCHEMAS_MISSING, SchemaArgs};
use crate::source::Cluster;
use crate::source::security::SourceSecurityArgs;
use crate::{markers, output};

/// Partitions that are copied at the same time. Each needs memory for a few responses.
const AT_ONCE: usize = 16;

/// Interval at which the topic of the source is checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Arguments of `highwater import`.
#[derive(Debug, Args)]
#[command(after_help = "\
The topic must exist here, with at least as many partitions. Records keep their partition, key,
headers and timestamp; their offsets can differ. Aborted transactions are left out.
`highwater mirror` keeps the offsets, and also copies settings and groups.

A copy can be interrupted. The same command continues where it stopped: no record is missing, and none
is there twice for consumers that read committed records (isolation.level=read_committed). How far it
got is stored as the offsets of a group whose name begins with `import.TOPIC`.

Exit status 2: the source deleted records before they were copied. 3: a transaction there stayed open,
or it did not send all of its records in time.

Examples:
  highwater topic create orders -p 12
  highwater import orders --from kafka-1:9092,kafka-2:9092
  highwater import orders --from kafka-1:9092 --follow       # until Ctrl-C, also new records
  highwater import orders --from kafka-1:9092 --as orders-old
  highwater import orders --from kafka-1:9093 --from-tls \\
      --from-user ann --from-password-file ann.txt")]
pub struct ImportArgs {
    /// The topic in the Kafka cluster
    topic: String,
    /// A broker of the Kafka cluster, 2.4 or later; with several, they are tried in turn
    #[arg(long, value_name = "HOST:PORT", required = true, value_delimiter = ',')]
    from: Vec<String>,
    /// The topic to copy to. Default: the same name
    #[arg(long = "as", value_name = "NAME")]
    to: Option<TopicName>,
    /// Go on with new records until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// Time to wait for an open transaction of the source, which holds back all records after it
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = options::parse_duration)]
    transaction_wait: Duration,
    /// Import the topic even if groups or queues have positions in it, which are not copied
    #[arg(long)]
    no_groups: bool,
    #[command(flatten)]
    schemas: SchemaArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    /// The format of the results.
    #[command(flatten)]
    pub output: OutputArgs,
    #[command(flatten)]
    security: SourceSecurityArgs,
}

/// Runs the command.
pub(crate) async fn run(args: &ImportArgs) -> Outcome {
    let to = match &args.to {
        Some(to) => to.to_string(),
        None => args.topic.clone(),
    };
    let source = Source {
        cluster: Cluster::new(&args.from, args.connect.timeout, args.security.load()?)?,
        topic: args.topic.clone(),
        leaders: RefCell::default(),
    };
    let client = connect(&args.connect).await?;
    let topic = source.find().await?;
    let partitions = topic.partitions;
    let group = derived_name(&to, &format!(".{:08x}", topic.fingerprint));
    if check_target(&client, &to, partitions, &group).await? {
        losses::check_retention(&source, &client.admin(), &to).await?;
        if !args.no_groups {
            losses::check_readers(&source).await?;
        }
    }

    let (mut schemas, written) = (Dump::default(), std::slice::from_ref(&to));
    copy_schemas(args, &source, &client, &[], &mut schemas).await?;

    let target = client.admin().describe_topic(&to).await?;
    let interrupt = Interrupt::listen()?;
    let progress = Progress::bytes(None);
    let total = RefCell::new(Copied {
        behind: partitions,
        ..Copied::default()
    });
    let began = Instant::now();
    let at_once = match args.follow {
        true => partitions.unsigned_abs() as usize,
        false => AT_ONCE,
    };
    let copies = (0..partitions).map(|number| {
        let copy = PartitionCopy {
            client: &client,
            source: &source,
            to: PartitionName::new(to.as_str(), PartitionId::new(number.unsigned_abs())),
            target: &target,
            group: &group,
            follows: args.follow,
            transaction_wait: args.transaction_wait,
            progress: &progress,
            total: &total,
            interrupt: interrupt.clone(),
            landmark: Cell::default(),
        };
        copy.run()
    });
    let copies = stream::iter(copies).buffer_unordered(at_once.max(1));
    let changes = async {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(changed) = source.check(topic).await {
                return changed;
            }
            let copied = copy_schemas(args, &source, &client, written, &mut schemas).await;
            // Other failures may pass, and the last look reports them.
            if let Err(missing) = copied
                && missing.code == SCHEMAS_MISSING
            {
                return missing;
            }
        }
    };
    tokio::select! {
        copied = copies.try_collect::<()>() => copied?,
        changed = changes => return Err(changed),
    }
    if !interrupt.is_set() {
        source.check(topic).await?;
    }
    progress.finish();
    let ids = (0..partitions.unsigned_abs()).map(|number| transactional_id(&to, number));
    markers::wait_for(&client.admin(), &ids.collect::<Vec<_>>()).await;
    if !interrupt.is_set() || args.schemas.from_registry.is_some() {
        copy_schemas(args, &source, &client, written, &mut schemas).await?;
    }

    let total = *total.borrow();
    report(args, (&to, partitions), total, began, &interrupt)
}

fn report(
    args: &ImportArgs,
    (to, partitions): (&str, i32),
    total: Copied,
    began: Instant,
    interrupt: &Interrupt,
) -> Outcome {
    let Copied { records, bytes, .. } = total;
    let is_whole = total.held == 0 && total.missed == 0;
    let mut left_out = vec!["settings", "replication and tiering", "offsets", "queues"];
    left_out.extend(args.schemas.no_schemas.then_some("schemas"));
    left_out.extend(["users", "ACLs", "quotas"]);
    if args.output.json() {
        output::print_json(&json!({
            "topic": to,
            "partitions": partitions,
            "records": records,
            "bytes": bytes,
            "is_complete": is_whole && !interrupt.is_set() && !args.follow,
            "missed_offsets": total.missed,
            "left_out": left_out,
        }))?;
    } else {
        output::note(format_args!(
            "{} with {} copied to {to} in {:.3} s",
            output::count(records, "record"),
            output::bytes(bytes),
            began.elapsed().as_secs_f64()
        ));
        output::note(format_args!("left out: {}", left_out.join(", ")));
    }
    if interrupt.is_set() && (!args.follow || total.behind > 0) {
        output::note("interrupted: the same command continues from here");
        return Ok(Exit::Interrupted);
    }
    if total.held > 0 {
        let message = format!(
            "the copy is not complete: open transactions of the source hold back records in {}",
            output::count(total.held, "partition")
        );
        let hint =
            "the same command continues when they have ended; --transaction-wait waits longer";
        return Err(Failure::new(Exit::Timeout, "OpenTransaction", message).hint(hint));
    }
    Ok(Exit::ok_or_findings(is_whole))
}

/// Copies the schemas that have changed since `done`, or checks that the source and these topics need none.
async fn copy_schemas(
    args: &ImportArgs,
    source: &Source,
    client: &Client,
    topics: &[String],
    done: &mut Dump,
) -> Result<(), Failure> {
    let (admin, cluster) = (client.admin(), &source.cluster);
    let check = async || args.schemas.check(cluster, &admin, topics).await;
    cluster.with_retries(Duration::ZERO, check).await?;
    let registry = Registry::of(client);
    args.schemas.copy_all(&registry, done).await.map(drop)
}

/// The id with which a partition of the topic is written.
fn transactional_id(topic: &str, partition: u32) -> String {
    derived_name(topic, &format!("/{partition}"))
}

/// The id of a group or a producer for the copy to a topic. A hash replaces the end of a name that is too long.
fn derived_name(topic: &str, suffix: &str) -> String {
    let name = format!("import.{topic}{suffix}");
    // The ids of groups have the same limit.
    if name.len() <= TRANSACTIONAL_ID_BYTES_MAX {
        return name;
    }
    format!(
        "import.{topic:.200}~{:08x}{suffix}",
        murmur2(topic.as_bytes())
    )
}

/// Checks that the topic has enough partitions, and is empty unless a copy has begun. Returns whether the copy is new.
async fn check_target(
    client: &Client,
    topic: &str,
    partitions: i32,
    group: &str,
) -> Result<bool, Failure> {
    let admin = client.admin();
    let create = || format!("create it with `highwater topic create {topic} -p {partitions}`");
    let described = match admin.describe_topic(topic).await {
        Err(error) if error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return Err(Failure::from(error).hint(create()));
        }
        described => described?,
    };
    if described.partitions.len() < partitions.unsigned_abs() as usize {
        let message = format!(
            "topic {topic} has {}, and the one of the Kafka cluster {partitions}",
            output::count(described.partitions.len() as u64, "partition")
        );
        let hint =
            format!("`highwater topic add-partitions {topic} --to {partitions}` adds the others");
        return Err(Failure::new(Exit::Error, "TooFewPartitions", message).hint(hint));
    }
    if !admin.group_positions(group).await?.is_empty() {
        return Ok(false);
    }
    let ends = admin.list_offsets(topic, OffsetSpec::Latest).await?;
    if ends.iter().any(|end| end.offset > Some(Offset::ZERO)) {
        let message = format!("topic {topic} has records that were not copied from this source");
        return Err(Failure::new(Exit::Error, "TopicNotEmpty", message)
            .hint("--as names another topic for the copy"));
    }
    let settings = admin.describe_configs(topic, Some(&["cleanup.policy", "retention.ms"]));
    if let Some(settings) = if_allowed(settings.await)? {
        let pairs = settings.iter().map(|s| format!("{}={}", s.key, s.value));
        let settings = pairs.collect::<Vec<_>>().join(" and ");
        output::note(format_args!(
            "settings are not copied: topic {topic} has {settings}"
        ));
    }
    if described.partitions.len() > partitions.unsigned_abs() as usize {
        output::note(
            "it has more partitions than its source, so new records of a key may go to another partition",
        );
    }
    Ok(true)
}
