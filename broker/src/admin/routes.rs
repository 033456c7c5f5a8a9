//! The table of routes, and their handlers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, delete, get, patch, post, put};
use axum::{Extension, Json, Router};
use futures_util::FutureExt;
use highwater_config::{AdminConfig, SecurityMode, Switch};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::AclOperation::{
    Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use highwater_protocol::messages::ResourceKind::{Group, Topic, TransactionalId};
use highwater_protocol::messages::SetReplicasRequest;
use highwater_security::hosts::AllowedHosts;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::visit::{Need, admit};
use super::words::{NamePath, name_in};
use super::{
    AdminBackend, AdminError, NewTopic, Status, Visit, acls, groups, identities, inspection,
    queues, quotas, transactions,
};
use crate::access::CLUSTER;
use crate::resources::spawn::WorkerPool;
use crate::telemetry::metrics;

/// Number of potentially large responses that are generated at the same time.
const LARGE_RESPONSES_MAX: usize = 2;

/// The OpenAPI description, which clients can request.
pub(super) const OPENAPI: &str = include_str!("openapi.json");

/// State that all handlers share.
pub(super) struct App {
    pub(super) backend: Arc<dyn AdminBackend>,
    pub(super) request_timeout: Duration,
    pub(super) opens_metrics: Switch,
    allowed_hosts: AllowedHosts,
    request_bytes_max: usize,
    large_responses: Semaphore,
    worker_pool: WorkerPool,
}

/// The argument by which a handler gets the [`App`].
pub(super) type AppState = State<Arc<App>>;

/// The body of a request. The handler decides when to report that it is malformed.
pub(super) type Posted<T> = Result<JsonBody<T>, AdminError>;

/// The result of a handler.
pub(super) type Reply = Result<Response, AdminError>;

pub(super) struct Route {
    /// Lower case, as in OpenAPI.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "the test of openapi.json reads it")
    )]
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// For the audit log and metrics.
    pub(super) name: &'static str,
    pub(super) need: Need,
    handler: fn() -> MethodRouter<Arc<App>>,
}

macro_rules! routes {
    ($( $method:ident $path:literal => $handler:path, needs $need:expr; )*) => {
        &[$( Route {
            method: stringify!($method),
            path: $path,
            name: concat!(stringify!($method), " ", $path),
            need: $need,
            handler: || $method($handler),
        }, )*]
    };
}

