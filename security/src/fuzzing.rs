//! Targets for a fuzzer: no input causes a panic or a successful login.

use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::ScramHash;

use crate::jwt::{self, Expected, KeySet};
use crate::sasl;
use crate::scram::{ClientStart, ServerStart, decoy_keys};

/// Two lines: the messages of a client or of a broker; or a token and a set of keys.
///
/// # Panics
/// If they log in as a user that does not exist.
pub fn login(data: &[u8]) {
    let mut lines = data.splitn(2, |byte| *byte == b'\n');
    let [first, second] = [(); 2].map(|()| lines.next().unwrap_or_default());
    if let Ok(start) = ServerStart::read(first) {
        let keys = decoy_keys(b"", ScramHash::Sha256, start.user());
        let (server, _) = start.challenge_with(keys, "own");
        assert!(server.verify(second).is_err());
    }
    let (client, _) = ClientStart::with_nonce(ScramHash::Sha256, "user", "nonce".to_owned());
    let _ = client.read(first);
    let _ = sasl::read_plain(first);
    if let Ok((_, token)) = sasl::read_bearer(first) {
        let expected = Expected {
            issuer: "",
            audience: "",
            principal_claim: "sub",
            groups_claim: Some("groups"),
        };
        let keys = KeySet::parse(second).unwrap_or_default();
        let _ = jwt::verify(token, &keys, &expected, Timestamp::from_millis(0));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn truncated_or_corrupted_sasl_messages_do_not_cause_a_panic() {
        let token = include_str!("../vectors/tokens.txt").lines().next();
        let bearer = format!("n,a=alice,\x01auth=Bearer {}\x01\x01", token.unwrap());
        for seed in [
            "n,a=u=2C,n=u=2C,r=nonce\nc=bixhPXU9MkMs,r=nonceown,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "r=nonceown,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "tim\0tim\0tanstaaf",
            &bearer,
            "n,,\x01auth=Bearer eyJhbGciOiJFUzI1NiJ9.e30.AA\n{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"AA\",\"y\":\"AA\"}]}",
        ] {
            for at in 0..seed.len() {
                super::login(&seed.as_bytes()[..at]);
                for byte in *b"\0\x01,=.a\xc3" {
                    let mut changed = seed.as_bytes().to_vec();
                    changed[at] = byte;
                    super::login(&changed);
                }
            }
        }
    }
}
