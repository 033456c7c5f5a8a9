//! Logins and users with Kafka's protocol.

use bytes::Bytes;
use highwater_client::{Credentials, ScramHash};
use highwater_config::SecurityMode;
use highwater_kafka::api::{ApiKey, encode_request};
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::alter_user_scram_credentials::*;
use highwater_kafka::messages::describe_user_scram_credentials::*;
use highwater_kafka::messages::metadata::MetadataRequest;
use highwater_kafka::messages::sasl_authenticate::SaslAuthenticateRequest;
use highwater_kafka::messages::sasl_handshake::SaslHandshakeRequest;
use highwater_protocol::masked::Masked;
use highwater_security::scram::ClientStart;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::secured::PASSWORD;

use super::login::Files;

/// Logs in as `admin`, with a version of the handshake. An error of -1 is the end of the connection.
fn log_in(kafka: &mut KafkaConnection, version: i16, password: &str) -> Result<(), i16> {
    let mechanism = "SCRAM-SHA-512".to_owned();
    let handshake = kafka.ask(&SaslHandshakeRequest { mechanism }, version);
    assert_eq!(handshake.error_code, NONE);
    let mut step = |message: Masked| {
        let auth_bytes = Bytes::copy_from_slice(message.expose());
        if version == 0 {
            kafka.write(&[&(auth_bytes.len() as u32).to_be_bytes(), &auth_bytes[..]].concat());
            return kafka.frame().ok_or(-1);
        }
        let response = kafka.ask(&SaslAuthenticateRequest { auth_bytes }, 2);
        assert_eq!(response.session_lifetime_ms, 0);
        match response.error_code {
            NONE => Ok(response.auth_bytes),
            code => Err(code),
        }
    };
    let (client, first) = ClientStart::new(ScramHash::Sha512, "admin");
    let client = client.read(&step(first)?).unwrap();
    let salted = client.salt(&password.into());
    let (client, proof) = client.prove(&salted);
    client.verify(&step(proof)?).unwrap();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sasl_handshake_v0_and_v1_log_in_and_other_apis_need_a_login() {
    let files = Files::new();
    let broker = files.broker(SecurityMode::On).await;
    let open = || KafkaConnection::open(broker.kafka_address()).with_tls(&files.0.trust());
    for (version, error) in [(0, -1), (1, SASL_AUTHENTICATION_FAILED)] {
        let mut kafka = open();
        assert_eq!(log_in(&mut kafka, version, "wrong"), Err(error));
        assert_eq!(kafka.frame(), None);
        let mut kafka = open();
        for _ in 0..2 {
            assert_eq!(log_in(&mut kafka, version, PASSWORD), Ok(()));
            assert_eq!(kafka.ask(&MetadataRequest::default(), 12).brokers.len(), 1);
        }
    }

    // A request that is valid, and the same bytes under the number of every other API.
    let mut frame = encode_request(&MetadataRequest::default(), 4, 1, "test").concat();
    let before_login = [
        ApiKey::ApiVersions,
        ApiKey::SaslHandshake,
        ApiKey::SaslAuthenticate,
    ];
    for api in ApiKey::ALL.iter().filter(|api| !before_login.contains(api)) {
        frame[4..6].copy_from_slice(&api.number().to_be_bytes());
        let mut kafka = open();
        kafka.write(&frame);
        assert_eq!(kafka.frame(), None, "{api:?}");
    }

    let mechanism = "PLAIN".to_owned();
    let refused = open().ask(&SaslHandshakeRequest { mechanism }, 1);
    assert_eq!(refused.error_code, UNSUPPORTED_SASL_MECHANISM);
    assert_eq!(refused.mechanisms, ["SCRAM-SHA-256", "SCRAM-SHA-512"]);
    let unannounced = open().ask(&SaslAuthenticateRequest::default(), 1);
    assert_eq!(unannounced.error_code, ILLEGAL_SASL_STATE);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sasl_plaintext_listener_requires_a_login_and_refuses_the_plain_mechanism() {
    let files = Files::new();
    let broker = highwater_broker::EmbeddedBroker::start_with(|config| {
        config.kafka.listeners = Some(vec!["SASL_PLAINTEXT://127.0.0.1:0".to_owned()]);
        config.login.plain = highwater_config::Switch::On;
        files.0.configure(config, SecurityMode::On);
    });
    let broker = broker.await.unwrap();
    let open = || KafkaConnection::open(broker.kafka_address());

    let mut stranger = open();
    stranger.write(&encode_request(&MetadataRequest::default(), 4, 1, "test").concat());
    assert_eq!(stranger.frame(), None);
    let mechanism = "PLAIN".to_owned();
    let refused = open().ask(&SaslHandshakeRequest { mechanism }, 1);
    assert_eq!(refused.error_code, UNSUPPORTED_SASL_MECHANISM);
    let wrong = log_in(&mut open(), 1, "wrong");
    assert_eq!(wrong, Err(SASL_AUTHENTICATION_FAILED));
    for mut kafka in [open(), open().with_tls(&files.0.trust())] {
        assert_eq!(log_in(&mut kafka, 1, PASSWORD), Ok(()));
        assert_eq!(kafka.ask(&MetadataRequest::default(), 12).brokers.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scram_credentials_can_be_set_described_and_deleted() {
    let files = Files::new();
    let broker = files.broker(SecurityMode::Permissive).await;
    let mut kafka = KafkaConnection::open(broker.kafka_address());
    log_in(&mut kafka, 1, PASSWORD).unwrap();
    // PBKDF2 of "pencil", from Python's hashlib.
    let salted = b"\x38\x25\x13\x1f\x9e\x18\x3a\x73\x32\x1e\x03\xce\xe7\xf9\x54\xe3\x46\xac\x15\x30\x17\xb8\x85\xc7\x5b\xa2\x06\x10\xfc\xcf\x69\x2f";
    let upsertion = |name: &str, mechanism, iterations| ScramCredentialUpsertion {
        name: name.to_owned(),
        mechanism,
        iterations,
        salt: Bytes::from_static(b"some salt"),
        salted_password: Bytes::from_static(salted),
    };
    let deletion = |name: &str| ScramCredentialDeletion {
        name: name.to_owned(),
        mechanism: 1,
    };
    let alter = |kafka: &mut KafkaConnection, deletions, upsertions| {
        let request = AlterUserScramCredentialsRequest {
            deletions,
            upsertions,
        };
        let results = kafka.ask(&request, 0).results.into_iter();
        results.map(|result| result.error_code).collect::<Vec<_>>()
    };
    let upsertions = vec![
        upsertion("a", 1, 4096),
        upsertion("b", 1, 1),
        upsertion("c", 2, 4096),
        upsertion("d", 9, 4096),
        upsertion("e", 1, 4096),
    ];
    let expected = [
        NONE,
        UNACCEPTABLE_CREDENTIAL,
        UNACCEPTABLE_CREDENTIAL,
        UNSUPPORTED_SASL_MECHANISM,
        DUPLICATE_RESOURCE,
        RESOURCE_NOT_FOUND,
    ];
    let deletions = vec![deletion("e"), deletion("f")];
    assert_eq!(alter(&mut kafka, deletions, upsertions), expected);
    let pencil = || files.connect(&broker, Credentials::password("a", "pencil"));
    pencil().await.unwrap();

    let all = kafka.ask(&DescribeUserScramCredentialsRequest::default(), 0);
    let described = all.results.iter().flat_map(|user| {
        let passwords = user.credential_infos.iter();
        passwords.map(|one| (&*user.user, one.mechanism, one.iterations))
    });
    let expected = [("a", 1, 4096), ("admin", 1, 16384), ("admin", 2, 16384)];
    assert_eq!(described.collect::<Vec<_>>(), expected);

    assert_eq!(alter(&mut kafka, vec![deletion("a")], Vec::new()), [NONE]);
    assert_eq!(pencil().await.unwrap_err().code(), "AuthenticationFailed");
    let name = "a".to_owned();
    let users = Some(vec![UserName { name }]);
    let gone = kafka.ask(&DescribeUserScramCredentialsRequest { users }, 0);
    assert_eq!(gone.results[0].error_code, RESOURCE_NOT_FOUND);
}
