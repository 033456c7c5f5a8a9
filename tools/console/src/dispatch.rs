//! The path of a request, and the state that all requests share.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::request::Parts;
use axum::http::{Method, Request, StatusCode};
use axum::response::Response;
use highwater_security::hosts::AllowedHosts;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::fields::Fields;
use crate::look::Header;
use crate::pages::login;
use crate::problem::Problem;
use crate::shares::{Permit, Pools, Share};
use crate::viewers::{ViewerError, Viewers};
use crate::visit::{PageResult, Visit, see_other};
use crate::{Allow, Cluster, Options, assets, body, guard, records, routes};

/// Maximum size of a form.
const BODY_BYTES_MAX: usize = 4 << 20;
/// Every connection may have a form of this size. Larger ones take turns, and need a viewer and a route with long fields.
const SMALL_BODY_BYTES: usize = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit from the head of a request to the head of its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The other end of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    pub(crate) is_encrypted: bool,
    /// The [owner](crate::owner) of a connection over loopback, if the request can use or begin a session.
    pub(crate) owner: Option<u32>,
}

pub(crate) struct State {
    pub(crate) options: Options,
    pub(crate) stop: CancellationToken,
    pub(crate) pools: Pools,
    pub(crate) records: records::Shared,
    hosts: AllowedHosts,
    viewers: OnceLock<Viewers>,
    visited: Notify,
}

impl State {
    pub(crate) fn new(options: Options) -> Self {
        Self {
            hosts: AllowedHosts::new(options.hosts.clone(), options.listen.ip()),
            options,
            stop: CancellationToken::new(),
            pools: Pools::default(),
            records: Default::default(),
            viewers: OnceLock::new(),
            visited: Notify::new(),
        }
    }

    pub(crate) fn connect_to(&self, cluster: Cluster) {
        self.viewers
            .get_or_init(|| Viewers::new(cluster, &self.options, self.stop.clone()));
    }

    /// `None` until the cluster is named.
    pub(crate) fn viewers(&self) -> Option<&Viewers> {
        self.viewers.get()
    }

    pub(crate) fn needs_tls(&self, remote: IpAddr) -> bool {
        !remote.is_loopback() && !self.options.plain_text
    }

    /// Closes the clients of viewers who have left. Has no timer while there are none. Never returns.
    pub(crate) async fn sweep(&self) {
        loop {
            self.visited.notified().await;
            loop {
                sleep(SWEEP_INTERVAL).await;
                if !self.viewers().is_some_and(Viewers::sweep) {
                    break;
                }
            }
        }
    }
}

/// The fields of the address and of the form. A large form needs a place in `large_forms`, and is refused without them.
async fn read_fields(
    request: &Parts,
    body: Body,
    long: &'static [&'static str],
    large_forms: Option<Share>,
) -> Result<(Fields, Option<Permit>), Problem> {
    let mut fields = Fields::new(long);
    let mut permit = None;
    // First, so that they win over those of the address.
    if request.method == Method::POST {
        let bytes_max = match large_forms {
            Some(_) => BODY_BYTES_MAX,
            None => SMALL_BODY_BYTES,
        };
        let too_large = || {
            let message = format!("This form may have {} KiB at most.", bytes_max >> 10);
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, message)
        };
        let size = body.size_hint();
        if size.lower() > bytes_max as u64 {
            return Err(too_large());
        }
        let is_small = size.upper().is_some_and(|at| at <= SMALL_BODY_BYTES as u64);
        if let Some(share) = large_forms.filter(|_| !is_small) {
            permit = Some(share.take().await);
        }
        let read = timeout(BODY_TIMEOUT, axum::body::to_bytes(body, bytes_max)).await;
        let message = "The form did not arrive in time.";
        let late = |_| Problem::new(StatusCode::REQUEST_TIMEOUT, message);
        fields.read(&read.map_err(late)?.map_err(|_| too_large())?)?;
    }
    fields.read(request.uri.query().unwrap_or_default().as_bytes())?;
    Ok((fields, permit))
}

