//! Administration: topics, their settings and offsets, consumer groups, queues, transactions, and the cluster.

mod acls;
mod batches;
mod brokers;
mod cluster;
mod dead_letters;
mod descriptions;
mod groups;
mod handovers;
mod identities;
mod load;
mod log_level;
mod lost_responses;
mod offsets;
mod peek;
mod queues;
mod quotas;
mod reading;
mod requests;
mod settings;
mod throttles;
mod tier;
mod tier_flush;
mod topics;
mod transactions;
mod types;

use std::sync::Arc;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;

use crate::client::ClientCore;
use crate::error::AdminError;

pub use brokers::PerBroker;
pub use dead_letters::{
    DeadLetter, DeadLetters, Discarded, LetterSelection, ReasonCount, Redrive, Redriven,
};
pub use descriptions::{
    AbsentNode, BalanceStatus, BrokerDescription, ClusterDescription, PartitionOutcome,
    QuorumDescription,
};
pub use groups::GroupList;
pub use highwater_protocol::messages::{
    GroupEngine, GroupState, ListedGroup, ListedTransaction, Listener, ListenerSecurity, LogLevel,
    RaiseMetadataVersionResponse, ReloadCertificatesResponse, SetReplicasResponse,
};
pub use highwater_protocol::transaction_record::TransactionState;
pub use highwater_protocol::views::{
    GroupDescription, GroupMember, GroupPosition, TransactionDescription,
};
pub use identities::UserChange;
pub use load::{ClusterRates, LoadQuery, TopicTotals, sum_current, sum_history, sum_topics};
pub(crate) use lost_responses::leaves_doubt;
pub use peek::{Peek, Peeked, QueuedJob};
pub use queues::{NewQueue, QueueList};
pub use settings::{ClusterSettings, ComparedSetting, SettingValue};
pub use tier_flush::{FlushedPartition, TierFlush};
pub use transactions::{OpenTransaction, OpenTransactions, TransactionList};
pub use types::{
    ApiLoad, BrokerDiagnostics, BrokerLoad, CertificateExpiry, ConfigDescription, ConfigSource,
    CreatedTopic, Election, FollowerLag, Latency, LoadPeriod, MetricValue, MoveProgress,
    MoveReason, NewTopic, PartitionDescription, PartitionName, PartitionOffset, PlannedMove,
    QuorumMember, ReplicaLoad, ReplicaMove, TopicDescription, TopicLoad, TrimmedPartition,
};

/// Topics that one call asks about at the same time.
const TOPICS_AT_ONCE: usize = 64;

/// Makes calls that are about one topic each. The results keep their order, and the first error ends the other calls.
async fn about_topics<T>(
    calls: Vec<impl Future<Output = Result<T, AdminError>>>,
) -> Result<Vec<T>, AdminError> {
    let results = stream::iter(calls).buffered(TOPICS_AT_ONCE);
    results.try_collect().await
}

/// The administrative calls of a [`Client`](crate::Client).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = highwater_broker::EmbeddedBroker::start().await?;
/// use highwater_client::{Client, NewTopic};
///
/// let client = Client::connect(broker.address().to_string()).await?;
/// let admin = client.admin();
/// let topic = NewTopic::new("orders").partitions(3).config("retention.ms", "604800000");
/// admin.create_topic(topic.if_not_exists()).await?;
///
/// let topic = admin.describe_topic("orders").await?;
/// assert_eq!(topic.partitions.len(), 3);
/// # Ok(()) }
/// ```
///
/// Read requests are retried after a pause while that is useful, for at most the client's request
/// timeout. Changes are only retried if they were certainly not made, or if repeating them has no
/// further effect. A creation or deletion whose response was lost is finished if the client has seen
/// what existed before. Otherwise the error's [`AdminError::may_have_committed`] is true.
///
/// Each call sees a topic as it is at the time of the call, however long the client has existed. An `Admin` may be kept, and
/// used on any runtime.
#[derive(Debug, Clone)]
pub struct Admin {
    home: Arc<ClientCore>,
}

impl Admin {
    pub(crate) fn new(core: Arc<ClientCore>) -> Self {
        Self { home: core }
    }

    /// The core on which the present caller can rely.
    fn core(&self) -> &Arc<ClientCore> {
        if Arc::ptr_eq(&self.home.for_caller(), &self.home) {
            return &self.home;
        }
        let twin = self.home.twin.get().and_then(Option::as_ref);
        twin.unwrap_or(&self.home)
    }

    /// Sends a request to any broker, which forwards it to the controller. Retries for at most the
    /// request timeout while the controller is unreachable or busy. `code` finds such an error in
    /// a response.
    async fn ask<R: Request>(
        &self,
        request: &R,
        code: impl Fn(&R::Response) -> Option<ErrorCode>,
    ) -> Result<R::Response, AdminError> {
        let passing = |response: &R::Response| {
            let code = code(response);
            matches!(code, Some(ErrorCode::NotController | ErrorCode::Busy))
        };
        let (_, response) = self.core().ask_until(request, passing, Vec::new()).await?;
        Ok(response)
    }
}

/// The only result of a request about one topic.
fn only<T>(results: Vec<T>, subject: &str) -> Result<T, AdminError> {
    let first = results.into_iter().next();
    first.ok_or_else(|| AdminError::incomplete(subject))
}

fn check(subject: &str, error: ErrorCode, message: Option<String>) -> Result<(), AdminError> {
    match error {
        ErrorCode::None => Ok(()),
        code => Err(AdminError::refused(subject, code, message)),
    }
}
