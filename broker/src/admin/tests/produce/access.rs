//! Who may produce over HTTP.

use highwater_config::SecurityMode;
use highwater_security::scram::new_keys;
use highwater_security::tls::ClientTls;

use super::*;
use crate::access::tests::authority;
use crate::access::tests::nodes::close;

const FOR_BOTH: &str = r#"{"records":[{"partition":0,"value":1},{"partition":1,"value":2}]}"#;

fn basic(pair: &str) -> String {
    format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(pair))
}

#[tokio::test]
async fn http_producers_need_a_login_and_the_right_to_write_at_every_leader() {
    let (_certificates, pki) = authority();
    let stage = Stage::start(2, |_, config| close(config, SecurityMode::On, &pki)).await;
    stage.create_on("logs", &[&[0], &[1]], &[]).await;
    let user = m::AlterUserRequest {
        name: "shop".to_owned(),
        presence: m::UserPresence::Any,
        administrator: None,
        set: new_keys(&"secret".into()),
        remove: Vec::new(),
    };
    stage.change(&user).await;
    let send = async |path: &str, login: &str| {
        stage
            .post(path, &format!("{V2_JSON}{login}"), FOR_BOTH)
            .await
    };
    let (right, wrong) = (basic("shop:secret"), basic("shop:guess"));
    for login in ["", wrong.as_str(), "Authorization: Bearer guess\r\n"] {
        let response = send("/topics/logs", login).await;
        assert_eq!(response.status, 401, "{response:?}");
        assert!(response.head.contains("www-authenticate: basic"));
    }
    // The response does not tell which topics exist.
    for path in ["/topics/logs", "/topics/absent"] {
        let response = send(path, &right).await;
        response.assert_refused(40301, "User:shop may not Write");
    }

    let rule = m::Acl::allow(
        "User:shop",
        m::AclOperation::Write,
        m::ResourceKind::Topic,
        "logs",
    );
    let acls = vec![rule.clone()];
    stage.change(&m::CreateAclsRequest { acls }).await;
    let response = send("/topics/logs", &right).await;
    assert_eq!(response.column("offset"), json!([0, 0]));

    // This request has passed the first check, so only the leaders can refuse it.
    let mut stream = stage.announce(&right, FOR_BOTH.len()).await;
    let acls = vec![rule.denying()];
    stage.change(&m::CreateAclsRequest { acls }).await;
    stream.write_all(FOR_BOTH.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let response = HttpResponse::read(&mut stream).await;
    response.assert_refused(40301, "User:shop");
    assert_eq!(response.column("error_code"), json!([40301, 40301]));
    assert_eq!(stage.values(0).await, ["1"]);
    assert_eq!(stage.values(1).await, ["2"]);
}

#[tokio::test]
async fn a_closed_broker_takes_records_over_https_only_after_a_login() {
    let (_certificates, pki) = authority();
    let stage = Stage::start(1, |_, config| close(config, SecurityMode::On, &pki)).await;
    stage.change(&create_topic("logs", 1, &[])).await;
    let user = m::AlterUserRequest {
        name: "shop".to_owned(),
        presence: m::UserPresence::Any,
        administrator: Some(true),
        set: new_keys(&"secret".into()),
        remove: Vec::new(),
    };
    stage.change(&user).await;
    let trust = pki.broker_files(NodeId::new(1)).node_trust;
    let tls = ClientTls::from_files(trust, None).unwrap();
    let tls = tokio_rustls::TlsConnector::from(tls.config());
    for (login, status) in [(String::new(), 401), (basic("shop:secret"), 200)] {
        let post = format!(
            "POST /topics/logs HTTP/1.1\r\n{V2_JSON}{login}Connection: close\r\nContent-Length: {}\r\n\r\n{ONE_RECORD}",
            ONE_RECORD.len()
        );
        let stream = TcpStream::connect(stage.address(0)).await.unwrap();
        let host = "127.0.0.1".try_into().unwrap();
        let mut stream = in_time(tls.connect(host, stream)).await.unwrap();
        stream.write_all(post.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut bytes = Vec::new();
        let _ = in_time(stream.read_to_end(&mut bytes)).await;
        let response = HttpResponse::parse(&String::from_utf8_lossy(&bytes));
        assert_eq!(response.status, status, "{response:?}");
    }
    assert_eq!(stage.values(0).await, ["1"]);
}

#[tokio::test]
async fn a_web_page_cannot_produce_over_http() {
    let stage = Stage::with_logs(1, &[]).await;
    let from_page = format!("{V2_JSON}Origin: null\r\n");
    for method in ["POST", "OPTIONS"] {
        let response = request(
            stage.address(0),
            method,
            "/topics/logs",
            &from_page,
            ONE_RECORD,
        )
        .await;
        response.assert_refused(40301, "Origin");
    }
    let form = stage
        .post("/topics/logs", "Content-Type: text/plain\r\n", ONE_RECORD)
        .await;
    form.assert_refused(415, "Content-Type");
    let rebound = format!(
        "POST /topics/logs HTTP/1.1\r\nHost: other.example\r\n{V2_JSON}Content-Length: {}\r\n\r\n{ONE_RECORD}",
        ONE_RECORD.len()
    );
    let response = HttpResponse::parse(&exchange(stage.address(0), rebound.as_bytes()).await);
    response.assert_refused(42101, "admin.hosts");
    assert!(stage.records(0).await.is_empty());
}

#[tokio::test]
async fn a_broker_takes_no_records_over_http_until_its_operator_decides() {
    let broker = EmbeddedBroker::start().await.unwrap();
    assert_eq!(broker.running().http_url(), None);
}
