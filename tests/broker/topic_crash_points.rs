//! The state after a crash between the steps of creating or deleting a topic, and how the next start handles it.

use std::path::{Path, PathBuf};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages::MetadataRequest;
use highwater_tests::embedded::{assert_fails, connected, kill_and_restart};
use highwater_tests::raw::{RawClient, assert_refused};
use highwater_tests::requests::delete_request;
use highwater_tests::rot::{dir_of_topic, files};

const ZERO: PartitionId = PartitionId::ZERO;

fn partition_dir(data_dir: &Path, topic: TopicId) -> PathBuf {
    data_dir.join(format!("{topic}-0"))
}

fn delete(client: &mut RawClient, name: &str) {
    let response = client.call(&delete_request(name)).unwrap();
    assert_eq!(response.topics[0].error, ErrorCode::None);
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        match std::fs::copy(entry.path(), to.join(entry.file_name())) {
            // A checkpoint is first written to a temporary file.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            copied => assert!(copied.is_ok(), "{copied:?}"),
        }
    }
}

#[tokio::test]
async fn a_partition_that_lost_its_directory_goes_offline_instead_of_starting_empty() {
    let (mut broker, mut client) = connected().await;
    let lost = client.create_topic("lost", 1);
    let whole = client.create_topic("whole", 1);
    client.append_value(lost, b"a");
    client.append_value(whole, b"a");
    broker.kill().await.unwrap();
    std::fs::remove_dir_all(partition_dir(broker.data_dir(), lost)).unwrap();
    broker.restart().await.unwrap();

    let mut client = RawClient::hello(broker.address());
    let message = assert_refused(client.offer(lost, ZERO, b"b"), ErrorCode::PartitionOffline);
    assert!(message.contains("missing"), "{message}");
    let all = client.call(&MetadataRequest { topics: None }).unwrap();
    let errors: Vec<_> = all.topics.iter().map(|t| t.partitions[0].error).collect();
    assert_eq!(errors, [ErrorCode::PartitionOffline, ErrorCode::None]);
    client.append_value(whole, b"b");

    // The remedy that the message names.
    delete(&mut client, "lost");
    let new = client.create_topic("lost", 1);
    client.append_value(new, b"c");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn startup_removes_the_leftover_directory_of_a_deleted_topic() {
    let (mut broker, mut client) = connected().await;
    let topic = client.create_topic("t", 1);
    client.append_value(topic, b"a");
    let dir = partition_dir(broker.data_dir(), topic);
    let aside = broker.data_dir().join("aside");
    copy_dir(&dir, &aside);
    delete(&mut client, "t");
    broker.kill().await.unwrap();
    // As after a kill between the change of the metadata and the removal of the directory.
    std::fs::rename(&aside, &dir).unwrap();
    broker.restart().await.unwrap();
    assert!(!dir.exists(), "the data of a deleted topic is removed");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn startup_deletes_a_partition_directory_missing_from_the_metadata_only_if_it_has_no_records()
{
    let (mut broker, mut client) = connected().await;
    let topic = client.create_topic("t", 1);
    client.append_value(topic, b"a");
    let dir = partition_dir(broker.data_dir(), topic);
    let stray = |id: TopicId, with_records: bool| {
        let to = partition_dir(broker.data_dir(), id);
        copy_dir(&dir, &to);
        let meta = to.join("partition.toml");
        let text = std::fs::read_to_string(&meta).unwrap();
        std::fs::write(&meta, text.replace(&topic.to_string(), &id.to_string())).unwrap();
        if !with_records {
            for path in files(&to, "").iter().filter(|path| **path != meta) {
                std::fs::remove_file(path).unwrap();
            }
        }
        to
    };
    let empty = stray(TopicId::from_bytes([7; 16]), false);
    let full = stray(TopicId::from_bytes([8; 16]), true);
    kill_and_restart(&mut broker).await;
    assert!(!empty.exists(), "a cut-off creation is cleaned up");
    assert!(full.exists(), "records of an unknown topic are kept");
    let mut client = RawClient::hello(broker.address());
    assert_eq!(client.read_all(topic, ZERO, Offset::ZERO).len(), 1);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_broker_refuses_to_start_if_its_metadata_log_is_missing() {
    let (mut broker, mut client) = connected().await;
    client.create_topic("t", 1);
    broker.stop().await.unwrap();
    std::fs::remove_dir_all(dir_of_topic(broker.data_dir(), "__metadata")).unwrap();
    assert_fails(broker.restart().await, &["metadata log", "missing"]);
}
