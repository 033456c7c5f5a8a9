//! The public keys of an identity provider: a JSON Web Key Set (RFC 7517).

use ring::signature::{self as algorithms, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::{Map, Value};
use thiserror::Error;

use super::{TokenError, decode, text, values};

/// A token without an id is tried with this many keys at most.
const TRIES_MAX: usize = 32;

/// The keys with which tokens may be signed. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeySet {
    keys: Vec<(Option<String>, Key)>,
}

/// A document is not a set of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("it is not a JSON Web Key Set with a key for RS256, PS256, ES256 or EdDSA")]
pub struct KeySetError;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Key {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
        is_pss: bool,
    },
    /// An uncompressed point.
    P256(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl KeySet {
    /// Reads the document. Keys for encryption and for other algorithms are left out.
    ///
    /// # Errors
    /// [`KeySetError`] if no key is left.
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        let set = Self::parse_allowing_empty(json)?;
        if set.is_empty() {
            return Err(KeySetError);
        }
        Ok(set)
    }

    /// Like [`Self::parse`], but a set without a usable key is valid: the provider has withdrawn them all.
    ///
    /// # Errors
    /// [`KeySetError`] if the document is not a set.
    pub fn parse_allowing_empty(json: &[u8]) -> Result<Self, KeySetError> {
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let document: Value = serde_json::from_slice(json).map_err(|_| KeySetError)?;
        let listed = document["keys"].as_array().ok_or(KeySetError)?;
        let usable = listed.iter().filter_map(|key| {
            let key = key.as_object()?;
            Some((text(key, "kid").map(str::to_owned), Key::parse(key)?))
        });
        Ok(Self {
            keys: usable.collect(),
        })
    }

    /// Whether it has no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn verify(
        &self,
        id: Option<&str>,
        algorithm: &str,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), TokenError> {
        let mut outcome = Err(TokenError::UnknownKey);
        let candidates = self.keys.iter().filter(|(own_id, key)| {
            key.algorithm() == algorithm && (id.is_none() || id == own_id.as_deref())
        });
        for (_, key) in candidates.take(TRIES_MAX) {
            if key.has_signed(message, signature) {
                return Ok(());
            }
            outcome = Err(TokenError::Signature);
        }
        outcome
    }
}

impl Key {
    fn parse(key: &Map<String, Value>) -> Option<Self> {
        let bytes = |name| decode(text(key, name)?);
        // Some providers write numbers with a leading zero, which ring refuses.
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|b| *b == 0).collect());
        let algorithm = text(key, "alg");
        let parsed = match (text(key, "kty")?, text(key, "crv")) {
            ("RSA", _) => Self::Rsa {
                modulus: number("n")?,
                exponent: number("e")?,
                is_pss: algorithm == Some("PS256"),
            },
            ("EC", Some("P-256")) => Self::P256([vec![4], bytes("x")?, bytes("y")?].concat()),
            ("OKP", Some("Ed25519")) => Self::Ed25519(bytes("x")?),
            _ => return None,
        };
        let operations = values(key.get("key_ops").filter(|listed| !listed.is_null()));
        let is_signing = |operation: &Value| operation == "verify" || operation == "sign";
        let signs = text(key, "use").is_none_or(|purpose| purpose == "sig")
            && (operations.is_empty() || operations.iter().any(is_signing));
        (signs && algorithm.is_none_or(|named| named == parsed.algorithm())).then_some(parsed)
    }

    const fn algorithm(&self) -> &'static str {
        match self {
            Self::Rsa { is_pss: false, .. } => "RS256",
            Self::Rsa { is_pss: true, .. } => "PS256",
            Self::P256(_) => "ES256",
            Self::Ed25519(_) => "EdDSA",
        }
    }

    fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let verified = match self {
            Self::Rsa {
                modulus: n,
                exponent: e,
                is_pss,
            } => {
                let padding = match is_pss {
                    true => &algorithms::RSA_PSS_2048_8192_SHA256,
                    false => &algorithms::RSA_PKCS1_2048_8192_SHA256,
                };
                RsaPublicKeyComponents { n, e }.verify(padding, message, signature)
            }
            Self::P256(point) => {
                UnparsedPublicKey::new(&algorithms::ECDSA_P256_SHA256_FIXED, point)
                    .verify(message, signature)
            }
            Self::Ed25519(point) => {
                UnparsedPublicKey::new(&algorithms::ED25519, point).verify(message, signature)
            }
        };
        verified.is_ok()
    }
}
