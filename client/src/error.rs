//! One error type per operation; each says whether trying again can help, whether its effect may
//! have happened all the same, and has a stable name for scripts and metrics.
//!
//! All of them are cheap to clone, because one failed batch fails many acknowledgements.

mod admin;
mod consume;
mod queue;
mod read;
mod send;
mod transaction;

pub use admin::AdminError;
pub use consume::ConsumeError;
pub use highwater_transport::{CallFault, ConnectError, RequestError};
pub use queue::QueueError;
pub use read::ReadError;
pub use send::{CloseError, PartlyEnqueued, Rejected, SendError, Undelivered};
pub use transaction::TransactionError;
pub(crate) use transaction::has_ended;
