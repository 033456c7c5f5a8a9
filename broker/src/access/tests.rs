//! Every API against every kind of caller, on a running broker. The callers are set where a login would set them.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

mod behaviour;
mod fetch_sessions;
mod kafka;
mod kafka_acls;
mod native;
pub(crate) mod nodes;
mod producers;
mod queues;
mod reserved;

use std::fmt::Debug;
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_config::BrokerConfig;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::codec::Decoder;
use highwater_protocol::compression::Compression;
use highwater_protocol::frame::{
    decode_body, decode_error_message, decode_response_header, encode_request,
};
use highwater_protocol::ids::{CorrelationId, Offset, PartitionId, ProducerEpoch, ProducerId};
use highwater_protocol::messages as m;
use highwater_security::pki::{Holder, Pki, YEAR, end_of};
use tempfile::TempDir;

use super::*;
use crate::EmbeddedBroker;
use crate::api::Response;
use crate::api::{Client, Peer, dispatch, test_requests as requests};
use crate::auth::caller::Caller;
use crate::service::eventual::Eventual;

const TIME_LIMIT: Duration = Duration::from_secs(60);

/// The resources that a request names.
#[derive(Debug, Clone, Copy)]
struct Names {
    topic: &'static str,
    group: &'static str,
    transaction: &'static str,
}

const PRESENT: Names = Names {
    topic: "present-topic",
    group: "present-group",
    transaction: "present-transaction",
};
const ABSENT: Names = Names {
    topic: "absent-topic",
    group: "absent-group",
    transaction: "absent-transaction",
};

impl Names {
    /// The topic, the group and the transactional id.
    fn owned(self) -> [String; 3] {
        [self.topic, self.group, self.transaction].map(str::to_owned)
    }

    fn of(self, kind: ResourceKind) -> &'static str {
        match kind {
            ResourceKind::Cluster => Acl::ANY,
            ResourceKind::Topic => self.topic,
            ResourceKind::Group => self.group,
            ResourceKind::TransactionalId => self.transaction,
        }
    }
}

type Need = (AclOperation, ResourceKind);

/// The callers that may make a request.
#[derive(Debug, Clone, PartialEq)]
enum Rule {
    Everybody,
    LoggedIn,
    Node(NodeId),
    Needs(Vec<Need>),
}

pub(crate) fn user(name: &str) -> Caller {
    Caller {
        principal: Principal::User(name.into()),
        ..Caller::default()
    }
}

pub(crate) fn node(id: NodeId) -> Caller {
    Caller {
        principal: Principal::Node(id),
        ..Caller::default()
    }
}

pub(crate) fn administrator() -> Caller {
    Caller {
        is_local_administrator: true,
        ..user("operator")
    }
}

/// A connection after its Hello, which has named the node `link`.
pub(crate) fn peer(caller: Caller, link: Option<NodeId>) -> Peer {
    Peer {
        caller: Arc::new(caller),
        remote: Some(([10, 0, 0, 9], 50_000).into()),
        client: Some(Client {
            name: "test".to_owned(),
            node_id: link,
            ..Client::default()
        }),
        ..Peer::default()
    }
}

pub(crate) fn frame<R: Request>(request: &R) -> Bytes {
    let slices = encode_request(request, R::API.versions().1, CorrelationId::ZERO);
    Bytes::from(slices.concat()).slice(4..)
}

/// The response without its length; empty if the connection is closed instead.
async fn awaited(reply: Eventual<Response>) -> Bytes {
    let response = tokio::time::timeout(TIME_LIMIT, reply).await.unwrap();
    assert!(response.closes || !response.is_empty(), "no response");
    let frame = Bytes::from(response.into_slices().concat());
    frame.slice(frame.len().min(4)..)
}

