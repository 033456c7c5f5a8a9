//! A client of Kafka's that asks a broker of the same process, without a connection.

use highwater_kafka::api::encode_request;

use super::*;

/// The request without its length.
pub(crate) fn frame_in<R: Request>(version: i16, request: &R) -> Bytes {
    Bytes::from(encode_request(request, version, 0, "test").concat()).slice(4..)
}

/// Sends a frame as this peer, through the listener `kafka`.
pub(crate) fn send_frame(shared: &Arc<Shared>, mut peer: Peer, frame: Bytes) -> Answer {
    peer.kafka_listener = Some("kafka".into());
    dispatch(shared, &mut peer, frame, Instant::now())
}
