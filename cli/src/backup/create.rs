//! `highwater backup create`

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{
    Admin, ConfigSource, ErrorCode, OffsetSpec, PartitionId, Timestamp, TopicDescription, TopicName,
};
use highwater_config::RESTORE_ID;
use highwater_config::units::parse_duration;
use highwater_protocol::internal_topics::is_internal;

use super::capture::{Capture, Next};
use super::manifest::{self, FORMAT, Manifest, Place, file_name, sha256};
use super::sink::Sink;
use super::{AT_ONCE, groups, point_in_time, show};
use crate::args::{self, ConnectArgs};
use crate::connect::connect;
use crate::exit::{Exit, Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::moment::{self, Moment};
use crate::output;
use crate::progress::Progress;
use crate::replicas::replication_factor;

/// How often a partition begins again because retention has overtaken its reader.
const RESTARTS_MAX: u32 = 10;

#[derive(Debug, Args)]
#[command(after_help = "\
Exit status 2: the backup is usable, but has warnings, for example because a transaction did not end in time.")]
pub(super) struct CreateArgs {
    /// A new or empty directory, a new file whose name ends with .tar, or - for a tar on stdout
    backup: PathBuf,
    /// Only these topics, with commas or repeated [default: all]
    #[arg(long = "topic", value_name = "NAME", value_delimiter = ',')]
    topics: Vec<TopicName>,
    /// End each partition before its first record after this time, such as 2026-01-31T12:00Z or -1h
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = Moment::parse)]
    until: Option<Moment>,
    /// Leave out the offsets of consumer groups
    #[arg(long)]
    no_groups: bool,
    /// Time to wait for open transactions; then the partition ends before them, with a warning
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = args::parse_duration)]
    transaction_wait: Duration,
}

/// A topic that is backed up.
struct Source {
    description: TopicDescription,
    entry: manifest::Topic,
    /// `delete.retention.ms`
    tombstone_retention: Duration,
}

/// The state that the readers of all partitions share.
struct Readers<'a> {
    admin: &'a Admin,
    sink: RefCell<Sink>,
    until: Option<Timestamp>,
    began: Instant,
    transaction_wait: Duration,
    progress: Progress,
    records: Cell<u64>,
    warnings: RefCell<Vec<String>>,
}

pub(super) async fn run(args: &CreateArgs, connect_args: &ConnectArgs, json: bool) -> Outcome {
    let until = point_in_time(args.until)?;
    let client = connect(connect_args).await?;
    let mut interrupt = Interrupt::listen()?;
    let admin = client.admin();
    let readers = Readers {
        admin: &admin,
        sink: RefCell::new(Sink::create(&args.backup)?),
        until,
        began: Instant::now(),
        transaction_wait: args.transaction_wait,
        progress: Progress::bytes(None),
        records: Cell::new(0),
        warnings: RefCell::default(),
    };
    let created_at_ms = moment::now().millis();
    let topics = tokio::select! {
        topics = readers.read_all(args, connect_args.timeout) => topics?,
        () = interrupt.wait() => {
            return Err(Failure::new(Exit::Interrupted, "interrupted", "interrupted; no backup was made"));
        }
    };
    readers.progress.finish();
    let manifest = Manifest {
        format: FORMAT,
        cluster_id: client.cluster_id().to_string(),
        created_at_ms,
        until_ms: until.map(Timestamp::millis),
        warnings: readers.warnings.into_inner(),
        topics,
    };
    let sink = readers.sink.into_inner();
    let is_stdout = sink.is_stdout();
    let checksum = sink.finish(&manifest)?;
    match is_stdout {
        true => show::note(&manifest, &checksum, json),
        false => show::print(&manifest, &checksum, json)?,
    }
    match manifest.warnings.is_empty() {
        true => Ok(Exit::Ok),
        false => Ok(Exit::Findings),
    }
}

