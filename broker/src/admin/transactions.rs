//! Transactions over HTTP. The names are those of `highwater txn … -o json`.

use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::ResourceKind::{Topic, TransactionalId};
use highwater_protocol::views::{HangingTransaction, TransactionSummary};
use serde::{Deserialize, Serialize};

use super::routes::{AppState, JsonBody, Posted, Reply};
use super::words::{NamePath, Parameters, name_in, parameters};
use super::{AdminError, Visit};

/// The open transactions of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct TransactionsView {
    /// The transactions, by transactional id.
    pub(crate) transactions: Vec<TransactionSummary>,
    /// Coordinators that read their log: their transactions are missing.
    pub(crate) loading: u32,
}

/// Open transactions that no coordinator will end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct HangingView {
    /// The transactions, by partition.
    pub(crate) transactions: Vec<HangingTransaction>,
    /// Partitions whose leader does not respond, as `topic/number`.
    pub(crate) unavailable: Vec<String>,
    /// Whether a partition may have more open transactions than were examined.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_more: bool,
}

/// The body of `POST /v1/hanging-transactions/abort`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HangingAbort {
    /// The topic.
    pub(crate) topic: String,
    /// The partition.
    pub(crate) partition: u32,
    /// The producer.
    pub(crate) producer_id: u64,
}

/// The query of `GET /v1/transactions`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Older {
    /// Only transactions that have been open for this time.
    #[serde(default)]
    older_seconds: u32,
}

fn id(path: NamePath) -> Result<String, AdminError> {
    name_in(path, ErrorCode::InvalidRequest)
}

pub(super) async fn list(
    app: AppState,
    visit: Extension<Visit>,
    older: Parameters<Older>,
) -> Reply {
    app.check_serving()?;
    let older_ms = u64::from(parameters(older)?.older_seconds) * 1000;
    let mut list = app.backend.transactions(older_ms).await?;
    list.transactions
        .retain(|one| visit.may_see((TransactionalId, &one.transactional_id)));
    Ok(Json(list).into_response())
}

pub(super) async fn one(app: AppState, visit: Extension<Visit>, path: NamePath) -> Reply {
    app.check_serving()?;
    let mut transaction = app.backend.transaction(id(path)?).await?;
    transaction.partitions.retain(|partition| {
        let topic = partition.split('/').next();
        topic.is_some_and(|topic| visit.may_see((Topic, topic)))
    });
    Ok(Json(transaction).into_response())
}

pub(super) async fn abort(app: AppState, visit: Extension<Visit>, path: NamePath) -> Reply {
    app.check_serving()?;
    let id = id(path)?;
    app.backend.abort_transaction(visit.origin(), id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn hanging(app: AppState) -> Reply {
    app.check_serving()?;
    Ok(Json(app.backend.hanging_transactions().await?).into_response())
}

pub(super) async fn abort_hanging(
    app: AppState,
    visit: Extension<Visit>,
    abort: Posted<HangingAbort>,
) -> Reply {
    app.check_serving()?;
    let (origin, JsonBody(abort)) = (visit.origin(), abort?);
    app.backend.abort_hanging_transaction(origin, abort).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
