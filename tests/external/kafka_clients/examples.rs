//! The programs in `docs/examples` do what their README says (`tests/kafka/examples.py`).

use highwater_tests::broker_process::binary;

use super::{Runtime, driver, finish, start};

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
