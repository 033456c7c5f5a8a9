//! Users and tokens over HTTP. The names are those of `highwater user … -o json` and `highwater token … -o json`.
//!
//! As everywhere, a password does not reach the broker: the body has the keys that the client has derived from it.

use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::{Extension, Json};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{
    AlterUserRequest, CreateTokenRequest, DeleteUserRequest, DescribeTokensRequest,
    DescribeUsersRequest, PasswordKeys, RevokeTokenRequest, ScramHash, UserPresence,
};
use highwater_security::token;
use serde::Deserialize;
use serde_json::json;

use super::routes::{JsonBody, Posted, Reply};
use super::words::{NamePath, name_in};
use super::{AdminError, Visit};

/// The body of `PUT /v1/users/NAME`. What is missing stays as it is.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UserChange {
    administrator: Option<bool>,
    /// Replaces all passwords.
    passwords: Option<Vec<Password>>,
}

/// The keys of a password, in base64.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Password {
    hash: String,
    salt: String,
    iterations: u32,
    stored_key: String,
    server_key: String,
}

/// The body of `POST /v1/tokens`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewToken {
    name: String,
    user: String,
    /// It has to be named; null: until the token is revoked.
    #[serde(deserialize_with = "Option::deserialize")]
    lifetime_seconds: Option<u32>,
}

fn invalid(message: impl Into<String>) -> AdminError {
    AdminError::of_broker(ErrorCode::InvalidRequest, message)
}

fn name(path: NamePath) -> Result<String, AdminError> {
    name_in(path, ErrorCode::InvalidRequest)
}

impl Password {
    fn keys(&self) -> Result<PasswordKeys, AdminError> {
        let decode = |text: &str| {
            let bytes = BASE64_STANDARD.decode(text).map(Masked::new);
            bytes.map_err(|_| invalid("salt and keys must be base64"))
        };
        Ok(PasswordKeys {
            hash: match self.hash.as_str() {
                "sha256" => ScramHash::Sha256,
                "sha512" => ScramHash::Sha512,
                _ => return Err(invalid("hash must be sha256 or sha512")),
            },
            salt: decode(&self.salt)?,
            iterations: self.iterations,
            stored_key: decode(&self.stored_key)?,
            server_key: decode(&self.server_key)?,
        })
    }
}

pub(super) async fn users(visit: Extension<Visit>) -> Reply {
    let users = visit.ask(DescribeUsersRequest { names: None }).await?;
    Ok(Json(users).into_response())
}

pub(super) async fn put_user(
    visit: Extension<Visit>,
    path: NamePath,
    change: Posted<UserChange>,
) -> Reply {
    let (name, JsonBody(change)) = (name(path)?, change?);
    let set = change.passwords.iter().flatten().map(Password::keys);
    let set: Vec<_> = set.collect::<Result<_, _>>()?;
    let is_removed =
        |hash: &ScramHash| change.passwords.is_some() && set.iter().all(|keys| keys.hash != *hash);
    let request = AlterUserRequest {
        name,
        presence: UserPresence::Any,
        administrator: change.administrator,
        remove: ScramHash::ALL.into_iter().filter(is_removed).collect(),
        set,
    };
    Ok(Json(visit.ask(request).await?.user).into_response())
}

pub(super) async fn delete_user(visit: Extension<Visit>, path: NamePath) -> Reply {
    visit.ask(DeleteUserRequest { name: name(path)? }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn tokens(visit: Extension<Visit>) -> Reply {
    let tokens = visit.ask(DescribeTokensRequest { user: None }).await?;
    Ok(Json(tokens).into_response())
}

pub(super) async fn create_token(visit: Extension<Visit>, new: Posted<NewToken>) -> Reply {
    let (JsonBody(new), now_ms) = (new?, visit.clock()?.of_machine().millis());
    let end = |seconds| Timestamp::from_millis(now_ms + i64::from(seconds) * 1000);
    let secret = token::generate();
    let request = CreateTokenRequest {
        name: new.name,
        user: new.user,
        digest: token::digest(secret.expose()),
        expires: new.lifetime_seconds.map(end),
    };
    let mut created = json!(visit.ask(request).await?.token);
    created["token"] = secret.expose().into();
    let uncached = [(header::CACHE_CONTROL, "no-store")];
    Ok((StatusCode::CREATED, uncached, Json(created)).into_response())
}

pub(super) async fn revoke_token(visit: Extension<Visit>, path: NamePath) -> Reply {
    visit.ask(RevokeTokenRequest { name: name(path)? }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
