//! `highwater mirror` from a source that enforces ACLs.

use std::process::{Command, Stdio};

use highwater_broker::EmbeddedBroker;
use highwater_config::{SecurityMode, Switch};
use highwater_protocol::ids::NodeId;
use highwater_security::Secret;
use highwater_security::pki::{Holder, Pki, YEAR, end_of};
use highwater_tests::command_line::{Broker, command_at};
use highwater_tests::waiting::until;

use crate::output::{Outcome as _, Text as _};
use crate::shell::Cli;

/// A closed broker with the topic `t`, and the users `admin` and `mover`, who share a password.
struct Source {
    broker: EmbeddedBroker,
    trust_file: String,
    password_file: String,
    /// The options that log in with a certificate of `mover`.
    certificate: String,
    _dir: tempfile::TempDir,
}

impl Cli for Source {
    fn command(&self, line: &str) -> Command {
        let line = format!(
            "{line} --tls-trust {} --user admin --password-file {}",
            self.trust_file, self.password_file
        );
        command_at(&self.broker.address().to_string(), &line)
    }
}

impl Source {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(dir.path(), None).unwrap();
        let node = NodeId::new(1);
        let mover = Holder::User("mover".to_owned());
        for holder in [&Holder::Node(node), &mover] {
            pki.issue(holder, &["127.0.0.1".to_owned()], end_of(holder, YEAR))
                .unwrap();
        }
        let own = pki.key_files(&mover);
        let (certificate, key) = (own.certificate.display(), own.key.display());
        let certificate = format!("--from-certificate {certificate} --from-key {key}");
        let password = dir.path().join("password");
        Secret::from("a-long-password").write(&password).unwrap();
        let files = pki.broker_files(node);
        let broker = EmbeddedBroker::start_with(|config| {
            config.security.mode = Some(SecurityMode::On);
            config.tls.node_certificate = Some(files.node.certificate.clone());
            config.tls.node_key = Some(files.node.key.clone());
            config.tls.node_trust = Some(files.node_trust.clone());
            config.tls.user_trust.clone_from(&files.user_trust);
            config.login.plain = Switch::On;
            config.login.first_user_password_file = Some(password.clone());
        });
        let source = Self {
            broker: broker.await.unwrap(),
            trust_file: files.node_trust.display().to_string(),
            password_file: password.display().to_string(),
            certificate,
            _dir: dir,
        };
        source.ok("topic create t -p 1");
        source.ok(&format!(
            "user create mover --from {}",
            source.password_file
        ));
        source
    }

    /// The command line of a mirror that logs in to this source.
    fn mirror_as(&self, user: &str, line: &str) -> String {
        format!(
            "mirror {line} --from {} --from-trust {} --from-user {user} --from-password-file {}",
            self.broker.kafka_address(),
            self.trust_file,
            self.password_file
        )
    }
}

