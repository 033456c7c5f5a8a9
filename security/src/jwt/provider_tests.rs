//! Tokens and keys in the shapes of Keycloak and Cognito. Those in `vectors/algorithms.json` were signed by OpenSSL.

use serde_json::json;

use super::tests::{NOW, encode, pair, signed};
use super::*;

const KEYCLOAK: &str = "https://login.example.com/realms/main";
const COGNITO: &str = "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_Ab1Cd2Ef3";

const EXPECTED: Expected<'static> = Expected {
    issuer: "idp",
    audience: "hw",
    principal_claim: "sub",
    groups_claim: None,
};

fn now() -> Timestamp {
    Timestamp::from_millis(NOW * 1000)
}

fn key_set(keys: &Value) -> KeySet {
    KeySet::parse_allowing_empty(json!({"keys": keys}).to_string().as_bytes()).unwrap()
}

/// The user and the groups of a token with these claims, as `user:group,group`.
fn login(claims: &Value, expected: &Expected<'_>, clients: &[&str]) -> Result<String, TokenError> {
    let x = encode(ring::signature::KeyPair::public_key(&pair(1)));
    let keys = key_set(&json!([
        {"kid": "e", "kty": "RSA", "alg": "RSA-OAEP", "use": "enc", "n": "AQAB", "e": "AQAB", "x5c": ["MIIC"]},
        {"kid": "a+b/c=", "kty": "OKP", "alg": "EdDSA", "use": "sig", "crv": "Ed25519", "x": x},
    ]));
    let header = json!({"alg": "EdDSA", "typ": "JWT", "kid": "a+b/c="});
    let token = signed(1, &header, claims);
    let clients: Vec<String> = clients.iter().copied().map(str::to_owned).collect();
    let found = if clients.is_empty() {
        verify(&token, &keys, expected, now())?
    } else {
        verify_for_clients(&token, &keys, expected, &clients, now())?
    };
    Ok(format!("{}:{}", found.user, found.groups.join(",")))
}

fn with(claims: &Value, name: &str, value: Value) -> Value {
    let mut claims = claims.clone();
    claims[name] = value;
    claims
}

#[test]
fn a_jwk_with_an_alg_field_verifies_only_tokens_signed_with_that_algorithm() {
    let vectors = include_str!("../../vectors/algorithms.json");
    let vectors: Value = serde_json::from_str(vectors).unwrap();
    let accepted = |keys: &Value| -> Vec<bool> {
        let (keys, tokens) = (key_set(keys), vectors["tokens"].as_array().unwrap());
        let passes =
            |token: &Value| verify(token.as_str().unwrap(), &keys, &EXPECTED, now()).is_ok();
        tokens.iter().map(passes).collect()
    };
    assert_eq!(accepted(&vectors["keys"]), [true; 7]);
    let rsa = &vectors["keys"][0];
    let names = [
        "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES384",
    ];
    for name in &names[..6] {
        let keys = json!([with(rsa, "alg", json!(name))]);
        assert_eq!(accepted(&keys), names.map(|other| other == *name), "{name}");
    }
    for (member, value) in [("use", "enc"), ("alg", "RSA-OAEP"), ("alg", "HS256")] {
        let keys = json!([with(rsa, member, json!(value))]);
        assert_eq!(accepted(&keys), [false; 7], "{value}");
    }
}

#[test]
fn a_keycloak_access_token_must_match_the_configured_audience_and_client_ids() {
    let claims = json!({
        "exp": NOW + 300, "iat": NOW, "iss": KEYCLOAK, "aud": "account", "sub": "49e36c8e", "typ": "Bearer",
        "azp": "shop.web", "scope": "profile email", "preferred_username": "alice",
        "realm_access": {"roles": ["offline_access", "ops"]},
        "resource_access": {"account": {"roles": ["view-profile"]}, "shop.web": {"roles": ["writer"]}},
        "attributes": {"login": "a.smith"},
    });
    let mut expected = Expected {
        issuer: KEYCLOAK,
        audience: "highwater",
        principal_claim: "preferred_username",
        groups_claim: Some("realm_access.roles"),
    };
    let (shop, alice) = (["shop.web"], Ok("alice:offline_access,ops".to_owned()));
    let mapped = with(&claims, "aud", json!(["highwater", "account"]));
    assert_eq!(login(&mapped, &expected, &[]), alice);
    assert_eq!(login(&mapped, &expected, &shop), alice);
    assert_eq!(
        login(&mapped, &expected, &["wiki"]),
        Err(TokenError::Client)
    );
    assert_eq!(login(&claims, &expected, &[]), Err(TokenError::Audience));

    expected.audience = "";
    assert_eq!(login(&claims, &expected, &["wiki", "shop.web"]), alice);
    assert_eq!(login(&claims, &expected, &[]), Err(TokenError::Audience));
    for (name, value, error) in [
        ("typ", json!("ID"), TokenError::NotForAccess),
        ("azp", json!("wiki"), TokenError::Client),
        ("azp", Value::Null, TokenError::Client),
        ("iss", json!(COGNITO), TokenError::Issuer),
        ("exp", json!(NOW - 60), TokenError::Expired),
    ] {
        let changed = with(&claims, name, value);
        assert_eq!(login(&changed, &expected, &shop), Err(error), "{name}");
    }
    expected.principal_claim = "attributes.login";
    expected.groups_claim = Some("resource_access.shop.web.roles");
    assert_eq!(login(&claims, &expected, &shop).unwrap(), "a.smith:writer");
}

#[test]
fn a_cognito_access_token_is_validated_by_client_id_instead_of_audience() {
    let claims = json!({
        "sub": "248289dc", "cognito:groups": ["ops"], "iss": COGNITO, "version": 2, "client_id": "1example23",
        "token_use": "access", "scope": "openid", "auth_time": NOW, "exp": NOW + 3600, "iat": NOW, "username": "alice",
    });
    let mut expected = Expected {
        issuer: COGNITO,
        audience: "1example23",
        principal_claim: "username",
        groups_claim: Some("cognito:groups"),
    };
    assert_eq!(login(&claims, &expected, &[]), Err(TokenError::Audience));
    expected.audience = "";
    let own = ["1example23"];
    assert_eq!(login(&claims, &expected, &own).unwrap(), "alice:ops");
    assert_eq!(
        login(&claims, &expected, &["other"]),
        Err(TokenError::Client)
    );
    let identity = with(&claims, "token_use", json!("id"));
    assert_eq!(
        login(&identity, &expected, &own),
        Err(TokenError::NotForAccess)
    );
}
