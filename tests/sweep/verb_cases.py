"""Every verb: how the sweep runs it and checks its result, or why it does not."""

from collections.abc import Callable
from dataclasses import dataclass

from verb_cluster import Cluster

Preparation = str | Callable[[Cluster], None]

FILES = {
    "schema.json": '{"type": "integer"}',
    "cluster.toml": '[[topic]]\nname = "applied"\npartitions = 1\nreplicas = 2\n',
}
IN_DOUBT = "may have been made"


@dataclass(frozen=True)
class Case:
    """The patterns are regular expressions. One that begins with ! must not be found."""

    verb: str
    line: str
    # What the command prints when it succeeds.
    says: str
    # A command that reads the result, and what that prints.
    look: str
    shows: str
    # Cases of one scene share the preparations that are equal.
    needs: tuple[Preparation, ...] = ()
    # The only failure that is allowed. The same command must then do the rest.
    admits: str = ""


def case(line: str, says: str, look: str, shows: str, *needs: Preparation, admits: str = "") -> Case:
    """The words of the verb are in capitals at the start of `line`, or around a name."""
    words = line.split()
    verb = [word for word in words if word.isupper() and word[0].isalpha()]
    line = " ".join(word.lower() if word in verb else word for word in words)
    return Case(" ".join(verb).lower(), line, says, look, shows, needs, admits)


def topic(name: str, options: str = "-p 1 -r 3") -> str:
    return f"topic create {name} {options} --if-not-exists"


def user(name: str, options: str = "") -> str:
    return f"user create {name} --no-password {options}"


def group(name: str) -> tuple[str, ...]:
    return *JOBS, f"group reset {name} --topic jobs --to start -y"


def queue(name: str) -> tuple[str, ...]:
    return *JOBS, f"queue create {name} --topic jobs --if-not-exists"


def dead_letter(name: str) -> tuple[Preparation, ...]:
    def reject(cluster: Cluster) -> None:
        worker = cluster.spawn(f"queue work {name} -- sh -c 'exit 65'", "worker")
        cluster.expect(lambda: "first-record" in cluster.run(f"queue dead {name}")[1], "the job is dead")
        worker.terminate()
        worker.wait(cluster.patience)

    return *queue(name), reject


def schema(name: str) -> str:
    return f"schema add {name} schema.json --type json"


def tiered(name: str) -> tuple[str, ...]:
    return topic(name, "-p 1 -r 3 -c tiered=on"), f"produce {name}"


def in_source(name: str, options: str = "") -> tuple[Preparation, ...]:
    return Cluster.start_source, topic(name, f"-p 1 -b $SOURCE {options}"), f"produce {name} -b $SOURCE"


def open_transaction(cluster: Cluster) -> None:
    cluster.spawn("produce paid --transaction open", "producer", is_endless=True)
    cluster.expect(lambda: "ongoing" in cluster.run("txn describe open")[1].lower(), "the transaction is open")


def add_fourth(cluster: Cluster) -> None:
    cluster.start(4)


def lose_fourth(cluster: Cluster) -> None:
    cluster.kill(4)
    cluster.expect(lambda: "fenced" in cluster.must("node list"), "node 4 is fenced")


def add_fifth(cluster: Cluster) -> None:
    cluster.start(5)


def begin_balancing(cluster: Cluster) -> None:
    cluster.must("balance run")
    cluster.expect(lambda: any(one["reason"] == "balance" for one in cluster.ask("balance status")["moves"]), "a move has begun")


JOBS = (topic("jobs"), "produce jobs")
ONE_RECORD = r"\Afirst-record\n(?!first)"
UNEVEN = (topic("uneven", "-p 3 -r 1"), "partition move uneven/0=2 uneven/1=2 uneven/2=2 --wait")
ON_FOURTH = (add_fourth, topic("held"), "partition move held/0=2,3,4 --wait")
RULE = "read --topic orders"
ADDED = r"[1-9] new rules? added"
QUOTA = "produce-bytes=1MiB"

