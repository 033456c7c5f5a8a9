//! `GET /topics/T/records`: a search or a follower, as JSON lines.

use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse as _;

use super::follow::Follower;
use super::lines::Output;
use super::plan::Plan;
use super::query::Query;
use super::search::Search;
use crate::body;
use crate::visit::{PageResult, Problem, Visit};

/// Streams the records. Errors of the request have a status; later ones are lines.
pub(super) async fn stream(visit: Visit) -> PageResult {
    let query = Query::parse(visit.part("topic"), &visit.fields)?;
    let mut decoder = visit.decoder();
    decoder.has_iso_times = match visit.fields.text("times") {
        "" | "numbers" => false,
        "iso" => true,
        _ => return Err(Problem::bad("times must be numbers or iso.")),
    };
    query.decoding.lock().decoder = (visit.fields.text("decode") == "1").then_some(decoder);
    let slot = visit.stream_slot()?;
    let follows = || visit.take(|pools| &pools.followers, 1, "following topics");
    let permits = (slot, query.follow.then(follows).transpose()?);
    let plan = Plan::new(&visit.admin(), &query).await?;
    let (client, budget) = (visit.client.clone(), visit.records().budget.clone());
    let threads = visit.share(|pools| &pools.threads);
    let lines = body::streamed(&visit.viewer.session, permits, |sender| async move {
        let output = Output::new(sender);
        if query.follow {
            let follower = Follower::new(client, threads, query, plan, output);
            follower.run().await;
        } else {
            let search = Search::new(client, threads, query, plan, budget, output);
            search.run().await;
        }
    });
    let headers = [
        (CONTENT_TYPE.as_str(), "application/x-ndjson"),
        // Keeps nginx from collecting the lines.
        ("x-accel-buffering", "no"),
    ];
    Ok((headers, lines).into_response())
}
