//! `highwater backup create`

mod offsets;
mod rounds;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{Admin, ConfigSource, ErrorCode, Timestamp, TopicDescription, TopicName};
use highwater_config::units::parse_duration;
use highwater_config::{MIRROR_ID, RESTORE_ID, kafka};
use highwater_objects::Store;
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::AUTO_REPLICAS;
use highwater_registry::Registry;
use highwater_schemas::rest::Api as _;
use highwater_schemas::transfer::dump;
use serde_json::Value;

use super::capture::{Capture, Next};
use super::ends::{self, Range};
use super::late_offsets::{self, LogEnds};
use super::manifest::{self, Manifest, PartitionIndex, file_name, sha256};
use super::queues::Queue;
use super::retention::RETENTION;
use super::sink::Sink;
use super::{AT_ONCE, groups, point_in_time, show};
use crate::connect::connect;
use crate::exit::{Exit, Failure, Outcome};
use crate::hidden::{TOPICS_HIDDEN, may_miss_groups, may_miss_topics};
use crate::interrupt::Interrupt;
use crate::moment::{self, Moment};
use crate::options::{self, ConnectArgs};
use crate::output;
use crate::pattern::Pattern;
use crate::progress::Progress;
use crate::schemas::{sample, seems_to_have};

/// How often a partition begins again in one round because retention has overtaken its reader.
const RESTARTS_MAX: u32 = 10;

#[derive(Debug, Args)]
#[command(after_help = "\
Exit status 2: the backup is usable, but has warnings, for example because a transaction did not end in time,
or because access rules may hide topics or groups from the user.")]
pub(super) struct CreateArgs {
    /// A new or empty directory, a new file whose name ends with .tar, .tar.gz or .tgz, s3://BUCKET/PREFIX (also gs:// and az://), or - for a tar on stdout
    pub(super) backup: PathBuf,
    /// Only these topics, with commas or repeated [default: all]
    #[arg(long = "topic", value_name = "NAME", value_delimiter = ',')]
    topics: Vec<TopicName>,
    /// End each partition before its first record after this time, such as 2026-01-31T12:00Z or -1h
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = Moment::parse)]
    until: Option<Moment>,
    /// Only these consumer groups and queues, with * and ?
    #[arg(long, value_name = "PATTERN", default_value = "*")]
    groups: Pattern,
    /// Leave out the offsets of consumer groups, and queues
    #[arg(long, conflicts_with = "groups")]
    no_groups: bool,
    /// Leave out the schema registry
    #[arg(long)]
    no_schemas: bool,
    /// Time to wait for open transactions; then the partition ends before them, with a warning
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = options::parse_duration)]
    transaction_wait: Duration,
}

impl CreateArgs {
    fn left_out(&self) -> Vec<String> {
        let mut kinds = Vec::from_iter((!self.topics.is_empty()).then_some("other topics"));
        kinds.extend(groups::left_out((!self.no_groups).then_some(&self.groups)));
        kinds.extend(self.no_schemas.then_some("schemas"));
        kinds.extend(["users", "ACLs", "quotas"]);
        kinds.into_iter().map(str::to_owned).collect()
    }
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
    /// When its first and its last read took place.
    read_between: Option<(Instant, Instant)>,
    /// It ends at a transaction that did not end in time.
    is_stuck: bool,
}

/// The state that the readers of all partitions share.
struct Readers<'a> {
    admin: &'a Admin,
    sink: Sink,
    until: Option<Timestamp>,
    /// The start of the present wait for open transactions.
    waiting_since: Cell<Instant>,
    transaction_wait: Duration,
    progress: Progress,
    records: Cell<u64>,
    warnings: RefCell<Vec<String>>,
    queues: RefCell<Vec<Queue>>,
    /// The topics that are being restored.
    left_out: RefCell<BTreeSet<String>>,
}