/// Answers a request.
pub(crate) async fn serve(state: Arc<State>, peer: Peer, request: Request<Body>) -> Response {
    let (request, body) = request.into_parts();
    let mut header = Header::default();
    let responding = respond(&state, peer, &request, body, &mut header);
    let answered = timeout(RESPONSE_TIMEOUT, responding).await;
    let answered = answered.unwrap_or_else(|_| {
        let message = "The cluster did not respond in time.";
        Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, message).hint("A change may still be made."))
    });
    let mut response = answered.unwrap_or_else(|problem| problem.respond(&request, &header));
    guard::protect(response.headers_mut());
    response
}

/// Fills `header` as soon as the viewer is known, so that the page of a problem has it, too.
async fn respond(
    state: &Arc<State>,
    peer: Peer,
    request: &Parts,
    body: Body,
    header: &mut Header,
) -> PageResult {
    let path = request.uri.path();
    let target = request.uri.path_and_query().map_or("/", |all| all.as_str());
    // They are public, and an error page needs them.
    if let Some(asset) = assets::find(path).filter(|_| request.method == Method::GET) {
        return Ok(asset.respond(request.uri.query()));
    }
    guard::check_host(request, &state.hosts)?;
    guard::check_origin(request)?;
    if !peer.is_encrypted && state.needs_tls(peer.address) {
        let host = guard::text(&request.headers, "host");
        let host = host.ok_or_else(|| Problem::bad("The console needs HTTPS."))?;
        return Ok(see_other(&format!("https://{host}{target}")));
    }
    let viewers = state.viewers().ok_or_else(|| starting(&state.options))?;
    state.visited.notify_one();
    if matches!(path, "/login" | "/logout") {
        let (fields, _) = read_fields(request, body, &["next"], None).await?;
        return login::respond(viewers, peer, request, &fields).await;
    }
    let viewer = match viewers.admit(&request.headers, peer).await {
        Ok(viewer) => viewer,
        Err(ViewerError::NeedsLogin) => return login::demand(request, target),
        Err(ViewerError::Unreachable(error)) => return Err(Problem::unreachable(&error)),
    };
    let is_local = state.options.listen.ip().is_loopback() && guard::is_direct(request);
    let is_trusted = is_local || viewer.session.until.is_some();
    let allow = state.options.allow.unwrap_or(match is_trusted {
        true => Allow::Changes,
        false => Allow::Overview,
    });
    *header = Header::of(&viewer, allow);
    let (route, parts) = routes::find(&request.method, path)?;
    if route.needs > allow {
        let needs = route.needs;
        let message = format!("This console allows {allow}, and this page needs {needs}.");
        return Err(Problem::new(StatusCode::FORBIDDEN, message)
            .hint("The setting console.allow, or --allow of highwater console, decides."));
    }
    let (user, long) = (viewer.session.user.as_deref(), route.long_fields());
    let large_forms = (!long.is_empty()).then(|| state.pools.large_forms.share(user));
    let (fields, memory) = read_fields(request, body, long, large_forms).await?;
    let _turn = state.pools.pages.share(user).take().await;
    let state = Arc::clone(state);
    let visit = Visit::new(state, viewer.clone(), allow, request, parts, fields);
    let reply = (route.handler)(visit).await;
    if request.method == Method::POST {
        // The next page shows the change.
        viewer.link.cache.clear();
    }
    let Some(permit) = memory else {
        return reply;
    };
    // The response may repeat the form.
    let response = reply.unwrap_or_else(|problem| problem.respond(request, header));
    Ok(body::paid_page(&viewer.session, permit, response).await)
}

fn starting(options: &Options) -> Problem {
    let message = match &options.starting {
        Some(progress) => format!("The broker is starting: {progress}."),
        None => "The console is starting.".to_owned(),
    };
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, message).hint("This page continues by itself.")
}
