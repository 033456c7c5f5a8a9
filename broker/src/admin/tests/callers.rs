//! Every route against every kind of credential, on a running broker.

use std::time::Instant;

use highwater_config::{SecurityMode, Switch};
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::AclOperation::{
    self, All, Alter, AlterConfigs, Create, Delete, Describe, Read, Write,
};
use highwater_protocol::messages::ResourceKind::{self, Cluster, Group, Topic, TransactionalId};
use highwater_protocol::messages::{
    Acl, AlterUserRequest, CreateTokenRequest, RevokeTokenRequest, UserPresence,
};
use highwater_protocol::units::parse_size;
use highwater_security::token;

use super::*;
use crate::EmbeddedBroker;
use crate::access::tests::nodes::closed_pair;
use crate::access::tests::{World, audit_of, authority, eventually};
use crate::admin::backend::Backend;
use crate::admin::routes::ROUTES;
use crate::admin::{AdminBackend, Visitor};
use crate::api::test_requests::alter_config;

type Needs = &'static [(AclOperation, ResourceKind)];

/// The resources of a [`World`].
fn name_of(kind: ResourceKind) -> &'static str {
    match kind {
        Cluster => Acl::ANY,
        Topic => "present-topic",
        Group => "present-group",
        TransactionalId => "present-transaction",
    }
}

/// What a route needs, and a body for it. `None`: not even credentials.
fn case(method: &str, path: &str) -> Option<(Needs, Value)> {
    let topic = name_of(Topic);
    let needs: Needs = match (method, path) {
        (_, "/healthz" | "/readyz" | "/openapi.json") => return None,
        ("get", "/v1/topics" | "/v1/groups" | "/v1/queues" | "/v1/transactions") => &[],
        ("post", "/v1/topics") => return Some((&[(Create, Topic)], json!({"name": topic}))),
        ("get", "/v1/topics/{name}") => &[(Describe, Topic)],
        ("delete", "/v1/topics/{name}") => &[(Delete, Topic)],
        ("put", "/v1/topics/{name}/replicas") => {
            return Some((&[(Alter, Cluster)], json!({"replicas": 1})));
        }
        ("get", "/v1/groups/{name}") => &[(Describe, Group), (Describe, Topic)],
        ("get", "/v1/queues/{name}") => &[(Describe, Group)],
        ("post", "/v1/queues") => {
            let settings = json!({"dead.letters": "none"});
            let new = json!({"name": name_of(Group), "topics": [topic], "settings": settings});
            return Some((&[(AlterConfigs, Group), (Read, Group), (Read, Topic)], new));
        }
        ("patch", "/v1/queues/{name}") => {
            return Some((&[(AlterConfigs, Group)], json!({"is_paused": true})));
        }
        ("delete", "/v1/groups/{name}" | "/v1/queues/{name}") => &[(Delete, Group)],
        ("post", "/v1/groups/{name}/reset" | "/v1/queues/{name}/reset") => {
            let reset = json!({"topics": [topic], "to": "start"});
            return Some((&[(Read, Group), (Read, Topic)], reset));
        }
        ("get", "/v1/transactions/{id}") => &[(Describe, TransactionalId)],
        ("post", "/v1/transactions/{id}/abort") => &[(Write, TransactionalId)],
        ("post", "/v1/tokens") => {
            let new = json!({"name": "new", "user": "nobody", "lifetime_seconds": 60});
            return Some((&[(Alter, Cluster)], new));
        }
        ("post", "/v1/acls") => {
            let acls = [allow("nobody-else", (Read, Topic))];
            return Some((&[(Alter, Cluster)], json!({ "acls": acls })));
        }
        ("post", "/v1/quotas") => {
            let quota = json!({"entity": "user", "name": "x", "limit": "requests", "value": 1});
            return Some((&[(Alter, Cluster)], json!({ "quotas": [quota] })));
        }
        ("get", "/v1/settings") => &[(AclOperation::DescribeConfigs, Cluster)],
        ("get", _) => &[(Describe, Cluster)],
        _ => &[(Alter, Cluster)],
    };
    Some((needs, json!({})))
}