pub(super) async fn run(
    args: &CreateArgs,
    store: Option<Store>,
    connect_args: &ConnectArgs,
    json: bool,
) -> Outcome {
    let until = point_in_time(args.until)?;
    let client = connect(connect_args).await?;
    let mut interrupt = Interrupt::listen()?;
    let admin = client.admin();
    let readers = Readers {
        admin: &admin,
        sink: Sink::create(&args.backup, store)?,
        until,
        waiting_since: Cell::new(Instant::now()),
        transaction_wait: args.transaction_wait,
        progress: Progress::bytes(None),
        records: Cell::new(0),
        warnings: RefCell::default(),
        queues: RefCell::default(),
        left_out: RefCell::default(),
    };
    let writing = async {
        readers.sink.begin().await?;
        readers.waiting_since.set(Instant::now());
        let created_at_ms = moment::now().millis();
        let topics = readers.read_all(args, connect_args.timeout).await?;
        let queues = readers.queues.take();
        // After the records, so that every schema of theirs is there.
        let mut schemas = None;
        if !args.no_schemas {
            match dump(&Registry::of(&client)).await {
                Ok(dump) if dump.versions.is_empty() && dump.state.revision.is_empty() => {}
                Ok(dump) => schemas = Some(dump),
                Err(why) => readers.warn(format!("the schemas are left out: {why}")),
            }
        }
        let registry = Registry::of(&client);
        readers.warn_of_hidden(args, &registry).await?;
        let manifest = Manifest {
            format: manifest::lowest_format(&queues, schemas.is_some()),
            cluster_id: client.cluster_id().to_string(),
            created_at_ms,
            until_ms: until.map(Timestamp::millis),
            warnings: readers.warnings.take(),
            left_out: args.left_out(),
            topics,
            queues,
            schemas,
        };
        let checksum = readers.sink.finish(&manifest).await?;
        Ok::<_, Failure>((manifest, checksum))
    };
    let written = tokio::select! {
        written = writing => written,
        () = interrupt.wait() => Err(Failure::new(Exit::Interrupted, "interrupted", "interrupted; no backup was made")),
    };
    readers.progress.finish();
    let (manifest, checksum) = match written {
        Ok(written) => written,
        Err(failure) => {
            readers.sink.abandon().await;
            return Err(failure);
        }
    };
    match readers.sink.is_stdout() {
        true => show::note(&manifest, &checksum, json),
        false => show::print(&manifest, &checksum, json)?,
    }
    Ok(Exit::ok_or_findings(manifest.warnings.is_empty()))
}

