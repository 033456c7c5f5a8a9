//! The logs of the fake broker.

use std::collections::HashMap;

use bytes::Bytes;
use highwater_client::{LeaderEpoch, Offset, TopicId};
use highwater_conformance::log::{Log, Refused};
use highwater_protocol::record::BatchRecords;
use highwater_protocol::record_batch::{Batches, verify_batch};

/// A topic.
pub(super) struct Topic {
    pub(super) id: TopicId,
    pub(super) partitions: Vec<Partition>,
}

/// A partition.
pub(super) struct Partition {
    pub(super) log: Log,
    pub(super) leader: Option<u32>,
    pub(super) epoch: u32,
}

/// All topics by name.
pub(super) type Topics = HashMap<String, Topic>;

impl Partition {
    pub(super) fn led_by(node: u32) -> Self {
        Self {
            log: Log::default(),
            leader: Some(node),
            epoch: 0,
        }
    }

    /// See [`Log::append`]. An invalid batch fails the test.
    pub(super) fn append(&mut self, records: &Bytes) -> Result<Option<Offset>, Refused> {
        let mut batches = Batches::new(records);
        let batch = batches.next().expect("the client sends a batch");
        let (_, bytes) = batch.expect("the client sends whole batches");
        assert!(batches.next().is_none(), "one batch per partition");
        verify_batch(bytes).expect("the client sends valid batches");
        self.log.append(records, LeaderEpoch::new(self.epoch))
    }
}

/// A record in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    pub offset: u64,
    pub key: Option<Vec<u8>>,
    pub value: Vec<u8>,
    /// Index of the record's batch in the partition.
    pub batch: usize,
}

/// Decodes a log, without markers.
pub(super) fn records(log: &Log) -> Vec<Appended> {
    let mut all = Vec::new();
    for (batch, (_, bytes)) in log.batches.iter().enumerate() {
        let records = BatchRecords::open(bytes.clone(), Default::default()).unwrap();
        if records.header().is_control {
            continue;
        }
        for record in &records {
            let record = record.unwrap();
            all.push(Appended {
                offset: record.offset.get(),
                key: record.key.map(<[u8]>::to_vec),
                value: record.value.unwrap_or_default().to_vec(),
                batch,
            });
        }
    }
    all
}
