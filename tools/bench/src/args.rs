//! The command line of `highwater bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use highwater_client::Acks;
use highwater_config::units::parse_size;
use highwater_protocol::compression::Compression;
use highwater_terminal::options::OutputArgs;

use crate::beside::BesideArgs;
use crate::catch_up::CatchUpArgs;
use crate::compaction::CompactionArgs;
use crate::compare::CompareArgs;
use crate::failover::FailoverArgs;
use crate::groups::GroupsArgs;
use crate::kafka::KafkaArgs;
use crate::kafka::http::HttpArgs;
use crate::kafka::mirror::MirrorArgs;
use crate::partitions::PartitionsArgs;
use crate::peer::PeerArgs;
use crate::queue::QueueArgs;
use crate::racks::RacksArgs;
use crate::scale::ScaleArgs;
use crate::schema::SchemaArgs;
use crate::suite::SuiteArgs;
use crate::target::TOPIC_PREFIX;
use crate::tier::TierArgs;
use crate::transactions::TransactionsArgs;

/// Measure throughput and latency, and compare them with the limits of this machine
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater bench produce --records 1000000
  highwater bench produce --records 300000 --replicas 3 --acks all
  highwater bench consume --records 1000000
  highwater bench e2e --rate 10000 --duration 30s
  highwater bench limits
  highwater bench failover --repeat 3
  highwater bench catch-up --size 500MB
  highwater bench beside history catch-up
  highwater bench partitions --partitions 1000
  highwater bench scale topics members --fraction 0.1
  highwater bench compaction --size 256MiB
  highwater bench groups --consumers 16
  highwater bench transactions --producers 16
  highwater bench queue leases order
  highwater bench racks
  highwater bench schema
  highwater bench kafka --size 256MiB
  highwater bench http --size 256MiB
  highwater bench mirror --size 500MB
  highwater bench tier --size 256MiB
  highwater bench compare ./highwater-0.1 ./highwater -- produce --records 1000000")]
pub struct BenchArgs {
    #[command(subcommand)]
    pub(crate) command: BenchCommand,
    /// The format of the results.
    #[command(flatten)]
    pub output: OutputArgs,
}

/// The benchmark to run.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Run a fixed set of workloads like those of Kafka's usual clients, with default settings;
    /// against any broker with Kafka's protocol, or against brokers that it starts
    Suite(SuiteArgs),
    /// Write records; compared with `sink`, a bare loopback stream that is received into a file,
    /// or, with several --replicas, with a single broker
    Produce(WorkloadArgs),
    /// Fill a topic, then read it and decode every record; compared with `source`, a cached file
    /// that is sent over a bare loopback stream
    Consume(WorkloadArgs),
    /// Write at a fixed rate and read in the same process: latency from the intended send time to
    /// the receipt; compared with a bare TCP echo
    E2e(WorkloadArgs),
    /// Measure this machine without a broker: loopback, memory, disk, echo, sink and source
    Limits(WorkloadArgs),
    /// Kill, stop, suspend and deafen leaders, hang their disks and lose their zones: the time for
    /// which a producer (idempotent, acks=all) gets no acknowledgement
    Failover(FailoverArgs),
    /// Measure how fast a restarted broker catches up; compared with `sink`
    #[command(name = "catch-up")]
    CatchUp(CatchUpArgs),
    /// Produce at a fixed rate beside a reader of history, catching up, a move, compaction,
    /// retention, scrubbing, uploads or a backup; compared with the same producer alone
    Beside(BesideArgs),
    /// Three brokers with very many partitions: the time until all are in sync, the cost of the
    /// idle cluster, and the time until other brokers lead after a kill
    Partitions(PartitionsArgs),
    /// Reach each limit of topics, groups, transactions and more, and use, restart and grow the
    /// cluster there; compared with a tenth of the limit
    Scale(ScaleArgs),
    /// Compact a log with two records for each key, without a broker; compared with copying and
    /// syncing the same bytes
    Compaction(CompactionArgs),
    /// Commit offsets with the consumers of one group; compared with as many producers of a synced
    /// topic
    Groups(GroupsArgs),
    /// Commit transactions of one record; compared with producers without transactions
    Transactions(TransactionsArgs),
    /// Lease and accept the records of a queue, also with order by key, failures and many workers;
    /// compared with a consumer that commits
    Queue(QueueArgs),
    /// Read in three racks: the share of bytes from a reader's own rack, and the time of a lone
    /// record to a follower's reader; compared with a leader's reader
    Racks(RacksArgs),
    /// Look up, register and store schemas, and decode, encode and validate records; compared with
    /// /readyz, offset commits, their text, and records without these steps
    Schema(SchemaArgs),
    /// Write and read with Kafka's protocol; compared with Highwater's own
    Kafka(KafkaArgs),
    /// Write JSON and binary records over HTTP; compared with the same batches in Kafka's protocol
    Http(HttpArgs),
    /// Copy a topic with `highwater mirror`; compared with a reader of the source and a producer of
    /// the target
    Mirror(MirrorArgs),
    /// Produce to a tiered topic, upload it, read it from the store, and add a replica; compared with
    /// a topic that is not tiered, and with bare streams to the store
    Tier(TierArgs),
    /// Run a workload with two programs or two sets of options in turn, and print the ratios
    Compare(CompareArgs),
    /// The second process of a limit
    #[command(hide = true)]
    Peer(PeerArgs),
}

