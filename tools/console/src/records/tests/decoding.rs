//! Decoding within the budgets of a search.

use highwater_registry::{Decoder, Registry};
use highwater_schemas::{Schema, SchemaType};

use super::*;
use crate::records::apart::apart;
use crate::records::decoding::{Decoding, TIME_MAX, json};
use crate::records::reading::batch_at;

fn decoding(client: &Client, spent: Duration) -> Decoding {
    let schema = Schema::parse(SchemaType::Avro, "\"int\"", &[]).unwrap();
    let mut decoder = Decoder::new(Registry::of(client));
    decoder.local = Some((schema, None).into());
    Decoding {
        decoder: Some(decoder),
        spent: (spent, Default::default()),
        failure: None,
    }
}

#[tokio::test]
async fn a_search_stops_when_schema_decoding_exceeds_its_time_budget() {
    let (_broker, client) = broker_with(NewTopic::new(TOPIC).partitions(2)).await;
    for partition in 0..2 {
        write(&client, partition, ["*".to_owned()]).await;
    }
    let query = Query::parse(TOPIC, &Fields::new(&[])).unwrap();
    *query.decoding.lock() = decoding(&client, TIME_MAX - Duration::from_nanos(1));
    // Without capacity for its line, the hit is read and decoded again.
    let budget = Budget {
        line_bytes: 0,
        ..Budget::default()
    };
    let lines = Lines::of(&client, &budget, query).await.finish().await;
    let values: Vec<_> = lines.iter().filter_map(|line| line.get("value")).collect();
    assert_eq!(values, ["21"]);
    assert_eq!(lines.last().unwrap()["end"], "budget");

    let batch = batch_at(&client, TOPIC, PartitionId::ZERO, 0)
        .await
        .unwrap()
        .unwrap();
    let mut late = decoding(&client, 2 * TIME_MAX + Duration::from_nanos(1));
    let threads = Pools::default().threads.share(None);
    let failure = apart(&threads, move |_| {
        let [_, value] = late.decode(&batch.records().next().unwrap().unwrap());
        assert_eq!(json(&value), None);
        late.failure
    });
    assert!(failure.await.unwrap().contains("takes too long"));
}
