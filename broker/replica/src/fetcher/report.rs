//! Reports to a leader how far `synced` logs are durable, as soon as that changes: beside the fetch that waits for
//! records. So an acknowledgement only takes one sync and one round trip.
//!
//! A report is a fetch that does not wait and asks for no bytes. If it is lost or refused, the next ordinary fetch makes up for it.

use std::collections::BTreeSet;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{FetchRequest, FetchResponse};

use super::Situation;
use super::request::{Draft, PartitionRequest};
use crate::following::{Source, Standing};
use crate::key::Key;
use crate::mutant::{Mutant, mutate};

impl Source {
    /// A report about these partitions; `None` if none of them is followed here any more. The leader neither
    /// waits nor sends records.
    pub fn report(&self, keys: &BTreeSet<Key>, now: &Situation) -> Option<FetchRequest> {
        let mut draft = Draft::new(&Situation {
            bytes_max: None,
            ..*now
        });
        for key in keys {
            if let Some(partition) = self.partition(*key)
                && let Some((ask, durable_end)) = partition.ask()
                && ask.leader == self.leader()
            {
                let requested = PartitionRequest {
                    partition,
                    ask,
                    standing: Standing::InSync,
                };
                draft.push(requested, durable_end, 0);
            }
        }
        (!draft.is_empty()).then(|| draft.into_parts().0)
    }

    /// The leader answered a report about these partitions, or did not (`None`). The next fetch makes up for
    /// what did not arrive. A fetch of a session would omit those partitions otherwise, because their logs
    /// have not grown.
    pub fn on_reported(&self, keys: &BTreeSet<Key>, response: Option<&FetchResponse>) {
        mutate!(LostReportForgotten => return);
        let Some(response) = response else {
            keys.iter().for_each(|key| self.unreported().mark(*key));
            return;
        };
        for topic in &response.topics {
            for result in &topic.partitions {
                if result.error != ErrorCode::None || result.diverging.is_some() {
                    self.unreported().mark((topic.topic_id, result.partition));
                }
            }
        }
    }
}