/// Every route.
pub(super) const ROUTES: &[Route] = routes! {
    get "/healthz" => health, needs Need::Nothing;
    get "/readyz" => ready, needs Need::Nothing;
    get "/metrics" => metrics_text, needs Need::Metrics;
    get "/openapi.json" => openapi, needs Need::Nothing;
    get "/v1/limits" => limits, needs Need::Cluster(Describe);
    get "/v1/load" => inspection::load, needs Need::Cluster(Describe);
    get "/v1/settings" => inspection::settings, needs Need::Cluster(DescribeConfigs);
    get "/v1/tier" => inspection::tier, needs Need::Cluster(Describe);
    get "/v1/cluster" => cluster, needs Need::Cluster(Describe);
    get "/v1/cluster/quorum" => quorum, needs Need::Cluster(Describe);
    get "/v1/cluster/moves" => moves, needs Need::Cluster(Describe);
    get "/v1/topics" => topics, needs Need::Login;
    post "/v1/topics" => create_topic, needs Need::Login;
    get "/v1/topics/{name}" => topic, needs Need::Named(Describe, Topic);
    delete "/v1/topics/{name}" => delete_topic, needs Need::Named(Delete, Topic);
    put "/v1/topics/{name}/replicas" => set_replicas, needs Need::Cluster(Alter);
    get "/v1/groups" => groups::list, needs Need::Login;
    get "/v1/groups/{name}" => groups::one, needs Need::Named(Describe, Group);
    delete "/v1/groups/{name}" => groups::delete, needs Need::Named(Delete, Group);
    post "/v1/groups/{name}/reset" => groups::reset, needs Need::Named(Read, Group);
    get "/v1/queues" => queues::list, needs Need::Login;
    post "/v1/queues" => queues::create, needs Need::Login;
    get "/v1/queues/{name}" => queues::one, needs Need::Named(Describe, Group);
    patch "/v1/queues/{name}" => queues::change, needs Need::Named(AlterConfigs, Group);
    delete "/v1/queues/{name}" => queues::delete, needs Need::Named(Delete, Group);
    post "/v1/queues/{name}/reset" => queues::reset, needs Need::Named(Read, Group);
    get "/v1/transactions" => transactions::list, needs Need::Login;
    get "/v1/transactions/{id}" => transactions::one, needs Need::Named(Describe, TransactionalId);
    post "/v1/transactions/{id}/abort" => transactions::abort, needs Need::Named(Write, TransactionalId);
    get "/v1/hanging-transactions" => transactions::hanging, needs Need::Cluster(Describe);
    post "/v1/hanging-transactions/abort" => transactions::abort_hanging, needs Need::Cluster(Alter);
    get "/v1/users" => identities::users, needs Need::Cluster(Describe);
    put "/v1/users/{name}" => identities::put_user, needs Need::Cluster(Alter);
    delete "/v1/users/{name}" => identities::delete_user, needs Need::Cluster(Alter);
    get "/v1/tokens" => identities::tokens, needs Need::Cluster(Describe);
    post "/v1/tokens" => identities::create_token, needs Need::Cluster(Alter);
    delete "/v1/tokens/{name}" => identities::revoke_token, needs Need::Cluster(Alter);
    get "/v1/acls" => acls::list, needs Need::Cluster(Describe);
    post "/v1/acls" => acls::create, needs Need::Cluster(Alter);
    delete "/v1/acls" => acls::delete, needs Need::Cluster(Alter);
    get "/v1/quotas" => quotas::list, needs Need::Cluster(Describe);
    post "/v1/quotas" => quotas::set, needs Need::Cluster(Alter);
    delete "/v1/quotas" => quotas::delete, needs Need::Cluster(Alter);
};

/// The router of the table.
pub(super) fn router(
    backend: Arc<dyn AdminBackend>,
    config: &AdminConfig,
    address: IpAddr,
) -> Router {
    let request_bytes_max = usize::try_from(config.request_bytes_max).unwrap_or(usize::MAX);
    let large_responses = Semaphore::new(LARGE_RESPONSES_MAX);
    let app = Arc::new(App {
        backend,
        request_timeout: config.request_timeout,
        opens_metrics: config.opens_metrics,
        allowed_hosts: AllowedHosts::new(config.hosts.clone(), address),
        request_bytes_max,
        large_responses,
        worker_pool: WorkerPool::new(LARGE_RESPONSES_MAX),
    });
    let table = ROUTES.iter().fold(Router::new(), |router, route| {
        let admit = middleware::from_fn_with_state((Arc::clone(&app), route), admit);
        router.route(route.path, (route.handler)().route_layer(admit))
    });
    table
        // For people, and no part of the API.
        .route("/", get(super::signpost::page))
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(DefaultBodyLimit::max(request_bytes_max))
        .layer(middleware::from_fn_with_state(Arc::clone(&app), guard))
        .with_state(app)
}

impl App {
    pub(super) fn check_serving(&self) -> Result<(), AdminError> {
        match self.backend.readiness().status {
            // A broker's view of the cluster is needed most when the broker is cut off.
            Status::Serving | Status::CatchingUp | Status::Fenced => Ok(()),
            Status::Starting | Status::Joining | Status::Recovering => Err(not_ready()),
            Status::Stopping => Err(AdminError::of_broker(
                ErrorCode::ShuttingDown,
                "the broker is stopping",
            )),
        }
    }