# The cases of a scene run side by side in one cluster, and share one death of its controller.
SCENES = {
    "topics": [
        case("TOPIC CREATE new -p 1 -r 2", "new created", "topic list", "new"),
        case("TOPIC DELETE old -y", "old deleted", "topic list", "!old", topic("old")),
        case("TOPIC ADD-PARTITIONS wide --to 2", "has 2", "partition list wide", r"wide\W+1", topic("wide", "-p 1 -r 2")),
        case("TOPIC SET-REPLICAS thin --to 2", "has 2 .*before: 3", "partition list thin", r"!\d,\d,\d", topic("thin")),
        case("TOPIC CONFIG a SET retention.ms=3d", "3d", "topic config a get retention.ms", "3d", topic("a")),
        case("TOPIC CONFIG b UNSET retention.ms", "!3d", "topic config b get retention.ms", "!3d", topic("b", "-p 1 -c retention.ms=3d")),
        case("TOPIC TRIM jobs --before end -y", "DELETED", "consume jobs -e", "!first-record", *JOBS),
        case("PRODUCE a", "", "consume a -e", ONE_RECORD, topic("a")),
        case("APPLY cluster.toml", "applied", "topic list", "applied"),
        case("PARTITION ELECT led/0 --to $OTHER", "has its leader", "partition list led -o json", '"leader": ?$OTHER', topic("led")),
        case("USER CREATE ann --generate ann.password", "is created", "user list", "ann .*SCRAM"),
        case("USER PASSWORD bob --generate bob.password", "new password", "user list", "bob .*SCRAM", user("bob")),
        case("USER PROMOTE cat", "is an admin", "user list", "cat +yes", user("cat")),
        case("USER DEMOTE dan", "is no admin", "user list", "dan +no", user("dan", "--administrator"), "user create root --administrator"),
        case("USER DELETE eve -y", "with 1 token", "user list", "!eve", user("eve"), "token create own --for eve"),
        case("TOKEN CREATE fresh --for bob", r"\w{8}", "token list", "fresh", user("bob")),
        case("TOKEN REVOKE stale", "is revoked", "token list", "!stale", user("bob"), "token create stale --for bob"),
        case(f"ACL ALLOW ann {RULE}", ADDED, "acl list", "ann"),
        case(f"ACL DENY bob {RULE}", ADDED, "acl list", "bob"),
        case("ACL DELETE fay -y", "fay", "acl list", "!fay", f"acl allow fay {RULE}"),
        case(f"QUOTA SET --for-user ann {QUOTA}", "1 quota", "quota list", "ann"),
        case("QUOTA DELETE --for-user bob", "1 quota", "quota list", "!bob", f"quota set --for-user bob {QUOTA}"),
        case("CLUSTER UPGRADE -y", "is in force", "cluster upgrade -y", "nothing to raise"),
    ],
    "coordinated": [
        case(
            "GROUP RESET moved --topic jobs --to end -y", "jobs", "group describe moved -o json", '"committed_offset": ?1', *group("moved")
        ),
        case("GROUP DELETE gone -y", "gone deleted", "group list", "!gone", *group("gone")),
        case("GROUP FORGET blank --topic jobs -y", "1 offset", "group describe blank", "!jobs", *group("blank")),
        case("TXN ABORT open -y", "is aborted", "txn describe open", "(?i)abort", topic("paid"), open_transaction),
        case("SCHEMA ADD added schema.json --type json", "added", "schema list", "added", schema("kept")),
        case("SCHEMA CONFIG kept --compatibility full", "(?i)full", "schema config kept", "(?i)full", schema("kept")),
        case("SCHEMA DELETE spare -y", "spare", "schema list", "!spare", schema("spare"), admits=IN_DOUBT),
        case("QUEUE CREATE made --topic jobs", "created", "queue list", "made", *queue("q")),
        case("QUEUE DELETE done -y", "done deleted", "queue list", "!done", *queue("done")),
        case("QUEUE PAUSE q", "paused", "queue describe q", "q +yes", *queue("q")),
        case("QUEUE RESUME r", "resumed", "queue describe r", "r +no", *queue("r"), "queue pause r"),
        case("QUEUE CONFIG q SET attempts=77", "77", "queue config q get", "77", *queue("q")),
        case("QUEUE CONFIG r UNSET attempts", "!77", "queue config r get", "!77", *queue("r"), "queue config r set attempts=77"),
        case("QUEUE CONFIG q ADD-TOPIC extra", "extra", "queue describe q", "extra", *queue("q"), topic("extra"), admits=IN_DOUBT),
        case(
            "QUEUE CONFIG r REMOVE-TOPIC extra",
            "",
            "queue describe r",
            "!extra",
            *queue("r"),
            topic("extra"),
            "queue config r add-topic extra",
        ),
        case("QUEUE RESET s --to end -y", "is reset", "queue peek s", "!first-record", *queue("s"), admits=IN_DOUBT),
        case("QUEUE REDRIVE again", "1 ", "queue dead again", "!first-record", *dead_letter("again")),
        case("QUEUE DISCARD junk --all -y", "1 ", "queue dead junk", "!first-record", *dead_letter("junk")),
    ],
    "copies": [
        case(
            "BACKUP RESTORE saved --no-groups",
            "",
            "consume saved -e",
            ONE_RECORD,
            *in_source("saved"),
            "backup create saved --topic saved -b $SOURCE",
        ),
        case("IMPORT taken --no-schemas --from $KAFKA", "", "consume taken -e", ONE_RECORD, *in_source("taken"), topic("taken")),
        case("MIRROR RUN twin --once --no-schemas --from $KAFKA", "", "consume twin -e", ONE_RECORD, *in_source("twin")),
        case(
            "MIRROR PROMOTE heir --quiet 1ms --no-schemas --from $KAFKA",
            "",
            "produce heir",
            "",
            *in_source("heir"),
            "mirror run heir --once --no-schemas --from $KAFKA",
        ),
        case("SCHEMA IMPORT --from http://$REGISTRY", "", "schema list", "far", Cluster.start_source, schema("far") + " -b $SOURCE"),
        case("TIER FLUSH cold", "cold", "tier check cold", r"!\b0 objects", *tiered("cold")),
        case("TIER REPAIR sound", "", "tier check sound", "", *tiered("sound")),
        case("TIER DROP warm -y", "", "topic config warm get tiered", "tiered +off", *tiered("warm"), admits="off or paused"),
        case(
            "TIER RECOVER $STORE --topic lost",
            "",
            "consume lost -e",
            ONE_RECORD,
            *in_source("lost", "-c tiered=on"),
            "tier flush -b $SOURCE",
        ),
    ],
    "cancel": [
        case("BALANCE CANCEL", "!uneven", "balance status", "!uneven", *UNEVEN, Cluster.pause_moves, begin_balancing),
        case(
            "PARTITION MOVE --cancel stays/0",
            "is not",
            "balance status",
            "!stays",
            Cluster.pause_moves,
            topic("stays", "-p 1 -r 1"),
            "partition move stays/0=1,2,3",
        ),
    ],
    "moves": [
        case(
            "PARTITION MOVE goes/0=3 --wait",
            "is moved",
            "partition list goes -o json",
            r'"replicas": ?\[\s*3\s*\]',
            topic("goes", "-p 1 -r 1"),
            "partition move goes/0=2 --wait",
        ),
        case("NODE DRAIN 4 --wait", "may stop", "node describe 4", "!held", *ON_FOURTH),
        case("NODE UNDRAIN 5", "can get replicas", "node describe 5", "!draining", add_fifth, "node drain 5"),
    ],
    "voters": [
        case("CLUSTER VOTERS --add 4 --remove 3", "voters 1,2,4", "node describe 4", "voter|controller", add_fourth),
        case("BALANCE UNTHROTTLE", "1 throttle", "balance status", "!throttled", Cluster.pause_moves),
    ],
    "balance": [case("BALANCE RUN -w", "0 moves", "balance plan", "^0 moves", *UNEVEN, admits="the balancing has ended")],
    "grow": [case("CLUSTER GROW", "at least 3", "partition list few", r"\d,\d,\d +\d,\d,\d", topic("few", "-p 1 -r 2"))],
    "remove": [case("NODE REMOVE 4 --force -y", "had 1 replica", "node list", r"!(?m)^ *4 ", *ON_FOURTH, lose_fourth)],
    "replace": [
        case(
            "NODE REPLACE 4 --with 5 -y",
            "has replaced",
            "partition list held",
            r"([1235],[1235],[1235] +){2}",
            *ON_FOURTH,
            add_fifth,
            lose_fourth,
        )
    ],
}

# The verbs that the sweep does not run, by the reason. A name includes all verbs under it.
NOT_SWEPT = {
    "they only read": """
        acl list, backup create, balance plan, balance status, cluster health, cluster info, cluster quorum, cluster settings, doctor,
        group describe, group list, health, mirror status, node describe, node list, partition list, queue config get, queue dead,
        queue describe, queue list, queue peek, quota list, schema diff, schema list, schema show, support bundle, tier check,
        tier status, token list, top, topic config get, topic describe, topic list, topic offsets, txn describe, txn hanging, txn list,
        user list""",
    "they work on local files": """
        backup show, backup verify, completion, config, log, manual, monitoring, profile, quorum recover, quorum rejoin,
        quorum stop-waiting, security check, security init, security issue, security renew, security revoke""",
    "they change only the memory of single brokers": "node log-level, security reload",
    "they are servers or workloads, which run until they are stopped": "broker, console, consume, queue work",
    "they speak Kafka's protocol, which the relays do not read": "kafka-script",
    "they are tests themselves": "bench, conformance, demo, verify",
}
CLASSIFIED = {one.verb for cases in SCENES.values() for one in cases}
CLASSIFIED |= {name.strip() for names in NOT_SWEPT.values() for name in names.split(",")}
