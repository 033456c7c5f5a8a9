//! Tests of the rule by which a cluster is formed.

use super::*;

fn newcomer(seeds: &[&str]) -> Newcomer {
    Newcomer {
        seeds: seeds.iter().map(|&seed| seed.to_owned()).collect(),
        node_id: None,
        directory: DirectoryId::random(),
        incarnation: IncarnationId::random(),
        listeners: vec![Listener::for_clients("127.0.0.1", 1)],
        metadata_versions: MetadataVersions::KNOWN,
        dialing: Dialing::default(),
    }
}

fn response_of(
    incarnation: IncarnationId,
    cluster_id: Option<ClusterId>,
) -> Option<DiscoverResponse> {
    Some(DiscoverResponse {
        incarnation,
        cluster_id,
        ..newcomer(&[]).introduction()
    })
}

fn blank() -> Option<DiscoverResponse> {
    response_of(IncarnationId::random(), None)
}

fn seed(name: &str, responses: Vec<(&str, Option<DiscoverResponse>)>) -> Seed {
    let mut seed = Seed::new(name);
    for (at, response) in responses {
        seed.responses.insert(at.parse().unwrap(), response);
    }
    seed
}

const ADDRESSES: [&str; 3] = ["127.0.0.1:1", "127.0.0.2:1", "127.0.0.3:1"];

/// Seeds that are addresses.
fn listed(responses: &[Option<DiscoverResponse>]) -> Vec<Seed> {
    let responses = ADDRESSES.into_iter().zip(responses);
    let seeds = responses.map(|(at, response)| seed(at, vec![(at, response.clone())]));
    seeds.collect()
}

/// One name with an address for each response.
fn named(responses: &[Option<DiscoverResponse>]) -> Vec<Seed> {
    let responses = ADDRESSES.into_iter().zip(responses.iter().cloned());
    vec![seed("brokers:1", responses.collect())]
}

#[track_caller]
fn waits(me: &Newcomer, found: &[Seed], steady: Duration, what: &str) {
    let Ok(Next::Wait { reason }) = me.evaluate(found, steady) else {
        panic!("does not wait for {what}");
    };
    assert!(reason.contains(what), "{reason}");
}

/// A broker that is the founder among any others.
fn lowest() -> Newcomer {
    Newcomer {
        directory: DirectoryId::from_bytes([0; 16]),
        ..newcomer(&[])
    }
}

#[test]
fn only_the_first_seed_forms_the_cluster_and_only_when_all_seeds_respond() {
    let me = newcomer(&ADDRESSES);
    let mine = || Some(me.introduction());
    let found = listed(&[mine(), blank(), blank()]);
    assert_eq!(me.evaluate(&found, Duration::ZERO), Ok(Next::Form));
    for (responses, what) in [
        ([mine(), None, blank()], "127.0.0.2:1 to answer"),
        ([blank(), mine(), blank()], "127.0.0.1:1 to form"),
        ([None, mine(), blank()], "127.0.0.1:1 to answer"),
    ] {
        waits(&me, &listed(&responses), Duration::MAX, what);
    }
}

#[test]
fn exactly_one_of_the_brokers_behind_a_shared_dns_name_forms_the_cluster() {
    let brokers = [(); 3].map(|()| newcomer(&["brokers:1"]));
    let mut responses = brokers.each_ref().map(|one| Some(one.introduction()));
    let mut founders = 0;
    for me in &brokers {
        responses.rotate_left(1);
        assert_ne!(
            me.evaluate(&named(&responses), Duration::ZERO),
            Ok(Next::Form)
        );
        founders += usize::from(me.evaluate(&named(&responses), STEADY) == Ok(Next::Form));
    }
    assert_eq!(founders, 1);
}

#[test]
fn a_new_cluster_does_not_form_until_every_address_of_the_seed_hostname_responds() {
    let me = lowest();
    let found = named(&[Some(me.introduction()), blank(), None]);
    waits(&me, &found, Duration::MAX, "(at 127.0.0.3:1) to answer");
    waits(&me, &named(&[]), Duration::MAX, "does not resolve");
}

#[test]
fn a_broker_that_discovers_no_other_brokers_waits_before_forming_a_cluster_alone() {
    let mut me = lowest();
    let alone = named(&[Some(me.introduction())]);
    waits(&me, &alone, STEADY, "further brokers");
    assert_eq!(me.evaluate(&alone, STEADY_IN_DOUBT), Ok(Next::Form));
    me.listeners = vec![Listener::for_clients("brokers", 1)];
    assert_eq!(me.evaluate(&alone, STEADY), Ok(Next::Form));
}

#[test]
fn brokers_need_not_listen_on_both_ipv4_and_ipv6() {
    let me = lowest();
    let mine = || Some(me.introduction());
    for v6 in [None, mine()] {
        let responses = vec![("127.0.0.1:1", mine()), ("[::1]:1", v6)];
        let found = [seed("localhost:1", responses)];
        assert_eq!(brokers_of(&found).len(), 1);
        assert_eq!(me.evaluate(&found, STEADY), Ok(Next::Form));
    }
    let responses = vec![
        ("127.0.0.1:1", mine()),
        ("[::1]:1", None),
        ("[::1]:2", None),
    ];
    let found = [seed("localhost:1", responses)];
    waits(&me, &found, STEADY, "[::1]:2");
    assert_eq!(me.evaluate(&found, STEADY_IN_DOUBT), Ok(Next::Form));
}

#[test]
fn a_new_cluster_forms_after_a_delay_if_one_address_of_a_seed_host_does_not_respond() {
    let me = lowest();
    let found = [
        seed("a:1", vec![("127.0.0.1:1", Some(me.introduction()))]),
        seed("b:1", vec![("127.0.0.2:1", blank()), ("127.0.0.3:1", None)]),
    ];
    waits(&me, &found, STEADY, "b:1 (at 127.0.0.3:1) to answer");
    assert_eq!(me.evaluate(&found, STEADY_IN_DOUBT), Ok(Next::Form));
}

