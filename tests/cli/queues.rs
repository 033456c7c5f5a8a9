//! `highwater queue`, and queues in the other subcommands.

mod delays;
mod listings;
mod losses;
mod settings;
mod supervision;

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use highwater_tests::command_line::{Broker, Run, first_lines, run_command, signal, wait};
use highwater_tests::waiting::until;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;

use crate::output::{Outcome as _, Text as _, json_lines, len};
use crate::shell::{Cli as _, Shell, with_topic};

/// The queue `mail` with these options, and these `key:value` lines in its topic.
fn with_queue(options: &str, records: &str) -> Broker {
    let broker = with_topic("orders -p 1");
    broker.ok(&format!("queue create mail --topic orders {options}"));
    broker.feed("produce orders -K :", records);
    broker
}

fn worker(broker: &Broker, options: &str, script: &str) -> Command {
    let mut command = broker.command(&format!("queue work mail {options} -- sh -c"));
    command.arg(script).stderr(Stdio::null());
    command
}

fn work(broker: &Broker, options: &str, script: &str) -> Run {
    run_command(&mut worker(broker, options, script), b"")
}

/// A worker whose program waits for a child, and the id of that child.
fn hanging_worker(broker: &Broker, options: &str) -> (Child, String) {
    let mut command = worker(broker, options, "sleep 120 & echo $!; wait");
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let id = first_lines(&mut child, 1).remove(0);
    (child, id)
}

fn has_ended(id: &str) -> bool {
    fs::read_to_string(format!("/proc/{}/stat", id.trim()))
        .map_or(true, |stat| stat.contains(") Z"))
}

