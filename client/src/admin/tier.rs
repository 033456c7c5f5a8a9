//! Tiered storage: its state, checks and repairs.

use highwater_protocol::codec::Reserved;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{
    self as m, DescribeTierResponse, DropTierPartition, TierAction, TierCheck,
};

use super::Admin;
use super::offsets::topic_name;
use crate::error::AdminError;

impl Admin {
    /// What one broker knows about the store, and about its tiered replicas: those of one topic, or all.
    ///
    /// # Errors
    /// [`AdminError`] if the broker does not respond, has a build without tiered storage, or denies access.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_tier(
        &self,
        node: NodeId,
        topic_id: Option<TopicId>,
    ) -> Result<DescribeTierResponse, AdminError> {
        self.ask_broker(node, &m::DescribeTierRequest { topic_id })
            .await
    }

    /// Has the leader check all objects of a partition, and treat their faults as `action` says. With `deep` it reads every
    /// byte. The request timeout applies to each step, not to the whole.
    ///
    /// # Errors
    /// [`AdminError`] if the partition is not tiered, or its leader or the store does not respond. Earlier repairs remain.
    ///
    /// # Cancel safety
    /// Dropping the future ends the check after the present step.
    pub async fn check_tier(
        &self,
        topic: &str,
        partition: PartitionId,
        deep: bool,
        action: TierAction,
    ) -> Result<TierCheck, AdminError> {
        let name = topic_name(topic)?;
        let topic_id = self.present_id(&name).await?;
        let (core, at) = (self.core(), (topic_id, partition));
        let mut request = m::CheckTierRequest {
            topic_id,
            partition,
            from: Offset::ZERO,
            deep,
            action,
            reserved: Reserved,
        };
        let mut all: TierCheck = core.ask_leader(&name, at, &request, Ok).await?;
        while let Some(from) = all.next {
            request.from = from;
            let more = core.ask_leader(&name, at, &request, Ok).await?;
            if more.next.is_some_and(|next| next <= from) {
                return Err(AdminError::incomplete(format!(
                    "{name}/{partition} from offset {from}"
                )));
            }
            all.objects = all.objects.saturating_add(more.objects);
            all.bytes = all.bytes.saturating_add(more.bytes);
            all.next = more.next;
            // Every step reports a lost manifest.
            all.faults.retain(|fault| !more.faults.contains(fault));
            all.faults.extend(more.faults);
        }
        Ok(all)
    }

    /// Turns tiered storage off for a topic with `tiered=paused`, and deletes the records before the given starts. Each
    /// must be the highest `local_start` of the partition, taken after all its replicas have reported `is_paused`.
    ///
    /// # Errors
    /// [`AdminError`] if the topic is not paused. See its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn drop_tier(
        &self,
        topic_id: TopicId,
        partitions: Vec<DropTierPartition>,
    ) -> Result<(), AdminError> {
        let request = m::DropTierRequest {
            topic_id,
            partitions,
        };
        self.core().ask_any(&request).await?;
        Ok(())
    }
}
