//! Checks batches for topics with `key.schema.validation` or `value.schema.validation`.
//!
//! ```text
//! `id`, and all ids are known:  QuickCheck, on the network thread -> append
//! anything else:                `validator`, on a thread that may block -> append, or refuse
//!                                -> `look_up` what is missing -> `validator` again
//! ```
//!
//! - An id is refused only by a look-up that began after the request arrived. That look-up sees every acknowledged version (C4), so
//!   a version that was just registered passes.
//! - Only a response of the registry replaces or evicts what is known, so known ids pass during an outage. Unknown ids are not
//!   stored.
//! - The broker's own appends are not checked, because a refused dead letter would stop its queue.
//! - Only topics have the settings, so brokers cannot disagree, and no default shuts out topics without schemas.

mod look_up;
#[cfg(test)]
mod tests;
mod validator;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_config::{SchemaValidation, TopicConfig};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::record::UnpackedBatch;
use highwater_protocol::record_batch::Batches;
use highwater_replica::api_error::ApiError;
use highwater_replica::panics::contain;
use highwater_replica::partition::Partition;
use tokio::time::{Instant, timeout_at};

use self::validator::{Findings, Rules, Validator, has_known_ids};
use super::ProduceError;
use super::error::REJECTED_MAX;
use super::postponed::on_own_thread;
use super::preconditions::batch_bytes_max;
use crate::service::produce::decompression::Decompression;
use crate::shared::Resources;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::coordinators::Coordinators;
use crate::shared::demanded_schemas::{DemandingTopic, Subjects};

/// The first pass over the records can miss a version, and the second one its parsed schema.
const PASSES_MAX: usize = 3;
/// The longest time for which one pass keeps a thread.
const PASS_TIME_MAX: Duration = Duration::from_secs(10);
/// Reading the clock costs as much as validating a small record of Avro.
const RECORDS_PER_CLOCK_READING: usize = 8;

/// What a topic demands of its records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    key: SchemaValidation,
    value: SchemaValidation,
}

impl Demand {
    /// `None` if the topic takes any record.
    pub(super) fn of(config: &TopicConfig) -> Option<Self> {
        let (key, value) = (config.key_validation, config.value_validation);
        let is_any = key != SchemaValidation::None || value != SchemaValidation::None;
        is_any.then_some(Self { key, value })
    }
}

/// Lets batches with known ids pass without a wait. It never refuses one.
pub(super) struct QuickCheck {
    demand: Demand,
    subjects: Arc<Subjects>,
}

impl QuickCheck {
    /// `None` if the batches need a [`Validation`] in any case.
    pub(super) fn begin(
        shared: &Arc<Shared>,
        partition: &Partition,
        demand: Demand,
    ) -> Option<Self> {
        let subjects = look_up::usable(
            shared,
            &topic_of(&shared.cluster, &shared.coordinators, partition),
        )?;
        let needs_content = [demand.key, demand.value].contains(&SchemaValidation::Full);
        (!needs_content).then_some(Self { demand, subjects })
    }

    pub(super) fn passes(&self, batch: &UnpackedBatch<'_>) -> bool {
        batch.all(|record| has_known_ids(record, self.demand, &self.subjects))
    }
}

fn topic_of(
    cluster: &Cluster,
    coordinators: &Coordinators,
    partition: &Partition,
) -> Arc<DemandingTopic> {
    let (topic_id, _) = partition.key();
    let exists = |id| cluster.metadata.image().topic_by_id(id).is_some();
    let demanded = &coordinators.demanded_schemas;
    demanded.topic(topic_id, partition.topic(), exists)
}

/// The thorough check of one request, whose partitions share its limits.
pub(super) struct Validation {
    arrived: Instant,
    /// The end of all waits for the registry. The first wait sets it.
    deadline: Option<Instant>,
    decompression: Decompression,
}

impl Validation {
    pub(super) fn of(record_bytes: usize, resources: &Resources) -> Self {
        Self {
            arrived: Instant::now(),
            deadline: None,
            decompression: Decompression::of_bytes(record_bytes, &resources.limits.memory),
        }
    }

