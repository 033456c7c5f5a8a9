//! What the code of a simulated node gets in place of sockets, a disk's delays and randomness.

use std::cell::RefCell;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::codec::{Decoder, Encoder, Wire};
use highwater_protocol::frame::decode_body;
use highwater_protocol::ids::NodeId;
use highwater_transport::{CallFault, RequestError};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::checker::Report;
use super::network::{Content, Packet};

/// The transport closes a silent connection within this time.
const SILENCE_MAX: Duration = Duration::from_secs(4);

thread_local! {
    static CURRENT: RefCell<Option<Arc<Machine>>> = const { RefCell::new(None) };
}

/// The machine of one node. It outlasts the node's processes.
pub(crate) struct Machine {
    pub(super) id: u32,
    random: Mutex<Rng>,
    pub(super) write_time: Mutex<Duration>,
    pub(super) sent: Mutex<Vec<Packet>>,
    pub(super) reports: Mutex<Vec<Report>>,
}

impl Machine {
    pub(super) fn new(id: u32, random: Rng) -> Arc<Self> {
        static HOOK: Once = Once::new();
        HOOK.call_once(report_panics);
        Arc::new(Self {
            id,
            random: Mutex::new(random),
            write_time: Mutex::default(),
            sent: Mutex::default(),
            reports: Mutex::default(),
        })
    }

    /// The machine on which the calling code runs; `None` outside the simulation.
    pub(crate) fn current() -> Option<Arc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    pub(super) fn enter(self: &Arc<Self>) {
        CURRENT.set(Some(Arc::clone(self)));
    }

    pub(super) fn leave() {
        CURRENT.set(None);
    }

    pub(crate) fn random(&self) -> u16 {
        self.random.lock().u16(..)
    }

    /// Waits for as long as a write takes. A disk may recover in the meantime.
    pub(crate) async fn wait_for_disk(&self) {
        let began = Instant::now();
        while began.elapsed() < *self.write_time.lock() {
            sleep(Duration::from_millis(10)).await;
        }
    }

    pub(super) fn send(&self, to: u32, api: Api, content: Content) {
        let from = self.id;
        self.sent.lock().push(Packet {
            from,
            to,
            api,
            content,
        });
    }

    pub(crate) async fn call<R: Request>(
        &self,
        node: NodeId,
        request: &R,
        after: Duration,
    ) -> Result<R::Response, RequestError> {
        let (api, (caller, response)) = (R::API, oneshot::channel());
        self.send(
            node.get(),
            api,
            Content::Request(encode(api, request), caller),
        );
        let response = async {
            match response.await {
                Ok(response) => response,
                // TCP loses no single message, so its connection has fallen silent.
                Err(_) => {
                    sleep(SILENCE_MAX).await;
                    Err(RequestError::ConnectionLost {
                        address: node.to_string().into(),
                        reason: "it is silent".into(),
                        sent: true,
                    })
                }
            }
        };
        let timed_out =
            |_| RequestError::of_call(node.to_string().into(), api, CallFault::TimedOut(after));
        let body = timeout(after, response).await.map_err(timed_out)??;
        Ok(decode(api, body))
    }
}

/// Tokio would hide the panic of a task that nobody awaits, whereas it ends a real broker.
fn report_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if let Some(machine) = Machine::current() {
            machine.reports.lock().push(Report::Panicked);
        }
        print(panic);
    }));
}

pub(super) fn encode(api: Api, message: &impl Wire) -> Bytes {
    let mut out = Encoder::new();
    message.encode(&mut out, api.versions().1);
    out.into_bytes()
}

pub(super) fn decode<T: Wire>(api: Api, body: Bytes) -> T {
    decode_body(Decoder::new(body), api.versions().1).unwrap()
}
