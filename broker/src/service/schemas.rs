//! The schema registry: Confluent's API, from its HTTP listener or in a CallRegistry.
//!
//! ```text
//! any broker: cache -> relay, with the caller
//!  -> the coordinator, on a thread that may block: `routes` reads the machine, `identity` parses, `check` compares
//!  -> the machine: the change, or a confirmation of what was read -> committed -> lease -> response
//! ```
//!
//! The first change creates the registry's topic. `broker/coordinator/src/schemas.rs` has the invariants, of which this module
//! keeps C4.
//!
//! Each broker caches the schemas that it has looked up by id, and checks the caller's permissions on every use. So it may serve a
//! permanently deleted schema for a minute, and for longer while no coordinator is available. A look-up that finds nothing is never
//! cached, so a new schema is visible at once.

mod check;
mod fields;
mod identity;
mod reads;
mod register;
mod routes;
mod settings;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller::internal_topics::internal_topic;
use highwater_coordinator::schemas::{Change, Refused, Schemas};
use highwater_coordinator::shard::host::{Shard, not_coordinator};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::messages::{
    AclOperation, AllocateSchemaIdsRequest, CallRegistryRequest, CallRegistryResponse,
};
use highwater_protocol::principal::Principal;
use highwater_protocol::schema_record::{SCHEMA_ID_MAX, SCHEMA_IDS_SKIPPED};
use highwater_replica::api_error::ApiError;
use highwater_replica::panics::contain;
use highwater_schemas::rest::Failure;
use serde::Serialize;
use tokio::time::{sleep, timeout};

pub(crate) use self::fields::warning;
use self::routes::{Plan, resource};
use super::cluster_client::ClusterClient;
use super::controller::{Requester, call_controller};
use super::coordinators::outcomes;
use super::decisions::{Now, ask};
use crate::access::Permissions;
use crate::auth::caller::{Caller, Origin};
use crate::resources::spawn;
use crate::shared::Shared;

/// A cached schema is looked up again after this time, and stays in use if that fails.
const FRESH: Duration = Duration::from_secs(60);
/// Time for which a request waits for a coordinator. It outlasts a failover.
const TIME_LIMIT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(25);
/// Number of ids that the coordinator reserves at a time.
const BLOCK: u32 = 100;
/// The error code for a change whose outcome is unknown.
const UNCERTAIN: u32 = 50302;
const API: &str = "CallRegistry";

type Reply = Result<CallRegistryResponse, Failure>;

/// Answers a request with the permissions of `origin`, or with those of this node.
pub(crate) async fn call(
    shared: &Arc<Shared>,
    origin: Option<&Origin>,
    request: CallRegistryRequest,
) -> CallRegistryResponse {
    let origin = origin.cloned().unwrap_or_else(|| {
        let principal = Principal::Node(shared.cluster.node_id);
        Origin {
            caller: Arc::new(Caller {
                principal,
                ..Caller::default()
            }),
            ..Origin::default()
        }
    });
    let registry = &shared.coordinators.registry;
    let may_read = |subject: &str| {
        Permissions::of(shared, &origin, API).may(AclOperation::Describe, resource(subject))
    };
    let cached = registry.cached(&request.target).filter(|(_, cached)| {
        request.method == "GET"
            && !request.is_relayed
            && cached.valid_for.as_deref().is_some_and(may_read)
    });
    let (time_limit, stale) = match cached {
        Some((at, cached)) if at.elapsed() < FRESH => return cached,
        Some((_, cached)) => (TIME_LIMIT / 20, Some(cached)),
        None => (TIME_LIMIT, None),
    };
    let late = refused(&Failure::new(
        UNCERTAIN,
        "the schema registry has not answered in time; a change may be made all the same",
    ));
    let mut response = late.clone();
    let tries = async {
        loop {
            response = late.clone();
            let reply = attempt(shared, &origin, &request).await;
            response = reply.unwrap_or_else(|failure| refused(&failure));
            // A second deletion could hit a version that was registered meanwhile.
            let may_be_done = || {
                serde_json::from_slice(&response.body)
                    .is_ok_and(|one: Failure| one.error_code == UNCERTAIN)
            };
            if response.status != 503
                || request.is_relayed
                || request.method == "DELETE" && may_be_done()
            {
                break;
            }
            sleep(PAUSE).await;
        }
    };
    let _ = timeout(time_limit, Box::pin(tries)).await;
    match (response.status, stale) {
        (503, Some(stale)) => return stale,
        (404, Some(_)) => registry.forget(),
        (200, _) if request.method == "DELETE" && request.target.contains("permanent") => {
            registry.forget();
        }
        (200, _) if response.valid_for.is_some() => registry.remember(&request.target, &response),
        _ => {}
    }
    response
}

async fn attempt(shared: &Arc<Shared>, origin: &Origin, request: &CallRegistryRequest) -> Reply {
    shared.readiness.check_serves_clients().map_err(failure)?;
    // At the coordinator too, so that every broker gives the same response.
    if request.body.len() + request.target.len() > shared.config.network.batch_bytes_max() as usize
    {
        return Err(Failure::new(
            42201,
            "the request is too large for network.frame.bytes.max",
        ));
    }
    let image = shared.cluster.metadata.image();
    let Some(topic) = internal_topic(&image, InternalTopic::Schemas) else {
        return before_first_use(shared, origin, request).await;
    };
    match topic
        .partition(PartitionId::new(0))
        .and_then(|one| one.leader)
    {
        Some(node) if node == shared.cluster.node_id => coordinate(shared, origin, request).await,
        Some(node) if !request.is_relayed => {
            let request = CallRegistryRequest {
                is_relayed: true,
                ..request.clone()
            };
            let client = ClusterClient::for_request(shared).on_behalf_of(
                &shared.coordinators,
                &shared.security,
                origin.clone(),
            );
            client
                .map_err(failure)?
                .ask(node, &request)
                .await
                .map_err(uncertain)
        }
        _ => Err(unavailable("its log has no leader")),
    }
}

