//! TLS for the admin endpoint.
//!
//! Unless security is off, the port speaks both HTTPS and HTTP, told apart by the first byte. With `security.mode = on`, HTTP
//! is only for health checks, which an orchestrator sends without any trust file, and for clients on this machine.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use highwater_transport::ConnectionStage;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tracing::debug;

use super::AdminError;
use super::slots::Slot;
use crate::auth::caller::Caller;
use crate::auth::certificates::{Certificates, Credential};
use crate::net::handshake::{self, Failure, Port};

pub(super) type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The other end of a connection. Every request has it among its extensions.
#[derive(Debug, Clone)]
pub(crate) struct Visitor {
    pub(crate) remote: SocketAddr,
    pub(crate) is_encrypted: bool,
    /// The owner of its certificate.
    pub(crate) caller: Arc<Caller>,
}

/// The TLS state of a connection, against which its requests are checked.
#[derive(Debug)]
pub(super) struct TlsListener {
    pub(super) visitor: Visitor,
    certificates: Option<Arc<Certificates>>,
    credential: Option<Mutex<Credential>>,
}

impl TlsListener {
    /// Completes TLS if the connection begins with it. `None` if the connection has ended. The caller limits the time.
    pub(super) async fn open(
        stream: TcpStream,
        remote: SocketAddr,
        certificates: Option<Arc<Certificates>>,
        slot: Arc<Slot>,
    ) -> Option<(Stream, Self)> {
        let reach = |stage| slot.reach(stage);
        let is_tls = handshake::begins_with_tls(&stream, reach).await.ok()?;
        let (stream, credential) = match &certificates {
            Some(certificates) if is_tls => {
                match handshake::accept(certificates, stream, Port::Admin).await {
                    Ok((stream, credential)) => {
                        reach(ConnectionStage::Encrypted);
                        (Either::Right(Box::new(stream)), credential)
                    }
                    Err(Failure::Lost) => return None,
                    Err(Failure::Refused(reason)) => {
                        debug!(%remote, reason, "admin connection refused");
                        return None;
                    }
                }
            }
            _ => (Either::Left(stream), None),
        };
        let caller = credential.as_ref().map(Credential::caller);
        let visitor = Visitor {
            remote,
            is_encrypted: matches!(stream, Either::Right(_)),
            caller: Arc::new(caller.unwrap_or_default()),
        };
        let tls_listener = Self {
            visitor,
            certificates,
            credential: credential.map(Mutex::new),
        };
        Some((stream, tls_listener))
    }

    /// Checks a request other than a health check.
    pub(super) fn admit(&self) -> Result<(), AdminError> {
        let Some(certificates) = &self.certificates else {
            return Ok(());
        };
        if let Some(credential) = &self.credential {
            let refused =
                |why| AdminError::of_http(StatusCode::UNAUTHORIZED, "AuthenticationFailed", why);
            return credential.lock().check(certificates).map_err(refused);
        }
        if certificates.is_permissive || self.visitor.remote.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        if !self.visitor.is_encrypted {
            let message = "this endpoint needs TLS, but the client has sent plain text";
            let error = AdminError::of_http(StatusCode::BAD_REQUEST, "TlsRequired", message);
            return Err(error.hint("use https://"));
        }
        Ok(())
    }
}
