//! Records that the application finishes one by one, from any task.

use std::fmt;
use std::future::poll_fn;
use std::ops::Deref;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::time::Instant;

use super::commits::Mark;
use super::group::Group;
use super::ledger::Receipt;
use super::{Commit, Consumer};
use crate::error::ConsumeError;
use crate::reader::{Cursor, Key, ReadRecord, poll_gather};

/// A record of [`Consumer::next_records`], which has to be marked when it is handled. It dereferences to the [`ReadRecord`].
///
/// For tests, `Delivery::from(record)` makes one that belongs to no consumer.
#[derive(Debug)]
#[must_use = "the group's offset does not pass a record until it is marked"]
pub struct Delivery {
    record: ReadRecord,
    marker: Marker,
}

impl Delivery {
    /// See [`Marker::mark`].
    pub fn mark(self) -> bool {
        self.marker.mark()
    }

    /// Its partition, with the ownership in which it was handed out.
    pub(super) fn owned(&self) -> Option<(Key, u64)> {
        let (_, receipt) = self.marker.0.as_ref()?;
        Some((receipt.key, receipt.ownership_epoch))
    }

    /// The record and its marker, for example to mark it later without keeping its memory.
    pub fn into_parts(self) -> (ReadRecord, Marker) {
        (self.record, self.marker)
    }
}

impl Deref for Delivery {
    type Target = ReadRecord;

    fn deref(&self) -> &ReadRecord {
        &self.record
    }
}

impl From<ReadRecord> for Delivery {
    fn from(record: ReadRecord) -> Self {
        let marker = Marker(None);
        Self { record, marker }
    }
}

/// Marks one record as handled, from any task or thread and in any order. The group's offset never passes a record that is not
/// marked, unless the application marks or commits a later batch of [`Consumer::next_batch`].
///
/// To drop it means that handling has failed, and the consumer reports [`ConsumeError::Unmarked`]. Only with
/// [`Commit::Handled`] does a dropped record count as handled, as soon as more records are requested, unless a panic has
/// dropped it. That mode cannot tell a handler that has finished from one that was cancelled or has returned an error.
#[must_use = "the group's offset does not pass a record until it is marked"]
pub struct Marker(Option<(Arc<Group>, Receipt)>);

impl Marker {
    /// Hands out the records between two positions.
    pub(super) fn open(group: &Arc<Group>, key: Key, before: Mark, end: Mark) -> Self {
        let receipt = group.ledger.lock().open(key, before, end, Instant::now());
        Self(Some((Arc::clone(group), receipt)))
    }

    /// Says that the record was handled. Returns `false` if that comes too late, because the partition was given up or its
    /// position was set anew. The record may then be handled again.
    pub fn mark(mut self) -> bool {
        let Some((group, receipt)) = self.0.take() else {
            return true;
        };
        // Locked until the position is marked, so that positions arrive in their order, and none after a seek.
        let mut ledger = group.ledger.lock();
        if !ledger.is_open(receipt) {
            return false;
        }
        match ledger.finish(receipt) {
            Some(position) => group.mark(receipt.key, position),
            None => {
                group
                    .member
                    .lock()
                    .may_commit(receipt.key, receipt.ownership_epoch, Instant::now())
            }
        }
    }
}

impl Drop for Marker {
    fn drop(&mut self) {
        if let Some((group, receipt)) = self.0.take() {
            if group.commit_mode == Commit::Handled && !std::thread::panicking() {
                group.ledger.lock().on_dropped(receipt);
            } else {
                group.ledger.lock().on_failed(receipt);
            }
            group.tell_application();
        }
    }
}

impl fmt::Debug for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Marker").finish_non_exhaustive()
    }
}