async fn send(
    broker: &EmbeddedBroker,
    token: Option<&str>,
    method: &str,
    path: &str,
    body: &Value,
) -> HttpResponse {
    let (method, body) = (method.to_uppercase(), body.to_string());
    let bearer = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
    let headers = bearer.unwrap_or_default() + JSON;
    request(broker.admin_address(), &method, path, &headers, &body).await
}

async fn get(world: &World, token: Option<&str>, path: &str) -> HttpResponse {
    send(&world.broker, token, "get", path, &Value::Null).await
}

/// Creates a user, and a token whose name and text are the name of the user.
async fn add_bearer(world: &World, user: &str, expires: Option<Timestamp>) {
    let new = AlterUserRequest {
        name: user.to_owned(),
        presence: UserPresence::Any,
        administrator: None,
        set: Vec::new(),
        remove: Vec::new(),
    };
    world.insist(&new).await;
    let token = CreateTokenRequest {
        name: user.to_owned(),
        user: user.to_owned(),
        digest: token::digest(user),
        expires,
    };
    world.insist(&token).await;
}

fn allow(user: &str, (operation, kind): (AclOperation, ResourceKind)) -> Acl {
    Acl::allow(&format!("User:{user}"), operation, kind, name_of(kind))
}

fn local_token(broker: &EmbeddedBroker) -> String {
    let path = broker.data_dir().join("admin.token");
    let token = highwater_security::Secret::read(&path).unwrap();
    token.expose().to_owned()
}

#[tokio::test]
async fn every_protected_route_requires_a_valid_token_and_exactly_the_expected_acls() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let broker = &world.broker;
    let everything = |user| ResourceKind::ALL.map(|kind| allow(user, (All, kind)));
    add_bearer(&world, "nobody", None).await;
    add_bearer(&world, "expired", Some(world.shared().clock.of_machine())).await;
    add_bearer(&world, "revoked", None).await;
    let name = "revoked".to_owned();
    world.insist(&RevokeTokenRequest { name }).await;
    let rules = [everything("expired"), everything("revoked")];
    world.add(rules.concat()).await;

    let mut permitted = Vec::new();
    for (number, route) in ROUTES.iter().enumerate() {
        let method = route.method;
        let is_of_group = route.path.contains("groups") || route.path.contains("queues");
        let kind = if is_of_group { Group } else { Topic };
        let path = route.path.replace("{name}", name_of(kind));
        let path = path.replace("{id}", name_of(TransactionalId));
        let path = match (method, route.path) {
            ("delete", "/v1/acls") => path + "?principal=User:expired",
            ("delete", "/v1/quotas") => path + "?entity=user&name=x",
            _ => path,
        };
        let Some((needs, body)) = case(method, route.path) else {
            assert_eq!(get(&world, None, &path).await.status, 200, "{path}");
            continue;
        };
        let exact = format!("exact-{number}");
        add_bearer(&world, &exact, None).await;
        let mut rules = Vec::from_iter(needs.iter().map(|need| allow(&exact, *need)));
        let mut refused = vec![(None, 401)];
        refused.extend(["", "wrong", "expired", "revoked"].map(|one| (Some(one.to_owned()), 401)));
        for (place, need) in needs.iter().enumerate() {
            let denied = format!("denied-{number}-{place}");
            add_bearer(&world, &denied, None).await;
            rules.extend(ResourceKind::ALL.map(|kind| allow(&denied, (All, kind))));
            rules.push(allow(&denied, *need).denying());
            refused.extend([(Some(denied), 403), (Some("nobody".to_owned()), 403)]);
        }
        world.add(rules).await;
        let before = world.state();
        for (token, status) in refused {
            let response = send(broker, token.as_deref(), method, &path, &body).await;
            let case = format!("{method} {path} {token:?}: {response:?}");
            assert_eq!(response.status, status, "{case}");
            let is_challenge = response.head.contains("www-authenticate: bearer");
            assert_eq!(is_challenge, status == 401, "{case}");
        }
        assert_eq!(world.state(), before, "{method} {path}");
        permitted.push((method, path, body, exact));
    }
    // Deletions last.
    permitted.sort_by_key(|(method, ..)| *method == "delete");
    for (method, path, body, exact) in permitted {
        let response = send(broker, Some(&exact), method, &path, &body).await;
        let has_failed = matches!(response.status, 401 | 403 | 500);
        assert!(!has_failed, "{method} {path}: {response:?}");
    }
}

