//! Transactions, which their coordinators and the partition leaders describe.

use std::collections::HashMap;

use futures_util::future::join_all;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, Timestamp};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{self as m, CoordinatorKind};
use highwater_protocol::views::{
    HangingTransaction, OpenInPartitions, TransactionDescription, TransactionPages,
    TransactionSummary, TransactionView,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;

use super::{check, only};
use crate::admin::{HangingAbort, HangingView, TransactionsView};
use crate::service::cluster_client::ClusterClient;

const KIND: CoordinatorKind = CoordinatorKind::Transaction;

/// All open transactions that are older than this.
async fn list_open(client: &ClusterClient, older_ms: u64) -> Result<TransactionPages, ApiError> {
    let mut pages = TransactionPages::default();
    for broker in client.brokers() {
        let mut request = m::ListTransactionsRequest {
            producer_id: None,
            open_ms_min: Some(older_ms),
            after: None,
        };
        loop {
            let page = client.ask(broker, &request).await?;
            if !pages.add(&mut request, page) {
                break;
            }
        }
    }
    Ok(pages)
}

pub(super) async fn list(
    client: &ClusterClient,
    older_ms: u64,
    now: Timestamp,
) -> Result<TransactionsView, ApiError> {
    let pages = list_open(client, older_ms).await?;
    let listed = pages.transactions.into_values();
    let listed = listed.map(|one| TransactionSummary::new(one, now));
    Ok(TransactionsView {
        transactions: listed.collect(),
        loading: pages.loading,
    })
}

async fn find(client: &ClusterClient, id: &str) -> Result<m::TransactionDescription, ApiError> {
    let request = m::DescribeTransactionsRequest {
        transactional_ids: vec![id.to_owned()],
    };
    let read = |response: m::DescribeTransactionsResponse| {
        let found = only(response.transactions)?;
        check(found.error, found.message.clone()).map(|()| found)
    };
    client.ask_coordinator(KIND, id, &request, read).await
}

pub(super) async fn describe(
    client: &ClusterClient,
    id: &str,
    now: Timestamp,
) -> Result<TransactionView, ApiError> {
    let found = find(client, id).await?;
    let image = client.image();
    let names = |id| Some(image.topic_by_id(id)?.name.clone());
    let found = TransactionDescription::new(found, client.coordinator(KIND, id), &names);
    Ok(TransactionView::new(found, now))
}

pub(super) async fn abort(client: &ClusterClient, id: &str) -> Result<(), ApiError> {
    let request = m::AbortTransactionRequest {
        transactional_id: id.to_owned(),
        identity: find(client, id).await?.identity,
    };
    let requested = client.ask_coordinator(KIND, id, &request, |_| Ok(()));
    requested.await
}

/// Asks the leaders of all partitions for their open transactions.
async fn look_at_partitions(client: &ClusterClient, image: &ClusterImage) -> OpenInPartitions {
    let mut partitions = Vec::new();
    let topics = image.topics();
    for topic in topics.filter(|topic| !is_internal(topic.name.as_str())) {
        let numbered = topic.partitions.iter().zip((0..).map(PartitionId::new));
        partitions.extend(numbered.map(|(at, number)| ((topic.id, number), at.leader)));
    }
    let mut open = OpenInPartitions::default();
    let requests = open.requests(partitions.into_iter()).into_iter();
    let requested = requests.map(|(leader, request)| async move {
        let response = client.ask(leader, &request).await;
        (request, response.ok())
    });
    for (request, response) in join_all(requested).await {
        open.add(request, response);
    }
    open
}

/// The open transactions that no coordinator knows, and the last round of requests.
async fn find_hanging(
    client: &ClusterClient,
    image: &ClusterImage,
) -> Result<(Vec<(Key, m::OpenTransaction)>, OpenInPartitions), ApiError> {
    let before = look_at_partitions(client, image).await;
    let (producers, mut known) = (before.producers(), HashMap::new());
    if producers.is_empty() {
        return Ok((Vec::new(), before));
    }
    let listed = list_open(client, 0).await?;
    if listed.loading > 0 {
        let message = "some coordinators are offline or reading their log: try again";
        return Err(ApiError::new(ErrorCode::CoordinatorLoading, message));
    }
    for (id, one) in listed.transactions {
        if producers.contains(&one.producer_id) {
            known.insert(one.producer_id, find(client, &id).await?);
        }
    }
    let after = look_at_partitions(client, image).await;
    let open = after.still_open(&before, &known).into_iter();
    let hanging = open.filter_map(|(key, one, id)| id.is_none().then_some((key, one)));
    Ok((hanging.collect(), after))
}

pub(super) async fn hanging(client: &ClusterClient) -> Result<HangingView, ApiError> {
    let image = client.image();
    let (open, round) = find_hanging(client, &image).await?;
    let topic = |key: &Key| Some(image.topic_by_id(key.0)?.name.to_string());
    let transactions = open.iter().filter_map(|(key, one)| {
        Some(HangingTransaction {
            topic: topic(key)?,
            partition: key.1,
            producer_id: one.identity.producer_id,
            producer_epoch: one.identity.producer_epoch,
            first_offset: one.first_offset,
            last_written_at: one.last_written.millis(),
        })
    });
    let unavailable = round.unavailable.iter();
    let unavailable = unavailable.filter_map(|key| Some(format!("{}/{}", topic(key)?, key.1)));
    Ok(HangingView {
        transactions: transactions.collect(),
        unavailable: unavailable.collect(),
        has_more: round.has_more(),
    })
}

pub(super) async fn abort_hanging(
    client: &ClusterClient,
    abort: &HangingAbort,
) -> Result<(), ApiError> {
    let image = client.image();
    let topic = image.topic(&abort.topic).ok_or_else(|| {
        let message = format!("topic {} does not exist", abort.topic);
        ApiError::new(ErrorCode::UnknownTopicOrPartition, message)
    })?;
    let partition = PartitionId::new(abort.partition);
    let (open, _) = find_hanging(client, &image).await?;
    let found = open.into_iter().find(|(key, one)| {
        *key == (topic.id, partition) && one.identity.producer_id.get() == abort.producer_id
    });
    let leader = topic.partition(partition).and_then(|at| at.leader);
    let (Some((_, found)), Some(leader)) = (found, leader) else {
        let message = format!(
            "no transaction of producer {} hangs in {}/{partition}",
            abort.producer_id, abort.topic
        );
        return Err(ApiError::new(ErrorCode::TransactionNotFound, message));
    };
    let request = m::AbortHangingTransactionRequest {
        topic_id: topic.id,
        partition,
        identity: found.identity,
    };
    client.ask(leader, &request).await.map(|_| ())
}
