//! Records from HTTP whose leaders are other brokers, and brokers that fail.

use highwater_protocol::messages::BrokerHeartbeatResponse;

use super::*;
use crate::net::port::tests::is_closed_and_reserved;

#[tokio::test]
async fn any_broker_brings_http_records_to_the_partitions_of_their_keys() {
    let stage = Stage::start(2, |_, _| {}).await;
    stage
        .create_on("logs", &[&[0, 1], &[1, 0], &[1, 0]], &[])
        .await;
    let keys = Vec::from_iter((0..30).map(|number| format!("customer-{number}")));
    let encoded = keys.iter().map(|key| BASE64_STANDARD.encode(key));
    let records = Vec::from_iter(encoded.map(|key| json!({"key": key, "value": key})));
    let body = json!({ "records": records }).to_string();
    let response = stage.post("/topics/logs", V2_BINARY, &body).await;
    response.assert_written();

    let (partitions, offsets) = (response.column("partition"), response.column("offset"));
    let mut expected: [Vec<&str>; 3] = Default::default();
    for (at, key) in keys.iter().enumerate() {
        let partition = partition_for_key(key.as_bytes(), 3).get();
        let earlier = &mut expected[partition as usize];
        assert_eq!(partitions[at], partition);
        assert_eq!(offsets[at], earlier.len());
        earlier.push(key);
    }
    for (partition, values) in (0..).zip(expected) {
        assert_eq!(stage.values(partition).await, values);
    }
}

#[tokio::test]
async fn http_records_are_acknowledged_only_when_replicated_and_outwait_a_failover() {
    const IMPATIENT: usize = 2;
    let mut stage = Stage::start(3, |index, config| {
        if index == IMPATIENT {
            config.admin.request_timeout = Duration::from_secs(4);
        }
    })
    .await;
    let first = stage.shared(0);
    let victim = usize::from(first.cluster.quorum.leader() == Some(first.cluster.node_id));
    let survivor = 1 - victim;
    stage
        .create_on(
            "pair",
            &[&[survivor, victim]],
            &[("min.insync.replicas", "2")],
        )
        .await;
    stage
        .create_on("logs", &[&[victim, survivor, IMPATIENT]], &[])
        .await;
    let before = request(
        stage.address(victim),
        "POST",
        "/topics/logs",
        V2_JSON,
        ONE_RECORD,
    )
    .await;
    before.assert_written();

    stage.cluster.kill(victim).await.unwrap();
    let (alone, after) = tokio::join!(
        request(
            stage.address(IMPATIENT),
            "POST",
            "/topics/pair",
            V2_JSON,
            ONE_RECORD
        ),
        request(
            stage.address(survivor),
            "POST",
            "/topics/logs",
            V2_JSON,
            ONE_RECORD
        ),
    );
    assert_eq!(alone.status, 503, "{alone:?}");
    assert_eq!(alone.column("error_code"), json!([50003]));
    after.assert_written();
    assert_eq!(stage.values(0).await, ["1", "1"]);
}

#[tokio::test]
async fn http_records_survive_a_crash_during_which_another_request_is_open() {
    let mut stage = Stage::with_logs(1, &[]).await;
    stage.send(ONE_RECORD).await.assert_written();
    let _open = stage.announce("", 100).await;
    stage.cluster.kill(0).await.unwrap();
    stage.cluster.restart(0).await.unwrap();
    assert_eq!(stage.send(ONE_RECORD).await.column("offset"), json!([1]));
}

#[tokio::test]
async fn a_topic_demands_its_schema_of_http_records_at_every_leader() {
    let stage = Stage::start(2, |_, _| {}).await;
    let registry = address_in(&stage.cluster.broker(0).schemas_url());
    let schema = r#"{"schema": "\"string\""}"#;
    let registered = request(
        registry,
        "POST",
        "/subjects/logs-value/versions",
        "",
        schema,
    )
    .await;
    let id = u32::try_from(registered.json()["id"].as_u64().unwrap()).unwrap();
    stage
        .create_on(
            "logs",
            &[&[0], &[1]],
            &[("value.schema.validation", "full")],
        )
        .await;
    let mut framed = vec![0_u8];
    framed.extend(id.to_be_bytes());
    framed.extend(b"\x02a");
    let valid = json!({"records": [{"value": BASE64_STANDARD.encode(framed)}]}).to_string();
    for path in ["/topics/logs/partitions/0", "/topics/logs/partitions/1"] {
        let plain = stage.post(path, V2_JSON, ONE_RECORD).await;
        plain.assert_refused(42206, "schema");
        let response = stage.post(path, V2_BINARY, &valid).await;
        assert_eq!(response.column("offset"), json!([0]), "{response:?}");
    }
}

#[tokio::test]
async fn a_broker_that_has_its_lease_but_is_behind_is_not_ready() {
    let stage = Stage::start(2, |_, _| {}).await;
    let broker = stage.cluster.broker(1);
    let shared = broker.running().shared();
    let far_ahead = BrokerHeartbeatResponse {
        fenced: false,
        may_shut_down: false,
        session_timeout_ms: 0,
        metadata_index: 1 << 40,
        medians: None,
    };
    let is_closed = async || {
        shared
            .cluster
            .health
            .on_response(&far_ahead, &shared.cluster.metadata);
        is_closed_and_reserved(broker.kafka_address())
    };
    eventually("the port is closed", is_closed).await;
    let ready = request(broker.admin_address(), "GET", "/readyz", "", "").await;
    assert_eq!(ready.status, 503);
    assert_eq!(ready.json()["waits_for"], "its metadata is outdated");
}

#[tokio::test]
async fn a_broker_that_reaches_no_other_refuses_applications_until_it_is_back() {
    let mut stage = Stage::start(3, |_, _| {}).await;
    let broker = stage.cluster.broker(0);
    let (http, registry) = (address(broker), address_in(&broker.schemas_url()));
    let ports = [http, registry, broker.kafka_address()];
    let (native, admin) = (broker.address(), broker.admin_address());
    stage.cluster.kill(1).await.unwrap();
    stage.cluster.kill(2).await.unwrap();
    let are_closed = async || ports.into_iter().all(is_closed_and_reserved);
    eventually("the ports are closed", are_closed).await;
    TcpStream::connect(native).await.unwrap();
    assert_eq!(request(admin, "GET", "/healthz", "", "").await.status, 200);

    stage.cluster.restart_all().await.unwrap();
    let are_open = async || {
        ports
            .iter()
            .all(|at| std::net::TcpStream::connect(at).is_ok())
    };
    eventually("the ports are open", are_open).await;
    for port in [http, registry] {
        assert_eq!(request(port, "GET", "/absent", "", "").await.status, 404);
    }
}
