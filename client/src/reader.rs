//! Reading records of chosen partitions.

mod added;
mod batch;
mod builder;
mod by_hand;
mod cursor;
mod fetch;
mod fetch_order;
mod gather;
mod intake;
mod leaders;
mod options;
mod outcome;
mod positions;
mod selector;
mod session;
mod session_policy;
mod source;
mod state;
mod truncation;

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use highwater_protocol::ids::{Offset, TopicId, TopicName};
use highwater_protocol::messages::TopicPartition;
use tokio::time::Instant;

use crate::error::ReadError;

pub(crate) use batch::Hold;
pub use batch::{ReadBatch, ReadRecord, Records};
pub use builder::ReaderBuilder;
pub(crate) use cursor::Cursor;
pub(crate) use fetch::ReaderCore;
pub(crate) use gather::poll_gather;
pub(crate) use intake::{Intake, Step};
pub use options::OutOfRange;
pub(crate) use options::{ReaderOptions, reading_options};
pub(crate) use positions::{Bounds, lookup_failed};
pub use positions::{Start, Until};
pub use selector::PartitionSelector;
pub(crate) use state::{Assigned, Key};

/// Reads the records of partitions of one or several topics, in order within each partition.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = highwater_broker::EmbeddedBroker::start().await?;
/// use highwater_client::{Client, NewTopic, Start, Until};
///
/// let client = Client::connect(broker.address().to_string()).await?;
/// # client.admin().create_topic(NewTopic::new("orders").partitions(1)).await?;
/// # client.producer().build().enqueue_many("orders", None, ["a", "b"]).await?.await?;
/// let mut reader =
///     client.reader("orders").start(Start::Beginning).until(Until::End).build().await?;
/// let mut seen = 0;
/// while let Some(batch) = reader.next_batch().await? {
///     for record in &batch {
///         let record = record?;
///         println!("{} {:?}", record.offset, record.value);
///         seen += 1;
///     }
/// }
/// assert_eq!(seen, 2);
/// # Ok(()) }
/// ```
///
/// A reader is also a `Stream` of its records. To share the work of reading, and to go on after a restart, use a
/// [`Consumer`](crate::Consumer).
///
/// **Prefetching.** The next fetch is in flight while the current batch is processed, up to
/// [`ReaderBuilder::prefetch_bytes`] ahead.
///
/// **No copies.** Batches and their records are slices of the receive buffer. The buffer is reused
/// when all of its slices are dropped, so copy data that is kept for long.
///
/// **Transactions.** Records of open and aborted transactions are not returned, unless
/// [`ReaderBuilder::isolation`] says so.
///
/// **Errors.** After a retriable error, the next call continues where the reader stopped. A damaged
/// batch or an offset out of range is reported at every call until [`Reader::seek`] sets a new
/// position. With [`ReaderBuilder::skip_damaged`] a damaged batch is reported once.
pub struct Reader {
    /// The topic of partitions that are named by their number alone.
    topic: TopicName,
    topics: BTreeMap<TopicId, TopicName>,
    intake: Intake,
    /// The batch whose records `next` is returning.
    current: Option<Cursor>,
    /// An error that came after the first records of a call.
    deferred: Option<ReadError>,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader")
            .field("positions", &self.positions())
            .finish_non_exhaustive()
    }
}

impl Reader {
    fn new(core: Arc<ReaderCore>, topic: TopicName, topics: BTreeMap<TopicId, TopicName>) -> Self {
        Self {
            topic,
            topics,
            intake: Intake::new(core),
            current: None,
            deferred: None,
        }
    }

    /// The topic that was given to [`Client::reader`](crate::Client::reader).
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The next available batch of any partition; `None` when every partition has reached the end
    /// that [`ReaderBuilder::until`] set.
    ///
    /// A batch has as many records as its producer put into it. After [`Reader::next`], it may be the rest of one.
    ///
    /// # Errors
    /// [`ReadError`]. Temporary failures are retried with backoff, and are only reported, as
    /// `Stalled`, when they last longer than the retry timeout.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing: the next call returns the same batch.
    pub async fn next_batch(&mut self) -> Result<Option<ReadBatch>, ReadError> {
        if let Some(error) = self.deferred.take() {
            return Err(error);
        }
        if let Some(rest) = self.current.take().and_then(Cursor::into_rest) {
            return Ok(Some(rest));
        }
        poll_fn(|cx| self.intake.poll_batch(cx)).await
    }

    /// The next record of any partition; `None` when every partition has reached the end that
    /// [`ReaderBuilder::until`] set.
    ///
    /// # Errors
    /// Like [`Reader::next_batch`].
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing: the next call returns the same record.
    pub async fn next(&mut self) -> Result<Option<ReadRecord>, ReadError> {
        poll_fn(|cx| self.poll_record(cx)).await
    }

