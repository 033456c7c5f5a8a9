//! `GET /topics/T/records`: a search or a follower, as JSON lines.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse as _;
use tokio::sync::mpsc;

use super::follow::Follower;
use super::lines::Output;
use super::plan::Plan;
use super::query::Query;
use super::search::Search;
use crate::visit::{Answer, Visit};

/// Streams the records. Errors of the request have a status; later ones are lines.
pub(super) async fn stream(visit: Visit) -> Answer {
    let query = Query::parse(visit.part("topic"), &visit.fields)?;
    let share = visit
        .records()
        .shares
        .take(visit.viewer.session.user.as_deref(), query.follow)?;
    let slot = visit.stream_slot()?;
    let plan = Plan::new(&visit.admin(), &query).await?;
    let (client, budget) = (visit.client.clone(), visit.records().budget.clone());
    let (sender, mut receiver) = mpsc::channel(1);
    let output = Output::new(sender.clone());
    let work = async move {
        if query.follow {
            Follower::new(client, query, plan, output).run().await;
        } else {
            Search::new(client, query, plan, budget, output).run().await;
        }
    };
    tokio::spawn(async move {
        let _share = share;
        tokio::select! {
            () = work => {}
            () = sender.closed() => {}
            () = slot.ended() => {}
        }
    });
    let chunks = futures_util::stream::poll_fn(move |context| {
        receiver
            .poll_recv(context)
            .map(|chunk| chunk.map(Ok::<_, Infallible>))
    });
    let headers = [
        (CONTENT_TYPE.as_str(), "application/x-ndjson"),
        // Keeps nginx from collecting the lines.
        ("x-accel-buffering", "no"),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
