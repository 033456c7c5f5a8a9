//! The examples in the API documentation of 07874dc.

use crate::support::soon;

type Outcome = Result<(), Box<dyn std::error::Error>>;

async fn client_admin() -> Outcome {
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    use highwater_client::{Client, NewTopic};

    let client = Client::connect(broker.address().to_string()).await?;
    let admin = client.admin();
    let topic = NewTopic::new("orders")
        .partitions(3)
        .config("retention.ms", "604800000");
    admin.create_topic(topic.if_not_exists()).await?;

    let topic = admin.describe_topic("orders").await?;
    assert_eq!(topic.partitions.len(), 3);
    Ok(())
}

async fn client_client() -> Outcome {
    use highwater_client::Client;

    let client = Client::builder()
        .seeds(["127.0.0.1:7171"])
        .client_name("billing")
        .connect()
        .await?;
    println!("connected to cluster {}", client.cluster_id());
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
        .send(ProducerRecord::to("greetings").key("en").value("hello"))
        .await?;
    assert_eq!(ack.offset.map(|offset| offset.get()), Some(0));
    producer.close(Duration::from_secs(5)).await?;

    let mut reader = client.reader("greetings").until(Until::End).build().await?;
    while let Some(record) = reader.next().await? {
        assert_eq!(record.value.as_deref(), Some(&b"hello"[..]));
    }
    Ok(())
}

async fn client_producer_many() -> Outcome {
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    let client = highwater_client::Client::connect(broker.address().to_string()).await?;
    client
        .admin()
        .create_topic(highwater_client::NewTopic::new("lines").partitions(1))
        .await?;
    let producer = client.producer().build();
    let text = "one\ntwo\nthree";
    let pending = producer.enqueue_many("lines", None, text.lines()).await?;
    let ack = pending.await?;
    assert_eq!(ack.records(), 3);
    Ok(())
}

fn client_producer_record() {
    use highwater_client::ProducerRecord;

    let record = ProducerRecord::to("orders")
        .key("customer 7")
        .value("3 apples")
        .header("v", "1");
    let _ = record;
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
        .send(ProducerRecord::to("orders").key("k").value("first"))
        .await?;
    assert_eq!(ack.offset.map(|offset| offset.get()), Some(0));

    // Many at a time: the acknowledgements are futures.
    let mut pending = Vec::new();
    for n in 0..100 {
        pending.push(
            producer
                .enqueue(ProducerRecord::to("orders").value(n.to_string()))
                .await?,
        );
    }
    for ack in pending {
        ack.await?;
    }
    producer.close(Duration::from_secs(5)).await?;
    Ok(())
}

async fn client_reader() -> Outcome {
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    use highwater_client::{Client, NewTopic, Start, Until};

    let client = Client::connect(broker.address().to_string()).await?;
    client
        .admin()
        .create_topic(NewTopic::new("orders").partitions(1))
        .await?;
    client
        .producer()
        .build()
        .enqueue_many("orders", None, ["a", "b"])
        .await?
        .await?;
    let mut reader = client
        .reader("orders")
        .start(Start::Beginning)
        .until(Until::End)
        .build()
        .await?;
    let mut seen = 0;
    while let Some(batch) = reader.next_batch().await? {
        for record in &batch {
            let record = record?;
            println!("{} {:?}", record.offset, record.value);
            seen += 1;
        }
    }
    assert_eq!(seen, 2);
    Ok(())
}

async fn broker_embedded() -> Outcome {
    use highwater_broker::EmbeddedBroker;

    let broker = EmbeddedBroker::start().await?;
    println!("clients connect to {}", broker.address());
    broker.shutdown().await?;
    Ok(())
}

async fn broker_embedded_cluster() -> Outcome {
    use highwater_broker::EmbeddedCluster;

    let mut cluster = EmbeddedCluster::start(3).await?;
    println!("seeds: {:?}", cluster.addresses());
    cluster.kill(0).await?;
    cluster.restart(0).await?;
    cluster.shutdown().await?;
    Ok(())
}

async fn verify() -> Outcome {
    let broker = highwater_broker::EmbeddedBroker::start().await?;
    let seeds = [broker.address().to_string()];
    use highwater_client::{Client, NewTopic};
    use highwater_verify::Workload;
    use std::time::Duration;

    let client = Client::builder().seeds(&seeds).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new("checked").partitions(2))
        .await?;

    let load = Workload::start(&seeds, "checked", 2, 1).await?;
    load.progress(200, Duration::from_secs(30)).await?; // and break what you like
    let outcome = load.stop().await?;
    outcome.check(&seeds).await?.expect_valid();
    Ok(())
}

/// The others only have to compile.
#[tokio::test]
async fn the_examples_with_a_broker_of_their_own_run() {
    soon(client_admin()).await.unwrap();
    soon(client()).await.unwrap();
    soon(client_producer_many()).await.unwrap();
    client_producer_record();
    soon(client_producer()).await.unwrap();
    soon(client_reader()).await.unwrap();
    soon(broker_embedded()).await.unwrap();
    soon(broker_embedded_cluster()).await.unwrap();
    soon(verify()).await.unwrap();
}
