//! Creating, changing and deleting users and tokens. Who may ask for it is not decided here.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::limits::{SCRAM_ITERATIONS, SCRAM_SALT_BYTES, USER_NAME_BYTES_MAX};
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{
    AlterUserRequest, CreateTokenRequest, DeletedUser, PasswordKeys, ScramHash, UserPresence,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::{ENDED_CERTIFICATES, SECURITY};
use highwater_protocol::principal::is_user_name;
use thiserror::Error;

use super::acls::CHANGED_MAX;
use super::metadata_version::check_in_force;
use super::{ControllerError, Decision};
use crate::metadata::identities::{Identities, Token, User};
use crate::metadata::image::ClusterImage;

/// Maximum number of users, and of tokens. Every broker has them in memory.
const ENTRIES_MAX: usize = 10_000;

/// Maximum number of deletions in one request.
const DELETIONS_MAX: usize = 1000;

/// The name of the administrator that a cluster gets from `security.first.user.password.file`.
pub const FIRST_USER: &str = "admin";

/// The reason why a user or a token is not changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum IdentityError {
    /// The name is not valid.
    #[error(
        "the name of a {0} has 1 to {USER_NAME_BYTES_MAX} bytes and no control characters, and is not *, ANONYMOUS or admin.token"
    )]
    Name(&'static str),
    /// The keys of a password, or the digest of a token, are not valid.
    #[error("invalid credential: {0}")]
    Credential(&'static str),
    /// A user or a token does not exist.
    #[error("{0} {1} does not exist")]
    NotFound(&'static str, String),
    /// A user or a token exists.
    #[error("{0} {1} already exists")]
    Exists(&'static str, String),
    /// Nobody could administer the cluster from another machine afterwards.
    #[error("user {0} is the last administrator: make another one first")]
    LastAdministrator(String),
    /// No administrator would be left that is known to have credentials.
    #[error(
        "user {0} is the last administrator that is known to be able to log in: give another administrator a password, or \
         make this change with the certificate of an administrator that remains"
    )]
    LastLogin(String),
    /// The rules of a user do not fit into one entry of the metadata log.
    #[error(
        "more than {CHANGED_MAX} rules allow something to user {0}: remove them in parts, then delete the user"
    )]
    TooManyRules(String),
    /// A deletion in the future would also end the certificates that are issued until then.
    #[error("the deletion of user {0} is in the future, by the clock of this cluster")]
    FutureDeletion(String),
    /// The deletions do not fit into one entry of the metadata log.
    #[error("a request has at most {DELETIONS_MAX} deleted users")]
    TooManyDeletions,
    /// The table is full.
    #[error("the cluster has {ENTRIES_MAX} {0}s, which is the limit: delete some first")]
    TooMany(&'static str),
}

impl IdentityError {
    pub(super) const fn code(&self) -> ErrorCode {
        match self {
            Self::Name(_)
            | Self::Credential(_)
            | Self::FutureDeletion(_)
            | Self::TooManyDeletions => ErrorCode::InvalidRequest,
            Self::NotFound(..) => ErrorCode::IdentityNotFound,
            Self::Exists(..) => ErrorCode::IdentityExists,
            Self::LastAdministrator(_)
            | Self::LastLogin(_)
            | Self::TooManyRules(_)
            | Self::TooMany(_) => ErrorCode::PreconditionFailed,
        }
    }
}

/// Creates or changes a user, and returns it. `secret` is random; the first user of a cluster stores it. Changing or removing a
/// password revokes the user's tokens, because a thief of the old password may have created them.
///
/// # Errors
/// [`ControllerError::Identity`]
pub fn alter_user(
    image: &ClusterImage,
    request: &AlterUserRequest,
    secret: &Masked,
) -> Result<Decision<User>, ControllerError> {
    let name = &request.name;
    let identities = identities_for(image, "user", name)?;
    check_passwords(request)?;
    let before = identities.user(name);
    // Kafka's tools replace the keys of one hash function. The old password must not go on working with the other.
    let replaces = request.set.iter().any(|new| {
        let old = before.and_then(|user| user.password(new.hash));
        old.is_some_and(|old| old != new)
    });
    let kept = |hash| {
        let is_kept = !replaces && !request.remove.contains(&hash);
        before?.password(hash).filter(|_| is_kept)
    };
    let password = |hash| {
        let new = request.set.iter().find(|keys| keys.hash == hash);
        new.or_else(|| kept(hash)).cloned()
    };
    let was_administrator = before.is_some_and(|user| user.administrator);
    let after = User {
        administrator: request.administrator.unwrap_or(was_administrator),
        passwords: ScramHash::ALL.into_iter().filter_map(password).collect(),
    };
    // Salts are random, so the same passwords mean that the request is repeated.
    let is_repeated = before == Some(&after) && request.set == after.passwords;
    match (request.presence, before) {
        (UserPresence::Absent, Some(_)) if !is_repeated => {
            return Err(IdentityError::Exists("user", name.clone()).into());
        }
        (UserPresence::Present, None) => {
            return Err(IdentityError::NotFound("user", name.clone()).into());
        }
        (_, None) if identities.users().len() >= ENTRIES_MAX => {
            return Err(IdentityError::TooMany("user").into());
        }
        (_, Some(before)) if *before == after => return Ok(Decision::nothing(after)),
        _ => {}
    }
    if !after.administrator {
        check_not_last_administrator(identities, name)?;
    }
    let first = identities.secret().is_none().then(|| secret.clone());
    let first = first.map(|secret| MetadataRecord::LoginSecretChosen { secret });
    let mut old_keys = before.into_iter().flat_map(|user| &user.passwords);
    let ends_password = old_keys.any(|old| !after.passwords.contains(old));
    let ended = identities
        .tokens()
        .filter(|(_, token)| ends_password && *token.user == **name);
    let ended = ended.map(|(name, token)| revocation(name, token));
    Ok(Decision {
        records: first
            .into_iter()
            .chain(ended)
            .chain([after.record(name)])
            .collect(),
        reply: after,
    })
}

