//! Bearer tokens. Those of the admin endpoint have 256 random bits, so an unsalted digest gives nothing away.

use std::path::Path;

use highwater_protocol::masked::Masked;
use ring::digest::SHA256;

use crate::{Secret, SecretFileError, random};

/// A new token. Its prefix lets scanners of repositories and logs find it.
#[must_use]
pub fn generate() -> Secret {
    Secret::new(format!("hwt_{}", random::text::<32>()))
}

/// The digest that brokers store for a token. Digests need not be compared in constant time: a digest does not reveal its token.
#[must_use]
pub fn digest(token: &str) -> Masked {
    Masked::new(ring::digest::digest(&SHA256, token.as_bytes()))
}

/// Reads a token like [`Secret::read`]. It may be wrapped, in quotes as `jq` prints it, or follow the word `Bearer`.
///
/// # Errors
/// [`SecretFileError`]
pub fn read(path: &Path) -> Result<Secret, SecretFileError> {
    Ok(bare(Secret::read_lines(path)?.expose()))
}

fn bare(text: &str) -> Secret {
    let text = text.trim().trim_matches('"');
    let token = text.strip_prefix("Bearer ").unwrap_or(text);
    Secret::new(token.split_whitespace().collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn quotes_whitespace_and_the_bearer_prefix_are_stripped_from_a_token() {
        for text in ["a.b.c", " a.b.c ", "\"a.b.c\"", "Bearer a.b.c", "a.b\n.c"] {
            assert_eq!(super::bare(text).expose(), "a.b.c", "{text}");
        }
    }
}