    /// Waits for one record, and adds those that are there, up to `max` in all. Returns none when every partition has
    /// reached the end that [`ReaderBuilder::until`] set.
    ///
    /// # Errors
    /// Like [`Reader::next_batch`].
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing: the next call returns the same records.
    pub async fn next_records(&mut self, max: usize) -> Result<Vec<ReadRecord>, ReadError> {
        poll_fn(|cx| {
            ready!(self.intake.poll_yield(cx, Instant::now()));
            let mut deferred = None;
            let records = poll_gather(max, &mut deferred, || self.poll_record(cx));
            self.deferred = deferred;
            records
        })
        .await
    }

    fn poll_record(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<ReadRecord>, ReadError>> {
        loop {
            if let Some(current) = &mut self.current {
                match current.next() {
                    Ok(None) => self.current = None,
                    Ok(record) => return Poll::Ready(Ok(record)),
                    Err(error) => {
                        self.intake.core.rewind(current.key(), current.position());
                        self.current = None;
                        return Poll::Ready(Err(error));
                    }
                }
            }
            if let Some(error) = self.deferred.take() {
                return Poll::Ready(Err(error));
            }
            let Some(batch) = ready!(self.intake.poll_batch(cx))? else {
                return Poll::Ready(Ok(None));
            };
            self.current = Some(Cursor::new(batch));
        }
    }

    /// The next offset of each partition.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<TopicPartition, Offset> {
        self.named(self.offsets())
    }

    fn offsets(&self) -> BTreeMap<Key, Offset> {
        let mut positions = self.intake.core.positions();
        if let Some((key, from)) = self.intake.unpacking() {
            positions.insert(key, from);
        }
        if let Some(current) = self.current.as_ref().filter(|current| current.has_more()) {
            positions.insert(current.key(), current.position());
        }
        positions
    }

    /// The high watermark of each partition in the last response.
    #[must_use]
    pub fn high_watermarks(&self) -> BTreeMap<TopicPartition, Offset> {
        let offsets = self.intake.core.state.lock().high_watermarks();
        self.named(offsets)
    }

    fn named(&self, offsets: BTreeMap<Key, Offset>) -> BTreeMap<TopicPartition, Offset> {
        let offsets = offsets.into_iter();
        let named = offsets.filter_map(|((topic, partition), offset)| {
            let topic = self.topics.get(&topic)?.as_str();
            Some((TopicPartition::new(topic, partition), offset))
        });
        named.collect()
    }

    fn key(&self, partition: &impl PartitionSelector) -> Option<Key> {
        let (topic, partition) = partition.selected();
        let topic = topic.unwrap_or(self.topic.as_str());
        let mut topics = self.topics.iter();
        let (id, _) = topics.find(|(_, name)| name.as_str() == topic)?;
        Some((*id, partition))
    }

    /// Whether all records that could be read at the last response have been returned. Records of open transactions can be
    /// read when these have committed.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        let ends = self.intake.core.state.lock().ends();
        let mut positions = self.offsets().into_iter();
        positions.all(|(key, position)| ends.get(&key).is_some_and(|end| position >= *end))
    }

    /// Sets the position of a partition. Its prefetched batches are dropped.
    ///
    /// # Errors
    /// If the reader does not read that partition: [`ReadError::NotRead`] for a name, and
    /// [`ReadError::UnknownPartition`] for a number.
    #[allow(clippy::needless_pass_by_value)] // Callers pass numbers, names and references to them.
    pub fn seek(
        &mut self,
        partition: impl PartitionSelector,
        offset: Offset,
    ) -> Result<(), ReadError> {
        let key = self.key(&partition);
        self.current.take_if(|current| Some(current.key()) == key);
        if key.is_some_and(|key| self.intake.seek(key, offset)) {
            return Ok(());
        }
        Err(match partition.selected() {
            (Some(topic), partition) => ReadError::NotRead {
                partition: TopicPartition::new(topic, partition),
            },
            (None, partition) => {
                let read = self.positions().into_keys();
                let read = read.filter(|name| name.topic == self.topic.as_str());
                ReadError::UnknownPartition {
                    topic: self.topic.clone(),
                    partition,
                    partitions: u32::try_from(read.count()).unwrap_or(u32::MAX),
                }
            }
        })
    }

    /// Pauses partitions until they are resumed. They keep their prefetched batches, up to 32 MiB in all,
    /// which do not use the space of the others.
    ///
    /// A batch that is being decompressed, or whose records [`Reader::next`] is returning, is still
    /// returned.
    pub fn pause(&mut self, partitions: impl IntoIterator<Item = impl PartitionSelector>) {
        self.set_paused(partitions, true);
    }

    /// Resumes paused partitions.
    pub fn resume(&mut self, partitions: impl IntoIterator<Item = impl PartitionSelector>) {
        self.set_paused(partitions, false);
    }

    fn set_paused(&self, partitions: impl IntoIterator<Item: PartitionSelector>, paused: bool) {
        let keys = partitions.into_iter().filter_map(|name| self.key(&name));
        self.intake.core.set_paused(keys, paused);
    }
}

/// The records of [`Reader::next`]. The stream ends when every partition is read to its end, and not after an error.
impl Stream for Reader {
    type Item = Result<ReadRecord, ReadError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_record(cx).map(Result::transpose)
    }
}
