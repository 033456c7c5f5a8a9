//! Tests of both sides of SCRAM.

use super::*;

const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

fn pencil(hash: ScramHash) -> SaltedPassword {
    SaltedPassword::derive(hash, &"pencil".into(), &decode(SALT).unwrap(), 4096)
}

fn shown(message: &Masked) -> &str {
    str::from_utf8(message.expose()).unwrap()
}

fn exchange(hash: ScramHash, proof: &str, signature: &str) {
    let (client, first) = ClientStart::with_nonce(hash, "user", CLIENT_NONCE.to_owned());
    assert_eq!(shown(&first), format!("n,,n=user,r={CLIENT_NONCE}"));
    let server = ServerStart::read(first.expose()).unwrap();
    let (server, challenge) = server.challenge_with(pencil(hash).keys(), SERVER_NONCE);
    let nonce = format!("{CLIENT_NONCE}{SERVER_NONCE}");
    assert_eq!(shown(&challenge), format!("r={nonce},s={SALT},i=4096"));
    let client = client.read(challenge.expose()).unwrap();
    let salted = client.salt(&"pencil".into());
    assert!(client.accepts(&salted));
    let (client, second) = client.prove(&salted);
    assert_eq!(shown(&second), format!("c=biws,r={nonce},p={proof}"));
    let last = server.verify(second.expose()).unwrap();
    assert_eq!(shown(&last), format!("v={signature}"));
    client.verify(last.expose()).unwrap();
}

#[test]
fn a_scram_sha_256_exchange_matches_the_example_of_rfc_7677() {
    exchange(
        ScramHash::Sha256,
        "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
    );
}

/// No RFC has a vector for it. These are the inputs of RFC 7677, computed with Python's `hashlib`.
#[test]
fn a_scram_sha_512_exchange_matches_values_computed_with_python() {
    exchange(
        ScramHash::Sha512,
        "gMGXRcevScNtxZ6/8lQYpGtnsNAc3mGcmNomv+xnoOMw+3R2xNJdMNnzMlTN8PPC6wdp6dybEmDYXYTxwnYPJQ==",
        "ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2rR7N7Zw==",
    );
}

/// A login up to the client's proof, with the first message.
fn proved(keys: PasswordKeys, password: &str) -> (Masked, ServerChallenged, ClientProved, Masked) {
    let (client, first) = ClientStart::new(keys.hash, "a,b=c");
    let server = ServerStart::read(first.expose()).unwrap();
    assert_eq!(server.user(), "a,b=c");
    let (server, challenge) = server.challenge(keys);
    let client = client.read(challenge.expose()).unwrap();
    let salted = client.salt(&password.into());
    let (client, second) = client.prove(&salted);
    (first, server, client, second)
}

#[test]
fn a_proof_replayed_in_another_login_is_refused() {
    let keys = pencil(ScramHash::Sha256).keys();
    let (first, server, _, second) = proved(keys.clone(), "pencil");
    server.verify(second.expose()).unwrap();
    let again = || {
        let start = ServerStart::read(first.expose()).unwrap();
        start.challenge(keys.clone())
    };
    let replayed = again().0.verify(second.expose());
    assert_eq!(replayed, Err(SaslError::WrongNonce));

    let (server, challenge) = again();
    let [nonce] = attributes(shown(&challenge), ["r="]).unwrap();
    let (_, proof) = shown(&second).rsplit_once(',').unwrap();
    let adapted = format!("c=biws,r={nonce},{proof}");
    let adapted = server.verify(adapted.as_bytes());
    assert_eq!(adapted, Err(SaslError::WrongProof));
}

#[test]
fn a_login_as_an_unknown_user_fails_like_one_with_a_wrong_password() {
    for real in new_keys(&"pencil".into()) {
        let decoy = decoy_keys(b"secret", real.hash, "mallory");
        let shape = |keys: &PasswordKeys| (keys.salt.expose().len(), keys.iterations);
        assert_eq!(shape(&decoy), shape(&real));
        assert_eq!(decoy, decoy_keys(b"secret", real.hash, "mallory"));
        assert_ne!(decoy, decoy_keys(b"secret", real.hash, "trudy"));
        assert_ne!(decoy, decoy_keys(b"another", real.hash, "mallory"));
        assert!(is_password(&real, &"pencil".into()));
        for keys in [real, decoy] {
            assert!(!is_password(&keys, &"pen".into()));
            let (_, server, _, second) = proved(keys, "pen");
            assert_eq!(server.verify(second.expose()), Err(SaslError::WrongProof));
        }
    }
    let [a, b] = ScramHash::ALL.map(|hash| decoy_keys(b"secret", hash, "mallory").salt);
    assert_ne!(a, b, "real passwords have a salt for each hash");
}

#[test]
fn the_client_refuses_a_wrong_server_signature() {
    let mut keys = pencil(ScramHash::Sha256).keys();
    keys.server_key = Masked::new([1; 32]);
    let (_, server, client, second) = proved(keys, "pencil");
    let last = server.verify(second.expose()).unwrap();
    assert_eq!(client.verify(last.expose()), Err(SaslError::WrongSignature));
}

#[test]
fn the_client_refuses_a_wrong_nonce_or_an_out_of_range_iteration_count() {
    for (challenge, expected) in [
        ("r=abcd,s=c2FsdA==,i=1", SaslError::Iterations),
        ("r=abcd,s=c2FsdA==,i=4000000000", SaslError::Iterations),
        ("r=ab,s=c2FsdA==,i=4096", SaslError::WrongNonce),
        ("r=xycd,s=c2FsdA==,i=4096", SaslError::WrongNonce),
    ] {
        let (client, _) = ClientStart::with_nonce(ScramHash::Sha256, "user", "ab".to_owned());
        assert_eq!(client.read(challenge.as_bytes()).unwrap_err(), expected);
    }
}

#[test]
fn the_server_refuses_a_malformed_or_unsupported_scram_client_first_message() {
    for good in ["y,,n=a,r=b", "n,a=a,n=a,r=b", "n,,n=a,r=b,tokenauth=false"] {
        assert!(ServerStart::read(good.as_bytes()).is_ok(), "{good}");
    }
    let long = format!("n,,n=a,r={}", "b".repeat(3000));
    for bad in [
        "n,a=admin,n=a,r=b",
        "p=tls-unique,,n=a,r=b",
        "n,,m=x,n=a,r=b",
        "n,,n=,r=b",
        "n,,n=a",
        &long,
    ] {
        assert!(ServerStart::read(bad.as_bytes()).is_err(), "{bad}");
    }
}