    /// Calls the backend on a blocking thread, for responses that can be large.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&dyn AdminBackend) -> T + Send + 'static,
    ) -> Result<T, AdminError> {
        let _permit = self.large_responses.acquire().await.map_err(|_| failed())?;
        let backend = Arc::clone(&self.backend);
        let requested = tokio::task::spawn_blocking(move || question(&*backend));
        requested.await.map_err(|_| failed())
    }
}

fn failed() -> AdminError {
    let message = "the request failed inside the broker; see the broker's log";
    AdminError::of_broker(ErrorCode::Internal, message)
}

/// Whether the response grows with the cluster. The thread of the endpoint also accepts the connections of clients.
fn is_offloaded(method: &Method, path: &str) -> bool {
    let lists = [
        "/v1/acls",
        "/v1/groups",
        "/v1/hanging-transactions",
        "/v1/queues",
        "/v1/topics",
        "/v1/transactions",
    ];
    *method == Method::GET && lists.into_iter().any(|list| path.starts_with(list))
}

pub(super) fn not_ready() -> AdminError {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    AdminError::of_http(status, "NotReady", "the broker is starting")
        .hint("GET /readyz shows the progress")
}

/// Whether the path is a health check. Orchestrators may use any host name for it, and it must be
/// answered however busy the endpoint is.
pub(super) fn is_health_check(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz")
}

/// The response if no connection slot was free in time.
pub(super) fn no_free_slot() -> Response {
    let message = "too many connections to the admin endpoint";
    let error = AdminError::of_http(StatusCode::SERVICE_UNAVAILABLE, "Busy", message)
        .hint("close unused connections, or raise admin.connections.max");
    ([(header::CONNECTION, "close")], error).into_response()
}

