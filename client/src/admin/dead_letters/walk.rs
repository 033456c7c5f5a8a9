//! Finds the pending letters of a selection, partition by partition and in steps of limited size.

use std::ops::Range;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, TopicName};
use highwater_protocol::messages::{self as m, HandledLetters};
use highwater_protocol::record::Record;

use super::letter::{Letter, Original};
use super::marks::{Marks, Progress, dead_letter_topic};
use super::seen::Seen;
use super::selection::LetterSelection;
use crate::admin::Admin;
use crate::admin::queues::refused;
use crate::admin::reading;
use crate::admin::reading::{naming_right, next_record, open};
use crate::error::AdminError;
use crate::range::Place;
use crate::reader::Reader;

/// Most letters of one step.
const LETTERS_MAX: usize = 500;

/// Most bytes that one step reads. Records that it passes count too, because its letters keep their receive buffers.
const BYTES_MAX: usize = 8 << 20;

/// Added to the size of each record, so that the marks of a step take only a few pages.
const RECORD_BYTES: usize = 256;

/// The part of a partition of the dead-letter topic that is still to be walked.
pub(super) struct Stretch {
    pub(super) at: TopicPartition,
    pub(super) cut: Option<Cut>,
    offsets: Range<Offset>,
    marks: Marks,
    reader: Option<Reader>,
    /// The error that has ended the previous step.
    failure: Option<AdminError>,
    /// The first letter that stays pending.
    first_left: Option<Offset>,
    takes_only_duplicates: bool,
    is_finished: bool,
}

/// The stored state reaches beyond the end of the log, as after an unclean election, and would hide new letters.
pub(super) struct Cut {
    /// Where to continue, without any marks.
    pub(super) position: Offset,
    pub(super) error: AdminError,
}

/// The selected letters among consecutive offsets.
pub(super) struct Step {
    pub(super) at: TopicPartition,
    /// In the order in which they are handled. Any order but that of their offsets needs marks.
    pub(super) letters: Vec<Letter>,
    /// Further letters about the jobs of this step or of earlier ones.
    duplicates: Vec<(Offset, Original)>,
    first_left: Option<Offset>,
    end: Offset,
}

impl Step {
    fn end_after(&self, handled: usize) -> Offset {
        let rest = self.letters[handled..].iter().map(|one| one.record.offset);
        rest.min().unwrap_or(self.end)
    }

    /// The duplicates that are passed once so many letters are handled. Each comes after the first letter of its job.
    pub(super) fn duplicates_after(&self, handled: usize) -> impl Iterator<Item = Offset> {
        let end = self.end_after(handled);
        let offsets = self.duplicates.iter().map(|(offset, _)| *offset);
        offsets.filter(move |offset| *offset < end)
    }

    /// What to store once so many letters are handled. It has marks only if an earlier letter stays pending.
    pub(super) fn progress(&self, handled: usize) -> Progress {
        self.progress_up_to(self.end_after(handled), handled)
    }

    /// The most marks that the step can need, in whichever order its letters are handled.
    pub(super) fn most_marks(&self) -> Progress {
        self.progress_up_to(self.end_after(0), self.letters.len())
    }

    fn progress_up_to(&self, end: Offset, handled: usize) -> Progress {
        let position = self.first_left.map_or(end, |left| left.min(end));
        let letters = self.letters[..handled].iter().map(|one| one.record.offset);
        let offsets = letters.chain(self.duplicates_after(handled));
        Progress {
            at: self.at,
            position,
            handled: HandledLetters::of(self.at, offsets.filter(|offset| *offset >= position)),
        }
    }
}

pub(super) struct Walk<'a> {
    admin: &'a Admin,
    queue: &'a str,
    pub(super) dead: TopicName,
    selection: LetterSelection,
    seen: Seen,
    /// Whether a further selected letter of a job counts as a duplicate even if it has another reason.
    pub(super) takes_jobs_once: bool,
}

impl<'a> Walk<'a> {
    /// Fixes the ends of all partitions, so that a job which dies again meanwhile is left to the next walk.
    pub(super) async fn begin(
        admin: &'a Admin,
        queue: &'a str,
        stored: &m::DescribeQueueResponse,
        selection: LetterSelection,
    ) -> Result<(Self, Vec<Stretch>), AdminError> {
        let walk = Self {
            admin,
            queue,
            dead: dead_letter_topic(queue, &stored.definition)?,
            selection,
            seen: Seen::default(),
            takes_jobs_once: false,
        };
        let topic = admin.describe_topic(walk.dead.as_str()).await;
        let topic = topic.map_err(|error| naming_right(queue, walk.dead.as_str(), error))?;
        let (mut all, mut stretches) = (Marks::by_partition(stored), Vec::new());
        for (at, bounds, end) in admin.locate(&topic, Place::End).await? {
            let mut marks = all.remove(&at).unwrap_or_default();
            let offsets = marks.position.max(bounds.start)..end;
            let cut = walk.find_cut(at, &marks, &offsets, bounds.end);
            if cut.is_some() {
                marks = Marks::default();
            }
            stretches.push(Stretch {
                at,
                cut,
                offsets,
                marks,
                reader: None,
                failure: None,
                first_left: None,
                takes_only_duplicates: false,
                is_finished: false,
            });
        }
        Ok((walk, stretches))
    }

