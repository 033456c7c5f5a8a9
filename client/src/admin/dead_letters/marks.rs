//! What a queue stores about its dead letters: for each partition of their topic, a position before which no letter is
//! pending, and a mark for each later letter that was handled out of turn.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, TopicName};
use highwater_protocol::messages::{self as m, HandledLetters, QueueAction};

use crate::admin::Admin;
use crate::admin::queues::{Call, about, refused, settings_of};
use crate::coordinators::Coordinated;
use crate::error::AdminError;

/// Most pages in one request, so that it fits into a small `network.frame.bytes.max`.
const PAGES_AT_ONCE: usize = 32;

/// The stored state of one partition of the dead-letter topic.
#[derive(Debug, Clone, Default)]
pub(super) struct Marks {
    pub(super) position: Offset,
    pages: BTreeMap<u64, HandledLetters>,
}

/// A change of [`Marks`].
pub(super) struct Progress {
    pub(super) at: TopicPartition,
    pub(super) position: Offset,
    pub(super) handled: Vec<HandledLetters>,
}

impl Marks {
    pub(super) fn by_partition(queue: &m::DescribeQueueResponse) -> BTreeMap<TopicPartition, Self> {
        let mut all = BTreeMap::<_, Self>::new();
        for one in &queue.redriven {
            all.entry(one.at).or_default().position = one.next;
        }
        for page in queue.handled.iter().flatten() {
            all.entry(page.at).or_default().add(page);
        }
        all
    }

    fn add(&mut self, page: &HandledLetters) {
        let Some(known) = self.pages.remove(&page.number) else {
            self.pages.insert(page.number, page.clone());
            return;
        };
        for merged in HandledLetters::of(page.at, known.offsets().chain(page.offsets())) {
            self.pages.insert(merged.number, merged);
        }
    }

    /// Follows a change that the coordinator has stored.
    pub(super) fn apply(&mut self, progress: &Progress) {
        self.position = progress.position;
        for page in &progress.handled {
            self.add(page);
        }
    }

    pub(super) fn has(&self, offset: Offset) -> bool {
        let page = self.pages.get(&(offset.get() / HandledLetters::OFFSETS));
        page.is_some_and(|page| page.contains(offset))
    }

    /// The marked offsets from `first` on.
    pub(super) fn offsets_from(&self, first: Offset) -> impl Iterator<Item = Offset> {
        let pages = self.pages.range(first.get() / HandledLetters::OFFSETS..);
        let offsets = pages.flat_map(|(_, page)| page.offsets());
        offsets.filter(move |offset| *offset >= first)
    }

    /// Marks before the position do not count, because the coordinator may have dropped them.
    pub(super) fn means_the_same_as(&self, other: &Self) -> bool {
        let first = self.position;
        first == other.position && self.offsets_from(first).eq(other.offsets_from(first))
    }
}

impl Progress {
    /// Only moves the position.
    pub(super) const fn to(at: TopicPartition, position: Offset) -> Self {
        Self {
            at,
            position,
            handled: Vec::new(),
        }
    }

    pub(super) fn request(&self, queue: &str) -> m::AlterQueueRequest {
        let (at, next) = (self.at, self.position);
        let mut request = marking(queue, &self.handled);
        request.redriven.push(m::RedrivePosition { at, next });
        request
    }
}

impl Admin {
    /// The letters that were redriven or discarded out of turn, for a copy of the queue. An older cluster has none.
    ///
    /// # Errors
    /// Those of [`Self::queue_state`].
    #[doc(hidden)]
    pub fn handled_letters<'a>(&'a self, name: &'a str) -> Call<'a, Vec<HandledLetters>> {
        Box::pin(async move {
            let queue = self.queue_with_marks(name).await?;
            Ok(queue.handled.unwrap_or_default())
        })
    }

    /// Adds to the letters that count as redriven or discarded. Repeating the call is harmless.
    ///
    /// # Errors
    /// [`AdminError`], also if the cluster is too old to store them. The first pages may be stored nevertheless.
    #[doc(hidden)]
    pub fn store_handled_letters<'a>(
        &'a self,
        name: &'a str,
        handled: Vec<HandledLetters>,
    ) -> Call<'a, ()> {
        Box::pin(async move {
            for pages in handled.chunks(PAGES_AT_ONCE) {
                self.alter_marks(marking(name, pages)).await?;
            }
            Ok(())
        })
    }

    pub(super) async fn queue_with_marks(
        &self,
        name: &str,
    ) -> Result<m::DescribeQueueResponse, AdminError> {
        let request = m::DescribeQueueRequest {
            queue: name.to_owned(),
            pages_of: Vec::new(),
            with_handled: true,
        };
        let (core, subject) = (self.core(), Coordinated::group(name));
        let response = core.ask_coordinator(&subject, || request.clone(), |_| None);
        response.await.map_err(|error| about(name, error))
    }

    pub(super) async fn alter_marks(
        &self,
        request: m::AlterQueueRequest,
    ) -> Result<(), AdminError> {
        let name = request.queue.as_str();
        let (core, subject) = (self.core(), Coordinated::group(name));
        let response = core.ask_coordinator(&subject, || request.clone(), |_| None);
        let response = response.await.map_err(|error| about(name, error))?;
        if !response.stores_handled && !request.handled.is_empty() {
            return Err(too_old(name));
        }
        Ok(())
    }
}

fn marking(queue: &str, handled: &[HandledLetters]) -> m::AlterQueueRequest {
    let mut request = m::AlterQueueRequest::new(queue, QueueAction::Change);
    request.handled = handled.to_vec();
    request
}

/// Only a cluster of release 0.4.0 can have so low a version.
pub(super) fn too_old(queue: &str) -> AdminError {
    let message = "redriving or discarding a selection of dead letters needs metadata.version 9: run `highwater cluster upgrade`";
    refused(queue, ErrorCode::Unsupported, message)
}

/// A name that has only settings counts as having no such topic, because joining it would make it a share group.
pub(super) fn dead_letter_topic(
    queue: &str,
    definition: &m::QueueDefinition,
) -> Result<TopicName, AdminError> {
    let exists = definition.kind != m::QueueKind::Reserved;
    let topic = settings_of(queue, definition)?.dead_letters;
    let message = "it has no dead-letter topic";
    let none = || refused(queue, ErrorCode::InvalidConfig, message);
    topic.filter(|_| exists).ok_or_else(none)
}
