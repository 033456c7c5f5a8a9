//! Each test plays the name server. The hosts 1 and 2 of the loopback network accept connections, and host 3 refuses them.

use std::net::TcpListener;
use std::sync::mpsc;

use tokio::net::TcpStream;

use super::race::{Miss, Race, alternate_families};
use super::*;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const NAME: &str = "broker.test";

fn host(number: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, number], port))
}

struct Scene {
    names: Names,
    /// A look-up hangs until it gets a response.
    responses: mpsc::Sender<Vec<SocketAddr>>,
    port: u16,
    _listeners: [TcpListener; 2],
}

impl Scene {
    fn new() -> Self {
        let (responses, receiver) = mpsc::channel::<Vec<SocketAddr>>();
        let receiver = Mutex::new(receiver);
        let bound = (0..100).find_map(|_| {
            let first = TcpListener::bind(host(1, 0)).unwrap();
            let port = first.local_addr().unwrap().port();
            Some((port, [first, TcpListener::bind(host(2, port)).ok()?]))
        });
        let (port, listeners) = bound.unwrap();
        Self {
            names: Names::new(move |_| receiver.lock().recv().map_err(io::Error::other)),
            responses,
            port,
            _listeners: listeners,
        }
    }

    fn respond(&self, hosts: &[u8]) {
        let response = hosts.iter().map(|number| host(*number, 0)).collect();
        self.responses.send(response).unwrap();
    }

    /// Makes the next dial start a look-up.
    fn age(&self) {
        self.names.entry(NAME).unwrap().send_modify(|name| {
            name.answered = name.answered.map(|at| at - FRESH);
        });
    }

    /// Looks for the peer at host `wanted`. At the other host a process hangs, or a stranger answers.
    async fn dial(&self, race: Race<()>, wanted: u8, hangs: bool) -> Result<(), Miss<()>> {
        let wanted = host(wanted, self.port);
        let greet = |socket: TcpStream| async move {
            if socket.peer_addr().unwrap() == wanted {
                return Ok(());
            }
            if hangs {
                std::future::pending::<()>().await;
            }
            Err(())
        };
        let address = format!("{NAME}:{}", self.port);
        race.run(&self.names, &address, greet).await
    }

    /// The peer was found at host 1.
    async fn after_meeting() -> Self {
        let scene = Self::new();
        scene.respond(&[1]);
        scene.dial(checking(), 1, false).await.unwrap();
        scene.age();
        scene
    }

    /// A look-up finds these hosts, and so do the next ones.
    async fn change_to(&self, hosts: &[u8]) {
        for _ in 0..5 {
            self.respond(hosts);
        }
        self.names.query("broker.test:1").unwrap().end().await;
    }
}

fn checking() -> Race<()> {
    Race {
        checks_peer: true,
        ..Race::new(WAIT_TIMEOUT)
    }
}

#[track_caller]
fn assert_blames_dns(outcome: &Result<(), Miss<()>>) {
    let Err(Miss::Io(error)) = outcome else {
        panic!("{outcome:?}");
    };
    let text = error.to_string();
    assert!(text.contains("DNS") && text.contains(NAME), "{text}");
}

#[tokio::test]
async fn a_dial_gets_past_addresses_that_refuse_hang_or_belong_to_a_stranger() {
    for hangs in [false, true] {
        let scene = Scene::new();
        scene.respond(&[3, 1, 2]);
        scene.dial(checking(), 2, hangs).await.unwrap();
    }
}

#[tokio::test]
async fn the_last_good_response_is_used_while_a_look_up_hangs_or_fails() {
    let scene = Scene::after_meeting().await;
    scene.dial(checking(), 1, false).await.unwrap();
    scene.dial(Race::new(WAIT_TIMEOUT), 1, false).await.unwrap();
    assert_eq!(scene.names.failing(Instant::now() + SLOW), [NAME]);
    scene.change_to(&[]).await;
    scene.dial(Race::new(WAIT_TIMEOUT), 1, false).await.unwrap();
    let found = scene
        .names
        .query("broker.test:1")
        .unwrap()
        .or_last(WAIT_TIMEOUT);
    assert_eq!(found.await.unwrap(), [host(1, 1)]);
}

#[tokio::test]
async fn one_look_up_outlives_the_dials_that_gave_up_and_serves_a_later_one() {
    let scene = Scene::new();
    for _ in 0..3 {
        let hasty = Race::new(Duration::from_millis(10));
        assert_blames_dns(&scene.dial(hasty, 1, false).await);
    }
    let threads = Arc::strong_count(&scene.names.resolver) - 1;
    assert_eq!(threads, 1);
    scene.respond(&[1]);
    scene.dial(checking(), 1, false).await.unwrap();
}