impl Readers<'_> {
    async fn read_all(
        &self,
        args: &CreateArgs,
        patience: Duration,
    ) -> Result<Vec<manifest::Topic>, Failure> {
        let mut sources = self.sources(&args.topics).await?;
        // The offsets of groups are read before the ends, so that no group is ahead of the records in the backup.
        if !args.no_groups {
            let entries = sources.iter_mut().map(|source| &mut source.entry);
            groups::back_up(self.admin, entries, patience).await?;
        }
        // All ends are looked up before the first record is read, so that they are close in time.
        let ranges = stream::iter(&sources).map(|source| {
            let partitions = source.description.partitions.iter();
            self.ranges(source, partitions.map(|one| one.partition).collect())
        });
        let ranges: Vec<_> = ranges.buffered(AT_ONCE).try_collect().await?;
        let places = ranges.iter().enumerate().flat_map(|(topic, ranges)| {
            let ranges = ranges.iter().enumerate();
            ranges.map(move |(partition, range)| ((topic, partition), *range))
        });
        let read = async |(place, range): (Place, _)| {
            let partition = self.read(&sources[place.0], place, range).await?;
            Ok::<_, Failure>((place, partition))
        };
        let reads = stream::iter(places).map(read).buffer_unordered(AT_ONCE);
        let partitions: BTreeMap<_, _> = reads.try_collect().await?;
        for ((topic, _), partition) in partitions {
            sources[topic].entry.partitions.push(partition);
        }
        let mut topics: Vec<_> = sources.into_iter().map(|source| source.entry).collect();
        for topic in &mut topics {
            // Partitions that were added during the backup are not in it.
            let count = topic.partitions.len();
            for positions in topic.groups.values_mut() {
                positions.retain(|one| (one.partition as usize) < count);
            }
        }
        Ok(topics)
    }

    async fn sources(&self, names: &[TopicName]) -> Result<Vec<Source>, Failure> {
        let mut topics = BTreeMap::new();
        for name in names {
            if is_internal(name.as_str()) {
                return Err(Failure::usage(format!("{name} is an internal topic"))
                    .hint("the offsets of groups are backed up with the topics that they read"));
            }
            topics.insert(
                name.to_string(),
                self.admin.describe_topic(name.as_str()).await?,
            );
        }
        if names.is_empty() {
            let all = self.admin.list_topics().await?.into_iter();
            topics.extend(all.map(|topic| (topic.name.clone(), topic)));
        }
        if topics.is_empty() {
            let message = "the cluster has no topics that you may describe";
            return Err(Failure::new(Exit::NotFound, "NoTopics", message));
        }
        let sources = stream::iter(topics.into_values()).map(|topic| self.source(topic));
        let sources: Vec<_> = sources.buffered(AT_ONCE).try_collect().await?;
        Ok(sources.into_iter().flatten().collect())
    }

    /// `None` for a topic that is being restored.
    async fn source(&self, description: TopicDescription) -> Result<Option<Source>, Failure> {
        let name = description.name.clone();
        let settings = self.admin.describe_configs(&name, None).await?;
        let value = |key| {
            settings
                .iter()
                .find(|one| one.key == key)
                .map(|one| &one.value)
        };
        if value(RESTORE_ID).is_some() {
            self.warn(format!("topic {name} is left out: it is being restored"));
            return Ok(None);
        }
        let tombstone_retention =
            value("delete.retention.ms").and_then(|text| parse_duration(text).ok());
        let settings = settings
            .iter()
            .filter(|one| one.source != ConfigSource::Default);
        let entry = manifest::Topic {
            name,
            replicas: replication_factor(&description),
            settings: settings
                .map(|one| (one.key.clone(), one.value.clone()))
                .collect(),
            groups: BTreeMap::new(),
            partitions: Vec::new(),
        };
        Ok(Some(Source {
            description,
            entry,
            tombstone_retention: tombstone_retention.unwrap_or_default(),
        }))
    }

    /// The log start and the high watermark of partitions. A fetch cannot tell the latter: a new leader reports it too low.
    async fn ranges(
        &self,
        source: &Source,
        partitions: Vec<PartitionId>,
    ) -> Result<Vec<(u64, u64)>, Failure> {
        let both =
            |partition| [OffsetSpec::Earliest, OffsetSpec::Latest].map(|spec| (partition, spec));
        let wanted: Vec<_> = partitions.into_iter().flat_map(both).collect();
        let found = self
            .admin
            .list_partition_offsets(&source.entry.name, &wanted)
            .await?;
        let offsets: Option<Vec<_>> = found.iter().map(|one| Some(one.offset?.get())).collect();
        let offsets =
            offsets.ok_or_else(|| Failure::error(format!("{}: no offsets", source.entry.name)))?;
        Ok(offsets
            .as_chunks()
            .0
            .iter()
            .map(|[start, end]| (*start, *end))
            .collect())
    }

    async fn read(
        &self,
        source: &Source,
        place: Place,
        (start, end): (u64, u64),
    ) -> Result<manifest::Partition, Failure> {
        let partition = source.description.partitions[place.1].partition;
        let name = format!("{}/{partition}", source.entry.name);
        let range = async || Ok::<_, Failure>(self.ranges(source, vec![partition]).await?[0]);
        let mut capture = Capture::new(start, end, self.until);
        let (mut files, mut restarts) = (Vec::<manifest::File>::new(), 0);
        let (began, mut advanced) = (Instant::now(), Instant::now());
        loop {
            let offset = match capture.next() {
                Next::Fetch(offset) => offset,
                Next::Extend => {
                    capture.extend(range().await?.1);
                    continue;
                }
                Next::Done => break,
            };
            let fetched = match self
                .admin
                .read_batches(&source.description, partition, offset)
                .await
            {
                Err(error) if error.broker_code() == Some(ErrorCode::OffsetOutOfRange) => {
                    let (start, end) = range().await?;
                    restarts += 1;
                    if start <= offset.get() || restarts > RESTARTS_MAX {
                        return Err(Failure::from(error).hint(
                            "retention deletes records faster than they are read, or an unclean election has truncated the log",
                        ));
                    }
                    // A hole would be a state that the log has never had.
                    self.progress.note(&format!(
                        "{name}: the records before offset {start} were deleted during the backup"
                    ));
                    for file in files.drain(..) {
                        self.sink.borrow().discard(&file_name(place, file.base))?;
                    }
                    capture = Capture::new(start, end, self.until);
                    continue;
                }
                fetched => fetched?,
            };
            let (bytes, records) = (fetched.records.len() as u64, capture.summary().records);
            // Otherwise an empty response is that of a new leader, whose high watermark is about to catch up.
            let is_held = fetched.last_stable < fetched.high_watermark;
            capture.take(fetched).map_err(|problem| {
                let message =
                    format!("{name}: cannot read the records after offset {offset}: {problem}");
                Failure::new(Exit::Error, "UnreadableBatch", message)
            })?;
            self.records
                .update(|sum| sum + capture.summary().records.saturating_sub(records));
            self.progress.advance(bytes, self.records.get());
            self.write(place, capture.take_files(false), &mut files)?;
            // Transactions that were open at the start share one wait, however many partitions they have.
            let waiting = if is_held && offset.get() < end {
                self.began
            } else {
                advanced
            };
            if bytes > 0 {
                advanced = Instant::now();
            } else if waiting.elapsed() > self.transaction_wait {
                self.warn(format!(
                    "{name} ends at offset {}, where a transaction is still open, and may lack the rest of {}; see `highwater txn list`",
capture.position(), output::count(capture.partial_transactions() as u64, "committed transaction")
                ));
                break;
            }
        }
        self.write(place, capture.take_files(true), &mut files)?;
        if capture.has_gaps && source.entry.is_compacted() {
            if capture.is_cut {
                self.warn(format!("{name} {}", show::COMPACTED_BEFORE_CUT));
            }
            if began.elapsed() > source.tombstone_retention {
                self.warn(format!(
                    "{name} took longer to read than delete.retention.ms: it may have deleted keys"
                ));
            }
        }
        Ok(manifest::Partition {
            files,
            ..capture.summary()
        })
    }

    fn write(
        &self,
        place: Place,
        ready: Vec<(u64, Vec<u8>)>,
        files: &mut Vec<manifest::File>,
    ) -> Result<(), Failure> {
        for (base, bytes) in ready {
            self.sink
                .borrow_mut()
                .add(&file_name(place, base), &bytes)?;
            files.push(manifest::File {
                base,
                bytes: bytes.len() as u64,
                sha256: sha256(&bytes),
            });
        }
        Ok(())
    }

    fn warn(&self, warning: String) {
        self.warnings.borrow_mut().push(warning);
    }
}
