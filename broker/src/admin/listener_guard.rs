//! What the two listeners for applications share, those of the schema registry and of producers: guards and logins.

use std::sync::Arc;
use std::time::Duration;

use axum::body::BodyDataStream;
use axum::http::request::Parts;
use axum::http::{HeaderName, header};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::StreamExt;
use highwater_config::SecurityMode;
use highwater_protocol::masked::Masked;
use highwater_schemas::rest::Failure;
use highwater_security::hosts::AllowedHosts;
use highwater_security::sasl::{Mechanism, write_bearer};
use tokio::time::timeout;

use super::backend::Backend;
use super::{AdminBackend, AdminError, Visit, Visitor, routes};
use crate::access::Permissions;
use crate::api::{Peer, login};
use crate::auth::caller::Origin;
use crate::resources::spawn;
use crate::shared::Shared;

/// How long the body of a refused request is discarded. Many clients read no response until they have sent it all.
const DISCARD_FOR: Duration = Duration::from_secs(5);

/// Refuses web pages, and callers who must log in and have not. `api` names the request in the audit log.
pub(super) async fn admit(
    backend: &Backend,
    hosts: &AllowedHosts,
    head: &Parts,
    visitor: &Visitor,
    api: &'static str,
) -> Result<(Arc<Shared>, Origin), Failure> {
    routes::check_host(hosts, &head.uri, &head.headers)?;
    routes::check_origin(&head.method, &head.headers)?;
    let shared = backend.shared();
    let shared = shared.filter(|shared| shared.readiness.check_serves_clients().is_ok());
    let shared = shared.ok_or_else(|| Failure::new(50301, "the broker is starting"))?;
    let origin = identify(backend, &shared, head, visitor).await?;
    let permissions = Permissions::of(&shared, &origin, api).check_logged_in();
    let remedy = "log in with a user and a password (Basic), a token (Bearer) or a certificate";
    permissions.map_err(|_| Failure::new(40101, remedy))?;
    Ok((shared, origin))
}

/// The header of a response with the status 401.
pub(super) fn challenge() -> (HeaderName, &'static str) {
    (header::WWW_AUTHENTICATE, "Basic realm=\"highwater\"")
}

/// Reads the rest of a refused request in the background.
pub(super) fn discard(mut body: BodyDataStream) {
    let discard = async move { while let Some(Ok(_)) = body.next().await {} };
    spawn::here(async { _ = timeout(DISCARD_FOR, discard).await });
}

/// Passwords and the provider's tokens are validated as SASL logins, with their limits, audit and memory.
async fn identify(
    backend: &Backend,
    shared: &Arc<Shared>,
    head: &Parts,
    visitor: &Visitor,
) -> Result<Origin, Failure> {
    let shown = head.headers.get(header::AUTHORIZATION);
    let Some(shown) = shown.filter(|_| shared.security.mode != SecurityMode::Off) else {
        return Ok(backend.identify(visitor, None)?.origin());
    };
    if !visitor.is_encrypted && !visitor.remote.ip().to_canonical().is_loopback() {
        return Err(Failure::new(40101, "a login needs https:// or loopback"));
    }
    let mut words = shown.to_str().unwrap_or_default().split_whitespace();
    let scheme = words.next().unwrap_or_default().to_ascii_lowercase();
    let (mechanism, message) = match (&*scheme, words.next()) {
        ("basic", Some(pair)) => {
            let pair = Masked::new(BASE64_STANDARD.decode(pair).unwrap_or_default());
            let parts = pair.expose().splitn(2, |byte| *byte == b':');
            let message = Vec::from_iter(parts.flat_map(|part| [&[0][..], part])).concat();
            (Mechanism::Plain, Masked::new(message))
        }
        // The cluster's own tokens have no dots.
        ("bearer", Some(token))
            if token.contains('.') && shared.security.logins.provider.is_some() =>
        {
            (Mechanism::OAuthBearer, write_bearer(&token.into()))
        }
        ("bearer", token @ Some(_)) => {
            return Ok(backend.identify(visitor, token)?.origin());
        }
        _ => return Err(Failure::new(40101, "a login must be Basic or Bearer")),
    };
    let mut peer = Peer {
        remote: Some(visitor.remote),
        ..Peer::default()
    };
    let evaluated = login::step(shared, &mut peer, mechanism, message).await;
    evaluated.map_err(AdminError::from)?;
    let caller = peer.login.settle().unwrap_or_default();
    Ok(Visit::new(Arc::clone(shared), caller, visitor.remote).origin())
}
