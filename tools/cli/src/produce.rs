//! `highwater produce`: sends records from files or stdin.

mod acknowledgements;
mod blocks;
mod due;
mod envelope;
mod feed;
mod in_transaction;
mod input;
mod line;
mod pace;
mod run;
mod text;
mod topic_rules;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use highwater_client::Acks;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{PartitionId, TopicName};

use crate::moment::Moment;
use crate::options::{ConnectArgs, OutputArgs};

use line::{HeaderArg, parse_separator};
use pace::Rate;
pub(crate) use run::run;

/// A separator as its bytes. (A plain `Vec` would make the parser expect several values.)
type Separator = Box<[u8]>;

/// Arguments of `highwater produce`.
#[derive(Debug, Args)]
#[command(after_help = "\
One record a line. Without FILE, or for the FILE -, records come from stdin. How many were
acknowledged is reported on stderr; the exit status is 0 only if all were.

Input is text: lines end with LF or CRLF, a byte order mark is skipped, and marked UTF-16 is decoded.
With -D, also with -D '\\n', every byte between two delimiters is kept.

Records with a key go to the partition of the key's hash (Kafka's murmur2), records without one to
any partition in turn, batch by batch. Records of one partition keep their order.

Examples:
  echo hello | highwater produce orders
  highwater produce logs app.log app.log.1 -z zstd
  highwater produce orders -K : <<< 'k1:first'
  highwater produce users -K '\\t' --null NULL users.tsv     # a value NULL deletes the key
  highwater produce orders -H source=cli -p 0 --acks 1 --rate 100/s orders.txt
  highwater produce prices prices.txt --transaction import  # all lines, or none
  highwater produce reminders --delay 2h jobs.txt           # queues deliver them in two hours
  highwater consume a -e | highwater produce b -D '\\n'      # values, byte for byte
  highwater consume a --output json -e | highwater produce b --from-json")]
#[command(group = clap::ArgGroup::new("encoding").args(["schema", "schema_file"]))]
#[command(mut_group("SchemaSource", |group| group.requires("encoding")))]
pub(crate) struct ProduceArgs {
    /// The topic
    topic: TopicName,
    /// Files to read, in this order
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Separator of key and value in a line, for example : or \t; every line must have it
    #[arg(short = 'K', long = "key-sep", value_name = "KEYSEP", value_parser = separator, conflicts_with = "key")]
    key_separator: Option<Separator>,
    /// The key of every record
    #[arg(short = 'k', long, value_name = "KEY")]
    key: Option<String>,
    /// A header of every record; can be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    headers: Vec<HeaderArg>,
    /// Queues deliver each record this long after it is sent: 90s, 2h
    #[arg(long, value_name = "DURATION", value_parser = due::parse_delay)]
    delay: Option<Moment>,
    /// Queues deliver the records from this time on: 2026-01-31T12:00:00+01:00 (UTC without a zone), or
    /// seconds or milliseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = due::parse_time, conflicts_with = "delay")]
    not_before: Option<Moment>,
    /// The partition of every record
    #[arg(short = 'p', long, value_name = "PARTITION")]
    partition: Option<PartitionId>,
    /// Separator of records in binary input, which is kept byte for byte [default: lines of text]
    #[arg(short = 'D', long = "delim", value_name = "DELIM", value_parser = separator)]
    delimiter: Option<Separator>,
    /// Text that stands for a missing key or value
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Read objects in the format of `consume --output json` or `kcat -J`; topic, partition and offset are
    /// ignored. A tombstone needs "value": null
    #[arg(long, conflicts_with_all = ["key_separator", "key", "null", "delimiter"])]
    from_json: bool,
    /// Condition for an acknowledgement: none, the leader has the record, all in-sync replicas have
    /// it
    #[arg(long, value_name = "ACKS", default_value = "all", value_parser = crate::acks::parser())]
    acks: Acks,
    /// Send everything in one transaction with this transactional id: readers see all records, or none. Another command
    /// with the same id ends the transaction of this one
    #[arg(long, value_name = "ID", conflicts_with = "acks")]
    transaction: Option<String>,
    /// Compression of batches: none, lz4, zstd, snappy, gzip
    #[arg(
        short = 'z',
        long = "compression",
        value_name = "CODEC",
        default_value = "none"
    )]
    compression: Compression,
    /// Maximum number of records per second: 100, 10k/s, 600/m
    #[arg(long, value_name = "RATE")]
    rate: Option<Rate>,
    /// Stop after this many records
    #[arg(short = 'n', long = "number", value_name = "COUNT")]
    limit: Option<u64>,
    /// Time for which a batch waits for more records
    #[arg(long, value_name = "DURATION", default_value = "5ms", value_parser = linger)]
    linger: Duration,
    /// Maximum size of a batch, limited by the topic's max.message.bytes
    #[arg(long, value_name = "BYTES", default_value = "1MiB", value_parser = batch_bytes)]
    batch: usize,
    /// Encode JSON values with this version of the subject: latest, or a number. With --schema-file instead, records get no id
    #[arg(long, value_name = "VERSION")]
    schema: Option<String>,
    /// The subject [default: TOPIC-value]
    #[arg(long, value_name = "NAME", requires = "schema")]
    subject: Option<String>,
    #[command(flatten)]
    source: crate::schema::SchemaSource,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

fn separator(text: &str) -> Result<Separator, String> {
    parse_separator(text)
        .map(Vec::into_boxed_slice)
        .map_err(|error| error.to_string())
}

fn linger(text: &str) -> Result<Duration, String> {
    highwater_config::units::parse_duration(text)
        .map_err(|_| "write a number and a unit, as in 0ms, 5ms or 1s".to_owned())
}

fn batch_bytes(text: &str) -> Result<usize, String> {
    let bytes = highwater_config::units::parse_size(text).map_err(|error| error.to_string())?;
    usize::try_from(bytes)
        .ok()
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| "must be at least one byte".to_owned())
}
