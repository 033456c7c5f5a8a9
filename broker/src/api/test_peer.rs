//! A peer that asks a broker of the same process, without a connection.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_protocol::api_key::AskedBy;
use highwater_protocol::frame::{decode_response_header, encode_request};

use super::*;

/// The other node of the tests.
pub(super) const FOLLOWER: NodeId = NodeId::new(77);

/// What a client is answered or, where only brokers ask, a follower.
pub(super) async fn call<R: Request>(shared: &Arc<Shared>, request: &R) -> R::Response {
    let node = match R::API.asked_by() {
        AskedBy::Clients => None,
        AskedBy::Brokers | AskedBy::Both => Some(FOLLOWER),
    };
    call_as(node, shared, request).await.unwrap()
}

/// What a peer is answered that said Hello as this node, or as a client.
pub(super) async fn call_as<R: Request>(
    node_id: Option<NodeId>,
    shared: &Arc<Shared>,
    request: &R,
) -> Result<R::Response, ErrorCode> {
    let version = R::API.versions().1;
    let mut peer = Peer {
        client: Some(Client {
            name: "test".to_owned(),
            version: String::new(),
            node_id,
        }),
        ..Peer::default()
    };
    let frame =
        Bytes::from(encode_request(request, version, CorrelationId::ZERO).concat()).slice(4..);
    let answer = match dispatch(shared, &mut peer, frame, Instant::now()) {
        Answer::Now(answer) => answer,
        Answer::Later(answer, _) => answer.await,
        other => panic!("{other:?}"),
    };
    let mut input = Decoder::new(Bytes::from(answer.into_slices().concat()).slice(4..));
    let header = decode_response_header(&mut input).unwrap();
    match header.error {
        ErrorCode::None => Ok(decode_body(input, version).unwrap()),
        code => Err(code),
    }
}