/// Browsers always send a host, so a request without one is allowed.
pub(super) fn check_host(
    own: &AllowedHosts,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<(), AdminError> {
    let named = uri.authority().map(Authority::as_str);
    let header = headers.get_all(header::HOST).iter();
    let hosts = header.map(|value| value.to_str().unwrap_or("?"));
    if hosts.chain(named).all(|host| own.contains(host)) {
        return Ok(());
    }
    let message = "the host name of the request is not a name of this broker";
    let error = AdminError::of_http(StatusCode::MISDIRECTED_REQUEST, "UnknownHost", message);
    Err(error.hint("use an IP address or localhost, or add the name to admin.hosts"))
}

/// Only browsers send `Origin`. Without this check, any web page could make changes through a browser on the same machine.
pub(super) fn check_origin(method: &Method, headers: &HeaderMap) -> Result<(), AdminError> {
    if matches!(*method, Method::GET | Method::HEAD) || !headers.contains_key(header::ORIGIN) {
        return Ok(());
    }
    let message = "requests with an Origin header, which web pages send, cannot change anything";
    let status = StatusCode::FORBIDDEN;
    Err(AdminError::of_http(status, "CrossOrigin", message))
}

/// Checks that apply to every request: the time limit, the host name, and that no web page changes
/// anything.
async fn guard(app: AppState, request: Request, next: Next) -> Response {
    let host = match is_health_check(request.uri().path()) {
        true => Ok(()),
        false => check_host(&app.allowed_hosts, request.uri(), request.headers()),
    };
    if let Err(refused) = host.and(check_origin(request.method(), request.headers())) {
        return refused.into_response();
    }
    let is_aside = is_offloaded(request.method(), request.uri().path());
    let (worker_pool, work) = (&app.worker_pool, next.run(request).boxed());
    let handled = async move {
        if is_aside {
            let response = worker_pool.drive(work).await;
            response.unwrap_or_else(|| failed().into_response())
        } else {
            work.await
        }
    };
    match tokio::time::timeout(app.request_timeout, handled).await {
        Ok(response) => response,
        Err(_) => {
            let message = "the request was not received completely, or not completed, in time";
            let error = AdminError::of_http(StatusCode::REQUEST_TIMEOUT, "Timeout", message)
                .hint("a change may still be completed; the limit is admin.request.timeout");
            // The unread rest of the request would be parsed as the next request.
            ([(header::CONNECTION, "close")], error).into_response()
        }
    }
}

async fn health() -> Response {
    Json(serde_json::json!({ "status": "ok" })).into_response()
}

/// With `?in_sync=true`, a broker is ready only when it has caught up. Other parameters are ignored, as health checkers add
/// their own.
async fn ready(app: AppState, visit: Extension<Visit>, uri: Uri) -> Response {
    let mut readiness = app.backend.readiness();
    let mut parameters = uri.query().unwrap_or_default().split('&');
    let needs_sync =
        parameters.any(|one| one.split('=').next() == Some("in_sync") && one != "in_sync=false");
    if needs_sync
        && readiness.status == Status::Serving
        && let Some(reason) = app.backend.behind()
    {
        (readiness.status, readiness.waits_for) = (Status::CatchingUp, Some(reason));
    }
    let status = match readiness.status {
        Status::Serving => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let may_know = !visit.is_anonymous() && visit.may_see(CLUSTER);
    if !may_know && app.backend.security_mode() == SecurityMode::On {
        // The details name other brokers and their addresses.
        let word = serde_json::json!({ "status": readiness.status });
        return (status, Json(word)).into_response();
    }
    (status, Json(readiness)).into_response()
}

async fn metrics_text(app: AppState) -> Reply {
    app.backend.prepare_metrics().await?;
    let text = app.ask(<dyn AdminBackend>::metrics).await?;
    Ok(([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response())
}

async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}

async fn limits(app: AppState) -> Reply {
    let limits = app.backend.limits().ok_or_else(not_ready)?;
    Ok(Json(limits).into_response())
}

async fn cluster(app: AppState) -> Reply {
    app.check_serving()?;
    Ok(Json(app.backend.cluster().await?).into_response())
}

async fn quorum(app: AppState) -> Reply {
    app.check_serving()?;
    Ok(Json(app.backend.quorum().await?).into_response())
}

async fn moves(app: AppState) -> Reply {
    app.check_serving()?;
    Ok(Json(app.backend.moves().await?).into_response())
}

async fn topics(app: AppState, visit: Extension<Visit>) -> Reply {
    #[derive(Serialize)]
    struct Topics {
        topics: Vec<super::TopicSummary>,
    }
    app.check_serving()?;
    let mut topics = app.ask(<dyn AdminBackend>::topics).await?;
    topics.retain(|topic| visit.may_see((Topic, &topic.name)));
    Ok(Json(Topics { topics }).into_response())
}

async fn topic(app: AppState, visit: Extension<Visit>, path: NamePath) -> Reply {
    app.check_serving()?;
    let name = topic_name(path)?;
    let requested = name.clone();
    let topic = app.ask(move |backend| backend.topic(&requested)).await?;
    let mut topic = topic.ok_or_else(|| unknown_topic(&name))?;
    if !visit.may(DescribeConfigs, (Topic, &name)) {
        topic.configs.clear();
    }
    Ok(Json(topic).into_response())
}

async fn create_topic(app: AppState, visit: Extension<Visit>, topic: Posted<NewTopic>) -> Reply {
    app.check_serving()?;
    let JsonBody(topic) = topic?;
    visit.check_that(|permissions| permissions.check_creation(&topic.name))?;
    let validate_only = topic.validate_only;
    let created = app.backend.create_topic(visit.origin(), topic).await?;
    if validate_only {
        return Ok(Json(created).into_response());
    }
    // Topic names need no escaping in a path.
    let location = HeaderValue::from_str(&format!("/v1/topics/{}", created.name));
    let mut response = (StatusCode::CREATED, Json(created)).into_response();
    if let Ok(location) = location {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

async fn delete_topic(app: AppState, visit: Extension<Visit>, path: NamePath) -> Reply {
    app.check_serving()?;
    let name = topic_name(path)?;
    app.backend.delete_topic(visit.origin(), name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The body of `PUT /v1/topics/{name}/replicas`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewReplicas {
    replicas: u16,
    #[serde(default)]
    validate_only: bool,
}

async fn set_replicas(
    app: AppState,
    visit: Extension<Visit>,
    path: NamePath,
    body: Posted<NewReplicas>,
) -> Reply {
    app.check_serving()?;
    let (name, JsonBody(new)) = (topic_name(path)?, body?);
    let request = SetReplicasRequest {
        topic: name.clone(),
        replicas: new.replicas,
        validate_only: new.validate_only,
    };
    let set = app.backend.set_replicas(visit.origin(), request).await?;
    let status = if set.partitions > 0 && !new.validate_only {
        StatusCode::ACCEPTED
    } else {
        StatusCode::OK
    };
    let change = serde_json::json!({
        "name": name,
        "replicas_before": set.before,
        "replicas": new.replicas,
        "partitions_left": set.partitions,
    });
    Ok((status, Json(change)).into_response())
}

async fn not_found(request: Request) -> AdminError {
    let message = format!("unknown path {}", shown(request.uri().path()));
    AdminError::of_http(StatusCode::NOT_FOUND, "NotFound", message)
        .hint("GET /openapi.json lists all paths")
}

async fn method_not_allowed(request: Request) -> AdminError {
    let (method, path) = (request.method().as_str(), request.uri().path());
    let message = format!("{} is not supported on {}", shown(method), shown(path));
    AdminError::of_http(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", message)
}

fn unknown_topic(name: &str) -> AdminError {
    let message = format!("topic {name} does not exist");
    AdminError::of_broker(ErrorCode::UnknownTopicOrPartition, message)
}

/// Shortens and escapes text of a request for use in a message.
pub(super) fn shown(text: &str) -> String {
    const CHARACTERS_MAX: usize = 200;
    let start = text.chars().take(CHARACTERS_MAX);
    start.flat_map(char::escape_debug).collect()
}

/// The topic name in the path.
fn topic_name(path: NamePath) -> Result<String, AdminError> {
    let name = name_in(path, ErrorCode::InvalidTopic)?;
    let checked = TopicName::new(&name).map_err(|error| shown(&error.to_string()));
    checked.map_err(|message| AdminError::of_broker(ErrorCode::InvalidTopic, message))?;
    Ok(name)
}

/// A JSON body, with errors as [`AdminError`].
pub(super) struct JsonBody<T>(pub(super) T);

impl<T: DeserializeOwned> FromRequest<Arc<App>> for JsonBody<T> {
    type Rejection = AdminError;

    async fn from_request(request: Request<Body>, app: &Arc<App>) -> Result<Self, AdminError> {
        let too_large = || {
            let limit = app.request_bytes_max;
            let message = format!("the body is larger than admin.request.bytes.max, {limit}");
            AdminError::of_http(StatusCode::PAYLOAD_TOO_LARGE, "BodyTooLarge", message)
        };
        let content_type = request.headers().get(header::CONTENT_TYPE);
        let content_type = content_type.and_then(|value| value.to_str().ok());
        let essence = content_type.and_then(|value| value.split(';').next());
        if !essence.is_some_and(|essence| essence.trim().eq_ignore_ascii_case("application/json")) {
            let message = "the body must be JSON, with the header Content-Type: application/json";
            let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return Err(AdminError::of_http(status, "UnsupportedMediaType", message));
        }
        // Reject a body of this announced length without reading it.
        if request.body().size_hint().lower() > app.request_bytes_max as u64 {
            return Err(too_large());
        }
        let body: Result<Bytes, BytesRejection> = Bytes::from_request(request, app).await;
        let body = body.map_err(|error| match error.status() {
            StatusCode::PAYLOAD_TOO_LARGE => too_large(),
            status => AdminError::of_http(status, "MalformedBody", shown(&error.body_text())),
        })?;
        serde_json::from_slice(&body).map(Self).map_err(|error| {
            let message = shown(&error.to_string());
            AdminError::of_http(StatusCode::BAD_REQUEST, "MalformedBody", message)
                .hint("GET /openapi.json describes the body")
        })
    }
}
