//! What this broker reports about itself, over HTTP: the responses of DescribeLoad, DescribeSettings and DescribeTier.

use axum::response::IntoResponse;
use axum::{Extension, Json};
use highwater_protocol::codec::Reserved;
use highwater_protocol::messages::{
    DescribeLoadRequest, DescribeSettingsRequest, DescribeTierRequest, LOAD_STEP_MS, LoadDetail,
};
use serde::Deserialize;

use super::Visit;
use super::routes::{AppState, Reply};
use super::words::{Parameters, parameters};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct LoadQuery {
    history_seconds: u32,
    recent_minutes: u8,
    metrics: bool,
    detail: Option<Detail>,
    topic: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Detail {
    Broker,
    Topics,
    Replicas,
}

pub(super) async fn load(
    app: AppState,
    visit: Extension<Visit>,
    query: Parameters<LoadQuery>,
) -> Reply {
    let query = parameters(query)?;
    let steps = query.history_seconds.div_ceil(LOAD_STEP_MS / 1000);
    let request = DescribeLoadRequest {
        history_steps: u16::try_from(steps).unwrap_or(u16::MAX),
        recent_minutes: query.recent_minutes,
        metrics: query.metrics,
        detail: match (query.detail, &query.topic) {
            (Some(Detail::Broker), _) | (None, None) => LoadDetail::Broker,
            (Some(Detail::Topics), _) => LoadDetail::Topics,
            (Some(Detail::Replicas), _) | (None, Some(_)) => LoadDetail::Replicas,
        },
        topics: query.topic.map(|topic| vec![topic]),
    };
    let load = visit.ask(request).await?;
    // With all replicas the text has megabytes.
    app.ask(move |_| Json(load).into_response()).await
}

pub(super) async fn settings(visit: Extension<Visit>) -> Reply {
    let request = DescribeSettingsRequest {
        reserved: false,
        also_reserved: Reserved,
    };
    let settings = visit.ask(request).await?.settings;
    Ok(Json(serde_json::json!({ "settings": settings })).into_response())
}

pub(super) async fn tier(app: AppState, visit: Extension<Visit>) -> Reply {
    let tier = visit.ask(DescribeTierRequest { topic_id: None }).await?;
    app.ask(move |_| Json(tier).into_response()).await
}
