//! `highwater quota`.

use highwater_tests::command_line::Broker;
use serde_json::json;

use crate::output::Text as _;
use crate::shell::Cli as _;

#[test]
fn quotas_are_set_listed_and_deleted() {
    let broker = Broker::start();
    broker.ok("quota set --for-user * produce-bytes=10MiB connections=100");
    broker.ok("quota set --topic-prefix team. storage-bytes=1GiB");
    let listed = broker.ok("quota list");
    listed.assert_has_all(&["produce-bytes", "MiB a second"]);
    broker.refuses("quota set --for-user a speed=1", 64, "fetch-bytes");
    let error = broker.fails("quota set --for-user a storage-bytes=1GiB", 1);
    error.assert_has("prefixes of topics");
    broker.ok("quota delete --for-user *");
    broker.fails("quota delete --for-user *", 5);
    let left = json!({"entity": "topic_prefix", "name": "team.", "limit": "storage_bytes", "value": 1 << 30});
    assert_eq!(
        broker.json("quota list -o json"),
        json!({"quotas": [left], "full": []})
    );
}
