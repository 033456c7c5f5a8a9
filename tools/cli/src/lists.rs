//! The commands that print a list, and so take `-o csv`.

use std::iter::successors;

use clap::ArgMatches;

use crate::exit::Failure;
use crate::options::OutputFormat;
use crate::output::CsvLayout;

/// Each command with the fields of its [`CsvLayout`]. A flag that selects another list stands before the plain command.
#[rustfmt::skip]
const LISTS: &[(&str, &str, &[&str])] = &[
    ("acl list", "", &["principal", "permission", "operation", "resource", "name"]),
    ("backup show", "/topics", &["name"]),
    ("balance plan", "/moves", &["topic", "partition"]),
    ("balance status", "/moves", &["topic", "partition"]),
    ("cluster info", "/brokers", &["node_id"]),
    ("cluster quorum", "/members", &["node_id"]),
    ("cluster settings", "/settings", &["key", "values"]),
    ("config explain", "", &["key", "value"]),
    ("conformance list", "/scenarios", &["name"]),
    ("doctor --list", "", &["code"]),
    ("doctor", "/findings", &["code"]),
    ("group describe --members", "/members", &["id"]),
    ("group describe", "/partitions", &["topic", "partition"]),
    ("group list", "", &["name"]),
    ("mirror status", "", &["topic"]),
    ("node describe", "/partitions", &["topic", "partition"]),
    ("node list", "", &["node_id"]),
    ("node log-level", "", &["node_id", "configured", "temporary"]),
    ("partition list", "", &["topic", "partition"]),
    ("profile list", "", &["name"]),
    ("queue config", "", &["key", "value"]),
    ("queue config get", "", &["key", "value"]),
    ("queue dead --by-reason", "/reasons", &["reason"]),
    ("queue dead", "/letters", &["topic", "partition", "offset"]),
    ("queue describe", "/partitions", &["topic", "partition"]),
    ("queue list", "", &["name"]),
    ("queue peek", "/jobs", &["topic", "partition", "offset"]),
    ("quota list", "/quotas", &["entity", "name", "limit", "value"]),
    ("schema list", "", &["subject", "version"]),
    ("tier check", "", &["topic", "partition"]),
    ("tier status", "/partitions", &["topic", "partition"]),
    ("token list", "", &["name"]),
    ("topic config", "", &["key", "value"]),
    ("topic config get", "", &["key", "value"]),
    ("topic describe", "", &["name"]),
    ("topic list", "", &["name"]),
    ("topic offsets", "", &["partition"]),
    ("txn hanging", "", &["topic", "partition"]),
    ("txn list", "", &["transactional_id"]),
    ("user list", "", &["name"]),
];

/// The layout, if the command line asks for CSV. A command without a list is refused here, before it changes anything.
pub(crate) fn csv_layout(matches: &ArgMatches) -> Result<Option<CsvLayout>, Failure> {
    let below = successors(matches.subcommand(), |(_, sub)| sub.subcommand());
    let (subcommands, levels): (Vec<&str>, Vec<&ArgMatches>) = below.unzip();
    let own = levels.last().copied().unwrap_or(matches);
    if !matches!(
        own.try_get_one::<OutputFormat>("output"),
        Ok(Some(OutputFormat::Csv))
    ) {
        return Ok(None);
    }
    let has = |flag: &str| {
        matches!(
            own.try_get_one::<bool>(&flag.replace('-', "_")),
            Ok(Some(true))
        )
    };
    let command = subcommands.join(" ");
    let found = LISTS
        .iter()
        .find(|(words, ..)| match words.split_once(" --") {
            Some((plain, flag)) => plain == command && has(flag),
            None => *words == command,
        });
    let Some(&(_, list, first_columns)) = found else {
        let message = format!("CSV is for lists, and `highwater {command}` prints none");
        return Err(Failure::usage(message).hint("use --output json"));
    };
    if has("watch") {
        return Err(Failure::usage(
            "CSV is a single table, so it cannot be used with --watch",
        ));
    }
    Ok(Some(CsvLayout {
        list,
        first_columns,
    }))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn every_subcommand_named_list_has_a_csv_layout_and_every_layout_has_a_command() {
        let root = Cli::command();
        for subcommand in root.get_subcommands() {
            let name = format!("{} list", subcommand.get_name());
            let has_layout = LISTS.iter().any(|(words, ..)| *words == name);
            assert_eq!(
                subcommand.find_subcommand("list").is_some(),
                has_layout,
                "{name}"
            );
        }
        for (words, ..) in LISTS {
            let mut command = &root;
            for word in words.split(' ') {
                if let Some(flag) = word.strip_prefix("--") {
                    let id = flag.replace('-', "_");
                    assert!(
                        command
                            .get_arguments()
                            .any(|arg| arg.get_id().as_str() == id),
                        "{words}"
                    );
                } else {
                    command = command.find_subcommand(word).expect(words);
                }
            }
        }
    }
}
