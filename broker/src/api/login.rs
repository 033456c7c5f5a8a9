//! Logins with SASL, for both protocols.
//!
//! ```text
//! api/authenticate.rs, kafka/sasl.rs   a message of the client
//!   -> Login::step       a future that checks it (validation.rs); the connection reads nothing meanwhile
//!   <- Login::settle     before the response is sent: the connection has its caller
//! the connection         asks `has_ended` at every tick, and closes
//! ```
//!
//! A client learns only that its login has failed, and an id; the log has the reason under that id. Users and passwords
//! come from the metadata that this broker has applied, so that administrators can also log in while it starts.

#[cfg(test)]
pub(crate) mod tests;
mod validation;

use std::sync::Arc;

use highwater_config::{BrokerConfig, SecurityMode, Switch};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{AuthenticateResponse, PasswordKeys};
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;
use highwater_security::jwt::CLOCK_SKEW_MS;
use highwater_security::sasl::Mechanism;
use highwater_security::scram::ServerChallenged;
use tokio::sync::oneshot;

use self::validation::Attempt;
use crate::api::Peer;
use crate::auth::caller::Caller;
use crate::resources::clock::Clock;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::security::Security;

/// Size limit of frames until a client that has to log in has done so.
pub(crate) const FRAME_BYTES_MAX: u32 = 16 << 10;

/// The login of one connection.
#[derive(Debug, Default)]
pub(crate) struct Login {
    /// The step that is being validated.
    pending: Option<oneshot::Receiver<Progress>>,
    /// Between the two steps of SCRAM.
    challenged: Option<Box<ServerChallenged>>,
    session: Option<Box<Session>>,
    /// The mechanism from a Kafka client's `SaslHandshake`, until its login is complete.
    pub(crate) handshake: Option<Handshake>,
}

/// The start of a Kafka client's login.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Handshake {
    pub(crate) mechanism: Mechanism,
    /// Its messages are frames without a header, instead of SaslAuthenticate.
    pub(crate) is_bare: bool,
}

/// The result of a step that has not failed.
#[derive(Debug)]
enum Progress {
    Challenged(Box<ServerChallenged>),
    Done(Box<Session>),
}

/// A complete login.
#[derive(Debug)]
struct Session {
    user: Arc<str>,
    groups: Vec<Arc<str>>,
    proof: Proof,
}

/// The credential of a login, which ends when the credential does.
#[derive(Debug)]
enum Proof {
    Password(PasswordKeys),
    Token { expires: Timestamp },
}

/// Whether the client gets nothing until it has logged in.
pub(crate) fn is_required(security: &Security, peer: &Peer) -> bool {
    peer.caller.principal == Principal::Anonymous && security.mode == SecurityMode::On
}

/// The mechanisms that this client may use. Those that send the secret itself need TLS.
pub(crate) fn mechanisms(
    config: &BrokerConfig,
    security: &Security,
    peer: &Peer,
) -> Vec<Mechanism> {
    let is_offered = |mechanism: &Mechanism| match mechanism {
        Mechanism::Scram(_) => true,
        Mechanism::Plain => peer.is_encrypted && config.login.plain == Switch::On,
        Mechanism::OAuthBearer => peer.is_encrypted && security.logins.provider.is_some(),
    };
    Mechanism::ALL.into_iter().filter(is_offered).collect()
}

/// The names of [`mechanisms`].
pub(crate) fn mechanism_names(
    config: &BrokerConfig,
    security: &Security,
    peer: &Peer,
) -> Vec<String> {
    let offered = mechanisms(config, security, peer).into_iter();
    offered.map(|one| one.name().to_owned()).collect()
}

/// The mechanism of this name, if the client may use it.
pub(crate) fn choose(
    config: &BrokerConfig,
    security: &Security,
    peer: &Peer,
    name: &str,
) -> Result<Mechanism, ApiError> {
    let mut offered = mechanisms(config, security, peer).into_iter();
    offered.find(|one| one.name() == name).ok_or_else(|| ApiError {
        code: ErrorCode::AuthenticationFailed,
        message: format!(
            "this connection offers {}; PLAIN needs TLS and security.plain, OAUTHBEARER needs TLS and oidc.issuer",
            mechanism_names(config, security, peer).join(", ")
        ),
    })
}

/// Validates the next message of a login. The connection has to end after an error.
pub(crate) fn step(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    mechanism: Mechanism,
    message: Masked,
) -> impl Future<Output = Result<AuthenticateResponse, ApiError>> + Send + use<> {
    let (report, pending) = oneshot::channel();
    let login = &mut peer.login;
    login.pending = Some(pending);
    let challenged = login.challenged.take();
    let attempt = Attempt {
        shared: Arc::clone(shared),
        address: peer.remote,
        mechanism,
        user_before: login.session.as_ref().map(|old| Arc::clone(&old.user)),
    };
    async move {
        let (progress, bytes) = attempt.evaluate(challenged, &message).await?;
        let (done, expires) = match &progress {
            Progress::Challenged(_) => (false, None),
            Progress::Done(session) => match session.proof {
                Proof::Password(_) => (true, None),
                Proof::Token { expires } => (true, Some(expires)),
            },
        };
        // Kafka's clients take 0 for "never".
        let now = attempt.shared.clock.of_machine().millis();
        let left = |end: Timestamp| end.millis().saturating_sub(now).max(1).unsigned_abs();
        // The receiver is gone if the connection is.
        let _ = report.send(progress);
        Ok(AuthenticateResponse {
            bytes,
            done,
            expires_in_ms: expires.map(left),
        })
    }
}

impl Login {
    /// Whether a step is being validated. The next request may depend on its result.
    pub(crate) const fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Takes the result of the pending step, if it has one. Returns the caller if the login is complete.
    pub(crate) fn settle(&mut self) -> Option<Arc<Caller>> {
        // After a failure the step stays pending, so that nothing is read until the connection has ended.
        let progress = self.pending.as_mut()?.try_recv().ok()?;
        self.pending = None;
        match progress {
            Progress::Challenged(challenged) => {
                self.challenged = Some(challenged);
                None
            }
            Progress::Done(session) => {
                self.handshake = None;
                let session = self.session.insert(session);
                Some(Arc::new(Caller {
                    principal: Principal::User(Arc::clone(&session.user)),
                    groups: session.groups.clone(),
                    is_local_administrator: false,
                    proof: match &session.proof {
                        Proof::Password(keys) => Some(keys.stored_key.clone()),
                        Proof::Token { .. } => None,
                    },
                    certified: None,
                }))
            }
        }
    }

    /// Whether the password of the login was changed or removed; or its token has expired, or names a user that the
    /// cluster has got since.
    pub(crate) fn has_ended(&self, clock: &Clock, cluster: &Cluster) -> bool {
        let Some(session) = &self.session else {
            return false;
        };
        let applied = cluster.quorum.applied();
        let user = applied.image.security().identities().user(&session.user);
        match &session.proof {
            Proof::Password(keys) => user.and_then(|user| user.password(keys.hash)) != Some(keys),
            Proof::Token { expires } => {
                let end = expires.millis().saturating_add(CLOCK_SKEW_MS);
                user.is_some() || clock.of_machine().millis() >= end
            }
        }
    }
}

/// Keeps the keys of the identity provider current, if there is one. Runs until it is aborted.
pub(crate) async fn keep_keys(shared: Arc<Shared>) {
    if let Some(provider) = &shared.security.logins.provider {
        provider.keep_keys(&shared.metrics).await;
    }
}
