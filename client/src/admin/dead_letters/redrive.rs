//! Gives dead letters new attempts.
//!
//! A letter that cannot be handled stops its partition of the dead-letter topic. A letter stays pending until its job is listed
//! again, so an interruption can repeat jobs, but loses none.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, TopicName};
use highwater_protocol::limits::BATCH_BYTES_MAX_LIMIT;
use highwater_protocol::messages as m;
use highwater_protocol::queue_settings::header;

use super::claim::Claim;
use super::letter::{Letter, Original};
use super::selection::LetterSelection;
use super::walk::{Step, Stretch, Walk};
use crate::admin::dead_letters::originals;
use crate::admin::offsets::topic_name;
use crate::admin::queues::{Call, Topics};
use crate::admin::reading::{failed, naming_right};
use crate::admin::{Admin, check, only};
use crate::error::{AdminError, SendError};
use crate::producer::{Producer, ProducerBuilder, ProducerRecord};

/// What a redrive does with letters whose originals have expired, or were deleted or compacted away. By default it stops.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[must_use]
pub struct Redrive {
    republish: bool,
    skip_gone: bool,
}

impl Redrive {
    /// Produces them again, if the letter is a complete copy. All readers of the topic see the new record, and in a compacted
    /// topic it replaces later values of its key.
    pub fn republish(self, republish: bool) -> Self {
        Self { republish, ..self }
    }

    /// Passes those that are not republished, for good.
    pub fn skip_gone(self, skip_gone: bool) -> Self {
        Self { skip_gone, ..self }
    }
}

/// What a redrive has done.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Redriven {
    /// Originals that the queue delivers again.
    pub redriven: u64,
    /// Letters that were produced again.
    pub republished: u64,
    /// Letters that were passed because their originals are gone.
    pub skipped: u64,
    /// Letters of jobs that expired before they were done. They have nothing to deliver, and were passed.
    pub expired: u64,
    /// Further letters about the same originals, also with other reasons.
    pub duplicates: u64,
    /// Why partitions of the dead-letter topic are unfinished; `OffsetOutOfRange` if an original is gone. The next redrive
    /// continues there.
    pub stopped: Vec<AdminError>,
}

impl Admin {
    /// Makes a queue deliver the originals of its dead letters again, except for those that were redriven or discarded
    /// before. Other readers of its topics are not affected.
    ///
    /// # Errors
    /// [`AdminError`] if nothing was begun, with `Busy` while another redrive runs. Later errors are in [`Redriven::stopped`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the next redrive can begin after the queue's `session.timeout`, and repeats up to 500 letters.
    pub fn redrive_queue<'a>(&'a self, name: &'a str, options: Redrive) -> Call<'a, Redriven> {
        self.redrive_selection(name, LetterSelection::default(), options)
    }

    /// Like [`Self::redrive_queue`], for some of the dead letters. The others stay pending.
    ///
    /// # Errors
    /// [`AdminError`] if nothing was begun: the selection is invalid, another redrive or a discard runs (`Busy`), the
    /// dead-letter topic is a mirror (`PreconditionFailed`), or the selection has conditions and the cluster's
    /// `metadata.version` is below 9 (`Unsupported`).
    ///
    /// # Cancel safety
    /// Like [`Self::redrive_queue`].
    pub fn redrive_selection<'a>(
        &'a self,
        name: &'a str,
        selection: LetterSelection,
        options: Redrive,
    ) -> Call<'a, Redriven> {
        Box::pin(async move {
            let topics = self.topics_of(&self.stored_queue(name).await?).await?;
            let (claim, mut walk, stretches) = Claim::take(self, name, selection).await?;
            walk.takes_jobs_once = true;
            let mut run = Run {
                admin: self,
                queue: name,
                dead: walk.dead.clone(),
                claim,
                options,
                topics,
                last_removed: None,
                producer: None,
                compressing_producer: None,
                has_handled_any: false,
                done: Redriven::default(),
            };
            for stretch in stretches {
                let result = run.partition(&mut walk, stretch).await;
                run.done.stopped.extend(result.err());
                if run.claim.is_lost {
                    break;
                }
            }
            run.claim.release().await;
            Ok(run.done)
        })
    }
}

struct Run<'a> {
    admin: &'a Admin,
    queue: &'a str,
    dead: TopicName,
    claim: Claim<'a>,
    options: Redrive,
    topics: Topics,
    /// The last topic that has passed `check_removed`.
    last_removed: Option<TopicName>,
    producer: Option<Producer>,
    compressing_producer: Option<Producer>,
    has_handled_any: bool,
    done: Redriven,
}