/// Whether the cluster can have users and has never had one. A controller also runs while its cluster waits for the floor.
#[must_use]
pub fn lacks_first_user(image: &ClusterImage) -> bool {
    image.metadata_version() >= SECURITY && image.security().identities().secret().is_none()
}

/// Creates the administrator [`FIRST_USER`] if the cluster [lacks its first user](lacks_first_user), and returns whether it
/// did. So an administrator that was deleted, or got another password, does not come back with the old one.
///
/// # Errors
/// [`ControllerError::Identity`] if the keys are not valid.
pub fn create_first_user(
    image: &ClusterImage,
    passwords: Vec<PasswordKeys>,
    secret: &Masked,
) -> Result<Decision<bool>, ControllerError> {
    if !lacks_first_user(image) {
        return Ok(Decision::nothing(false));
    }
    let request = AlterUserRequest {
        name: FIRST_USER.to_owned(),
        presence: UserPresence::Absent,
        administrator: Some(true),
        set: passwords,
        remove: Vec::new(),
    };
    Ok(alter_user(image, &request, secret)?.map(|_| true))
}

/// Deletes a user with all that gives it access: its tokens, the certificates that it has got until `now`, and the rules that
/// allow it something. Its denials stay, because they can only take access away. Returns the number of tokens.
///
/// # Errors
/// [`ControllerError::Identity`]
pub fn delete_user(
    image: &ClusterImage,
    name: &str,
    now: Timestamp,
) -> Result<Decision<usize>, ControllerError> {
    let identities = identities_for(image, "user", name)?;
    if identities.user(name).is_none() {
        return Err(IdentityError::NotFound("user", name.to_owned()).into());
    }
    check_not_last_administrator(identities, name)?;
    let tokens = identities.tokens().filter(|(_, one)| *one.user == *name);
    let reply = tokens.count();
    let (rules, name) = (image.security().acls().allowing(name), name.to_owned());
    if rules.len() > CHANGED_MAX {
        return Err(IdentityError::TooManyRules(name).into());
    }
    let rules = rules.into_iter();
    let mut records: Vec<_> = rules
        .map(|acl| MetadataRecord::AclRemoved { acl })
        .collect();
    if image.metadata_version() >= ENDED_CERTIFICATES {
        let user = name.clone();
        records.push(MetadataRecord::CertificatesEnded { user, at: now });
    }
    records.push(MetadataRecord::UserDeleted { name });
    Ok(Decision { records, reply })
}

/// Ends certificates as these deletions in another cluster did. No certificate that has ended becomes valid again.
///
/// # Errors
/// [`ControllerError::Identity`], [`ControllerError::NotInForce`]
pub fn end_certificates(
    image: &ClusterImage,
    users: &[DeletedUser],
    now: Timestamp,
) -> Result<Decision<()>, ControllerError> {
    check_in_force(image, ENDED_CERTIFICATES, "ended certificates")?;
    if users.len() > DELETIONS_MAX {
        return Err(IdentityError::TooManyDeletions.into());
    }
    let mut latest = BTreeMap::new();
    for DeletedUser { name, at, .. } in users {
        let identities = identities_for(image, "user", name)?;
        if *at > now {
            return Err(IdentityError::FutureDeletion(name.clone()).into());
        }
        if !identities.has_ended_certificate(name, *at) {
            let known = latest.entry(name.clone()).or_insert(*at);
            *known = (*at).max(*known);
        }
    }
    let ended = latest.into_iter();
    let records = ended.map(|(user, at)| MetadataRecord::CertificatesEnded { user, at });
    Ok(Decision {
        records: records.collect(),
        reply: (),
    })
}

