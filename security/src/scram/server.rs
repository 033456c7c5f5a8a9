//! The broker's side of SCRAM. Each step consumes the state of the one before, so a challenge is good for one proof.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::PasswordKeys;

use super::{NONCE_BYTES, attributes, decode, hashed, is_same, sign, xor};
use crate::random;
use crate::sasl::{SaslError, split_header, text, unescape};

/// Size limit of the first message, which the broker keeps until the second one.
const FIRST_BYTES_MAX: usize = 2 << 10;

/// A broker that knows the name.
#[derive(Debug)]
pub struct ServerStart {
    user: String,
    header: String,
    client_nonce: String,
    /// The first message without its header.
    bare: String,
}

/// A broker that waits for the proof.
#[derive(Debug)]
pub struct ServerChallenged {
    start: ServerStart,
    keys: PasswordKeys,
    nonce: String,
    challenge: String,
}

impl ServerStart {
    /// Reads the client's first message.
    ///
    /// # Errors
    /// [`SaslError::Malformed`], [`SaslError::OtherIdentity`]
    pub fn read(message: &[u8]) -> Result<Self, SaslError> {
        if message.len() > FIRST_BYTES_MAX {
            return Err(SaslError::Malformed("it is too long"));
        }
        let (header, identity, bare) = split_header(text(message)?)?;
        let [user, nonce] = attributes(bare, ["n=", "r="])?;
        let user = unescape(user)?;
        if identity.is_some_and(|identity| identity != user) {
            return Err(SaslError::OtherIdentity);
        }
        Ok(Self {
            user,
            header: header.to_owned(),
            client_nonce: nonce.to_owned(),
            bare: bare.to_owned(),
        })
    }

    /// The name that the client claims.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Returns the broker's first message, too. `keys` are those of the user, or [`decoy_keys`](super::decoy_keys).
    #[must_use]
    pub fn challenge(self, keys: PasswordKeys) -> (ServerChallenged, Masked) {
        self.challenge_with(keys, &random::text::<NONCE_BYTES>())
    }

    pub(crate) fn challenge_with(
        self,
        keys: PasswordKeys,
        own_nonce: &str,
    ) -> (ServerChallenged, Masked) {
        let nonce = format!("{}{own_nonce}", self.client_nonce);
        let salt = STANDARD.encode(keys.salt.expose());
        let challenge = format!("r={nonce},s={salt},i={}", keys.iterations);
        let message = Masked::new(&challenge);
        let challenged = ServerChallenged {
            start: self,
            keys,
            nonce,
            challenge,
        };
        (challenged, message)
    }
}

impl ServerChallenged {
    /// The name that the client claims.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.start.user
    }

    /// The keys with which the proof is checked.
    #[must_use]
    pub fn keys(&self) -> &PasswordKeys {
        &self.keys
    }

    /// Checks the client's second message. Returns the broker's last one.
    ///
    /// # Errors
    /// [`SaslError::Malformed`], [`SaslError::WrongNonce`], [`SaslError::WrongProof`]
    pub fn verify(self, message: &[u8]) -> Result<Masked, SaslError> {
        let parts = text(message)?.rsplit_once(",p=");
        let (without_proof, proof) = parts.ok_or(SaslError::Malformed("it has no proof"))?;
        let [binding, nonce] = attributes(without_proof, ["c=", "r="])?;
        if decode(binding)? != self.start.header.as_bytes() {
            return Err(SaslError::Malformed("the header has changed"));
        }
        // librdkafka before 2.6.1 repeats its own half in front.
        let repeated = nonce.strip_prefix(&self.start.client_nonce);
        if nonce != self.nonce && repeated != Some(&self.nonce) {
            return Err(SaslError::WrongNonce);
        }
        let (hash, stored_key) = (self.keys.hash, self.keys.stored_key.expose());
        let transcript = format!("{},{},{without_proof}", self.start.bare, self.challenge);
        let proof = decode(proof)?;
        let signature = sign(hash, stored_key, transcript.as_bytes());
        let client_key = xor(&proof, signature.as_ref());
        let fits = is_same(hashed(hash, &client_key).as_ref(), stored_key);
        if !fits || proof.len() != hash.key_bytes() {
            return Err(SaslError::WrongProof);
        }
        let signature = sign(hash, self.keys.server_key.expose(), transcript.as_bytes());
        Ok(Masked::new(format!("v={}", STANDARD.encode(signature))))
    }
}
