//! Logs a connection in, and again before its token expires.

use std::fmt;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{AuthenticateRequest, AuthenticateResponse, ScramHash};
use highwater_security::Secret;
use highwater_security::sasl::{Mechanism, write_bearer};
use highwater_security::scram::{ClientStart, SaltedPassword};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tracing::debug;

use crate::connection::{Inner, ResponseBody};
use crate::error::{ConnectError, RequestError};

/// Time limit of a step. That of the dialer applies, too.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// Shortest time between two logins of a connection: the source may keep returning a token that is about to expire.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);

/// What a client logs in with. Clones share what the first login has derived.
#[derive(Clone)]
pub struct Credentials(Kind);

#[derive(Clone)]
enum Kind {
    Password(Arc<Password>),
    Token(TokenSource),
}

type TokenSource = Arc<dyn Fn() -> io::Result<Secret> + Send + Sync>;

struct Password {
    hash: ScramHash,
    user: String,
    password: Secret,
    /// Of the last login. All brokers have the same salt.
    salted: Mutex<Option<SaltedPassword>>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Password(password) => write!(f, "the password of {}", password.user),
            Kind::Token(_) => f.write_str("a token"),
        }
    }
}

impl Credentials {
    /// A user of the cluster, with SCRAM-SHA-256. The password is never sent.
    pub fn password(user: impl Into<String>, password: impl Into<Secret>) -> Self {
        Self::scram(ScramHash::Sha256, user, password)
    }

    /// Like [`Self::password`], for a user to whom Kafka's tools have given a password for one hash function only.
    pub fn scram(hash: ScramHash, user: impl Into<String>, password: impl Into<Secret>) -> Self {
        Self(Kind::Password(Arc::new(Password {
            hash,
            user: user.into(),
            password: password.into(),
            salted: Mutex::default(),
        })))
    }

    /// A token of an identity provider, with OAUTHBEARER; only over TLS. `source` returns the current token. It is called
    /// on a thread that may block, for every connection, and again when four fifths of a token's remaining time are over.
    pub fn token(source: impl Fn() -> io::Result<Secret> + Send + Sync + 'static) -> Self {
        Self(Kind::Token(Arc::new(source)))
    }

    /// Logs a new connection in.
    pub(crate) async fn log_in(
        &self,
        connection: &Arc<Inner>,
        is_encrypted: bool,
    ) -> Result<(), ConnectError> {
        match &self.0 {
            Kind::Password(password) => scram(connection, password).await,
            Kind::Token(_) if !is_encrypted => {
                Err(failed(connection, "a token is only sent over TLS"))
            }
            Kind::Token(source) => {
                let lifetime = bearer(connection, source).await?;
                let renewal = renew(Arc::downgrade(connection), Arc::clone(source), lifetime);
                connection.keep_renewal(tokio::spawn(renewal).abort_handle());
                Ok(())
            }
        }
    }
}

async fn scram(connection: &Inner, password: &Arc<Password>) -> Result<(), ConnectError> {
    let mechanism = Mechanism::Scram(password.hash);
    let invalid = |error| failed(connection, error);
    let (client, first) = ClientStart::new(password.hash, &password.user);
    let challenge = step(connection, mechanism, first).await?;
    let client = client.read(challenge.bytes.expose()).map_err(invalid)?;
    let password = Arc::clone(password);
    let proving = spawn_blocking(move || {
        let mut salted = password.salted.lock();
        salted.take_if(|known| !client.accepts(known));
        let salted = salted.get_or_insert_with(|| client.salt(&password.password));
        client.prove(salted)
    });
    let (client, proof) = proving.await.map_err(|error| failed(connection, error))?;
    let last = step(connection, mechanism, proof).await?;
    client.verify(last.bytes.expose()).map_err(invalid)
}

/// Returns the time for which the login is valid.
async fn bearer(connection: &Inner, source: &TokenSource) -> Result<Duration, ConnectError> {
    let source = Arc::clone(source);
    let token = spawn_blocking(move || source()).await;
    let token = token.unwrap_or_else(|error| Err(error.into()));
    // Like a network that fails, this may be over at the next attempt.
    let token = token.map_err(|error| ConnectError::Io {
        address: Arc::clone(connection.address()),
        source: Arc::new(io::Error::new(error.kind(), format!("no token: {error}"))),
    })?;
    let response = step(connection, Mechanism::OAuthBearer, write_bearer(&token)).await?;
    let lifetime = response.expires_in_ms.unwrap_or(u64::MAX);
    Ok(Duration::from_millis(lifetime))
}

/// Runs until the connection ends. The broker ends it if it refuses a token, or gets none in time.
async fn renew(connection: Weak<Inner>, source: TokenSource, mut lifetime: Duration) {
    loop {
        tokio::time::sleep((lifetime / 5 * 4).max(RENEWAL_PAUSE)).await;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        lifetime = bearer(&connection, &source).await.unwrap_or_else(|error| {
            debug!(%error, "cannot log in again");
            Duration::ZERO
        });
    }
}

async fn step(
    connection: &Inner,
    mechanism: Mechanism,
    bytes: Masked,
) -> Result<AuthenticateResponse, ConnectError> {
    let request = AuthenticateRequest {
        mechanism: mechanism.name().to_owned(),
        bytes,
    };
    let (sender, receiver) = oneshot::channel();
    let completion = Box::new(move |reply| drop(sender.send(reply)));
    let limit = STEP_TIMEOUT.max(connection.silence_max);
    let timed_out = |_| Err(connection.timed_out(Api::Authenticate, limit));
    let reply = match connection.submit(&request, limit, completion) {
        Ok(()) => receiver.await.unwrap_or_else(timed_out),
        Err(turned_away) => Err(turned_away.error),
    };
    let address = Arc::clone(connection.address());
    let response = reply.and_then(ResponseBody::decode::<AuthenticateRequest>);
    response.map_err(|error| match error {
        RequestError::Refused { code, message } => ConnectError::Refused {
            address,
            code,
            message,
        },
        error if error.is_retriable() => ConnectError::Io {
            address,
            source: Arc::new(io::Error::other(error)),
        },
        error => failed(connection, error),
    })
}

fn failed(connection: &Inner, reason: impl fmt::Display) -> ConnectError {
    ConnectError::Login {
        address: Arc::clone(connection.address()),
        reason: reason.to_string(),
    }
}