/// Refuses to delete or demote an administrator, or to remove its last password, unless some administrator can still log in.
/// `after` is the changed user, `None` for a deletion. The metadata has no certificates, so the only one that counts is that with
/// which the user `certified` makes this change. Tokens do not count: they expire, and only the admin endpoint accepts them.
///
/// # Errors
/// [`ControllerError::Identity`]
pub fn check_login_remains(
    image: &ClusterImage,
    name: &str,
    after: Option<&User>,
    certified: Option<&str>,
) -> Result<(), ControllerError> {
    let identities = image.security().identities();
    let Some(before) = identities.user(name).filter(|user| user.administrator) else {
        return Ok(());
    };
    let loses_nothing = after.is_some_and(|after| {
        after.administrator && (!after.passwords.is_empty() || before.passwords.is_empty())
    });
    let can_log_in = |name: &str, user: &User| {
        user.administrator && (!user.passwords.is_empty() || certified == Some(name))
    };
    let mut users = identities.users();
    if loses_nothing
        || after.is_some_and(|after| can_log_in(name, after))
        || users.any(|(other, user)| other != name && can_log_in(other, user))
    {
        return Ok(());
    }
    Err(IdentityError::LastLogin(name.to_owned()).into())
}

/// Stores a token, and returns it.
///
/// # Errors
/// [`ControllerError::Identity`]
pub fn create_token(
    image: &ClusterImage,
    request: &CreateTokenRequest,
) -> Result<Decision<Token>, ControllerError> {
    let name = &request.name;
    identities_for(image, "user", &request.user)?;
    let identities = identities_for(image, "token", name)?;
    let token = Token {
        user: request.user.as_str().into(),
        digest: request.digest.clone(),
        expires: request.expires,
    };
    let error = match identities.token(name) {
        Some(same) if *same == token => return Ok(Decision::nothing(token)),
        Some(_) => IdentityError::Exists("token", name.clone()),
        None if identities.user(&token.user).is_none() => {
            IdentityError::NotFound("user", request.user.clone())
        }
        None if token.digest.expose().len() != ScramHash::Sha256.key_bytes() => {
            IdentityError::Credential("the digest of a token has 32 bytes")
        }
        None if identities.token_by_digest(&token.digest).is_some() => {
            IdentityError::Credential("another token has this digest")
        }
        None if identities.tokens().len() >= ENTRIES_MAX => IdentityError::TooMany("token"),
        None => return Ok(Decision::one(token.record(name), token)),
    };
    Err(error.into())
}

/// Revokes a token, and returns it.
///
/// # Errors
/// [`ControllerError::Identity`]
pub fn revoke_token(image: &ClusterImage, name: &str) -> Result<Decision<Token>, ControllerError> {
    let token = identities_for(image, "token", name)?.token(name);
    let token = token.ok_or_else(|| IdentityError::NotFound("token", name.to_owned()))?;
    Ok(Decision::one(revocation(name, token), token.clone()))
}

fn revocation(name: &str, token: &Token) -> MetadataRecord {
    MetadataRecord::TokenChanged {
        name: name.to_owned(),
        user: token.user.to_string(),
        digest: None,
        expires: token.expires,
    }
}

/// The identities, if the cluster can have a user or token of this name.
fn identities_for<'a>(
    image: &'a ClusterImage,
    kind: &'static str,
    name: &str,
) -> Result<&'a Identities, ControllerError> {
    if !is_user_name(name) {
        return Err(IdentityError::Name(kind).into());
    }
    Ok(image.security().identities())
}

fn check_passwords(request: &AlterUserRequest) -> Result<(), IdentityError> {
    for (place, keys) in request.set.iter().enumerate() {
        let sizes = [&keys.stored_key, &keys.server_key].map(|key| key.expose().len());
        let is_twice = request.remove.contains(&keys.hash)
            || request.set[..place].iter().any(|one| one.hash == keys.hash);
        let reason = if is_twice {
            "a mechanism is named twice"
        } else if !SCRAM_ITERATIONS.contains(&keys.iterations) {
            "a password has 4096 to 65536 iterations"
        } else if !SCRAM_SALT_BYTES.contains(&keys.salt.expose().len()) {
            "a salt has 8 to 256 bytes"
        } else if sizes != [keys.hash.key_bytes(); 2] {
            "the keys do not have the size of their hash function"
        } else {
            continue;
        };
        return Err(IdentityError::Credential(reason));
    }
    Ok(())
}

fn check_not_last_administrator(identities: &Identities, name: &str) -> Result<(), IdentityError> {
    let administrators = identities.users().filter(|(_, user)| user.administrator);
    if administrators.map(|(name, _)| name).eq([name]) {
        return Err(IdentityError::LastAdministrator(name.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
#[path = "identities_tests.rs"]
mod tests;
