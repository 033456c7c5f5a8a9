//! What a cluster without topics shows: how to send the first record.

use highwater_client::Listener;
use highwater_diagnosis::ClusterSnapshot;
use maud::{Html, html};

use crate::Allow;
use crate::look;
use crate::visit::Visit;

pub(super) fn help(visit: &Visit, snapshot: &ClusterSnapshot) -> Html {
    let own = visit.cluster().map_or("", |cluster| &cluster.shown_address);
    let is_closed = visit.cluster().is_some_and(|one| one.client.tls.is_some());
    let shell = format!(
        "{}\necho hello | {}\n{}",
        visit.command(&["topic", "create", "greetings"]),
        visit.command(&["produce", "greetings"]),
        visit.command(&["consume", "greetings", "-e"]),
    );
    let connect = match is_closed {
        true => {
            "Client::builder().config(ClientConfig::read(\"client.toml\")?).connect()".to_owned()
        }
        false => format!("Client::connect({own:?})"),
    };
    let rust = format!(
        "let client = {connect}.await?;\n\
         client.admin().create_topic(NewTopic::new(\"greetings\").if_not_exists()).await?;\n\
         client.producer().build().send(ProducerRecord::new(\"greetings\", \"hello\")).await?;"
    );
    let mut ways = vec![("Command line", shell), ("Rust", rust)];
    if let Some(kafka) = kafka_address(snapshot, own) {
        let security: &[_] = match is_closed {
            true => &[
                ("security.protocol", "SASL_SSL"),
                ("ssl.ca.location", "nodes-ca.pem"),
                ("sasl.mechanism", "SCRAM-SHA-256"),
                ("sasl.username", "USER"),
                ("sasl.password", "PASSWORD"),
            ],
            false => &[],
        };
        let each = |write: fn(&str, &str) -> String| {
            look::joined(security.iter().map(|(key, value)| write(key, value)), "")
        };
        let python = format!(
            "from confluent_kafka import Producer\nproducer = Producer({{\"bootstrap.servers\": {kafka:?}{}}})\n\
             producer.produce(\"greetings\", \"hello\")\nproducer.flush()",
            each(|key, value| format!(",\n    {key:?}: {value:?}"))
        );
        let kcat = format!(
            "echo hello | kcat -P -b {kafka} -t greetings{}",
            each(|key, value| format!(" -X {key}={value}"))
        );
        ways.extend([("Python", python), ("kcat", kcat)]);
    }
    html! {
        section.first data-key="first" {
            div {
                h2 { "Send your first record" }
                p { "This cluster has no topics yet. Use the command line, the Rust client, or any client for Kafka." }
                @if visit.allows(Allow::Changes) { a.button.primary href="/create-topic" { "Create a topic…" } }
            }
            div.ways {
                @for (at, (name, code)) in ways.iter().enumerate() {
                    details name="way" open[at == 0] { summary { (name) } (look::command(code)) }
                }
            }
        }
    }
}

/// The address of a listener for Kafka's clients. A wildcard is reached under the same host as the console's cluster.
fn kafka_address(snapshot: &ClusterSnapshot, own: &str) -> Option<String> {
    let brokers = snapshot.cluster.iter().flat_map(|cluster| &cluster.brokers);
    let serving = brokers.filter(|broker| !broker.fenced);
    let mut listeners = serving.flat_map(|broker| &broker.listeners);
    let kafka =
        listeners.find(|one| ![Listener::CLIENTS, Listener::BROKERS].contains(&&*one.name))?;
    Some(match &*kafka.host {
        "" | "0.0.0.0" | "::" => format!("{}:{}", own.rsplit_once(':')?.0, kafka.port),
        host => super::brokers::endpoint(host, kafka.port),
    })
}
