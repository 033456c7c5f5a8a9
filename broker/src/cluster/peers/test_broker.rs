//! The remote end of the tested connections: a real listener that speaks the protocol, or breaks it.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use highwater_protocol::api::Api;
use highwater_protocol::codec::{Decoder, Wire};
use highwater_protocol::frame::{
    FrameReader, RequestHeader, decode_body, decode_request_header, encode_response,
};
use highwater_protocol::ids::{ClusterId, NodeId};
use highwater_protocol::limits::FRAME_BYTES_MAX_DEFAULT;
use highwater_protocol::messages::{ApiRange, HelloRequest, HelloResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The handling of a request. Its output is the frame of the response, if there is one.
pub(crate) type Handling = Pin<Box<dyn Future<Output = Option<Vec<Bytes>>> + Send>>;
type Handler = Arc<dyn Fn(RequestHeader, Decoder) -> Handling + Send + Sync>;

/// A broker that answers with the frames of its handler. It handles the requests of a connection concurrently, and
/// sends each response as soon as it is ready.
pub(crate) struct TestBroker {
    pub(crate) address: SocketAddr,
    stop: CancellationToken,
    connections: Arc<AtomicUsize>,
    hellos: Arc<AtomicUsize>,
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl TestBroker {
    pub(crate) async fn start(
        node: NodeId,
        cluster: ClusterId,
        handler: impl Fn(RequestHeader, Decoder) -> Handling + Send + Sync + 'static,
    ) -> Self {
        // On 127.0.0.1, another test could take the port while this broker is stopped.
        let own = highwater_transport::free_loopback_addresses(1).expect("loopback")[0].ip();
        let listener = TcpListener::bind((own, 0)).await.expect("loopback");
        Self::on(listener, node, cluster, handler)
    }

    pub(crate) fn on(
        listener: TcpListener,
        node: NodeId,
        cluster: ClusterId,
        handler: impl Fn(RequestHeader, Decoder) -> Handling + Send + Sync + 'static,
    ) -> Self {
        let broker = Self {
            address: listener.local_addr().expect("bound"),
            stop: CancellationToken::new(),
            connections: Arc::default(),
            hellos: Arc::default(),
        };
        let stop = broker.stop.clone();
        let connections = Arc::clone(&broker.connections);
        let hellos = Arc::clone(&broker.hellos);
        let handler: Handler = Arc::new(handler);
        tokio::spawn(async move {
            loop {
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    () = stop.cancelled() => return,
                };
                let Ok((stream, _)) = accepted else { continue };
                connections.fetch_add(1, Ordering::SeqCst);
                let (handler, hellos) = (Arc::clone(&handler), Arc::clone(&hellos));
                let serving = serve(stream, node, cluster, handler, hellos);
                tokio::spawn(stop.clone().run_until_cancelled_owned(serving));
            }
        });
        broker
    }

    /// Number of accepted connections.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    /// Number of Hello requests.
    pub(crate) fn hellos(&self) -> usize {
        self.hellos.load(Ordering::SeqCst)
    }

    /// Drops all connections and stops listening.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }
}

/// Encodes the response of a handler.
pub(crate) fn response_frame<B: Wire>(header: RequestHeader, body: &B) -> Option<Vec<Bytes>> {
    Some(encode_response(body, header.version, header.correlation))
}

async fn serve(
    mut stream: TcpStream,
    node: NodeId,
    cluster: ClusterId,
    handler: Handler,
    hellos: Arc<AtomicUsize>,
) {
    let mut received = BytesMut::new();
    let mut frames = FrameReader::new(FRAME_BYTES_MAX_DEFAULT);
    let (mut reader, mut writer) = stream.split();
    let (responses, mut answered) = mpsc::channel::<Vec<Bytes>>(64);
    let reading = async {
        loop {
            while let Ok(Some(frame)) = frames.next_frame(&mut received) {
                let mut input = Decoder::new(frame);
                let Ok(header) = decode_request_header(&mut input) else {
                    return;
                };
                if header.api == Api::Hello.code() {
                    let _: HelloRequest = decode_body(input, header.version).expect("a Hello");
                    hellos.fetch_add(1, Ordering::SeqCst);
                    let hello = response_frame(header, &hello(node, cluster)).expect("a response");
                    let _ = responses.send(hello).await;
                    continue;
                }
                let handling = handler(header, input);
                let responses = responses.clone();
                tokio::spawn(async move {
                    if let Some(frame) = handling.await {
                        let _ = responses.send(frame).await;
                    }
                });
            }
            if let Ok(0) | Err(_) = reader.read_buf(&mut received).await {
                return;
            }
        }
    };
    let writing = async {
        while let Some(frame) = answered.recv().await {
            for slice in frame {
                if writer.write_all(&slice).await.is_err() {
                    return;
                }
            }
        }
    };
    tokio::select! {
        () = reading => {}
        () = writing => {}
    }
}

fn hello(node_id: NodeId, cluster_id: ClusterId) -> HelloResponse {
    let apis = Api::ALL.iter().map(|api| ApiRange {
        api: api.code(),
        version_min: 1,
        version_max: api.versions().1.0,
    });
    HelloResponse {
        cluster_id,
        node_id,
        broker_version: "test".to_owned(),
        apis: apis.collect(),
        frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
        in_flight_bytes_max: 64 << 20,
        in_flight_requests_max: 256,
        auth_mechanisms: Vec::new(),
    }
}
