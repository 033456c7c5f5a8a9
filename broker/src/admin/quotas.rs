//! Quotas over HTTP. The names are those of `highwater quota … -o json`.

use axum::response::IntoResponse;
use axum::{Extension, Json};
use highwater_protocol::messages::{
    AlterQuotasRequest, DescribeQuotasRequest, Quota, QuotaEntity, QuotaLimit,
};
use serde::Deserialize;

use super::Visit;
use super::routes::{Posted, Reply};
use super::words::{Parameters, Word, parameters};

/// The body of `POST /v1/quotas`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct QuotaChanges {
    quotas: Vec<QuotaChange>,
}

/// Null has a meaning in both optional fields, so neither may be left out.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct QuotaChange {
    entity: Word<QuotaEntity>,
    #[serde(deserialize_with = "Option::deserialize")]
    name: Option<String>,
    limit: Word<QuotaLimit>,
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<u64>,
}

/// The query of `DELETE /v1/quotas`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Removal {
    entity: Word<QuotaEntity>,
    name: String,
    /// `None`: all limits of the entity.
    limit: Option<Word<QuotaLimit>>,
}

/// As on the command line, `*` is the default of the kind.
fn quota(
    entity: QuotaEntity,
    name: Option<String>,
    limit: QuotaLimit,
    value: Option<u64>,
) -> Quota {
    Quota {
        entity,
        name: name.filter(|name| name != "*"),
        limit,
        value,
    }
}

async fn alter(visit: &Visit, quotas: Vec<Quota>) -> Reply {
    Ok(Json(visit.ask(AlterQuotasRequest { quotas }).await?).into_response())
}

pub(super) async fn list(visit: Extension<Visit>) -> Reply {
    let quotas = visit.ask(DescribeQuotasRequest { reserved: false }).await?;
    Ok(Json(quotas).into_response())
}

pub(super) async fn set(visit: Extension<Visit>, changes: Posted<QuotaChanges>) -> Reply {
    let changes = changes?.0.quotas.into_iter();
    let quotas = changes.map(|one| quota(one.entity.0, one.name, one.limit.0, one.value));
    alter(&visit, quotas.collect()).await
}

pub(super) async fn delete(visit: Extension<Visit>, query: Parameters<Removal>) -> Reply {
    let Removal {
        entity: Word(entity),
        name,
        limit,
    } = parameters(query)?;
    let limits = QuotaLimit::ALL.into_iter().filter(|one| match limit {
        Some(Word(limit)) => *one == limit,
        None => (*one == QuotaLimit::StorageBytes) == (entity == QuotaEntity::TopicPrefix),
    });
    let quotas = limits.map(|limit| quota(entity, Some(name.clone()), limit, None));
    alter(&visit, quotas.collect()).await
}
