//! The programs in `docs/examples` do what their README says (`tests/kafka/examples.py`), and so does the one in `README.md`.

use std::process::Command;

use highwater_broker::EmbeddedBroker;
use highwater_tests::broker_process::binary;
use highwater_tests::read;

use super::{Runtime, driver, finish, start, variable};

async fn run(language: &str) {
    let cluster = start().await;
    let words = format!("examples.py {language}");
    let mut command = driver(Runtime::Python, &words, &cluster);
    command.arg(cluster.broker(0).schemas_url()).arg(binary());
    let address = cluster.broker(0).address().to_string();
    command.env("HIGHWATER_BOOTSTRAP", address);
    finish(command).await;
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_examples_handle_every_record() {
    run("python").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_java_examples_handle_every_record() {
    run("java").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_go_examples_handle_every_record() {
    run("go").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_program_in_the_readme_reads_back_its_record() {
    const ADDRESS: &str = "127.0.0.1:9092";

    let readme = read("README.md");
    let (_, rest) = readme.split_once("```python\n").unwrap();
    let (program, _) = rest.split_once("```").unwrap();
    assert!(program.contains(ADDRESS), "{program}");

    let broker = EmbeddedBroker::start().await.unwrap();
    let mut python = Command::new("timeout");
    python.arg("300").arg(variable("KAFKA_PYTHON")).arg("-c");
    python.arg(program.replace(ADDRESS, &broker.kafka_address().to_string()));
    assert_eq!(finish(python).await, "b'hello'\n");
    broker.shutdown().await.unwrap();
}
