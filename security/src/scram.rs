//! SCRAM (RFC 5802, RFC 7677): a login that never sends the password, and in which the broker proves itself, too.
//!
//! ```text
//! client  n,,n=USER,r=NONCE                    ClientStart::new
//! broker  r=NONCE+OWN,s=SALT,i=ITERATIONS      ServerStart::read, ServerStart::challenge
//! client  c=biws,r=NONCE+OWN,p=PROOF           ClientStart::read, ClientChallenged::prove
//! broker  v=SIGNATURE                          ServerChallenged::verify; ClientProved::verify
//! ```
//!
//! Names and passwords are their UTF-8 bytes, without SASLprep: Kafka's clients do not apply it either, and both ends
//! have to derive the same keys.

mod client;
mod server;
#[cfg(test)]
mod tests;

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{PasswordKeys, ScramHash};
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

pub use self::client::{ClientChallenged, ClientProved, ClientStart};
pub use self::server::{ServerChallenged, ServerStart};
use crate::sasl::SaslError;
use crate::{Secret, random};

/// Iterations of new passwords: the most that Kafka's tools allow.
const ITERATIONS: u32 = 16_384;

/// Size of the salt of new passwords.
const SALT_BYTES: usize = 32;

/// Random bytes in each half of a nonce.
const NONCE_BYTES: usize = 24;

/// A password after PBKDF2. It is enough to log in with its salt, so only clients keep it.
#[derive(Clone)]
pub struct SaltedPassword {
    hash: ScramHash,
    salt: Masked,
    iterations: u32,
    bytes: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for SaltedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl SaltedPassword {
    /// Derives it, which takes milliseconds: not for the threads of a runtime.
    #[must_use]
    pub fn derive(hash: ScramHash, password: &Secret, salt: &[u8], iterations: u32) -> Self {
        let algorithm = match hash {
            ScramHash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            ScramHash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut bytes = Zeroizing::new(vec![0; hash.key_bytes()]);
        let rounds = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let password = password.expose().as_bytes();
        pbkdf2::derive(algorithm, rounds, salt, password, &mut bytes);
        Self {
            hash,
            salt: Masked::new(salt),
            iterations,
            bytes,
        }
    }

    /// A salted password that the client has derived, as Kafka's tools do. `None` if it does not have the size of the hash.
    #[must_use]
    pub fn from_bytes(hash: ScramHash, bytes: &[u8], salt: &[u8], iterations: u32) -> Option<Self> {
        (bytes.len() == hash.key_bytes()).then(|| Self {
            hash,
            salt: Masked::new(salt),
            iterations,
            bytes: Zeroizing::new(bytes.to_vec()),
        })
    }

    /// The keys that brokers store.
    #[must_use]
    pub fn keys(&self) -> PasswordKeys {
        PasswordKeys {
            hash: self.hash,
            salt: self.salt.clone(),
            iterations: self.iterations,
            stored_key: Masked::new(hashed(self.hash, self.client_key().as_ref())),
            server_key: Masked::new(sign(self.hash, &self.bytes, b"Server Key")),
        }
    }

    fn client_key(&self) -> hmac::Tag {
        sign(self.hash, &self.bytes, b"Client Key")
    }
}

/// The keys of a new password, for every hash function and with new salts. Takes milliseconds.
#[must_use]
pub fn new_keys(password: &Secret) -> Vec<PasswordKeys> {
    let keys = ScramHash::ALL.map(|hash| {
        let salt = random::bytes::<SALT_BYTES>();
        SaltedPassword::derive(hash, password, &salt, ITERATIONS).keys()
    });
    keys.into()
}

/// Whether these are the keys of the password. Takes milliseconds.
#[must_use]
pub fn is_password(keys: &PasswordKeys, password: &Secret) -> bool {
    let salted = SaltedPassword::derive(keys.hash, password, keys.salt.expose(), keys.iterations);
    is_same(salted.keys().stored_key.expose(), keys.stored_key.expose())
}

/// Keys for a user that does not exist. They look like those of [`new_keys`], are the same on all brokers that have the
/// secret, and fit no password.
#[must_use]
pub fn decoy_keys(secret: &[u8], hash: ScramHash, user: &str) -> PasswordKeys {
    let subject = format!("{} {user}", hash.mechanism());
    // No known input has the hash zero.
    let key = Masked::new(vec![0; hash.key_bytes()]);
    PasswordKeys {
        hash,
        salt: Masked::new(sign(ScramHash::Sha256, secret, subject.as_bytes())),
        iterations: ITERATIONS,
        stored_key: key.clone(),
        server_key: key,
    }
}

/// Recognizes a password that was found to fit the keys, without deriving them again. It is cheap to attack for anyone who
/// has `secret`, which must never leave the process.
#[must_use]
pub fn fingerprint(secret: &[u8], keys: &PasswordKeys, password: &Secret) -> Secret {
    let key = sign(ScramHash::Sha256, secret, keys.stored_key.expose());
    let password = password.expose().as_bytes();
    Secret::new(STANDARD.encode(sign(ScramHash::Sha256, key.as_ref(), password)))
}

fn sign(hash: ScramHash, key: &[u8], message: &[u8]) -> hmac::Tag {
    let algorithm = match hash {
        ScramHash::Sha256 => hmac::HMAC_SHA256,
        ScramHash::Sha512 => hmac::HMAC_SHA512,
    };
    hmac::sign(&hmac::Key::new(algorithm, key), message)
}

fn hashed(hash: ScramHash, bytes: &[u8]) -> digest::Digest {
    match hash {
        ScramHash::Sha256 => digest::digest(&digest::SHA256, bytes),
        ScramHash::Sha512 => digest::digest(&digest::SHA512, bytes),
    }
}

fn xor(a: &[u8], b: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(a.iter().zip(b).map(|(a, b)| a ^ b).collect())
}

fn is_same(a: &[u8], b: &[u8]) -> bool {
    a.ct_eq(b).into()
}

/// The values of the attributes with which a message has to begin. Those behind them are extensions.
fn attributes<'a, const N: usize>(
    message: &'a str,
    names: [&str; N],
) -> Result<[&'a str; N], SaslError> {
    let mut parts = message.split(',');
    let values = names.map(|name| {
        let value = parts.next().and_then(|part| part.strip_prefix(name));
        value.unwrap_or_default()
    });
    if values.contains(&"") {
        return Err(SaslError::Malformed("an attribute is missing"));
    }
    Ok(values)
}

fn decode(value: &str) -> Result<Vec<u8>, SaslError> {
    let decoded = STANDARD.decode(value);
    decoded.map_err(|_| SaslError::Malformed("a value is not base64"))
}
