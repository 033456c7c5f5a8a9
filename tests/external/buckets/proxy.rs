//! A TCP proxy that stalls, cuts or corrupts the bodies of data files.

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

pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    plan: Arc<Plan>,
}

/// A fault, and how often it is still to happen.
type Plan = Mutex<(Way, Fault, usize)>;

impl Proxy {
    pub(super) fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let plan = Arc::new(Plan::new((Way::Up, Fault::Cut, 0)));
        let shared = Arc::clone(&plan);
        thread::spawn(move || {
            for client in listener.incoming() {
                let (client, server) = (client.unwrap(), TcpStream::connect(server).unwrap());
                for (way, from, to) in [(Way::Up, &client, &server), (Way::Down, &server, &client)]
                {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let plan = Arc::clone(&shared);
                    thread::spawn(move || {
                        let _ = relay(way, &from, &to, &plan);
                        let _ = from.shutdown(Shutdown::Both);
                        let _ = to.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        Self { address, plan }
    }

    pub(super) fn plan(&self, way: Way, fault: Fault, times: usize) {
        *self.plan.lock() = (way, fault, times);
    }

    pub(super) fn is_done(&self) -> bool {
        self.plan.lock().2 == 0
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

fn relay(way: Way, mut from: &TcpStream, mut to: &TcpStream, plan: &Plan) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = from.read(&mut buffer)? {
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
