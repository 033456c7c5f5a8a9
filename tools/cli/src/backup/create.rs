//! `highwater backup create`

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{Admin, ConfigSource, ErrorCode, Timestamp, TopicDescription, TopicName};
use highwater_config::RESTORE_ID;
use highwater_config::units::parse_duration;
use highwater_protocol::internal_topics::is_internal;

use super::capture::{Capture, Next};
use super::cut::torn;
use super::ends::{self, Range};
use super::manifest::{self, FORMAT, Manifest, Place, file_name, sha256};
use super::sink::Sink;
use super::{AT_ONCE, groups, point_in_time, show};
use crate::connect::connect;
use crate::exit::{Exit, Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::moment::{self, Moment};
use crate::options::{self, ConnectArgs};
use crate::output;
use crate::progress::Progress;

/// How often a partition begins again because retention has overtaken its reader.
const RESTARTS_MAX: u32 = 10;

/// How often the ends are looked up because compaction has overtaken a reader.
const ROUNDS_MAX: u32 = 20;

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
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = options::parse_duration)]
    transaction_wait: Duration,
}

/// A topic that is backed up.
struct Source {
    description: TopicDescription,
    entry: manifest::Topic,
    /// `delete.retention.ms`
    tombstone_retention: Duration,
}

/// What was read of a partition.
struct Part {
    name: String,
    capture: Capture,
    files: Vec<manifest::File>,
    restarts: u32,
    /// When its first and its last read took place.
    read_between: Option<(Instant, Instant)>,
    /// It ends at a transaction that did not end in time.
    is_stuck: bool,
}

