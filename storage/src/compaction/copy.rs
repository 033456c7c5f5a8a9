//! The last phase of a pass: copies adjacent segments without the records that a newer one replaces, and puts the copy
//! in place of its sources.

use highwater_protocol::ids::{Offset, Timestamp};

use super::batch_reader::BatchReader;
use super::fate::Fate;
use super::new_segment::NewSegment;
use super::outcomes::Unfinished;
use super::range::{self, SegmentInfo};
use super::swap::Source;
use super::{Compaction, Phase, Stop};
use crate::compaction::swap;
use crate::data_dir::layout::SegmentName;
use crate::error::StorageError;
use crate::log::Log;
use crate::log::aborted_index;
use crate::log::transactions::AbortedTransaction;
use crate::mutant::{Mutant, mutate};
use crate::segment::times;

/// A copy of adjacent segments in progress.
#[derive(Debug, Default)]
pub(super) struct Copying {
    sources: Vec<Source>,
    /// The source that is being read.
    current: usize,
    reader: Option<BatchReader>,
    /// `None` as long as nothing would change.
    target: Option<NewSegment>,
    /// Batches of the first source before this position were evaluated: they stay.
    evaluated_to: u64,
    /// Offsets of the markers that are left out.
    gone_markers: Vec<Offset>,
    /// The transactions at the start of the first source.
    unfinished: Unfinished,
}

impl Compaction {
    /// Copies segments. Returns whether all are done.
    pub(super) fn copy(&mut self, bytes_max: u64) -> Result<bool, Stop> {
        let Phase::Copying(mut from, copying) =
            std::mem::replace(&mut self.phase, Phase::Copying(Offset::ZERO, None))
        else {
            return Ok(false);
        };
        let Some(mut copying) = copying.or_else(|| self.next_copy(from)) else {
            return Ok(true);
        };
        let is_read = self.copy_some(&mut copying, bytes_max);
        if !is_read.inspect_err(|_| copying.discard(&self.log))? {
            self.phase = Phase::Copying(from, Some(copying));
            return Ok(false);
        }
        let is_done = self.put_in_place(&mut copying);
        if is_done.inspect_err(|_| copying.discard(&self.log))? {
            let last = copying.sources.last();
            from = last.map_or(from, |last| last.segment.end());
        } else {
            // The segments have changed, and those that there are now are copied.
            copying.discard(&self.log);
            self.rules.outcomes.unfinished = copying.unfinished;
        }
        self.phase = Phase::Copying(from, None);
        Ok(false)
    }

    /// The next segments to copy into one; `None` if there are no more.
    fn next_copy(&self, from: Offset) -> Option<Box<Copying>> {
        let list = self.log.segments.list();
        let first = list.partition_point(|segment| segment.base < from);
        let segments = list[first..].iter();
        let segments = segments.take_while(|segment| segment.base < self.rules.end);
        let options = self.log.options();
        let segment_bytes = options.segment_bytes_bounded();
        // More cannot be merged. Looking at all the others before each copy would take quadratic time.
        let mut bytes = 0;
        let segments = segments.take_while(|segment| {
            let has_capacity = bytes <= segment_bytes;
            bytes += segment.log_bytes();
            has_capacity
        });
        let mut sources: Vec<_> = segments.map_while(Source::of).collect();
        let infos = sources.iter().map(|one| SegmentInfo::of(&one.segment));
        let infos: Vec<_> = infos.collect();
        sources.truncate(range::merged(&infos, segment_bytes, options.retention_ms));
        (!sources.is_empty()).then(|| {
            Box::new(Copying {
                sources,
                unfinished: self.rules.outcomes.unfinished.clone(),
                ..Copying::default()
            })
        })
    }