/// The rules of a cluster, without the marks that a mirror keeps there.
fn rules(cluster: &impl Cli) -> Vec<serde_json::Value> {
    let listed = cluster.json("acl list -o json");
    let mut rules = listed.as_array().unwrap().clone();
    rules.retain(|rule| !rule.to_string().contains("highwater.mirror"));
    rules
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_finds_the_native_port_of_a_source_with_tls_for_every_kind_of_login() {
    let source = Source::start().await;
    source.ok("queue create mail --topic t --attempts 8");
    source.feed("produce t", "a\nb\n");
    source.ok("queue reset mail --to 1");
    source.ok("queue pause mail");
    source.ok("acl allow mover read,describe-configs --topic t --topic mail.dead");
    source.ok("acl allow mover describe --topic __offsets --group *");
    source.ok("acl allow mover describe-configs --group mail");
    let password = |mechanism: &str| {
        let file = &source.password_file;
        format!("--from-user mover --from-password-file {file} --from-mechanism {mechanism}")
    };
    let logins = ["scram-sha-512", "scram-sha-256", "plain"].map(password);
    for login in logins.iter().chain([&source.certificate]) {
        let (to, from) = (Broker::start(), source.broker.kafka_address());
        let options = format!("--from {from} --from-trust {} {login}", source.trust_file);
        to.ok(&format!("mirror run t mail.dead --once {options}"));
        // Kafka's protocol does not show a pause.
        assert_eq!(to.json("queue describe mail -o json")["is_paused"], true);
        assert_eq!(super::queue_starts(&to, "mail"), serde_json::json!([1]));
        to.run(&format!("mirror promote t mail.dead --quiet 1ms {options}"))
            .ok_with("queues copied: mail");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_fails_if_the_rules_of_its_source_may_hide_a_group() {
    let (source, to) = (Source::start().await, Broker::start());
    source.ok("acl allow mover read,describe-configs --topic t");
    source.ok("group reset billing --topic t --to 0 -y");
    to.ok("topic create t -p 1");
    let line = source
        .mirror_as("mover", "t")
        .replacen("mirror", "import", 1);
    to.run(&line).fails_with(4, "may hide groups");
    to.ok(&format!("{line} --no-groups"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_least_rights_promote_from_a_source_without_groups_and_the_unseen_is_named() {
    let (source, to) = (Source::start().await, Broker::start());
    source.ok("acl allow mover read,describe-configs --topic t");
    source.ok("acl allow mover describe --topic __offsets --group *");
    let mirror = |line: &str| to.run(&source.mirror_as("mover", line));
    let unseen = [
        "ACLs",
        "quotas",
        "users",
        "schemas",
        "settings of brokers",
        "hidden groups",
        "hidden transactional ids",
    ];
    let planned = mirror("run t --dry-run -o json").json_with_status(2)["unchecked"].to_string();
    planned.assert_has_all(&unseen);
    planned.assert_has("hidden topics");
    mirror("run t --once").ok();
    mirror("promote t --quiet 1ms --acls")
        .fails_with(4, "nothing was promoted: the ACLs are not copied");
    let promoted = mirror("promote t --quiet 1ms -o json").json();
    promoted["unchecked"].to_string().assert_has_all(&unseen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copied_acls_do_not_open_a_topic_that_only_has_the_same_name_as_one_of_the_source() {
    let (source, to) = (Source::start().await, Broker::start());
    source.ok("topic create taxes -p 1");
    to.ok("topic create taxes -p 1");
    source.ok("acl allow alice read --topic t*");
    source.ok("acl allow bob read --topic t");
    to.run(&source.mirror_as("admin", "run t --once --acls"))
        .fails_with(2, "would open topic taxes");
    let rules = to.ok("acl list");
    assert!(rules.contains("bob") && !rules.contains("alice"), "{rules}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permission_that_was_revoked_between_runs_is_deleted_and_the_own_ones_stay() {
    let (source, to) = (Source::start().await, Broker::start());
    let mirror = |line: &str| to.run(&source.mirror_as("admin", line));
    let has = |user: &str| to.ok("acl list").contains(user);
    source.ok("topic create u -p 1");
    source.ok("acl allow alice read --topic t --group billing");
    source.ok("acl allow bob read --topic t*");
    source.ok("acl allow carol read --topic u");
    source.ok("acl allow dave read --group shop");
    to.ok("acl allow local read --topic t");
    mirror("run t u --once --acls").ok();

    // The permissions for a topic that this run does not select are not revoked.
    source.ok("acl delete alice -y");
    mirror("run t --once --acls").ok();
    assert!(!has("alice") && has("bob") && has("carol") && has("local"));

    to.ok("mirror promote u --force");
    to.ok("acl delete local -y");
    source.ok("acl delete bob -y");
    source.ok("acl delete carol -y");
    mirror("promote t --quiet 1ms --acls").ok();
    assert!(!has("bob") && has("carol") && !has("highwater.mirror"));

    // After the last promotion, the source may be tidied up.
    source.ok("acl delete dave -y");
    source.ok("topic create v -p 1");
    mirror("run v --once --acls").ok();
    assert!(has("dave"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acls_are_copied_on_request_and_one_that_only_this_cluster_has_is_named() {
    let (source, to) = (Source::start().await, Broker::start());
    source.ok("acl allow alice read --topic t --group billing.*");
    source.ok("acl allow Group:shop write --topic t* --transactional-id shop");
    source.ok("acl deny bob all --topic *");
    let mirror = |line: &str| to.run(&source.mirror_as("admin", line));
    let is_same = || rules(&to) == rules(&source);
    mirror("run t --dry-run").exits_with(2, "is not copied without --acls");
    mirror("run t --dry-run --acls").exits_with(2, "enforces none");
    mirror("run t --once").ok();
    assert_eq!(to.json("acl list -o json"), serde_json::json!([]));

    let line = source.mirror_as("admin", "run t --acls --interval 100ms");
    let mut following = to.command(&line).stderr(Stdio::null()).spawn().unwrap();
    until("the rules are copied", is_same);
    source.ok("acl delete alice -y");
    until("the revocation is copied", is_same);
    following.kill().unwrap();
    following.wait().unwrap();

    to.ok("acl allow local write --topic t");
    source.ok("acl allow carol alter --cluster");
    mirror("run t --once --acls").fails_with(2, "administer this cluster");
    let promoted = mirror("promote t --quiet 1ms --acls");
    promoted.exits_with(2, "complete and writable");
    promoted
        .stderr
        .assert_has_all(&["User:local Write on Topic \"t\"` holds here", "User:carol"]);
    assert!(!to.ok("acl list").contains("carol"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_fails_if_the_rules_of_its_source_may_hide_what_its_patterns_select() {
    let (source, to) = (Source::start().await, Broker::start());
    let mirror = |line: &str| to.run(&source.mirror_as("mover", line));
    source.ok("acl allow mover read,describe-configs --topic t");
    mirror("run * --once --no-groups").fails_with(4, "may hide topics that fit '*'");
    mirror("run t --once").fails_with(4, "may hide groups that fit '*'");
    to.fails("topic describe t", 5);
    mirror("run t --once --no-groups").ok();

    source.ok("acl allow mover read,describe-configs --topic * --group *");
    let line = source.mirror_as("mover", "run * --interval 100ms");
    let mut following = to.command(&line).stderr(Stdio::null()).spawn().unwrap();
    source.feed("produce t", "a\n");
    until("the record is copied", || to.ok("consume t -e") == "a\n");
    source.ok("acl deny * all --topic hr.*");
    until("the status fails", || to.run("mirror status").status == 2);
    following.kill().unwrap();
    following.wait().unwrap();
    for line in ["run * --once", "run h* --once", "promote * --quiet 1ms"] {
        mirror(line).fails_with(4, "may hide topics");
    }
    mirror("run t* --once").ok();
    to.ok("mirror status");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_and_a_restore_exit_with_2_if_they_may_not_move_a_queue_to_the_log_start() {
    let (stage, closed) = (super::Stage::new("t -p 1").await, Source::start().await);
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("b").display().to_string();
    stage.source.feed("produce t", "a\nb\n");
    stage.source.ok("topic trim t --before 1 -y");
    stage.source.ok(&format!("backup create {backup}"));
    closed.ok("queue create old --topic t -c dead.letters=none");
    closed.ok("acl allow mover all --topic * --group highwater.mirror");
    let as_mover = |line: &str| {
        closed.ok("topic delete t -y");
        crate::shell::At(closed.broker.address().to_string()).run(&format!(
            "{line} --tls-trust {} --user mover --password-file {}",
            closed.trust_file, closed.password_file
        ))
    };
    as_mover(&format!("backup restore {backup}")).exits_with(2, "rules may hide queues");
    closed.ok("acl allow mover describe --group *");
    as_mover(&format!("backup restore {backup}")).exits_with(2, "as expired jobs");
    as_mover(&format!("mirror run t --once {}", stage.from)).fails_with(2, "as expired jobs");
}
