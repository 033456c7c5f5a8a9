//! Elections in which the states of the brokers show that a voter's log proves nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::{BrokerEpoch, DirectoryId, IncarnationId, StartNumber};
use highwater_protocol::messages::Listener;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;

use super::cluster::{Cluster, followers, node, until};
use super::elections::awaited_by;
use super::members::copy_dir;
use crate::elections::{has_lost_entries, missing_confirmation};
use crate::{Applied, Trust};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Broker {
    Active,
    Fenced,
    Stopped,
}

use Broker::{Active, Fenced, Stopped};

/// The records that register a broker and put it into this state.
fn broker(id: u32, state: Broker) -> [MetadataRecord; 2] {
    let (node_id, broker_epoch) = (node(id), BrokerEpoch::new(u64::from(id)));
    let bytes = [u8::try_from(id).unwrap(); 16];
    let registered = MetadataRecord::BrokerRegistered {
        node_id,
        broker_epoch,
        directory: DirectoryId::from_bytes(bytes),
        incarnation: IncarnationId::from_bytes(bytes),
        start: StartNumber::FIRST,
        listeners: vec![Listener::for_clients("127.0.0.1", 1)],
        metadata_versions: MetadataVersions::KNOWN,
        rack: None,
        version: String::new(),
    };
    let changed = MetadataRecord::BrokerChanged {
        node_id,
        broker_epoch,
        fenced: state == Fenced,
        shutting_down: state == Stopped,
        draining: false,
        last_active: None,
    };
    [registered, changed]
}

/// An image with the brokers 1, 2 and so on in these states.
fn image(states: &[Broker]) -> ClusterImage {
    let mut image = ClusterImage::default();
    for record in (1..).zip(states).flat_map(|(id, state)| broker(id, *state)) {
        image.apply(&record).unwrap();
    }
    image
}

/// Commits these states of the brokers.
async fn commit(cluster: &Cluster, states: [(u32, Broker); 3]) {
    let records = states.map(|(id, state)| broker(id, state));
    let (leader, term) = cluster.leader().await;
    let proposed = cluster.quorum(leader).propose(term, records.as_flattened());
    proposed.await.unwrap();
}

#[test]
fn an_active_voter_is_known_to_have_lost_entries_if_its_log_is_behind_a_stopped_brokers_log() {
    let has_lost = |states: &[Broker], last_index| {
        let image = Arc::new(image(states));
        has_lost_entries(&Applied { index: 9, image }, node(1), 2, last_index)
    };
    assert!(has_lost(&[Stopped, Active], Some(8)));
    assert!(!has_lost(&[Stopped, Active], Some(9)));
    assert!(!has_lost(&[Stopped, Active], None));
    assert!(!has_lost(&[Stopped, Fenced], Some(8)));
    assert!(!has_lost(&[Stopped, Stopped], Some(8)));
    assert!(!has_lost(&[Active, Active], Some(8)));
    assert!(!has_lost(&[Stopped], Some(8)));
}

#[test]
fn a_raft_election_waits_for_an_unfenced_voter_if_only_fenced_or_stopped_brokers_responded() {
    let missing = |states: &[Broker], answered: &[u64]| {
        let voters: BTreeSet<u64> = (1..).take(states.len()).collect();
        let (answered, silent): (BTreeSet<u64>, BTreeSet<u64>) = voters
            .iter()
            .copied()
            .skip(1)
            .partition(|voter| answered.contains(voter));
        missing_confirmation(&image(states), &[voters], 1, &answered, &silent)
    };
    assert_eq!(missing(&[Active, Fenced, Active], &[2]), Some(3));
    assert_eq!(missing(&[Active, Stopped, Active], &[2]), Some(3));
    assert_eq!(missing(&[Active, Active, Active], &[2]), None);
    assert_eq!(missing(&[Active, Active, Fenced], &[2]), None);
    assert_eq!(missing(&[Active, Fenced, Fenced], &[2]), None);
    assert_eq!(missing(&[Active, Fenced, Active], &[]), None);
    let five = [Active, Fenced, Fenced, Active, Active];
    assert_eq!(missing(&five, &[2, 3]), Some(4));
    assert_eq!(missing(&five, &[2, 4]), None);
    assert_eq!(missing(&five, &[2]), None);
}

