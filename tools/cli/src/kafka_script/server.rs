//! The brokers that a script is given. Like Kafka's own tools, it waits for them, because Compose starts both at once.

use std::io;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::names;
use highwater_kafka::api::Request;
use highwater_kafka::client::Connection;
use highwater_kafka::messages::metadata::{MetadataRequest, MetadataResponse};

use crate::exit::{Exit, Failure};
use crate::options::parse_duration;

const PAUSE: Duration = Duration::from_millis(250);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The options that all scripts share.
#[derive(Debug, Args)]
pub(super) struct Server {
    /// A broker's listener for Kafka's clients; separate several with commas
    #[arg(
        short = 'b',
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        required = true
    )]
    bootstrap_server: Vec<String>,
    /// How long to wait for a broker
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    timeout: Duration,
}

impl Server {
    pub(super) fn new(bootstrap_server: Vec<String>, timeout: Duration) -> Self {
        Self {
            bootstrap_server,
            timeout,
        }
    }

    /// The metadata of all topics.
    pub(super) fn metadata(&self) -> Result<MetadataResponse, Failure> {
        self.metadata_until(|_| true)
    }

    pub(super) fn metadata_until(
        &self,
        is_final: impl Fn(&MetadataResponse) -> bool,
    ) -> Result<MetadataResponse, Failure> {
        let request = MetadataRequest {
            topics: None,
            ..MetadataRequest::default()
        };
        self.ask_until(&request, 4, is_final)
    }

    pub(super) fn ask<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Failure> {
        self.ask_until(request, version, |_| true)
    }

    /// Asks the brokers in turn until a response is final. When the time is up, any response is.
    pub(super) fn ask_until<R: Request>(
        &self,
        request: &R,
        version: i16,
        is_final: impl Fn(&R::Response) -> bool,
    ) -> Result<R::Response, Failure> {
        let began = Instant::now();
        loop {
            for address in &self.bootstrap_server {
                let time_left = self.timeout.saturating_sub(began.elapsed()).max(PAUSE);
                let reply = connect(address, time_left).and_then(|mut connection| {
                    connection.send(request, version, "highwater")?;
                    connection.receive::<R>(version)
                });
                let is_over = began.elapsed() >= self.timeout;
                match reply {
                    Ok(response) if is_over || is_final(&response) => return Ok(response),
                    Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                        return Err(Failure::usage(format!("{address:?} is not HOST:PORT")));
                    }
                    Err(error) if is_over => {
                        let message = format!("no response from {address}: {error}");
                        return Err(Failure::new(Exit::Timeout, "TimedOut", message));
                    }
                    _ => {}
                }
            }
            std::thread::sleep(PAUSE);
        }
    }
}

pub(super) fn connect(address: &str, timeout: Duration) -> io::Result<Connection<TcpStream>> {
    // Kafka's tools allow the name of a listener before the address.
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let limit = timeout.min(CONNECT_TIMEOUT.max(timeout / 20));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let stream = runtime.block_on(names::connect(address.trim(), limit))?;
    let stream = stream.into_std()?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(Connection::new(stream))
}
