//! Both releases call themselves 0.1.0, and read different layouts of DescribeCluster 1. Each gets its own.

use highwater_broker::EmbeddedBroker;
use highwater_protocol::codec::{ApiVersion, Decoder, Wire};
use highwater_protocol::frame::decode_body;
use highwater_protocol::messages::DescribeClusterResponse;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::soon;

/// Sends version 1 of a request, and returns the body of the response.
async fn ask(socket: &mut TcpStream, api: u16, correlation: u32, body: &[u8]) -> Decoder {
    let length = 8 + u32::try_from(body.len()).unwrap();
    let mut frame = length.to_be_bytes().to_vec();
    frame.extend(api.to_be_bytes());
    frame.extend([0, 1]);
    frame.extend(correlation.to_be_bytes());
    frame.extend(body);
    socket.write_all(&frame).await.unwrap();
    let mut response = vec![0; socket.read_u32().await.unwrap() as usize];
    socket.read_exact(&mut response).await.unwrap();
    let mut response = Decoder::new(response.into());
    assert_eq!(take::<u32>(&mut response), correlation);
    assert_eq!(take::<u16>(&mut response), 0, "no error");
    response
}

fn take<T: Wire>(input: &mut Decoder) -> T {
    T::decode(input, ApiVersion(1)).unwrap()
}

/// The response to a client with a version of five characters, whose Hello has this correlation id.
async fn describe_cluster(broker: &EmbeddedBroker, version: &str, correlation: u32) -> Decoder {
    let mut socket = TcpStream::connect(broker.address()).await.unwrap();
    let hello = format!("HWP1\0\x03app\0\x05{version}\0\0");
    ask(&mut socket, 0, correlation, hello.as_bytes()).await;
    ask(&mut socket, 11, 7, &[1]).await
}

#[tokio::test]
async fn the_client_of_07874dc_gets_the_old_describe_cluster_layout() {
    let broker = soon(EmbeddedBroker::start()).await.unwrap();
    let body = &mut soon(describe_cluster(&broker, "0.1.0", 0)).await;
    let _cluster_id = (take::<u64>(body), take::<u64>(body));
    let controller = take::<Option<u32>>(body);
    assert_eq!(take::<u32>(body), 1, "brokers");
    assert_eq!(Some(take::<u32>(body)), controller);
    assert_eq!(take::<String>(body), "127.0.0.1");
    assert_eq!(take::<u16>(body), broker.address().port());
    assert_eq!(take::<Option<String>>(body), None, "rack");
    assert_eq!(take::<String>(body), env!("CARGO_PKG_VERSION"));
    let fenced_draining_stopping_voter = [(); 4].map(|()| take::<bool>(body));
    assert_eq!(fenced_draining_stopping_voter, [false, false, false, true]);
    let _epoch_and_silence = (take::<u64>(body), take::<Option<u64>>(body));
    let _replicas_leaders_bytes = (take::<u32>(body), take::<u32>(body), take::<u64>(body));
    let (disk_free, disk_total) = (take::<Option<u64>>(body), take::<Option<u64>>(body));
    assert!(disk_free <= disk_total);
    let topics_and_partitions = (take::<u32>(body), take::<u32>(body));
    assert_eq!(topics_and_partitions, (0, 0));
    body.finish().unwrap();
}

#[tokio::test]
async fn newer_clients_get_the_current_describe_cluster_layout() {
    let broker = soon(EmbeddedBroker::start()).await.unwrap();
    for (version, correlation) in [("0.1.0", 1), ("0.2.0", 1), ("1.2.3", 0)] {
        let body = soon(describe_cluster(&broker, version, correlation)).await;
        let cluster: DescribeClusterResponse = decode_body(body, ApiVersion(1)).unwrap();
        assert_eq!(cluster.brokers[0].port, broker.address().port());
    }
}
