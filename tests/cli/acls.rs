//! `highwater acl`.

use highwater_tests::command_line::Broker;
use serde_json::json;

use crate::output::len;
use crate::shell::Cli as _;

#[test]
fn the_acl_command_adds_lists_and_deletes_acls() {
    let broker = Broker::start();
    broker.ok("acl allow alice read,describe-configs --topic orders.* --group billing");
    broker.ok("acl deny * all --topic orders.secret");
    broker.ok("acl allow Group:operators alter --cluster");
    assert_eq!(len(&broker.json("acl list -o json")), 6);
    let denied = json!([{
        "principal": "User:*", "permission": "deny", "operation": "all",
        "resource": "topic", "pattern": "literal", "name": "orders.secret",
    }]);
    assert_eq!(
        broker.json("acl list --topic orders.secret -o json"),
        denied
    );
    let covering = broker.ok("acl list --topic orders.secret --covering");
    assert_eq!(covering.matches("orders.*").count(), 2, "{covering}");

    broker.refuses("acl allow alice read", 64, "--topic");
    broker.refuses("acl allow alice fly --cluster", 64, "describe-configs");
    broker.refuses("acl allow ANONYMOUS read --cluster", 1, "not logged in");
    assert_eq!(len(&broker.json("acl delete alice -y -o json")), 4);
    broker.fails("acl delete alice -y", 5);
    assert_eq!(len(&broker.json("acl list -o json")), 2);
}