impl Readers<'_> {
    async fn read_all(
        &self,
        args: &CreateArgs,
        retry_timeout: Duration,
    ) -> Result<Vec<manifest::Topic>, Failure> {
        let described = self.describe(&args.topics).await?;
        let log_start = self.log_ends(args).await?;
        // What is open now was open at any point in time or began after it, and is left out then.
        let have_ended = self.until.is_none()
            && self
                .await_transactions(&described, args, retry_timeout)
                .await?;
        let mut sources = self.sources(&args.topics).await?;
        let parts = self.read_in_rounds(&mut sources, have_ended, log_start, args, retry_timeout);
        let parts = parts.await?;
        for ((topic, _), part) in parts {
            self.warn_of_gaps(&sources[topic], &part);
            sources[topic].entry.partitions.push(manifest::Partition {
                files: part.files,
                ..part.capture.summary()
            });
        }
        let mut topics: Vec<_> = sources.into_iter().map(|source| source.entry).collect();
        for topic in &mut topics {
            // Partitions that were added after the last ends are not in the backup.
            let count = topic.partitions.len();
            for positions in topic.groups.values_mut() {
                positions.retain(|one| (one.partition as usize) < count);
            }
        }
        Ok(topics)
    }

    /// Warns if access rules can have kept something out of the backup that the user has not left out.
    async fn warn_of_hidden(&self, args: &CreateArgs, registry: &Registry) -> Result<(), Failure> {
        if !args.no_groups && may_miss_groups(self.admin, &args.groups).await? {
            self.warn(format!(
                "offsets and queues may be missing: the user needs Describe on all groups that fit '{}', and no rule that denies it \
                 for some; --groups and --no-groups leave groups out",
                args.groups
            ));
        }
        if !may_miss_topics(self.admin).await? {
            return Ok(());
        }
        if args.topics.is_empty() {
            self.warn(format!("{TOPICS_HIDDEN}; --topic leaves topics out"));
        } else if !args.no_schemas {
            // Subjects have the rules of topics, and a record may name the schema of any subject.
            let mut names = Vec::from_iter(args.topics.iter().map(TopicName::to_string));
            names.retain(|name| !self.left_out.borrow().contains(name));
            for (topic, id) in sample(self.admin, &names).await? {
                if registry.get::<Value>(&id.path()).await.is_err() {
                    self.warn(format!(
                        "schemas may be missing: {}, which the user cannot read; --no-schemas leaves schemas out",
                        seems_to_have(&topic, id)
                    ));
                }
            }
        }
        Ok(())
    }

    /// The ends of the logs of the groups' coordinators, if the backup has groups that must fit its transactions.
    async fn log_ends(&self, args: &CreateArgs) -> Result<LogEnds, Failure> {
        if args.no_groups || self.until.is_some() {
            return Ok(None);
        }
        late_offsets::log_ends(self.admin).await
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
        retry_timeout: Duration,
    ) -> Result<bool, Failure> {
        let seen = ends::of_topics(self.admin, topics).await?;
        if seen.iter().flatten().any(Range::has_open_transaction) {
            self.progress.note("waiting for open transactions");
        }
        let is_over = || self.has_waited_enough();
        let mut open = ends::await_transactions(self.admin, topics, &seen, is_over).await?;
        if open.is_none() && !args.no_groups {
            self.waiting_since.set(Instant::now());
            let pending = groups::pending(self.admin, topics, &args.groups, retry_timeout).await?;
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
            let topic = self.admin.describe_topic(name.as_str()).await?;
            topics.insert(name.to_string(), topic);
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
        let find = |key| settings.iter().find(|one| one.key == key);
        if find(RESTORE_ID).is_some() {
            self.warn(format!("topic {name} is left out: it is being restored"));
            self.left_out.borrow_mut().insert(name);
            return Ok(None);
        }
        let tombstone_retention =
            find("delete.retention.ms").and_then(|one| parse_duration(&one.value).ok());
        let inherits_retention =
            find(RETENTION).is_some_and(|one| one.source == ConfigSource::Broker);
        let mut keys = Vec::from_iter(kafka::SETTINGS.iter().map(|setting| setting.text_key));
        keys.push(AUTO_REPLICAS);
        let texts = self.admin.describe_configs(&name, Some(&keys[..])).await?;
        let grows = texts.iter().any(|one| one.key == AUTO_REPLICAS);
        let changed = settings
            .into_iter()
            .chain(texts)
            .filter(|one| one.source != ConfigSource::Default && one.key != MIRROR_ID);
        let entry = manifest::Topic {
            name,
            replicas: description.replication_factor(),
            grows,
            inherits_retention,
            settings: changed.map(|one| (one.key, one.value)).collect(),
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
        place: PartitionIndex,
        part: &mut Part,
    ) -> Result<(), Failure> {
        let partition = topic.partitions[place.1].partition;
        let (name, capture, files) = (&part.name, &mut part.capture, &mut part.files);
        let (began, mut advanced, mut restarts) = (Instant::now(), Instant::now(), 0);
        while let Next::Fetch(offset) = capture.next() {
            let fetched = match self.admin.read_batches(topic, partition, offset).await {
                Err(error) if error.broker_code() == Some(ErrorCode::OffsetOutOfRange) => {
                    let partitions = std::iter::once(partition);
                    let start =
                        ends::of_partitions(self.admin, &topic.name, partitions).await?[0].start;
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
                        self.sink.discard(&file_name(place, file.base)).await?;
                    }
                    capture.restart(start);
                    continue;
                }
                fetched => fetched?,
            };
            let first = part.read_between.map_or(began, |(first, _)| first);
            part.read_between = Some((first, Instant::now()));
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
            self.write(place, capture.take_files(false), files).await?;
            // Transactions that were open at the ends share one wait, however many partitions they have.
            let waiting = if is_held && capture.is_before_target(offset) {
                self.waiting_since.get()
            } else {
                advanced
            };
            if bytes > 0 {
                advanced = Instant::now();
            } else if waiting.elapsed() > self.transaction_wait {
                // The committed transactions that were read in part, or at least without their markers.
                let rest = match capture.ledger.open_count() as u64 {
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
        self.write(place, capture.take_files(true), files).await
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

    async fn write(
        &self,
        place: PartitionIndex,
        ready: Vec<(u64, Vec<u8>)>,
        files: &mut Vec<manifest::File>,
    ) -> Result<(), Failure> {
        for (base, bytes) in ready {
            files.push(manifest::File {
                base,
                bytes: bytes.len() as u64,
                sha256: sha256(&bytes),
            });
            self.sink.add(&file_name(place, base), bytes).await?;
        }
        Ok(())
    }

    fn warn(&self, warning: String) {
        self.warnings.borrow_mut().push(warning);
    }
}
