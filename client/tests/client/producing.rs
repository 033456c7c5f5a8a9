//! The producer tells of every loss, and works whatever the sizes, the runtime, the options and the changes of a topic.

mod changed_topics;
mod ended_runtimes;
mod first_sends;
mod losses;
mod options;
mod sizes;

use std::time::Duration;

use highwater_client::{PendingAck, Producer, ProducerRecord, SendError};

use crate::support::eventually;

const SHORT: Duration = Duration::from_millis(200);

/// Calls `try_enqueue` until it takes the record.
async fn once_accepted(producer: &Producer, record: &ProducerRecord) -> PendingAck {
    let mut ack = None;
    let is_taken = || {
        ack = producer.try_enqueue(record.clone()).ok();
        ack.is_some()
    };
    eventually("the record is taken", is_taken).await;
    ack.unwrap()
}

fn rejection(producer: &Producer, record: ProducerRecord) -> SendError {
    producer.try_enqueue(record).unwrap_err().error
}