/// Options that all workloads share, so that a script can vary the workload alone.
#[derive(Debug, Clone, Args)]
pub(crate) struct WorkloadArgs {
    /// Measure this cluster instead of starting brokers
    #[arg(
        short = 'b',
        long = "bootstrap",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    pub(crate) bootstrap: Vec<String>,
    /// Topic to write to, which is created and deleted again. One that exists is used only if its
    /// name begins with highwater-bench
    #[arg(long, default_value = TOPIC_PREFIX)]
    pub(crate) topic: String,
    /// Bytes of the value of each record
    #[arg(long, default_value = "1KiB", value_name = "BYTES", value_parser = parse_bytes)]
    pub(crate) size: u64,
    /// Stop a run after this many records
    #[arg(long, value_name = "N")]
    pub(crate) records: Option<u64>,
    /// Stop a run after this time [default: 10s or 2 GiB, whichever comes first; limits: 1s each]
    #[arg(long, value_name = "TIME", value_parser = highwater_config::units::parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Producers (consume: producers that fill the topic)
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) producers: u32,
    /// Partitions of the topic
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) partitions: u32,
    /// Replicas of each partition; the benchmark starts as many brokers, as one cluster, and
    /// compares the throughput with that of a single broker with acks=1
    #[arg(short = 'r', long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) replicas: u16,
    /// Replicas that must have a record before it is acknowledged
    #[arg(long, default_value = "1", value_parser = highwater_terminal::acks::parser())]
    pub(crate) acks: Acks,
    /// Largest batch that a producer sends
    #[arg(long, default_value = "1MiB", value_name = "BYTES", value_parser = parse_bytes)]
    pub(crate) batch: u64,
    /// Time for which a producer waits for a batch to fill
    #[arg(long, default_value = "0ms", value_name = "TIME", value_parser = highwater_config::units::parse_duration)]
    pub(crate) linger: Duration,
    /// Records per second of all producers; latency is then measured from the time at which a
    /// record was due, so that stalls are not hidden [default: as fast as possible; e2e: 1000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) rate: Option<u64>,
    /// Maximum number of unacknowledged records per producer; 1 is one record per request, one
    /// request at a time [default: as many as fit into the producer's buffer]
    #[arg(long, value_name = "N", conflicts_with = "rate",
          value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) in_flight: Option<u32>,
    /// Compression of the batches
    #[arg(
        short = 'z',
        long = "compression",
        default_value = "none",
        value_name = "CODEC"
    )]
    pub(crate) compression: Compression,
    /// Durability of the topic that is created
    #[arg(long, default_value = "replicated")]
    pub(crate) durability: DurabilityArg,
    /// Use TLS: the brokers run with security.mode = on, and the limits are those of bare TLS streams
    #[arg(long, conflicts_with = "bootstrap")]
    pub(crate) tls: bool,
    /// With --tls: be an ordinary user instead of the administrator, with this many ACLs and with
    /// quotas that are never reached
    #[arg(long, requires = "tls", value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=5000))]
    pub(crate) acls: Option<u32>,
    /// Hold a few GiB of free memory warm, so that the cost of fresh memory in a virtual machine
    /// is not measured; `--warm=false` turns this off
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1,
          default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub(crate) warm: bool,
    /// Number of measurements; limit and workload alternate, and the medians are reported
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) repeat: u32,
    /// Directory for the files of the benchmark and its brokers (a new directory inside it is used
    /// and removed) [default: the current directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Setting for the benchmark's brokers, as in `highwater broker --set`
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
    /// Threads for the producers [default: one per producer, at most one per core; 1 with
    /// --rate or --in-flight]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(crate) threads: Option<u32>,
}

/// Parses a size, which must not be 0.
pub(crate) fn parse_bytes(text: &str) -> Result<u64, String> {
    match parse_size(text) {
        Ok(0) => Err("must be at least 1 byte".to_owned()),
        Ok(bytes) => Ok(bytes),
        Err(error) => Err(error.to_string()),
    }
}

/// Durability of the topic under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DurabilityArg {
    /// A record counts when it is in the page cache of the replica
    Replicated,
    /// A record counts when fdatasync has covered it
    Synced,
}

impl DurabilityArg {
    /// The value of the topic's `durability` setting.
    pub(crate) fn name(self) -> &'static str {
        match self {
            DurabilityArg::Replicated => "replicated",
            DurabilityArg::Synced => "synced",
        }
    }
}
