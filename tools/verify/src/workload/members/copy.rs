//! An application that reads a topic and writes another one exactly once: its records and its offsets
//! count together or not at all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use highwater_client::{
    Client, Consumer, ProducerRecord, ReadBatch, TransactionError, TransactionalProducer,
};
use tokio::time::timeout;

use super::{COMMIT_EVERY, End, Member, MemberError, MemberEvent, PAUSE, next_batch};
use crate::event::Moment;

/// The coordinator aborts a transaction that is open for longer.
const TRANSACTION: Duration = Duration::from_secs(20);

/// Longest wait for more records in a transaction.
const MORE_WITHIN: Duration = Duration::from_millis(10);

/// One transaction of so many is aborted although nothing is wrong.
const ABORT_EVERY: u32 = 8;

/// Writes the copies.
#[derive(Debug)]
pub(super) struct Copier {
    producer: TransactionalProducer,
    topic: Arc<str>,
}

/// How a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ended {
    Committed,
    Aborted,
    /// It is left open.
    Killed,
}

impl Member {
    /// Starts the producer, and ends a transaction that its predecessor has left open.
    pub(super) async fn copier(
        &self,
        client: &Client,
        topic: &Arc<str>,
    ) -> Result<Copier, TransactionError> {
        let id = format!("{}-{}", self.team.group.name, self.number);
        let builder = client.transactional(id).timeout(TRANSACTION);
        let (producer, topic) = (builder.build().await?, Arc::clone(topic));
        Ok(Copier { producer, topic })
    }

    /// Copies records in a transaction, from this batch on. Returns how the life of the member ends,
    /// if it does.
    pub(super) async fn copy(
        &self,
        consumer: &mut Consumer,
        copier: &mut Copier,
        first: (Moment, ReadBatch),
        interruption: Option<MemberEvent>,
    ) -> Result<Option<End>, MemberError> {
        match self.transact(consumer, copier, first, interruption).await {
            Ok(Ended::Committed) => return Ok(None),
            Ok(Ended::Killed) => return Ok(Some(End::Killed)),
            Ok(Ended::Aborted) => {}
            Err(MemberError::Transaction(error))
                if error.is_retriable() || matches!(error, TransactionError::InDoubt { .. }) =>
            {
                tracing::debug!(%error, "{} copies again", self.process);
                tokio::time::sleep(PAUSE).await;
                copier.producer.settle().await?;
            }
            Err(error) => return Err(error),
        }
        consumer.rewind().await?;
        for owned in self.owned.lock().values_mut() {
            owned.place = None;
        }
        Ok(None)
    }

    async fn transact(
        &self,
        consumer: &mut Consumer,
        copier: &mut Copier,
        first: (Moment, ReadBatch),
        interruption: Option<MemberEvent>,
    ) -> Result<Ended, MemberError> {
        let transaction = copier.producer.begin().await?;
        let until = Instant::now() + COMMIT_EVERY;
        let mut copied: BTreeMap<u32, ReadBatch> = BTreeMap::new();
        let mut next = Some(first);
        while let Some((at, batch)) = next.take() {
            self.handle(at, &batch)?;
            for record in &batch {
                let value = record?.value.unwrap_or_default().to_vec();
                let copy = ProducerRecord::new(Arc::clone(&copier.topic), value);
                let copy = copy.partition(batch.partition());
                // The commit waits for all acknowledgements.
                let _pending = transaction.enqueue(copy).await?;
            }
            copied.insert(batch.partition().get(), batch);
            if Instant::now() < until {
                let more = next_batch(consumer, &self.shared.recorder);
                if let Ok((at, batch)) = timeout(MORE_WITHIN, more).await {
                    next = batch?.map(|batch| (at, batch));
                }
            }
        }
        match interruption {
            // Suspends also the client's tasks, which run on this thread.
            Some(MemberEvent::Suspend(time)) => thread::sleep(time),
            Some(_) => return Ok(Ended::Killed),
            None => {}
        }
        for batch in copied.values() {
            transaction.commit_offsets(consumer, batch).await?;
        }
        let number = self.transactions.fetch_add(1, Ordering::Relaxed);
        if number % ABORT_EVERY == ABORT_EVERY - 1 {
            transaction.abort().await?;
            return Ok(Ended::Aborted);
        }
        transaction.commit().await?;
        Ok(Ended::Committed)
    }
}
