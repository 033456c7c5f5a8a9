//! Confluent's serializers use the registry of a closed cluster, whose coordinator is killed twice (`tests/kafka/schemas.py`).

use std::process::Stdio;
use std::time::Duration;

use highwater_client::{Acl, AclOperation, Client, NewTopic, ResourceKind, UserChange};
use highwater_config::SecurityMode;
use highwater_protocol::internal_topics::InternalTopic;
use highwater_tests::broker_process::binary;
use highwater_tests::http;
use highwater_tests::secured::{Secured, admin};
use highwater_tests::waiting::eventually;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::{BROKERS, Runtime, driver, start_with};

#[tokio::test(flavor = "multi_thread")]
async fn schema_registry_serializers_interoperate_while_brokers_are_killed() {
    let secured = Secured::default();
    let cluster = start_with(|config| {
        secured.configure(config, SecurityMode::On);
        config.cluster.heartbeat_interval = Duration::from_millis(200);
        config.cluster.session_timeout = Duration::from_secs(3);
        let (host, _) = config.listen.rsplit_once(':').unwrap();
        config.schemas.listen = Some(format!("{host}:0"));
    });
    let mut cluster = cluster.await;
    let urls = Vec::from_iter((0..BROKERS).map(|index| cluster.broker(index).schemas_url()));
    let native = Client::builder().seeds(cluster.addresses());
    let native = native.config(secured.client(&admin())).connect();
    let operator = native.await.unwrap().admin();
    operator
        .create_user(UserChange::new("shop").password("secret"))
        .await
        .unwrap();
    let rules = [
        (AclOperation::Write, ResourceKind::Topic),
        (AclOperation::Read, ResourceKind::Topic),
        (AclOperation::Read, ResourceKind::Group),
    ];
    let rules = rules.map(|(operation, kind)| Acl::allow("User:shop", operation, kind, "*"));
    operator.create_acls(rules).await.unwrap();
    for name in ["avro", "protobuf", "json"] {
        operator
            .create_topic(NewTopic::new(name).partitions(1))
            .await
            .unwrap();
    }

    let trust = secured.pki.dir_of(&admin()).join("nodes-ca.pem");
    let password = secured.dir().join("shop.password");
    highwater_security::Secret::from("secret")
        .write(&password)
        .unwrap();
    let mut command = driver(Runtime::Python, "schemas.py", &cluster);
    command
        .arg(urls.join(","))
        .arg(&trust)
        .arg(binary())
        .env(
            "HIGHWATER_BOOTSTRAP",
            Vec::from_iter((0..BROKERS).map(|index| cluster.broker(index).address().to_string()))
                .join(","),
        )
        .env("HIGHWATER_CLIENT_TLS_TRUST_FILE", trust)
        .env("HIGHWATER_CLIENT_USER", "shop")
        .env("HIGHWATER_CLIENT_PASSWORD_FILE", password)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = tokio::process::Command::from(command).spawn().unwrap();
    let mut kill_requests = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut kills = 0;
    while kill_requests.next_line().await.unwrap().is_some() {
        cluster.restart_all().await.unwrap();
        for index in 0..BROKERS {
            let at = cluster.broker(index).admin_address();
            let is_in_sync = || async { http::get(at, "/readyz?in_sync=true").await.0 == 200 };
            eventually("the broker has caught up", is_in_sync).await;
        }
        let topic = operator.describe_topic(InternalTopic::Schemas.name()).await;
        let leader = topic.unwrap().partitions[0].leader;
        let leads = |index: &usize| Some(cluster.broker(*index).running().node_id()) == leader;
        let coordinator = (0..BROKERS).find(leads).unwrap();
        cluster.kill(coordinator).await.unwrap();
        let listen = urls[coordinator]
            .strip_prefix("https://")
            .map(str::to_owned);
        cluster
            .broker_mut(coordinator)
            .configure(|config| config.schemas.listen = listen);
        kills += 1;
        child
            .stdin
            .as_mut()
            .unwrap()
            .write_all(b"\n")
            .await
            .unwrap();
    }
    assert!(child.wait().await.unwrap().success());
    assert_eq!(kills, 2);
    cluster.shutdown().await.unwrap();
}
