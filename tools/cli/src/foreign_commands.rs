//! Hints for people who type a subcommand of `rpk`, or the name of one of Kafka's scripts.

use clap::{Command, CommandFactory as _};

use crate::args::Cli;

/// The first words of a command of `rpk`, and our nearest command.
const OF_RPK: &[(&str, &str)] = &[
    ("acl create", "acl allow"),
    ("acl user", "user"),
    ("cluster brokers", "node"),
    ("cluster brokers decommission", "node drain"),
    ("cluster brokers recommission", "node undrain"),
    ("cluster config", "cluster settings"),
    ("cluster logdirs", "node list"),
    ("cluster loggers", "node log-level"),
    ("cluster maintenance", "node drain"),
    ("cluster maintenance disable", "node undrain"),
    ("cluster maintenance status", "node list"),
    ("cluster metadata", "cluster info"),
    ("cluster partitions", "partition"),
    ("cluster partitions balance", "balance run"),
    ("cluster partitions balancer-status", "balance status"),
    ("cluster partitions move-cancel", "balance cancel"),
    ("cluster partitions move-status", "balance status"),
    ("cluster partitions transfer-leadership", "partition elect"),
    ("cluster quotas", "quota"),
    ("cluster quotas alter", "quota set"),
    ("cluster quotas describe", "quota list"),
    ("cluster self-test", "bench limits"),
    ("cluster status", "cluster info"),
    ("cluster storage", "tier"),
    ("cluster txn", "txn"),
    ("debug bundle", "support bundle"),
    ("generate grafana-dashboard", "monitoring dashboard"),
    ("generate shell-completion", "completion"),
    ("group offset-delete", "group forget"),
    ("group seek", "group reset"),
    ("profile create", "profile add"),
    ("profile delete", "profile remove"),
    ("redpanda admin brokers", "node"),
    ("redpanda admin brokers decommission", "node drain"),
    ("redpanda admin brokers recommission", "node undrain"),
    ("redpanda admin config log-level", "node log-level"),
    ("redpanda start", "broker"),
    ("registry", "schema"),
    ("registry compatibility-level", "schema config"),
    ("registry schema", "schema"),
    ("registry schema create", "schema add"),
    ("registry schema get", "schema show"),
    ("registry subject", "schema"),
    ("security acl", "acl"),
    ("security acl create", "acl allow"),
    ("security user", "user"),
    ("security user update", "user password"),
    ("topic alter-config", "topic config"),
    ("topic consume", "consume"),
    ("topic describe-storage", "tier status"),
    ("topic produce", "produce"),
    ("topic trim-prefix", "topic trim"),
];

/// A script without `kafka-` and `.sh`, with arguments that may stand anywhere after it, and our nearest command.
const OF_KAFKA: &[(&str, &str)] = &[
    ("acls", "acl"),
    ("acls --add", "acl allow"),
    ("acls --add --deny-principal", "acl deny"),
    ("acls --remove", "acl delete"),
    ("broker-api-versions", "node list"),
    ("cluster cluster-id", "cluster info"),
    ("cluster unregister", "node remove"),
    ("configs", "topic config"),
    ("configs broker-loggers", "node log-level"),
    ("configs brokers", "cluster settings"),
    ("configs clients", "quota"),
    ("configs users", "user"),
    ("connect-mirror-maker", "mirror run"),
    ("console-consumer", "consume"),
    ("console-producer", "produce"),
    ("console-share-consumer", "queue work"),
    ("consumer-groups", "group"),
    ("consumer-groups --delete-offsets", "group forget"),
    ("consumer-groups --reset-offsets", "group reset"),
    ("consumer-perf-test", "bench consume"),
    ("delete-records", "topic trim"),
    ("dump-log", "log dump"),
    ("e2e-latency", "bench e2e"),
    ("features", "cluster upgrade"),
    ("features describe", "cluster info"),
    ("get-offsets", "topic offsets"),
    ("groups", "group"),
    ("leader-election", "partition elect"),
    ("log-dirs", "node list"),
    ("metadata-quorum", "cluster quorum"),
    ("mirror-maker", "mirror run"),
    ("producer-perf-test", "bench produce"),
    ("reassign-partitions", "partition move"),
    ("reassign-partitions --generate", "balance plan"),
    ("reassign-partitions --verify", "balance status"),
    ("server-start", "broker"),
    ("share-groups", "queue"),
    ("share-groups --reset-offsets", "queue reset"),
    ("topics", "topic"),
    ("topics --alter", "topic add-partitions"),
    ("transactions", "txn"),
    ("transactions find-hanging", "txn hanging"),
];

