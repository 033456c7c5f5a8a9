//! A TCP proxy that stalls, cuts or corrupts the bodies of data files, or answers in place of the server as a gateway does.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;

/// The records of the tests are padded with zeros, and no header has this many.
const IN_A_RECORD: [u8; 100] = [b'0'; 100];

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Way {
    Up,
    Down,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    Stall,
    Cut,
    Corrupt,
}

/// The status and body of responses that prove nothing, whatever was asked. See docs/reference/STORE-ANSWERS.md.
const GATEWAY_RESPONSES: [(u16, &str); 7] = [
    (404, "404 page not found"),
    (200, "<html><body>Back soon</body></html>"),
    (200, "<Error><Code>NoSuchKey</Code></Error>"),
    (200, "<ListBucketResult>"),
    (
        200,
        "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
    ),
    (429, ""),
    (502, "Bad Gateway"),
];

/// The responses that are still to be given, and how the requests begin that get them.
#[derive(Default)]
struct Gateway {
    request: &'static str,
    responses: Vec<(u16, &'static str)>,
}

impl Gateway {
    fn respond(&mut self, bytes: &[u8]) -> Option<String> {
        if !bytes.starts_with(self.request.as_bytes()) {
            return None;
        }
        let (status, body) = self.responses.pop()?;
        let length = body.len();
        Some(format!(
            "HTTP/1.1 {status} Gateway\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        ))
    }
}

pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    plan: Arc<Plan>,
    gateway: Arc<Mutex<Gateway>>,
}

/// A fault, and how often it is still to happen.
type Plan = Mutex<(Way, Fault, usize)>;

impl Proxy {
    pub(super) fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let plan = Arc::new(Plan::new((Way::Up, Fault::Cut, 0)));
        let gateway = Arc::new(Mutex::new(Gateway::default()));
        let shared_gateway = Arc::clone(&gateway);
        let shared = Arc::clone(&plan);
        thread::spawn(move || {
            for client in listener.incoming() {
                let (client, server) = (client.unwrap(), TcpStream::connect(server).unwrap());
                for (way, from, to) in [(Way::Up, &client, &server), (Way::Down, &server, &client)]
                {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let plan = Arc::clone(&shared);
                    let gateway = Arc::clone(&shared_gateway);
                    thread::spawn(move || {
                        let _ = relay(way, &from, &to, &plan, &gateway);
                        let _ = from.shutdown(Shutdown::Both);
                        let _ = to.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        Self {
            address,
            plan,
            gateway,
        }
    }

    pub(super) fn plan(&self, way: Way, fault: Fault, times: usize) {
        *self.plan.lock() = (way, fault, times);
    }

    /// The next requests that begin like this get each of [`GATEWAY_RESPONSES`] in turn.
    pub(super) fn respond_as_gateway(&self, request: &'static str) {
        *self.gateway.lock() = Gateway {
            request,
            responses: GATEWAY_RESPONSES.to_vec(),
        };
    }

    pub(super) fn is_done(&self) -> bool {
        let (_, _, times) = *self.plan.lock();
        times == 0 && self.gateway.lock().responses.is_empty()
    }
}

/// The fault that these bytes get, and its position.
fn strike(plan: &Plan, way: Way, bytes: &[u8]) -> Option<(Fault, usize)> {
    let mut plan = plan.lock();
    let (planned, fault, times) = &mut *plan;
    if *planned != way || *times == 0 {
        return None;
    }
    let at = bytes
        .windows(IN_A_RECORD.len())
        .position(|part| part == IN_A_RECORD)?;
    *times -= 1;
    Some((*fault, at))
}

fn relay(
    way: Way,
    mut from: &TcpStream,
    mut to: &TcpStream,
    plan: &Plan,
    gateway: &Mutex<Gateway>,
) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = from.read(&mut buffer)? {
        let response = gateway.lock().respond(&buffer[..length]);
        if let Some(response) = response {
            from.write_all(response.as_bytes())?;
            // Closing with an unread body would reset the connection.
            return io::copy(&mut from, &mut io::sink()).map(drop);
        }
        match strike(plan, way, &buffer[..length]) {
            Some((Fault::Stall, at)) => {
                to.write_all(&buffer[..at])?;
                return io::copy(&mut from, &mut io::sink()).map(drop);
            }
            Some((Fault::Cut, at)) => return to.write_all(&buffer[..at]),
            Some((Fault::Corrupt, at)) => buffer[at] ^= 1,
            None => {}
        }
        to.write_all(&buffer[..length])?;
    }
    Ok(())
}
