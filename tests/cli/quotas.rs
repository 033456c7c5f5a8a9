//! `highwater quota`.

use highwater_tests::command_line::Broker;
use serde_json::json;

#[test]
fn quotas_are_set_listed_and_deleted() {
    let broker = Broker::start();
    let run = |line: &str| broker.run(line);
    run("quota set --for-user * produce-bytes=10MiB connections=100").ok();
    run("quota set --topic-prefix team. storage-bytes=1GiB").ok();
    let listed = run("quota list").ok();
    assert!(
        listed.contains("produce-bytes") && listed.contains("MiB a second"),
        "{listed}"
    );
    assert!(
        run("quota set --for-user a speed=1")
            .fails(64)
            .contains("fetch-bytes")
    );
    assert!(
        run("quota set --for-user a storage-bytes=1GiB")
            .fails(1)
            .contains("prefixes of topics")
    );
    run("quota delete --for-user *").ok();
    run("quota delete --for-user *").fails(5);
    let left = json!({"entity": "topic_prefix", "name": "team.", "limit": "storage_bytes", "value": 1 << 30});
    assert_eq!(
        run("quota list -o json").json(),
        json!({"quotas": [left], "full": []})
    );
}
