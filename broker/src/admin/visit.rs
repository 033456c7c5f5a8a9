//! The caller of an HTTP request, and its permissions.
//!
//! Every route has a [`Need`] in its row, which is checked before its handler runs. Only a header or a certificate
//! identifies a caller, never a cookie: no web page can act for its reader.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request, State};
use axum::http::header;
use axum::middleware::Next;
use axum::response::Response;
use highwater_config::{SecurityMode, Switch};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{AclOperation, ResourceKind};
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;

use super::routes::{App, Route, not_ready};
use super::{AdminError, Visitor};
use crate::access::{CLUSTER, Permissions, Resource};
use crate::api::{Peer, ServedApi, carry_out};
use crate::auth::caller::{Caller, Origin};
use crate::resources::clock::Clock;
use crate::shared::Shared;

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// Nothing; wrong credentials count as none.
    Nothing,
    /// Describe on the cluster, or nothing with `admin.metrics.open`.
    Metrics,
    /// Valid credentials. The handler checks what the body names, and leaves out of lists what the caller may not see.
    Login,
    /// An operation on the cluster.
    Cluster(AclOperation),
    /// An operation on the resource that the path names.
    Named(AclOperation, ResourceKind),
}

/// One request of a caller.
#[derive(Clone, Default)]
pub(crate) struct Visit {
    /// `None` until the broker has its metadata. Nothing can be checked then, so a closed broker refuses all requests.
    shared: Option<Arc<Shared>>,
    origin: Origin,
    /// The name of the route, for the audit log and metrics.
    route: &'static str,
}

impl Visit {
    pub(crate) fn new(shared: Arc<Shared>, caller: Arc<Caller>, address: SocketAddr) -> Self {
        let origin = Origin {
            caller,
            address: Some(address),
            ..Origin::default()
        };
        Self {
            shared: Some(shared),
            origin,
            route: "",
        }
    }

    fn permissions(&self) -> Option<Permissions<'_>> {
        Some(Permissions::of(
            self.shared.as_ref()?,
            &self.origin,
            self.route,
        ))
    }

    /// The caller and its address.
    pub(super) fn origin(&self) -> Origin {
        self.origin.clone()
    }

    /// Whether the caller has shown no credentials.
    pub(super) fn is_anonymous(&self) -> bool {
        self.origin.caller.principal == Principal::Anonymous
    }

    /// Refuses the request if the caller's permissions do not pass a check.
    pub(super) fn check_that(
        &self,
        check: impl FnOnce(&Permissions<'_>) -> Result<(), ApiError>,
    ) -> Result<(), AdminError> {
        let checked = self
            .permissions()
            .map_or(Ok(()), |permissions| check(&permissions));
        checked.map_err(|error| match error.code {
            ErrorCode::NotAuthorized if self.is_anonymous() => {
                AdminError::of_broker(ErrorCode::AuthenticationRequired, error.message)
            }
            code => AdminError::of_broker(code, error.message),
        })
    }

    /// Refuses an operation that the caller may not do.
    pub(super) fn check(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Result<(), AdminError> {
        self.check_that(|permissions| permissions.check(operation, resource))
    }

    /// Whether a resource may be shown to the caller.
    pub(super) fn may_see(&self, resource: Resource<'_>) -> bool {
        self.may(AclOperation::Describe, resource)
    }

    /// Whether the caller may do this, for leaving things out of a response.
    pub(super) fn may(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        let permissions = self.permissions();
        permissions.is_none_or(|permissions| permissions.may(operation, resource))
    }

    /// The clock of the broker.
    pub(super) fn clock(&self) -> Result<&Clock, AdminError> {
        Ok(&self.shared.as_ref().ok_or_else(not_ready)?.clock)
    }

    /// Makes a request of Highwater's protocol as the caller.
    pub(super) async fn ask<R: ServedApi>(&self, request: R) -> Result<R::Response, AdminError>
    where
        R::Response: Send + 'static,
    {
        let shared = self.shared.as_ref().ok_or_else(not_ready)?;
        let peer = Peer {
            remote: self.origin.address,
            caller: Arc::clone(&self.origin.caller),
            ..Peer::default()
        };
        Ok(carry_out(shared, peer, request).await?)
    }
}

/// Runs the handler of a route, with its [`Visit`], if the caller has what the route needs.
pub(super) async fn admit(
    State((app, route)): State<(Arc<App>, &'static Route)>,
    path: Result<RawPathParams, RawPathParamsRejection>,
    mut request: Request,
    next: Next,
) -> Result<Response, AdminError> {
    let visitor = request.extensions().get::<Visitor>();
    let visitor = visitor.expect("the server adds it to every request");
    let token = request.headers().get(header::AUTHORIZATION).map(|value| {
        let parts = value.to_str().unwrap_or_default().split_once(' ');
        let bearer = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        bearer.unwrap_or_default().1.trim()
    });
    let need = match route.need {
        Need::Metrics if app.opens_metrics == Switch::On => Need::Nothing,
        need => need,
    };
    let visit = match app.backend.identify(visitor, token) {
        Ok(visit) => Visit {
            route: route.name,
            ..visit
        },
        Err(_) if need == Need::Nothing => Visit::default(),
        Err(error) => return Err(error),
    };
    match need {
        Need::Nothing => {}
        _ if visit.shared.is_none() && app.backend.security_mode() == SecurityMode::On => {
            return Err(not_ready());
        }
        #[allow(
            clippy::redundant_closure_for_method_calls,
            reason = "the method is for one lifetime of the permissions"
        )]
        Need::Login => visit.check_that(|permissions| permissions.check_logged_in())?,
        Need::Metrics => visit.check(AclOperation::Describe, CLUSTER)?,
        Need::Cluster(operation) => visit.check(operation, CLUSTER)?,
        Need::Named(operation, kind) => {
            // The handler refuses a path that cannot be decoded.
            let name = path.as_ref().ok().and_then(|path| path.iter().next());
            visit.check(operation, (kind, name.unwrap_or_default().1))?;
        }
    }
    request.extensions_mut().insert(visit);
    Ok(next.run(request).await)
}
