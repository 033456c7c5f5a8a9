//! A broker writes only to the store of its own cluster.

use std::process::Command;
use std::time::Duration;

use highwater_broker::LostQuorum;
use highwater_client::NodeId;
use highwater_tests::embedded::{client_of, start_broker};
use highwater_tests::tier::{until_evicted, until_replicas};
use highwater_tests::waiting::eventually;

use super::{TOPIC, assert_reads, folder, start, tiered, use_store, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_cluster_does_not_write_to_a_remote_store_that_the_first_is_using() {
    let (dir, first, _) = start(&[]).await;
    let count =
        |folder: &str| std::fs::read_dir(dir.path().join(folder)).map_or(0, Iterator::count);
    eventually("there is a catalog", || async {
        count("store/catalog") > 0
    })
    .await;
    let second = start_broker(|config| use_store(config, dir.path()))
        .await
        .unwrap();
    let client = client_of(&second).await;
    let admin = client.admin();
    admin.create_topic(tiered(1, &[])).await.unwrap();
    write(&client, 0..100).await;
    eventually("it has seen the owner", || async {
        let tier = admin.describe_tier(NodeId::new(1), None).await;
        tier.is_ok_and(|tier| !tier.is_owner)
    })
    .await;
    let before = count("store/catalog");
    eventually("there are more", || async {
        count("store/catalog") > before + 1
    })
    .await;

    let tier = admin.describe_tier(NodeId::new(1), None).await.unwrap();
    assert_eq!((tier.is_owner, tier.puts, tier.deletes), (false, 0, 0));
    assert!(!folder(&client, dir.path()).await.exists());
    assert_reads(&client, 0..100).await;
    for broker in [first, second] {
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_refuses_to_upload_to_an_object_store_that_lacks_its_earlier_uploads() {
    let (dir, mut broker, client) = start(&[]).await;
    let (admin, other) = (client.admin(), dir.path().join("other"));
    write(&client, 0..10).await;
    until_evicted(&admin, TOPIC, 10).await;
    broker.configure(|config| use_store(config, &other));
    broker.restart().await.unwrap();
    write(&client, 10..20).await;
    eventually("it is reported", || async {
        let tier = admin.describe_tier(NodeId::new(1), None).await;
        tier.is_ok_and(|tier| {
            tier.store_problem
                .is_some_and(|why| why.contains("the same store"))
        })
    })
    .await;
    assert!(!other.exists());

    std::fs::remove_dir_all(dir.path().join("store/owners")).unwrap();
    broker.configure(|config| use_store(config, dir.path()));
    broker.restart().await.unwrap();
    until_replicas(&admin, TOPIC, |one| one.stored_end.get() == 20).await;
    assert_reads(&client, 0..20).await;
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_on_a_copied_data_directory_does_not_delete_the_originals_remote_data() {
    let (dir, mut original, client) = start(&[]).await;
    write(&client, 0..10).await;
    until_evicted(&client.admin(), TOPIC, 10).await;
    original.kill().await.unwrap();
    let copied = Command::new("cp")
        .arg("-a")
        .arg(original.data_dir())
        .arg(dir.path().join("copy"))
        .status();
    assert!(copied.unwrap().success());
    // While the original answers, the copy would not start.
    let copy = start_broker(|config| {
        use_store(config, dir.path());
        config.data_dir = dir.path().join("copy");
        config.tier.sweep_delay = Duration::from_secs(3600);
    });
    let copy = copy.await.unwrap();
    original.restart().await.unwrap();
    let drill = client_of(&copy).await.admin();
    drill.delete_topic(TOPIC).await.unwrap();
    for admin in [drill, client.admin()] {
        eventually("neither owns the store", || async {
            let tier = admin.describe_tier(NodeId::new(1), None).await;
            tier.is_ok_and(|tier| !tier.is_owner)
        })
        .await;
    }
    assert_reads(&client, 0..10).await;
    for broker in [original, copy] {
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_changes_nothing_in_the_originals_store_and_owns_a_copy_of_it() {
    let (dir, mut original, client) = start(&[]).await;
    write(&client, 0..10).await;
    until_evicted(&client.admin(), TOPIC, 10).await;
    original.kill().await.unwrap();
    let (data, own) = (dir.path().join("copy"), dir.path().join("own"));
    std::fs::create_dir(&own).unwrap();
    let store = dir.path().join("store");
    for paths in [
        [original.data_dir(), data.as_path()],
        [store.as_path(), own.as_path()],
    ] {
        assert!(
            Command::new("cp")
                .arg("-a")
                .args(paths)
                .status()
                .unwrap()
                .success()
        );
    }
    std::fs::remove_dir_all(own.join("store/owners")).unwrap();
    // There may be no catalog yet.
    let _ = std::fs::remove_dir_all(own.join("store/catalog"));
    LostQuorum::read(&data).unwrap().found_clone().unwrap();
    let clone = start_broker(|config| {
        use_store(config, dir.path());
        config.data_dir.clone_from(&data);
    });
    let mut clone = clone.await.unwrap();
    let of_clone = client_of(&clone).await;
    let admin = of_clone.admin();
    eventually("it has seen the owner", || async {
        let tier = admin.describe_tier(NodeId::new(1), None).await;
        tier.is_ok_and(|tier| (tier.is_owner, tier.puts, tier.deletes) == (false, 0, 0))
    })
    .await;

    clone.configure(|config| use_store(config, &own));
    clone.restart().await.unwrap();
    original.restart().await.unwrap();
    // The only replica of a partition leads again without an election.
    for client in [&of_clone, &client] {
        write(client, 10..20).await;
        until_evicted(&client.admin(), TOPIC, 20).await;
        assert_reads(client, 0..20).await;
    }
    for broker in [original, clone] {
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_pause_while_the_remote_store_directory_is_missing() {
    let (dir, mut broker, client) = start(&[]).await;
    broker.configure(|config| config.tier.catalog_interval = Duration::from_secs(3600));
    broker.restart().await.unwrap();
    let (admin, store, away) = (
        client.admin(),
        dir.path().join("store"),
        dir.path().join("away"),
    );
    write(&client, 0..10).await;
    until_evicted(&admin, TOPIC, 10).await;
    let objects = folder(&client, dir.path()).await;
    std::fs::rename(&store, &away).unwrap();
    write(&client, 10..20).await;
    eventually("it is reported", || async {
        let tier = admin.describe_tier(NodeId::new(1), None).await;
        tier.is_ok_and(|tier| {
            tier.store_problem
                .is_some_and(|why| why.contains("mounted"))
        })
    })
    .await;
    assert!(!objects.exists());
    // A catalog may have been on its way.
    let _ = std::fs::remove_dir_all(&store);
    std::fs::rename(&away, &store).unwrap();
    until_evicted(&admin, TOPIC, 20).await;
    assert_reads(&client, 0..20).await;
    broker.shutdown().await.unwrap();
}