    fn find_cut(
        &self,
        at: TopicPartition,
        marks: &Marks,
        offsets: &Range<Offset>,
        log_end: Offset,
    ) -> Option<Cut> {
        let (dead, partition) = (&self.dead, at.partition);
        let (from, end) = (offsets.start, offsets.end);
        let (position, message) = if from > log_end {
            let message = format!(
                "{dead}/{partition} was cut before offset {from}, where the last redrive ended: newer letters before offset {end} are not redriven"
            );
            (end, message)
        } else {
            // The log may have grown since it was cut, so any of the marks may lie on a new letter.
            let beyond = marks.offsets_from(log_end).next()?;
            let message = format!(
                "{dead}/{partition} was cut before offset {beyond}, whose letter was redriven or discarded: all letters from offset {from} on are pending again"
            );
            (from, message)
        };
        let error = refused(self.queue, ErrorCode::PreconditionFailed, &message);
        Some(Cut { position, error })
    }

    /// The next step, which may have no letters. Even an empty stretch has one, which moves the position to the log start.
    pub(super) async fn next(&mut self, stretch: &mut Stretch) -> Result<Option<Step>, AdminError> {
        if stretch.is_finished {
            return stretch.failure.take().map_or(Ok(None), Err);
        }
        let mut step = Step {
            at: stretch.at,
            letters: Vec::new(),
            duplicates: Vec::new(),
            first_left: stretch.first_left,
            end: stretch.offsets.start,
        };
        let mut bytes = 0;
        while !stretch.is_finished && step.letters.len() < LETTERS_MAX && bytes < BYTES_MAX {
            match self.read(stretch).await {
                // The reader starts over if the log is cut under it. The position must not follow it backwards.
                Ok(Some(record)) if record.offset < step.end => {
                    let (dead, partition) = (&self.dead, stretch.at.partition);
                    let message = format!("{dead}/{partition} was cut while it was being read");
                    let error = refused(self.queue, ErrorCode::PreconditionFailed, &message);
                    (stretch.failure, stretch.is_finished) = (Some(error), true);
                }
                Ok(Some(record)) => {
                    bytes += weight(&record);
                    step.end = record.offset.next();
                    self.classify(record, stretch, &mut step);
                }
                Ok(None) => {
                    step.end = step.end.max(stretch.offsets.end);
                    stretch.is_finished = true;
                }
                Err(error) => {
                    let error = naming_right(self.queue, self.dead.as_str(), error);
                    (stretch.failure, stretch.is_finished) = (Some(error), true);
                }
            }
        }
        (stretch.offsets.start, stretch.first_left) = (step.end, step.first_left);
        Ok(Some(step))
    }

    async fn read(&self, stretch: &mut Stretch) -> Result<Option<Record>, AdminError> {
        if stretch.reader.is_none() && !stretch.offsets.is_empty() {
            let (dead, offsets) = (self.dead.as_str(), stretch.offsets.clone());
            let reader = reading::reader_of(self.admin, dead, stretch.at.partition, offsets);
            stretch.reader = Some(open(dead, reader).await?);
        }
        match &mut stretch.reader {
            Some(reader) => next_record(self.queue, reader).await,
            None => Ok(None),
        }
    }

    fn classify(&mut self, record: Record, stretch: &Stretch, step: &mut Step) {
        let offset = record.offset;
        if stretch.marks.has(offset) {
            return;
        }
        let Some(letter) = Letter::of(self.queue, record) else {
            return;
        };
        let earlier = self.seen.is_selected(&letter);
        let may_repeat = earlier.is_some() || self.takes_jobs_once;
        let repeated = letter
            .original
            .filter(|one| may_repeat && self.seen.has_selected(*one));
        let may_take = repeated.is_some() || !stretch.takes_only_duplicates;
        let is_selected = earlier.unwrap_or_else(|| may_take && self.selection.matches(&letter));
        self.seen.note(&letter, is_selected);
        match (is_selected, repeated) {
            (true, Some(original)) => step.duplicates.push((offset, original)),
            (true, None) => step.letters.push(letter),
            (false, _) => step.first_left = step.first_left.or(Some(offset)),
        }
    }

    /// Leaves the letters of a step pending, except for the first `handled`, and likewise the rest of the stretch. What
    /// remains of both are the duplicates of letters that were handled.
    pub(super) fn leave(&mut self, stretch: &mut Stretch, step: &mut Step, handled: usize) {
        step.first_left = Some(step.progress(handled).position);
        for original in step.letters.drain(handled..).filter_map(|one| one.original) {
            self.seen.deselect(original);
        }
        step.duplicates
            .retain(|(_, original)| self.seen.has_selected(*original));
        (stretch.first_left, stretch.takes_only_duplicates) = (step.first_left, true);
    }
}

fn weight(record: &Record) -> usize {
    let length = |bytes: Option<&Bytes>| bytes.map_or(0, Bytes::len);
    let headers = record.headers.iter();
    let headers = headers.map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len));
    let content = length(record.key.as_ref()) + length(record.value.as_ref());
    RECORD_BYTES + content + headers.sum::<usize>()
}
