//! A socket that fails when no byte moves. A limit for whole requests would be too short for slow links or too long for dead ones.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use highwater_transport::names;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// Both directions share one timer, so one task must drive them. The timer also closes idle connections.
pub(crate) struct Watched {
    socket: TcpStream,
    time_limit: Duration,
    timer: Pin<Box<Sleep>>,
}

impl Watched {
    pub(crate) async fn connect(host: &str, port: u16, time_limit: Duration) -> io::Result<Self> {
        // Such names mean loopback (RFC 6761), but not every resolver knows that.
        let host = if host.ends_with(".localhost") {
            "localhost"
        } else {
            host
        };
        let socket = names::connect(&format!("{host}:{port}"), time_limit).await?;
        socket.set_nodelay(true)?;
        let timer = Box::pin(sleep(time_limit));
        Ok(Self {
            socket,
            time_limit,
            timer,
        })
    }

    fn watch<T>(&mut self, cx: &mut Context<'_>, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            if let Some(deadline) = Instant::now().checked_add(self.time_limit) {
                self.timer.as_mut().reset(deadline);
            }
            return poll;
        }
        ready!(self.timer.as_mut().poll(cx));
        let message = format!("no progress for {:?}", self.time_limit);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)))
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.socket).poll_read(cx, buffer);
        self.watch(cx, poll)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.watch(cx, poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