/// Answers as an empty registry does. Only a valid change creates the topic.
async fn before_first_use(
    shared: &Arc<Shared>,
    origin: &Origin,
    request: &CallRegistryRequest,
) -> Reply {
    let plan = plan(shared, origin, request, None).await;
    let reply = plan.map(Plan::without_change).transpose();
    // The controller knows whether another broker has just created it.
    let exists = allocate(shared, reply.is_none().into(), 0).await? > 0;
    reply
        .filter(|_| !exists)
        .unwrap_or_else(|| Err(unavailable("it is being created")))
}

async fn coordinate(shared: &Arc<Shared>, origin: &Origin, request: &CallRegistryRequest) -> Reply {
    let shard = shared
        .coordinators
        .schemas()
        .get(PartitionId::new(0))
        .map_err(failure)?;
    let decide = async |change| {
        let accepted = ask(shared, &shard, change, &Now::of(shared));
        let outcome = outcomes(shared, vec![accepted], Duration::ZERO).await.pop();
        outcome
            .unwrap_or_else(|| Err(not_coordinator()))
            .map_err(uncertain)
    };
    loop {
        let plan = plan(shared, origin, request, Some(Arc::clone(&shard))).await;
        // An error needs the confirmation too: a former coordinator would miss a schema that exists.
        let Plan { change, respond } = plan.unwrap_or_else(|failure| refused(&failure).into());
        let lowest = match &change {
            Change::Grant(ids) => ids.start,
            Change::Register(new) if !new.is_dry_run => {
                new.import.as_ref().map_or(0, |one| one.value.id + 1)
            }
            _ => 0,
        };
        if lowest > shared.cluster.metadata.image().schema_id_next() {
            if lowest > SCHEMA_ID_MAX - SCHEMA_IDS_SKIPPED {
                return Err(Failure::new(
                    42205,
                    "so high an id would leave too few for new schemas",
                ));
            }
            allocate(shared, lowest, 0).await?;
        }
        match decide(change).await? {
            Ok(done) => return Ok(respond(done)),
            Err(Refused::Because(code, reason)) => return Err(Failure::new(code, reason)),
            Err(Refused::Outdated) => {}
            Err(Refused::NeedsIds) => {
                // After a recovery of the quorum, the log may be ahead of the counter.
                let lowest = shard.look(Schemas::id_after_last).unwrap_or(1);
                let first = allocate(shared, lowest, BLOCK).await?;
                let _ = decide(Change::Grant(first..first + BLOCK)).await?;
            }
        }
    }
}

async fn plan(
    shared: &Arc<Shared>,
    origin: &Origin,
    request: &CallRegistryRequest,
    shard: Option<Arc<Shard<Schemas>>>,
) -> Result<Plan, Failure> {
    let [reading, parsing, comparing] = &shared.coordinators.registry.turns;
    let turns = match request.method.as_str() {
        "POST" if request.target.contains("/versions") => comparing,
        method if method == "POST" || request.target.contains("format=") => parsing,
        _ => reading,
    };
    let turn = Arc::clone(turns).acquire_owned().await;
    let (shared, origin, request) = (Arc::clone(shared), origin.clone(), request.clone());
    let planned = spawn::blocking(move || {
        let _turn = turn;
        // A parser that panics must not end the broker.
        contain(|| routes::plan(&shared, &origin, shard.as_deref(), &request))
            .unwrap_or_else(|_| Err(Failure::new(50001, "the schema could not be processed")))
    });
    planned.await.map_err(|error| Failure::new(50001, error))?
}

async fn allocate(shared: &Arc<Shared>, lowest: u32, count: u32) -> Result<u32, Failure> {
    let request = AllocateSchemaIdsRequest { lowest, count };
    let ids = call_controller(Arc::clone(shared), request, Requester::Client, None).await;
    Ok(ids.map_err(failure)?.first)
}

fn json(value: &impl Serialize) -> CallRegistryResponse {
    CallRegistryResponse {
        status: 200,
        body: serde_json::to_vec(value).unwrap_or_default().into(),
        valid_for: None,
    }
}

fn refused(failure: &Failure) -> CallRegistryResponse {
    CallRegistryResponse {
        status: failure.status(),
        ..json(failure)
    }
}

fn unavailable(reason: &str) -> Failure {
    Failure::new(
        50301,
        format!("the schema registry is unavailable: {reason}"),
    )
}

fn uncertain(error: ApiError) -> Failure {
    match failure(error) {
        failure if failure.status() == 503 => Failure::new(UNCERTAIN, failure),
        failure => failure,
    }
}

fn failure(ApiError { code, message }: ApiError) -> Failure {
    match code {
        ErrorCode::NotAuthorized => Failure::new(40301, message),
        _ if code.is_retriable() => unavailable(&message),
        _ => Failure::new(50001, message),
    }
}
