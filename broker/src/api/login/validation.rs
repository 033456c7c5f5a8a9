//! Validates one message of a login.
//!
//! A user that does not exist gets keys that fit no password, and takes the same path as one that does. So neither the
//! messages nor their times tell them apart.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_cluster::metadata::authorizer::UNKNOWN_GROUPS;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::limits::USER_NAME_BYTES_MAX;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{PasswordKeys, ScramHash};
use highwater_protocol::principal::{Principal, is_user_name};
use highwater_replica::api_error::ApiError;
use highwater_security::random;
use highwater_security::sasl::{Mechanism, SaslError, read_bearer, read_plain};
use highwater_security::scram::{ServerChallenged, ServerStart, decoy_keys};
use tracing::{debug, warn};

use super::{Progress, Proof, Session};
use crate::auth::audit::{Event, Outcome};
use crate::auth::caller::Caller;
use crate::shared::Shared;

/// An error response waits for this time, and for up to twice as long in addition.
const ERROR_DELAY: Duration = Duration::from_millis(100);

/// One step of a login.
pub(super) struct Attempt {
    pub(super) shared: Arc<Shared>,
    pub(super) address: Option<SocketAddr>,
    pub(super) mechanism: Mechanism,
    /// The user of the connection's previous login.
    pub(super) user_before: Option<Arc<str>>,
}

/// The reason why a step has no result.
enum Denial {
    /// The credentials are wrong. `user` is the name that the client claims, if it is known.
    Wrong { user: String, reason: String },
    /// They were not checked; the client may know why.
    NotNow(&'static str),
}

fn wrong(user: &str, reason: impl Display) -> Denial {
    Denial::Wrong {
        user: user[..user.floor_char_boundary(USER_NAME_BYTES_MAX)].to_owned(),
        reason: reason.to_string(),
    }
}

impl Attempt {
    /// Returns the message for the client, too.
    pub(super) async fn evaluate(
        &self,
        challenged: Option<Box<ServerChallenged>>,
        message: &Masked,
    ) -> Result<(Progress, Masked), ApiError> {
        let message = message.expose();
        let evaluated = match (self.mechanism, challenged) {
            (Mechanism::Scram(hash), None) => self.challenge(hash, message),
            (Mechanism::Scram(hash), Some(challenged)) if challenged.keys().hash == hash => {
                self.scram(*challenged, message)
            }
            (_, Some(challenged)) => Err(wrong(challenged.user(), "the mechanism has changed")),
            (Mechanism::Plain, None) => self.plain(message).await,
            (Mechanism::OAuthBearer, None) => self.bearer(message).await,
        };
        match evaluated {
            Ok(evaluated) => Ok(evaluated),
            Err(denial) => Err(self.refuse(denial).await),
        }
    }

    fn challenge(&self, hash: ScramHash, message: &[u8]) -> Result<(Progress, Masked), Denial> {
        let start = ServerStart::read(message).map_err(|error| self.unreadable(error))?;
        let keys = self.keys(start.user(), &[hash]);
        let (challenged, challenge) = start.challenge(keys);
        Ok((Progress::Challenged(Box::new(challenged)), challenge))
    }

    fn scram(
        &self,
        challenged: ServerChallenged,
        message: &[u8],
    ) -> Result<(Progress, Masked), Denial> {
        let (user, keys) = (challenged.user().to_owned(), challenged.keys().clone());
        self.check_turn(&user)?;
        let signature = match challenged.verify(message) {
            Ok(signature) => signature,
            Err(SaslError::WrongProof) => return Err(self.wrong_password(&user, keys.hash)),
            Err(error) => return Err(wrong(&user, error)),
        };
        if self.keys(&user, &[keys.hash]) != keys {
            return Err(wrong(&user, "the password was changed during the login"));
        }
        Ok((self.admit(&user, &[], Proof::Password(keys))?, signature))
    }

    async fn plain(&self, message: &[u8]) -> Result<(Progress, Masked), Denial> {
        let (user, password) = read_plain(message).map_err(|error| self.unreadable(error))?;
        let keys = self.keys(user, &ScramHash::ALL);
        let passwords = &self.shared.security.logins.plain;
        self.check_turn(user)?;
        // Each outcome is counted before anything waits, so guesses that arrive together are limited, too.
        let is_right = match passwords.recall(user, &keys, &password) {
            Some(is_right) => is_right,
            None => {
                let turn = passwords.turn().await;
                self.check_turn(user)?;
                match passwords.recall(user, &keys, &password) {
                    Some(is_right) => is_right,
                    None => passwords.derive(turn, user, &keys, password).await,
                }
            }
        };
        if !is_right {
            return Err(self.wrong_password(user, keys.hash));
        }
        let progress = self.admit(user, &[], Proof::Password(keys))?;
        Ok((progress, Masked::default()))
    }

