//! Advertised addresses that mislead clients.

use highwater_broker::{EmbeddedBroker, EmbeddedCluster, free_loopback_addresses};
use highwater_config::SecurityMode;
use highwater_diagnosis::text::quote;
use highwater_tests::secured::Secured;

use super::Patient;
use super::security::administrator;

async fn advertise(broker: &mut EmbeddedBroker, address: impl std::fmt::Display) {
    broker.configure(|config| config.kafka.advertised = vec![format!("kafka://{address}")]);
    broker.restart().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_an_address_that_leads_to_another_cluster_or_protocol() {
    let stranger = EmbeddedBroker::start().await.unwrap();
    let (mut broker, patient) = Patient::start(|_| {}).await;
    let (operator, own) = (&patient.operator, broker.kafka_address());
    advertise(&mut broker, stranger.kafka_address()).await;
    operator.finds("address-wrong", "another cluster").await;
    advertise(&mut broker, stranger.address()).await;
    operator.finds("address-wrong", "another protocol").await;
    advertise(&mut broker, own).await;
    operator.sees_cured("address-wrong").await;

    broker.configure(|config| config.advertised_listen = Some(stranger.address().to_string()));
    broker.restart().await.unwrap();
    operator.finds("address-wrong", "another cluster").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_shared_address_and_a_missing_listener() {
    let unused = free_loopback_addresses(1).unwrap()[0];
    let (mut cluster, patient) = Patient::cluster(2, |_, config| {
        config.kafka.advertised = vec![format!("kafka://{unused}")];
    })
    .await;
    let operator = &patient.operator;
    let own = [0, 1].map(|index| cluster.broker(index).kafka_address());
    let finding = operator
        .finds("address-wrong", "has the same address")
        .await;
    advertise(cluster.broker_mut(1), own[0]).await;
    operator.finds("address-wrong", "leads to broker 1").await;
    finding.advises("Give each broker an address of its own");
    for (index, address) in own.into_iter().enumerate() {
        advertise(cluster.broker_mut(index), address).await;
    }
    operator.sees_cured("address-wrong").await;

    let second = cluster.broker_mut(1);
    second.configure(|config| {
        config.kafka.advertised.clear();
        config.kafka.listeners = Some(vec![format!("other://{}", own[1])]);
    });
    second.restart().await.unwrap();
    let evidence = "Broker 2 lacks the Kafka listener kafka";
    let finding = operator.finds("listener-missing", evidence).await;
    finding.advises("Use the same names in kafka.listeners");
    second.configure(|config| config.kafka.listeners = Some(vec![format!("kafka://{}", own[1])]));
    second.restart().await.unwrap();
    operator.sees_cured("listener-missing").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tells_closed_brokers_apart_with_a_certificate_or_a_password() {
    let secured = Secured::default();
    let cluster =
        EmbeddedCluster::start_with(2, |_, config| secured.configure(config, SecurityMode::On));
    let mut cluster = cluster.await.unwrap();
    let password = secured.dir().join("password");
    let operators = [None, Some(password.as_path())]
        .map(|password| administrator(&cluster.addresses()[0], &secured.pki, password));
    for operator in &operators {
        for code in ["address-wrong", "address-unreachable", "certificate-unfit"] {
            operator.sees_cured(code).await;
        }
    }
    let first = cluster.broker(0).kafka_address();
    advertise(cluster.broker_mut(1), first).await;
    for operator in &operators {
        operator.finds("address-wrong", "leads to broker 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_certificate_that_lacks_an_advertised_host() {
    let secured = Secured::default();
    let broker = EmbeddedBroker::start_with(|config| secured.configure(config, SecurityMode::On));
    let mut broker = broker.await.unwrap();
    let (address, port) = (broker.address(), broker.kafka_address().port());
    advertise(&mut broker, format!("localhost:{port}")).await;
    let operator = administrator(&address.to_string(), &secured.pki, None);
    let finding = operator
        .finds("certificate-unfit", "advertises localhost")
        .await;

    let issue = "highwater security issue --node ID=HOSTS --dir DIR";
    let node = format!("1={},localhost", address.ip());
    let dir = quote(secured.dir().to_str().unwrap());
    let values = [("ID=HOSTS", node.as_str()), ("DIR", dir.as_str())];
    operator.follows(&finding, issue, &values).await;
    operator
        .follows(&finding, "highwater security reload", &[])
        .await;
    operator.sees_cured("certificate-unfit").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_dns_when_an_advertised_name_has_no_address() {
    let (mut broker, patient) = Patient::start(|_| {}).await;
    let (operator, own) = (&patient.operator, broker.kafka_address());
    // The label is too long for a query, so no name server is asked.
    advertise(&mut broker, format!("{}.invalid:9092", "x".repeat(64))).await;
    let finding = operator.finds("dns-failing", "on this machine fails").await;
    finding.advises("If the name is wrong, correct it");
    advertise(&mut broker, own).await;
    operator.sees_cured("dns-failing").await;
}
