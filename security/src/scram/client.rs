//! The client's side of SCRAM. Each step consumes the state of the one before.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use highwater_protocol::limits::SCRAM_ITERATIONS;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::ScramHash;

use super::{NONCE_BYTES, SaltedPassword, attributes, decode, is_same, sign, xor};
use crate::sasl::{SaslError, escape, text};
use crate::{Secret, random};

/// A client that has sent its name.
#[derive(Debug)]
pub struct ClientStart {
    hash: ScramHash,
    nonce: String,
    /// The first message without its header.
    bare: String,
}

/// A client that knows its salt.
#[derive(Debug)]
pub struct ClientChallenged {
    hash: ScramHash,
    salt: Masked,
    iterations: u32,
    without_proof: String,
    /// `AuthMessage`, which both ends sign.
    transcript: String,
}

/// A client that has sent its proof.
#[derive(Debug)]
pub struct ClientProved {
    signature: Masked,
}

impl ClientStart {
    /// Begins a login. Returns the first message, too.
    #[must_use]
    pub fn new(hash: ScramHash, user: &str) -> (Self, Masked) {
        Self::with_nonce(hash, user, random::text::<NONCE_BYTES>())
    }

    pub(crate) fn with_nonce(hash: ScramHash, user: &str, nonce: String) -> (Self, Masked) {
        let bare = format!("n={},r={nonce}", escape(user));
        let message = Masked::new(format!("n,,{bare}"));
        (Self { hash, nonce, bare }, message)
    }

    /// Reads the broker's first message.
    ///
    /// # Errors
    /// [`SaslError::Malformed`], [`SaslError::WrongNonce`], [`SaslError::Iterations`]
    pub fn read(self, challenge: &[u8]) -> Result<ClientChallenged, SaslError> {
        let challenge = text(challenge)?;
        let [nonce, salt, iterations] = attributes(challenge, ["r=", "s=", "i="])?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(SaslError::WrongNonce);
        }
        let iterations = iterations.parse().ok();
        let iterations = iterations.filter(|count| SCRAM_ITERATIONS.contains(count));
        let without_proof = format!("c=biws,r={nonce}");
        Ok(ClientChallenged {
            hash: self.hash,
            salt: Masked::new(decode(salt)?),
            iterations: iterations.ok_or(SaslError::Iterations)?,
            transcript: format!("{},{challenge},{without_proof}", self.bare),
            without_proof,
        })
    }
}

impl ClientChallenged {
    /// Whether the salted password of an earlier login can be used again.
    #[must_use]
    pub fn accepts(&self, salted: &SaltedPassword) -> bool {
        (salted.hash, &salted.salt, salted.iterations) == (self.hash, &self.salt, self.iterations)
    }

    /// Salts the password, which takes milliseconds.
    #[must_use]
    pub fn salt(&self, password: &Secret) -> SaltedPassword {
        SaltedPassword::derive(self.hash, password, self.salt.expose(), self.iterations)
    }

    /// Returns the second message, too.
    #[must_use]
    pub fn prove(self, salted: &SaltedPassword) -> (ClientProved, Masked) {
        let (keys, transcript) = (salted.keys(), self.transcript.as_bytes());
        let signature = sign(self.hash, keys.stored_key.expose(), transcript);
        let proof = STANDARD.encode(xor(salted.client_key().as_ref(), signature.as_ref()));
        let proved = ClientProved {
            signature: Masked::new(sign(self.hash, keys.server_key.expose(), transcript)),
        };
        let message = Masked::new(format!("{},p={proof}", self.without_proof));
        (proved, message)
    }
}

impl ClientProved {
    /// Reads the broker's last message.
    ///
    /// # Errors
    /// [`SaslError::Malformed`], [`SaslError::WrongSignature`]
    pub fn verify(self, message: &[u8]) -> Result<(), SaslError> {
        let [signature] = attributes(text(message)?, ["v="])?;
        if is_same(&decode(signature)?, self.signature.expose()) {
            Ok(())
        } else {
            Err(SaslError::WrongSignature)
        }
    }
}
