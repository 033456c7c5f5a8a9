//! Identifies a caller of the admin endpoint: the bearer of a token, or else the owner of the connection's certificate.

use std::io;
use std::path::Path;
use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::masked::Masked;
use highwater_protocol::principal::Principal;
use highwater_security::token;
use highwater_storage::data_dir::pinned::reach;

use crate::admin::{AdminError, Visitor};
use crate::auth::audit::{Event, Outcome};
use crate::auth::caller::Caller;
use crate::shared::Shared;

/// The file in the data directory whose token is an administrator, from this machine only. A reader of this file has the data
/// anyway, and so no cluster is locked for good.
const LOCAL_TOKEN_FILE: &str = "admin.token";

/// Replaces the local token. Returns its digest.
pub(super) fn write_local_token(data_dir: &Path) -> io::Result<Masked> {
    let token = token::generate();
    token.write(&reach(data_dir.join(LOCAL_TOKEN_FILE)))?;
    Ok(token::digest(token.expose()))
}

/// The caller who has shown this token. `local` is the digest of the local one. A token cannot be guessed, so failures are
/// not limited, and its holder may know why it is refused.
pub(super) fn bearer(
    shared: &Shared,
    local: Option<&Masked>,
    visitor: &Visitor,
    token: &str,
) -> Result<Arc<Caller>, AdminError> {
    let is_near = visitor.remote.ip().to_canonical().is_loopback();
    let digest = token::digest(token);
    let applied = shared.cluster.quorum.applied();
    let identities = applied.image.security().identities();
    let stored = identities.token_by_digest(&digest);
    let has_expired = |end| shared.clock.of_machine() >= end;
    let caller = |name, is_local_administrator: bool| {
        Ok(Arc::new(Caller {
            principal: Principal::User(name),
            groups: Vec::new(),
            is_local_administrator,
            proof: (!is_local_administrator).then(|| digest.clone()),
            certified: None,
        }))
    };
    let reason = match stored {
        _ if !visitor.is_encrypted && !is_near => {
            "a token is only accepted over TLS or loopback; revoke one that was sent in plain text"
        }
        _ if local == Some(&digest) && is_near => return caller(LOCAL_TOKEN_FILE.into(), true),
        _ if local == Some(&digest) => "admin.token is only accepted over loopback",
        None => "the token is unknown, or was revoked",
        Some((_, token)) if token.expires.is_some_and(has_expired) => "the token has expired",
        Some((_, token)) => return caller(Arc::clone(&token.user), false),
    };
    let address = Some(visitor.remote);
    shared.security.audit.count(Event {
        reason: Some(reason.to_owned()),
        detail: stored.map(|(name, _)| format!("token {name}")),
        ..Event::new(&Caller::default(), address, "Bearer", Outcome::Refused)
    });
    shared.metrics.logins().failed.inc();
    let code = ErrorCode::AuthenticationFailed;
    Err(AdminError::of_broker(code, reason))
}
