//! A client of Kafka's that asks a broker of the same process, without a connection.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_kafka::api::{encode_request, read_response};

use super::*;

/// The request without its length.
pub(crate) fn frame_in<R: Request>(version: i16, request: &R) -> Bytes {
    Bytes::from(encode_request(request, version, 0, "test").concat()).slice(4..)
}

/// Sends a frame as this peer, through the listener `kafka`.
pub(crate) fn send_frame(shared: &Arc<Shared>, mut peer: Peer, frame: Bytes) -> Eventual<Response> {
    dispatch(
        shared,
        &mut peer,
        &mut KafkaConnection::new("kafka"),
        frame,
        Instant::now(),
    )
}

/// The response to a client that has not logged in.
pub(crate) async fn ask_in<R: Request>(
    shared: &Arc<Shared>,
    version: i16,
    request: &R,
) -> R::Response {
    let response = send_frame(shared, Peer::default(), frame_in(version, request));
    let frame = Bytes::from(response.await.into_slices().concat());
    read_response::<R>(frame.slice(4..), version, REQUEST_ELEMENTS_MAX)
        .unwrap()
        .1
}
