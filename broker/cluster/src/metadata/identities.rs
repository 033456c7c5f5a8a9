//! The users and tokens of a cluster.
//!
//! Every record has the whole state of its user or token, so applying it twice is harmless.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::ids::Timestamp;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{PasswordKeys, ScramHash};
use highwater_protocol::metadata_record::MetadataRecord;

/// Maximum number of deleted users that are remembered. Beyond it, the earliest deletion is forgotten.
const DELETED_MAX: usize = 100_000;

/// Users and tokens, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identities {
    secret: Option<Masked>,
    users: BTreeMap<Arc<str>, Arc<User>>,
    tokens: BTreeMap<Arc<str>, Arc<Token>>,
    /// The names of the tokens.
    by_digest: BTreeMap<Masked, Arc<str>>,
    /// When a user of this name was last deleted. A new user keeps the entry, so that it inherits no certificate.
    deleted: BTreeMap<Arc<str>, Timestamp>,
}

/// A user. One without passwords has a certificate or tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// Whether the user may do everything.
    pub administrator: bool,
    /// At most one for each hash function, in the order of [`ScramHash::ALL`].
    pub passwords: Vec<PasswordKeys>,
}

/// A bearer token of the admin endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// The user as whom the bearer acts. It exists.
    pub user: Arc<str>,
    /// SHA-256 of the token. No other token has it.
    pub digest: Masked,
    /// The end of its validity.
    pub expires: Option<Timestamp>,
}

impl User {
    /// The password for a hash function.
    #[must_use]
    pub fn password(&self, hash: ScramHash) -> Option<&PasswordKeys> {
        self.passwords.iter().find(|keys| keys.hash == hash)
    }

    pub(crate) fn record(&self, name: &str) -> MetadataRecord {
        MetadataRecord::UserChanged {
            name: name.to_owned(),
            administrator: self.administrator,
            passwords: self.passwords.clone(),
        }
    }
}

impl Token {
    pub(crate) fn record(&self, name: &str) -> MetadataRecord {
        MetadataRecord::TokenChanged {
            name: name.to_owned(),
            user: self.user.to_string(),
            digest: Some(self.digest.clone()),
            expires: self.expires,
        }
    }
}

impl Identities {
    /// The secret from which the salts of unknown users are made. `None` if the cluster has never had a user.
    #[must_use]
    pub fn secret(&self) -> Option<&Masked> {
        self.secret.as_ref()
    }

    /// The user of this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(AsRef::as_ref)
    }

    /// All users, by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (&**name, &**user))
    }

    /// Whether a user of this name was deleted, and none was created since.
    #[must_use]
    pub fn is_deleted(&self, name: &str) -> bool {
        self.deleted.contains_key(name) && !self.users.contains_key(name)
    }

    /// Whether a certificate with this name and time of issue is that of a user who was deleted since.
    #[must_use]
    pub fn has_ended_certificate(&self, name: &str, issued: Timestamp) -> bool {
        self.deleted.get(name).is_some_and(|at| issued <= *at)
    }

    /// The names of deleted users, each with the time of its last deletion.
    pub fn deletions(&self) -> impl Iterator<Item = (&str, Timestamp)> {
        self.deleted.iter().map(|(name, at)| (&**name, *at))
    }

    /// The token of this name.
    #[must_use]
    pub fn token(&self, name: &str) -> Option<&Token> {
        self.tokens.get(name).map(AsRef::as_ref)
    }

    /// The token with this digest, and its name. It may have expired.
    #[must_use]
    pub fn token_by_digest(&self, digest: &Masked) -> Option<(&str, &Token)> {
        let name = self.by_digest.get(digest)?;
        Some((name, self.token(name)?))
    }

    /// All tokens, by name.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = (&str, &Token)> {
        self.tokens.iter().map(|(name, token)| (&**name, &**token))
    }

    /// Applies a record about users or tokens.
    pub(crate) fn apply(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::LoginSecretChosen { secret } => self.secret = Some(secret.clone()),
            MetadataRecord::UserChanged {
                name,
                administrator,
                passwords,
            } => {
                let user = User {
                    administrator: *administrator,
                    passwords: passwords.clone(),
                };
                self.users.insert(name.as_str().into(), Arc::new(user));
            }
            MetadataRecord::UserDeleted { name } => {
                self.users.remove(name.as_str());
                self.tokens.retain(|_, token| *token.user != **name);
                let tokens = &self.tokens;
                self.by_digest.retain(|_, name| tokens.contains_key(name));
            }
            MetadataRecord::CertificatesEnded { user, at } => {
                self.deleted.insert(user.as_str().into(), *at);
                if self.deleted.len() > DELETED_MAX {
                    let earliest = self.deleted.iter().min_by_key(|(_, at)| **at);
                    if let Some(name) = earliest.map(|(name, _)| Arc::clone(name)) {
                        self.deleted.remove(&name);
                    }
                }
            }
            MetadataRecord::TokenChanged {
                name,
                user,
                digest,
                expires,
            } => {
                if let Some(old) = self.tokens.remove(name.as_str()) {
                    self.by_digest.remove(&old.digest);
                }
                if let Some(digest) = digest {
                    let name: Arc<str> = name.as_str().into();
                    let token = Token {
                        user: user.as_str().into(),
                        digest: digest.clone(),
                        expires: *expires,
                    };
                    self.by_digest.insert(digest.clone(), Arc::clone(&name));
                    self.tokens.insert(name, Arc::new(token));
                }
            }
            _ => {}
        }
    }

    /// Records that rebuild all of it.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let secret = self.secret.clone();
        let secret = secret.map(|secret| MetadataRecord::LoginSecretChosen { secret });
        let users = self.users().map(|(name, user)| user.record(name));
        let tokens = self.tokens().map(|(name, token)| token.record(name));
        let ended = self
            .deleted
            .iter()
            .map(|(user, at)| MetadataRecord::CertificatesEnded {
                user: user.to_string(),
                at: *at,
            });
        secret.into_iter().chain(users).chain(tokens).chain(ended)
    }
}