pub(crate) fn decoded<R: Request>(response: Bytes) -> Result<R::Response, (ErrorCode, String)> {
    let mut input = Decoder::new(response);
    match decode_response_header(&mut input).unwrap().error {
        ErrorCode::None => Ok(decode_body(input, R::API.versions().1).unwrap()),
        code => Err((code, decode_error_message(input).unwrap())),
    }
}

fn send<R: Request>(shared: &Arc<Shared>, caller: Caller, request: &R) -> Eventual<Response> {
    let mut peer = peer(caller, None);
    dispatch(shared, &mut peer, frame(request), Instant::now())
}

pub(crate) async fn ask<R: Request>(
    shared: &Arc<Shared>,
    caller: Caller,
    request: &R,
) -> Result<R::Response, (ErrorCode, String)> {
    decoded::<R>(awaited(send(shared, caller, request)).await)
}

pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIME_LIMIT;
    while !holds().await {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A broker with a topic that has a record, a group that has an offset, and a transactional id.
pub(crate) struct World {
    pub(crate) broker: EmbeddedBroker,
    pub(crate) topic_id: TopicId,
    producer: m::ProducerIdentity,
    _certificates: TempDir,
}

pub(crate) fn new_topics(names: &[&str]) -> m::CreateTopicsRequest {
    let topics = names.iter().map(|name| m::NewTopic {
        name: (*name).to_owned(),
        partitions: Some(1),
        replicas: None,
        configs: Vec::new(),
        assigned: Vec::new(),
    });
    m::CreateTopicsRequest {
        topics: topics.collect(),
        validate_only: false,
    }
}

/// The certificates of nodes 1 and 2.
pub(crate) fn authority() -> (TempDir, Pki) {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::create(dir.path(), None).unwrap();
    for holder in [1, 2].map(NodeId::new).map(Holder::Node) {
        pki.issue(&holder, &["127.0.0.1".to_owned()], end_of(&holder, YEAR))
            .unwrap();
    }
    (dir, pki)
}

fn secure(config: &mut BrokerConfig, mode: SecurityMode, pki: &Pki) {
    config.security.mode = Some(mode);
    config.audit.file = Some(config.data_dir.join("audit.log"));
    if mode != SecurityMode::Off {
        let files = pki.broker_files(config.node_id.unwrap_or(NodeId::new(1)));
        config.tls.node_certificate = Some(files.node.certificate);
        config.tls.node_key = Some(files.node.key);
        config.tls.node_trust = Some(files.node_trust);
    }
}

impl World {
    pub(crate) async fn start(mode: SecurityMode, change: impl FnOnce(&mut BrokerConfig)) -> Self {
        let (certificates, pki) = authority();
        let broker = EmbeddedBroker::start_with(|config| {
            secure(config, mode, &pki);
            change(config);
        });
        let broker = broker.await.unwrap();
        let shared = Arc::clone(broker.running().shared());
        let created = ask(&shared, administrator(), &new_topics(&[PRESENT.topic])).await;
        let mut world = Self {
            broker,
            _certificates: certificates,
            topic_id: created.unwrap().topics[0].topic_id.unwrap(),
            producer: m::ProducerIdentity {
                producer_id: ProducerId::ZERO,
                producer_epoch: ProducerEpoch::ZERO,
            },
        };
        for kind in [m::CoordinatorKind::Group, m::CoordinatorKind::Transaction] {
            let ids = vec![String::from("any")];
            world.insist(&m::FindCoordinatorRequest { kind, ids }).await;
        }
        world.insist(&world.produce(None)).await;
        world.insist(&world.commit(PRESENT, false)).await;
        world.producer = world.insist(&initialize(PRESENT)).await.identity;
        world
    }

    /// In the mode `on`, with these rules.
    async fn with_rules(acls: Vec<Acl>) -> Self {
        let world = Self::start(SecurityMode::On, |_| {}).await;
        world.add(acls).await;
        world
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        self.broker.running().shared()
    }

    /// Repeats an administrator's request until nothing in the response is an error.
    pub(crate) async fn insist<R: Request>(&self, request: &R) -> R::Response {
        let deadline = Instant::now() + TIME_LIMIT;
        loop {
            let response = ask(self.shared(), administrator(), request).await;
            let shown = format!("{response:?}");
            match response {
                Ok(response) if !shown.replace("error: None", "").contains("error: ") => {
                    return response;
                }
                _ => assert!(Instant::now() < deadline, "{shown}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) async fn add(&self, acls: Vec<Acl>) {
        self.insist(&m::CreateAclsRequest { acls }).await;
    }

    pub(crate) async fn allow(
        &self,
        user: &str,
        operation: AclOperation,
        kind: ResourceKind,
        name: &str,
    ) {
        let rule = Acl::allow(user, operation, kind, name);
        self.add(vec![rule]).await;
    }

    fn rule_count(&self) -> usize {
        self.shared()
            .cluster
            .metadata
            .image()
            .security()
            .acls()
            .count()
    }

    fn batch(&self) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.push(self.shared().clock.stamp(), None, Some(b"secret"), &[]);
        builder.build()
    }

    pub(crate) fn produce(&self, transactional_id: Option<&str>) -> m::ProduceRequest {
        m::ProduceRequest {
            transactional_id: transactional_id.map(str::to_owned),
            ..requests::produce(self.topic_id, m::Acks::All, 30_000, self.batch())
        }
    }

    pub(crate) fn fetch(&self, offset: u64, wait_ms_max: u32) -> m::FetchRequest {
        m::FetchRequest {
            wait_ms_max,
            ..requests::fetch(self.topic_id, offset, 1 << 20)
        }
    }

    fn commit(&self, names: Names, in_transaction: bool) -> m::OffsetCommitRequest {
        let partition = m::OffsetCommitPartition {
            partition: PartitionId::ZERO,
            offset: Offset::new(1),
            leader_epoch: None,
            metadata: None,
        };
        m::OffsetCommitRequest {
            group_id: names.group.to_owned(),
            member: None,
            transaction: in_transaction.then(|| m::CommitInTransaction {
                transactional_id: names.transaction.to_owned(),
                producer_id: self.producer.producer_id,
                producer_epoch: self.producer.producer_epoch,
            }),
            topics: vec![m::OffsetCommitTopic {
                topic_id: self.topic_id,
                partitions: vec![partition],
            }],
        }
    }

    /// All that a request could change: the metadata, and the logs of topics and coordinators.
    pub(crate) fn state(&self) -> impl PartialEq + Debug + use<> {
        let image = Arc::clone(&self.shared().cluster.quorum.applied().image);
        let topics = image
            .topics()
            .map(|topic| (topic.id, topic.partitions.len(), topic.configs.clone()));
        let draining = image
            .brokers()
            .map(|(node, broker)| (node, broker.draining));
        let logs = self.shared().replicas.partitions.online().into_iter();
        let mut logs: Vec<_> = logs
            .map(|one| (one.key(), one.log().log_start(), one.log().end()))
            .collect();
        logs.sort_unstable();
        (
            topics.collect::<Vec<_>>(),
            draining.collect::<Vec<_>>(),
            image.security().clone(),
            logs,
        )
    }

    /// Waits for a line of the audit log.
    async fn audited(&self, what: &str, is_it: fn(&serde_json::Value) -> bool) {
        eventually(what, async || self.audit().iter().any(is_it)).await;
    }

    /// The lines of the audit log.
    fn audit(&self) -> Vec<serde_json::Value> {
        audit_of(&self.broker)
    }
}

pub(crate) fn audit_of(broker: &EmbeddedBroker) -> Vec<serde_json::Value> {
    let text = std::fs::read_to_string(broker.data_dir().join("audit.log")).unwrap();
    let complete = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    complete
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// One part of each entry of a list.
fn each<'a, T, P>(list: &'a [T], part: impl Fn(&'a T) -> P) -> Vec<P> {
    list.iter().map(part).collect()
}

fn initialize(names: Names) -> m::InitTransactionsRequest {
    m::InitTransactionsRequest {
        transactional_id: names.transaction.to_owned(),
        timeout_ms: 600_000,
        present: None,
    }
}

/// The requests of one protocol.
trait Protocol {
    type Api: Copy + Debug + 'static;
    const APIS: &[Self::Api];
    /// The line of `docs/reference/PERMISSIONS.md` before its table.
    const TABLE: &str;

    /// The requests of an API, one for each rule that it has.
    fn cases(api: Self::Api, world: &World, names: Names) -> Vec<(Rule, Bytes)>;
    fn dispatch(world: &World, peer: Peer, frame: Bytes) -> Eventual<Response>;
    /// The response as text.
    fn shown(api: Self::Api, response: Bytes) -> String;
    /// Whether the response refuses for the lack of permissions on this kind of resource, or on any.
    fn refuses(shown: &str, kind: Option<ResourceKind>) -> bool;
}

/// The users of a case: one with exactly what it needs; and for each need one with everything else, and one with a denial.
fn rules_of(case: &str, needs: &[Need]) -> Vec<Acl> {
    use AclOperation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let allow = |user: &str, (operation, kind): Need| {
        let principal = format!("User:{case}-{user}");
        Acl::allow(&principal, operation, kind, PRESENT.of(kind))
    };
    let mut acls: Vec<_> = needs.iter().map(|need| allow("exact", *need)).collect();
    for (at, &(needed, kind)) in needs.iter().enumerate() {
        let (lacking, denied) = (format!("lacking-{at}"), format!("denied-{at}"));
        let is_enough = |operation| {
            operation == needed
                || matches!(
                    (operation, needed),
                    (All, _)
                        | (Read | Write | Delete | Alter, Describe)
                        | (AlterConfigs, DescribeConfigs)
                )
        };
        let others = AclOperation::ALL
            .into_iter()
            .filter(|operation| !is_enough(*operation));
        acls.extend(others.map(|operation| allow(&lacking, (operation, kind))));
        let other_needs = needs.iter().filter(|(_, other)| *other != kind);
        acls.extend(other_needs.map(|need| allow(&lacking, *need)));
        if kind != ResourceKind::Cluster {
            let elsewhere = format!("{}-2", PRESENT.of(kind));
            acls.push(Acl {
                name: elsewhere,
                ..allow(&lacking, (All, kind))
            });
        }
        let everything = needs.iter().map(|(_, kind)| Acl {
            name: Acl::ANY.to_owned(),
            ..allow(&denied, (All, *kind))
        });
        acls.extend(everything);
        acls.push(allow(&denied, (needed, kind)).denying());
    }
    acls
}

fn assert_documented<P: Protocol>(api: P::Api, rule: &Rule) {
    let document = include_str!("../../../docs/reference/PERMISSIONS.md");
    let table = document
        .lines()
        .skip_while(|line| *line != P::TABLE)
        .skip(2);
    let mut rows = table
        .take_while(|line| line.starts_with('|'))
        .filter_map(|row| row[1..].split_once('|'));
    let name = format!("{api:?}");
    let row = rows.find(|(apis, _)| apis.split(',').any(|api| api.trim() == name));
    let (_, text) = row.unwrap_or_else(|| panic!("PERMISSIONS.md has no rule for {name}"));
    let phrases = match rule {
        Rule::Everybody => vec!["nothing".to_owned()],
        Rule::LoggedIn => vec!["a login".to_owned()],
        Rule::Node(_) => vec!["the node's certificate".to_owned()],
        Rule::Needs(needs) => each(needs, |(operation, kind)| {
            format!(" {operation:?} on {kind:?}")
        }),
    };
    for phrase in phrases {
        assert!(
            text.contains(&phrase),
            "PERMISSIONS.md does not say that {name} needs {phrase}"
        );
    }
}

/// The callers that a rule refuses, each with the node of its Hello and the kind of resource that it lacks a permission on.
fn refused_by(case: &str, rule: &Rule) -> Vec<(Caller, Option<NodeId>, Option<ResourceKind>)> {
    let nobody = (Caller::default(), None, None);
    match rule {
        Rule::Everybody => Vec::new(),
        Rule::LoggedIn => vec![nobody],
        Rule::Node(id) => {
            let callers = [
                Caller::default(),
                user("no-rule"),
                administrator(),
                node(NodeId::new(id.get() + 1)),
            ];
            callers.map(|caller| (caller, Some(*id), None)).into()
        }
        Rule::Needs(needs) => {
            let users = needs.iter().enumerate().flat_map(|(at, (_, kind))| {
                ["lacking", "denied"]
                    .map(|how| (user(&format!("{case}-{how}-{at}")), None, Some(*kind)))
            });
            users
                .chain([nobody, (user("no-rule"), None, None)])
                .collect()
        }
    }
}

async fn check_every_api<P: Protocol>() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let mut cases = Vec::new();
    for api in P::APIS {
        let both = P::cases(*api, &world, PRESENT)
            .into_iter()
            .zip(P::cases(*api, &world, ABSENT));
        let before = cases.len();
        for ((rule, frame), (_, of_absent)) in both {
            assert_documented::<P>(*api, &rule);
            let case = format!("{api:?}{}", cases.len());
            cases.push((case, *api, rule, frame, of_absent));
        }
        assert!(cases.len() > before, "{api:?} has no case");
    }
    let acls = cases.iter().flat_map(|(case, _, rule, ..)| match rule {
        Rule::Needs(needs) => rules_of(case, needs),
        _ => Vec::new(),
    });
    world.add(acls.collect()).await;
    let shown = async |api, caller, link, frame: &Bytes| {
        let reply = P::dispatch(&world, peer(caller, link), frame.clone());
        P::shown(api, awaited(reply).await)
    };

    let before = world.state();
    for (case, api, rule, frame, of_absent) in &cases {
        for (caller, link, kind) in refused_by(case, rule) {
            let who = format!("{case}, {caller:?}");
            let response = shown(*api, caller, link, frame).await;
            assert!(P::refuses(&response, kind), "{who}: {response}");
            assert!(!response.contains("secret"), "{who}: {response}");
            assert!(world.state() == before, "{who} has changed something");
        }
        if matches!(rule, Rule::Needs(_)) {
            let present = shown(*api, user("no-rule"), None, frame).await;
            let absent = shown(*api, user("no-rule"), None, of_absent).await;
            let absent = absent.replace("absent-", "present-");
            assert_eq!(present, absent, "{case} tells what exists");
        }
    }

    // The deletion of the topic comes last, because a request for an unknown id is not refused for the lack of permissions.
    cases.sort_by_key(|(case, ..)| case.starts_with("DeleteTopics"));
    for (case, api, rule, frame, _) in &cases {
        let (caller, link) = match rule {
            Rule::Everybody => (Caller::default(), None),
            Rule::LoggedIn => (user("no-rule"), None),
            Rule::Needs(_) => (user(&format!("{case}-exact")), None),
            Rule::Node(id) => (node(*id), Some(*id)),
        };
        let response = match P::dispatch(&world, peer(caller, link), frame.clone()) {
            // It has reached its handler. Carrying out the messages of a made-up broker would disturb the quorum.
            Eventual::Pending(_) if link.is_some() => continue,
            reply => P::shown(*api, awaited(reply).await),
        };
        assert!(!P::refuses(&response, None), "{case}: {response}");
    }
    let image = world.shared().cluster.metadata.image();
    assert!(image.topic(PRESENT.topic).is_none());
    world.broker.shutdown().await.unwrap();
}