    /// Copies some batches. Returns whether all sources were read.
    fn copy_some(&mut self, copying: &mut Copying, bytes_max: u64) -> Result<bool, Stop> {
        if copying.sources.len() > 1 && copying.target.is_none() {
            copying.begin_target(&self.log)?;
        }
        let mut bytes = 0;
        while bytes < bytes_max {
            let Some(source) = copying.sources.get(copying.current) else {
                return Ok(true);
            };
            let source = source.clone();
            let segment = &source.segment;
            let reader = match &mut copying.reader {
                Some(reader) => reader,
                none => {
                    self.begin_segment(segment)?;
                    let start = (0, segment.base);
                    match BatchReader::open(&self.log.shared, &source, start) {
                        Ok(reader) => none.insert(reader),
                        // Trimmed: `put_in_place` finds out.
                        Err(_) if segment.is_gone() => return Ok(true),
                        Err(error) => return Err(Stop::Failed(StorageError::Io(error))),
                    }
                }
            };
            let next = match reader.next() {
                Ok(next) => next,
                Err(trouble) => return Err(self.stop(&source, trouble)),
            };
            let mut changes_at = None;
            let counts = self.rules.counts;
            if let Some(found) = &next {
                let is_evaluated = copying.current == 0 && found.position < copying.evaluated_to;
                let fate = if is_evaluated {
                    Fate::Stay
                } else {
                    self.rules.evaluate(&found.header, found.bytes)
                };
                let mut stays = true;
                match (&mut copying.target, fate) {
                    (None, Fate::Stay | Fate::Go { is_news: false }) => {}
                    (None, _) => changes_at = Some(found.position),
                    (Some(target), fate) => {
                        stays = !matches!(fate, Fate::Go { .. });
                        let put = match fate {
                            Fate::Stay => target.push(found.bytes),
                            Fate::Thin(batch) => target.push(&batch),
                            Fate::Empty(batch) => target.push(&batch),
                            Fate::Go { .. } => {
                                target.leave_out(&found.header, self.rules.is_reclaim)
                            }
                        };
                        put.map_err(StorageError::Io)?;
                    }
                }
                if !is_evaluated && changes_at.is_none() {
                    self.rules.outcomes.on_batch(&found.header, stays);
                }
                if found.header.is_control && !stays {
                    copying.gone_markers.push(found.header.base_offset);
                }
            }
            let is_over = next.is_none();
            let read = reader.take_bytes();
            let written = copying.target.as_mut().map_or(0, NewSegment::take_bytes);
            self.report.read_bytes += read;
            self.report.written_bytes += written;
            bytes += read + written + std::mem::take(&mut self.rules.unfolded_bytes);
            if let Some(position) = changes_at {
                // Only now is a copy worth its cost. It begins with the batches that stay, and this one is evaluated again.
                self.rules.counts = counts;
                copying.evaluated_to = position;
                copying.reader = None;
                copying.begin_target(&self.log)?;
            } else if is_over {
                copying.current += 1;
                copying.reader = None;
            }
        }
        Ok(false)
    }

    /// Replaces the sources by their copy, if there is one. Returns `false` if they have changed since. Then, and after an
    /// error, the copy must be discarded.
    fn put_in_place(&mut self, copying: &mut Copying) -> Result<bool, Stop> {
        let Some(target) = &mut copying.target else {
            let mut sources = copying.sources.iter();
            return Ok(sources.all(|source| !source.segment.is_gone()));
        };
        let disk = self.log.shared.disk();
        let first_append = copying.sources[0].segment.first_append();
        let mut aborted = Vec::new();
        for source in &copying.sources {
            // The copy inherits the time of its sources, and is not checked again.
            times::check_floor(&self.log, &source.segment)?;
            match aborted_index::aborted_of(&self.log, &source.segment) {
                Ok(found) => aborted.extend(found.iter().copied()),
                Err(_) if source.segment.is_gone() => return Ok(false),
                Err(error) => return Err(self.log.cannot_read(error).into()),
            }
        }
        // An entry without its marker would make readers leave out what the producer has written since.
        let has_marker = |one: &AbortedTransaction| {
            mutate!(
                copying.gone_markers.binary_search(&one.marker).is_err(),
                EntryOutlivesMarker => true
            )
        };
        aborted.retain(has_marker);
        // The offsets of removed records stay valid for as long as the records would have stayed.
        let sources = copying.sources.iter();
        let written_ms = sources.map(|source| source.segment.written_ms()).max();
        let mut swap = || {
            let time = target.keep_time(disk, written_ms.unwrap_or(i64::MIN))?;
            let seal = target.finish(disk, first_append.map(Timestamp::millis), time, &aborted)?;
            swap::replace_segments(&self.log, &copying.sources, &seal, time)
        };
        let swapped = swap();
        self.report.written_bytes += target.take_bytes();
        Ok(swapped?)
    }
}

impl Copying {
    fn begin_target(&mut self, log: &Log) -> Result<(), StorageError> {
        let generations = self.sources.iter().map(|source| source.segment.generation);
        let name = SegmentName {
            base: self.sources[0].segment.base,
            generation: generations.max().unwrap_or(0) + 1,
        };
        let interval = log.options().index_interval_bytes;
        let target = NewSegment::create(&log.shared, &log.dir, name, interval)?;
        self.target = Some(target);
        Ok(())
    }

    pub(super) fn discard(&mut self, log: &Log) {
        // Once the log is offline, another one may have taken its directory.
        if let Some(target) = self.target.take()
            && log.check_online().is_ok()
        {
            target.discard(log.shared.disk());
        }
    }
}
