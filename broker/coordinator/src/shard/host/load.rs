//! Loads the map of a machine from the log, in steps, so that a broker that takes over many shards loads them side by side.

use bytes::Bytes;
use highwater_protocol::ids::Offset;
use highwater_protocol::record::{RecordIter, RecordLimits};
use highwater_protocol::record_batch::Batches;
use highwater_protocol::shard_record::UnreadableRecord;
use highwater_protocol::uptime_record::UptimeRecord;
use highwater_replica::panics::{Panicked, contain};
use highwater_storage::log::cold_read;
use highwater_storage::log::read_damage;
use highwater_storage::{ReadError, Recheck};

use super::{Partition, Serving, Shard, State, end};
use crate::shard::{At, Machine, ShardRecord};

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadStep {
    /// Take the next step.
    More,
    /// The shard serves, or its leader epoch is over.
    Done,
    /// The log cannot be read for now. The load begins again; pause before the next step.
    Failed(String),
    /// The log has a record that this build cannot read. The shard stays unavailable on this broker.
    Unreadable(String),
}

/// The part of the map that is loaded.
pub(super) struct Load<M> {
    machine: M,
    next: Offset,
}

enum LoadError {
    Read(ReadError),
    Unreadable { offset: Offset, reason: String },
}

impl<M: Machine> Load<M> {
    pub(super) fn new(partition: &Partition, settings: &M::Settings) -> Self {
        Self {
            machine: M::new(settings),
            next: partition.log().log_start(),
        }
    }

    /// Reads about `bytes_max` bytes of the log. Returns whether there are more.
    fn step(&mut self, partition: &Partition, bytes_max: usize) -> Result<bool, LoadError> {
        let log = partition.log();
        let slice = log.read(self.next, log.end(), bytes_max);
        let mut slice = slice.map_err(LoadError::Read)?;
        read_damage::recheck(log, &mut slice, Recheck::Always);
        cold_read::bring_in(log, &slice).map_err(LoadError::Read)?;
        for batch in Batches::new(&slice.records) {
            let unreadable = |reason: String| LoadError::Unreadable {
                offset: self.next,
                reason,
            };
            let (header, batch) = batch.map_err(|error| unreadable(error.to_string()))?;
            if !header.is_control && header.record_count > 0 {
                let batch = slice.records.slice_ref(batch);
                apply_batch(&mut self.machine, batch).map_err(unreadable)?;
            }
            self.next = header.next_offset();
        }
        Ok(self.next < log.end())
    }
}

fn apply_batch<M: Machine>(machine: &mut M, batch: Bytes) -> Result<(), String> {
    let records = RecordIter::new(batch, RecordLimits::default());
    for record in records.map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        if record.key.as_deref() == Some(UptimeRecord::KEY) {
            let uptime = UptimeRecord::from_value(record.value.as_ref());
            machine.recall(uptime.map_err(|error| error.to_string())?);
            continue;
        }
        let keyless = || UnreadableRecord::Damaged("it has no key".to_owned());
        let decoded = record
            .key
            .ok_or_else(keyless)
            .and_then(|key| M::Record::decode(&key, record.value.as_ref()));
        machine.apply(decoded.map_err(|error| error.to_string())?);
    }
    Ok(())
}

impl<M: Machine> Shard<M> {
    /// Loads about `bytes_max` bytes of the log. Blocks while the disk works. After a panic the load begins again, because
    /// the map may be changed by half.
    pub fn load_step(&self, bytes_max: usize, at: &At<'_>) -> LoadStep {
        let step = contain(|| self.try_load_step(bytes_max, at));
        step.unwrap_or_else(|Panicked| {
            *self.loading.lock() = Some(Load::new(&self.partition, &*self.settings));
            LoadStep::Failed("the coordinator panicked".to_owned())
        })
    }

    fn try_load_step(&self, bytes_max: usize, at: &At<'_>) -> LoadStep {
        let mut loading = self.loading.lock();
        let Some(load) = &mut *loading else {
            return LoadStep::Done;
        };
        let step = load.step(&self.partition, bytes_max);
        // Checked after the read: in another epoch the log may have other records at the same offsets.
        if self.partition.leads_in() != Some(self.epoch) {
            *loading = None;
            end(&mut self.state.lock());
            return LoadStep::Done;
        }
        match step {
            Ok(true) => return LoadStep::More,
            Ok(false) => {}
            Err(LoadError::Read(error)) => {
                *load = Load::<M>::new(&self.partition, &*self.settings);
                return LoadStep::Failed(error.to_string());
            }
            Err(LoadError::Unreadable { offset, reason }) => {
                *loading = None;
                let reason = format!(
                    "the coordinator's log has a record that cannot be read, in the batch at offset {offset}: {reason}"
                );
                let mut state = self.state.lock();
                if matches!(*state, State::Loading) {
                    *state = State::Unreadable(reason.as_str().into());
                }
                return LoadStep::Unreadable(reason);
            }
        }
        if let Some(Load { mut machine, next }) = loading.take() {
            machine.loaded(&self.at(at));
            let mut state = self.state.lock();
            if matches!(*state, State::Loading) {
                *state = State::Serving(Serving::new(&self.partition, machine, next, at.now));
            }
        }
        LoadStep::Done
    }
}
