//! A complete service: it takes orders over HTTP, stores them in the topic `orders`, and writes an invoice for each as a member
//! of a group. It can start before its broker, outlasts outages, and finishes its work when a signal stops it.
//!
//! Create its topics with `highwater topic create orders` and `highwater topic create invoices`. Then try
//! `curl 127.0.0.1:8080/orders --json '{"id": 1, "customer": "ada", "quantity": 2}'` and `highwater consume invoices`.

use std::process::ExitCode;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use highwater_client::{
    Client, ClientConfig, JsonValue, OrderBy, Producer, ProducerRecord, ReadRecord, Start,
};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::{error, info, warn};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The time limit for storing an order, and for each of the last steps of a shutdown.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct OrderPlaced {
    id: u64,
    customer: String,
    quantity: u32,
}

#[derive(Serialize)]
struct Invoice {
    /// The id of the order. After a crash, an order can get a second invoice with the same id.
    id: u64,
    customer: String,
    cents: u64,
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().init();
    if let Err(error) = start().await {
        error!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn start() -> Result<(), Failure> {
    let config = ClientConfig::from_env()?;
    let client = Client::builder().config(config).connect_lazily()?;
    let address = std::env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let listener = TcpListener::bind(&address).await?;
    info!(%address, "listening");

    let mut terminated = signal(SignalKind::terminate())?;
    let stop = async move {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    run(client, listener, stop).await
}

/// Serves until `stop` completes or the consumer fails.
pub(crate) async fn run(
    client: Client,
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Failure> {
    // A caller waits for each order, but an invoice can wait for the end of an outage.
    let orders = client.producer().delivery_timeout(PATIENCE).build();
    let invoices = client.producer().delivery_timeout(Duration::MAX).build();

    let routes: Router = Router::new()
        .route("/orders", post(place_order).with_state(orders.clone()))
        .route("/metrics", get(metrics).with_state(client.clone()));
    // The server stops when `serving` is dropped: at the signal, or together with a consumer that has failed.
    let (serving, served) = oneshot::channel::<()>();
    let served = async { served.await.unwrap_or_default() };
    let server = axum::serve(listener, routes).with_graceful_shutdown(served);
    let server = tokio::spawn(server.into_future());

    let consumed = client
        .consumer("billing")
        .topics(["orders"])
        .start(Start::Beginning)
        .concurrently(64, OrderBy::Key)
        .drain_timeout(Duration::from_secs(10))
        .stop_on(async move {
            stop.await;
            drop(serving);
        })
        .run(|record| bill(invoices.clone(), record))
        .await;

    if timeout(PATIENCE, server).await.is_err() {
        warn!("some requests get no answer");
    }
    // The producers close last, because requests and handlers use them.
    let (orders, invoices) = tokio::join!(orders.close(PATIENCE), invoices.close(PATIENCE));
    consumed?;
    Ok(orders.and(invoices)?)
}

async fn place_order(
    State(orders): State<Producer>,
    Json(order): Json<OrderPlaced>,
) -> (StatusCode, String) {
    let record = match ProducerRecord::json("orders", &order) {
        Ok(record) => record.key(order.customer),
        Err(error) => return (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    };
    match orders.send(record).await {
        Ok(ack) => (StatusCode::ACCEPTED, format!("stored in {ack}\n")),
        Err(error) => {
            let (status, outcome) = if error.may_have_committed() {
                (StatusCode::GATEWAY_TIMEOUT, "perhaps stored")
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, "not stored")
            };
            warn!(id = order.id, %error, "an order is {outcome}");
            (status, format!("{outcome}: {}\n", error.code()))
        }
    }
}

/// The client's counters, in the text format of Prometheus.
async fn metrics(State(client): State<Client>) -> String {
    let counters = client.counters();
    let line = |(name, value): (&str, u64)| format!("highwater_client_{name}_total {value}\n");
    counters.iter().map(line).collect()
}

/// The consumer's handler. A record is committed only after `Ok`, and an error stops the service.
async fn bill(invoices: Producer, record: ReadRecord) -> Result<(), Failure> {
    match invoice_for(&record) {
        Ok(invoice) => {
            let written = ProducerRecord::json("invoices", &invoice)?;
            invoices.send(written.key(invoice.customer)).await?;
        }
        // An error would stop the service at this record after every restart.
        Err(error) => {
            let (partition, offset) = (record.partition, record.offset);
            warn!(%partition, %offset, %error, "a record that is no order is skipped");
        }
    }
    Ok(())
}

fn invoice_for(record: &ReadRecord) -> Result<Invoice, Failure> {
    let order: OrderPlaced = record.json()?;
    Ok(Invoice {
        id: order.id,
        customer: order.customer,
        cents: u64::from(order.quantity) * 250,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invoice_has_the_price_of_all_items() -> Result<(), Failure> {
        let order = r#"{"id": 7, "customer": "ada", "quantity": 2}"#;
        let record = ReadRecord::of(0, &ProducerRecord::new("orders", order))?;
        assert_eq!(invoice_for(&record)?.cents, 500);
        Ok(())
    }
}
