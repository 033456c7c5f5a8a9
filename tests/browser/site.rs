//! Broker processes with a console, and a client that prepares and checks their data.

use std::fmt::Debug;
use std::process::Command;

use highwater_client::{Client, NewTopic, ProducerRecord};
use highwater_rig::{Cluster, Observer};
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{launches, start_cluster};
use tokio::runtime::Runtime;

use crate::DEADLINE;
use crate::process::Process;

const SETTINGS: [&str; 3] = [
    "console.listen=127.0.0.1:0",
    "groups.partitions=1",
    "transactions.partitions=1",
];

/// A cluster whose brokers each serve a console.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) client: Client,
    pub(crate) runtime: Runtime,
    pub(crate) cluster: Cluster,
    /// `HOST:PORT` of the first broker's console.
    pub(crate) console: String,
    _dir: tempfile::TempDir,
}

impl Site {
    pub(crate) fn start(brokers: usize, settings: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let launches = launches(dir.path(), brokers, &[&SETTINGS[..], settings].concat());
        let in_racks = launches.into_iter().zip('a'..);
        let in_racks =
            in_racks.map(|(launch, rack)| launch.settings([format!("rack=zone-{rack}")]));
        let cluster = start_cluster(in_racks.collect());
        let runtime = Runtime::new().unwrap();
        let client = Client::builder()
            .seeds(cluster.seeds())
            .client_name("shop")
            .request_timeout(DEADLINE);
        let site = Self {
            client: runtime.block_on(client.connect()).unwrap(),
            runtime,
            console: console_in(cluster.process(0).unwrap().ready_line()).replace("http://", ""),
            cluster,
            _dir: dir,
        };
        site.complete(site.observer().voters(brokers));
        site
    }

    /// Waits for a call that must succeed.
    #[track_caller]
    pub(crate) fn complete<T, E: Debug>(&self, call: impl Future<Output = Result<T, E>>) -> T {
        self.runtime.block_on(call).unwrap()
    }

    pub(crate) fn observer(&self) -> Observer {
        Observer::new(self.client.admin(), DEADLINE)
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.console)
    }

    pub(crate) fn create(&self, topic: NewTopic) {
        self.complete(self.client.admin().create_topic(topic));
    }

    pub(crate) fn has_topic(&self, name: &str) -> bool {
        let topics = self.complete(self.client.admin().list_topics());
        topics.iter().any(|topic| topic.name == name)
    }

    pub(crate) fn send(&self, records: impl IntoIterator<Item = ProducerRecord>) {
        let producer = self.client.producer().buffer_bytes(64 << 20).build();
        for ack in self.runtime.block_on(producer.send_all(records)) {
            ack.unwrap();
        }
    }

    /// Runs `highwater console` for this cluster. Returns `HOST:PORT`.
    pub(crate) fn console_apart(&self, arguments: &[&str]) -> (Process, String) {
        let mut command = Command::new(binary());
        command.args(["console", "--listen", "127.0.0.1:0", "-b"]);
        command.arg(self.cluster.seeds().join(",")).args(arguments);
        // Not the `client.toml` of the person who runs the tests.
        command.env_clear().env("XDG_CONFIG_HOME", "/nonexistent");
        let (process, rest) = Process::start(&mut command, "ready: http://");
        (process, rest.split([' ', '/']).next().unwrap().to_owned())
    }
}

/// The address of the console in a broker's ready line.
pub(crate) fn console_in(ready_line: &str) -> String {
    let (_, rest) = ready_line.split_once(" console ").unwrap();
    rest.split(' ').next().unwrap().to_owned()
}