#[test]
fn the_queue_work_command_accepts_retries_or_dead_letters_a_job_by_the_scripts_exit_status() {
    let broker = with_queue("--attempts 2 --backoff none", "a:0\nb:65\nc:3\n");
    let script = "status=$(cat)
        echo $HIGHWATER_JOB_TOPIC/$HIGHWATER_JOB_PARTITION/$HIGHWATER_JOB_OFFSET $HIGHWATER_JOB_KEY $HIGHWATER_JOB_ATTEMPT
        printf '%100000s\\033[2Jcause %s' x $status >&2; exit $status";
    let run = work(&broker, "-n 4 -o json", script);
    assert!(!run.stderr.contains('\x1b'));
    let tally = json!({ "accepted": 1, "failed": 2, "rejected": 1, "unsettled": 0 });
    assert_eq!(json_lines(run.stderr.lines().last().unwrap()), [tally]);
    let expected = "orders/0/0 a 1\norders/0/1 b 1\norders/0/2 c 1\norders/0/2 c 2\n";
    assert_eq!(run.ok(), expected);
    let letters = broker.ok("consume mail.dead -n 2 --output json");
    letters.assert_has_all(&["exit status 65: ", "cause 65", "cause 3"]);
    assert_eq!(broker.json("queue list -o json")[0]["dead_total"], 2);

    broker.prints("queue redrive mail", "2 redriven");
    assert_eq!(work(&broker, "-n 2", "cat").ok(), "653");
    assert_eq!(broker.json("queue redrive mail -o json")["redriven"], 0);
    assert_eq!(work(&broker, "--idle 200ms", "cat").ok(), "");
    let dump = format!("log dump {} --decode group", broker.data_dir().display());
    // The end of a running broker's log may look torn, so the status is open.
    let dump = broker.run(&dump).stdout;
    dump.assert_has_all(&[r#""queue":"mail""#, "queue_page", "dead_total"]);
}

#[test]
fn redriving_a_dead_letter_needs_the_republish_flag_if_the_original_record_was_deleted() {
    let broker = with_queue("--attempts 1 -c dead.letters=failed", "a:1\n");
    work(&broker, "-n 1 --job-timeout 50ms", "sleep 120").ok();
    broker.prints("consume failed -n 1 -f %h", "killed after --job-timeout");
    broker.ok("topic trim orders --before 1 -p 0 -y");
    broker.refuses("queue redrive mail", 1, "--republish");
    broker.prints("queue redrive mail --republish", "1 republished");
    assert_eq!(work(&broker, "-n 1", "cat").ok(), "1");
}

#[test]
fn the_queue_work_command_exits_if_the_program_for_its_jobs_cannot_be_started() {
    let broker = with_queue("--attempts 1", "a:1\nb:2\nc\0:3\n");
    broker.refuses("queue work mail -j 3 -- /nowhere", 1, "cannot run /nowhere");
    // The shell has run, so this costs one attempt.
    work(&broker, "", "/nowhere").fails_with(1, "cannot run sh");
    let script = "echo $HIGHWATER_JOB_ATTEMPT ${HIGHWATER_JOB_KEY-unset} $HIGHWATER_JOB_KEY_BASE64";
    assert_eq!(
        work(&broker, "-n 2", script).ok(),
        "1 b Yg==\n1 unset YwA=\n"
    );
}

#[test]
fn queue_work_lets_running_jobs_finish_after_ctrl_c() {
    let (broker, dir) = (with_queue("", "a:1\nb:2\n"), tempfile::tempdir().unwrap());
    let script = "echo started; while [ -d $PWD -a ! -e go ]; do sleep 0.02; done";
    let mut command = worker(&broker, "-j 2", script);
    command.current_dir(&dir).process_group(0);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    first_lines(&mut child, 2);
    // A terminal signals the whole group.
    kill_process_group(Pid::from_child(&child), Signal::INT).unwrap();
    broker.prints("queue describe mail", "highwater-cli");
    fs::write(dir.path().join("go"), "").unwrap();
    assert_eq!(wait(&mut child).code(), Some(0));
    let queue = broker.json("queue describe mail -o json");
    assert_eq!(queue["partitions"][0]["first_unfinished_offset"], 2);
    assert_eq!(queue["members"], json!([]));
}

#[test]
fn queue_work_kills_the_job_processes_on_a_lost_lease_or_a_second_signal() {
    let broker = with_queue("-c lease=2s", "a:1\n");
    let (mut child, id) = hanging_worker(&broker, "-n 1");
    broker.ok("queue reset mail --to start");
    assert_eq!(wait(&mut child).code(), Some(2));
    until("the job has ended", || has_ended(&id));

    let (mut child, id) = hanging_worker(&broker, "");
    signal(&child, Signal::INT);
    signal(&child, Signal::TERM);
    assert_eq!(wait(&mut child).code(), Some(130));
    until("the job has ended", || has_ended(&id));
}

#[test]
fn the_queue_command_configures_pauses_resets_and_deletes_a_queue() {
    let broker = with_queue("--order key", "a:1\nb:2\n");
    let describe = || broker.json("queue describe mail -o json");
    broker.ok("topic create more -p 1");
    broker.ok("queue create mail --topic more --if-not-exists");
    let before = describe();
    for line in [
        "create new --topic more",
        "config mail set lease=1m",
        "config mail remove-topic orders",
        "reset mail --to end",
        "delete mail",
    ] {
        broker.ok(&format!("queue {line} --dry-run"));
    }
    for (line, status, reason) in [
        ("create mail --topic orders", 1, "--if-not-exists"),
        ("create new --topic nowhere", 5, "nowhere"),
        ("create new --topic more --attempts 0", 1, "from 1 to"),
        ("config mail set lease=1m tries=2", 1, "no setting `tries`"),
        ("config mail get tries", 5, "no setting `tries`"),
        ("config mail remove-topic more", 5, "does not read"),
        ("reset mail --to 9", 1, "cannot go on at 9"),
        ("work new -- true", 5, "queue list"),
        ("delete new", 5, "queue list"),
    ] {
        broker.refuses(&format!("queue {line}"), status, reason);
    }
    broker.fails("topic describe new.dead", 5);
    broker.refuses("group describe mail", 5, "highwater queue describe mail");
    assert_eq!(broker.json("queue config mail -o json"), before["settings"]);
    assert_eq!(describe()["ready"], 2);

    broker.prints("queue config mail set lease=1m", "1m");
    broker.prints("queue config mail unset lease", "30s");
    broker.prints("queue config mail add-topic more", ": more,orders\n");
    broker.prints("queue config mail remove-topic more", ": orders\n");
    broker.ok("queue pause mail");
    assert_eq!(describe()["is_paused"], true);
    broker.prints(
        "queue reset mail --topic orders -p 0 --to -1",
        "1 record skipped",
    );
    broker.ok("queue resume mail");
    assert_eq!(work(&broker, "-n 1", "cat").ok(), "2");
    broker.ok("queue delete mail new --if-exists");
    assert_eq!(broker.json("queue list -o json"), json!([]));
}

#[test]
fn the_apply_command_updates_queues_but_deletes_them_only_with_the_delete_queues_flag() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    let file = "topic = [{ name = 'a' }, { name = 'b' }]
        queue = [{ name = 'mail', topics = ['a'], settings.attempts = 8 }]";
    write("f", &file.replace('8', "0"));
    sh.refuses("apply f", 1, "f:2: attempts is `0`");
    write("f", &file.replace("['a']", "['c']"));
    sh.refuses("apply f", 5, "nothing was changed");
    write("f", file);
    sh.prints("apply f", "+ queue mail\n    + topic a\n");
    sh.ok("topic describe mail.dead");
    sh.ok("apply f --prune --dry-run");

    sh.ok("queue config mail set attempts=2 lease=1m");
    sh.ok("queue config mail add-topic b");
    sh.ok("queue create stray --topic a -c dead.letters=none");
    let exported = sh.ok("apply --export");
    write("all", &exported);
    sh.prints("apply f", "attempts: 2 -> 8\n3 undeclared items");
    sh.refuses("apply f --prune", 1, "b from queue mail, queue stray");
    sh.ok("apply f --prune --delete-queues");
    assert_eq!(len(&sh.json("queue list -o json")), 1);
    sh.ok("apply f --prune --dry-run");
    sh.ok("apply all");
    assert_eq!(sh.ok("apply --export"), exported);
}

#[test]
fn the_documented_acls_suffice_to_create_and_describe_a_queue() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--secure"]);
    let sh = Shell::new(&dir, &broker.address);
    let admin = |line: &str| sh.run_as_admin(line).ok();
    admin("topic create orders -p 1");
    admin("user create ops --generate ops.password");
    admin("acl allow ops read --group mail --topic orders");
    admin("acl allow ops create,write --topic mail.dead");
    let create = || sh.run_as("ops", "queue create mail --topic orders");
    create().fails_with(4, "AlterConfigs");
    admin("acl allow ops alter-configs --group mail");
    create().ok();
    sh.run_as("ops", "queue describe mail").ok_with("orders/0");
    // The warning of hidden letters must not need Read on their topic.
    let change = "queue config mail set dead.letters=none";
    sh.run_as("ops", change).ok_with("none");
    sh.run_as("ops", "queue delete mail").fails(4);
}