#[tokio::test]
async fn a_stranger_at_the_last_known_address_is_blamed_on_dns_and_does_not_stick() {
    let scene = Scene::after_meeting().await;
    assert_blames_dns(&scene.dial(checking(), 2, false).await);
    scene.change_to(&[2]).await;
    scene.dial(checking(), 2, false).await.unwrap();
}

#[tokio::test]
async fn a_late_response_joins_a_dial_that_hangs_at_the_last_known_address() {
    let scene = Scene::after_meeting().await;
    let late = async {
        tokio::time::sleep(2 * GRACE).await;
        scene.respond(&[2]);
    };
    let (outcome, ()) = tokio::join!(scene.dial(checking(), 2, true), late);
    outcome.unwrap();
}

#[tokio::test]
async fn an_address_that_dns_has_withdrawn_is_tried_only_by_callers_that_check_the_peer() {
    let scene = Scene::after_meeting().await;
    scene.change_to(&[3]).await;
    scene.dial(checking(), 1, false).await.unwrap();
    let unchecked = scene.dial(Race::new(WAIT_TIMEOUT), 1, false).await;
    assert!(matches!(unchecked, Err(Miss::Io(_))), "{unchecked:?}");
    // An error from a stranger there might be taken as final.
    let moved = scene.dial(checking(), 2, false).await;
    assert!(matches!(moved, Err(Miss::Io(_))), "{moved:?}");
}

#[test]
fn a_slow_or_failed_look_up_counts_until_a_quick_one_and_is_logged_once_a_minute() {
    let (mut name, began) = (Name::default(), Instant::now());
    let (good, now) = (vec![host(1, 0)], began + 5 * SLOW);
    name.asking = Some(began);
    assert!(!name.is_failing(began));
    assert!(name.on_outcome(Ok(good.clone()), now).is_some());
    assert!(name.is_failing(now) && !name.is_failing(now + IN_USE));
    assert!(name.on_outcome(Ok(Vec::new()), now).is_none());
    let now = now + WARNING_PAUSE;
    assert!(name.on_outcome(Ok(Vec::new()), now).is_some());
    assert!(name.on_outcome(Ok(good), now).is_none());
    assert!(!name.is_failing(now));
}

#[tokio::test]
async fn the_number_of_names_is_bounded_and_unresolved_ones_do_not_displace_responses() {
    let scene = Scene::after_meeting().await;
    for number in 0..=NAMES_MAX {
        scene.names.entry(&format!("{number}.test")).unwrap();
    }
    let known = scene.names.known.lock();
    assert_eq!(known.len(), NAMES_MAX);
    assert!(known.contains_key(NAME));
}

#[test]
fn numeric_and_invalid_addresses_cause_no_look_up() {
    let names = Names::new(|_| Ok(Vec::new()));
    for address in ["127.0.0.1:1", "[::1]:1"] {
        let expected: SocketAddr = address.parse().unwrap();
        assert_eq!(names.query(address).unwrap().addresses(), [expected]);
    }
    for address in ["", "broker", "broker:port", "broker:65536"] {
        let kind = names.query(address).err().map(|error| error.kind());
        assert_eq!(kind, Some(io::ErrorKind::InvalidInput));
    }
    assert!(names.known.lock().is_empty());
}

#[test]
fn the_two_address_families_take_turns() {
    let [a, b] = ["[::1]:1", "[::1]:2"].map(|at| at.parse::<SocketAddr>().unwrap());
    let (c, d) = (host(1, 1), host(2, 1));
    assert_eq!(alternate_families(&[a, b, c, d]), [a, c, b, d]);
}

#[tokio::test]
async fn a_stale_response_is_named_in_the_error_and_logged_if_the_peer_is_found_elsewhere() {
    let scene = Scene::after_meeting().await;
    scene.change_to(&[3]).await;
    let outcome = scene.dial(Race::new(WAIT_TIMEOUT), 1, false).await;
    assert_blames_dns(&outcome);
    assert!(format!("{outcome:?}").contains("to 127.0.0.3"));
    let has_warned = || scene.names.known.lock()[NAME].borrow().warned.is_some();
    assert!(!has_warned());
    scene.dial(checking(), 1, false).await.unwrap();
    assert!(has_warned());
}