/// Commits topic 2 on the leader and one follower, stops both, and starts that follower with this `trust` in an earlier copy
/// of its directory. Returns the stopped leader, that follower, and the third voter, whose broker is in the state `third`.
async fn restored_copy(cluster: &mut Cluster, third: Broker, trust: Trust) -> [u32; 3] {
    let (leader, _) = cluster.leader().await;
    let [restored, lagging] = followers(leader);
    commit(
        cluster,
        [(leader, Active), (restored, Active), (lagging, third)],
    )
    .await;
    cluster.replicate(1..=3, 1).await;
    let dir = cluster.dir(restored).to_owned();
    let earlier = tempfile::tempdir().unwrap();
    cluster.stop(restored).await;
    copy_dir(&dir, earlier.path());
    cluster.start(restored).await;
    cluster.cut_off(lagging);
    cluster.replicate([leader, restored], 2).await;
    cluster.stop(leader).await;
    cluster.stop(restored).await;
    std::fs::remove_dir_all(&dir).unwrap();
    copy_dir(earlier.path(), &dir);
    trust.record(&dir.join("raft"));
    cluster.heal();
    cluster.start(restored).await;
    [leader, restored, lagging]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_leader_is_elected_while_the_only_running_voters_are_fenced_or_restored_from_backup() {
    let mut cluster = Cluster::of(3).await;
    let [leader, restored, lagging] = restored_copy(&mut cluster, Fenced, Trust::Unproven).await;
    let awaited = awaited_by(&cluster, [restored, lagging]).await;
    let is_named = awaited.contains(&format!("waits for node {leader}, without a limit"));
    assert!(is_named, "{awaited}");
    let marker = cluster.dir(restored).join("raft/unproven-cut");
    until("the wait is recorded", || marker.exists()).await;
    cluster.start(leader).await;
    cluster.all_have(1..=3, 2).await;
    until("the voter is proven again", || !marker.exists()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_voters_elect_a_leader_if_neither_may_have_lost_data_or_neither_is_fenced() {
    for (third, trust) in [(Active, Trust::Unproven), (Fenced, Trust::Proven)] {
        let mut cluster = Cluster::of(3).await;
        let [_, restored, lagging] = restored_copy(&mut cluster, third, trust).await;
        cluster.replicate([restored, lagging], 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_with_a_diverged_log_tells_the_operator_to_run_the_quorum_rejoin_command() {
    let mut cluster = Cluster::of(3).await;
    let [leader, restored, lagging] = restored_copy(&mut cluster, Fenced, Trust::Unproven).await;
    awaited_by(&cluster, [restored, lagging]).await;
    let marker = cluster.dir(restored).join("raft/unproven-cut");
    until("the file is removed", || {
        std::fs::remove_file(&marker).is_ok()
    })
    .await;
    cluster.replicate([restored, lagging], 3).await;
    cluster.start(leader).await;
    let divergence = || cluster.quorum(leader).divergence();
    until("it reports the divergence", || divergence().is_some()).await;
    let report = divergence().unwrap();
    assert!(report.contains("highwater quorum rejoin"), "{report}");
    assert_eq!(cluster.quorum(restored).divergence(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_leader_is_elected_while_a_lagging_voter_could_win_and_lose_committed_entries() {
    let mut cluster = Cluster::of(3).await;
    cluster.replicate(1..=3, 1).await;
    let (leader, _) = cluster.leader().await;
    let [stopped, behind] = followers(leader);
    cluster.cut_off(behind);
    commit(
        &cluster,
        [(leader, Active), (stopped, Stopped), (behind, Active)],
    )
    .await;
    cluster.replicate([leader, stopped], 2).await;
    cluster.stop(leader).await;
    cluster.stop(stopped).await;
    cluster.heal();
    cluster.start(stopped).await;
    let awaited = awaited_by(&cluster, [stopped, behind]).await;
    let is_named = awaited.contains(&format!("waits for node {leader}, without a limit"));
    assert!(is_named, "{awaited}");
    cluster.start(leader).await;
    cluster.all_have(1..=3, 2).await;
}