#[tokio::test]
async fn callers_without_permissions_see_no_readiness_details_topics_or_groups() {
    let world = World::start(SecurityMode::On, |config| {
        config.admin.opens_metrics = Switch::On;
    });
    let world = world.await;
    add_bearer(&world, "nobody", None).await;
    let local = local_token(&world.broker);
    assert_eq!(get(&world, None, "/metrics").await.status, 200);
    let word = get(&world, None, "/readyz").await.json();
    assert_eq!(word, json!({"status": "serving"}));
    assert_eq!(get(&world, Some("nobody"), "/readyz").await.json(), word);
    let details = get(&world, Some(&local), "/readyz").await.json();
    assert_eq!(details["partitions_offline"], 0);

    for (path, kind) in [("/v1/topics", Topic), ("/v1/groups", Group)] {
        // A list leaves out what its coordinators have not loaded yet.
        let deadline = Instant::now() + DEADLINE;
        let list = async || get(&world, Some(&local), path).await.body;
        while !list().await.contains(name_of(kind)) {
            assert!(Instant::now() < deadline, "{path}");
        }
        let response = get(&world, Some("nobody"), path).await;
        assert_eq!(response.status, 200);
        assert!(!response.body.contains("present"), "{response:?}");
    }
}

#[tokio::test]
async fn the_broker_load_endpoint_shows_only_topics_that_the_caller_is_authorized_for() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let local = local_token(&world.broker);
    let local = Some(local.as_str());
    let everything = "/v1/load?history_seconds=3600&metrics=true&detail=replicas";
    let load = get(&world, local, everything).await.json();
    openapi::conforms(&load, "Load");
    assert!(load.to_string().contains(name_of(Topic)), "{load}");
    assert!(load["certificates"][0]["expires"].is_i64(), "{load}");
    let one = get(&world, local, "/v1/load?topic=present-topic");
    let one = one.await.json();
    assert_eq!(one["topics"].as_array().unwrap().len(), 1, "{one}");
    assert_eq!(one["topics"][0]["replicas"][0]["is_leader"], true);
    let brief = get(&world, local, "/v1/load").await.json();
    assert_eq!(brief["topics"], json!([]));
    assert_eq!(get(&world, local, "/v1/load?detail=all").await.status, 400);
    openapi::conforms(&get(&world, local, "/v1/settings").await.json(), "Settings");

    add_bearer(&world, "watcher", None).await;
    world.add(vec![allow("watcher", (Describe, Cluster))]).await;
    let seen = get(&world, Some("watcher"), everything).await;
    assert_eq!(seen.status, 200, "{seen:?}");
    assert!(!seen.body.contains("present"), "{seen:?}");
}

