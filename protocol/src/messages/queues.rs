//! AlterQueue, DescribeQueue and ListQueues: the administration of queues.

use crate::codec::{wire_enum, wire_struct};
use crate::group_record::TopicPartition;
use crate::ids::{GroupEpoch, Offset, TopicName};

use super::{ConfigChange, ConfigEntry, HandledLetters, PartitionsOfTopic, QueuePage, QueueReport};

wire_enum! {
    /// How a queue came to be, which decides the defaults of its settings.
    pub enum QueueKind {
        /// Only settings are stored, for a share group that has had no member yet.
        Reserved = 0,
        /// A share group of Kafka's clients. It reads the topics that its members subscribe to.
        Shared = 1,
        /// Created on request. It reads the topics that it was given.
        Created = 2,
    }
}

wire_enum! {
    /// What a change expects of its queue.
    pub enum QueueAction {
        /// Change an existing queue.
        Change = 0,
        /// Create the queue.
        Create = 1,
        /// Change settings, whether or not the queue exists.
        Reserve = 2,
        /// Change the queue, or create it as a share group.
        Share = 3,
        /// Delete the queue.
        Delete = 4,
    }
}

wire_struct! {
    /// Creates, changes or deletes a queue. All changes are made, or none.
    pub struct AlterQueueRequest {
        /// The queue.
        pub queue: String;
        /// Whether it must exist.
        pub action: QueueAction;
        /// Changes of its settings.
        pub settings: Vec<ConfigChange>;
        /// Further topics to read.
        pub add_topics: Vec<TopicName>;
        /// Topics to forget, with their unfinished records.
        pub remove_topics: Vec<TopicName>;
        /// Pauses or resumes leasing.
        pub is_paused: Option<bool>;
        /// Replaces the state of these partitions. Their leases are lost.
        pub positions: Vec<QueuePosition>;
        /// Stores how far dead letters were redriven.
        pub redriven: Vec<RedrivePosition>;
        /// Whether to refuse the request while the queue has members.
        pub needs_no_members: bool;
        /// Whether to validate the request without making the change.
        pub validate_only: bool;
        /// Dead letters to mark as handled, in addition to those that are marked already.
        pub handled: Vec<HandledLetters>, since 2;
    }
}

wire_struct! {
    /// Where a queue continues in a partition.
    pub struct QueuePosition {
        /// The partition.
        pub at: TopicPartition;
        /// Every record from this offset on is delivered.
        pub next: Offset;
        /// The unfinished records before it, from DescribeQueue.
        pub pages: Vec<QueuePage>;
    }
}

wire_struct! {
    /// How far a partition of the dead-letter topic was redriven.
    pub struct RedrivePosition {
        /// The partition.
        pub at: TopicPartition;
        /// The first dead letter that was not redriven.
        pub next: Offset;
    }
}

wire_struct! {
    /// The result.
    pub struct AlterQueueResponse {
        /// The queue after the change, or before its deletion.
        pub definition: QueueDefinition;
        /// Whether the coordinator stores handled letters. One that only knows version 1 ignores them.
        pub stores_handled: bool, since 2;
    }
}

wire_struct! {
    /// What decides how a queue delivers records.
    pub struct QueueDefinition {
        /// How it came to be.
        pub kind: QueueKind;
        /// The settings that were given a value, by name.
        pub settings: Vec<ConfigEntry>;
        /// Whether leasing is paused.
        pub is_paused: bool;
    }
}

wire_struct! {
    /// Requests the state of a queue.
    pub struct DescribeQueueRequest {
        /// The queue.
        pub queue: String;
        /// Partitions whose unfinished records are wanted, for a backup.
        pub pages_of: Vec<TopicPartition>;
        /// Whether to include the handled dead letters.
        pub with_handled: bool, since 2;
    }
}

wire_struct! {
    /// A queue.
    pub struct DescribeQueueResponse {
        /// Its settings.
        pub definition: QueueDefinition;
        /// Its topics.
        pub topics: Vec<TopicName>;
        /// Its workers.
        pub members: Vec<QueueMember>;
        /// The partitions in which it has a position.
        pub partitions: Vec<QueuePartitionDescription>;
        /// How far its dead letters were redriven.
        pub redriven: Vec<RedrivePosition>;
        /// The handled dead letters; `None` if they were not requested.
        pub handled: Option<Vec<HandledLetters>>, since 2;
    }
}

wire_struct! {
    /// A worker.
    pub struct QueueMember {
        /// Its id.
        pub member_id: String;
        /// The rack.
        pub rack: Option<String>;
        /// Name of the client.
        pub client_name: String;
        /// Address of the client.
        pub client_host: String;
        /// Grows with every change of its assignment.
        pub epoch: GroupEpoch;
        /// The topics that it subscribes to.
        pub topics: Vec<TopicName>;
        /// The partitions from which it leases.
        pub assigned: Vec<PartitionsOfTopic>;
    }
}

wire_struct! {
    /// The state of a queue in a partition.
    pub struct QueuePartitionDescription {
        /// The partition.
        pub at: TopicPartition;
        /// Everything before this offset is done.
        pub first_unfinished: Offset;
        /// The first offset that the queue has not looked at.
        pub next: Offset;
        /// The unfinished records before `next`, at most a second ago.
        pub report: QueueReport;
        /// Records that were rejected or have used up their attempts.
        pub dead_total: u64;
        /// Records that were deleted before they were done.
        pub expired_total: u64;
        /// The unfinished records, if they were requested.
        pub pages: Vec<QueuePage>;
    }
}

wire_struct! {
    /// Requests the queues of a broker. Every broker answers for those that it coordinates.
    pub struct ListQueuesRequest {
        /// Whether to include names that have only settings.
        pub with_reserved: bool;
    }
}

wire_struct! {
    /// The queues.
    pub struct ListQueuesResponse {
        /// The queues, by name.
        pub queues: Vec<ListedQueue>;
        /// Coordinators on this broker that are reading their log: their queues are missing.
        pub loading: u32;
    }
}

wire_struct! {
    /// A queue of a list.
    pub struct ListedQueue {
        /// The queue.
        pub queue: String;
        /// How it came to be.
        pub kind: QueueKind;
        /// Number of workers.
        pub members: u32;
    }
}
