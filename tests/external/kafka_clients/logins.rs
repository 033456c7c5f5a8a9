//! The clients of `exchange.rs` use a closed cluster, as a user with no more permissions than Kafka's documentation asks for.

use highwater_client::{Acl, AclOperation, Client, NewTopic, ResourceKind, UserChange};
use highwater_config::{SecurityMode, Switch};
use highwater_tests::secured::{Secured, admin};

use super::exchange::{CLIENTS, TOPIC};
use super::{Runtime, driver, finish, start_with};

const MECHANISMS: [&str; 3] = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"];

#[tokio::test(flavor = "multi_thread")]
async fn every_client_library_authenticates_to_a_secured_cluster() {
    let secured = Secured::default();
    let cluster = start_with(|config| {
        secured.configure(config, SecurityMode::On);
        config.login.plain = Switch::On;
    });
    let cluster = cluster.await;
    let native = Client::builder().seeds(cluster.addresses());
    let native = native.config(secured.client(&admin())).connect();
    let operator = native.await.unwrap().admin();
    let topic = NewTopic::new(TOPIC).partitions(1);
    operator.create_topic(topic).await.unwrap();
    for name in ["shop", "guest"] {
        let user = UserChange::new(name).password("secret");
        operator.create_user(user).await.unwrap();
    }
    let rules = [
        (AclOperation::Write, ResourceKind::Topic, TOPIC),
        (AclOperation::Read, ResourceKind::Topic, TOPIC),
        (AclOperation::Read, ResourceKind::Group, "*"),
    ];
    let rules = rules.map(|(operation, kind, name)| Acl::allow("User:shop", operation, kind, name));
    operator.create_acls(rules).await.unwrap();

    let trust = secured.pki.dir_of(&admin()).join("nodes-ca.pem");
    let as_user = |runtime, words, login: &str, arguments: [&str; 3]| {
        let mut command = driver(runtime, words, &cluster);
        command.args(arguments);
        command.env("LOGIN", format!("{login} {}", trust.display()));
        command
    };
    let mut expected = String::new();
    for (number, (runtime, words, ..)) in CLIENTS.into_iter().enumerate() {
        // Each client uses two of the mechanisms.
        let [first, second] = [0, 1].map(|next| MECHANISMS[(number + next) % MECHANISMS.len()]);
        println!("{runtime:?} {words} logs in with {first} and {second}");
        let produce = ["produce", &format!("key:{number}"), "none"];
        let login = format!("{first} shop secret");
        finish(as_user(runtime, words, &login, produce)).await;
        expected.push_str(&format!("{number} key {number} codec=none\n"));
        let (group, count) = (format!("client-{number}"), (number + 1).to_string());
        let login = format!("{second} shop secret");
        let read = finish(as_user(runtime, words, &login, ["consume", &group, &count]));
        assert_eq!(read.await, expected);
    }

    for (login, exception) in [
        ("SCRAM-SHA-512 shop wrong", "SaslAuthenticationException"),
        ("SCRAM-SHA-512 guest secret", "AuthorizationException"),
    ] {
        let consume = ["consume", "refused", "1"];
        let mut java = as_user(Runtime::Java4, "exchange/Exchange.java", login, consume);
        let output = tokio::task::spawn_blocking(move || java.output().unwrap());
        let errors = String::from_utf8(output.await.unwrap().stderr).unwrap();
        assert!(errors.contains(exception), "{errors}");
    }
    cluster.shutdown().await.unwrap();
}
