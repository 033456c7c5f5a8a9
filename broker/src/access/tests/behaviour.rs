//! Behaviour beyond the table of rules: lists, waiting, forwarding, the mode `permissive`, and the audit log.

use highwater_config::Switch;
use highwater_protocol::messages::AclOperation::{All, Alter, Create, Describe, Read, Write};
use highwater_protocol::messages::ResourceKind::{Cluster, Group, Topic, TransactionalId};
use serde_json::json;

use super::native::joining;
use super::*;
use crate::telemetry::metrics::Scrape;

fn of_team(name: &str) -> Caller {
    Caller {
        groups: vec!["team".into()],
        ..user(name)
    }
}

#[tokio::test]
async fn list_and_describe_responses_omit_resources_the_caller_may_not_describe() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let shared = world.shared();
    let own = Names {
        topic: "own-topic",
        group: "own-group",
        transaction: "own-transaction",
    };
    let own_id = world.insist(&new_topics(&[own.topic])).await.topics[0].topic_id;
    world.insist(&initialize(own)).await;
    world.insist(&world.commit(own, false)).await;
    world.insist(&joining(own, Some(".*"))).await;
    let rules = [Topic, Group, TransactionalId]
        .map(|kind| Acl::allow("Group:team", Describe, kind, "own-").prefixed());
    world.add(rules.into()).await;
    world.allow("User:watcher", Describe, Cluster, "*").await;

    let all_groups = m::ListGroupsRequest { states: Vec::new() };
    let all_ids = m::ListTransactionsRequest {
        producer_id: None,
        open_ms_min: None,
        after: None,
    };
    let groups = vec![m::OffsetFetchGroup {
        group_id: own.group.to_owned(),
        topics: None,
    }];
    let offsets = m::OffsetFetchRequest {
        groups,
        stable_only: false,
    };
    let members = m::DescribeGroupsRequest {
        groups: vec![own.group.to_owned()],
    };
    let topics = m::MetadataRequest { topics: None };
    let lists = async |caller: Caller| {
        [
            format!("{:?}", ask(shared, caller.clone(), &topics).await),
            format!("{:?}", ask(shared, caller.clone(), &all_groups).await),
            format!("{:?}", ask(shared, caller.clone(), &all_ids).await),
            format!("{:?}", ask(shared, caller.clone(), &members).await),
            format!("{:?}", ask(shared, caller, &offsets).await),
        ]
    };
    let id = format!("{:?}", world.topic_id);
    let has_others = |list: &String| list.contains("present-") || list.contains(&id);
    eventually("an administrator sees all", async || {
        lists(administrator()).await.iter().all(has_others)
    })
    .await;
    let seen = lists(of_team("alice")).await;
    for list in &seen {
        assert!(!has_others(list) && list.contains("own-"), "{list}");
    }
    let own_id = format!("{:?}", own_id.unwrap());
    assert!(seen[3].contains(&own_id), "{}", seen[3]);

    // Describe on the cluster shows the load, but no name of a topic or a group that the caller may not describe.
    let load = m::DescribeLoadRequest {
        history_steps: 1,
        recent_minutes: 1,
        metrics: true,
        detail: m::LoadDetail::Replicas,
        topics: None,
    };
    let all = format!("{:?}", ask(shared, administrator(), &load).await);
    assert!(has_others(&all), "{all}");
    let watcher = of_team("watcher");
    let seen = format!("{:?}", ask(shared, watcher, &load).await);
    assert!(!has_others(&seen) && seen.contains(own.topic), "{seen}");
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_user_without_rules_sees_the_leaders_of_the_coordinators() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let names = m::CoordinatorKind::ALL.map(|kind| kind.topic().to_owned());
    let request = m::MetadataRequest {
        topics: Some(names.into()),
    };
    let seen = ask(world.shared(), user("alice"), &request).await.unwrap();
    let has_partitions = each(&seen.topics, |topic| !topic.partitions.is_empty());
    assert_eq!(has_partitions, [true, true]);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_deny_acl_in_create_topics_blocks_only_matching_topics_and_never_an_administrator() {
    let allowed = Acl::allow("User:alice", Create, Cluster, "*");
    let forbidden = Acl::allow("User:*", All, Topic, "b").prefixed().denying();
    let world = World::with_rules(vec![allowed, forbidden]).await;
    let shared = world.shared();
    let request = new_topics(&["b1", "a", "b2", "c"]);
    let created = ask(shared, user("alice"), &request).await.unwrap();
    let results = each(&created.topics, |topic| (&*topic.name, topic.error));
    let (no, yes) = (ErrorCode::NotAuthorized, ErrorCode::None);
    assert_eq!(results, [("b1", no), ("a", yes), ("b2", no), ("c", yes)]);
    let message = created.topics[0].message.as_ref().unwrap();
    assert!(
        message.starts_with("User:alice may not Create Topic:b1: a rule denies it"),
        "{message}"
    );
    assert!(shared.cluster.metadata.image().topic("b1").is_none());
    let created = ask(shared, administrator(), &new_topics(&["b1"])).await;
    assert_eq!(created.unwrap().topics[0].error, yes);

    let silent = m::ProduceRequest {
        acks: m::Acks::None,
        ..world.produce(Some("foreign"))
    };
    let response = send(shared, user("alice"), &silent);
    assert!(matches!(response, Eventual::Ready(none) if none.is_empty() && !none.closes));
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_long_poll_fetch_is_authorized_again_after_its_wait() {
    let rule = |user| Acl::allow(user, Read, Topic, PRESENT.topic);
    let world = World::with_rules(vec![rule("User:stays"), rule("User:leaves")]).await;
    let [stays, leaves] = ["stays", "leaves"].map(|name| {
        let reply = send(world.shared(), user(name), &world.fetch(1, 60_000));
        assert!(matches!(reply, Eventual::Pending(_)));
        tokio::spawn(awaited(reply))
    });
    let filters = vec![rule("User:leaves").into()];
    world.insist(&m::DeleteAclsRequest { filters }).await;
    world.insist(&world.produce(None)).await;
    for (response, error) in [(stays, ErrorCode::None), (leaves, ErrorCode::NotAuthorized)] {
        let response = decoded::<m::FetchRequest>(response.await.unwrap()).unwrap();
        let result = &response.topics[0].partitions[0];
        assert_eq!(result.error, error);
        assert_eq!(result.records.is_empty(), error != ErrorCode::None);
    }
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_queued_request_is_denied_if_its_acl_is_deleted_before_it_runs() {
    let rule = |user| Acl::allow(user, All, Cluster, "*");
    let world = World::with_rules(vec![rule("User:stays"), rule("User:leaves")]).await;
    let shared = world.shared();
    let acls = vec![rule("User:leaves")];
    let again = send(shared, user("leaves"), &m::CreateAclsRequest { acls });
    let [stays, leaves] =
        ["stays", "leaves"].map(|name| send(shared, user(name), &new_topics(&[name])));
    let filters = vec![rule("User:leaves").into()];
    world.insist(&m::DeleteAclsRequest { filters }).await;

    let again = decoded::<m::CreateAclsRequest>(awaited(again).await);
    assert_eq!(again.unwrap_err().0, ErrorCode::NotAuthorized);
    awaited(stays).await;
    let refused = decoded::<m::CreateTopicsRequest>(awaited(leaves).await);
    let refused = format!("{refused:?}");
    assert!(refused.contains("NotAuthorized"), "{refused}");
    let image = world.shared().cluster.metadata.image();
    assert!(image.topic("stays").is_some() && image.topic("leaves").is_none());
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn authorization_errors_in_a_pending_response_count_toward_the_connections_memory_usage() {
    let name = "User:with-a-name-that-each-refusal-repeats";
    let world = World::with_rules(vec![Acl::allow(name, Create, Topic, "own")]).await;
    let names: Vec<_> = (0..200).map(|number| number.to_string()).collect();
    let names: Vec<_> = names.iter().map(String::as_str).chain(["own"]).collect();
    let request = frame(&new_topics(&names));
    let mut peer = peer(user(&name["User:".len()..]), None);
    let response = dispatch(world.shared(), &mut peer, request.clone(), Instant::now());
    let Eventual::Pending(pending) = &response else {
        panic!("the fetch does not wait");
    };
    // The decoded request counts as four times its size.
    let for_denials = pending.held_bytes - 4 * (request.len() - 8);
    let bytes = awaited(response).await.len();
    assert!(for_denials > bytes, "{for_denials} for {bytes}");
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_forwarded_request_has_the_permissions_of_its_client() {
    let world = World::with_rules(vec![Acl::allow("Group:operators", Alter, Cluster, "*")]).await;
    let other = NodeId::new(77);
    let from_broker = async |frame| {
        let mut link = peer(node(other), Some(other));
        awaited(dispatch(world.shared(), &mut link, frame, Instant::now())).await
    };
    let change = m::CreateAclsRequest {
        acls: vec![Acl::allow("User:mallory", All, Cluster, "*")],
    };
    let forward = async |principal: &str, groups: &[&str], is_local_administrator, request| {
        let wrapped = m::ForwardRequest {
            principal: principal.to_owned(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            is_local_administrator,
            address: None,
            proof: None,
            request,
        };
        let response = decoded::<m::ForwardRequest>(from_broker(frame(&wrapped)).await);
        let response =
            response.and_then(|response| decoded::<m::CreateAclsRequest>(response.response));
        response.err().map(|(code, _)| code)
    };
    let refused = Some(ErrorCode::NotAuthorized);
    // A broker in the mode `off` forwards a stranger's request as it is.
    let bare = decoded::<m::CreateAclsRequest>(from_broker(frame(&change)).await);
    assert_eq!(bare.err().map(|(code, _)| code), refused);
    // The node itself may describe, but the stranger may not.
    let look = frame(&m::DescribeQuorumRequest { reserved: false });
    let bare = decoded::<m::DescribeQuorumRequest>(from_broker(look).await);
    assert_eq!(bare.err().map(|(code, _)| code), refused);
    let of_guest = forward("User:mallory", &["guests"], false, frame(&change)).await;
    assert_eq!(of_guest, refused);
    assert_eq!(world.rule_count(), 1);
    let logs = frame(&m::ReplicaLogsRequest { topics: Vec::new() });
    let of_node = forward("Node:1", &[], false, logs).await;
    assert_eq!(of_node, Some(ErrorCode::InvalidRequest));
    let of_operator = forward("User:alice", &["operators"], false, frame(&change)).await;
    assert_eq!(of_operator, None);
    let of_administrator = forward("User:anybody", &[], true, frame(&change)).await;
    assert_eq!(of_administrator, None);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controller_audits_a_forwarded_request_under_its_original_caller() {
    let (_certificates, pki) = authority();
    let (cluster, controller) = super::nodes::closed_pair(&pki).await;
    let relay = cluster.broker(1 - controller).running().shared();
    let rule = Acl::allow("Group:team", Create, Topic, "orders");
    let acls = vec![rule.clone()];
    ask(relay, administrator(), &m::CreateAclsRequest { acls })
        .await
        .unwrap();
    let alice = of_team("alice");
    let created = ask(relay, alice, &new_topics(&["orders"])).await;
    assert_eq!(created.unwrap().topics[0].error, ErrorCode::None);
    let acls = vec![Acl::allow("nobody", Read, Topic, "orders")];
    let invalid = ask(relay, administrator(), &m::CreateAclsRequest { acls }).await;
    assert_eq!(invalid.unwrap_err().0, ErrorCode::InvalidRequest);

    let lines = || audit_of(cluster.broker(controller)).into_iter();
    let line = || lines().find(|line| line["api"] == "CreateTopics");
    let is_recorded = async || line().is_some();
    eventually("the controller records the change", is_recorded).await;
    let line = line().unwrap();
    let said = json!([line["principal"], line["address"], line["reason"]]);
    assert_eq!(said, json!(["User:alice", "10.0.0.9", rule.to_string()]));
    cluster.shutdown().await.unwrap();
}

#[tokio::test]
async fn permissive_mode_refuses_nothing_and_counts_would_be_denials_by_principal() {
    let world = World::start(SecurityMode::Permissive, |_| {}).await;
    world.allow("User:alice", Write, Topic, "*").await;
    for caller in [user("alice"), user("b\"ob"), Caller::default()] {
        let produced = ask(world.shared(), caller.clone(), &world.produce(None)).await;
        let error = produced.unwrap().topics[0].partitions[0].error;
        assert_eq!(error, ErrorCode::None);
        let listed = ask(world.shared(), caller, &m::MetadataRequest { topics: None }).await;
        assert_eq!(listed.unwrap().topics.len(), 1);
    }
    let metrics = world.shared().metrics.render(Scrape::default());
    let counted = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("highwater_authorization_would_refuse_total"));
    let mut counted: Vec<_> = counted.filter(|line| line.contains("Produce")).collect();
    counted.sort_unstable();
    let expected = [
        r#"{principal="User:ANONYMOUS",api="Produce"} 1"#,
        r#"{principal="User:b_ob",api="Produce"} 1"#,
    ];
    assert_eq!(counted, expected);
    let is_logged = |line: &serde_json::Value| {
        line["principal"] == "User:b\"ob" && line["outcome"] == "would_refuse"
    };
    world.audited("the audit log says who", is_logged).await;
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn denied_requests_and_acl_changes_are_written_to_the_audit_log() {
    let mut world = World::with_rules(vec![Acl::allow("User:alice", Write, Topic, "*")]).await;
    for name in ["alice", "bob", "bob", "bob"] {
        ask(world.shared(), user(name), &world.produce(None))
            .await
            .unwrap();
    }
    world.broker.restart().await.unwrap();
    assert_eq!(world.rule_count(), 1);
    let lines = || world.audit().into_iter();
    let of = |api: &'static str| lines().filter(move |line| line["api"] == api);
    let counts = || of("Produce").map(|line| line["count"].as_u64().unwrap());
    let is_complete = async || counts().sum::<u64>() == 3;
    eventually("all denials are written at the end", is_complete).await;
    for line in of("Produce") {
        let said =
            ["principal", "outcome", "operation", "resource", "reason"].map(|key| &line[key]);
        let topic = "Topic:present-topic";
        assert_eq!(said, ["User:bob", "refused", "Write", topic, "no rule"]);
    }
    let change = of("CreateAcls").next().unwrap();
    let said = json!([change["principal"], change["outcome"]]);
    assert_eq!(said, json!(["admin.token", "allowed"]));
    assert!(change["detail"].as_str().unwrap().contains("User:alice"));
    assert!(!json!(world.audit()).to_string().contains("secret"));
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn acl_changes_return_busy_while_a_required_audit_log_is_unwritable() {
    let required = |config: &mut BrokerConfig| config.audit.is_required = Switch::On;
    let world = World::start(SecurityMode::On, required).await;
    let path = world.broker.data_dir().join("audit.log");
    eventually("the file is out of use", async || {
        std::fs::remove_file(&path).is_ok() && std::fs::create_dir(&path).is_ok()
    })
    .await;
    let (mut made, started) = (Vec::new(), Instant::now());
    loop {
        let name = format!("user-{}", made.len());
        let acls = vec![Acl::allow(&format!("User:{name}"), Read, Topic, "a")];
        let request = m::CreateAclsRequest { acls };
        match ask(world.shared(), administrator(), &request).await {
            Ok(_) => made.push(name),
            Err((code, _)) => break assert_eq!(code, ErrorCode::Busy),
        }
        assert!(
            made.len() < 200 && started.elapsed() < TIME_LIMIT,
            "changes go on"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(world.rule_count(), made.len());
    world.insist(&world.produce(None)).await;

    std::fs::remove_dir(&path).unwrap();
    world.allow("User:last", Read, Topic, "a").await;
    made.push("last".to_owned());
    eventually("no change is missing", async || {
        let written = json!(world.audit()).to_string();
        made.iter().all(|name| written.contains(name))
    })
    .await;
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn ordinary_users_can_change_only_their_own_password() {
    use highwater_protocol::masked::Masked;

    let world = World::start(SecurityMode::On, |_| {}).await;
    let change = |name: &str, administrator| m::AlterUserRequest {
        name: name.to_owned(),
        presence: m::UserPresence::Any,
        administrator,
        set: vec![m::PasswordKeys {
            hash: m::ScramHash::Sha256,
            salt: Masked::new(*b"secret salt"),
            iterations: 4096,
            stored_key: Masked::new([1; 32]),
            server_key: Masked::new([2; 32]),
        }],
        remove: Vec::new(),
    };
    world.insist(&change("root", Some(true))).await;
    world.insist(&change("alice", None)).await;
    world
        .add(vec![Acl::allow("User:*", All, Cluster, "*").denying()])
        .await;
    for (caller, request, is_allowed) in [
        ("alice by certificate", change("alice", None), false),
        ("alice", change("alice", None), true),
        ("alice", change("alice", Some(true)), false),
        ("alice", change("root", None), false),
        ("with-certificate", change("with-certificate", None), false),
        ("root", change("bob", None), true),
    ] {
        let logged_in = Caller {
            proof: (caller == "alice").then(|| Masked::new([1; 32])),
            ..user(caller.trim_end_matches(" by certificate"))
        };
        let error = ask(world.shared(), logged_in, &request).await.err();
        assert_eq!(
            error.map(|(code, _)| code),
            (!is_allowed).then_some(ErrorCode::NotAuthorized),
            "{caller} {request:?}"
        );
    }

    let login = m::AuthenticateRequest {
        mechanism: "SCRAM-SHA-256".to_owned(),
        bytes: Masked::new(*b"nonsense"),
    };
    ask(world.shared(), Caller::default(), &login)
        .await
        .unwrap_err();
    let is_failure =
        |line: &serde_json::Value| line["api"] == "Authenticate" && line["outcome"] == "refused";
    world.audited("the login is recorded", is_failure).await;
    let written = json!(world.audit()).to_string();
    assert!(
        written.contains("own password") && !written.contains("salt") && !written.contains("_key"),
        "{written}"
    );
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn quotas_are_managed_with_the_admin_apis_of_kafka() {
    use highwater_kafka::messages as k;
    use highwater_protocol::messages::QuotaLimit::{NewPartitions, ProduceBytes};

    use super::kafka::{ask_kafka, quotas};

    let world = World::start(SecurityMode::Off, |_| {}).await;
    let wanted = quotas(&[
        ("producer_byte_rate", 1024.0),
        ("controller_mutation_rate", 0.5),
        ("request_percentage", 5.0),
        ("consumer_byte_rate", f64::NAN),
    ]);
    let altered = ask_kafka(&world, user("any"), &wanted).await;
    let codes = each(&altered.entries, |entry| entry.error_code);
    assert_eq!(codes, [0, 0, 42, 42]);
    let all = m::DescribeQuotasRequest { reserved: false };
    let stored = world.insist(&all).await.quotas;
    let stored = each(&stored, |quota| (quota.limit, quota.value.unwrap()));
    assert_eq!(stored, [(ProduceBytes, 1024), (NewPartitions, 30)]);
    let both = [1024.0, 0.5];
    for (match_type, expected) in [(0, &both[..]), (1, &[][..]), (2, &both[..])] {
        let components = vec![k::describe_client_quotas::ComponentData {
            entity_type: "user".to_owned(),
            match_type,
            r#match: (match_type == 0).then(|| "alice".to_owned()),
        }];
        let request = k::describe_client_quotas::DescribeClientQuotasRequest {
            components,
            strict: true,
        };
        let listed = ask_kafka(&world, user("any"), &request).await;
        let entries = listed.entries.iter().flatten();
        let values = entries.flat_map(|entry| each(&entry.values, |one| one.value));
        assert_eq!(values.collect::<Vec<_>>(), expected);
    }
    world.broker.shutdown().await.unwrap();
}
