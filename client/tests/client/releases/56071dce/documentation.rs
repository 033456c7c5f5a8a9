//! The examples in the API documentation and the manual of 56071dce, without those that earlier releases have too.
//! They only have to compile.

use highwater_client::{Client, QueueError};

async fn client_queue(client: Client) -> Result<(), QueueError> {
    let mut jobs = client.queue("mail").prefetch(16).build().await?;
    while let Some(job) = jobs.next().await? {
        match job.record().text() {
            Some(_) => job.accept().await?,
            None => job.reject("this is no text").await?,
        }
    }
    Ok(())
}

/// The error of the function that the manual leaves to its reader.
struct SendError {
    is_temporary: bool,
}

impl SendError {
    fn is_temporary(&self) -> bool {
        self.is_temporary
    }
}

impl std::fmt::Display for SendError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("the mail was not sent")
    }
}

async fn send<R>(_record: R) -> Result<(), SendError> {
    Ok(())
}

async fn manual_queues(client: Client) -> Result<(), QueueError> {
    let mut jobs = client.queue("mail").prefetch(16).build().await?;
    while let Some(job) = jobs.next().await? {
        match send(job.record()).await {
            Ok(()) => job.accept().await?, // returns when committed
            Err(error) if error.is_temporary() => job.retry().await?,
            Err(error) => job.reject(error.to_string()).await?,
        }
    }
    Ok(())
}
