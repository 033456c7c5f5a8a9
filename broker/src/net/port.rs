//! A TCP port that stays reserved while it refuses connections.
//!
//! One socket is bound throughout. It opens with `listen()`, and closes with `shutdown()`, after which Linux lets it listen
//! again. `SO_REUSEADDR` is on while it is open, because earlier connections would otherwise keep it from listening. It is off
//! while it is closed, because any other server could otherwise take the port.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

/// See the module. Only one task may accept its connections.
#[derive(Debug)]
pub(crate) struct ReservedPort {
    socket: Socket,
    address: SocketAddr,
    backlog: i32,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// A new one for each opening: tokio never forgets that it has seen a socket shut down.
    listener: Option<Arc<TcpListener>>,
    acceptor: Option<Waker>,
}

impl ReservedPort {
    /// Binds the first usable address that `listen` resolves to. The port is closed.
    pub(crate) async fn bind(listen: &str, backlog: u32) -> io::Result<Arc<Self>> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the name resolves to no address");
        for address in tokio::net::lookup_host(listen).await? {
            match bind_exclusively(address) {
                Ok(socket) => {
                    return Ok(Arc::new(Self {
                        address: address_of(&socket)?,
                        socket,
                        backlog: i32::try_from(backlog).unwrap_or(i32::MAX),
                        state: Mutex::default(),
                    }));
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state.lock().listener.is_some()
    }

    /// Listens, unless it does already. The listener works until the port is closed, or the current runtime ends.
    pub(crate) fn open(&self) -> io::Result<Arc<TcpListener>> {
        let mut state = self.state.lock();
        if let Some(listener) = &state.listener {
            return Ok(Arc::clone(listener));
        }
        let listener = Arc::new(self.listen().inspect_err(|_| self.refuse())?);
        state.listener = Some(Arc::clone(&listener));
        if let Some(acceptor) = state.acceptor.take() {
            acceptor.wake();
        }
        Ok(listener)
    }

    /// Refuses new connections. Those that were accepted go on.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        if state.listener.take().is_some() {
            self.refuse();
        }
    }

    /// The next connection. Pending while the port is closed.
    pub(crate) fn poll_accept(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let mut state = self.state.lock();
        // Also while it is open, because a listener that is dropped wakes nobody.
        state.acceptor = Some(context.waker().clone());
        match &state.listener {
            Some(listener) => listener.poll_accept(context),
            None => Poll::Pending,
        }
    }

    fn listen(&self) -> io::Result<TcpListener> {
        let socket = self.socket.try_clone()?;
        socket.set_reuse_address(true)?;
        socket.listen(self.backlog)?;
        TcpListener::from_std(socket.into())
    }

    fn refuse(&self) {
        // Neither fails for a socket that listens.
        let _ = self.socket.set_reuse_address(false);
        let _ = self.socket.shutdown(Shutdown::Read);
    }
}

/// Keeps the kernel from choosing this port for another socket. Connections are refused, and a listener can still bind it.
pub(crate) fn reserve(address: SocketAddr) -> io::Result<Socket> {
    bound(address, true)
}

fn bind_exclusively(address: SocketAddr) -> io::Result<Socket> {
    if address.port() == 0 {
        // At `shutdown()` a socket loses a port that the kernel has chosen for it, but keeps one that it has named.
        let chosen = reserve(address)?;
        return bind_exclusively(address_of(&chosen)?);
    }
    // If all sockets of a port were bound with `SO_REUSEADDR`, Linux lets a further one bind unchecked. A second broker would
    // then notice the conflict only at the end of its start.
    bound(address, false).or_else(|_| {
        // A restarted broker gets its port back while old connections are in TIME_WAIT.
        let socket = reserve(address)?;
        socket.set_reuse_address(false)?;
        Ok(socket)
    })
}

fn bound(address: SocketAddr, reuses: bool) -> io::Result<Socket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(reuses)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

fn address_of(socket: &Socket) -> io::Result<SocketAddr> {
    let address = socket.local_addr()?.as_socket();
    address.ok_or_else(|| io::Error::other("the socket has no IP address"))
}

#[cfg(test)]
pub(crate) mod tests;
