//! The attacks of `invented_nodes.rs` and `invented_leaders.rs`, against a closed cluster. An open cluster can only limit
//! their damage; a closed one refuses them, whatever credentials of a client the attacker has.

use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpListener};

use highwater_broker::EmbeddedCluster;
use highwater_client::{Client, ClientTls, NewTopic};
use highwater_config::{BrokerConfig, SecurityMode};
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, ClusterId, DirectoryId, NodeId};
use highwater_protocol::messages::{RaftAppendRequest, RaftBallot, RaftLogId, RaftVoteRequest};
use highwater_security::pki::Holder;
use highwater_tests::raw::{RawClient, frame_of, hello};
use highwater_tests::requests::{heartbeat_request, join_request, register_request};
use highwater_tests::secured::{Secured, admin};

/// A node that does not exist.
const INVENTED: NodeId = NodeId::new(99);

/// One way into one broker.
struct Attempt<'a> {
    credentials: &'a str,
    tls: Option<&'a ClientTls>,
    address: SocketAddr,
    /// The node that Hello names.
    claim: Option<NodeId>,
    cluster: ClusterId,
}

impl Attempt<'_> {
    /// The broker may refuse the handshake, Hello or the request.
    fn assert_refused<R: Request>(&self, request: &R) {
        let mut client = RawClient::connect(self.address).unwrap();
        if let Some(tls) = self.tls {
            client = client.with_tls(tls).unwrap();
        }
        // The error for plain text has no correlation id.
        let is_accepted = |client: &mut RawClient, frame: Vec<u8>| {
            let response = client.write_all(&frame).and_then(|()| client.receive());
            matches!(response, Ok(((_, ErrorCode::None), _)))
        };
        let greeting = frame_of(&hello(self.claim, Some(self.cluster)));
        let is_served =
            is_accepted(&mut client, greeting) && is_accepted(&mut client, frame_of(request));
        let (api, with, claim, at) = (R::API, self.credentials, self.claim, self.address);
        assert!(!is_served, "{api:?} with {with} as {claim:?} at {at}");
    }

    /// Joins a node, registers it, and claims that it has all metadata: the steps to a vote in the quorum.
    fn invent_a_node(&self, node_id: NodeId, port: u16) {
        let directory = DirectoryId::random();
        for node_id in [None, Some(node_id)] {
            self.assert_refused(&join_request(directory, node_id, port));
        }
        self.assert_refused(&register_request(node_id, directory, port));
    }

    /// A heartbeat with the right epoch, which would make a member give up its leaderships.
    fn shut_down(&self, node_id: NodeId, broker_epoch: BrokerEpoch) {
        let mut beat = heartbeat_request(node_id, broker_epoch);
        (beat.wants_fence, beat.wants_shutdown) = (true, true);
        self.assert_refused(&beat);
    }

    /// Asks for a vote and sends entries, in the name of `node`.
    fn lead_the_quorum(&self, target: NodeId, node: NodeId, term: u64) {
        let ballot = |committed| RaftBallot {
            term,
            node,
            committed,
        };
        let index = 1 << 20;
        let last = Some(RaftLogId { term, node, index });
        self.assert_refused(&RaftVoteRequest {
            target,
            ballot: ballot(false),
            last: last.clone(),
        });
        self.assert_refused(&RaftAppendRequest {
            target,
            ballot: ballot(true),
            previous: last.clone(),
            entries: Vec::new(),
            commit: last,
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_credentials_cannot_register_a_node_or_depose_the_controller() {
    let secured = Secured::default();
    let closed = |_, config: &mut BrokerConfig| {
        secured.configure(config, SecurityMode::On);
        // Only an attack may change the term or the epochs, not a busy machine.
        config.cluster.election_timeout *= 4;
        config.cluster.session_timeout *= 4;
    };
    let cluster = EmbeddedCluster::start_with(3, closed).await.unwrap();
    let client = Client::builder().seeds(cluster.addresses());
    let client = client.config(secured.client(&admin()));
    let client = client.connect().await.unwrap();
    let operator = client.admin();
    let quorum = operator.describe_quorum().await.unwrap();
    let members = operator.describe_cluster().await.unwrap().brokers;
    // An open cluster connects to the address of every node that has joined.
    let bait = TcpListener::bind("127.0.0.1:0").unwrap();
    bait.set_nonblocking(true).unwrap();

    let user = Holder::User("mallory".to_owned());
    secured.issue(&user, "");
    let foreign = Secured::default();
    foreign.issue(&Holder::Node(INVENTED), "");
    let trust = secured.pki.broker_files(NodeId::new(1)).node_trust;
    let foreign = foreign.pki.key_files(&Holder::Node(INVENTED));
    let foreign = ClientTls::from_files(trust, Some(foreign)).unwrap();
    let administrator = secured.client(&admin()).tls;
    let other_node = secured.node_tls(NodeId::new(98));
    let ways = [
        ("plain text", None),
        ("no certificate", Some(secured.trust())),
        ("a user's certificate", secured.client(&user).tls),
        ("the administrator's certificate", administrator),
        ("the certificate of another cluster's node", Some(foreign)),
        ("the certificate of another node", Some(other_node)),
    ];
    // The controller decides about nodes, and any other voter can depose it.
    let leader = quorum.leader_id;
    let follower = members.iter().find(|one| one.node_id != leader).unwrap();
    let pairs = [(leader, follower.node_id), (follower.node_id, leader)];
    tokio::task::block_in_place(|| {
        for (target, other) in pairs {
            let broker = cluster.broker(target.get() as usize - 1).running();
            for address in [broker.address(), broker.broker_address().unwrap()] {
                for (credentials, tls) in &ways {
                    for claim in [None, Some(other), Some(INVENTED)] {
                        let attempt = Attempt {
                            credentials,
                            tls: tls.as_ref(),
                            address,
                            claim,
                            cluster: broker.cluster_id(),
                        };
                        attempt.invent_a_node(INVENTED, bait.local_addr().unwrap().port());
                        attempt.shut_down(follower.node_id, follower.broker_epoch);
                        attempt.lead_the_quorum(target, claim.unwrap_or(other), quorum.term + 1);
                    }
                }
            }
        }
    });

    let topic = NewTopic::new("after").replicas(3);
    operator.create_topic(topic).await.unwrap();
    let now = operator.describe_quorum().await.unwrap();
    assert_eq!((now.leader_id, now.term), (quorum.leader_id, quorum.term));
    assert_eq!(now.members.len(), 3);
    let brokers = operator.describe_cluster().await.unwrap().brokers;
    assert_eq!(brokers.len(), 3);
    for (now, before) in brokers.iter().zip(&members) {
        assert_eq!(now.broker_epoch, before.broker_epoch);
        assert!(!now.fenced && !now.shutting_down, "{now:?}");
    }
    assert_eq!(bait.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}
