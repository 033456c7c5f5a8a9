//! SaslHandshake and SaslAuthenticate: the logins of `login.rs` in Kafka's two framings.
//!
//! After version 0 of the handshake, the messages of the mechanism are frames without a header, and an error can only be
//! the end of the connection. A handshake on a connection that has logged in begins the next login (KIP-368).

use std::sync::Arc;

use bytes::Bytes;
use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::{ILLEGAL_SASL_STATE, NONE, UNSUPPORTED_SASL_MECHANISM};
use highwater_kafka::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use highwater_kafka::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::encode_frame;
use highwater_protocol::masked::Masked;
use highwater_security::sasl::Mechanism;

use super::{HandleKafka, KafkaCall};
use crate::api::login::{self, Handshake};
use crate::api::{Peer, Response};
use crate::service::eventual::Eventual;
use crate::shared::Shared;

/// Whether the state of the client's login allows a request. Kafka's protocol has no error for one that it does not allow.
pub(super) fn allows(shared: &Shared, peer: &Peer, api: ApiKey) -> bool {
    match api {
        ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => true,
        _ if login::is_required(&shared.security, peer) => {
            if let Some(remote) = peer.remote {
                let reason = "it has not logged in; it needs SASL in security.protocol and a user, or a certificate";
                shared.telemetry.foreign.note(remote, &reason);
            }
            false
        }
        // The connection looks at intervals, which costs these two nothing.
        ApiKey::Produce | ApiKey::Fetch => true,
        _ => !peer.login.has_ended(&shared.clock, &shared.cluster),
    }
}

impl HandleKafka for SaslHandshakeRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let error_code = match login::choose(
            &call.shared.config,
            &call.shared.security,
            call.peer,
            &self.mechanism,
        ) {
            Ok(_) if call.peer.login.handshake.is_some() => ILLEGAL_SASL_STATE,
            Ok(mechanism) => {
                let is_bare = call.to.version == 0;
                call.peer.login.handshake = Some(Handshake { mechanism, is_bare });
                NONE
            }
            Err(error) => {
                if let Some(remote) = call.peer.remote {
                    let reason = format!("its SASL mechanism is refused: {}", error.message);
                    call.shared.telemetry.foreign.note(remote, &reason);
                }
                UNSUPPORTED_SASL_MECHANISM
            }
        };
        let response = SaslHandshakeResponse {
            error_code,
            mechanisms: login::mechanism_names(
                &call.shared.config,
                &call.shared.security,
                call.peer,
            ),
        };
        let response = call.to.respond::<Self>(&call.shared.metrics, &response);
        Eventual::Ready(match error_code {
            NONE => response,
            _ => response.and_close(),
        })
    }
}

impl HandleKafka for SaslAuthenticateRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let (shared, to) = (Arc::clone(call.shared), call.to);
        let refuse = move |shared: &Shared, error_code, message| {
            let response = SaslAuthenticateResponse {
                error_code,
                error_message: Some(message),
                ..SaslAuthenticateResponse::default()
            };
            to.respond::<Self>(&shared.metrics, &response).and_close()
        };
        let Some(Handshake { mechanism, .. }) = call.peer.login.handshake else {
            let message = "a login begins with SaslHandshake".to_owned();
            return Eventual::Ready(refuse(&shared, ILLEGAL_SASL_STATE, message));
        };
        let step = login::step(&shared, call.peer, mechanism, Masked::new(self.auth_bytes));
        let reply = async move {
            match step.await {
                Ok(stepped) => {
                    let lifetime = stepped.expires_in_ms.unwrap_or(0);
                    let response = SaslAuthenticateResponse {
                        error_code: NONE,
                        error_message: None,
                        auth_bytes: Bytes::copy_from_slice(stepped.bytes.expose()),
                        // Java's clients multiply it into nanoseconds.
                        session_lifetime_ms: i32::try_from(lifetime).unwrap_or(i32::MAX).into(),
                    };
                    to.respond::<Self>(&shared.metrics, &response)
                }
                // Clients give up after any error, and come back after a lost connection.
                Err(error) if error.code == ErrorCode::Busy => Response::closing(),
                Err(error) => refuse(&shared, to.code::<Self>(error.code), error.message),
            }
        };
        Eventual::pending(reply, call.held)
    }
}

/// Answers a frame that is nothing but a message of the mechanism.
pub(super) fn bare(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    mechanism: Mechanism,
    frame: &[u8],
) -> Eventual<Response> {
    let step = login::step(shared, peer, mechanism, Masked::new(frame));
    let response = async move {
        match step.await {
            Ok(stepped) => Response::new(encode_frame(|out| out.put_raw(stepped.bytes.expose()))),
            Err(_) => Response::closing(),
        }
    };
    Eventual::pending(response, frame.len())
}
