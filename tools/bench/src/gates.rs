//! A proxy in front of each broker, which can make it deaf to the other brokers without the permissions for a packet filter.

use std::io;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result};
use highwater_client::NodeId;
use highwater_rig::number_of;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::clients::{CLIENT_NAME, background_runtime};

/// More than the first request of a client, which has its name.
const GREETING_BYTES_MAX: usize = 1024;
/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// The proxies of a cluster. They end when this is dropped.
#[derive(Debug)]
pub(crate) struct Gates {
    _runtime: Runtime,
    /// By the number of the broker.
    is_deaf: Vec<watch::Sender<bool>>,
}

impl Gates {
    /// Forwards from each of the `advertised` addresses to that of `listen` at the same position.
    pub(crate) fn open(advertised: &[String], listen: &[String]) -> Result<Self> {
        let runtime = background_runtime()?;
        let mut is_deaf = Vec::new();
        for (address, broker) in advertised.iter().zip(listen) {
            let listener = runtime.block_on(TcpListener::bind(address.as_str()));
            let listener = listener.with_context(|| format!("listening on {address}"))?;
            let (sender, receiver) = watch::channel(false);
            runtime.spawn(accept(listener, broker.clone(), receiver));
            is_deaf.push(sender);
        }
        Ok(Self {
            _runtime: runtime,
            is_deaf,
        })
    }

    /// While a broker is deaf, the connections that other brokers open to it stay open and carry nothing. Its own connections
    /// work, and so do those of the benchmark's clients.
    pub(crate) fn set_deaf(&self, node: NodeId, is_deaf: bool) {
        self.is_deaf[number_of(node)].send_replace(is_deaf);
    }
}

async fn accept(listener: TcpListener, broker: String, is_deaf: watch::Receiver<bool>) {
    loop {
        match listener.accept().await {
            Ok((caller, _)) => {
                // After an error the connection is closed, which is all that its ends need to know.
                tokio::spawn(pass(caller, broker.clone(), is_deaf.clone()));
            }
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn pass(
    mut caller: TcpStream,
    broker: String,
    mut is_deaf: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut greeting = vec![0; GREETING_BYTES_MAX];
    let length = caller.read(&mut greeting).await?;
    greeting.truncate(length);
    let name = CLIENT_NAME.as_bytes();
    let is_client = greeting.windows(name.len()).any(|part| part == name);
    let mut forwarding = pin!(forward(caller, &broker, &greeting));
    if is_client {
        return forwarding.await;
    }
    tokio::select! {
        biased;
        () = until(&mut is_deaf, true) => {}
        ended = &mut forwarding => return ended,
    }
    // `forwarding` keeps both sockets open until then.
    until(&mut is_deaf, false).await;
    Ok(())
}

async fn forward(mut caller: TcpStream, broker: &str, greeting: &[u8]) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker).await?;
    caller.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    broker.write_all(greeting).await?;
    copy_bidirectional(&mut caller, &mut broker).await?;
    Ok(())
}

async fn until(is_deaf: &mut watch::Receiver<bool>, wanted: bool) {
    // Fails only when the gates are dropped.
    let _ = is_deaf.wait_for(|is_deaf| *is_deaf == wanted).await;
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net;

    use highwater_transport::free_loopback_addresses;

    use super::{CLIENT_NAME, Duration, Gates, NodeId};

    #[test]
    fn the_fault_proxy_can_block_broker_connections_while_forwarding_clients() {
        let broker = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let gate = free_loopback_addresses(1).unwrap()[0].to_string();
        let listen = [broker.local_addr().unwrap().to_string()];
        let gates = Gates::open(std::slice::from_ref(&gate), &listen).unwrap();
        let call = |name: &str| {
            let mut caller = net::TcpStream::connect(&gate).unwrap();
            caller.write_all(name.as_bytes()).unwrap();
            caller
        };
        let next_call_is = |name: &str| {
            let (mut called, _) = broker.accept().unwrap();
            let mut heard = vec![0; name.len()];
            let wait_timeout = Duration::from_secs(60);
            called.set_read_timeout(Some(wait_timeout)).unwrap();
            called.read_exact(&mut heard).unwrap();
            assert_eq!(heard, name.as_bytes());
        };
        let _before = call("broker 2");
        next_call_is("broker 2");
        gates.set_deaf(NodeId::new(1), true);
        let _callers = [call("broker 3"), call(CLIENT_NAME)];
        next_call_is(CLIENT_NAME);
    }
}
