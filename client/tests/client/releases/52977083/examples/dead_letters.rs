//! Tries again when a record cannot be handled, and moves it to a dead-letter topic when that does not help. So one bad
//! record does not hold up its partition. Needs a broker on 127.0.0.1:7171: `highwater broker`.
//!
//! Try `printf '12\nnonsense\n30\n' | highwater produce payments`, and look at the failed ones with
//! `highwater consume payments.dead -o start -e`.

use std::error::Error;
use std::time::Duration;

use highwater_client::{Client, Commit, NewTopic, ProducerRecord, Start};

const ATTEMPTS: u32 = 3;
/// Doubles with every attempt. Heartbeats go on meanwhile; only the rebalance timeout limits the time for a batch.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The work of the application. It may fail for a moment, or for ever.
async fn charge(payment: &[u8]) -> Result<(), Box<dyn Error>> {
    let amount: u32 = std::str::from_utf8(payment)?.trim().parse()?;
    println!("charged {amount}");
    Ok(())
}

async fn charge_with_retries(payment: &[u8]) -> Result<(), Box<dyn Error>> {
    let mut pause = FIRST_PAUSE;
    for _ in 1..ATTEMPTS {
        if charge(payment).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
    charge(payment).await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let ctrl_c = async { tokio::signal::ctrl_c().await.unwrap_or_default() };
    run("127.0.0.1:7171", ctrl_c).await
}

/// Handles payments until `stop` is over.
pub(crate) async fn run(
    broker: &str,
    stop: impl Future<Output = ()>,
) -> Result<(), Box<dyn Error>> {
    let client = Client::connect(broker).await?;
    for name in ["payments", "payments.dead"] {
        let topic = NewTopic::new(name).partitions(2).if_not_exists();
        client.admin().create_topic(topic).await?;
    }
    let dead_letters = client.producer().build();
    let payments = client.consumer("charging").topics(["payments"]);
    let payments = payments.start(Start::Beginning).commit(Commit::Handled);
    let mut payments = payments.build().await?;

    let mut stop = std::pin::pin!(stop);
    loop {
        let batch = tokio::select! {
            batch = payments.next_batch() => batch?,
            () = &mut stop => break,
        };
        let Some(batch) = batch else { break };
        for payment in &batch {
            let payment = payment?;
            let value = payment.value.unwrap_or_default();
            if let Err(error) = charge_with_retries(value).await {
                let origin = format!("{}/{}@{}", batch.topic(), batch.partition(), payment.offset);
                let mut letter = ProducerRecord::new("payments.dead", value.to_vec())
                    .header("error", error.to_string())
                    .header("origin", origin);
                if let Some(key) = payment.key {
                    letter = letter.key(key.to_vec());
                }
                // Written before the payment counts as handled, so that it is in one of the two topics at any time.
                dead_letters.send(letter).await?;
            }
        }
        payments.mark(&batch);
    }
    payments.close(Duration::from_secs(5)).await?;
    Ok(())
}
