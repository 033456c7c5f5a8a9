//! Jobs and dead letters with schemas.

use highwater_client::NewQueue;

use super::*;

#[tokio::test]
async fn the_lists_of_jobs_and_dead_letters_decode_long_values_and_ids_in_headers() {
    let (broker, client) = one_broker().await;
    let id = register(&client, "t-value", json!({ "schema": ORDER })).await;
    // A name of 2,048 bytes, which is more than a list has of a value.
    let long = [b"\x80\x20".to_vec(), b"Lady".repeat(512), vec![0]].concat();
    let with_header =
        ProducerRecord::new("t", ADA_IN_AVRO.to_vec()).header("__value_schema_id", framed(id, b""));
    fill(&client, [record(id, &long), with_header]).await;
    create(&client, NewTopic::new("mail.dead").partitions(1)).await;
    let mail = NewQueue::new("mail").topic("t");
    client.admin().create_queue(mail).await.unwrap();

    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    let shown = [r#"{"who":"LadyLady"#, ADA];
    for text in shown {
        browser.sees("/queues/mail/jobs", text).await;
    }
    let mut jobs = client.queue("mail").build().await.unwrap();
    for _ in shown {
        let job = jobs.next().await.unwrap().unwrap();
        job.reject("no").await.unwrap();
    }
    for text in shown {
        browser.sees("/queues/mail/dead", text).await;
    }
    jobs.close().await;
}
