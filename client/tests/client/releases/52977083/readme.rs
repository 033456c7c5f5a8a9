//! The programs in the READMEs and the manual of 52977083 that are not among its examples. They only have to compile.

use highwater_client::{Client, Consumer, ProducerRecord, RecordRef, Start};

type Outcome = Result<(), Box<dyn std::error::Error>>;

mod first_steps {
    use std::time::Duration;

    use highwater_client::{Client, ClientConfig, NewTopic, ProducerRecord, Until};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        // HIGHWATER_BOOTSTRAP, TLS and login as for the `highwater` command; by default 127.0.0.1:7171.
        let client = Client::builder()
            .config(ClientConfig::from_env()?)
            .connect()
            .await?;
        client
            .admin()
            .create_topic(NewTopic::new("greetings").if_not_exists())
            .await?;

        let producer = client.producer().build();
        let ack = producer
            .send(ProducerRecord::new("greetings", "hello").key("en"))
            .await?;
        println!("acknowledged: {ack}");
        producer.close(Duration::from_secs(5)).await?;

        let mut reader = client.reader("greetings").until(Until::End).build().await?;
        while let Some(record) = reader.next().await? {
            println!("{}: {:?}", record.offset, record.text());
        }
        Ok(())
    }
}

async fn consumer_group(client: Client) -> Outcome {
    let mut orders = client
        .consumer("billing")
        .topics(["orders"])
        .start(Start::Beginning) // where the group has committed nothing yet
        .build()
        .await?;
    while let Some(batch) = orders.next_batch().await? {
        for record in &batch {
            println!("{:?}", record?.value);
        }
        orders.commit(&batch).await?;
    }
    Ok(())
}

async fn transactions(client: Client, mut orders: Consumer) -> Outcome {
    let invoice_for = |_: RecordRef<'_>| ProducerRecord::new("invoices", "");
    let mut billing = client.transactional("billing-7").build().await?;
    while let Some(batch) = orders.next_batch().await? {
        let transaction = billing.begin().await?;
        for order in &batch {
            let _pending = transaction.enqueue(invoice_for(order?)).await?; // the commit waits for all
        }
        transaction.commit_offsets(&orders, &batch).await?;
        transaction.commit().await?;
    }
    Ok(())
}

async fn exactly_once(client: Client) -> Outcome {
    let invoice_for = |_: &RecordRef<'_>| ProducerRecord::new("invoices", "");
    let mut orders = client
        .consumer("billing")
        .topics(["orders"])
        .start(Start::Beginning)
        .build()
        .await?;
    let mut billing = client.transactional("billing-7").build().await?;
    while let Some(batch) = orders.next_batch().await? {
        let tx = billing.begin().await?;
        for record in &batch {
            let _pending = tx.enqueue(invoice_for(&record?)).await?; // the commit waits for all
        }
        tx.commit_offsets(&orders, &batch).await?;
        tx.commit().await?;
    }
    Ok(())
}