/// Our subcommands for the arguments of a command line that did not parse.
pub(crate) fn ours(arguments: &[&str]) -> Option<String> {
    let words = match arguments {
        ["rpk" | "kafka-script", rest @ ..] => rest,
        all => all,
    };
    let root = Cli::command();
    let (subcommands, rest) = of_rpk(words).or_else(|| of_kafka(words)).or_else(|| {
        let (first, rest) = words.split_first()?;
        Some((*first, rest))
    })?;
    // Subcommands such as `list` are the same everywhere, although Kafka writes them as options.
    let command = find(&root, subcommands)?;
    let mut names = rest.iter().map(|word| word.trim_start_matches("--"));
    let found = match names.find(|name| command.find_subcommand(name).is_some()) {
        Some(name) => format!("{subcommands} {name}"),
        None => subcommands.to_owned(),
    };
    // If the user has typed our subcommands, the mistake is elsewhere.
    let is_typed = found.split(' ').next() == arguments.first().copied()
        && found
            .split(' ')
            .all(|subcommand| arguments.contains(&subcommand));
    (!is_typed).then_some(found)
}

/// Our subcommands, and the arguments that may name one more.
type Match<'a> = (&'a str, &'a [&'a str]);

fn of_rpk<'a>(words: &'a [&'a str]) -> Option<Match<'a>> {
    let matches = OF_RPK.iter().filter_map(|(theirs, ours)| {
        let theirs: Vec<&str> = theirs.split(' ').collect();
        Some((*ours, words.strip_prefix(theirs.as_slice())?))
    });
    matches.min_by_key(|(_, rest)| rest.len())
}

fn of_kafka<'a>(words: &'a [&'a str]) -> Option<Match<'a>> {
    let (path, rest) = words.split_first()?;
    let file = path.rsplit('/').next()?;
    let script = file.trim_start_matches("kafka-").trim_end_matches(".sh");
    let matches = OF_KAFKA.iter().filter(|(theirs, _)| {
        let mut theirs = theirs.split(' ');
        theirs.next() == Some(script) && theirs.all(|word| rest.contains(&word))
    });
    let (_, ours) = matches.max_by_key(|(theirs, _)| theirs.len())?;
    Some((*ours, rest))
}

fn find<'a>(root: &'a Command, subcommands: &str) -> Option<&'a Command> {
    subcommands
        .split(' ')
        .try_fold(root, Command::find_subcommand)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(line: &str) -> Option<String> {
        ours(&line.split(' ').collect::<Vec<_>>())
    }

    #[test]
    fn every_foreign_subcommand_leads_to_a_command_that_exists() {
        for (theirs, ours) in OF_RPK.iter().chain(OF_KAFKA) {
            assert_eq!(hint(theirs).as_deref(), Some(*ours), "{theirs}");
        }
    }

    #[test]
    fn the_hint_names_the_action_wherever_it_stands() {
        for (line, expected) in [
            ("rpk topic list", "topic list"),
            ("topic produce orders", "produce"),
            ("topic --list", "topic list"),
            ("security user create ann", "user create"),
            ("bin/kafka-topics.sh --topic t --create", "topic create"),
            ("kafka-script kafka-consumer-groups.sh --list", "group list"),
            ("kafka-configs --entity-type brokers", "cluster settings"),
        ] {
            assert_eq!(hint(line).as_deref(), Some(expected), "{line}");
        }
    }

    #[test]
    fn other_mistakes_get_no_hint_about_foreign_subcommands() {
        for line in [
            "",
            "rpk",
            "nonsense",
            "topic lsit",
            "topic create produce --wrong",
            "topic -b host list --wrong",
        ] {
            assert_eq!(hint(line), None, "{line}");
        }
    }
}
