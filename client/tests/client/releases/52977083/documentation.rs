//! The examples in the API documentation of 52977083, without those that 07874dc has too.

use crate::support::soon;

type Outcome = Result<(), Box<dyn std::error::Error>>;

async fn client_admin_load() -> Outcome {
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    use std::time::Duration;

    use highwater_client::{Client, LoadQuery, sum_current};

    let admin = Client::connect(broker.address().to_string()).await?.admin();
    let cluster = admin.describe_cluster().await?;
    let query = LoadQuery::new().history(Duration::from_mins(5)).topics();
    let loads = admin
        .describe_loads(&cluster, &query, Duration::from_secs(2))
        .await;
    let rates = sum_current(loads.iter().filter_map(|(_, load)| load.as_ref().ok()));
    println!("{:.0} records/s", rates.produced_records);
    Ok(())
}

async fn client_consumer() -> Outcome {
    use highwater_client::{Client, Start};
    use std::time::Duration;

    let client = Client::connect("127.0.0.1:7171").await?;
    let mut orders = client
        .consumer("billing")
        .topics(["orders"])
        .start(Start::Beginning)
        .build()
        .await?;
    while let Some(batch) = orders.next_batch().await? {
        for record in &batch {
            println!("{:?}", record?.value);
        }
        orders.commit(&batch).await?;
    }
    orders.close(Duration::from_secs(5)).await?;
    Ok(())
}

async fn client_json() -> Outcome {
    use highwater_client::ProducerRecord;
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    let client = highwater_client::Client::connect(broker.address().to_string()).await?;
    client
        .admin()
        .create_topic(highwater_client::NewTopic::new("points").partitions(1))
        .await?;
    use highwater_client::JsonValue;

    client
        .producer()
        .build()
        .send(ProducerRecord::json("points", &(3, 4))?)
        .await?;
    let mut reader = client.reader("points").build().await?;
    if let Some(record) = reader.next().await? {
        let (x, y): (i32, i32) = record.json()?;
        assert_eq!((x, y), (3, 4));
    }
    Ok(())
}

async fn client() -> Outcome {
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    let address = broker.address().to_string();
    use highwater_client::{Client, NewTopic, ProducerRecord, Until};
    use std::time::Duration;

    let client = Client::builder()
        .seeds([address])
        .client_name("example")
        .connect()
        .await?;
    client
        .admin()
        .create_topic(NewTopic::new("greetings").partitions(1))
        .await?;

    let producer = client.producer().build();
    let ack = producer
        .send(ProducerRecord::new("greetings", "hello").key("en"))
        .await?;
    assert_eq!(ack.to_string(), "greetings/0 at 0");
    producer.close(Duration::from_secs(5)).await?;

    let mut reader = client.reader("greetings").until(Until::End).build().await?;
    while let Some(record) = reader.next().await? {
        assert_eq!(record.text(), Some("hello"));
    }
    Ok(())
}

async fn client_consumer_group() -> Outcome {
    use highwater_client::{Client, NewTopic};
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    let client = Client::connect(broker.address().to_string()).await?;
    client
        .admin()
        .create_topic(NewTopic::new("greetings").partitions(1))
        .await?;
    client
        .producer()
        .build()
        .enqueue_many("greetings", None, ["hello"])
        .await?
        .await?;
    use highwater_client::{Commit, Start};

    let mut greetings = client
        .consumer("greeters")
        .topics(["greetings"])
        .start(Start::Beginning) // Where the group has committed nothing yet.
        .commit(Commit::Handled) // Asking for a batch commits the one before.
        .build()
        .await?;
    while let Some(batch) = greetings.next_batch().await? {
        for record in &batch {
            println!("{:?}", record?.value);
        }
        break;
    }
    Ok(())
}

fn client_producer_record() {
    use highwater_client::ProducerRecord;

    let record = ProducerRecord::new("orders", "3 apples")
        .key("customer 7")
        .header("v", "1");
    let deletion = ProducerRecord::tombstone("orders", "customer 7");
    let _ = (record, deletion);
}

async fn client_producer_transactional(client: highwater_client::Client) -> Outcome {
    use highwater_client::ProducerRecord;

    let mut billing = client.transactional("billing-7").build().await?;
    let transaction = billing.begin().await?;
    transaction
        .send(ProducerRecord::new("invoices", "5 apples").key("ann"))
        .await?;
    transaction
        .send(ProducerRecord::new("payments", "3.50").key("ann"))
        .await?;
    // Readers of committed records see both from now on, or none if this fails.
    transaction.commit().await?;
    Ok(())
}

async fn client_producer() -> Outcome {
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    use highwater_client::{Client, NewTopic, ProducerRecord};
    use std::time::Duration;

    let client = Client::connect(broker.address().to_string()).await?;
    client
        .admin()
        .create_topic(NewTopic::new("orders").partitions(1))
        .await?;
    let producer = client.producer().build();

    // One at a time, waiting for each acknowledgement:
    let ack = producer
        .send(ProducerRecord::new("orders", "first").key("k"))
        .await?;
    assert_eq!(ack.offset.map(|offset| offset.get()), Some(0));

    // Many at a time: the acknowledgements are futures.
    let mut pending = Vec::new();
    for n in 0..100 {
        pending.push(
            producer
                .enqueue(ProducerRecord::new("orders", n.to_string()))
                .await?,
        );
    }
    for ack in pending {
        ack.await?;
    }
    producer.close(Duration::from_secs(5)).await?;
    Ok(())
}

fn protocol_schema() {
    use highwater_protocol::schema::Schema;

    let schema = Schema::of_messages();
    let request = schema
        .structs()
        .find(|layout| layout.name == "FetchRequest")
        .unwrap();
    let field = &request.fields[0];
    assert_eq!(
        (field.name, field.ty.to_string().as_str()),
        ("replica", "option<FetchReplica>")
    );
    assert_eq!(field.ty.wire(), "option<FetchReplica>");
}

/// The others only have to compile.
#[tokio::test]
async fn the_examples_with_a_broker_of_their_own_run() {
    soon(client_admin_load()).await.unwrap();
    soon(client_json()).await.unwrap();
    soon(client()).await.unwrap();
    soon(client_consumer_group()).await.unwrap();
    client_producer_record();
    soon(client_producer()).await.unwrap();
    protocol_schema();
}