/// The state that the readers of all partitions share.
struct Readers<'a> {
    admin: &'a Admin,
    sink: RefCell<Sink>,
    until: Option<Timestamp>,
    /// The start of the present wait for open transactions.
    waiting_since: Cell<Instant>,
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
        waiting_since: Cell::new(Instant::now()),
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
        let described = self.describe(&args.topics).await?;
        // What is open now was open at any point in time or began after it, and is left out then.
        let have_ended =
            self.until.is_none() && self.await_transactions(&described, args, patience).await?;
        let mut sources = self.sources(&args.topics).await?;
        let parts = self.read_in_rounds(&mut sources, have_ended, args, patience);
        let parts = parts.await?;
        let ledgers = parts.values().map(|Part { name, capture, .. }| {
            (
                name.clone(),
                &capture.ledger,
                capture.summary().committed_below,
            )
        });
        self.warnings
            .borrow_mut()
            .extend(torn(&ledgers.collect::<Vec<_>>()));
        for ((topic, _), part) in parts {
            self.warn_of_gaps(&sources[topic], &part);
            sources[topic].entry.partitions.push(manifest::Partition {
                files: part.files,
                ..part.capture.summary()
            });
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

    /// Reads all partitions up to ends that divide no transaction. If one of them must be read further, all are, and so are the
    /// offsets of groups: otherwise that one alone would have its part of the later transactions.
    async fn read_in_rounds(
        &self,
        sources: &mut [Source],
        mut have_ended: bool,
        args: &CreateArgs,
        patience: Duration,
    ) -> Result<BTreeMap<Place, Part>, Failure> {
        let topics: Vec<_> = sources.iter().map(|one| one.description.clone()).collect();
        let mut parts = BTreeMap::new();
        for round in 1.. {
            // The offsets of groups are read before the ends, so that no group is ahead of the records in the backup.
            if !args.no_groups {
                let entries = sources.iter_mut().map(|source| &mut source.entry);
                groups::back_up(self.admin, entries, patience).await?;
            }
            let mut ranges = ends::of_topics(self.admin, &topics).await?;
            if have_ended {
                (ranges, have_ended) = self.between_transactions(&topics, ranges).await?;
            }
            ends::check_same(self.admin, &topics).await?;
            for (topic, ranges) in ranges.iter().enumerate() {
                for (at, range) in ranges.iter().enumerate() {
                    let part = parts.entry((topic, at)).or_insert_with(|| Part {
                        name: format!("{}/{at}", topics[topic].name),
                        capture: Capture::new(range.start, self.until),
                        files: Vec::new(),
                        restarts: 0,
                        read_between: None,
                        is_stuck: false,
                    });
                    if !part.is_stuck {
                        part.capture.extend(range.end, range.committed_below);
                    }
                }
            }
            let mut unread: Vec<_> = parts
                .iter_mut()
                .filter(|(_, part)| !part.is_stuck)
                .collect();
            // The sooner these are read, the less likely another round is.
            unread.sort_by_key(|(place, _)| !sources[place.0].entry.is_compacted());
            let reads =
                stream::iter(unread).map(|(place, part)| self.read(&topics[place.0], *place, part));
            reads.buffer_unordered(AT_ONCE).try_collect::<()>().await?;

            let overtaken = self.overtaken(&topics, &parts).await?;
            if round == ROUNDS_MAX {
                for name in &overtaken {
                    self.warn(format!(
                        "{name} may lack keys or records: they are removed faster than they are read"
                    ));
                }
            }
            if overtaken.is_empty() || round == ROUNDS_MAX {
                break;
            }
            self.waiting_since.set(Instant::now());
            have_ended = have_ended && self.await_transactions(&topics, args, patience).await?;
        }
        Ok(parts)
    }

    /// The partitions that have grown, and whose new records may have replaced some that the backup lacks.
    async fn overtaken<'a>(
        &self,
        topics: &[TopicDescription],
        parts: &'a BTreeMap<Place, Part>,
    ) -> Result<Vec<&'a str>, Failure> {
        let mut doubtful: Vec<_> = parts.iter().collect();
        doubtful.retain(|(_, part)| !part.is_stuck && part.capture.next() == Next::Extend);
        if !doubtful.is_empty() {
            let now = ends::of_topics(self.admin, topics).await?;
            doubtful.retain(|((topic, at), part)| now[*topic][*at].end > part.capture.position());
        }
        Ok(doubtful
            .iter()
            .map(|(_, part)| part.name.as_str())
            .collect())
    }

    fn has_waited_enough(&self) -> bool {
        self.waiting_since.get().elapsed() > self.transaction_wait
    }

    /// Waits for the transactions that are open now. They may still write to any partition, and commit offsets, so no end or
    /// offset counts before they have ended. Returns whether they have.
    async fn await_transactions(
        &self,
        topics: &[TopicDescription],
        args: &CreateArgs,
        patience: Duration,
    ) -> Result<bool, Failure> {
        let seen = ends::of_topics(self.admin, topics).await?;
        if seen.iter().flatten().any(Range::has_open_transaction) {
            self.progress.note("waiting for open transactions");
        }
        let is_over = || self.has_waited_enough();
        let mut open = ends::await_transactions(self.admin, topics, &seen, is_over).await?;
        if open.is_none() && !args.no_groups {
            self.waiting_since.set(Instant::now());
            let pending = groups::pending(self.admin, topics, patience).await?;
            if !pending.is_empty() {
                self.progress
                    .note("waiting for transactions with offsets of groups");
            }
            open = groups::await_transactions(self.admin, pending, is_over).await?;
        }
        if let Some(place) = &open {
            self.warn_of_open(place);
        }
        Ok(open.is_none())
    }

    /// Ends that divide no transaction. One that is open at `seen` may not have begun in its other partitions yet, so it is
    /// awaited. One that is open at the later ends has no marker before them, and is left out of all its partitions.
    /// Also returns whether the awaited ones have ended.
    async fn between_transactions(
        &self,
        topics: &[TopicDescription],
        seen: Vec<Vec<Range>>,
    ) -> Result<(Vec<Vec<Range>>, bool), Failure> {
        self.waiting_since.set(Instant::now());
        if !seen.iter().flatten().any(Range::has_open_transaction) {
            return Ok((seen, true));
        }
        let is_over = || self.has_waited_enough();
        let open = ends::await_transactions(self.admin, topics, &seen, is_over).await?;
        match &open {
            Some(place) => self.warn_of_open(place),
            None => self.waiting_since.set(Instant::now()),
        }
        let mut ranges = ends::of_topics(self.admin, topics).await?;
        for (range, seen) in ranges.iter_mut().flatten().zip(seen.iter().flatten()) {
            range.committed_below = seen.end;
        }
        Ok((ranges, open.is_none()))
    }

    fn warn_of_open(&self, place: &str) {
        self.warn(format!(
            "a transaction in {place} did not end in time, and may be in the backup in part; see `highwater txn list`"
        ));
    }

    async fn describe(&self, names: &[TopicName]) -> Result<Vec<TopicDescription>, Failure> {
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
        Ok(topics.into_values().collect())
    }

    async fn sources(&self, names: &[TopicName]) -> Result<Vec<Source>, Failure> {
        let sources = stream::iter(self.describe(names).await?).map(|topic| self.source(topic));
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
            replicas: description.replication_factor(),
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

    /// Reads a partition up to its target.
    async fn read(
        &self,
        topic: &TopicDescription,
        place: Place,
        part: &mut Part,
    ) -> Result<(), Failure> {
        let partition = topic.partitions[place.1].partition;
        let Part {
            name,
            capture,
            files,
            ..
        } = part;
        let (began, mut advanced) = (Instant::now(), Instant::now());
        while let Next::Fetch(offset) = capture.next() {
            let fetched = match self.admin.read_batches(topic, partition, offset).await {
                Err(error) if error.broker_code() == Some(ErrorCode::OffsetOutOfRange) => {
                    let partitions = std::iter::once(partition);
                    let start =
                        ends::of_partitions(self.admin, &topic.name, partitions).await?[0].start;
                    part.restarts += 1;
                    if start <= offset.get() || part.restarts > RESTARTS_MAX {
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
                    capture.restart(start);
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
            self.write(place, capture.take_files(false), files)?;
            // Transactions that were open at the ends share one wait, however many partitions they have.
            let waiting = if is_held && capture.is_before_target(offset) {
                self.waiting_since.get()
            } else {
                advanced
            };
            if bytes > 0 {
                advanced = Instant::now();
            } else if waiting.elapsed() > self.transaction_wait {
                let rest = match capture.partial_transactions() as u64 {
                    0 => String::new(),
                    count => {
                        let count = output::count(count, "committed transaction");
                        format!(", and may lack the rest of {count}")
                    }
                };
                self.warn(format!(
                    "{name} ends at offset {}, where a transaction is still open{rest}; see `highwater txn list`",
                    capture.position()
                ));
                part.is_stuck = true;
                break;
            }
        }
        let first = part.read_between.map_or(began, |(first, _)| first);
        part.read_between = Some((first, Instant::now()));
        self.write(place, capture.take_files(true), files)
    }

    fn warn_of_gaps(&self, source: &Source, part: &Part) {
        let Part { name, capture, .. } = part;
        if !capture.has_gaps || !source.entry.is_compacted() {
            return;
        }
        if capture.is_cut {
            self.warn(format!("{name} {}", show::COMPACTED_BEFORE_CUT));
        }
        let took = part.read_between.map(|(first, last)| last - first);
        if took > Some(source.tombstone_retention) {
            self.warn(format!(
                "{name} took longer to read than delete.retention.ms: it may have deleted keys"
            ));
        }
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
