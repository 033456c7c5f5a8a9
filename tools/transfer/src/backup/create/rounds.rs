//! Reads all partitions up to ends that divide no transaction.
//!
//! If one partition must be read further, all are in another round, and so are the offsets of groups. Otherwise that one alone
//! would have its part of the later transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{TopicDescription, TopicName};

use super::{CreateArgs, Part, Readers, Source};
use crate::backup::capture::{Capture, Next};
use crate::backup::cut::{Ended, Ledger, torn, unmarked};
use crate::backup::ends::{self, Range};
use crate::backup::late_offsets::{LogEnds, Window};
use crate::backup::manifest::PartitionIndex;
use crate::backup::{AT_ONCE, groups, queues};
use crate::exit::Failure;

/// After this many rounds, the reasons for another one become warnings.
const ROUNDS_MAX: u32 = 20;

pub(super) type Parts = BTreeMap<PartitionIndex, Part>;

impl Readers<'_> {
    /// `have_ended`: whether the transactions that were open at the start have ended. `log_start` is from before the wait
    /// for them. New topics are appended to `sources`.
    pub(super) async fn read_in_rounds(
        &self,
        sources: &mut Vec<Source>,
        mut have_ended: bool,
        mut log_start: LogEnds,
        args: &CreateArgs,
        retry_timeout: Duration,
    ) -> Result<Parts, Failure> {
        let mut parts = Parts::new();
        for round in 1..=ROUNDS_MAX {
            let topics: Vec<_> = sources.iter().map(|one| one.description.clone()).collect();
            if round > 1 {
                log_start = self.log_ends(args).await?;
                self.waiting_since.set(Instant::now());
                have_ended = have_ended
                    && self
                        .await_transactions(&topics, args, retry_timeout)
                        .await?;
            }
            let log_read = self.log_ends(args).await?;
            // Groups and queues are read before the ends, so that none is ahead of the records in the backup.
            if !args.no_groups {
                let entries = sources.iter_mut().map(|source| &mut source.entry);
                groups::back_up(self.admin, entries, &args.groups, retry_timeout).await?;
                let takes_all = args.topics.is_empty();
                let saved =
                    queues::back_up(self.admin, &topics, takes_all, &args.groups, retry_timeout);
                self.queues.replace(saved.await.map_err(groups::without)?);
            }
            let mut ranges = ends::of_topics(self.admin, &topics).await?;
            let mut beyond = BTreeMap::new();
            if have_ended {
                (ranges, have_ended) = self.between_transactions(&topics, ranges).await?;
                self.align(&topics, &parts, &mut ranges).await?;
                beyond = ends::beyond(self.admin, &topics, &ranges, retry_timeout).await?;
            }
            let window = Window {
                start: log_start.take(),
                read: log_read,
                end: self.log_ends(args).await?,
            };
            // A transaction before these ends may have written to a partition that is not known yet.
            let grown = self.grown(&topics, &args.topics).await?;
            if !grown.is_empty() && round < ROUNDS_MAX {
                self.add(sources, grown).await?;
                continue;
            }
            let markers = last_markers(&parts);
            self.read_round(sources, &ranges, &mut parts).await?;
            for (place, part) in &mut parts {
                part.capture.ledger.beyond = beyond.remove(place).unwrap_or_default();
            }
            self.read_after_cuts(&topics, &ranges, &mut parts, retry_timeout)
                .await?;
            let mut torn = torn(&ended(&parts));
            if torn.is_empty() && (have_ended || self.until.is_some()) {
                torn = self.divided_by_markers(&topics, &mut parts).await?;
            }

            // The transactions of earlier rounds had ended before the groups were read.
            if have_ended && !args.no_groups && markers != last_markers(&parts) {
                let fitted = self.fit_offsets(sources, &parts, &window, args, retry_timeout);
                torn.extend(fitted.await?);
            }

            let overtaken = self.overtaken(&topics, &parts).await?;
            // Later ends help only if transactions are awaited.
            if round < ROUNDS_MAX && (!overtaken.is_empty() || have_ended && !torn.is_empty()) {
                continue;
            }
            for TopicDescription { name, .. } in grown {
                self.warn(format!(
                    "new partitions of {name} are missing, with their parts of transactions"
                ));
            }
            for name in overtaken {
                self.warn(format!(
                    "{name} may lack keys or records: they are removed faster than they are read"
                ));
            }
            self.warnings.borrow_mut().extend(torn);
            break;
        }
        Ok(parts)
    }

    /// Looks up the ends again in the topics in which earlier rounds have met transactions. A look-up of all topics can take so
    /// long that a transaction commits during each one.
    async fn align(
        &self,
        topics: &[TopicDescription],
        parts: &Parts,
        ranges: &mut [Vec<Range>],
    ) -> Result<(), Failure> {
        let used = parts
            .iter()
            .filter(|(_, part)| part.capture.ledger.has_transactions());
        let positions: BTreeSet<_> = used.map(|(place, _)| place.0).collect();
        let requested: Vec<_> = positions.iter().map(|at| topics[*at].clone()).collect();
        let later = ends::of_topics(self.admin, &requested).await?;
        for (at, later) in positions.into_iter().zip(later) {
            for (range, later) in ranges[at].iter_mut().zip(later) {
                range.end = range.end.max(later.end);
            }
        }
        Ok(())
    }

    /// The topics that are new or have more partitions. Fails if one was deleted and created again.
    async fn grown(
        &self,
        known: &[TopicDescription],
        names: &[TopicName],
    ) -> Result<Vec<TopicDescription>, Failure> {
        let known: BTreeMap<_, _> = known.iter().map(|topic| (&topic.name, topic)).collect();
        let mut grown = Vec::new();
        for now in self.describe(names).await? {
            let has_grown = match known.get(&now.name) {
                Some(before) => {
                    ends::expect_same(before, &now)?;
                    now.partitions.len() > before.partitions.len()
                }
                None => !self.left_out.borrow().contains(&now.name),
            };
            grown.extend(has_grown.then_some(now));
        }
        Ok(grown)
    }

    /// Topics keep their positions, which are part of the names of their files.
    async fn add(
        &self,
        sources: &mut Vec<Source>,
        grown: Vec<TopicDescription>,
    ) -> Result<(), Failure> {
        for topic in grown {
            match sources.iter_mut().find(|one| one.entry.name == topic.name) {
                Some(source) => source.description = topic,
                None => sources.extend(self.source(topic).await?),
            }
        }
        Ok(())
    }

    async fn read_round(
        &self,
        sources: &[Source],
        ranges: &[Vec<Range>],
        parts: &mut Parts,
    ) -> Result<(), Failure> {
        for (topic, ranges) in ranges.iter().enumerate() {
            for (at, range) in ranges.iter().enumerate() {
                let part = parts.entry((topic, at)).or_insert_with(|| Part {
                    name: format!("{}/{at}", sources[topic].entry.name),
                    capture: Capture::new(range.start, self.until),
                    files: Vec::new(),
                    read_between: None,
                    is_stuck: false,
                });
                if !part.is_stuck {
                    part.capture.extend(range.end, range.committed_below);
                }
            }
        }
        let mut unread: Vec<_> = parts.iter_mut().collect();
        unread.retain(|(_, part)| !part.is_stuck);
        // The sooner these are read, the less likely another round is.
        unread.sort_by_key(|(place, _)| !sources[place.0].entry.is_compacted());
        let reads = stream::iter(unread)
            .map(|(place, part)| self.read(&sources[place.0].description, *place, part));
        reads.buffer_unordered(AT_ONCE).try_collect().await
    }

    /// A record from a clock that is ahead ends its partition early, before transactions that the other partitions have.
    async fn read_after_cuts(
        &self,
        topics: &[TopicDescription],
        ranges: &[Vec<Range>],
        parts: &mut Parts,
        retry_timeout: Duration,
    ) -> Result<(), Failure> {
        let mut ledgers = parts.values().map(|part| &part.capture.ledger);
        if !ledgers.any(Ledger::has_transactions) {
            return Ok(());
        }
        for (&(topic, at), part) in parts.iter_mut().filter(|(_, part)| part.capture.is_cut) {
            let span = part.capture.position()..ranges[topic][at].end;
            let (topic, partition) = (&topics[topic], topics[topic].partitions[at].partition);
            let found = ends::transactions_in(self.admin, topic, partition, span, retry_timeout);
            part.capture.ledger.beyond = found.await?;
        }
        Ok(())
    }

    /// Warnings for the divided transactions that only their markers reveal. Waits for those markers.
    async fn divided_by_markers(
        &self,
        topics: &[TopicDescription],
        parts: &mut Parts,
    ) -> Result<Vec<String>, Failure> {
        let (awaited, mut warnings) = (unmarked(&ended(parts)), Vec::new());
        self.waiting_since.set(Instant::now());
        for ((&(topic, at), part), producers) in parts.iter_mut().zip(awaited) {
            if producers.is_empty() || part.is_stuck {
                continue;
            }
            let (topic, partition) = (&topics[topic], topics[topic].partitions[at].partition);
            let (position, beyond) = (part.capture.position(), &mut part.capture.ledger.beyond);
            beyond.end = beyond.end.max(position);
            let is_over = || self.has_waited_enough();
            if !ends::await_markers(self.admin, topic, partition, beyond, &producers, is_over)
                .await?
            {
                let name = &part.name;
                warnings.push(format!(
                    "{name} may lack its part of a transaction, whose marker did not come in time; see `highwater txn list`"
                ));
            }
        }
        warnings.extend(torn(&ended(parts)));
        Ok(warnings)
    }

    /// The partitions that have grown, and whose new records may have replaced some that the backup lacks.
    async fn overtaken(
        &self,
        topics: &[TopicDescription],
        parts: &Parts,
    ) -> Result<Vec<String>, Failure> {
        let mut doubtful: Vec<_> = parts.iter().collect();
        doubtful.retain(|(_, part)| !part.is_stuck && part.capture.next() == Next::Extend);
        // Only their topics: any other may have been deleted since it was read.
        let positions: BTreeSet<_> = doubtful.iter().map(|(place, _)| place.0).collect();
        let requested: Vec<_> = positions.iter().map(|at| topics[*at].clone()).collect();
        let ranges = ends::of_topics(self.admin, &requested).await?;
        ends::check_same(self.admin, &requested).await?;
        let now: BTreeMap<_, _> = positions.into_iter().zip(ranges).collect();
        doubtful.retain(|((topic, at), part)| now[topic][*at].end > part.capture.position());
        Ok(doubtful.iter().map(|(_, part)| part.name.clone()).collect())
    }
}

pub(super) fn ended(parts: &Parts) -> Vec<Ended<'_>> {
    let ledgers = parts.values().map(|Part { name, capture, .. }| {
        let committed_below = capture.summary().committed_below;
        (name.clone(), &capture.ledger, committed_below)
    });
    ledgers.collect()
}

fn last_markers(parts: &Parts) -> Vec<(PartitionIndex, u64)> {
    let parts = parts.iter();
    let markers =
        parts.filter_map(|(place, part)| Some((*place, part.capture.ledger.last_marker?)));
    markers.collect()
}
