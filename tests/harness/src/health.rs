//! The state of a cluster as a client sees it: leaders and in-sync replicas.

use std::time::{Duration, Instant};

use highwater_client::{Client, Election, PartitionDescription, PartitionName, TopicDescription};
use highwater_rig::{NotReached, Observer};
pub use highwater_rig::{node_of as node, number_of as index};

use crate::embedded::new_topic;
use crate::waiting::retry_async;

/// Pause between two checks.
const PAUSE: Duration = Duration::from_millis(20);

/// A cluster under observation.
#[derive(Debug)]
pub struct Health {
    client: Client,
    observer: Observer,
}

impl Health {
    /// Observes the cluster with these seeds. Every wait has the time limit `within`.
    ///
    /// # Panics
    /// When no seed answers in that time.
    pub async fn of(seeds: &[String], within: Duration) -> Self {
        let began = Instant::now();
        loop {
            let builder = Client::builder().seeds(seeds).client_name("health");
            let builder = builder.request_timeout(Duration::from_secs(5));
            match builder.connect().await {
                Ok(client) => {
                    let observer = Observer::new(client.admin(), within);
                    return Self { client, observer };
                }
                Err(error) => assert!(began.elapsed() < within, "no seed answers: {error}"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The client.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Creates a topic with three replicas per partition. Waits until they are in sync and there
    /// are three voters, because the first node of a new cluster may be its whole quorum.
    ///
    /// # Panics
    /// When it is not done in time.
    pub async fn create(&self, topic: &str, partitions: u32, configs: &[(&str, &str)]) {
        let new = new_topic(topic, partitions, 3, configs);
        let admin = self.client.admin();
        admin.create_topic(new).await.expect("a topic is created");
        self.whole(topic).await;
        self.voters(3).await;
    }

    /// Waits until there are `count` voters.
    ///
    /// # Panics
    /// When that takes too long.
    pub async fn voters(&self, count: usize) {
        reached(self.observer.voters(count).await);
    }

    /// Waits until each partition of a topic has a leader and three in-sync replicas.
    ///
    /// # Panics
    /// When that takes too long.
    pub async fn whole(&self, topic: &str) {
        self.whole_now(topic).await;
    }

    /// Like [`Self::whole`], and returns the topic's state.
    ///
    /// # Panics
    /// When that takes too long.
    pub async fn whole_now(&self, topic: &str) -> TopicDescription {
        reached(self.observer.whole(topic, 3).await)
    }

    /// Waits until a topic is in the expected state.
    ///
    /// # Panics
    /// When that takes too long.
    pub async fn until(
        &self,
        topic: &str,
        what: &str,
        is_so: impl Fn(&TopicDescription) -> bool,
    ) -> TopicDescription {
        reached(self.observer.topic(topic, what, is_so).await)
    }

    /// Waits for the leader of a partition, and returns the partition.
    ///
    /// # Panics
    /// When it gets none in time.
    pub async fn led(&self, topic: &str, partition: u32) -> PartitionDescription {
        let partition = partition as usize;
        let is_led = |topic: &TopicDescription| topic.partitions[partition].leader.is_some();
        let described = self.until(topic, "somebody leads", is_led).await;
        described.partitions[partition].clone()
    }

    /// The index of the broker that leads a partition, which is its node id minus one.
    ///
    /// # Panics
    /// When none does in time.
    pub async fn leader(&self, topic: &str, partition: u32) -> usize {
        let led = self.led(topic, partition).await;
        index(led.leader.expect("it is led"))
    }

    /// The first partition that the broker leads. If it leads none, it is elected for partition 0: a stall can take its
    /// leaderships, and with the quick settings nothing gives them back.
    pub async fn led_by(&self, topic: &str, broker: usize) -> u32 {
        retry_async("the broker leads a partition", || async {
            let is_led = |topic: &TopicDescription| {
                let mut partitions = topic.partitions.iter();
                partitions.all(|partition| partition.leader.is_some())
            };
            let described = self.until(topic, "all partitions are led", is_led).await;
            let mut partitions = described.partitions.iter();
            if let Some(led) = partitions.find(|one| one.leader == Some(node(broker))) {
                return Ok(led.partition.get());
            }
            let first = [PartitionName::new(topic, described.partitions[0].partition)];
            let (admin, election) = (self.client.admin(), Election::Node(node(broker)));
            Err(admin.elect_leaders(election, Some(&first)).await)
        })
        .await
    }

    /// Waits until other brokers lead all partitions of a topic.
    pub async fn others_lead(&self, topic: &str, without: usize) {
        let is_so = |topic: &TopicDescription| {
            let mut leaders = topic.partitions.iter().map(|partition| partition.leader);
            leaders.all(|leader| leader.is_some_and(|leader| index(leader) != without))
        };
        self.until(topic, "the others lead", is_so).await;
    }

    /// The index of the active controller, or of the first of the two other brokers.
    pub async fn controller_or_other(&self, is_controller: bool) -> usize {
        let controller = self.controller().await;
        let found = (0..3).find(|broker| (*broker == controller) == is_controller);
        found.expect("the controller is one of three brokers")
    }

    /// The index of the broker that is the active controller.
    ///
    /// # Panics
    /// When none is in time.
    pub async fn controller(&self) -> usize {
        index(reached(self.observer.controller().await))
    }
}

/// Whether other brokers lead all partitions, and this one is in no ISR.
#[must_use]
pub fn is_led_by_others(topic: &TopicDescription, without: usize) -> bool {
    topic.partitions.iter().all(|partition| {
        let leader = partition.leader.map(index);
        leader.is_some_and(|leader| leader != without) && !partition.isr.contains(&node(without))
    })
}

fn reached<T>(state: Result<T, NotReached>) -> T {
    state.unwrap_or_else(|error| panic!("{error}"))
}
