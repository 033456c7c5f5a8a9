//! Passes requests on to the queues of the shard. A name belongs to a consumer group or to a queue, never to both.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{AlterQueueRequest, DeletedGroup, QueueAction};

use super::effects::Effects;
use super::{GroupReply, Groups};
use crate::queues::{QueueReply, QueueRequest, Queues};
use crate::shard::ShardError;

impl Groups {
    /// The queues of the shard.
    #[must_use]
    pub const fn queues(&self) -> &Queues {
        &self.queues
    }

    pub(super) fn ask_queues(
        &mut self,
        request: QueueRequest,
        effects: &mut Effects<'_>,
    ) -> Result<QueueReply, ShardError> {
        let is_group = request
            .queue()
            .is_some_and(|name| self.groups.contains_key(name));
        let (records, reply) = self.queues.decide(request, is_group, effects.at)?;
        effects.queue_records = records;
        Ok(reply)
    }

    pub(super) fn delete_queue(
        &mut self,
        group_id: String,
        effects: &mut Effects<'_>,
    ) -> Result<GroupReply, ShardError> {
        let request = AlterQueueRequest {
            needs_no_members: true,
            ..AlterQueueRequest::new(&group_id, QueueAction::Delete)
        };
        self.ask_queues(QueueRequest::Alter(request), effects)?;
        Ok(GroupReply::Delete(DeletedGroup {
            group_id,
            error: ErrorCode::None,
            message: None,
        }))
    }
}
