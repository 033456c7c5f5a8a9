//! A real broker responds to the vectors in `protocol/vectors/refused` with the errors that they specify.

use std::path::Path;

use bytes::{Bytes, BytesMut};
use highwater_broker::EmbeddedBroker;
use highwater_client::{Acks, Client, ErrorCode, NewTopic, PartitionId, TopicId};
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::frame::{FrameReader, decode_body, decode_response_header, encode_request};
use highwater_protocol::ids::CorrelationId;
use highwater_protocol::messages as m;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{soon, succeeds};

const V1: ApiVersion = ApiVersion(1);

/// The name, the expected error and the bytes of every vector.
fn vectors() -> Vec<(String, String, Bytes)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../protocol/vectors/refused");
    let vectors = std::fs::read_dir(folder).unwrap().map(|entry| {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let error = text.lines().find_map(|line| line.strip_prefix("# error: "));
        let digits: Vec<u32> = text
            .lines()
            .flat_map(|line| line.split('#').next().unwrap_or_default().chars())
            .filter_map(|digit| digit.to_digit(16))
            .collect();
        let bytes = digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8);
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        (name, error.unwrap().to_owned(), bytes.collect())
    });
    vectors.collect()
}

/// Sends a frame and waits for the response.
async fn ask(socket: &mut TcpStream, frame: &[u8]) -> (ErrorCode, Decoder) {
    socket.write_all(frame).await.unwrap();
    let (mut frames, mut received) = (FrameReader::new(1 << 20), BytesMut::new());
    loop {
        if let Some(frame) = frames.next_frame(&mut received).unwrap() {
            let mut frame = Decoder::new(frame);
            let header = decode_response_header(&mut frame).unwrap();
            return (header.error, frame);
        }
        let bytes = succeeds(socket.read_buf(&mut received)).await;
        assert!(bytes > 0, "the broker hung up");
    }
}

async fn produce(socket: &mut TcpStream, topic_id: TopicId, records: Bytes) -> ErrorCode {
    let partition = m::ProducePartition {
        partition: PartitionId::new(0),
        leader_epoch: None,
        records,
    };
    let request = m::ProduceRequest {
        transactional_id: None,
        acks: Acks::All,
        timeout_ms: 10_000,
        topics: vec![m::ProduceTopic {
            topic_id,
            partitions: vec![partition],
        }],
    };
    let frame = encode_request(&request, V1, CorrelationId::new(7)).concat();
    let (error, body) = ask(socket, &frame).await;
    assert_eq!(error, ErrorCode::None);
    let response: m::ProduceResponse = decode_body(body, V1).unwrap();
    response.topics[0].partitions[0].error
}

#[tokio::test]
async fn a_broker_refuses_each_invalid_vector_with_the_expected_error_code() {
    let broker = soon(EmbeddedBroker::start()).await.unwrap();
    let address = broker.address().to_string();
    let client = soon(Client::connect(address.clone())).await.unwrap();
    let admin = client.admin();
    let topic = soon(admin.create_topic(NewTopic::new("t").partitions(1)));
    let topic_id = topic.await.unwrap().topic_id.unwrap();

    let mut socket = TcpStream::connect(address).await.unwrap();
    let hello = m::HelloRequest {
        magic: m::HELLO_MAGIC,
        client_name: "vectors".to_owned(),
        client_version: String::new(),
        cluster_id: None,
        node_id: None,
    };
    let hello = encode_request(&hello, V1, CorrelationId::new(1)).concat();
    assert_eq!(ask(&mut socket, &hello).await.0, ErrorCode::None);
    let vectors = vectors();
    assert!(vectors.len() > 20);
    for (name, expected, bytes) in vectors {
        let error = if name.starts_with("batch_") {
            produce(&mut socket, topic_id, bytes).await
        } else {
            ask(&mut socket, &bytes).await.0
        };
        assert_eq!(error.name(), expected, "{name}");
    }
}