#[tokio::test]
async fn the_tiered_storage_endpoint_hides_topics_that_the_caller_may_not_see() {
    let world = World::start(SecurityMode::On, |config| {
        config.topic_defaults.tiered = highwater_config::Tiered::On;
    });
    let world = world.await;
    let (local, began) = (local_token(&world.broker), Instant::now());
    loop {
        let tier = get(&world, Some(&local), "/v1/tier").await.json();
        openapi::conforms(&tier, "Tier");
        if tier["replicas"] != json!([]) {
            break;
        }
        assert!(began.elapsed().as_secs() < 60, "{tier}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    add_bearer(&world, "watcher", None).await;
    world.add(vec![allow("watcher", (Describe, Cluster))]).await;
    let seen = get(&world, Some("watcher"), "/v1/tier").await.json();
    assert_eq!(seen["replicas"], json!([]));
}

#[tokio::test]
async fn the_local_admin_token_can_create_users_and_api_tokens() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let broker = &world.broker;
    let local = local_token(&world.broker);
    let local = Some(local.as_str());
    let key = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
    let password = json!({
        "hash": "sha256", "salt": key, "iterations": 4096, "stored_key": key, "server_key": key
    });
    let change = json!({"administrator": true, "passwords": [password]});
    openapi::conforms(&change, "UserChange");
    let user = send(broker, local, "put", "/v1/users/a%2Fb", &change).await;
    let passwords = json!([{"hash": "sha256", "iterations": 4096}]);
    let expected = json!({"name": "a/b", "administrator": true, "passwords": passwords});
    assert_eq!(user.json(), expected);

    let mut new = json!({"name": "t", "user": "a/b"});
    let incomplete = send(broker, local, "post", "/v1/tokens", &new).await;
    assert_eq!(incomplete.status, 400);
    new["lifetime_seconds"] = 60.into();
    openapi::conforms(&new, "NewToken");
    let created = send(broker, local, "post", "/v1/tokens", &new).await.json();
    openapi::conforms(&created, "CreatedToken");
    let token = created["token"].as_str();
    openapi::conforms(&get(&world, token, "/v1/users").await.json(), "Users");
    openapi::conforms(&get(&world, token, "/v1/tokens").await.json(), "Tokens");

    let last = send(broker, token, "delete", "/v1/users/a%2Fb", &Value::Null).await;
    assert_eq!(last.status, 409, "{last:?}");
    let no_password = json!({"passwords": []});
    let last = send(broker, token, "put", "/v1/users/a%2Fb", &no_password).await;
    assert_eq!(last.status, 409, "{last:?}");
    let revoked = send(broker, token, "delete", "/v1/tokens/t", &Value::Null).await;
    assert_eq!(revoked.status, 204);
    assert_eq!(get(&world, token, "/v1/users").await.status, 401);
}

#[tokio::test]
async fn remote_callers_need_tls_for_tokens_and_cannot_use_the_local_admin_token() {
    let world = World::start(SecurityMode::Permissive, |_| {}).await;
    add_bearer(&world, "alice", None).await;
    let (shared, old) = (world.shared(), local_token(&world.broker));
    // As the next start would make it.
    let (readiness, metrics) = (Arc::clone(&shared.readiness), Arc::clone(&shared.metrics));
    let mut permissive = highwater_config::BrokerConfig::default();
    permissive.security.mode = Some(SecurityMode::Permissive);
    let backend = Backend::new(readiness, metrics, &permissive);
    backend.attach(shared);
    let local = local_token(&world.broker);
    for (token, host, is_encrypted, is_accepted) in [
        ("alice", [10, 0, 0, 1], true, true),
        ("alice", [10, 0, 0, 1], false, false),
        (local.as_str(), [127, 0, 0, 1], false, true),
        (local.as_str(), [10, 0, 0, 1], true, false),
        (old.as_str(), [127, 0, 0, 1], false, false),
    ] {
        let visitor = Visitor {
            remote: (host, 1).into(),
            is_encrypted,
            caller: Arc::default(),
        };
        let visit = backend.identify(&visitor, Some(token));
        assert_eq!(visit.is_ok(), is_accepted, "{visitor:?}");
    }
}

#[tokio::test]
async fn acls_and_quotas_can_be_listed_set_and_deleted_over_http() {
    let world = World::start(SecurityMode::Off, |_| {}).await;
    let broker = &world.broker;
    let ask = async |method, path, body: Value, schema| {
        let response = send(broker, None, method, path, &body).await;
        assert_eq!(
            response.status == 400,
            schema == "Error",
            "{path} {response:?}"
        );
        openapi::conforms(&response.json(), schema);
        response.json()
    };
    let of_topic = allow("a", (Read, Topic)).prefixed();
    let of_group = allow("a", (All, Group)).denying();
    let both = json!({"acls": [of_topic, of_group]});
    let response = ask("post", "/v1/acls", both.clone(), "CreatedAcls").await;
    assert_eq!(response["created"], 2);
    let mut unknown = json!(of_topic);
    unknown["operation"] = "eat".into();
    let refused = ask("post", "/v1/acls", json!({"acls": [unknown]}), "Error").await;
    let refused = refused.to_string();
    assert!(refused.contains("describe_configs"), "{refused}");
    for path in [
        "/v1/acls",
        "/v1/acls?covering=true",
        "/v1/acls?principal=User:a&topic=t",
    ] {
        ask("delete", path, Value::Null, "Error").await;
    }
    assert_eq!(ask("get", "/v1/acls", Value::Null, "Acls").await, both);
    let covering = "/v1/acls?resource=topic&name=present-topic-2&covering=true";
    for method in ["get", "delete"] {
        let response = ask(method, covering, Value::Null, "Acls").await;
        assert_eq!(response, json!({"acls": [of_topic]}));
    }
    let response = ask("get", "/v1/acls", Value::Null, "Acls").await;
    assert_eq!(response, json!({"acls": [of_group]}));

    let quotas = json!([
        {"entity": "user", "name": null, "limit": "requests", "value": 5},
        {"entity": "user", "name": null, "limit": "memory", "value": 4096},
        {"entity": "topic_prefix", "name": "a.", "limit": "storage_bytes", "value": 7},
    ]);
    let changes = json!({ "quotas": quotas });
    openapi::conforms(&changes, "QuotaChanges");
    let response = ask("post", "/v1/quotas", changes, "ChangedQuotas").await;
    assert_eq!(response["changed"], 3);
    let without_value = json!({"entity": "user", "name": null, "limit": "requests"});
    let incomplete = json!({"quotas": [without_value]});
    ask("post", "/v1/quotas", incomplete, "Error").await;
    ask("delete", "/v1/quotas?entity=user", Value::Null, "Error").await;
    let response = ask("get", "/v1/quotas", Value::Null, "Quotas").await;
    assert_eq!(response["quotas"], quotas);
    for path in [
        "/v1/quotas?entity=user&name=*&limit=memory",
        "/v1/quotas?entity=user&name=*",
        "/v1/quotas?entity=topic_prefix&name=a.",
    ] {
        let response = ask("delete", path, Value::Null, "ChangedQuotas").await;
        assert_eq!(response["changed"], 1);
    }
    let response = ask("get", "/v1/quotas", Value::Null, "Quotas").await;
    assert_eq!(response["quotas"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_admin_requests_are_audited_under_the_http_callers_principal() {
    let (_certificates, pki) = authority();
    let (cluster, controller) = closed_pair(&pki).await;
    let entry_broker = cluster.broker(1 - controller);
    let token = local_token(entry_broker);
    let reset = json!({"topics": ["t"], "to": "start"});
    for (method, path, body) in [
        ("post", "/v1/topics", json!({"name": "t"})),
        ("post", "/v1/groups/g/reset", reset),
        ("delete", "/v1/groups/g", Value::Null),
        ("post", "/v1/queues", json!({"name": "q", "topics": ["t"]})),
        ("delete", "/v1/topics/t", Value::Null),
    ] {
        let deadline = Instant::now() + 6 * DEADLINE;
        loop {
            let response = send(entry_broker, Some(&token), method, path, &body).await;
            if response.status < 300 {
                break;
            }
            assert_eq!(response.status, 503, "{path}: {response:?}");
            assert!(Instant::now() < deadline, "{path}: {response:?}");
        }
    }
    for api in ["CreateTopics", "DeleteGroups", "AlterQueue", "DeleteTopics"] {
        let line = || {
            let mut lines = (0..2).flat_map(|index| audit_of(cluster.broker(index)));
            lines.find(|line| line["api"] == api)
        };
        eventually(api, async || line().is_some()).await;
        assert_eq!(line().unwrap()["principal"], "admin.token");
    }
    cluster.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_queue_is_created_changed_and_deleted_with_the_permissions_of_its_caller() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let local = local_token(&world.broker);
    let ask = async |token: &str, method: &str, path: &str, body: &Value, status: u16| {
        let response = send(&world.broker, Some(token), method, path, body).await;
        assert_eq!(
            response.status, status,
            "{method} {path} {body}: {response:?}"
        );
        response.body.parse::<Value>().unwrap_or_default()
    };
    let (all, one, none) = ("/v1/queues", "/v1/queues/mail", &Value::Null);
    let topics = [name_of(Topic)];
    let new = json!({"name": "mail", "topics": topics, "settings": {"start": "latest"}});
    openapi::conforms(&new, "NewQueue");
    for (key, value, status) in [
        ("settings", json!({"attempts": "0"}), 400),
        ("topics", json!([]), 400),
        ("topics", json!(["missing"]), 404),
        ("name", json!(name_of(Group)), 409),
    ] {
        let mut bad = new.clone();
        bad[key] = value;
        ask(&local, "post", all, &bad, status).await;
    }
    ask(&local, "get", "/v1/topics/mail.dead", none, 404).await;
    let enlarge = alter_config(name_of(Topic), "max.message.bytes", Some("5MiB"));
    world.insist(&enlarge).await;
    ask(&local, "post", all, &new, 201).await;
    let image = world.shared().cluster.metadata.image();
    let limit = &image.topic("mail.dead").unwrap().configs["max.message.bytes"];
    assert_eq!(parse_size(limit).unwrap(), (5 << 20) + (64 << 10));
    ask(&local, "post", all, &new, 409).await;
    ask(&local, "get", "/v1/topics/mail.dead", none, 200).await;
    let listed = ask(&local, "get", all, none, 200).await;
    openapi::conforms(&listed, "Queues");
    assert_eq!(listed["queues"][0]["name"], "mail");

    add_bearer(&world, "owner", None).await;
    assert_eq!(
        ask("owner", "get", all, none, 200).await["queues"],
        json!([])
    );
    world
        .add(vec![Acl::allow("User:owner", All, Group, "mail")])
        .await;
    let seen = ask("owner", "get", one, none, 200).await.to_string();
    assert!(!seen.contains("present"), "{seen}");
    let redirect = json!({"settings": {"dead.letters": "elsewhere"}});
    ask("owner", "patch", one, &redirect, 403).await;
    let change = json!({"is_paused": true, "settings": {"start": null, "lease": "9s"}});
    openapi::conforms(&change, "QueueChange");
    ask("owner", "patch", one, &change, 204).await;

    for dry_run in [true, false] {
        let reset = json!({"topics": topics, "to": "start", "dry_run": dry_run});
        let done = ask(&local, "post", "/v1/queues/mail/reset", &reset, 200).await;
        openapi::conforms(&done, "ResetOffsets");
        let queue = ask(&local, "get", one, none, 200).await;
        openapi::conforms(&queue, "Queue");
        assert_eq!(queue["ready"] == 0, dry_run, "{queue}");
        assert_eq!(queue["is_paused"], true);
        assert_eq!(queue["settings"][0]["value"], "earliest");
        assert_eq!(queue["settings"][1]["value"], "9s");
    }
    ask("owner", "delete", one, none, 204).await;
    ask("owner", "get", one, none, 404).await;
}