#[test]
fn cluster_bootstrap_notices_a_new_seed_address_even_if_that_address_does_not_respond() {
    let responses = [blank(), None];
    assert_ne!(
        view_of(&named(&responses[..1])),
        view_of(&named(&responses))
    );
}

#[test]
fn a_broker_joins_an_existing_cluster_even_if_some_seeds_do_not_respond() {
    let me = lowest();
    let member = response_of(IncarnationId::random(), Some(ClusterId::random()));
    let responses = [Some(me.introduction()), None, member];
    for found in [listed(&responses), named(&responses)] {
        let (through, quorum) = (ADDRESSES[2].to_owned(), QuorumGeneration::ZERO);
        let next = me.evaluate(&found, Duration::ZERO);
        assert_eq!(next, Ok(Next::Join { through, quorum }));
    }
}

#[test]
fn a_broker_joins_through_a_seed_that_has_a_controller() {
    let waiting = response_of(IncarnationId::random(), Some(ClusterId::random()));
    let mut led = waiting.clone().unwrap();
    led.controller = Some(highwater_protocol::messages::BrokerEndpoint {
        node_id: NODE_ID_FIRST,
        host: "controller".to_owned(),
        port: 1,
        rack: None,
    });
    let (through, quorum) = (ADDRESSES[1].to_owned(), QuorumGeneration::ZERO);
    let next = lowest().evaluate(&listed(&[waiting, Some(led)]), Duration::ZERO);
    assert_eq!(next, Ok(Next::Join { through, quorum }));
}

#[test]
fn a_broker_refuses_to_join_if_its_seed_brokers_belong_to_different_clusters() {
    let member = || response_of(IncarnationId::random(), Some(ClusterId::random()));
    let responses = [member(), member()];
    for found in [listed(&responses), named(&responses)] {
        let error = lowest().evaluate(&found, Duration::ZERO).unwrap_err();
        let text = error.to_string();
        assert!(ADDRESSES[..2].iter().all(|at| text.contains(at)), "{text}");
    }
}

#[tokio::test]
async fn a_broker_excludes_its_own_address_from_the_seeds_it_contacts() {
    let me = newcomer(&["127.0.0.2:1", "127.0.0.1:1", "127.0.0.1:2"]);
    assert_eq!(me.other_seeds().await, ["127.0.0.2:1", "127.0.0.1:2"]);
    let others = newcomer(&["localhost:1"]).other_seeds().await;
    assert!(!others.contains(&"127.0.0.1:1".to_owned()), "{others:?}");
}

/// The resolvers of two brokers have the address of a third one, but not yet those of each other.
#[tokio::test]
async fn brokers_with_partly_overlapping_dns_results_form_only_one_cluster() {
    let bind = || TcpListener::bind("127.0.0.1:0");
    let listeners = [bind().await, bind().await, bind().await].map(Result::unwrap);
    let addresses = listeners.each_ref().map(|one| one.local_addr().unwrap());
    let brokers = [1, 2, 3].map(|byte| Newcomer {
        directory: DirectoryId::from_bytes([byte; 16]),
        ..newcomer(&["brokers:1"])
    });
    let (formed, mut founders) = tokio::sync::mpsc::unbounded_channel();
    for (index, (broker, listener)) in brokers.into_iter().zip(listeners).enumerate() {
        let seen = match index {
            2 => Vec::new(),
            _ => vec![addresses[index], addresses[2]],
        };
        let resolver = move |_: &str| -> BoxFuture<'static, Vec<SocketAddr>> {
            Box::pin(std::future::ready(seen.clone()))
        };
        let formed = formed.clone();
        spawn::here(async move {
            let listeners = NewcomerListeners {
                plain: Some(&listener),
                secured: None,
            };
            let (_, brokers) = broker
                .settle_with(listeners, &resolver, &Readiness::default())
                .await
                .unwrap();
            formed.send(brokers).unwrap();
        });
    }
    let first = tokio::time::timeout(Duration::from_secs(50), founders.recv());
    assert_eq!(first.await, Ok(Some(2)));
    let second = tokio::time::timeout(2 * STEADY, founders.recv());
    assert!(second.await.is_err(), "two clusters were formed");
}

#[test]
fn a_failed_join_is_reported_with_its_actual_cause() {
    let of_request = |code| RequestError::Refused {
        code,
        message: "why".to_owned(),
    };
    let of_hello = |code| {
        RequestError::Connect(ConnectError::Refused {
            address: "a:1".into(),
            code,
            message: "why".to_owned(),
        })
    };
    let evaluated = |error: RequestError, has_certificate| {
        evaluate_failed_join("a:1", &error, has_certificate).map_err(|error| error.to_string())
    };
    let waits = evaluated(of_request(ErrorCode::NotController), true).unwrap();
    assert_eq!(waits, "the cluster of a:1 to have a controller");
    let waits = evaluated(of_hello(ErrorCode::Busy), true).unwrap();
    assert_eq!(waits, "a:1 to admit this node (why)");
    let tls = ConnectError::Tls {
        address: "a:1".into(),
        reason: "revoked".to_owned(),
    };
    assert!(evaluated(tls.into(), true).unwrap().contains("revoked"));
    let code = ErrorCode::NodeRefused;
    for error in [of_request(code), of_hello(code)] {
        let open = evaluated(error.clone(), false).unwrap_err();
        assert_eq!(open, "the cluster rejected this node: why");
        assert!(
            evaluated(error, true)
                .unwrap_err()
                .contains("security issue")
        );
    }
}
