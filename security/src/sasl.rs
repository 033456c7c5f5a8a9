//! The mechanisms of SASL, and the messages of those that take one step: PLAIN (RFC 4616) and OAUTHBEARER (RFC 7628).

use highwater_protocol::masked::Masked;
use highwater_protocol::messages::ScramHash;
use thiserror::Error;

use crate::Secret;

/// A way to log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Mechanism {
    /// A proof that the client knows the password, which is never sent.
    Scram(ScramHash),
    /// The password itself.
    Plain,
    /// A token of an identity provider.
    OAuthBearer,
}

impl Mechanism {
    /// All of them, the preferred one first.
    pub const ALL: [Self; 4] = [
        Self::Scram(ScramHash::Sha256),
        Self::Scram(ScramHash::Sha512),
        Self::Plain,
        Self::OAuthBearer,
    ];

    /// Its registered name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scram(hash) => hash.mechanism(),
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }
}

/// The reason why a message of a login is refused. It contains nothing of the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SaslError {
    /// It does not have the form that the mechanism defines.
    #[error("malformed message: {0}")]
    Malformed(&'static str),
    /// The client wants to act as another user.
    #[error("the authorization identity is not the user")]
    OtherIdentity,
    /// It belongs to another login.
    #[error("the nonce is not the one of this login")]
    WrongNonce,
    /// The client does not know the password.
    #[error("wrong password")]
    WrongProof,
    /// The other end does not know the keys of the user, although it has accepted the login.
    #[error("the broker has not proved that it knows the user")]
    WrongSignature,
    /// Too few iterations would make the proof cheap to attack, too many would occupy the client.
    #[error("the number of iterations is out of range")]
    Iterations,
}

pub(crate) fn text(message: &[u8]) -> Result<&str, SaslError> {
    str::from_utf8(message).map_err(|_| SaslError::Malformed("it is not UTF-8"))
}

/// Splits a message behind its GS2 header (RFC 5801). Returns the header, the authorization identity, and the rest.
///
/// No mechanism with channel binding is offered, so a client that could have used one (`y`) was not misled.
pub(crate) fn split_header(message: &str) -> Result<(&str, Option<String>, &str), SaslError> {
    let mut parts = message.splitn(3, ',');
    let (Some("n" | "y"), Some(identity), Some(rest)) = (parts.next(), parts.next(), parts.next())
    else {
        return Err(SaslError::Malformed("it must begin with n, or y,"));
    };
    let identity = match identity.strip_prefix("a=") {
        Some(name) => Some(unescape(name)?),
        None if identity.is_empty() => None,
        None => return Err(SaslError::Malformed("the identity must begin with a=")),
    };
    Ok((&message[..message.len() - rest.len()], identity, rest))
}

pub(crate) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

pub(crate) fn unescape(escaped: &str) -> Result<String, SaslError> {
    let name = escaped.replace("=2C", ",").replace("=3D", "=");
    if name.is_empty() || escape(&name) != escaped {
        return Err(SaslError::Malformed("a name is empty or badly escaped"));
    }
    Ok(name)
}

/// The message of PLAIN.
#[must_use]
pub fn write_plain(user: &str, password: &Secret) -> Masked {
    Masked::new(format!("\0{user}\0{}", password.expose()))
}

/// Reads the message of PLAIN. Returns user and password.
///
/// # Errors
/// [`SaslError::Malformed`], [`SaslError::OtherIdentity`]
pub fn read_plain(message: &[u8]) -> Result<(&str, Secret), SaslError> {
    let mut parts = text(message)?.split('\0');
    match [parts.next(), parts.next(), parts.next(), parts.next()] {
        [Some(identity), Some(user), _, _] if !identity.is_empty() && identity != user => {
            Err(SaslError::OtherIdentity)
        }
        [_, Some(user), Some(password), None] if !user.is_empty() && !password.is_empty() => {
            Ok((user, password.into()))
        }
        _ => Err(SaslError::Malformed("it needs a user and a password")),
    }
}

/// The message of OAUTHBEARER.
#[must_use]
pub fn write_bearer(token: &Secret) -> Masked {
    Masked::new(format!("n,,\x01auth=Bearer {}\x01\x01", token.expose()))
}

/// Reads the message of OAUTHBEARER. Returns the authorization identity and the token; extensions are ignored.
///
/// # Errors
/// [`SaslError::Malformed`]
pub fn read_bearer(message: &[u8]) -> Result<(Option<String>, &str), SaslError> {
    let (_, identity, pairs) = split_header(text(message)?)?;
    let mut pairs = pairs.split('\x01');
    let auth = pairs.find_map(|pair| pair.strip_prefix("auth="));
    match auth.and_then(|auth| auth.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
            Ok((identity, token.trim()))
        }
        _ => Err(SaslError::Malformed("it needs auth=Bearer and a token")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sasl_plain_requires_user_and_password_and_refuses_another_authorization_id() {
        for message in ["\0tim\0tanstaaf", "tim\0tim\0tanstaaf"] {
            let read = read_plain(message.as_bytes());
            assert_eq!(read, Ok(("tim", "tanstaaf".into())));
        }
        let other = read_plain(b"Ursel\0Kurt\0xipj3plmq");
        assert_eq!(other, Err(SaslError::OtherIdentity));
        for message in ["", "\0tim", "\0tim\0", "\0\0x", "\0tim\0a\0b"] {
            assert!(read_plain(message.as_bytes()).is_err(), "{message:?}");
        }
    }

    #[test]
    fn the_oauthbearer_example_of_rfc_7628_is_parsed() {
        let message = b"n,a=user@example.com,\x01host=server.example.com\x01port=143\x01auth=Bearer vF9d==\x01\x01";
        let expected = (Some("user@example.com".to_owned()), "vF9d==");
        assert_eq!(read_bearer(message), Ok(expected));
        let own = write_bearer(&"a.b.c".into());
        assert_eq!(read_bearer(own.expose()), Ok((None, "a.b.c")));
        assert!(read_bearer(b"n,,\x01auth=Basic abc\x01\x01").is_err());
    }

    #[test]
    fn sasl_usernames_with_commas_and_equals_signs_round_trip_through_escaping() {
        for name in ["a", "a,b=c", "=2C", "=3D2C"] {
            assert_eq!(unescape(&escape(name)).as_deref(), Ok(name));
        }
        for escaped in ["", "a=b", "=", "=2c"] {
            assert!(unescape(escaped).is_err(), "{escaped}");
        }
    }
}