impl Run<'_> {
    async fn partition(
        &mut self,
        walk: &mut Walk<'_>,
        mut stretch: Stretch,
    ) -> Result<(), AdminError> {
        self.claim.repair(&mut stretch).await?;
        while let Some(mut step) = walk.next(&mut stretch).await? {
            let mut handled = 0;
            if let Err(error) = self.handle(&mut step, &mut handled).await {
                let passed = step.duplicates_after(handled).count();
                // Without marks, a duplicate that stayed pending would hold up another partition.
                if self.claim.can_mark {
                    walk.leave(&mut stretch, &mut step, handled);
                }
                // Duplicates behind the obstacle would make the next redrive repeat their jobs, so the walk goes on for them.
                let obstacles = [ErrorCode::OffsetOutOfRange, ErrorCode::QueueFull].map(Some);
                let goes_on = obstacles.contains(&error.broker_code())
                    && self.has_handled_any
                    && self.claim.can_mark
                    && !self.claim.is_lost;
                if !goes_on {
                    self.done.duplicates += passed as u64;
                    return Err(error);
                }
                self.done.stopped.push(error);
                self.claim.store(&step.progress(handled)).await?;
            }
            self.done.duplicates += step.duplicates_after(handled).count() as u64;
        }
        Ok(())
    }

    /// Handles the letters of a step, and counts them in `handled`.
    async fn handle(&mut self, step: &mut Step, handled: &mut usize) -> Result<(), AdminError> {
        let whole = step.progress(step.letters.len());
        if step.letters.is_empty() {
            return self.claim.store(&whole).await;
        }
        // Otherwise every attempt would deliver the same jobs again, and then fail.
        self.claim.validate(&whole).await?;
        originals::find_originals(self.admin, self.queue, &self.topics, &mut step.letters).await?;
        self.group_by_source(step).await;
        let result = self.deliver(step, handled).await;
        if *handled == 0 || self.claim.is_lost {
            return result;
        }
        self.has_handled_any = true;
        let stored = self.claim.store(&step.progress(*handled)).await;
        result.and(stored)
    }

    /// Brings the letters of each source partition together, so that one request lists their jobs. If a partition then refuses,
    /// only marks can say which letters were handled, so the order stays as it is unless they could be stored.
    async fn group_by_source(&mut self, step: &mut Step) {
        let is_grouped = step.letters.is_sorted_by_key(|one| one.found_in);
        if is_grouped
            || !self.claim.can_mark
            || self.claim.validate(&step.most_marks()).await.is_err()
        {
            return;
        }
        // No letter overtakes one at which the redrive may have to stop.
        let may_move = |one: &Letter| one.found_in.is_some() || one.is_expired();
        for run in step.letters.chunk_by_mut(|a, b| may_move(a) && may_move(b)) {
            run.sort_by_key(|one| one.found_in);
        }
    }

    /// Goes through the letters of a step until one fails. The caller stores the progress, also after a failure.
    async fn deliver(&mut self, step: &Step, handled: &mut usize) -> Result<(), AdminError> {
        while let Some(letter) = step.letters.get(*handled) {
            if letter.is_expired() {
                self.done.expired += 1;
                *handled += 1;
                continue;
            }
            self.claim.confirm().await?;
            if let Some(source) = letter.found_in {
                let rest = &step.letters[*handled..];
                let other = rest.iter().position(|one| one.found_in != Some(source));
                let letters = &rest[..other.unwrap_or(rest.len())];
                let topic = letter.text(header::TOPIC).into_owned();
                let source = (topic.as_str(), source);
                let mut count = self.relist(step.at, source, letters, false).await?;
                if count == 0 {
                    // The wait for capacity may be long, and the caller may give it up.
                    self.claim.store(&step.progress(*handled)).await?;
                    count = self.relist(step.at, source, &letters[..1], true).await?;
                }
                *handled += count;
            } else {
                self.check_removed(letter).await?;
                self.replace(step.at, letter).await?;
                *handled += 1;
                // All readers of the topic would see a copy that is republished twice.
                self.claim.store(&step.progress(*handled)).await?;
            }
        }
        Ok(())
    }

    /// If the topic of a letter is not among the queue's, makes sure that it is not merely hidden from the caller.
    async fn check_removed(&mut self, letter: &Letter) -> Result<(), AdminError> {
        let Some(name) = letter.field::<TopicName>(header::TOPIC) else {
            return Ok(());
        };
        if self.topics.contains_key(name.as_str()) || self.last_removed.as_ref() == Some(&name) {
            return Ok(());
        }
        if let Err(error) = self.admin.describe_topic(name.as_str()).await
            && error.broker_code() != Some(ErrorCode::UnknownTopicOrPartition)
        {
            return Err(naming_right(self.queue, name.as_str(), error));
        }
        self.last_removed = Some(name);
        Ok(())
    }

    /// Has the leader list the originals of the first letters again, as many as it has capacity for. Returns their number.
    async fn relist(
        &mut self,
        at: TopicPartition,
        (topic, source): (&str, TopicPartition),
        mut letters: &[Letter],
        waits_for_capacity: bool,
    ) -> Result<usize, AdminError> {
        let (name, subject) = (topic_name(topic)?, format!("{topic}/{}", source.partition));
        let lost = loop {
            let request = redrive_request(self.queue, source, letters);
            let result = |response: m::SettleResponse| match only(response.partitions, &subject)? {
                one if one.error == ErrorCode::QueueFull && !waits_for_capacity => Ok(None),
                one => check(&subject, one.error, one.message).map(|()| Some(one.lost)),
            };
            let (core, key) = (self.admin.core(), (source.topic_id, source.partition));
            let response = core.ask_leader(&name, key, &request, result).await?;
            match response {
                Some(lost) => break lost,
                None if letters.len() == 1 => return Ok(0),
                None => letters = &letters[..letters.len() / 2],
            }
        };
        for letter in letters {
            let is_lost = |one: Original| {
                lost.iter()
                    .any(|range| (range.first..=range.last).contains(&one.offset))
            };
            if !letter.original.is_some_and(is_lost) {
                self.done.redriven += 1;
            } else if let Err(error) = self.replace(at, letter).await {
                // It has expired since it was read. Stopping here would repeat the later letters.
                self.done.skipped += 1;
                self.done.stopped.push(error);
            }
        }
        Ok(letters.len())
    }

    /// Handles a letter whose original is gone.
    async fn replace(&mut self, at: TopicPartition, letter: &Letter) -> Result<(), AdminError> {
        let record = &letter.record;
        let subject = format!(
            "the dead letter at offset {} of {}/{}",
            record.offset, self.dead, at.partition
        );
        let topic = letter
            .field::<String>(header::TOPIC)
            .and_then(|name| self.topics.get(&name));
        let obstacle = match (topic, letter.field::<String>(header::OMITTED)) {
            (None, _) => "the queue no longer has its topic".to_owned(),
            (_, Some(reason)) => format!("the letter is no complete copy: {reason}"),
            _ if !self.options.republish => "it can only be republished or skipped".to_owned(),
            (Some(topic), None) => {
                let place = letter
                    .original
                    .map(|one| one.at)
                    .filter(|(id, _)| *id == topic.topic_id);
                let mut copy = ProducerRecord::new(topic.name.as_str(), Bytes::new());
                copy.partition = place.map(|(_, partition)| partition);
                (copy.key, copy.value) = (record.key.clone(), record.value.clone());
                let was_never_delivered =
                    record.headers.get(header::DELIVERY_COUNT).flatten() == Some(b"0");
                for (name, value) in &record.headers {
                    // A record whose time cannot be read dies undelivered, and so would a copy with that time.
                    let is_fatal = name == header::NOT_BEFORE && was_never_delivered;
                    if !header::is_of_dead_letter(name) && !is_fatal {
                        copy.headers
                            .push((name.to_owned(), value.map(Bytes::copy_from_slice)));
                    }
                }
                let sent = self.send_copy(copy).await;
                sent.map_err(|error| failed(&subject, error.broker_code(), &error))?;
                self.done.republished += 1;
                return Ok(());
            }
        };
        if !self.options.skip_gone {
            let message = format!("its original is gone, and {obstacle}");
            return Err(AdminError::refused(
                &subject,
                ErrorCode::OffsetOutOfRange,
                Some(message),
            ));
        }
        self.done.skipped += 1;
        Ok(())
    }

    /// Compresses a copy that its topic refuses as too large, because the original may have fitted only in that form.
    async fn send_copy(&mut self, copy: ProducerRecord) -> Result<(), SendError> {
        let admin = self.admin;
        let new = |compression: Compression| {
            // A record may take half of the buffer, which is a limit and not an allocation.
            ProducerBuilder::new(Arc::clone(admin.core()))
                .buffer_bytes(2 * BATCH_BYTES_MAX_LIMIT as usize)
                .compression(compression)
                .build()
        };
        let plain = self.producer.get_or_insert_with(|| new(Compression::None));
        match plain.send(copy.clone()).await {
            Err(error) if error.broker_code() == Some(ErrorCode::BatchTooLarge) => {}
            result => return result.map(drop),
        }
        let compressing = self
            .compressing_producer
            .get_or_insert_with(|| new(Compression::Zstd));
        compressing.send(copy).await.map(drop)
    }
}

fn redrive_request(queue: &str, at: TopicPartition, letters: &[Letter]) -> m::SettleRequest {
    let offsets: BTreeSet<_> = letters
        .iter()
        .filter_map(|one| Some(one.original?.offset))
        .collect();
    let settlements = offsets.into_iter().map(|offset| m::Settlement {
        lease: m::LeasedRange {
            first: offset,
            last: offset,
            attempt: 0,
            epoch: LeaderEpoch::ZERO,
        },
        verdict: m::Verdict::Redrive,
        after_ms: None,
        reason: None,
    });
    m::SettleRequest {
        queue: queue.to_owned(),
        member_id: "redrive".to_owned(),
        partitions: vec![m::SettlePartition {
            at,
            token: None,
            settlements: settlements.collect(),
        }],
        leaving: None,
    }
}