    /// Checks the verified batches for a partition.
    ///
    /// # Errors
    /// `SchemaMismatch`; `Busy` if the check needs the registry and that does not answer; those of [`Pass::run`].
    pub(super) async fn check(
        &mut self,
        shared: &Arc<Shared>,
        partition: &Partition,
        demand: Demand,
        records: &Bytes,
    ) -> Result<(), ProduceError> {
        let topic = topic_of(&shared.cluster, &shared.coordinators, partition);
        if look_up::usable(shared, &topic).is_none() {
            // Without a response, what is known stays in force.
            let deadline = self.deadline();
            look_up::catch_up(shared, &topic, self.arrived, deadline).await;
        }
        self.decompression.begin_partition();
        let pass = Pass {
            shared: Arc::clone(shared),
            topic: Arc::clone(&topic),
            demand,
            records: records.clone(),
            arrived: self.arrived,
            batch_bytes_max: batch_bytes_max(shared, &partition.config()),
            decompression: self.decompression.clone(),
        };
        let mut findings = self.run(pass.clone()).await?;
        let mut obstacle = None;
        for _ in 1..PASSES_MAX {
            if findings.is_complete() {
                break;
            }
            obstacle = self.learn(shared, &topic, &findings).await.err();
            if obstacle.is_some() {
                break;
            }
            findings = self.run(pass.clone()).await?;
        }
        // One bad record decides, even if others could not be validated.
        if let Some(reason) = findings.reason.take() {
            return Err(ProduceError::InvalidRecords {
                error: ApiError::new(ErrorCode::SchemaMismatch, reason),
                indexes: findings.refused,
            });
        }
        if findings.is_complete() {
            return Ok(());
        }
        shared.metrics.validation().undecided.inc();
        let obstacle = obstacle
            .as_deref()
            .unwrap_or("its schemas do not fit into the broker's cache");
        let message = format!(
            "topic {} cannot check the schema of a batch, so nothing was appended: {obstacle}",
            topic.name
        );
        Err(ApiError::new(ErrorCode::Busy, message).into())
    }

    fn deadline(&mut self) -> Instant {
        *self
            .deadline
            .get_or_insert_with(|| Instant::now() + look_up::TIME_LIMIT)
    }

    /// Gets from the registry what a pass has missed, or says why that failed.
    async fn learn(
        &mut self,
        shared: &Arc<Shared>,
        topic: &Arc<DemandingTopic>,
        findings: &Findings,
    ) -> Result<(), String> {
        const AWAY: &str = "the schema registry does not answer";
        let deadline = self.deadline();
        if !look_up::catch_up(shared, topic, self.arrived, deadline).await {
            return Err(AWAY.to_owned());
        }
        for &id in &findings.unparsed {
            match timeout_at(deadline, look_up::load(shared, topic, id)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return Err(format!("schema {id} cannot be loaded: {error}")),
                Err(_) => return Err(AWAY.to_owned()),
            }
        }
        Ok(())
    }

    /// Runs a pass on a thread that may block.
    async fn run(&mut self, mut pass: Pass) -> Result<Findings, ApiError> {
        let shared = Arc::clone(&pass.shared);
        let done = on_own_thread(&shared.coordinators, move || {
            // A validator that panics must not end the broker.
            let findings = contain(|| pass.run());
            (findings, pass.decompression)
        });
        let (findings, decompression) = done.await?;
        self.decompression = decompression;
        findings.map_err(|_| {
            ApiError::new(
                ErrorCode::InvalidBatch,
                "the validator has failed on a record of the batch",
            )
        })?
    }
}

/// One pass over the batches for a partition, with what is known when it runs.
#[derive(Clone)]
struct Pass {
    shared: Arc<Shared>,
    topic: Arc<DemandingTopic>,
    demand: Demand,
    records: Bytes,
    arrived: Instant,
    batch_bytes_max: u32,
    /// Each pass begins with the same budget, so that the batches count once.
    decompression: Decompression,
}

impl Pass {
    /// # Errors
    /// Those of [`Decompression::open`]; `BatchTooLarge` after [`PASS_TIME_MAX`].
    fn run(&mut self) -> Result<Findings, ApiError> {
        let (known, began) = (self.topic.known(), Instant::now());
        let demanded = &self.shared.coordinators.demanded_schemas;
        let parsed = |id: u32| demanded.parsed.lock().get(id);
        let mut validator = Validator::new(Rules {
            topic: self.topic.name.as_str(),
            demand: self.demand,
            subjects: &known.subjects,
            is_current: known.as_of >= Some(self.arrived),
            parsed: &parsed,
            memory_bytes: demanded.validation_bytes,
        });
        for (header, batch) in Batches::new(&self.records).map_while(Result::ok) {
            let (opened, _) = self
                .decompression
                .open(&header, batch, self.batch_bytes_max)
                .map_err(|error| error.to_api_error())?;
            for (index, record) in opened.iter().map_while(Result::ok).enumerate() {
                if (validator.may_be_slow || index.is_multiple_of(RECORDS_PER_CLOCK_READING))
                    && began.elapsed() > PASS_TIME_MAX
                {
                    let message = format!(
                        "validating the batch takes more than {PASS_TIME_MAX:?}; send smaller batches"
                    );
                    return Err(ApiError::new(ErrorCode::BatchTooLarge, message));
                }
                validator.look_at(&record);
                if validator.findings.refused.len() == REJECTED_MAX {
                    return Ok(validator.findings);
                }
            }
        }
        Ok(validator.findings)
    }
}