impl Consumer {
    /// Waits for one record, and adds those that are there, up to `max` in all, of any partitions. Returns none after
    /// [`Consumer::close`].
    ///
    /// [Mark](Delivery::mark) each record when it is handled. The marks are committed as [`Commit`] says, and with
    /// [`Commit::Manual`] by [`Consumer::commit_marks`]. Before the consumer gives up a partition, it waits for the records
    /// that the application holds of it, for most of the rebalance timeout or of the time to close.
    ///
    /// ```no_run
    /// # async fn f(client: highwater_client::Client) -> Result<(), highwater_client::ConsumeError> {
    /// use highwater_client::Start;
    ///
    /// let mut orders = client.consumer("billing").topics(["orders"]).start(Start::Beginning).build().await?;
    /// loop {
    ///     for order in orders.next_records(500).await? {
    ///         println!("{:?}", order.text());
    ///         order.mark();
    ///     }
    ///     orders.commit_marks().await?;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`Consumer::next_batch`], [`ConsumeError::Unmarked`], and [`ConsumeError::CommitsBatches`].
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing: the next call returns the same records.
    pub async fn next_records(&mut self, max: usize) -> Result<Vec<Delivery>, ConsumeError> {
        poll_fn(|cx| {
            if !ready!(self.poll_call(cx))? {
                return Poll::Ready(Ok(Vec::new()));
            }
            self.is_stream = false;
            let mut deferred = None;
            let mut is_first = true;
            let records = poll_gather(max, &mut deferred, || {
                self.poll_record(cx, std::mem::take(&mut is_first))
            });
            self.deferred = deferred;
            records
        })
        .await
    }

    /// The next record. Changes of the partitions are only told with `may_change`, so that no call returns records of a
    /// partition that it has given up.
    pub(super) fn poll_record(
        &mut self,
        cx: &mut Context<'_>,
        may_change: bool,
    ) -> Poll<Result<Option<Delivery>, ConsumeError>> {
        if self.group.commit_mode == Commit::BeforeHandling {
            let group = self.group.id();
            return Poll::Ready(Err(ConsumeError::CommitsBatches { group }));
        }
        loop {
            if let Some(delivery) = self.next_of_cursors()? {
                return Poll::Ready(Ok(Some(delivery)));
            }
            match ready!(self.poll_intake(cx))? {
                Some(batch) => self.cursors.push(Cursor::new(batch)),
                None if may_change => ready!(self.poll_group(cx))?,
                None => return Poll::Ready(Ok(None)),
            }
        }
    }

    /// The place of a batch whose records can be handed out now.
    pub(super) fn usable_cursor(&mut self) -> Option<usize> {
        if self.cursors.is_empty() {
            return None;
        }
        let (mut member, now) = (self.group.member.lock(), Instant::now());
        self.cursors.retain(|cursor| {
            member.decide_use(cursor.key(), cursor.batch().ownership_epoch(), now)
        });
        self.cursors
            .iter()
            .position(|cursor| !member.is_paused(cursor.key()))
    }

    fn next_of_cursors(&mut self) -> Result<Option<Delivery>, ConsumeError> {
        while let Some(place) = self.usable_cursor() {
            let cursor = &mut self.cursors[place];
            let (key, end) = (cursor.key(), Mark::after(cursor.batch()));
            match cursor.next() {
                Ok(Some(record)) => {
                    let (before, after) = (end.at(record.offset), end.at(cursor.position()));
                    let marker = Marker::open(&self.group, key, before, after);
                    return Ok(Some(Delivery { record, marker }));
                }
                Ok(None) => {
                    self.cursors.remove(place);
                    let mut ledger = self.group.ledger.lock();
                    if let Some(position) = ledger.pass(key, end) {
                        self.group.mark(key, position);
                    }
                }
                Err(error) => {
                    self.intake.core.rewind(key, cursor.position());
                    self.cursors.remove(place);
                    return Err(error.into());
                }
            }
        }
        Ok(None)
    }

    /// Deals with what the application has dropped without a mark.
    pub(super) fn settle_dropped(&self) -> Result<(), ConsumeError> {
        let group = &self.group;
        let mut ledger = group.ledger.lock();
        while let Some((key, position)) = ledger.finish_dropped() {
            group.mark(key, position);
        }
        while let Some((key, before)) = ledger.next_failure() {
            if group
                .member
                .lock()
                .decide_use(key, before.ownership_epoch, Instant::now())
            {
                return Err(ConsumeError::Unmarked {
                    group: group.id(),
                    partition: group.name_of(key),
                    offset: before.offset,
                });
            }
        }
        Ok(())
    }
}
