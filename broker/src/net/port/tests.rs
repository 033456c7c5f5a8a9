//! A port on loopback, as clients and other processes see it.

use std::future::poll_fn;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// Whether connections are refused, and no other server can take the port.
pub(crate) fn is_closed_and_reserved(address: SocketAddr) -> bool {
    let (connect, bind) = (std::net::TcpStream::connect, std::net::TcpListener::bind);
    connect(address).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        && bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

#[tokio::test]
async fn a_closed_port_refuses_new_connections_keeps_old_ones_and_stays_reserved() {
    let port = ReservedPort::bind("127.0.0.1:0", 8).await.unwrap();
    assert!(is_closed_and_reserved(port.address()));
    for _ in 0..2 {
        port.open().unwrap();
        let own = Arc::clone(&port);
        let accepting = tokio::spawn(poll_fn(move |context| own.poll_accept(context)));
        // The task begins to wait at one listener, and gets its connection from the next.
        tokio::task::yield_now().await;
        port.close();
        port.open().unwrap();
        let mut client = TcpStream::connect(port.address()).await.unwrap();
        let accepted = tokio::time::timeout(Duration::from_secs(60), accepting).await;
        let (mut served, _) = accepted.unwrap().unwrap().unwrap();
        port.close();
        assert!(is_closed_and_reserved(port.address()));
        client.write_u8(7).await.unwrap();
        assert_eq!(served.read_u8().await.unwrap(), 7);
    }
    let second = ReservedPort::bind(&port.address().to_string(), 8).await;
    assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AddrInUse);
}
