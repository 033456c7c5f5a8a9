//! `highwater acl`.

use highwater_tests::command_line::Broker;
use serde_json::json;

#[test]
fn rules_are_added_listed_and_deleted() {
    let broker = Broker::start();
    let run = |line: &str| broker.run(line);
    run("acl allow alice read,describe-configs --topic orders.* --group billing").ok();
    run("acl deny * all --topic orders.secret").ok();
    run("acl allow Group:operators alter --cluster").ok();
    assert_eq!(run("acl list -o json").json().as_array().unwrap().len(), 6);
    let denied = json!([{
        "principal": "User:*", "permission": "deny", "operation": "all",
        "resource": "topic", "pattern": "literal", "name": "orders.secret",
    }]);
    assert_eq!(run("acl list --topic orders.secret -o json").json(), denied);
    let covering = run("acl list --topic orders.secret --covering").ok();
    assert_eq!(covering.matches("orders.*").count(), 2, "{covering}");

    assert!(run("acl allow alice read").fails(64).contains("--topic"));
    assert!(
        run("acl allow alice fly --cluster")
            .fails(64)
            .contains("describe-configs")
    );
    assert!(
        run("acl allow ANONYMOUS read --cluster")
            .fails(1)
            .contains("not logged in")
    );
    assert_eq!(
        run("acl delete alice -y -o json")
            .json()
            .as_array()
            .unwrap()
            .len(),
        4
    );
    run("acl delete alice -y").fails(5);
    assert_eq!(run("acl list -o json").json().as_array().unwrap().len(), 2);
}
