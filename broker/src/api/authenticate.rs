//! Authenticate: one step of a login.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::AuthenticateRequest;
use highwater_protocol::principal::Principal;

use super::Response;
use super::{Call, Handle};
use crate::api::login;
use crate::service::eventual::Eventual;

impl Handle for AuthenticateRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (shared, reply) = (Arc::clone(call.shared), call.reply);
        if matches!(call.peer.caller.principal, Principal::Node(_)) {
            let message = "a connection with the certificate of a node cannot log in as a user";
            return Eventual::Ready(
                reply
                    .error(&shared, ErrorCode::AuthenticationFailed, message)
                    .and_close(),
            );
        }
        let step = match login::choose(&shared.config, &shared.security, call.peer, &self.mechanism)
        {
            Ok(mechanism) => login::step(&shared, call.peer, mechanism, self.bytes),
            Err(error) => return Eventual::Ready(reply.refuse(&shared, error).and_close()),
        };
        let eventual = async move {
            match step.await {
                Ok(response) => reply.ok(&shared, response),
                Err(error) => reply.refuse(&shared, error).and_close(),
            }
        };
        Eventual::pending(eventual, call.held)
    }
}
