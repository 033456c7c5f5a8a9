//! The public keys of an identity provider: a JSON Web Key Set (RFC 7517).

use highwater_protocol::reserved_json::has_reserved_key;
use highwater_protocol::text::decode as decode_text;
use ring::signature::{
    self as algorithms, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
    VerificationAlgorithm,
};
use serde_json::{Map, Value};
use thiserror::Error;

use super::{TokenError, decode, text, values};

/// A token without an id is tried with this many keys at most.
const TRIES_MAX: usize = 32;

/// The keys with which tokens may be signed. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeySet {
    keys: Vec<Published>,
}

/// A document is not a set of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("it is not a JSON Web Key Set with a key for signatures: RSA, P-256, P-384 or Ed25519")]
pub struct KeySetError;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Published {
    id: Option<String>,
    /// `None`: every algorithm for this type of key.
    algorithm: Option<String>,
    key: Key,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Key {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An uncompressed point.
    P256(Vec<u8>),
    P384(Vec<u8>),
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
        let json = decode_text(json).map_err(|_| KeySetError)?;
        if has_reserved_key(json.as_bytes()) {
            return Err(KeySetError);
        }
        let document: Value = serde_json::from_str(&json).map_err(|_| KeySetError)?;
        let listed = document["keys"].as_array().ok_or(KeySetError)?;
        let objects = listed.iter().filter_map(Value::as_object);
        let usable = objects.filter_map(Published::parse);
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
        let candidates = self.keys.iter().filter(|one| {
            one.algorithm.as_deref().is_none_or(|own| own == algorithm)
                && one.key.is_for(algorithm)
                && (id.is_none() || id == one.id.as_deref())
        });
        for one in candidates.take(TRIES_MAX) {
            if one.key.has_signed(algorithm, message, signature) {
                return Ok(());
            }
            outcome = Err(TokenError::Signature);
        }
        outcome
    }
}

impl Published {
    fn parse(members: &Map<String, Value>) -> Option<Self> {
        let (key, algorithm) = (Key::parse(members)?, text(members, "alg"));
        let operations = values(members.get("key_ops").filter(|listed| !listed.is_null()));
        let is_signing = |operation: &Value| operation == "verify" || operation == "sign";
        let signs = text(members, "use").is_none_or(|purpose| purpose == "sig")
            && (operations.is_empty() || operations.iter().any(is_signing))
            && algorithm.is_none_or(|named| key.is_for(named));
        signs.then(|| Self {
            id: text(members, "kid").map(str::to_owned),
            algorithm: algorithm.map(str::to_owned),
            key,
        })
    }
}

impl Key {
    fn parse(key: &Map<String, Value>) -> Option<Self> {
        let bytes = |name| decode(text(key, name)?.trim_end_matches('='));
        // Some providers write numbers with a leading zero, which ring refuses.
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|b| *b == 0).collect());
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        Some(match (text(key, "kty")?, text(key, "crv")) {
            ("RSA", _) => Self::Rsa {
                modulus: number("n")?,
                exponent: number("e")?,
            },
            ("EC", Some("P-256")) => Self::P256(point()?),
            ("EC", Some("P-384")) => Self::P384(point()?),
            ("OKP", Some("Ed25519")) => Self::Ed25519(bytes("x")?),
            _ => return None,
        })
    }

    fn is_for(&self, algorithm: &str) -> bool {
        match self {
            Self::Rsa { .. } => padding(algorithm).is_some(),
            Self::P256(_) => algorithm == "ES256",
            Self::P384(_) => algorithm == "ES384",
            Self::Ed25519(_) => algorithm == "EdDSA",
        }
    }

    fn has_signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        let verify = |curve: &'static dyn VerificationAlgorithm, point: &[u8]| {
            let key = UnparsedPublicKey::new(curve, point);
            key.verify(message, signature).is_ok()
        };
        match self {
            Self::Rsa {
                modulus: n,
                exponent: e,
            } => padding(algorithm).is_some_and(|padding| {
                let key = RsaPublicKeyComponents { n, e };
                key.verify(padding, message, signature).is_ok()
            }),
            Self::P256(point) => verify(&algorithms::ECDSA_P256_SHA256_FIXED, point),
            Self::P384(point) => verify(&algorithms::ECDSA_P384_SHA384_FIXED, point),
            Self::Ed25519(point) => verify(&algorithms::ED25519, point),
        }
    }
}

fn padding(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &algorithms::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &algorithms::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &algorithms::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &algorithms::RSA_PSS_2048_8192_SHA256,
        "PS384" => &algorithms::RSA_PSS_2048_8192_SHA384,
        "PS512" => &algorithms::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}