    async fn bearer(&self, message: &[u8]) -> Result<(Progress, Masked), Denial> {
        let (identity, token) = read_bearer(message).map_err(|error| self.unreadable(error))?;
        let no_keys = Denial::NotNow(
            "this broker does not have the key of the token, and cannot ask for it now",
        );
        let Some(provider) = &self.shared.security.logins.provider else {
            return Err(no_keys);
        };
        // A signature cannot be guessed, so a valid token is accepted however many others from the address have failed.
        let claims = match provider.verify(token, self.shared.clock.of_machine()).await {
            Some(Ok(claims)) => claims,
            None => return Err(no_keys),
            Some(Err(error)) => return Err(self.unreadable(error)),
        };
        let applied = self.shared.cluster.quorum.applied();
        let local = applied.image.security().identities().user(&claims.user);
        let reason = if !is_user_name(&claims.user) {
            "the claim oidc.principal.claim is not a valid name"
        } else if identity.is_some_and(|identity| identity != claims.user) {
            "the authorization identity is not the user of the token"
        } else if local.is_some() {
            // Otherwise, an account named `admin` at the provider would be the administrator here.
            "the cluster has a user of this name, so the provider cannot attest to it"
        } else {
            let expires = claims.expires;
            let unknown = [UNKNOWN_GROUPS.to_owned()];
            let groups = if claims.lists_groups {
                &claims.groups[..]
            } else {
                &unknown[..]
            };
            let progress = self.admit(&claims.user, groups, Proof::Token { expires })?;
            return Ok((progress, Masked::default()));
        };
        self.check_turn(&claims.user)?;
        Err(wrong(&claims.user, reason))
    }

    /// The user's keys for the first of these hash functions that it has, otherwise a decoy.
    fn keys(&self, name: &str, hashes: &[ScramHash]) -> PasswordKeys {
        let applied = self.shared.cluster.quorum.applied();
        let identities = applied.image.security().identities();
        let secret = identities.secret().map(Masked::expose).unwrap_or_default();
        let decoy = decoy_keys(secret, hashes[0], name);
        let user = identities.user(name);
        let real = hashes.iter().find_map(|hash| user?.password(*hash));
        real.cloned().unwrap_or(decoy)
    }

    fn wrong_password(&self, name: &str, hash: ScramHash) -> Denial {
        let applied = self.shared.cluster.quorum.applied();
        let user = applied.image.security().identities().user(name);
        let reason = match user.map(|user| user.password(hash)) {
            None => "no user has this name",
            Some(None) => "the user has no password for this mechanism",
            Some(Some(_)) => "wrong password",
        };
        wrong(name, reason)
    }

    /// A failure without a user. It counts, too, which bounds the lines that an address can cause in the log.
    fn unreadable(&self, reason: impl Display) -> Denial {
        self.check_turn("")
            .err()
            .unwrap_or_else(|| wrong("", reason))
    }

    fn ip(&self) -> IpAddr {
        let address = self.address.map(|address| address.ip());
        address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED))
    }

    /// Comes before a password is checked: a right guess must not stand out from the refused ones.
    fn check_turn(&self, user: &str) -> Result<(), Denial> {
        let failures = &self.shared.security.logins.failures;
        if failures.allows(self.ip(), user, Instant::now()) {
            return Ok(());
        }
        Err(Denial::NotNow(
            "too many logins from this address have failed; try again in a second",
        ))
    }

    fn admit(&self, user: &str, groups: &[String], proof: Proof) -> Result<Progress, Denial> {
        if self.user_before.as_deref().is_some_and(|old| old != user) {
            self.check_turn(user)?;
            return Err(wrong(user, "the connection belongs to another user"));
        }
        self.shared
            .security
            .logins
            .failures
            .succeeded(self.ip(), user);
        self.shared.metrics.logins().succeeded.inc();
        debug!(user, address = ?self.address, mechanism = self.mechanism.name(), "logged in");
        self.audit(user, Outcome::Allowed, None);
        Ok(Progress::Done(Box::new(Session {
            user: user.into(),
            groups: groups.iter().map(|group| group.as_str().into()).collect(),
            proof,
        })))
    }

    /// `user` is empty if the name is unknown.
    fn audit(&self, user: &str, outcome: Outcome, reason: Option<String>) {
        let principal = match user {
            "" => Principal::Anonymous,
            user => Principal::User(user.into()),
        };
        let caller = Caller {
            principal,
            ..Caller::default()
        };
        self.shared.security.audit.count(Event {
            reason,
            detail: Some(self.mechanism.name().to_owned()),
            ..Event::new(&caller, self.address, "Authenticate", outcome)
        });
    }

    /// Counts before it waits: a client that hangs up meanwhile has failed all the same.
    async fn refuse(&self, denial: Denial) -> ApiError {
        let (shared, counters) = (&self.shared, self.shared.metrics.logins());
        let error = match denial {
            Denial::Wrong { user, reason } => {
                let failures = &shared.security.logins.failures;
                failures.failed(self.ip(), &user, Instant::now());
                counters.failed.inc();
                // Any other name may be a password in the wrong field.
                let applied = shared.cluster.quorum.applied();
                let is_known = applied.image.security().identities().user(&user).is_some();
                let user = if is_known { user } else { String::new() };
                let id = format!("{:08x}", u32::from_be_bytes(random::bytes()));
                let mechanism = self.mechanism.name();
                warn!(%id, address = %self.ip(), ?user, mechanism, "login failed: {reason}");
                self.audit(&user, Outcome::Refused, Some(reason));
                // A broker that starts may not know the user or its new password yet.
                shared.readiness.check_serves_clients().err().unwrap_or(ApiError {
                    code: ErrorCode::AuthenticationFailed,
                    message: format!(
                        "authentication failed; the log of broker {} has the reason under id {id}",
                        shared.cluster.node_id
                    ),
                })
            }
            Denial::NotNow(message) => {
                counters.deferred.inc();
                ApiError::new(ErrorCode::Busy, message)
            }
        };
        let [share] = random::bytes();
        tokio::time::sleep(ERROR_DELAY + ERROR_DELAY * u32::from(share) / 128).await;
        error
    }
}
